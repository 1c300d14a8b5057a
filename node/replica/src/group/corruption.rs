//! What a replica does when it cannot use its own copy of the state, and others may have a good one.

use raftdeck_raft::{NodeId, PeerView, Raft};

/// Pause between transfers, because the next leader may fail too, and the group takes no writes during a transfer.
const HAND_OVER_EVERY_MS: u64 = 30_000;

/// A leader that cannot make a snapshot hands over, or its follower would never catch up.
#[derive(Clone, Debug)]
pub(super) struct FailedSnapshots {
    hand_over_after_ms: u64,
    silent_ticks_max: u64,
    tried: Option<NodeId>,
}

impl FailedSnapshots {
    pub(super) fn new(silent_ticks_max: u32) -> FailedSnapshots {
        FailedSnapshots { hand_over_after_ms: 0, silent_ticks_max: silent_ticks_max.into(), tried: None }
    }

    /// A snapshot has failed. Returns the voter that is to try next: they take turns in the order of their ids.
    pub(super) fn successor(&mut self, raft: &Raft, now_ms: u64) -> Option<NodeId> {
        let (start, previous) = (raft.log().start().index, self.tried.unwrap_or(raft.id()));
        let is_heard = |view: &PeerView| view.heard_ticks_ago.is_some_and(|ticks| ticks <= self.silent_ticks_max);
        let heard = Vec::from_iter(raft.followers().filter(|(_, view)| is_heard(view)));
        if now_ms < self.hand_over_after_ms || heard.iter().all(|(_, view)| view.next > start) {
            return None;
        }
        let able = heard
            .iter()
            .filter(|(node, view)| raft.membership().voters.contains(node) && !view.damaged && view.matched >= start);
        self.tried = Some(able.map(|(node, _)| *node).min_by_key(|node| (*node <= previous, *node))?);
        self.hand_over_after_ms = now_ms + HAND_OVER_EVERY_MS;
        self.tried
    }
}
