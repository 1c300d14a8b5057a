//! The records of which a salvage has found no good copy.

use std::collections::BTreeSet;

use raftdeck_jobs::JobId;

/// The maximum of ids in the header of a backup, or in a reply.
const LISTED_IDS_MAX: usize = 1_000;

/// The tables that say, or may say, which ids, tokens and revisions were issued.
const COUNTERS: [&str; 4] = ["meta", "epoch", "key_numbers", "unknown"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    pub jobs: BTreeSet<JobId>,
    /// Further jobs, whose ids were lost with them.
    pub unnamed_jobs: u64,
    /// The tables that may lack rows, or have rows as of another entry. `unknown` means that only the state hash shows a difference.
    pub tables: BTreeSet<String>,
}

impl Losses {
    /// Whether the state is verified.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Losses::default()
    }

    #[must_use]
    pub fn job_count(&self) -> u64 {
        self.jobs.len() as u64 + self.unnamed_jobs
    }

    #[must_use]
    pub fn listed_ids(&self) -> Vec<u64> {
        self.jobs.iter().take(LISTED_IDS_MAX).map(|job| job.0).collect()
    }

    /// With such a loss, the state is safe only in a new epoch.
    pub(crate) fn table_of_counters(&self) -> Option<&'static str> {
        COUNTERS.into_iter().find(|table| self.tables.contains(*table))
    }

    /// Reads the fields of a header or of a reply.
    #[must_use]
    pub fn from_wire(job_count: u64, ids: &[u64], tables: &[String]) -> Losses {
        Losses {
            jobs: ids.iter().copied().map(JobId).collect(),
            unnamed_jobs: job_count.saturating_sub(ids.len() as u64),
            tables: tables.iter().cloned().collect(),
        }
    }

    /// The smaller loss is the better one.
    #[must_use]
    pub fn weight(&self) -> impl Ord + use<> {
        (self.job_count(), self.tables.len())
    }
}
