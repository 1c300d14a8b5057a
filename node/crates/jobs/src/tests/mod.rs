//! Tests of individual rules, and a comparison of the whole machine with a reference model.

use raftdeck_types::{Millis, Stamp};

mod batch_runs;
mod bounds;
mod compressed;
mod inputs;
mod lease;
mod life;
mod limits_model;
mod model;
mod options;
mod options_model;
mod pipelines;
mod random;
mod schedule_model;
mod schedule_runs;
mod scheduled;
mod sessions;
mod shares;
pub(crate) mod tables;
mod tasks;
mod turns;
mod twins;
mod unique_keys;
mod validation;
mod workers_model;

pub(crate) use crate::{
    Ack, Acks, Backoff, Call, Cancel, CancelOutcome, CancelRefusal, CatchUp, ChangeJob, ChangeRefusal, ChangeSchedule,
    Claim, ClaimTerms, ClaimedJob, ClockChange, Command, Cron, Delete, Failure, Failures, Fire, ForgetTask, Heartbeat,
    HistoryKind, IfExists, IfFailed, Job, JobChange, JobId, JobOption, JobState, Jobs, Lease, LeaseRefusal, LeaseToken,
    LimitsOutcome, LimitsRefusal, Machine, Name, NewJob, Op, Overlap, PauseOutcome, PauseQueue, PauseRefusal, Progress,
    Purge, QueueLimits, Quiet, Rate, Readings, Register, Release, Renewed, Reply, Report, ReportRefusal, Requeue,
    Retry, RetryOutcome, RetryRefusal, RunOutcome, RunRefusal, RunSchedule, Schedule, ScheduleChange, ScheduleOutcome,
    ScheduleRefusal, SendEvent, SessionCall, SessionId, SessionRefusal, SetLimits, SetSchedule, Settled, Submit,
    SubmitRefusal, Submitted, Unique, Until, WorkerRefusal, Zone, limits::*, validate_bulk,
};
pub(crate) use bytes::Bytes;
pub(crate) use raftdeck_state_machine::{
    Answer, Feature, Key, LogFormat, Service as _, SessionLimits, decode_record, digest, encode_record,
};
pub(crate) use serde::{Serialize, de::DeserializeOwned};
pub(crate) use std::sync::Arc;

/// A machine that applies one entry after the other. The log has the newest format, unless a test names another one.
pub(crate) struct TestLog {
    pub(crate) machine: Machine,
    pub(crate) stamp_ms: u64,
}

impl TestLog {
    pub(crate) fn new() -> Self {
        Self::of_format(LogFormat::NEWEST)
    }

    /// Returns a log for testing the rules of an older format, with which stored logs still replay.
    pub(crate) fn of_format(format: LogFormat) -> Self {
        Self::start(Machine::new(), format)
    }

    pub(crate) fn with_bounds(change: impl FnOnce(&mut Bounds)) -> Self {
        Self::start(machine_with_bounds(change), LogFormat::NEWEST)
    }

    pub(crate) fn with_session_limits(change: impl FnOnce(&mut SessionLimits)) -> Self {
        let mut limits = SessionLimits::default();
        change(&mut limits);
        Self::start(Machine::with_limits(Jobs::default(), limits), LogFormat::NEWEST)
    }

    /// Starts a log on a machine that has applied no entries.
    pub(crate) fn start(machine: Machine, format: LogFormat) -> Self {
        Self { machine: in_format(machine, format), stamp_ms: 1000 }
    }

    pub(crate) fn jobs(&self) -> &Jobs {
        self.machine.service()
    }

    /// Advances the time of the next entry.
    pub(crate) fn wait(&mut self, ms: u64) -> &mut Self {
        self.stamp_ms += ms;
        self
    }

    pub(crate) fn apply(&mut self, op: impl Into<Call>) -> Reply {
        self.apply_at(op, None).reply
    }

    pub(crate) fn open_session(&mut self) -> SessionId {
        let Reply::SessionOpened { session } = self.apply(Op::OPEN_SESSION) else { panic!("no session") };
        session
    }

    pub(crate) fn call(&mut self, session: SessionId, seq: u64, op: Op) -> Answer<Reply> {
        self.apply_at(op, Some(SessionCall { session, seq }))
    }

    pub(crate) fn apply_at(&mut self, op: impl Into<Call>, session: Option<SessionCall>) -> Answer<Reply> {
        let command = Command::of_call(Stamp(self.stamp_ms), op.into().in_session(session));
        let mut answers = self.machine.apply(self.machine.applied() + 1, &command).answers;
        assert_eq!(answers.len(), 1);
        answers.remove(0)
    }

    pub(crate) fn try_submit(&mut self, jobs: Vec<NewJob>) -> Result<Vec<Submitted>, SubmitRefusal> {
        let Reply::Submitted(reply) = self.apply(Op::Submit(Submit::of(jobs))) else {
            panic!("not the reply to a submit")
        };
        reply
    }

    pub(crate) fn submit(&mut self, job: NewJob) -> Submitted {
        self.try_submit(vec![job]).expect("accepted")[0]
    }

    pub(crate) fn submit_with(&mut self, job: NewJob, options: Vec<JobOption>) -> Result<Submitted, SubmitRefusal> {
        let Reply::Submitted(reply) = self.apply(Op::Submit(Submit::with_options(vec![(job, options)]))) else {
            panic!("not the reply to a submit")
        };
        reply.map(|jobs| jobs[0])
    }

    pub(crate) fn claim_from(&mut self, queues: &[&str], handlers: &[&str], max_jobs: u32) -> Vec<ClaimedJob> {
        let words = |words: &[&str]| words.iter().map(|&word| word.into()).collect();
        let (queues, handlers, worker) = (words(queues), words(handlers), "w1".into());
        let reply = self.apply(Op::Claim(Claim {
            worker,
            queues,
            handlers,
            max_jobs,
            lease_ms: Millis(30_000),
            round_robin: false,
            terms: Default::default(),
        }));
        let Reply::Claimed(jobs) = reply else { panic!("not the reply to a claim") };
        jobs
    }

    /// Claims the next job of handler "h".
    pub(crate) fn claim(&mut self) -> Lease {
        let jobs = self.claim_from(&[], &["h"], 1);
        let job = jobs.first().expect("a job to claim");
        Lease { job: job.id, token: job.token }
    }

    /// Submits a job and claims it.
    pub(crate) fn running(&mut self, job: NewJob) -> Lease {
        self.submit(job);
        self.claim()
    }

    pub(crate) fn heartbeat(&mut self, lease: Lease) -> Result<Renewed, LeaseRefusal> {
        let reply = self.apply(Op::Heartbeat(Heartbeat { leases: vec![lease], lease_ms: Millis(30_000) }));
        let Reply::Heartbeats(replies) = reply else { panic!("not the reply to a heartbeat") };
        replies[0]
    }

    pub(crate) fn ack(&mut self, Lease { job, token }: Lease, result: &'static str) -> Result<Settled, LeaseRefusal> {
        let result = Bytes::from_static(result.as_bytes());
        let reply = self.apply(Op::Ack(Acks { acks: vec![Ack::new(job, token, result)] }));
        let Reply::Acked(replies) = reply else { panic!("not the reply to an ack") };
        replies[0]
    }

    pub(crate) fn fail(&mut self, lease: Lease) -> Result<Settled, LeaseRefusal> {
        self.fail_with(lease, None, false)
    }

    pub(crate) fn fail_with(
        &mut self,
        Lease { job, token }: Lease,
        retry_after_ms: Option<u64>,
        non_retryable: bool,
    ) -> Result<Settled, LeaseRefusal> {
        let failure =
            Failure { job, token, error: "boom".into(), retry_after_ms: retry_after_ms.map(Millis), non_retryable };
        let Reply::Failed(replies) = self.apply(Op::Fail(Failures { failures: vec![failure] })) else {
            panic!("not the reply to a fail")
        };
        replies[0]
    }

    pub(crate) fn cancel(&mut self, job: JobId) -> Result<CancelOutcome, CancelRefusal> {
        let Reply::Cancelled(reply) = self.apply(Op::Cancel(Cancel { job })) else {
            panic!("not the reply to a cancel")
        };
        reply
    }

    pub(crate) fn retry(&mut self, job: JobId) -> Result<RetryOutcome, RetryRefusal> {
        let Reply::Retried(reply) = self.apply(Op::Retry(Retry::of(job))) else { panic!("not the reply to a retry") };
        reply
    }

    /// Pauses or resumes a queue. Returns whether this changed anything.
    pub(crate) fn pause(&mut self, queue: &str, paused: bool) -> Result<bool, PauseRefusal> {
        let Reply::QueuePaused(reply) = self.apply(Op::PauseQueue(PauseQueue { queue: queue.into(), paused })) else {
            panic!("not the reply to a pause")
        };
        reply.map(|PauseOutcome { changed }| changed)
    }

    /// Adds schedule "s".
    pub(crate) fn schedule(&mut self, schedule: Schedule) -> Result<ScheduleOutcome, ScheduleRefusal> {
        let request = SetSchedule { name: "s".into(), schedule: Box::new(schedule), replace: false };
        let Reply::Scheduled(reply) = self.apply(Op::SetSchedule(request)) else {
            panic!("not the reply to a schedule")
        };
        reply
    }

    pub(crate) fn tick(&mut self) -> u32 {
        let Reply::Ticked { moved } = self.apply(Op::Tick) else { panic!("not the reply to a tick") };
        moved
    }

    pub(crate) fn job(&self, id: JobId) -> &Job {
        let finished = self.jobs().finished.get(&id).map(|job| &**job);
        self.jobs().live.unpacked(id).or(finished).expect("in memory, and not cold")
    }

    pub(crate) fn state(&self, id: JobId) -> JobState {
        self.job(id).state
    }

    pub(crate) fn history_of(&self, id: JobId) -> Vec<&'static str> {
        self.job(id).history.iter().map(|event| event.what.as_str()).collect()
    }

    /// Persists all changes, after which finished jobs leave memory.
    pub(crate) fn write_all(&mut self) {
        let changes = self.machine.take_changes();
        self.machine.persisted(&changes);
    }
}

/// Returns an empty machine that has no format yet.
pub(crate) fn machine_with_bounds(change: impl FnOnce(&mut Bounds)) -> Machine {
    let mut bounds = Bounds::STANDARD;
    change(&mut bounds);
    Machine::with_limits(Jobs::with_bounds(bounds), SessionLimits::default())
}

/// Lets each step make at most ten changes of one kind.
pub(crate) fn steps_of_ten(bounds: &mut Bounds) {
    bounds.tick_moves_max = 10;
}

/// Returns the rows that record a log's format, each with the name of its table.
fn format_rows(format: LogFormat) -> Vec<(&'static str, Key, Vec<u8>)> {
    let mut rows = Vec::new();
    if format.has(Feature::SteadyTime) {
        rows.push(("skipped_time", Key::Number(1), encode_record(&0_u64)));
    }
    // The row of skipped time alone marks format 4.
    if format > Feature::SteadyTime.since() {
        rows.push(("log_format", Key::Number(1), encode_record(&format)));
    }
    rows
}

/// Raises a machine from format 0 to `format`. The operation that does this belongs to the replica, so we load the rows
/// that it leaves behind, as a restart does.
pub(crate) fn in_format(mut machine: Machine, format: LogFormat) -> Machine {
    for (name, key, record) in format_rows(format) {
        let table = machine.tables().into_iter().find(|table| table.schema().table == name).unwrap();
        table.load(key, &record).unwrap();
    }
    let applied = machine.applied();
    let meta = machine.service().meta(machine.now(), machine.state_hash());
    let machine = machine.restore_with(applied, &meta, |_| Ok(())).unwrap();
    assert_eq!(machine.service().format, format);
    machine
}

pub(crate) fn job() -> NewJob {
    NewJob { handler: "h".into(), backoff: Backoff::Fixed { delay_ms: Millis(5000) }, ..NewJob::default() }
}

pub(crate) fn keyed(key: &str) -> NewJob {
    NewJob { idempotency_key: Some(key.into()), ..job() }
}

/// A schedule that submits a job every five seconds.
pub(crate) fn every_5s(overlap: Overlap) -> Schedule {
    let expression = "*/5 * * * * *";
    Schedule {
        expression: expression.into(),
        cron: Cron::parse(expression).unwrap(),
        zone: Zone::default(),
        clock_change: ClockChange::default(),
        job: job(),
        overlap,
        catch_up: CatchUp::default(),
        catch_up_ms: Millis(3_600_000),
        jitter_ms: Millis::ZERO,
        start_ms: None,
        end_ms: None,
        extras: Default::default(),
    }
}

pub(crate) const REPEATED: bool = true;

pub(crate) fn settled(state: JobState, repeated: bool) -> Result<Settled, LeaseRefusal> {
    Ok(Settled { state, repeated })
}

pub(crate) fn in_queue(queue: &str) -> NewJob {
    NewJob { queue: queue.into(), ..job() }
}

/// Returns the error message of a refused request.
pub(crate) fn message(result: Result<(), crate::Invalid>) -> String {
    result.expect_err("refused").to_string()
}

/// A claim of one job for worker "w1".
pub(crate) fn claim_of(queues: &[Name], handlers: &[Name]) -> Claim {
    Claim {
        worker: "w1".into(),
        queues: queues.into(),
        handlers: handlers.into(),
        max_jobs: 1,
        lease_ms: Millis(30_000),
        round_robin: false,
        terms: Default::default(),
    }
}

/// Adds up the sizes of the live jobs' payloads, whether they are in memory or not.
fn live_payload_bytes(jobs: &Jobs) -> u64 {
    jobs.live().map(|job| job.payload_bytes() as u64).sum()
}
