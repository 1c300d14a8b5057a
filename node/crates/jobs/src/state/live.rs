//! The live jobs. A backlog is *cold*: its records are packed, and its payloads and long texts are only in the state database.
//!
//! No operation reads a payload, so nothing that replicas agree on depends on which jobs are cold, and each decides that by itself. A job
//! becomes cold only when the state database has it. Whoever needs the payload then takes it from there: the node that answers a claim,
//! and storage when it writes the record again.

use std::{collections::BTreeMap, sync::Arc};

use raftdeck_state_machine::{Footprint, tree_bytes};
use raftdeck_types::JobId;

use super::{
    block::{Block, Summary},
    page::{PLACES, Page},
};
use crate::job::Job;

/// A longer record is not packed, because each change of a page moves its bytes.
const PACKED_BYTES_MAX: usize = 2048;

/// About the memory of a draft.
const DRAFT_BYTES: u64 = 1500;

/// A page gets no block if one of its jobs is neither cold nor finished after so many writes.
const DRAFT_WRITES_MAX: u32 = 40;

#[derive(Clone, Debug, Default)]
pub(crate) struct Live {
    unpacked: BTreeMap<JobId, Unpacked>,
    pages: BTreeMap<u64, Page>,
    /// The pages that are being filled: their jobs so far, and the writes since their last id was given out.
    drafts: BTreeMap<u64, (Summary, u32)>,
    packed_count: usize,
    /// The sum of the digests of all jobs that have one.
    digest: u64,
    /// Of all payloads, wherever they are.
    payload_bytes: u64,
    /// The memory of `unpacked`, and of `pages`.
    warm_bytes: u64,
    cold_bytes: u64,
}

#[derive(Clone, Debug)]
struct Unpacked {
    job: Arc<Job>,
    /// 0 until storage has taken the last change.
    digest: u64,
}

pub(super) fn packed(page: &Page, id: JobId) -> Option<Arc<Job>> {
    page.get(id.0 % PLACES).map(|record| Arc::new(Job::unpack(&record)))
}

impl Footprint for Live {
    fn heap_bytes(&self) -> u64 {
        let Self { unpacked, warm_bytes, pages: _, cold_bytes, drafts, packed_count: _, digest: _, payload_bytes: _ } =
            self;
        tree_bytes::<(JobId, Unpacked)>(unpacked.len()) + warm_bytes + cold_bytes + drafts.len() as u64 * DRAFT_BYTES
    }
}

impl Live {
    pub(crate) fn len(&self) -> usize {
        self.unpacked.len() + self.packed_count
    }

    pub(crate) fn contains_key(&self, id: &JobId) -> bool {
        self.unpacked.contains_key(id) || self.pages.get(&(id.0 / PLACES)).is_some_and(|page| page.has(id.0 % PLACES))
    }

    pub(crate) fn get(&self, id: &JobId) -> Option<Arc<Job>> {
        let unpacked = self.unpacked.get(id).map(|own| Arc::clone(&own.job));
        unpacked.or_else(|| packed(self.pages.get(&(id.0 / PLACES))?, *id))
    }

    /// A job that must be live.
    pub(crate) fn of(&self, id: JobId) -> Arc<Job> {
        self.get(&id).unwrap_or_else(|| panic!("job {id} must be live"))
    }

    /// A job that is not packed, as one with a lease never is.
    pub(crate) fn unpacked(&self, id: JobId) -> Option<&Job> {
        self.unpacked.get(&id).map(|own| &*own.job)
    }

    /// The jobs with a smaller id, the newest first.
    pub(crate) fn before(&self, id: JobId) -> impl Iterator<Item = Arc<Job>> {
        let pages = self.pages.range(..=id.0 / PLACES).rev();
        let cold = pages.flat_map(move |(number, page)| {
            let ids = (0..PLACES).rev().map(move |place| JobId(number * PLACES + place));
            ids.filter(move |own| *own < id).filter_map(|own| packed(page, own))
        });
        newest_first(self.warm_before(id), cold)
    }

    /// As [`Live::before`], only the jobs that are not packed.
    pub(super) fn warm_before(&self, id: JobId) -> impl Iterator<Item = Arc<Job>> {
        self.unpacked.range(..id).rev().map(|(_, own)| Arc::clone(&own.job))
    }

    /// Copies of the pages that may have jobs with a smaller id, each with its number, the newest first.
    pub(super) fn pages_before(&self, id: JobId) -> impl Iterator<Item = (u64, Page)> {
        self.pages.range(..id.0.div_ceil(PLACES)).rev().map(|(number, page)| (*number, page.clone()))
    }

    /// Adds a job. `digest` is 0 if it has changed since storage took it.
    pub(crate) fn insert(&mut self, job: Arc<Job>, digest: u64) {
        self.digest = self.digest.wrapping_add(digest);
        self.payload_bytes += job.payload_bytes() as u64;
        self.warm_bytes += job.heap_bytes();
        self.unpacked.insert(job.id, Unpacked { job, digest });
    }

    /// Adds a job that the state database has, without its payload.
    pub(crate) fn insert_cold(&mut self, mut job: Job, digest: u64) {
        job.leave_payload();
        // The diagnosis reads the note of the present attempt.
        if job.lease.is_none() {
            job.leave_notes();
        }
        let record = job.pack();
        if job.lease.is_some() || record.len() > PACKED_BYTES_MAX {
            return self.insert(Arc::new(job), digest);
        }
        let page = self.pages.entry(job.id.0 / PLACES).or_default();
        self.cold_bytes -= page.memory_bytes();
        page.insert(job.id.0 % PLACES, &record);
        self.cold_bytes += page.memory_bytes();
        self.packed_count += 1;
        self.digest = self.digest.wrapping_add(digest);
        self.payload_bytes += job.payload_bytes() as u64;
    }

    pub(crate) fn remove(&mut self, id: JobId) -> Option<Arc<Job>> {
        let Unpacked { job, digest } = match self.unpacked.remove(&id) {
            Some(own) => {
                self.warm_bytes -= own.job.heap_bytes();
                own
            }
            None => self.remove_packed(id)?,
        };
        self.digest = self.digest.wrapping_sub(digest);
        self.payload_bytes -= job.payload_bytes() as u64;
        Some(job)
    }

    fn remove_packed(&mut self, id: JobId) -> Option<Unpacked> {
        let page = self.pages.get_mut(&(id.0 / PLACES))?;
        let job = packed(page, id)?;
        self.drafts.remove(&(id.0 / PLACES));
        self.cold_bytes -= page.memory_bytes();
        page.remove(id.0 % PLACES);
        self.cold_bytes += page.memory_bytes();
        if page.is_empty() {
            self.pages.remove(&(id.0 / PLACES));
        }
        self.packed_count -= 1;
        Some(Unpacked { digest: job.digest(), job })
    }

    /// Storage takes a changed job, if it is live, with its digest.
    pub(crate) fn take_changed(&mut self, id: JobId) -> Option<(Arc<Job>, u64)> {
        let own = self.unpacked.get_mut(&id)?;
        own.digest = own.job.digest();
        self.digest = self.digest.wrapping_add(own.digest);
        Some((Arc::clone(&own.job), own.digest))
    }

    /// Makes a job cold, if it is still as it was written.
    pub(crate) fn cool(&mut self, written: &Arc<Job>) {
        let own = self.unpacked.get(&written.id).filter(|own| own.digest != 0 && Arc::ptr_eq(&own.job, written));
        if let Some(digest) = own.map(|own| own.digest) {
            self.remove(written.id);
            self.insert_cold(Job::clone(written), digest);
            if !self.unpacked.contains_key(&written.id) {
                self.drafts.entry(written.id.0 / PLACES).or_default().0.add(written, digest);
            }
        }
    }

    /// Storage takes the pages that will get no further job, and whose live jobs it has as they are.
    pub(crate) fn take_blocks(&mut self, next_id: JobId) -> Vec<Block> {
        let is_settled =
            |number: u64| self.unpacked.range(JobId(number * PLACES)..JobId((number + 1) * PLACES)).next().is_none();
        let ended = self.drafts.extract_if(..next_id.0 / PLACES, |number, (_, writes)| {
            *writes += 1;
            *writes > DRAFT_WRITES_MAX || is_settled(*number)
        });
        let settled = ended.filter(|(number, _)| is_settled(*number));
        settled.filter_map(|(number, (summary, _))| Block::of(number, self.pages.get(&number)?, summary)).collect()
    }

    pub(crate) fn insert_block(&mut self, Block { number, page, summary }: Block) {
        self.cold_bytes += page.memory_bytes();
        self.packed_count += page.len();
        self.digest = self.digest.wrapping_add(summary.digest);
        self.payload_bytes += summary.payload_bytes;
        self.pages.insert(number, page);
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    /// For a check, which keeps no job.
    pub(crate) fn set_digest(&mut self, digest: u64) {
        self.digest = digest;
    }

    pub(crate) fn payload_bytes(&self) -> u64 {
        self.payload_bytes
    }

    pub(crate) fn warm_bytes(&self) -> u64 {
        self.warm_bytes
    }
}

/// Merges two lists that have the newest job first.
pub(super) fn newest_first(
    one: impl Iterator<Item = Arc<Job>>,
    other: impl Iterator<Item = Arc<Job>>,
) -> impl Iterator<Item = Arc<Job>> {
    let (mut one, mut other) = (one.peekable(), other.peekable());
    std::iter::from_fn(move || match (one.peek(), other.peek()) {
        (Some(a), Some(b)) if a.id < b.id => other.next(),
        (Some(_), _) => one.next(),
        (None, _) => other.next(),
    })
}
