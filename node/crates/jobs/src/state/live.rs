//! Stores the live jobs. A job is either *warm* (fully in memory) or *cold*. A cold job's record is packed, and its
//! payload and long texts are only in the state database. Most of a large backlog is cold.
//!
//! No operation reads a payload, so each replica can decide on its own which jobs are cold without affecting the
//! replicated state. A job only becomes cold after it has been written. The payload is read back from the database when
//! the node answers a claim, and when storage rewrites the record.

use std::{collections::BTreeMap, sync::Arc};

use raftdeck_state_machine::{Footprint, tree_bytes};
use raftdeck_types::JobId;

use super::{
    block::{Block, Summary},
    page::{PAGE_SLOTS, Page},
};
use crate::job::Job;

/// Longer records are not packed, because every change to a page moves the page's bytes.
const PACKED_BYTES_MAX: usize = 2048;

/// The approximate memory use of one entry in `drafts`, i.e. of a block that is being prepared.
const DRAFT_BYTES: u64 = 1500;

/// We give up on a page's block if one of its jobs is still neither cold nor finished after this many writes.
const DRAFT_WRITES_MAX: u32 = 40;

#[derive(Clone, Debug, Default)]
pub(crate) struct Live {
    /// The warm jobs, and any cold jobs that are running or too long to pack.
    unpacked: BTreeMap<JobId, Unpacked>,
    /// The packed jobs, in pages of 64 consecutive ids (see `page.rs`). Keyed by page number.
    pages: BTreeMap<u64, Page>,
    /// Pages that may be stored as blocks (see `block.rs`). Each has the summary of its jobs so far, and the number of
    /// writes since its last id was assigned.
    drafts: BTreeMap<u64, (Summary, u32)>,
    packed_count: usize,
    /// The sum of the digests of all jobs, except those with changes that storage has not taken yet.
    digest: u64,
    /// The memory used by `unpacked` (`warm_bytes`) and by `pages` (`cold_bytes`).
    warm_bytes: u64,
    cold_bytes: u64,
}

#[derive(Clone, Debug)]
struct Unpacked {
    job: Arc<Job>,
    /// The job's digest, or 0 until storage has taken its last change.
    digest: u64,
}

/// Unpacks a job from its page, if the page has it.
pub(super) fn unpack_from(page: &Page, id: JobId) -> Option<Arc<Job>> {
    page.get(id.0 % PAGE_SLOTS).map(|record| Arc::new(Job::unpack(&record)))
}

impl Footprint for Live {
    fn heap_bytes(&self) -> u64 {
        let Self { unpacked, warm_bytes, pages: _, cold_bytes, drafts, packed_count: _, digest: _ } = self;
        tree_bytes::<(JobId, Unpacked)>(unpacked.len()) + warm_bytes + cold_bytes + drafts.len() as u64 * DRAFT_BYTES
    }
}

impl Live {
    pub(crate) fn len(&self) -> usize {
        self.unpacked.len() + self.packed_count
    }

    pub(crate) fn contains_key(&self, id: &JobId) -> bool {
        self.unpacked.contains_key(id)
            || self.pages.get(&(id.0 / PAGE_SLOTS)).is_some_and(|page| page.has(id.0 % PAGE_SLOTS))
    }

    pub(crate) fn get(&self, id: &JobId) -> Option<Arc<Job>> {
        let unpacked = self.unpacked.get(id).map(|entry| Arc::clone(&entry.job));
        unpacked.or_else(|| unpack_from(self.pages.get(&(id.0 / PAGE_SLOTS))?, *id))
    }

    /// Returns a job, and panics if it is not live.
    pub(crate) fn expect(&self, id: JobId) -> Arc<Job> {
        self.get(&id).unwrap_or_else(|| panic!("job {id} must be live"))
    }

    /// Returns a job if it is not packed. Running jobs are never packed.
    pub(crate) fn unpacked(&self, id: JobId) -> Option<&Job> {
        self.unpacked.get(&id).map(|entry| &*entry.job)
    }

    /// Returns the jobs with an id below `id`, newest first.
    pub(crate) fn before(&self, id: JobId) -> impl Iterator<Item = Arc<Job>> {
        let pages = self.pages.range(..=id.0 / PAGE_SLOTS).rev();
        let cold = pages.flat_map(move |(number, page)| {
            let ids = (0..PAGE_SLOTS).rev().map(move |slot| JobId(number * PAGE_SLOTS + slot));
            ids.filter(move |other| *other < id).filter_map(|other| unpack_from(page, other))
        });
        newest_first(self.warm_before(id), cold)
    }

    /// Like [`Live::before`], but only returns unpacked jobs.
    pub(super) fn warm_before(&self, id: JobId) -> impl Iterator<Item = Arc<Job>> {
        self.unpacked.range(..id).rev().map(|(_, entry)| Arc::clone(&entry.job))
    }

    /// Returns numbered copies of the pages that may contain jobs with an id below `id`, newest first.
    pub(super) fn pages_before(&self, id: JobId) -> impl Iterator<Item = (u64, Page)> {
        self.pages.range(..id.0.div_ceil(PAGE_SLOTS)).rev().map(|(number, page)| (*number, page.clone()))
    }

    /// Adds a job. `digest` is 0 if the job has changed since storage last took it.
    pub(crate) fn insert(&mut self, job: Arc<Job>, digest: u64) {
        self.digest = self.digest.wrapping_add(digest);
        self.warm_bytes += job.heap_bytes();
        self.unpacked.insert(job.id, Unpacked { job, digest });
    }

    /// Adds a job that is already in the state database, and evicts its payload.
    pub(crate) fn insert_cold(&mut self, mut job: Job, digest: u64) {
        job.evict_payload();
        // Keep the notes of a running job, because the diagnosis reads the note of the current attempt.
        if job.lease.is_none() {
            job.evict_notes();
        }
        let record = job.pack();
        if job.lease.is_some() || record.len() > PACKED_BYTES_MAX {
            return self.insert(Arc::new(job), digest);
        }
        let page = self.pages.entry(job.id.0 / PAGE_SLOTS).or_default();
        self.cold_bytes -= page.memory_bytes();
        page.insert(job.id.0 % PAGE_SLOTS, &record);
        self.cold_bytes += page.memory_bytes();
        self.packed_count += 1;
        self.digest = self.digest.wrapping_add(digest);
    }

    pub(crate) fn remove(&mut self, id: JobId) -> Option<Arc<Job>> {
        let Unpacked { job, digest } = match self.unpacked.remove(&id) {
            Some(entry) => {
                self.warm_bytes -= entry.job.heap_bytes();
                entry
            }
            None => self.remove_packed(id)?,
        };
        self.digest = self.digest.wrapping_sub(digest);
        Some(job)
    }

    fn remove_packed(&mut self, id: JobId) -> Option<Unpacked> {
        let page = self.pages.get_mut(&(id.0 / PAGE_SLOTS))?;
        let job = unpack_from(page, id)?;
        self.drafts.remove(&(id.0 / PAGE_SLOTS));
        self.cold_bytes -= page.memory_bytes();
        page.remove(id.0 % PAGE_SLOTS);
        self.cold_bytes += page.memory_bytes();
        if page.is_empty() {
            self.pages.remove(&(id.0 / PAGE_SLOTS));
        }
        self.packed_count -= 1;
        Some(Unpacked { digest: job.digest(), job })
    }

    /// Hashes a changed job, and returns it with its digest for storage to write. Returns `None` if it is not live.
    pub(crate) fn take_changed(&mut self, id: JobId) -> Option<(Arc<Job>, u64)> {
        let entry = self.unpacked.get_mut(&id)?;
        entry.digest = entry.job.digest();
        self.digest = self.digest.wrapping_add(entry.digest);
        Some((Arc::clone(&entry.job), entry.digest))
    }

    /// Makes a job cold, unless it has changed since it was written.
    pub(crate) fn cool(&mut self, written: &Arc<Job>) {
        // A changed job is a different allocation, or has no digest yet.
        let entry =
            self.unpacked.get(&written.id).filter(|entry| entry.digest != 0 && Arc::ptr_eq(&entry.job, written));
        if let Some(digest) = entry.map(|entry| entry.digest) {
            self.remove(written.id);
            self.insert_cold(Job::clone(written), digest);
            // If the job was packed, add it to the summary for its page's block.
            if !self.unpacked.contains_key(&written.id) {
                self.drafts.entry(written.id.0 / PAGE_SLOTS).or_default().0.add(written, digest);
            }
        }
    }

    /// Returns new blocks to write. A page qualifies once all its ids are assigned and all its live jobs are cold.
    pub(crate) fn take_blocks(&mut self, next_id: JobId) -> Vec<Block> {
        let is_all_packed = |number: u64| {
            self.unpacked.range(JobId(number * PAGE_SLOTS)..JobId((number + 1) * PAGE_SLOTS)).next().is_none()
        };
        // Take the drafts that are ready, and drop those that have waited too long.
        let ended = self.drafts.extract_if(..next_id.0 / PAGE_SLOTS, |number, (_, writes)| {
            *writes += 1;
            *writes > DRAFT_WRITES_MAX || is_all_packed(*number)
        });
        let ready = ended.filter(|(number, _)| is_all_packed(*number));
        ready.filter_map(|(number, (summary, _))| Block::of(number, self.pages.get(&number)?, summary)).collect()
    }

    pub(crate) fn insert_block(&mut self, Block { number, page, summary }: Block) {
        self.cold_bytes += page.memory_bytes();
        self.packed_count += page.len();
        self.digest = self.digest.wrapping_add(summary.digest);
        self.pages.insert(number, page);
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    /// Sets the digest directly, for a consistency check that does not load the jobs.
    pub(crate) fn set_digest(&mut self, digest: u64) {
        self.digest = digest;
    }

    pub(crate) fn warm_bytes(&self) -> u64 {
        self.warm_bytes
    }
}

/// Merges two lists of jobs that are both sorted newest first.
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
