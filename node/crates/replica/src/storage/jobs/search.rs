//! Finds the jobs that match a query, newest first, in bounded steps on the state database's thread.
//!
//! Each step merges an [`Excerpt`] of the jobs in memory with the finished jobs on disk. The excerpt is taken first,
//! and wins if both contain a job. A job that finishes in between is therefore found exactly once.

use std::{
    borrow::Cow,
    collections::BTreeSet,
    ops::{ControlFlow, Range},
};

use raftdeck_jobs::{Block, Excerpt, FinishedJobs, Job, JobId, JobState};
use raftdeck_shared::query::Query;
use raftdeck_types::LogTime;
use tokio_rusqlite::rusqlite::{Connection, Row, types::Value};

use super::{
    deletion,
    rows::{self, read_job},
    store::{self, COMPLETED},
};
use crate::storage::{
    Record, STATE,
    error::StorageError,
    sqlite::{blob, read_rows},
};

/// Maximum jobs and bytes per step. Steps are short because a write may be waiting.
const STEP_JOBS: u64 = 4096;
const STEP_BYTES: usize = 4 << 20;

/// Where a step has ended.
#[derive(Clone, Copy, Debug, Default)]
pub struct Searched {
    /// The next step continues below this id. `None` if no job is left.
    pub next: Option<JobId>,
    /// The number of jobs examined.
    pub jobs: u64,
}

/// Calls `found` with each matching job, possibly without its payload, until it breaks or the step ends. Ages are
/// relative to `now`.
///
/// # Errors
/// The disk failed, or a record is corrupt.
pub fn step(
    conn: &Connection,
    excerpt: &Excerpt,
    query: &Query,
    now: LogTime,
    found: &mut dyn FnMut(&Job) -> ControlFlow<()>,
) -> Result<Searched, StorageError> {
    let error = StorageError::sqlite(STATE);
    let mut deleted = deletion::purges(conn).map_err(&error)?;
    deleted.extend(excerpt.deleted.iter().cloned());
    let mut step = Step { conn, excerpt, query, now, deleted, bytes: 0, screened: 0..0, without_text: BTreeSet::new() };
    let mut select = conn.prepare_cached(&select_finished(&query.states())).map_err(&error)?;
    let mut rows = select.query([excerpt.ids.start, excerpt.ids.end].map(row_id)).map_err(&error)?;
    let mut row = rows.next().map_err(&error)?;
    let mut in_memory = excerpt.job_ids();
    let mut jobs = 0;
    // Merge the two sources, taking the highest id each time. If both have the job, use the one in memory.
    loop {
        let on_disk = row.map(id_of).transpose()?;
        let Some(id) = in_memory.last().copied().max(on_disk) else {
            let has_older = excerpt.ids.start > JobId(0);
            return Ok(Searched { next: has_older.then_some(excerpt.ids.start), jobs });
        };
        let flow = match (in_memory.pop_if(|newest| *newest == id), row) {
            (None, Some(row)) => step.visit_row(id, row, found),
            _ => step.visit_in_memory(id, found),
        };
        let flow = flow.map_err(|error| error.in_record(Record::Job(id)))?;
        jobs += 1;
        if flow.is_break() || jobs == STEP_JOBS || step.bytes >= STEP_BYTES {
            return Ok(Searched { next: Some(id), jobs });
        }
        if on_disk == Some(id) {
            row = rows.next().map_err(&error)?;
        }
    }
}

/// Returns a job that [`step`] has found, with its payload. Returns `None` if the job has been deleted since.
///
/// # Errors
/// As [`step`].
pub fn with_payload<'a>(conn: &Connection, job: &'a Job) -> Result<Option<Cow<'a, Job>>, StorageError> {
    if job.absent_bytes == 0 {
        return Ok(Some(Cow::Borrowed(job)));
    }
    // If the payload has been replaced meanwhile, the stored job is the newer one.
    let stored = store::find_all(conn, &[job.id])?.pop();
    Ok(stored.map(|stored| Cow::Owned(job.with_payload_of(&stored).unwrap_or(stored))))
}

/// Returns the newest finished job on disk with an id below `before`. The job may lack its payload, and may be awaiting
/// deletion.
///
/// # Errors
/// As [`step`].
pub fn newest_finished(conn: &Connection, before: JobId) -> Result<Option<Job>, StorageError> {
    let sql = "select record, crc, id from finished where id < ? order by id desc limit 1";
    let read = |row: &Row<'_>| {
        let id = id_of(row)?;
        read_job(row).map_err(|error| error.in_record(Record::Job(id)))
    };
    Ok(read_rows(conn, sql, vec![Value::Integer(row_id(before))], read)?.pop())
}

/// Builds the query for finished jobs that may be in these states. Only the rare states are indexed.
fn select_finished(states: &[JobState]) -> String {
    let select = "select record, crc, id, state, queue, handler from finished where id >= ?1 and id < ?2";
    let select_state = |state: &JobState| format!("{select} and state = {} and state > {COMPLETED}", state.number());
    let by_index = Vec::from_iter(states.iter().filter(|state| state.is_final()).map(select_state));
    if states.contains(&JobState::Completed) {
        format!("{select} order by id desc")
    } else if by_index.is_empty() {
        format!("{select} limit 0")
    } else {
        by_index.join(" union all ") + " order by id desc"
    }
}

fn row_id(id: JobId) -> i64 {
    i64::try_from(id.0).unwrap_or(i64::MAX)
}

fn id_of(row: &Row<'_>) -> Result<JobId, StorageError> {
    Ok(JobId(row.get::<_, i64>(2).map_err(StorageError::sqlite(STATE))?.cast_unsigned()))
}

/// The state of one search step. `deleted` describes the purged jobs, which may still be on disk but must not be found.
struct Step<'a> {
    conn: &'a Connection,
    excerpt: &'a Excerpt,
    query: &'a Query,
    now: LogTime,
    deleted: Vec<FinishedJobs>,
    /// The size of the records and payloads that were read.
    bytes: usize,
    /// The id range of the live rows that we screened last, and the jobs in it that contain none of the query's texts.
    screened: Range<u64>,
    without_text: BTreeSet<JobId>,
}

type Visited = Result<ControlFlow<()>, StorageError>;

const SKIPPED: Visited = Ok(ControlFlow::Continue(()));

impl Step<'_> {
    /// Visits a finished job. Most rows can be rejected by their columns or raw bytes, without decoding.
    fn visit_row(&mut self, id: JobId, row: &Row<'_>, found: &mut dyn FnMut(&Job) -> ControlFlow<()>) -> Visited {
        let error = StorageError::sqlite(STATE);
        let text = |column| row.get_ref(column).map(|value| value.as_str().unwrap_or_default()).map_err(&error);
        self.bytes += blob(row, 0)?.len();
        if let Some(state) = JobState::from_number(row.get(3).map_err(&error)?)
            && !self.query.may_match(state, text(4)?, text(5)?)
        {
            return SKIPPED;
        }
        if self.excerpt.withdrawn.contains(&id) || (self.query.needs_payload() && self.lacks_text(row)) {
            return SKIPPED;
        }
        let job = read_job(row)?;
        if self.matches(&job, false)? { Ok(found(&job)) } else { SKIPPED }
    }

    /// Visits a job from the excerpt. Reads the parts that were evicted from memory if the query needs them.
    fn visit_in_memory(&mut self, id: JobId, found: &mut dyn FnMut(&Job) -> ControlFlow<()>) -> Visited {
        let lacks_text = self.query.reads_payload() && self.excerpt.is_cold(id) && self.live_row_lacks_text(id)?;
        if lacks_text && self.query.needs_payload() {
            return SKIPPED;
        }
        let mut job = self.excerpt.job(id).expect("an excerpt has the jobs that it lists");
        if job.has_evicted_notes() && self.query.may_match(job.state, &job.queue, &job.handler) {
            let sql =
                "select record, crc from live where id = ?1 union all select record, crc from finished where id = ?1";
            // Without a row, the job has finished and was deleted since the excerpt.
            let Some(stored) = read_rows(self.conn, sql, vec![Value::Integer(row_id(id))], read_job)?.pop() else {
                return SKIPPED;
            };
            self.bytes += stored.head_bytes();
            job = Job::clone(&job).with_notes_of(&stored).into();
        }
        if self.matches(&job, lacks_text)? { Ok(found(&job)) } else { SKIPPED }
    }

    /// Returns whether a job matches the query. `lacks_text` means that its payload contains none of the query's texts.
    fn matches(&mut self, job: &Job, lacks_text: bool) -> Result<bool, StorageError> {
        let fields = job.fields();
        self.bytes += fields.error.len();
        if !self.query.matches_fields(&fields, self.now.0) || self.deleted.iter().any(|deleted| deleted.contains(job)) {
            return Ok(false);
        }
        if lacks_text || !self.query.reads_payload() {
            return Ok(self.query.matches_payload(&fields, &[]));
        }
        self.bytes += job.payload_bytes();
        if job.absent_bytes == 0 {
            return Ok(self.query.matches_payload(&fields, &job.payload.to_bytes()));
        }
        let stored = store::find_all(self.conn, &[job.id])?.pop();
        Ok(stored.is_some_and(|stored| self.query.matches_payload(&fields, &stored.payload.to_bytes())))
    }

    /// Returns whether a live row is known to lack the query's texts. Screens a whole block at once, which is much
    /// faster than reading each row by id.
    fn live_row_lacks_text(&mut self, id: JobId) -> Result<bool, StorageError> {
        if !self.screened.contains(&id.0) {
            let ids = Block::ids_around(id);
            let sql = "select record, crc, id from live where id >= ? and id < ? and length(record) <= 4096";
            let bounds = [ids.start, ids.end].map(|id| Value::Integer(id.cast_signed())).into();
            let rows = read_rows(self.conn, sql, bounds, |row| self.lacks_text(row).then(|| id_of(row)).transpose())?;
            self.without_text = rows.into_iter().flatten().collect();
            self.screened = ids;
        }
        Ok(self.without_text.contains(&id))
    }

    /// Returns true if a row's raw bytes prove that it contains none of the query's texts.
    fn lacks_text(&self, row: &Row<'_>) -> bool {
        rows::plain_record(row).is_some_and(|record| !self.query.may_find_in(record))
    }
}
