//! Estimates, on a new leader, how long the group had no leader. Key leases are extended by that time.

use raftdeck_raft::Term;
use raftdeck_types::{Millis, ReplicaTime};

/// Tracks when the group last had a leader.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Outage {
    /// When the group last had a leader, on the replica's clock. `None` if this replica has never known one.
    began_ms: Option<ReplicaTime>,
    /// The last term in which this node proposed as leader.
    ended_in: Option<Term>,
}

impl Outage {
    /// Records that we have just heard from a leader.
    pub(super) fn record_leader_contact(&mut self, now: ReplicaTime) {
        self.began_ms = Some(now);
    }

    /// Records that this node leads. We assume the worst: it may have lost its majority two election timeouts ago.
    pub(super) fn record_leading(&mut self, term: Term, now: ReplicaTime, election_ms: Millis) {
        // Wait until `end` has measured the previous outage, because this overwrites its start.
        if self.ended_in == Some(term) {
            self.began_ms = Some(now - 2 * election_ms);
        }
    }

    /// Records that this leader is proposing. The first call in a term returns the length of the outage, plus some time
    /// for clients to find the new leader.
    pub(super) fn end(&mut self, term: Term, now: ReplicaTime, election_ms: Millis) -> Option<Millis> {
        if self.ended_in == Some(term) {
            return None;
        }
        self.ended_in = Some(term);
        let outage_ms = now - self.began_ms?;
        // Clients get half an election timeout to find us, but no more than the outage itself lasted.
        Some(outage_ms + outage_ms.min(election_ms / 2))
    }
}
