//! Detects that the other nodes cannot reach this leader's api port. Raft uses the peer port, so no election would
//! replace such a leader.

use std::collections::BTreeMap;

use raftdeck_raft::{Membership, NodeId};
use raftdeck_types::{Millis, Uptime};

/// How long a follower must keep complaining before it counts. By then, `forwards_fail` has been reported.
const PERSISTENT_MS: Millis = Millis(30_000);

/// Complaints further apart than this are treated as unrelated.
const COMPLAINT_GAP_MS_MAX: Millis = Millis(15_000);

/// How long this node avoids leadership. We need a timeout because nobody probes a follower's api port.
const UNREACHABLE_FOR_MS: Millis = Millis(300_000);

/// Tracks *complaints*: reports from followers that they could not forward a request to our api port.
#[derive(Debug, Default)]
pub(super) struct ApiReach {
    complaints: BTreeMap<NodeId, Complaints>,
    unreachable_until_ms: Uptime,
}

/// When a follower's current series of complaints began, and when it last complained.
#[derive(Debug)]
struct Complaints {
    first_ms: Uptime,
    last_ms: Uptime,
}

impl ApiReach {
    pub(super) fn is_unreachable(&self, now: Uptime) -> bool {
        now < self.unreachable_until_ms
    }

    /// Records that `peer` could not forward a request to this node. If a majority of the voters has complained for
    /// long enough, marks this node as unreachable.
    pub(super) fn complaint_received(&mut self, peer: NodeId, members: &Membership, now: Uptime) {
        self.complaints.retain(|_, earlier| now - earlier.last_ms < COMPLAINT_GAP_MS_MAX);
        self.complaints.entry(peer).or_insert(Complaints { first_ms: now, last_ms: now }).last_ms = now;
        let persists = |series: &Complaints| series.last_ms - series.first_ms >= PERSISTENT_MS;
        if members.majority_of(|voter| self.complaints.get(&voter).is_some_and(persists)) {
            self.unreachable_until_ms = now + UNREACHABLE_FOR_MS;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_complaints(peers: &[u64], every_ms: usize, for_ms: u64) -> ApiReach {
        let members = Membership::from_voters([1, 2, 3].map(NodeId));
        let mut reach = ApiReach::default();
        for now in (0..=for_ms).step_by(every_ms) {
            for peer in peers {
                reach.complaint_received(NodeId(*peer), &members, Uptime(now));
            }
        }
        reach
    }

    #[test]
    fn only_lasting_complaints_of_a_majority_count() {
        assert!(!after_complaints(&[2], 3_000, 60_000).is_unreachable(Uptime(60_000)));
        assert!(!after_complaints(&[2, 3], 3_000, 27_000).is_unreachable(Uptime(27_000)));
        assert!(!after_complaints(&[2, 3], 20_000, 60_000).is_unreachable(Uptime(60_000)));
        let reach = after_complaints(&[2, 3], 3_000, 30_000);
        assert!(reach.is_unreachable(Uptime(30_000)) && !reach.is_unreachable(Uptime(330_000)));
    }
}
