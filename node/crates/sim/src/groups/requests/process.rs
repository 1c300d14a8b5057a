//! Exposes a simulated node to the cross-group code as a [`Host`].

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, Weak},
    time::Duration,
};

use raftdeck_cross_group::{
    Cause, Host, LocalGroup as _, OTHER_GROUP_TIMEOUT, PeerError, PeerFuture, PeerRequest, Refusal, Unknown,
    VolatileState, at_leader, serve, timeout, unexpected,
};
use raftdeck_jobs::{Claim, NewJob, Op, Reply, SessionCall, SessionId, Submit};
use raftdeck_raft::{GroupId, NodeId};
use raftdeck_replica::{group::Prediction, scheduler::Proposal};
use raftdeck_shared::wire::{self, answer, call::Request};
use raftdeck_types::{LogTime, Millis};
use raftdeck_users::audit::Outcome;

use super::{
    caller::{Caller, KnownUsers},
    local_group::{Group, stopping},
    runtime::Runtime,
    world::World,
};
use crate::{cluster::EPOCH_MS, groups::nodes::Nodes};

/// The processes of the nodes that are up.
#[derive(Default)]
pub(super) struct Processes(Mutex<BTreeMap<NodeId, Process>>);

#[derive(Clone)]
pub(super) struct Process {
    node: NodeId,
    runtime: Runtime,
    peers: Weak<Processes>,
    groups: Arc<[Group]>,
    volatile_state: Arc<VolatileState>,
    pub(super) users: KnownUsers,
}

impl Processes {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Process>> {
        self.0.lock().expect("no holder panics")
    }

    /// Starts and stops processes to match their nodes, and publishes the current state of their replicas.
    pub(super) fn sync_with_nodes(self: &Arc<Self>, nodes: &Nodes, runtime: &Runtime) {
        let mut processes = self.lock();
        for node in nodes.first().ids() {
            let Some(first) = nodes.first().replica(node) else {
                processes.remove(&node);
                continue;
            };
            let process = processes.entry(node).or_insert_with(|| Process {
                node,
                runtime: runtime.clone(),
                peers: Arc::downgrade(self),
                groups: GroupId::all(nodes.groups.len()).map(|id| Group::new(runtime.clone(), node, id)).collect(),
                volatile_state: Arc::default(),
                users: KnownUsers::default(),
            });
            process.users.publish(first.machine());
            for (group, cluster) in process.groups.iter().zip(&nodes.groups) {
                if let Some(scheduler) = cluster.scheduler(node) {
                    group.publish(scheduler);
                }
            }
        }
    }

    /// Runs a request on a node.
    pub(super) async fn run<T: Send + 'static, Work: PeerFuture<T> + 'static>(
        &self,
        node: NodeId,
        work: impl FnOnce(Process) -> Work,
    ) -> Result<T, PeerError> {
        let process = self.lock().get(&node).cloned().ok_or_else(|| PeerError::not_done("the node is down"))?;
        let outcome = process.runtime.clone().spawn(Some(node), work(process));
        outcome.await.map_err(|_| stopping())?
    }
}

impl Process {
    /// Simulates the trip of a request or reply over the network, which may delay or lose it.
    async fn cross_network(&self) -> Result<(), PeerError> {
        match self.runtime.with_world(World::network_delay_ms).await {
            None => return Err(PeerError::new(Cause::Unknown(Unknown::Unreachable), "the connection has broken")),
            Some(0) => {}
            Some(ms) => self.runtime.sleep(ms).await,
        }
        Ok(())
    }

    /// Runs `work` on the leader of a group, retrying until `time` is up. As in the server, a timeout means "not done".
    async fn forward<T: Send + 'static, Work: PeerFuture<T> + 'static>(
        &self,
        group: GroupId,
        time: Duration,
        work: impl Fn(Process) -> Work + Send + Sync,
    ) -> Result<T, PeerError> {
        let node = self.node;
        let peers = self.peers.upgrade().expect("the processes outlast their tasks");
        let attempts = async {
            loop {
                let leader = self.runtime.until(move |world| world.leader_for(node, group)).await;
                self.cross_network().await?;
                let outcome = peers.run(leader, &work).await;
                self.cross_network().await?;
                if !outcome.as_ref().is_err_and(PeerError::is_not_done) {
                    return outcome;
                }
                self.runtime.sleep(0).await;
            }
        };
        let silent = || PeerError::not_done(format!("group {} has not answered", group.0));
        timeout(self, time, attempts).await.ok_or_else(silent)?
    }

    /// Predicts on the leader what a call would do, without proposing it.
    async fn prediction(self, group: GroupId, caller: Caller, call: Proposal) -> Result<Prediction, PeerError> {
        let group = self.group(group)?;
        group.must_lead()?;
        self.users.review(caller)?;
        group.read_barrier(0).await?;
        let unix_ms = self.unix_ms();
        group.query(move |replica| replica.predict(&call.into_call(), unix_ms)).await
    }

    /// Proposes a forwarded call on the leader, and converts the reply to its wire form.
    async fn execute(self, group: GroupId, caller: Caller, proposal: Proposal) -> Result<answer::Outcome, PeerError> {
        self.users.review(caller)?;
        let applied = self.group(group)?.propose(proposal).await?;
        match applied.reply {
            Reply::Claimed(jobs) => {
                let jobs = jobs.iter().map(|job| wire::ClaimedJob { id: job.id.0, ..Default::default() }).collect();
                Ok(answer::Outcome::Claim(wire::ClaimReply { jobs, index: applied.index.0 }))
            }
            Reply::Submitted(Ok(jobs)) => {
                let jobs = jobs.iter().map(|job| wire::Submitted { id: job.id.0, ..Default::default() }).collect();
                Ok(answer::Outcome::SubmitBulk(wire::SubmitBulkReply { jobs }))
            }
            Reply::SessionRefused(why) => Err(PeerError::new(Cause::Refused(Refusal::Session), why.to_string())),
            other => Err(unexpected(&other)),
        }
    }
}

fn proposal_of(request: &Request) -> Proposal {
    let (op, session) = match request {
        Request::Claim(request) => {
            let claim = Claim {
                worker: request.worker.as_str().into(),
                queues: request.queues.iter().map(Into::into).collect(),
                handlers: request.handlers.iter().map(Into::into).collect(),
                max_jobs: request.max_jobs,
                lease_ms: Millis(request.lease_ms),
                round_robin: request.round_robin,
                terms: Default::default(),
            };
            (Op::Claim(claim), request.session)
        }
        Request::SubmitBulk(request) => {
            let jobs = request.jobs.iter().map(|job| {
                let queue = job.queue.as_str().into();
                let handler = job.handler.as_str().into();
                (NewJob { queue, handler, ..NewJob::default() }, Vec::new())
            });
            (Op::Submit(Submit::with_options(jobs.collect())), request.session)
        }
        _ => unreachable!("the stories send only claims and bulks"),
    };
    let session = session.map(|call| SessionCall { session: SessionId(call.id), seq: call.seq });
    Proposal { session, ..Proposal::of(op) }
}

impl Host for Process {
    type Group = Group;
    type Caller = Caller;

    fn group_count(&self) -> usize {
        self.groups.len()
    }

    fn group(&self, group: GroupId) -> Result<&Group, PeerError> {
        Ok(&self.groups[group.position()])
    }

    fn volatile_state(&self) -> &VolatileState {
        &self.volatile_state
    }

    fn now(&self) -> Duration {
        Duration::from_millis(self.runtime.now_ms())
    }

    fn unix_ms(&self) -> LogTime {
        LogTime(EPOCH_MS + self.runtime.now_ms())
    }

    fn scaled(&self, default: Duration) -> Duration {
        default
    }

    async fn sleep(&self, time: Duration) {
        self.runtime.sleep(time.as_millis() as u64).await;
    }

    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        drop(self.runtime.spawn(Some(self.node), work));
    }

    fn transmit<R: PeerRequest>(
        &self,
        group: GroupId,
        caller: Option<&Caller>,
        request: &R,
        timeout: Duration,
    ) -> impl PeerFuture<R::Reply> {
        self.forward(group, timeout, move |leader| {
            let caller = caller.map(|caller| leader.users.review(caller.clone())).transpose();
            let request = request.clone();
            async move { serve(&leader, group, caller?.as_ref(), request).await }
        })
    }

    async fn send(&self, group: GroupId, caller: &Caller, call: Request) -> Result<answer::Outcome, PeerError> {
        let work = |leader: Process| leader.execute(group, caller.clone(), proposal_of(&call));
        match self.forward(group, 2 * OTHER_GROUP_TIMEOUT, work).await {
            // A leader that did not answer may still have received the bulk submit, so the outcome is unknown.
            Err(error) if error.is_not_done() && matches!(call, Request::SubmitBulk(_)) => {
                Err(PeerError::unknown(error.message))
            }
            outcome => outcome,
        }
    }

    async fn predict(
        &self,
        group: GroupId,
        caller: &Caller,
        call: &Request,
        timeout: Duration,
    ) -> Result<Prediction, PeerError> {
        let work = |leader: Process| leader.prediction(group, caller.clone(), proposal_of(call));
        at_leader(self, group, timeout, work(self.clone()), |left| self.forward(group, left, work)).await
    }

    /// Checks for jobs once instead of waiting. The caller asks again if there are none.
    async fn await_jobs(
        &self,
        group: GroupId,
        caller: &Caller,
        request: wire::AwaitJobsRequest,
    ) -> Result<bool, PeerError> {
        let claim = Request::Claim(request.claim.unwrap_or_default());
        let work = |leader: Process| leader.prediction(group, caller.clone(), proposal_of(&claim));
        Ok(self.forward(group, OTHER_GROUP_TIMEOUT, work).await? == Prediction::Ready)
    }

    /// Does nothing: these runs do not audit requests.
    async fn audit(&self, _: GroupId, _: &Caller, _: wire::OperatorRequest, _: Outcome) {}
}
