//! Counters for metrics that cannot be derived from the node's status.

use std::sync::atomic::{AtomicU64, Ordering};

use raftdeck_jobs::{
    LeaseRefusal,
    Reply::{Acked, Failed, Heartbeats, Released},
};
use raftdeck_raft::GroupId;
use raftdeck_replica::{
    group::{Event, Refused, Reply},
    scheduler::{Answer, Response},
};

/// Event counts since the process started.
#[derive(Debug, Default)]
pub struct Counts {
    leader_changes: AtomicU64,
    first_leader_changes: AtomicU64,
    failed_proposals: AtomicU64,
    stale_leases: AtomicU64,
    corrupt_records: AtomicU64,
    repaired_records: AtomicU64,
    pub calls: super::calls::Calls,
    pub refusals: std::sync::Arc<super::refusals::RecentRefusals>,
}

impl Counts {
    /// Counts a leader change in a group.
    pub fn leader_changed(&self, group: GroupId) {
        self.leader_changes.fetch_add(1, Ordering::Relaxed);
        self.first_leader_changes.fetch_add((group == GroupId::FIRST).into(), Ordering::Relaxed);
    }

    /// Returns the number of leader changes in group 1.
    pub fn first_leader_changes(&self) -> u64 {
        self.first_leader_changes.load(Ordering::Relaxed)
    }

    pub(super) fn observed(&self, event: &Event) {
        let count = match event {
            Event::Corrupt { .. } => &self.corrupt_records,
            Event::Repaired { .. } => &self.repaired_records,
            Event::Core(..) | Event::Applied { .. } => return,
        };
        count.fetch_add(1, Ordering::Relaxed);
    }

    /// Updates the counters from a request's outcome.
    pub fn ended(&self, outcome: &Response) {
        fn stale<T>(leases: &[Result<T, LeaseRefusal>]) -> usize {
            leases.iter().filter(|lease| matches!(lease, Err(LeaseRefusal::StaleLease { .. }))).count()
        }
        let stale = match outcome {
            Ok(Answer::Applied(applied)) => match &applied.reply {
                Reply::Jobs(Acked(leases) | Failed(leases) | Released(leases)) => stale(leases),
                Reply::Jobs(Heartbeats(leases)) => stale(leases),
                _ => 0,
            },
            Err(Refused::Superseded | Refused::Unknown) => {
                self.failed_proposals.fetch_add(1, Ordering::Relaxed);
                0
            }
            Ok(_) | Err(_) => 0,
        };
        if stale > 0 {
            self.stale_leases.fetch_add(stale as u64, Ordering::Relaxed);
        }
    }

    /// Returns each counter's metric name, help text and value.
    pub fn all(&self) -> [(&'static str, &'static str, u64); 5] {
        [
            ("raftdeck_server_leader_changes_seen", "Changes to another leader", &self.leader_changes),
            (
                "raftdeck_server_proposals_failed",
                "Operations that failed or have an unknown outcome because leadership was lost",
                &self.failed_proposals,
            ),
            ("raftdeck_stale_leases", "Heartbeats and results of workers that had lost the job", &self.stale_leases),
            ("raftdeck_storage_corruptions", "Records that were found corrupt on the disk", &self.corrupt_records),
            (
                "raftdeck_storage_repairs",
                "Corrupt records that were repaired, overwritten or deleted",
                &self.repaired_records,
            ),
        ]
        .map(|(name, help, count)| (name, help, count.load(Ordering::Relaxed)))
    }
}
