//! How long a group was without a leader, as far as the next leader can tell. Leases of keys are extended by that time.

use raftdeck_raft::Term;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Outage {
    /// When there was a leader last, by the replica's clock. `None` if this replica has known none.
    began_ms: Option<u64>,
    /// The term in which this node has proposed as the leader.
    ended_in: Option<Term>,
}

impl Outage {
    pub(super) fn record_leader_contact(&mut self, now_ms: u64) {
        self.began_ms = Some(now_ms);
    }

    /// This node leads. It may have lost its majority up to two election timeouts ago.
    pub(super) fn leads(&mut self, term: Term, now_ms: u64, election_ms: u64) {
        if self.ended_in == Some(term) {
            self.began_ms = Some(now_ms.saturating_sub(2 * election_ms));
        }
    }

    /// This node proposes as the leader. The first time in its term, returns the outage, with some time for clients to find it.
    pub(super) fn end(&mut self, term: Term, now_ms: u64, election_ms: u64) -> Option<u64> {
        let began_ms = self.began_ms.filter(|_| self.ended_in != Some(term));
        self.ended_in = Some(term);
        began_ms.map(|began_ms| now_ms.saturating_sub(began_ms)).map(|ms| ms + ms.min(election_ms / 2))
    }
}
