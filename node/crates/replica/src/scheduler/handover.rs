//! Moves leadership away from nodes that cannot serve clients well, as with a failing disk. We mark such nodes as unfit,
//! and the core acts on that: see [`Raft::may_lead`](raftdeck_raft::Raft::may_lead).

use std::collections::BTreeMap;

use raftdeck_raft::NodeId;
use raftdeck_types::{Millis, Uptime};
use tracing::warn;

use super::{api_reach::ApiReach, context::Context, distance::Distance, message::Message};
use crate::group::{Input, Ticket};

/// Minimum pause between transfers. The next leader may be unfit too, and a transfer blocks writes.
const PAUSE_MS: Millis = Millis(10_000);

/// A task on the state database counts as hanging after this long.
const HANGING_MS: Millis = Millis(10_000);

/// Tracks which nodes are unfit to lead, and our attempts to transfer leadership.
#[derive(Debug, Default)]
pub(super) struct Handover {
    pub(super) distance: Distance,
    pub(super) api_reach: ApiReach,
    /// The earliest time for the next transfer.
    not_before_ms: Uptime,
    /// The target of the last transfer.
    last_target: Option<NodeId>,
    /// How long the current state database task has run. We count ticks to exclude time when the process was suspended.
    task_ticks: u64,
    /// The peers that reported themselves unfit, and when each report expires.
    unfit_peers: BTreeMap<NodeId, Uptime>,
    /// The leader to which we last reported being unfit, and when.
    reported_to: Option<(NodeId, Uptime)>,
}

impl Handover {
    pub(super) fn count_ticks(&mut self, count: u64, is_state_busy: bool) {
        if is_state_busy {
            self.task_ticks += count;
        }
    }

    pub(super) fn state_task_finished(&mut self) {
        self.task_ticks = 0;
    }

    pub(super) fn is_state_hanging(&self, cx: &Context) -> bool {
        self.task_ticks * cx.settings.tick_ms >= HANGING_MS
    }

    /// Records a peer's report that it is unfit. The report expires unless the peer repeats it.
    pub(super) fn peer_is_unfit(&mut self, cx: &Context, peer: NodeId) {
        self.unfit_peers.insert(peer, cx.now + 2 * cx.election_ms());
    }

    /// Tells the core which nodes are unfit. If this node is unfit, `unfit_reason` gives the reason, and we either step
    /// down or tell the leader.
    pub(super) fn update_unfit_nodes(&mut self, cx: &mut Context, unfit_reason: Option<&str>) {
        self.unfit_peers.retain(|_, until_ms| *until_ms > cx.now);
        let own = unfit_reason.map(|_| cx.raft().id());
        cx.replica.raft_mut().set_unfit(self.unfit_peers.keys().copied().chain(own).collect());
        let (Some(why), Some(leader)) = (unfit_reason, cx.raft().leader()) else { return };
        if cx.leads() {
            self.transfer_leadership(cx, why);
            if self.distance.is_distant() {
                cx.replica.raft_mut().hurry_transfer();
            }
            return;
        }
        let is_report_due =
            self.reported_to.is_none_or(|(node, at_ms)| node != leader || cx.now - at_ms >= cx.election_ms() / 2);
        if is_report_due {
            self.reported_to = Some((leader, cx.now));
            cx.send(leader, &Message::Unfit);
        }
    }

    /// Transfers leadership if this node leads. Successive calls try the up-to-date voters in order of id.
    pub(super) fn transfer_leadership(&mut self, cx: &mut Context, why: &str) {
        if cx.now < self.not_before_ms {
            return;
        }
        let raft = cx.raft();
        let previous = self.last_target.unwrap_or(raft.id());
        let candidates =
            cx.live_followers().filter(|(node, view)| raft.may_lead(*node) && view.matched >= raft.commit());
        // If our own links are slow, only a node with fast links is an improvement.
        let candidates =
            candidates.filter(|(node, _)| !self.distance.is_distant() || self.distance.is_near_majority(*node));
        // Pick the next id after the previous target, wrapping around to the lowest.
        let Some(successor) = candidates.map(|(node, _)| node).min_by_key(|node| (*node <= previous, *node)) else {
            return;
        };
        warn!("hands leadership over to {successor}, because {why}");
        self.last_target = Some(successor);
        self.not_before_ms = cx.now + PAUSE_MS;
        cx.inputs.push(Input::Transfer(Ticket::OWN, successor));
    }
}
