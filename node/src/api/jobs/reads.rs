//! Reads of jobs. They are linearizable: a read sees every operation that was confirmed before it was sent.
//!
//! The machine holds the jobs that are not finished and, for a while, those that are. The state database holds all finished
//! jobs, but what it says about other jobs may be old, and it may still have jobs that were deleted.

use std::time::{Duration, Instant};

use raftdeck_host::{clock::wall_ms, legacy};
use raftdeck_jobs::{Job, JobId, Jobs};
use raftdeck_replica::{
    group::Applied,
    storage::{JobFilter, JobPart, StateStore, StorageError},
};
use raftdeck_shared::wire;
use tonic::Status;

use super::{
    convert::{brief_error, job_to_wire, known_state},
    operations::{self, Details},
    payloads,
    service::JobsService,
};
use crate::{
    access::Caller,
    api::call::{refusal::stopping, scope},
};

const LIST_DEFAULT: u32 = 50;
const LIST_MAX: u32 = 1000;

/// Time after which a list ends although there may be more: the caller asks for the next part.
const LIST_WITHIN: Duration = Duration::from_millis(300);

/// How long the replica may wait while its jobs are looked at.
const LOOK_WITHIN: Duration = Duration::from_millis(1);

/// Most discarded jobs that are counted for each list.
const DISCARDED_MAX: u32 = 100_000;

impl JobsService {
    pub(super) async fn read_job(&self, request: wire::GetRequest, caller: &Caller) -> Result<wire::GetReply, Status> {
        crate::api::call::until_readable(&self.context, request.min_index).await?;
        let (job, applied) = self.find_existing(JobId(request.id)).await?;
        if !caller.principal.may_use(&job.queue) {
            return Err(no_job(job.id));
        }
        let (is_live, mut job) = (!job.state.is_final(), job_to_wire(&job, true));
        if is_live {
            self.add_relatives(&mut job, caller).await?;
        }
        Ok(wire::GetReply { job: Some(job), applied })
    }

    /// Lists jobs, or counts them, until the page is full or the time is up.
    pub(super) async fn list_jobs(
        &self,
        request: wire::ListRequest,
        caller: &Caller,
    ) -> Result<wire::ListReply, Status> {
        scope::check_queue(&request.queue, &caller.principal)?;
        crate::api::call::until_readable(&self.context, request.min_index).await?;
        let limit = match request.limit {
            0 => LIST_DEFAULT,
            n if n <= LIST_MAX => n,
            n => return Err(Status::invalid_argument(format!("{n} jobs were asked for, the limit is {LIST_MAX}"))),
        } as usize;
        let next = |filter, wanted| self.next_jobs(filter, wanted);
        let page = page(request, limit, Instant::now() + LIST_WITHIN, next).await?;
        let discarded = self.read_state_db(|conn, store| store.count_discarded(conn, DISCARDED_MAX)).await?;
        Ok(wire::ListReply { discarded, ..page })
    }

    /// The next jobs that match, and the index up to which they were read. The replica and the state database wait while they are
    /// read, so each call looks at a limited number of jobs.
    async fn next_jobs(&self, mut filter: JobFilter, limit: usize) -> Result<(JobPart, u64), Status> {
        // The machine first: a job that finishes between the two reads is then found twice, not missed.
        let query = self.handle().query(move |replica, _| {
            let (machine, jobs) = (replica.machine(), &replica.machine().service().jobs);
            filter.deleted = jobs.deleted().to_vec();
            filter.withdrawn = jobs.withdrawn().clone();
            (held_jobs(jobs, &filter, limit), machine.applied(), filter)
        });
        let (held, applied, filter) = query.await.map_err(|_| stopping())?;
        let down_to = held.next.unwrap_or(JobId(0));
        let stored = self.read_state_db(move |conn, store| store.list_finished(conn, &filter, down_to, limit)).await?;
        Ok((JobPart::join(vec![held, stored], limit), applied))
    }

    /// Finds a job and the index up to which it was read.
    pub(super) async fn find_existing(&self, id: JobId) -> Result<(Job, u64), Status> {
        let lookup = self.look_up(id).await?;
        Ok((lookup.job().cloned().ok_or_else(|| no_job(id))?, lookup.index()))
    }

    /// Adds what only the state database has: how a job ended, or the payloads of a claim.
    pub(super) async fn complete(&self, details: Details, mut applied: Applied) -> Result<Applied, Status> {
        if let Some(state) = operations::missing_state(&mut applied.reply)
            && let Some(id) = details.job
        {
            *state = Some(self.find_existing(id).await?.0.state);
        }
        if let Some(jobs) = payloads::lacking(&mut applied.reply) {
            self.add_payloads(jobs).await?;
        }
        Ok(applied)
    }

    pub(super) async fn read_state_db<T: Send + 'static>(
        &self,
        mut read: impl FnMut(&tokio_rusqlite::rusqlite::Connection, &StateStore) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, Status> {
        let store = self.state_db.store.clone();
        let read = self.handle().read_state(move |conn| read(conn, &store)).await;
        read.map_err(|error| Status::data_loss(error.to_string()))
    }
}

/// Reads parts with `next` until the page is full, or `until` has passed and the caller can continue after the page.
async fn page<Part: Future<Output = Result<(JobPart, u64), Status>>>(
    request: wire::ListRequest,
    limit: usize,
    until: Instant,
    next: impl Fn(JobFilter, usize) -> Part,
) -> Result<wire::ListReply, Status> {
    let may_be_empty = legacy::takes_empty_page(&request);
    let mut summary = request.summary.then(wire::JobSummary::default);
    let (mut filter, mut jobs) = (filter(request)?, Vec::new());
    // No job is older than the first part.
    let mut first = None;
    let applied = loop {
        // One more than the page has, to know whether there are others.
        let wanted = if summary.is_some() { LIST_MAX as usize } else { limit + 1 - jobs.len() };
        let (part, applied) = next(filter.clone(), wanted).await?;
        let applied = *first.get_or_insert(applied);
        filter.before = part.next;
        match &mut summary {
            Some(summary) => part.jobs.iter().for_each(|job| summary.add(group_of(job))),
            None => jobs.extend(part.jobs),
        }
        let is_due = Instant::now() >= until && (may_be_empty || !jobs.is_empty());
        if part.next.is_none() || jobs.len() > limit || is_due {
            break applied;
        }
    };
    if jobs.len() > limit {
        jobs.truncate(limit);
        filter.before = jobs.last().map(|job| job.id);
    }
    let jobs = jobs.iter().map(|job| job_to_wire(job, false)).collect();
    let next_before = filter.before.map_or(0, |job| job.0);
    Ok(wire::ListReply { jobs, applied, more: next_before > 0, next_before, discarded: 0, summary })
}

fn no_job(id: JobId) -> Status {
    Status::not_found(format!("there is no job {id}"))
}

/// The next jobs in memory that match, the newest first.
fn held_jobs(jobs: &Jobs, filter: &JobFilter, limit: usize) -> JobPart {
    let started = Instant::now();
    let mut part = JobPart::default();
    for (place, job) in jobs.held_before(filter.before.unwrap_or(JobId(u64::MAX)), &filter.states).enumerate() {
        if filter.takes(&job) {
            part.jobs.push(jobs.shown(&job));
        }
        if part.jobs.len() == limit || (place % 64 == 63 && started.elapsed() >= LOOK_WITHIN) {
            part.next = Some(job.id);
            break;
        }
    }
    part
}

/// A job as a group of its own, to be counted.
fn group_of(job: &Job) -> wire::JobGroup {
    wire::JobGroup {
        state: job.state.number().into(),
        handler: job.handler.to_string(),
        error: brief_error(job),
        jobs: 1,
        newest: job.id.0,
    }
}

/// Refuses a state that is not known: without it, the list would hold more than was asked for.
fn filter(request: wire::ListRequest) -> Result<JobFilter, Status> {
    let ago = |age_ms: u64| (age_ms > 0).then(|| wall_ms().saturating_sub(age_ms));
    Ok(JobFilter {
        states: request.states.into_iter().map(known_state).collect::<Result<_, _>>()?,
        queue: request.queue,
        handler: request.handler,
        batch: request.batch,
        words: request.words.iter().map(|word| word.to_lowercase()).collect(),
        error: request.error.to_lowercase(),
        before_ms: ago(request.older_than_ms),
        since_ms: ago(request.newer_than_ms),
        before: (request.before_id > 0).then_some(JobId(request.before_id)),
        ..JobFilter::default()
    })
}

#[cfg(test)]
mod tests {
    use raftdeck_jobs::{Command, Machine, NewJob, Op, Submit};

    use super::*;

    /// The first page of 100 jobs, of which 7 and 40 are in the queue `rare`. Each part has one job, and the time is up at once.
    async fn late_page(request: wire::ListRequest) -> (Vec<u64>, bool) {
        let job = |id| NewJob { queue: if matches!(id, 7 | 40) { "rare" } else { "mail" }.into(), ..NewJob::default() };
        let mut machine = Machine::new();
        machine.apply(1, &Command::of(1, Op::Submit(Submit { jobs: (1..=100).map(job).collect() }), None));
        let next = |filter: JobFilter, _| {
            let job = machine.service().held_before(filter.before.unwrap_or(JobId(u64::MAX)), &[]).next();
            let jobs = job.as_deref().into_iter().filter(|job| filter.takes(job)).cloned().collect();
            std::future::ready(Ok((JobPart { jobs, next: job.map(|job| job.id) }, 1)))
        };
        let page = page(request, 50, Instant::now(), next).await.unwrap();
        (page.jobs.iter().map(|job| job.id).collect(), page.more)
    }

    #[tokio::test]
    async fn paging_by_the_last_id_finds_every_job() {
        let after = |before_id| wire::ListRequest { queue: "rare".into(), before_id, ..Default::default() };
        assert_eq!(late_page(after(0)).await, (vec![40], true));
        assert_eq!(late_page(after(40)).await, (vec![7], true));
        assert_eq!(late_page(after(7)).await, (vec![], false));
    }

    #[tokio::test]
    async fn a_list_names_the_index_of_its_first_part() {
        let next = |filter: JobFilter, _| {
            let (next, applied) = if filter.before.is_none() { (Some(JobId(5)), 7) } else { (None, 8) };
            std::future::ready(Ok((JobPart { jobs: Vec::new(), next }, applied)))
        };
        let page = page(wire::ListRequest::default(), 50, Instant::now(), next).await.unwrap();
        assert_eq!((page.applied, page.more), (7, false));
    }

    #[tokio::test]
    async fn a_caller_that_knows_next_before_gets_its_page_in_time() {
        let rare = wire::ListRequest { queue: "rare".into(), ..Default::default() };
        assert_eq!(late_page(wire::ListRequest { allow_empty: true, ..rare.clone() }).await, (vec![], true));
        assert_eq!(late_page(wire::ListRequest { words: vec!["rare".into()], ..rare }).await, (vec![], true));
    }
}
