//! Finds out whether this node was removed from the cluster.
//!
//! Its own log cannot tell: the entry may not be committed, and a node that was down never gets it. So a node without contact asks
//! the leader. The process of a removed node does not end, because a service manager would only start it again, and because a
//! recovery takes nodes back.

use std::{sync::Arc, time::Duration};

use futures_util::future::{join_all, select_all};
use raftdeck_raft::{Index, NodeId};
use tokio::{sync::watch, time::sleep};
use tracing::info;

use crate::{context::GroupContext, handle::Handle};

const ASK_INTERVAL: Duration = Duration::from_secs(1);
const ASK_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Serves,
    Removed,
}

/// Keeps `may_claim` and the context up to date. `may_claim` stays false until the first attempt at a verdict has ended. Ends with the node.
pub(super) async fn follow(context: Arc<GroupContext>, may_claim: watch::Sender<bool>) {
    let mut states = Vec::from_iter(context.handles.iter().map(Handle::replica_state));
    while states[0].has_changed().is_ok() {
        // A removed node has no replica of any group.
        let in_touch =
            states.iter_mut().map(|state| Box::pin(async { state.wait_for(|state| state.in_touch).await.is_ok() }));
        let in_touch = select_all(in_touch);
        let verdict = tokio::select! {
            biased;
            (true, ..) = in_touch => Some(Verdict::Serves),
            verdict = ask_leader(&context) => verdict,
        };
        let Some(verdict) = verdict else {
            // Silence proves nothing, and other groups may have a quorum.
            set(&may_claim, !*context.is_removed.borrow());
            continue;
        };
        let is_removed = verdict == Verdict::Removed;
        set(&may_claim, !is_removed);
        // The removal itself is logged as a problem.
        if set(&context.is_removed, is_removed) && !is_removed {
            info!("this node is a member again");
        }
        sleep(ASK_INTERVAL).await;
    }
}

/// Returns whether the value has changed.
fn set(flag: &watch::Sender<bool>, value: bool) -> bool {
    flag.send_if_modified(|known| std::mem::replace(known, value) != value)
}

async fn ask_leader(context: &GroupContext) -> Option<Verdict> {
    // Contact usually returns with the next election.
    sleep(ASK_INTERVAL).await;
    let is_empty = context.handle.query(|replica, _| replica.raft().log().last().0 == Index(0)).await.ok()?;
    if is_empty && context.cluster.by_id(context.node).is_some_and(|node| node.joins) {
        return Some(Verdict::Serves); // It waits to be added.
    }
    let mut others = context.book.known();
    others.retain(|other| other.node != context.node.0);
    // A status proves that the address still belongs to this cluster.
    let statuses = join_all(others.iter().map(|other| context.status_of(NodeId(other.node)))).await;
    let addresses: Vec<String> =
        others.into_iter().zip(statuses).filter(|(_, status)| status.is_some()).map(|(other, _)| other.api).collect();
    if addresses.is_empty() {
        return None;
    }
    let client = context.credentials.client(addresses).ok()?;
    let reply = client.members(context.limit(ASK_TIMEOUT)).await.ok()?;
    if reply.members.iter().any(|member| member.node == context.node.0) {
        return Some(Verdict::Serves);
    }
    reply.settled.then_some(Verdict::Removed)
}
