//! Keeps the executors of a demo or a lesson in slow motion quiet, because their sessions and claims would bury the
//! presenter's entries in the logs. They run only the jobs of the queue [`STAGE_QUEUE`].

use std::sync::Arc;

use raftdeck_replica::group::Replica;
use raftdeck_shared::{
    cluster::{ClusterFile, STAGE_QUEUE},
    system, task,
};
use tokio::sync::watch;

use crate::context::GroupContext;

/// A demo or a lesson asks for this by turning the executor off.
pub(super) fn is_on_stage(cluster: &ClusterFile) -> bool {
    cluster.timing.is_slow_motion() && cluster.executor.concurrency == 0 && system::is_throwaway_node()
}

/// Returns a flag that allows claims only while `is_member` is set and the queue has an unfinished job. The leader
/// leaves that job to a follower, so that a fault of the leader and one of the job's node tell separate stories.
pub(super) fn gate_claims(context: &Arc<GroupContext>, mut is_member: watch::Receiver<bool>) -> watch::Receiver<bool> {
    let (allow_claims, may_claim) = watch::channel(false);
    let context = Arc::clone(context);
    task::spawn(async move {
        let mut states = context.handle.replica_state();
        while let Ok(is_wanted) = context.handle.query(|replica, _| is_wanted(replica)).await {
            let allows = is_wanted && *is_member.borrow_and_update();
            allow_claims.send_if_modified(|allowed| std::mem::replace(allowed, allows) != allows);
            tokio::select! {
                Ok(()) = states.changed() => {}
                Ok(()) = is_member.changed() => {}
                else => return,
            }
        }
    });
    may_claim
}

fn is_wanted(replica: &Replica) -> bool {
    let raft = replica.raft();
    let has_followers = raft.leader() == Some(raft.id()) && raft.membership().voters.len() > 1;
    replica.machine().service().jobs.queue_counts(STAGE_QUEUE).live() > 0 && !has_followers
}
