//! A page of cold jobs with all that the indexes need of them, so that a start does not read their records.
//!
//! A block only repeats what the records say. It covers *all* live jobs with the ids of its page, and storage deletes it when one of these ids
//! is written again. A page gets none if one of its jobs has options other than its owner, is neither available nor scheduled,
//! has had a setback, was released, or has an owner and more than two events.

use std::{collections::BTreeMap, ops::Range};

use raftdeck_state_machine::{DecodeError, decode, encode};
use raftdeck_types::{JobId, JobState, Name};
use serde::{Deserialize, Deserializer, Serialize};

use super::{
    ledger::FREE_EVENTS,
    page::{PLACES, Page},
};
use crate::job::Job;

/// See the head of this file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Block {
    pub(super) number: u64,
    pub(super) page: Page,
    pub(crate) summary: Summary,
}

/// The jobs of a page in short.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) digest: u64,
    pub(super) payload_bytes: u64,
    pub(crate) kinds: Vec<Kind>,
    /// The owners of the kinds that have one, by their places. A block of release 0.3.0 ends before this field.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "read_owners")]
    pub(crate) owners: BTreeMap<usize, Name>,
}

fn read_owners<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<usize, Name>, D::Error> {
    Ok(BTreeMap::deserialize(deserializer).unwrap_or_default())
}

/// Jobs that share their indexes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Kind {
    pub(crate) queue: Name,
    pub(crate) handler: Name,
    pub(crate) priority: u8,
    pub(crate) state: JobState,
    /// The place of each in the page, and its `run_at_ms`.
    pub(super) jobs: Vec<(u8, u64)>,
}

impl Summary {
    /// Leaves out a job that is in further indexes.
    pub(super) fn add(&mut self, job: &Job, digest: u64) {
        // The ledger charges the jobs of a block as new ones.
        let is_plain = job.options.is_empty() || job.options.is_plain() && job.history_len() <= FREE_EVENTS;
        let has_run = job.setback().is_some() || job.released_at_ms().is_some();
        if !is_plain || has_run || !matches!(job.state, JobState::Available | JobState::Scheduled) {
            return;
        }
        self.digest = self.digest.wrapping_add(digest);
        self.payload_bytes += job.payload_bytes() as u64;
        let Job { queue, handler, priority, state, .. } = job;
        let own = ((job.id.0 % PLACES) as u8, job.run_at_ms);
        let is_like = |(place, kind): &(usize, &mut Kind)| {
            self.owners.get(place) == job.options.owner()
                && (kind.priority, kind.state) == (*priority, *state)
                && kind.queue == *queue
                && kind.handler == *handler
        };
        match self.kinds.iter_mut().enumerate().find(is_like) {
            Some((_, kind)) => kind.jobs.push(own),
            None => {
                let (queue, handler) = (queue.clone(), handler.clone());
                self.owners.extend(job.options.owner().map(|owner| (self.kinds.len(), owner.clone())));
                self.kinds.push(Kind { queue, handler, priority: *priority, state: *state, jobs: vec![own] });
            }
        }
    }

    pub(super) fn len(&self) -> usize {
        self.kinds.iter().map(|kind| kind.jobs.len()).sum()
    }
}

impl Block {
    /// `None` unless the summary has all jobs of the page.
    pub(super) fn of(number: u64, page: &Page, mut summary: Summary) -> Option<Block> {
        summary.kinds.iter_mut().for_each(|kind| kind.jobs.sort_unstable());
        (summary.len() == page.len()).then(|| Block { number, page: page.clone(), summary })
    }

    /// The ids that the block of this job covers.
    pub fn ids_around(id: JobId) -> Range<u64> {
        id.0 / PLACES * PLACES..(id.0 / PLACES + 1) * PLACES
    }

    /// The ids that it covers.
    pub fn ids(&self) -> Range<u64> {
        Block::ids_around(JobId(self.number * PLACES))
    }

    /// The sum of the digests of its jobs.
    pub fn digest(&self) -> u64 {
        self.summary.digest
    }

    /// The `run_at_ms` and the id of each job of a kind.
    pub(crate) fn jobs(&self, kind: &Kind) -> impl ExactSizeIterator<Item = (u64, JobId)> {
        kind.jobs.iter().map(|(place, run_at_ms)| (*run_at_ms, JobId(self.number * PLACES + u64::from(*place))))
    }

    /// Its jobs, without their payloads.
    pub fn heads(&self) -> impl Iterator<Item = Job> {
        (0..PLACES).filter_map(|place| Job::decode_head(&self.page.get(place)?).ok())
    }

    pub fn encode(&self) -> Vec<u8> {
        encode(self, 4096)
    }

    /// Reads what [`Block::encode`] wrote.
    pub fn decode(bytes: &[u8]) -> Result<Block, DecodeError> {
        decode(bytes)
    }
}
