//! A leader whose own copy of the state fails it lets another node lead.

use raftdeck_raft::NodeId;
use tracing::warn;

use super::context::Context;
use crate::group::{Input, Ticket};

/// The pause between two transfers. The next leader may fail too, and the group takes no writes during a transfer.
const PAUSE_MS: u64 = 10_000;

/// A task on the state database that takes longer than this hangs.
const HANGING_MS: u64 = 10_000;

#[derive(Debug, Default)]
pub(super) struct Handover {
    not_before_ms: u64,
    tried: Option<NodeId>,
    /// For how long the task on the state database has run. Ticks leave out the time for which the process was stopped.
    task_ticks: u64,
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

    /// Transfers leadership, if this node leads. The voters that have all committed entries take turns in the order of their ids.
    pub(super) fn step_aside(&mut self, cx: &mut Context, why: &str) {
        if cx.now_ms < self.not_before_ms {
            return;
        }
        let raft = cx.raft();
        let previous = self.tried.unwrap_or(raft.id());
        let able = cx.live_followers().filter(|(node, view)| {
            raft.membership().voters.contains(node) && !view.damaged && view.matched >= raft.commit()
        });
        let Some(successor) = able.map(|(node, _)| node).min_by_key(|node| (*node <= previous, *node)) else { return };
        warn!("hands leadership over to {successor}, because {why}");
        self.tried = Some(successor);
        self.not_before_ms = cx.now_ms + PAUSE_MS;
        cx.inputs.push(Input::Transfer(Ticket::OWN, successor));
    }
}
