//! Detects whether this node has been removed from the cluster.
//!
//! The local log is not enough: the removal entry may be uncommitted, and a node that was down never receives it. A
//! node that has lost contact therefore asks the leader. A removed node keeps running, because a service manager would
//! just restart it, and because a recovery can add it back.

use std::{sync::Arc, time::Duration};

use futures_util::future::{join_all, select_all};
use raftdeck_raft::{Index, NodeId};
use tokio::{sync::watch, time::sleep};
use tracing::info;

use crate::{context::GroupContext, handle::Handle};

const ASK_INTERVAL: Duration = Duration::from_secs(1);
const ASK_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MemberStatus {
    Member,
    Removed,
}

/// Keeps `may_claim` and `context.is_removed` up to date. `may_claim` is false until the first check has ended.
pub(super) async fn follow(context: Arc<GroupContext>, may_claim: watch::Sender<bool>) {
    let mut states = Vec::from_iter(context.handles.iter().map(Handle::replica_state));
    while states[0].has_changed().is_ok() {
        // If any of our replicas is in contact with its group, we are still a member.
        let in_touch =
            states.iter_mut().map(|state| Box::pin(async { state.wait_for(|state| state.in_touch).await.is_ok() }));
        let in_touch = select_all(in_touch);
        let member_status = tokio::select! {
            biased;
            (true, ..) = in_touch => Some(MemberStatus::Member),
            member_status = ask_leader(&context) => member_status,
        };
        let Some(member_status) = member_status else {
            // No response proves nothing, and other groups may still have a quorum, so keep the previous status.
            set(&may_claim, !*context.is_removed.borrow());
            continue;
        };
        let is_removed = member_status == MemberStatus::Removed;
        set(&may_claim, !is_removed);
        let has_changed = set(&context.is_removed, is_removed);
        // Only log the return. The removal is logged when it is reported as a problem.
        if has_changed && !is_removed {
            info!("this node is a member again");
        }
        sleep(ASK_INTERVAL).await;
    }
}

/// Sets the flag and returns whether it changed.
fn set(flag: &watch::Sender<bool>, value: bool) -> bool {
    flag.send_if_modified(|known| std::mem::replace(known, value) != value)
}

/// Asks the leader whether this node is still a member. Returns `None` if there is no answer, or if our removal is not
/// final yet.
async fn ask_leader(context: &GroupContext) -> Option<MemberStatus> {
    // Wait first, since contact is usually restored by the next election.
    sleep(ASK_INTERVAL).await;
    let is_empty = context.handle.query(|replica, _| replica.raft().log().last().0 == Index(0)).await.ok()?;
    if is_empty && context.cluster.by_id(context.node).is_some_and(|node| node.joins) {
        return Some(MemberStatus::Member); // We are a new node, waiting to be added.
    }
    let mut others = context.book.known();
    others.retain(|other| other.node != context.node.0);
    // Only use addresses that return a status, which proves that they still belong to this cluster.
    let statuses = join_all(others.iter().map(|other| context.status_of(NodeId(other.node)))).await;
    let addresses: Vec<String> =
        others.into_iter().zip(statuses).filter(|(_, status)| status.is_some()).map(|(other, _)| other.api).collect();
    let client = context.door.client_of(addresses)?;
    let reply = client.members(context.scaled(ASK_TIMEOUT)).await.ok()?;
    if reply.members.iter().any(|member| member.node == context.node.0) {
        return Some(MemberStatus::Member);
    }
    reply.settled.then_some(MemberStatus::Removed)
}
