//! Loads the payloads and parent results of claimed jobs that are only on disk, and prefetches the payloads of the next
//! jobs.
//!
//! The next jobs are those in the same *lane*, that is, with the same queue, handler and labels as a claimed job.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, Mutex, MutexGuard},
};

use bytes::Bytes;
use futures_util::future::join_all;
use raftdeck_cross_group::LocalGroup as _;
use raftdeck_jobs::{ClaimedJob, Job, JobId, Reply, limits::JOB_BYTES};
use raftdeck_replica::scheduler::release_unreadable;
use raftdeck_shared::task;
use tonic::Status;
use tracing::warn;

use super::group::Group;
use crate::handle::Proposal;

/// Maximum number of jobs to prefetch from one lane.
const PREFETCH_JOBS_MAX: usize = 1024;

/// A cache of prefetched job records. A stale record is detected by its payload digest.
#[derive(Debug, Default)]
pub(super) struct Payloads(Mutex<Cache>);

#[derive(Debug, Default)]
struct Cache {
    jobs: HashMap<JobId, Job>,
    bytes: u64,
    claims_until_prefetch: usize,
    is_prefetching: bool,
}

impl Payloads {
    fn lock(&self) -> MutexGuard<'_, Cache> {
        self.0.lock().expect("no holder panics")
    }
}

/// Returns the memory used by a cached job with a payload of this size.
fn size(payload_bytes: usize) -> u64 {
    JOB_BYTES + payload_bytes as u64
}

/// Returns the claimed jobs in a reply, if any of them is missing its payload or the result of a parent.
pub(super) fn jobs_to_load(reply: &mut Reply) -> Option<&mut Vec<ClaimedJob>> {
    let Reply::Claimed(jobs) = reply else { return None };
    jobs.iter().any(|job| !job.is_complete()).then_some(jobs)
}

/// Fills in the claimed jobs' payloads and parent results. A job whose input is no longer stored is left out, as its
/// lease has ended. A job whose input is corrupt and cannot be repaired right away is returned to its queue.
pub(super) async fn load(group: &Arc<Group>, jobs: &mut Vec<ClaimedJob>) -> Result<(), Status> {
    if jobs.iter().any(|job| job.absent.is_some()) {
        load_payloads(group, jobs).await;
    }
    let results = read_results(group, jobs.iter().flat_map(ClaimedJob::absent_results).collect()).await;
    for job in jobs.iter_mut() {
        job.take_results(&results);
    }
    let unread = Vec::from_iter(jobs.extract_if(.., |job| !job.is_complete()));
    if !unread.is_empty() {
        // If this fails, the client retries its claim, and another leader may be able to read the input.
        let released = group.handle().request(Proposal::of(release_unreadable(&unread))).await;
        released.map_err(|error| Status::unknown(format!("the input of a job cannot be read, and {error}")))?;
    }
    Ok(())
}

async fn load_payloads(group: &Arc<Group>, jobs: &mut [ClaimedJob]) {
    // Take what we can from the prefetch cache, and read the rest from disk.
    let (missed, should_prefetch) = {
        let mut cache = group.payloads.lock();
        for job in jobs.iter_mut() {
            if let Some(stored) = cache.jobs.remove(&job.id) {
                cache.bytes -= size(stored.payload.len());
                job.take_payload(&stored);
            }
        }
        let missed = Vec::from_iter(jobs.iter().filter(|job| job.absent.is_some()).map(|job| job.id));
        cache.claims_until_prefetch = cache.claims_until_prefetch.saturating_sub(jobs.len());
        // Start a prefetch if it is due or the cache has missed, unless one is already running.
        let should_prefetch = !cache.is_prefetching && (cache.claims_until_prefetch == 0 || !missed.is_empty());
        cache.is_prefetching |= should_prefetch;
        (missed, should_prefetch)
    };
    if should_prefetch && let Some(last) = jobs.last() {
        task::spawn(prefetch(Arc::clone(group), last.clone()));
    }
    if !missed.is_empty() {
        let stored = read_payloads(group, missed).await;
        let stored = HashMap::<_, _>::from_iter(stored.iter().map(|job| (job.id, job)));
        for job in jobs.iter_mut() {
            if let Some(stored) = stored.get(&job.id) {
                job.take_payload(stored);
            }
        }
    }
}

/// Reads the results that are kept for the children of these parents, skipping any that cannot be read.
pub(super) async fn read_results(group: &Group, parents: BTreeSet<JobId>) -> BTreeMap<JobId, Bytes> {
    // The database thread serves all waiting reads in one go, so these wait for at most one write.
    let reads = parents.into_iter().map(|parent| async move {
        let read = group.read_state_db(move |conn, store| store.parent_result(conn, parent)).await;
        let result = read.inspect_err(|error| warn!("the result of job {parent} cannot be read: {}", error.message));
        Some((parent, result.ok()??))
    });
    join_all(Vec::from_iter(reads)).await.into_iter().flatten().collect()
}

/// Reads the records of these jobs, skipping any that cannot be read.
async fn read_payloads(group: &Group, ids: Vec<JobId>) -> Vec<Job> {
    let store = group.state_db.store.clone();
    let wanted = ids.clone();
    if let Ok(stored) = group.state_db.thread.read(move |conn| store.jobs(conn, &wanted)).await {
        return stored;
    }
    // The batch failed. Read each record separately, so that all corrupt ones are repaired concurrently.
    let reads = ids.into_iter().map(|id| async move {
        let read = group.read_state_db(move |conn, store| store.job(conn, id)).await;
        read.inspect_err(|error| warn!("job {id} cannot run: {}", error.message)).ok()?
    });
    join_all(reads).await.into_iter().flatten().collect()
}

/// Prefetches the next jobs in the same lane as `claimed`. They may use half of the cache, so that two lanes fit.
async fn prefetch(group: Arc<Group>, claimed: ClaimedJob) {
    let capacity = group.state_db.store.cache_bytes / 2;
    let next = group.read_jobs(move |jobs, _| {
        let mut bytes = 0;
        let fits = |(_, payload_bytes): &(JobId, usize)| {
            bytes += size(*payload_bytes);
            bytes <= capacity / 2
        };
        Vec::from_iter(jobs.next_absent(&claimed, PREFETCH_JOBS_MAX).take_while(fits).map(|(id, _)| id))
    });
    let mut ids = next.await.unwrap_or_default();
    // Prefetch again once half of these jobs have been claimed.
    let claims_until_prefetch = ids.len().max(2) / 2;
    ids.retain(|id| !group.payloads.lock().jobs.contains_key(id));
    let stored = read_payloads(&group, ids).await;
    let bytes: u64 = stored.iter().map(|job| size(job.payload.len())).sum();
    let mut cache = group.payloads.lock();
    // If the new jobs do not fit, empty the cache.
    if cache.bytes + bytes > capacity {
        *cache = Cache::default();
    }
    cache.jobs.extend(stored.into_iter().map(|job| (job.id, job)));
    cache.bytes += bytes;
    cache.claims_until_prefetch = claims_until_prefetch;
    cache.is_prefetching = false;
}
