//! The client that the stories (scripted tests) use to act on a cluster and to inspect it.

use std::sync::Arc;

use raftdeck_cross_group::{
    Cause, Host as _, LocalGroup as _, NotDone, PeerError, PeerFuture, bulk, claims, lookups::readings_for,
};
use raftdeck_jobs::{Cancel, IfFailed, Job, JobId, JobOption, JobState, NewJob, Op, Reply, Submit};
use raftdeck_raft::{GroupId, NodeId};
use raftdeck_replica::group;
use raftdeck_shared::{groups::GroupSet, wire};
use raftdeck_types::{Role, WallTime};
use raftdeck_users::{Change, Grant, Token};
use rand::RngExt as _;

use super::{
    caller::token_of,
    process::{Process, Processes},
    runtime::Runtime,
    world::World,
};
use crate::violation::Violation;

pub(super) const HANDLER: &str = "h";

/// After this long without faults, every group has a leader and no request is still in flight.
pub(super) const SETTLE_MS: u64 = 1_500;

pub(super) struct Client {
    pub(super) runtime: Runtime,
    pub(super) processes: Arc<Processes>,
    pub(super) group_count: usize,
}

/// Returns a violation of `invariant` unless `holds` is true.
pub(super) fn check(holds: bool, invariant: &'static str, evidence: impl std::fmt::Debug) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation::Feature { invariant, evidence: format!("{evidence:?}") }) }
}

/// Builds a change that makes a user an admin of these queues, or of all queues if the list is empty.
pub(super) fn grant(queues: &[String]) -> Change {
    Change::set(Grant { queues: queues.iter().map(Into::into).collect(), ..Grant::of(Role::Admin) })
}

/// Builds a claim for one job, with a lease that outlasts the run.
pub(super) fn claim_of(queues: &[String]) -> wire::ClaimRequest {
    wire::ClaimRequest {
        worker: "w".into(),
        queues: queues.to_vec(),
        handlers: vec![HANDLER.into()],
        max_jobs: 1,
        lease_ms: 3_600_000,
        ..Default::default()
    }
}

impl Client {
    /// Returns one queue name for each group except group 1, which has no jobs.
    pub(super) fn queues(&self, prefix: &str) -> Vec<String> {
        let names = || (0..1_000).map(|number| format!("{prefix}-{number}"));
        GroupId::all(self.group_count)
            .skip(1)
            .filter_map(|group| names().find(|name| self.group_of(name) == group))
            .collect()
    }

    pub(super) fn group_of(&self, queue: &str) -> GroupId {
        GroupSet::of_queues(&[queue.to_owned()], self.group_count).only().expect("a queue has one group")
    }

    /// Returns a random number less than `below`.
    pub(super) async fn random_below(&self, below: usize) -> usize {
        self.runtime.with_world(move |world| world.rng.random_range(0..below)).await
    }

    pub(super) async fn any_node(&self) -> NodeId {
        self.runtime.with_world(World::any_node).await
    }

    pub(super) async fn leader(&self, group: GroupId) -> NodeId {
        self.runtime.until(move |world| world.group(group).leader()).await
    }

    /// Records that the run has reached a situation of interest.
    pub(super) async fn reached(&self, what: &'static str) {
        self.runtime.with_world(move |world| world.reached.push(what)).await;
    }

    /// Runs `work` with faults enabled, and then waits for the cluster to settle.
    pub(super) async fn with_faults<T>(&self, work: impl Future<Output = T>) -> T {
        self.runtime.with_world(|world| world.has_faults = true).await;
        let outcome = work.await;
        self.runtime.with_world(|world| world.has_faults = false).await;
        self.runtime.sleep(SETTLE_MS).await;
        outcome
    }

    /// Retries `work` on the leader of a group until it succeeds.
    pub(super) async fn at_leader<T: Send + 'static, Work: PeerFuture<T> + 'static>(
        &self,
        group: GroupId,
        work: impl FnOnce(Process) -> Work + Clone,
    ) -> T {
        loop {
            if let Ok(done) = self.processes.run(self.leader(group).await, work.clone()).await {
                return done;
            }
            self.runtime.sleep(0).await;
        }
    }

    /// Commits an operation, and returns the index of its entry.
    pub(super) async fn commit(&self, group: GroupId, op: impl Into<group::GroupOp>) -> u64 {
        let op = op.into();
        self.at_leader(group, move |host| async move { host.group(group)?.commit(op).await }).await.index.0
    }

    /// Changes a user, and waits until every node except `behind` has applied the change.
    pub(super) async fn change_user(&self, user: &str, change: Change, behind: Option<NodeId>) {
        let index = self
            .commit(GroupId::FIRST, group::GroupOp::Users(Box::new(raftdeck_users::Op { user: user.into(), change })))
            .await;
        let is_known = move |world: &mut World| {
            let first = world.nodes.first();
            let knows = |node| first.replica(node).is_some_and(|replica| replica.machine().applied() >= index);
            first.ids().into_iter().all(|node| Some(node) == behind || knows(node)).then_some(())
        };
        self.runtime.until(is_known).await;
    }

    pub(super) async fn add_user(&self, user: &str, queues: &[String], behind: Option<NodeId>) {
        self.change_user(user, grant(queues), behind).await;
        self.change_user(user, Change::AddToken(Token { hash: token_of(user), expires_ms: WallTime::MAX }), behind)
            .await;
    }

    pub(super) async fn submit_to_each(&self, queues: &[String]) -> Vec<JobId> {
        let mut jobs = Vec::new();
        for queue in queues {
            jobs.push(self.submit(queue, &[]).await);
        }
        jobs
    }

    pub(super) async fn submit(&self, queue: &str, parents: &[JobId]) -> JobId {
        self.submit_after(queue, parents, IfFailed::Cancel).await
    }

    pub(super) async fn submit_after(&self, queue: &str, parents: &[JobId], if_failed: IfFailed) -> JobId {
        self.submit_with(queue, parents.iter().map(|&job| JobOption::After { job, if_failed }).collect()).await
    }

    /// Submits a job whose payload is the name of its queue.
    pub(super) async fn submit_with(&self, queue: &str, options: Vec<JobOption>) -> JobId {
        let payload = queue.as_bytes().to_vec().into();
        let job = NewJob { queue: queue.into(), handler: HANDLER.into(), payload, ..NewJob::default() };
        let mut submit = Submit::with_options(vec![(job, options)]);
        let id = self.group_of(queue);
        let work = move |host: Process| async move {
            let group = host.group(id)?;
            submit.read = Some(readings_for(&host, group, &submit).await?);
            match group.propose_own(Op::Submit(submit)).await?.reply {
                Reply::Submitted(Ok(submitted)) => Ok(submitted[0].id),
                other => Err(PeerError::new(Cause::NotDone(NotDone::Superseded), format!("{other:?}"))),
            }
        };
        self.at_leader(id, work).await
    }

    pub(super) async fn cancel(&self, job: JobId) {
        self.commit(GroupId(job.group()), Op::Cancel(Cancel { job })).await;
    }

    pub(super) async fn job(&self, id: JobId) -> Option<Job> {
        let read = move |host: Process| async move {
            let group = host.group(GroupId(id.group()))?;
            group.read_barrier(0).await?;
            Ok(group.look_up(id).await?.job().cloned())
        };
        self.at_leader(GroupId(id.group()), read).await
    }

    /// Checks that all these jobs are in the given state.
    pub(super) async fn expect(
        &self,
        jobs: &[JobId],
        state: JobState,
        invariant: &'static str,
    ) -> Result<(), Violation> {
        for &id in jobs {
            let found = self.job(id).await.map(|job| job.state);
            check(found == Some(state), invariant, (id, found))?;
        }
        Ok(())
    }

    pub(super) async fn bulk(
        &self,
        via: NodeId,
        user: &'static str,
        request: wire::BulkRequest,
    ) -> Result<wire::BulkReply, PeerError> {
        let work = move |host: Process| async move {
            let caller = host.users.authenticate(user)?;
            bulk::BulkRun::new(host, caller, &request, Vec::new())?.run().await
        };
        self.processes.run(via, work).await
    }

    pub(super) async fn claim(
        &self,
        via: NodeId,
        user: &'static str,
        claim: wire::ClaimRequest,
    ) -> Result<Vec<JobId>, PeerError> {
        let groups = GroupSet::of_queues(&claim.queues, self.group_count);
        let turn = self.random_below(self.group_count).await;
        let work = move |host: Process| async move {
            claims::claim(&host, &host.users.authenticate(user)?, groups, claim, turn).await
        };
        Ok(self.processes.run(via, work).await?.jobs.iter().map(|job| JobId(job.id)).collect())
    }
}
