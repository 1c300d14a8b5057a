//! Tells all groups of a node that one of them has found the node rolled back (see `witness` in the Raft core).
//!
//! A rollback hits the whole machine, but a group only notices it if its own witness has seen it advance since. That
//! witness may have been down while the group was busy.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use tracing::warn;

use super::context::Context;
use crate::group::Input;

/// Counts how often a group of this node has found it rolled back. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct RollbackAlarm(Arc<AtomicU64>);

/// One group's side of the [`RollbackAlarm`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Rollbacks {
    /// The count of the alarm that this group has acted on.
    heard: u64,
    /// Whether the replica is known to be rolled back, so that the current round cannot bring news.
    is_known: bool,
}

impl Rollbacks {
    pub(super) fn new(cx: &Context) -> Rollbacks {
        Rollbacks { heard: cx.settings.rollback_alarm.0.load(Ordering::Acquire), is_known: false }
    }

    /// Passes another group's alarm to the replica, ahead of any request for its vote.
    pub(super) fn before_round(&mut self, cx: &mut Context) {
        let count = cx.settings.rollback_alarm.0.load(Ordering::Acquire);
        let is_alarmed = count != self.heard;
        if is_alarmed {
            cx.inputs.insert(0, Input::RolledBack);
        }
        self.heard = count;
        self.is_known = is_alarmed || cx.raft().is_rolled_back();
    }

    /// Raises the alarm if a witness has convinced the replica in this round.
    pub(super) fn after_round(&mut self, cx: &Context) {
        if cx.raft().is_rolled_back() && !self.is_known {
            warn!(
                "this node has gone back in time: it lacks entries that it had flushed; it keeps its data, and does \
                 not vote until a leader has resynced it"
            );
            self.heard = cx.settings.rollback_alarm.0.fetch_add(1, Ordering::AcqRel) + 1;
        }
    }
}
