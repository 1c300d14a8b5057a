//! The job record, which holds everything that we know about one job. Its state transitions are in `transition.rs`.

pub(crate) mod backoff;
pub(crate) mod end;
pub(crate) mod ending;
pub(crate) mod event;
mod footprint;
pub(crate) mod inputs;
mod matching;
pub(crate) mod new_job;
pub(crate) mod notes;
pub(crate) mod options;
pub(crate) mod payload;
pub(crate) mod time_rewind;
mod transition;
pub(crate) mod unique;

use std::fmt;

use bytes::Bytes;
use raftdeck_state_machine::{DecodeError, decode, digest, encode};
use raftdeck_types::{JobId, JobState, LeaseToken, LogTime, Millis, Name, SteadyTime};
use serde::{Deserialize, Serialize};

use self::{
    backoff::Backoff,
    end::{LazyEnd, Settlement},
    options::{Condition, JobOption, JobOptions},
    payload::Payload,
};
use crate::limits::NOTE_BYTES_MAX;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    pub id: JobId,
    pub queue: Name,
    pub handler: Name,
    /// 0 runs first, 9 last.
    pub priority: u8,
    /// The handler's input. Empty if the payload is absent (see `absent_bytes`).
    pub payload: Payload,
    /// The payload's size if it is *absent*, i.e. only in the state database. Otherwise 0. See `state/live.rs`.
    #[serde(skip)]
    pub absent_bytes: u32,
    /// Computed once, so that a change of state need not read the payload again.
    pub payload_digest: u64,
    pub state: JobState,
    /// The number of attempts that have started.
    pub attempt: u32,
    pub max_attempts: u32,
    /// The earliest time at which the job may run. This also orders jobs of the same priority.
    pub run_at_ms: LogTime,
    pub submitted_at_ms: LogTime,
    /// The index of the log entry that submitted the job.
    pub submit_index: u64,
    /// How long an attempt may take.
    pub timeout_ms: Option<Millis>,
    pub backoff: Backoff,
    /// Present while the job is running. Boxed, because most jobs in memory wait.
    pub lease: Option<Box<ActiveLease>>,
    /// Whether the worker has been asked to stop.
    pub cancel_requested: bool,
    /// The outcome of the last attempt. Not allocated until the first attempt has ended.
    pub end: LazyEnd,
    /// The job's events, oldest first, without heartbeats. Incomplete if the job [lacks notes](Job::lacks_notes).
    pub history: Vec<HistoryEvent>,
    /// The number of older events that were dropped from the history.
    pub history_dropped: u32,
    /// Must be the last field. It is omitted when empty, so a job without options is encoded as in older releases.
    #[serde(
        skip_serializing_if = "JobOptions::is_empty",
        deserialize_with = "raftdeck_state_machine::default_if_absent"
    )]
    pub options: JobOptions,
}

/// Serializes a job nested in another value as a byte string. The decoder needs to know where the record ends, because
/// [`Job::options`] is optional.
pub(crate) mod as_bytes {
    use bytes::Bytes;
    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer, de::Error as _};

    use super::Job;

    pub(crate) fn serialize<S: Serializer>(job: &Job, serializer: S) -> Result<S::Ok, S::Error> {
        Bytes::from(job.encode()).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Box<Job>, D::Error> {
        let record = Bytes::deserialize(deserializer)?;
        Job::decode(&record).map(Box::new).map_err(D::Error::custom)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveLease {
    pub token: LeaseToken,
    /// When the lease expires unless a heartbeat extends it.
    pub deadline_ms: SteadyTime,
    /// When the attempt times out, regardless of heartbeats. `None` also if the worker enforces the timeout.
    pub timeout_at_ms: Option<SteadyTime>,
    pub claimed_at_ms: LogTime,
    pub worker: Name,
}

impl ActiveLease {
    /// Returns when the worker loses the job: at the deadline or the timeout, whichever comes first.
    pub fn ends_at_ms(&self) -> SteadyTime {
        self.timeout_at_ms.map_or(self.deadline_ms, |timeout_at_ms| timeout_at_ms.min(self.deadline_ms))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryEvent {
    /// In log time.
    pub at_ms: LogTime,
    pub index: u64,
    /// 0 before the first attempt.
    pub attempt: u32,
    pub what: HistoryKind,
    /// The worker, the error or the reason.
    pub note: Name,
}

/// What can happen to a job. Add new kinds at the end, because records encode them by position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum HistoryKind {
    Submitted,
    /// The job's run-at time arrived.
    Available,
    Claimed,
    /// The worker reported a failure.
    Failed,
    /// The worker sent no heartbeat in time.
    LeaseExpired,
    TimedOut,
    CancelRequested,
    Completed,
    Cancelled,
    Discarded,
    /// Made available before its time, on request.
    Retried,
    /// The worker gave the job back.
    Released,
    /// The conditions that the job waited for were met.
    Unblocked,
    /// Another submit with the same unique key replaced the job's work.
    Replaced,
    /// The worker gave the job back, to be run again after a delay.
    Snoozed,
    Suspended,
    Unsuspended,
}

impl HistoryKind {
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// Why a job was discarded. Stored as the note of the job's last event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiscardReason {
    /// No attempts are left.
    Exhausted,
    /// The worker reported that retrying is pointless.
    NonRetryable,
    /// The job did not start in time.
    Expired,
    /// The job would not get the result of a parent that it reads.
    LacksResult,
    /// Its arguments have fitted no worker for too long.
    Misfit,
}

impl DiscardReason {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Exhausted => "exhausted",
            Self::NonRetryable => "non_retryable",
            Self::Expired => "expired",
            Self::LacksResult => "lacks_result",
            Self::Misfit => "misfit",
        }
    }
}

impl Job {
    /// Returns the result, if the job has completed and has one.
    pub fn result(&self) -> Option<&Bytes> {
        (self.state == JobState::Completed && self.end.error.is_none()).then_some(&self.end.result)
    }

    /// See [`Settlement::state_for_dependents`].
    pub(crate) fn state_for_dependents(&self) -> JobState {
        Settlement::state_for_dependents(self.end.settled, self.state)
    }

    /// Returns the token of the ack or fail that finished the job. Returns `None` if the job is live, or was finished
    /// by a tick or a cancel.
    pub fn completed_token(&self) -> Option<LeaseToken> {
        let settled = self.end.settled.filter(|settled| self.state.is_final() && settled.state.is_final())?;
        Some(settled.token)
    }

    /// Returns why a job was discarded. Call this right after the discard, since it reads the last event's note.
    pub(crate) fn discard_reason(&self) -> DiscardReason {
        let is_noted = |reason: &DiscardReason| self.history.last().is_some_and(|last| last.note == reason.as_str());
        let noted =
            [DiscardReason::NonRetryable, DiscardReason::Expired, DiscardReason::LacksResult, DiscardReason::Misfit]
                .into_iter()
                .find(is_noted);
        noted.unwrap_or(DiscardReason::Exhausted)
    }

    /// Returns the start time of the last attempt, and its end time if it has ended.
    pub fn last_attempt(&self) -> Option<(LogTime, Option<LogTime>)> {
        let claim = self.history.iter().rposition(|event| event.what == HistoryKind::Claimed)?;
        let mut later = self.history[claim + 1..].iter();
        let end = later.find(|event| event.what != HistoryKind::CancelRequested);
        Some((self.history[claim].at_ms, end.map(|event| event.at_ms)))
    }

    /// Returns how many consecutive attempts before the running one ended with an expired lease.
    pub fn lost_attempts(&self) -> u32 {
        let mut lost = 0;
        for event in self.history.iter().rev() {
            match event.what {
                HistoryKind::LeaseExpired => lost += 1,
                HistoryKind::Failed | HistoryKind::TimedOut => return lost,
                _ => {}
            }
        }
        // Snoozes may have pushed earlier attempts out of the history. If no worker has ever acked or failed the job,
        // count all earlier attempts as lost.
        if self.end.settled.is_none() { self.attempt.saturating_sub(1) } else { lost }
    }

    /// Returns the conditions that the job is waiting for.
    pub fn conditions(&self) -> impl Iterator<Item = Condition> {
        self.options.iter().filter_map(|option| Some(option.condition(&self.queue)?.0))
    }

    /// Returns the job or batch whose outcome caused this job to be cancelled.
    pub fn cancelled_by(&self) -> Option<Condition> {
        let recorded = self.options.iter().find_map(|option| match option {
            JobOption::CancelledBy(cause) => Some(cause.clone()),
            _ => None,
        });
        recorded.or_else(|| self.cause_in_history())
    }

    /// Returns the conditions that other jobs can use to wait for this job: the job itself, and its batch.
    pub fn awaited_as(&self) -> Vec<Condition> {
        [Condition::Finished(self.id)].into_iter().chain(self.scoped_batch().map(Condition::Batch)).collect()
    }

    /// Parses the cause from the note of the last event. Release 0.4.0 and earlier did not record it anywhere else.
    fn cause_in_history(&self) -> Option<Condition> {
        let last = self.history.last().filter(|last| last.what == HistoryKind::Cancelled)?;
        let (cause, _) = last.note.split_once(" is ").unwrap_or((&last.note, ""));
        // A long note is truncated, possibly in the middle of the name.
        let is_cut = last.note.len() == NOTE_BYTES_MAX;
        self.conditions().find(|condition| {
            // The note has the form "<condition> is <state>". If it was truncated, compare the part that is left.
            let name = condition.key();
            name == cause || (is_cut && (name + " is ").starts_with(&*last.note))
        })
    }

    /// Returns the time at which the job is discarded if it has not started.
    pub fn expires_at_ms(&self) -> Option<LogTime> {
        self.options.iter().find_map(|option| match option {
            JobOption::Expires { after_ms } => Some((self.submitted_at_ms + *after_ms) - self.moved().expiry_ms),
            _ => None,
        })
    }

    /// Returns when a tick will next change a waiting job.
    pub fn due_ms(&self) -> Option<LogTime> {
        match self.state {
            JobState::Scheduled | JobState::Retryable => {
                Some(self.run_at_ms.min(self.expires_at_ms().unwrap_or(LogTime::MAX)))
            }
            JobState::Available | JobState::Blocked | JobState::Suspended => self.expires_at_ms(),
            JobState::Running | JobState::Completed | JobState::Cancelled | JobState::Discarded => None,
        }
    }

    /// Returns the size of the payload, even if the payload is absent.
    pub fn payload_bytes(&self) -> usize {
        self.payload.len() + self.absent_bytes as usize
    }

    /// Evicts the payload from memory, and only keeps its size.
    pub(crate) fn evict_payload(&mut self) {
        self.absent_bytes = u32::try_from(self.payload_bytes()).expect("a payload fits into a log entry");
        self.payload = Payload::default();
    }

    /// Returns a copy of the job with the payload of its stored record, or `None` if that is a different payload.
    #[must_use]
    pub fn with_payload_of(&self, stored: &Job) -> Option<Job> {
        let is_same = stored.payload_digest == self.payload_digest;
        is_same.then(|| Job { payload: stored.payload.clone(), absent_bytes: 0, ..self.clone() })
    }

    /// Encodes the record without its payload, for a job whose payload is stored in a separate row.
    pub fn encode_head(&self) -> Vec<u8> {
        let mut head = self.clone();
        head.evict_payload();
        head.pack()
    }

    /// Reads what [`Job::encode_head`] wrote.
    pub fn decode_head(record: &[u8]) -> Result<Job, DecodeError> {
        decode(record).map(|(absent_bytes, job)| Job { absent_bytes, ..job })
    }

    /// Returns a copy of the job with the given payload, or `None` if the payload does not match the job's digest.
    #[must_use]
    pub fn with_payload(&self, payload: Payload) -> Option<Job> {
        (payload.digest() == self.payload_digest).then(|| Job { payload, absent_bytes: 0, ..self.clone() })
    }

    /// Encodes a job whose payload is absent, together with the payload's size.
    pub(crate) fn pack(&self) -> Vec<u8> {
        encode(&(self.absent_bytes, self), 128)
    }

    /// Reads what [`Job::pack`] wrote.
    pub(crate) fn unpack(record: &[u8]) -> Job {
        Job::decode_head(record).expect("this process has packed it")
    }

    /// Encodes the whole record, including the payload.
    ///
    /// # Panics
    /// Panics if the payload is absent.
    pub fn encode(&self) -> Vec<u8> {
        assert_eq!(self.absent_bytes, 0, "job {} would lose its payload", self.id);
        encode(self, 512 + self.payload.len() + self.end.result.len())
    }

    /// Reads what [`Job::encode`] wrote. Fails if the payload does not match its digest.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let job: Self = decode(bytes)?;
        if job.payload.digest() != job.payload_digest {
            let id = job.id;
            return Err(DecodeError::Altered(format!("the payload of job {id} does not match its digest")));
        }
        Ok(job)
    }

    /// Hashes the whole record, using `payload_digest` for the payload. Long texts are excluded, see `notes.rs`.
    pub fn digest(&self) -> u64 {
        if self.notes().is_none() {
            return self.digest_of_fields();
        }
        let mut bare = self.clone();
        bare.evict_notes();
        bare.digest_of_fields()
    }

    fn digest_of_fields(&self) -> u64 {
        // Destructure without `..`, so that forgetting a new field is a compile error.
        let Self {
            id,
            queue,
            handler,
            priority,
            payload: _,
            absent_bytes: _,
            payload_digest,
            state,
            attempt,
            max_attempts,
            run_at_ms,
            submitted_at_ms,
            submit_index,
            timeout_ms,
            backoff,
            lease,
            cancel_requested,
            end,
            history,
            history_dropped,
            options,
        } = self;
        let options_digest = if options.is_empty() { 0 } else { digest(options) };
        let record_digest = digest(&(
            (id, queue, handler, priority, payload_digest, submitted_at_ms, submit_index, timeout_ms, backoff),
            (state, attempt, max_attempts, run_at_ms, lease, cancel_requested),
            (end, history, history_dropped),
        ));
        record_digest.wrapping_add(options_digest)
    }
}

/// A set of finished jobs, given by conditions instead of ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FinishedJobs {
    /// `None` for every queue.
    pub queue: Option<Name>,
    /// `None` for every state.
    pub state: Option<JobState>,
    /// Only jobs that finished before this log time.
    pub before_ms: LogTime,
    /// Only jobs up to this `finish_seq`. Log time can step back, so later jobs may finish before `before_ms` too.
    pub through_seq: u64,
}

impl FinishedJobs {
    /// Returns the jobs of all queues and states that finished before a log time.
    #[must_use]
    pub fn before(before_ms: LogTime) -> FinishedJobs {
        FinishedJobs { queue: None, state: None, before_ms, through_seq: u64::MAX }
    }

    #[must_use]
    pub fn contains(&self, job: &Job) -> bool {
        self.queue.as_ref().is_none_or(|queue| *queue == job.queue)
            && self.state.is_none_or(|state| state == job.state)
            && job.end.finished_at_ms.is_some_and(|finished_at_ms| finished_at_ms < self.before_ms)
            && job.end.finish_seq.is_some_and(|finish_seq| finish_seq <= self.through_seq)
    }
}

impl fmt::Display for FinishedJobs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} jobs", self.state.map_or("finished", JobState::as_str))?;
        self.queue.as_ref().map_or(Ok(()), |queue| write!(f, " of queue {queue}"))
    }
}
