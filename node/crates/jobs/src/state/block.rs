//! Blocks speed up startup. A *page* holds up to 64 packed ("cold") jobs with consecutive ids, see `page.rs`. A *block*
//! is a stored page plus the fields that the indexes need, so we can load it without reading the individual records.
//!
//! A block only duplicates data from the records. It covers *all* live jobs in its page's id range, and storage deletes
//! it when any of these ids is written again. A page gets no block if any of its jobs:
//!
//! - has options other than its owner and the mark of a fixed time,
//! - is neither available nor scheduled,
//! - has had a failed or snoozed attempt, or was released, or
//! - has an owner and more than two events.

use std::{collections::BTreeMap, ops::Range};

use raftdeck_state_machine::{DecodeError, decode, encode};
use raftdeck_types::{JobId, JobState, LogTime, Name};
use serde::{Deserialize, Serialize};

use super::{
    ledger::FREE_EVENTS,
    page::{PAGE_SLOTS, Page},
};
use crate::job::Job;

/// A page of cold jobs with its summary.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Block {
    pub(super) number: u64,
    pub(super) page: Page,
    pub(crate) summary: Summary,
}

/// The data that the indexes need about the jobs in a page.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) digest: u64,
    /// Nothing reads this, but it is part of each stored block.
    payload_bytes: u64,
    pub(crate) kinds: Vec<Kind>,
    /// The owner of each kind that has one, by index into `kinds`. Blocks from release 0.3.0 lack this field.
    #[serde(
        skip_serializing_if = "BTreeMap::is_empty",
        deserialize_with = "raftdeck_state_machine::default_if_absent"
    )]
    pub(crate) owners: BTreeMap<usize, Name>,
}

/// A group of jobs that belong in the same indexes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Kind {
    pub(crate) queue: Name,
    pub(crate) handler: Name,
    pub(crate) priority: u8,
    pub(crate) state: JobState,
    /// Each job's slot in the page, and its `run_at_ms`.
    pub(super) jobs: Vec<(u8, LogTime)>,
}

impl Summary {
    /// Adds a job to the summary. A job that needs other indexes is skipped, so its page gets no block.
    pub(super) fn add(&mut self, job: &Job, digest: u64) {
        // When a block is loaded, the ledger charges its jobs as new jobs, so they must not have a longer history.
        let is_plain = job.options.is_empty() || (job.options.is_plain() && job.history_len() <= FREE_EVENTS);
        let has_run = job.setback().is_some() || job.released_at_ms().is_some();
        if !is_plain || has_run || !matches!(job.state, JobState::Available | JobState::Scheduled) {
            return;
        }
        self.digest = self.digest.wrapping_add(digest);
        self.payload_bytes += job.payload_bytes() as u64;
        let Job { queue, handler, priority, state, .. } = job;
        let entry = ((job.id.0 % PAGE_SLOTS) as u8, job.run_at_ms);
        // Add the job to the kind with the same owner, priority, state, queue and handler, or start a new kind.
        let matches_job = |(index, kind): &(usize, &mut Kind)| {
            self.owners.get(index) == job.options.owner()
                && (kind.priority, kind.state) == (*priority, *state)
                && kind.queue == *queue
                && kind.handler == *handler
        };
        match self.kinds.iter_mut().enumerate().find(matches_job) {
            Some((_, kind)) => kind.jobs.push(entry),
            None => {
                self.owners.extend(job.options.owner().map(|owner| (self.kinds.len(), owner.clone())));
                self.kinds.push(Kind {
                    queue: queue.clone(),
                    handler: handler.clone(),
                    priority: *priority,
                    state: *state,
                    jobs: vec![entry],
                });
            }
        }
    }

    pub(super) fn len(&self) -> usize {
        self.kinds.iter().map(|kind| kind.jobs.len()).sum()
    }
}

impl Block {
    /// Returns `None` unless the summary covers all jobs in the page.
    pub(super) fn of(number: u64, page: &Page, mut summary: Summary) -> Option<Block> {
        summary.kinds.iter_mut().for_each(|kind| kind.jobs.sort_unstable());
        (summary.len() == page.len()).then(|| Block { number, page: page.clone(), summary })
    }

    /// Returns the id range of the block that would contain this job.
    pub fn ids_around(id: JobId) -> Range<u64> {
        let first = id.0 / PAGE_SLOTS * PAGE_SLOTS;
        first..first + PAGE_SLOTS
    }

    pub fn ids(&self) -> Range<u64> {
        Block::ids_around(JobId(self.number * PAGE_SLOTS))
    }

    /// Returns the sum of the digests of the block's jobs.
    pub fn digest(&self) -> u64 {
        self.summary.digest
    }

    /// Returns the `run_at_ms` and id of each job of a kind.
    pub(crate) fn jobs(&self, kind: &Kind) -> impl ExactSizeIterator<Item = (LogTime, JobId)> {
        kind.jobs.iter().map(|(slot, run_at_ms)| (*run_at_ms, JobId(self.number * PAGE_SLOTS + u64::from(*slot))))
    }

    /// Returns the block's jobs, without their payloads.
    pub fn heads(&self) -> impl Iterator<Item = Job> {
        (0..PAGE_SLOTS).filter_map(|slot| Job::decode_head(&self.page.get(slot)?).ok())
    }

    pub fn encode(&self) -> Vec<u8> {
        encode(self, 4096)
    }

    pub fn decode(bytes: &[u8]) -> Result<Block, DecodeError> {
        decode(bytes)
    }
}
