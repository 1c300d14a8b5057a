//! Adds the payloads of cold jobs to the reply of a claim, and reads those of the next jobs ahead.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard},
};

use raftdeck_jobs::{ClaimedJob, Job, JobId, Reply, limits::JOB_BYTES};
use tonic::Status;
use tracing::warn;

use super::service::JobsService;

/// Most jobs of one lane that are read ahead.
const AHEAD_JOBS: usize = 1024;

/// Records that were read before their claims. One may be outdated, which the digest of its payload shows.
#[derive(Debug, Default)]
pub(crate) struct ReadAhead(Mutex<Ahead>);

#[derive(Debug, Default)]
struct Ahead {
    jobs: HashMap<JobId, Job>,
    bytes: u64,
    /// After so many more claimed jobs, the next ones are read.
    until_next: usize,
    is_reading: bool,
}

impl ReadAhead {
    fn lock(&self) -> MutexGuard<'_, Ahead> {
        self.0.lock().expect("no holder panics")
    }
}

fn size(payload_bytes: usize) -> u64 {
    JOB_BYTES + payload_bytes as u64
}

/// The jobs of a reply, if some lack their payloads.
pub(super) fn lacking(reply: &mut Reply) -> Option<&mut Vec<ClaimedJob>> {
    let Reply::Claimed(jobs) = reply else { return None };
    jobs.iter().any(|job| job.absent.is_some()).then_some(jobs)
}

impl JobsService {
    /// Leaves out a job whose payload is no longer stored: its lease has ended.
    pub(super) async fn add_payloads(&self, jobs: &mut Vec<ClaimedJob>) -> Result<(), Status> {
        let (missed, reads_ahead) = {
            let mut ahead = self.state_db.ahead.lock();
            for job in jobs.iter_mut() {
                if let Some(stored) = ahead.jobs.remove(&job.id) {
                    ahead.bytes -= size(stored.payload.len());
                    job.take_payload(&stored);
                }
            }
            let missed = Vec::from_iter(jobs.iter().filter(|job| job.absent.is_some()).map(|job| job.id));
            ahead.until_next = ahead.until_next.saturating_sub(jobs.len());
            let reads_ahead = !ahead.is_reading && (ahead.until_next == 0 || !missed.is_empty());
            ahead.is_reading |= reads_ahead;
            (missed, reads_ahead)
        };
        if let Some(last) = jobs.last().filter(|_| reads_ahead) {
            tokio::spawn(self.clone().read_ahead(last.clone()));
        }
        if !missed.is_empty() {
            // The claim is done. Its client asks again, and another leader may be able to read the payloads.
            let stored = self.read_payloads(missed).await.map_err(|status| Status::unknown(status.message()))?;
            let stored = HashMap::<_, _>::from_iter(stored.iter().map(|job| (job.id, job)));
            jobs.iter_mut().for_each(|job| stored.get(&job.id).into_iter().for_each(|stored| job.take_payload(stored)));
        }
        jobs.retain(|job| job.absent.is_none());
        Ok(())
    }

    async fn read_payloads(&self, ids: Vec<JobId>) -> Result<Vec<Job>, Status> {
        let wanted = ids.clone();
        let stored = self.read_state_db(move |conn, store| store.jobs(conn, &wanted)).await;
        if stored.is_ok() {
            return stored;
        }
        if self.handle().query(|replica, _| replica.raft().membership().can_refill()).await.unwrap_or(true) {
            self.handle().check_jobs(ids).await;
            return stored;
        }
        self.read_state_db(move |conn, store| {
            let read = |id| store.job(conn, id).inspect_err(|error| warn!("job {id} cannot run: {error}")).ok()?;
            Ok(ids.into_iter().filter_map(read).collect())
        })
        .await
    }

    /// Reads the jobs that follow one in its lane. They may take half of the room, so that two lanes fit.
    async fn read_ahead(self, like: ClaimedJob) {
        let room = self.state_db.store.cache_bytes / 2;
        let next = self.read_jobs(move |jobs, _| {
            let mut bytes = 0;
            let fits = |(_, payload_bytes): &(JobId, usize)| {
                bytes += size(*payload_bytes);
                bytes <= room / 2
            };
            Vec::from_iter(jobs.next_absent(&like, AHEAD_JOBS).take_while(fits).map(|(id, _)| id))
        });
        let mut ids = next.await.unwrap_or_default();
        let until_next = ids.len().max(2) / 2;
        ids.retain(|id| !self.state_db.ahead.lock().jobs.contains_key(id));
        let stored = self.read_payloads(ids).await.unwrap_or_default();
        let bytes: u64 = stored.iter().map(|job| size(job.payload.len())).sum();
        let mut ahead = self.state_db.ahead.lock();
        if ahead.bytes + bytes > room {
            *ahead = Ahead::default();
        }
        ahead.jobs.extend(stored.into_iter().map(|job| (job.id, job)));
        (ahead.bytes, ahead.until_next, ahead.is_reading) = (ahead.bytes + bytes, until_next, false);
    }
}
