//! The records for which a salvage found no good copy.

use std::collections::BTreeSet;

use raftdeck_jobs::JobId;

/// Maximum number of ids listed in a backup header or a reply.
const LISTED_IDS_MAX: usize = 1_000;

/// The tables that record, or may record, which ids, tokens and revisions have been issued.
const COUNTERS: [&str; 4] = ["meta", "epoch", "key_numbers", "unknown"];

/// The jobs and tables that a salvage could not fully recover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    pub jobs: BTreeSet<JobId>,
    /// The number of additional lost jobs whose ids are unknown.
    pub unnamed_jobs: u64,
    /// The tables that may lack rows or have rows from a different index. `unknown` means that only the state hash
    /// shows a difference.
    pub tables: BTreeSet<String>,
}

impl Losses {
    /// Returns whether nothing was lost, which means that the state is verified.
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

    /// Returns a lost table of counters, if any. The state is then only safe to use in a new epoch.
    pub(crate) fn lost_counter_table(&self) -> Option<&'static str> {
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

    /// Returns a key for comparing losses. Smaller is better.
    #[must_use]
    pub fn weight(&self) -> impl Ord + use<> {
        (self.job_count(), self.tables.len())
    }
}
