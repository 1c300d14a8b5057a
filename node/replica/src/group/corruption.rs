//! What a replica does when it cannot use its own copy of the state, and others may have a good one.

use raftdeck_raft::{NodeId, PeerView, Raft};

/// Pause between transfers, because the next leader may fail too, and the group takes no writes during a transfer.
const HAND_OVER_EVERY_MS: u64 = 30_000;

/// Whether a state database is to be set aside if a claim finds a corrupt payload in it. The only voter keeps its own,
/// because nobody could refill it. Its claims leave out that job, so that the others run.
#[must_use]
pub fn can_be_refilled(raft: &Raft) -> bool {
    raft.membership().voters.len() > 1
}

/// A leader that cannot make a snapshot hands over, or its follower would never catch up.
#[derive(Clone, Debug)]
pub(super) struct FailedSnapshots {
    hand_over_after_ms: u64,
    silent_ticks_max: u64,
}

impl FailedSnapshots {
    pub(super) fn new(silent_ticks_max: u32) -> FailedSnapshots {
        FailedSnapshots { hand_over_after_ms: 0, silent_ticks_max: silent_ticks_max.into() }
    }

    /// A snapshot has failed. Returns the voter that is to try next: they take turns in the order of their ids.
    pub(super) fn successor(&mut self, raft: &Raft, now_ms: u64) -> Option<NodeId> {
        let is_able = |(node, view): &(NodeId, PeerView)| {
            let is_heard = view.heard_ticks_ago.is_some_and(|ticks| ticks <= self.silent_ticks_max);
            raft.membership().voters.contains(node)
                && is_heard
                && !view.damaged
                && view.matched >= raft.log().start().index
        };
        let able = raft.followers().filter(is_able).map(|(node, _)| node);
        let next = able.min_by_key(|node| (*node < raft.id(), *node)).filter(|_| now_ms >= self.hand_over_after_ms)?;
        self.hand_over_after_ms = now_ms + HAND_OVER_EVERY_MS;
        Some(next)
    }
}
