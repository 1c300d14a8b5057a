//! The script of the fake node that the commands call.

use std::sync::Mutex;

use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use raftdeck_shared::wire::{self, NodeStatus, Role, answer::Outcome, call, observe_event::Event};
use raftdeck_test_support::fake::{Answers, FakeNode, not_scripted};
use tokio::sync::Notify;
use tonic::Status;

type Answer<T> = Result<T, Status>;

/// The replies of the node, and the requests that it has received.
#[derive(Debug, Default)]
pub(crate) struct Script {
    pub status: NodeStatus,
    /// The states of a job, one for each read; the last one is repeated.
    pub states: Vec<wire::JobState>,
    /// Payload and result of every job.
    pub payload: bytes::Bytes,
    pub result: bytes::Bytes,
    /// The number of reads that are refused because there is no leader.
    pub leaderless: usize,
    pub submitted: Vec<wire::NewJob>,
    pub faults: Vec<wire::InjectFaultRequest>,
    /// Refuses to inject and heal faults, although the status says that they are enabled.
    pub refuses_faults: bool,
    /// The number of faults that a heal reports, and the fault ids of each heal request.
    pub healed: usize,
    pub heals: Vec<Vec<u64>>,
    /// A kill closes the listener, as it would end a process.
    pub exits_when_killed: bool,
    pub observations: Vec<wire::Observation>,
    pub members: wire::MembersReply,
    /// The voters that a change of members would leave, if they have no quorum.
    pub no_quorum: Option<String>,
    /// There is no leader, so members cannot be read.
    pub election: bool,
    /// Requests to retry jobs, pause queues and change members.
    pub requests: Vec<String>,
    /// The other fields of every job.
    pub job: wire::Job,
    /// The reply to a retry.
    pub retried: wire::RetryReply,
    /// The next lists of jobs.
    pub pages: Vec<wire::ListReply>,
    /// The error of the next request about members.
    pub refusal: Option<Status>,
    /// The parts of the next backup.
    pub backup: Vec<Result<wire::BackupPart, Status>>,
    /// Transfers and the next removal end with an unknown outcome.
    pub unknown: bool,
}

#[derive(Debug)]
pub(crate) struct Scripted {
    pub script: Mutex<Script>,
    end: Notify,
}

/// Starts the leader of a cluster with one node.
pub(crate) fn fake_leader(change: impl FnOnce(&mut Script)) -> FakeNode<Scripted> {
    let status = NodeStatus {
        node: 1,
        name: "n1".into(),
        boot_id: "first".into(),
        cluster_id: "fake".into(),
        pid: 4242,
        faults_enabled: true,
        role: Role::Leader.into(),
        term: 3,
        leader: 1,
        voters: vec![1],
        ..NodeStatus::default()
    };
    let result = bytes::Bytes::from_static(b"done");
    let mut script = Script { status, states: vec![wire::JobState::Completed], result, ..Script::default() };
    change(&mut script);
    FakeNode::start(Scripted { script: Mutex::new(script), end: Notify::new() })
}

impl Scripted {
    fn take_refusal(&self) -> Result<(), Status> {
        self.script.lock().unwrap().refusal.take().map_or(Ok(()), Err)
    }

    fn job(&self, id: u64) -> wire::Job {
        let mut script = self.script.lock().unwrap();
        let state = if script.states.len() > 1 { script.states.remove(0) } else { script.states[0] };
        let error = if state == wire::JobState::Discarded { "it broke".to_owned() } else { String::new() };
        let (payload, result) = (script.payload.clone(), script.result.clone());
        wire::Job {
            id,
            payload,
            state: state.into(),
            attempt: 2,
            max_attempts: 25,
            submit_index: 42,
            result,
            error,
            ..script.job.clone()
        }
    }

    fn submit(&self, job: wire::NewJob) -> wire::Submitted {
        let mut script = self.script.lock().unwrap();
        let same = |known: &wire::NewJob| !job.idempotency_key.is_empty() && *known == job;
        let known = script.submitted.iter().position(same);
        let id = 17 + known.unwrap_or(script.submitted.len()) as u64;
        if known.is_none() {
            script.submitted.push(job);
        }
        wire::Submitted { id, state: wire::JobState::Available.into(), index: 42, duplicate: known.is_some() }
    }
}

#[tonic::async_trait]
impl Answers for Scripted {
    async fn closes_listener(&self) {
        self.end.notified().await;
    }

    async fn status(&self, _: wire::StatusRequest) -> Answer<NodeStatus> {
        Ok(self.script.lock().unwrap().status.clone())
    }

    fn observe(&self, _: wire::ObserveRequest) -> Answer<BoxStream<'static, Event>> {
        let mut script = self.script.lock().unwrap();
        let observations = wire::Observations { list: script.observations.drain(..).collect(), sent: Vec::new() };
        Ok(stream::iter([Event::Snapshot(script.status.clone()), Event::Observations(observations)]).boxed())
    }

    async fn inject_fault(&self, request: wire::InjectFaultRequest) -> Answer<wire::Fault> {
        let mut script = self.script.lock().unwrap();
        if !script.status.faults_enabled || script.refuses_faults {
            return Err(Status::permission_denied("faults are not enabled on n1"));
        }
        script.faults.push(request);
        if script.exits_when_killed {
            self.end.notify_one();
            return Err(Status::unavailable("gone"));
        }
        Ok(wire::Fault { id: script.faults.len() as u64, ..Default::default() })
    }

    async fn heal_faults(&self, request: wire::HealFaultsRequest) -> Answer<wire::HealFaultsReply> {
        let mut script = self.script.lock().unwrap();
        if script.refuses_faults {
            return Err(Status::permission_denied("denied"));
        }
        script.heals.push(request.ids);
        let healed = vec![wire::Fault::default(); script.healed];
        Ok(wire::HealFaultsReply { healed })
    }

    fn backup(&self) -> Vec<Answer<wire::BackupPart>> {
        std::mem::take(&mut self.script.lock().unwrap().backup)
    }

    async fn members(&self, _: wire::MembersRequest) -> Answer<wire::MembersReply> {
        self.take_refusal()?;
        let script = self.script.lock().unwrap();
        if script.election {
            return Err(Status::failed_precondition("n1 knows no leader"));
        }
        Ok(script.members.clone())
    }

    async fn check_member_change(&self, _: wire::CheckMemberChangeRequest) -> Answer<wire::CheckMemberChangeReply> {
        let no_quorum = self.script.lock().unwrap().no_quorum.clone();
        Ok(wire::CheckMemberChangeReply { no_quorum })
    }

    async fn add_member(&self, request: wire::AddMemberRequest) -> Answer<wire::ChangeReply> {
        self.script.lock().unwrap().requests.push(format!("{request:?}"));
        self.take_refusal()?;
        Ok(wire::ChangeReply { index: 7 })
    }

    async fn remove_member(&self, request: wire::RemoveMemberRequest) -> Answer<wire::ChangeReply> {
        let mut script = self.script.lock().unwrap();
        let id = request.node;
        script.requests.push(format!("remove {id}"));
        if std::mem::take(&mut script.unknown) {
            return Err(Status::unknown("connection reset"));
        }
        script.members.members.retain(|m| m.node != id);
        Ok(wire::ChangeReply { index: 7 })
    }

    async fn transfer_leadership(
        &self,
        request: wire::TransferLeadershipRequest,
    ) -> Answer<wire::TransferLeadershipReply> {
        self.script.lock().unwrap().requests.push(format!("transfer {}", request.node));
        let unknown = self.script.lock().unwrap().unknown;
        Err(if unknown { Status::unknown("connection reset") } else { Status::aborted("as scripted") })
    }

    async fn summarize_keys(&self, _: wire::SummarizeKeysRequest) -> Answer<wire::KeysSummary> {
        Ok(wire::KeysSummary::default())
    }

    async fn search_audit(&self, _: wire::SearchAuditRequest) -> Answer<wire::AuditReply> {
        Ok(wire::AuditReply::default())
    }

    async fn snapshot(&self, _: wire::SnapshotRequest) -> Answer<wire::SnapshotReply> {
        Ok(wire::SnapshotReply { first: 41, cut: 40 })
    }

    async fn call(&self, request: call::Request) -> Result<Outcome, Status> {
        Ok(match request {
            call::Request::Submit(wire::SubmitRequest { job, .. }) => {
                Outcome::Submit(wire::SubmitReply { job: job.map(|job| self.submit(job)) })
            }
            call::Request::SubmitBulk(wire::SubmitBulkRequest { jobs, .. }) => {
                let jobs = jobs.into_iter().map(|job| self.submit(job)).collect();
                Outcome::SubmitBulk(wire::SubmitBulkReply { jobs })
            }
            call::Request::Cancel(_) => {
                Outcome::Cancel(wire::CancelReply { state: wire::JobState::Cancelled.into(), index: 60 })
            }
            call::Request::Retry(wire::RetryRequest { id, .. }) => {
                let mut script = self.script.lock().unwrap();
                script.requests.push(format!("retry {id}"));
                Outcome::Retry(script.retried.clone())
            }
            call::Request::PauseQueue(wire::PauseQueueRequest { queue, paused, .. }) => {
                let requests = &mut self.script.lock().unwrap().requests;
                requests.push(format!("{} {queue}", if paused { "pause" } else { "resume" }));
                // The same request twice in a row changes nothing the second time.
                let changed = requests.iter().rev().nth(1) != requests.last();
                Outcome::PauseQueue(wire::PauseQueueReply { changed, index: 61 })
            }
            _ => return Err(not_scripted()),
        })
    }

    async fn get(&self, wire::GetRequest { id, .. }: wire::GetRequest) -> Result<wire::GetReply, Status> {
        if id > 1000 {
            return Err(Status::not_found(format!("there is no job {id}")));
        }
        let leaderless = std::mem::replace(&mut self.script.lock().unwrap().leaderless, 0);
        if leaderless > 0 {
            self.script.lock().unwrap().leaderless = leaderless - 1;
            return Err(Status::failed_precondition("n1 knows no leader"));
        }
        Ok(wire::GetReply { job: Some(self.job(id)), applied: 50 })
    }

    async fn list(&self, request: wire::ListRequest) -> Result<wire::ListReply, Status> {
        let mut script = self.script.lock().unwrap();
        if !script.pages.is_empty() {
            let page = script.pages.remove(0);
            script.requests.push(format!("list {:?} before {}", request.states, request.before_id));
            return Ok(page);
        }
        drop(script);
        if !request.states.is_empty() || request.before_id > 0 {
            return Ok(wire::ListReply { applied: 50, ..wire::ListReply::default() });
        }
        Ok(wire::ListReply { jobs: vec![self.job(17)], applied: 50, more: true, next_before: 17, ..Default::default() })
    }
}
