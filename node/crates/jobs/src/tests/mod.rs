//! Tests of individual rules, and a comparison of the whole machine with a reference model.

mod bounds;
mod compressed;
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
mod turns;
mod twins;
mod validation;
mod workers_model;

pub(crate) use crate::{
    Ack, Acks, Backoff, Call, Cancel, CancelOutcome, CancelRefusal, CatchUp, ChangeJob, ChangeRefusal, ChangeSchedule,
    Claim, ClaimedJob, ClockChange, Command, Cron, Delete, Failure, Failures, Fire, Heartbeat, HistoryKind, IfExists,
    IfFailed, Job, JobChange, JobId, JobOption, JobState, Jobs, Lease, LeaseRefusal, LeaseToken, LimitsOutcome,
    LimitsRefusal, Machine, Name, NewJob, Op, Overlap, PauseOutcome, PauseQueue, PauseRefusal, Progress, Purge,
    QueueLimits, Quiet, Rate, Readings, Register, Release, Renewed, Reply, Report, ReportRefusal, Requeue, Retry,
    RetryOutcome, RetryRefusal, RunOutcome, RunRefusal, RunSchedule, Schedule, ScheduleChange, ScheduleOutcome,
    ScheduleRefusal, SendEvent, SessionCall, SessionId, SessionRefusal, SetLimits, SetSchedule, Settled, Submit,
    SubmitRefusal, Submitted, Unique, Until, WorkerRefusal, Zone, limits::*, validate_bulk,
};
pub(crate) use bytes::Bytes;
pub(crate) use raftdeck_state_machine::{
    Answer, Key, Service as _, SessionLimits, decode_record, digest, encode_record,
};
pub(crate) use serde::{Serialize, de::DeserializeOwned};
pub(crate) use std::sync::Arc;

/// A machine that applies one entry after the other.
pub(crate) struct TestLog {
    pub(crate) machine: Machine,
    pub(crate) stamp_ms: u64,
}

impl TestLog {
    pub(crate) fn new() -> Self {
        Self { machine: Machine::new(), stamp_ms: 1000 }
    }

    /// Returns a log whose members all support format 4.
    pub(crate) fn of_format_4() -> Self {
        let mut log = Self::new();
        log.upgrade();
        log
    }

    /// Returns a log with the newest format, in which each step makes at most `moves` changes.
    pub(crate) fn with_steps_of(moves: u32) -> Self {
        let mut log = Self { machine: newest_machine(moves), stamp_ms: 1000 };
        log.upgrade();
        log
    }

    pub(crate) fn upgrade(&mut self) {
        let command = Command { elapsed_ms: Some(u64::MAX), ..Command::of(self.stamp_ms, Op::Tick, None) };
        self.machine.apply(self.machine.applied() + 1, &command);
    }

    pub(crate) fn with_bounds(change: impl FnOnce(&mut Bounds)) -> Self {
        let mut bounds = Bounds::STANDARD;
        change(&mut bounds);
        let machine = Machine::with_limits(Jobs::with_bounds(bounds), SessionLimits::default());
        Self { machine, stamp_ms: 1000 }
    }

    pub(crate) fn with_session_limits(change: impl FnOnce(&mut SessionLimits)) -> Self {
        let mut limits = SessionLimits::default();
        change(&mut limits);
        Self { machine: Machine::with_limits(Jobs::default(), limits), stamp_ms: 1000 }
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
        let command = Command::of_call(self.stamp_ms, op.into().in_session(session));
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
        let reply =
            self.apply(Op::Claim(Claim { worker, queues, handlers, max_jobs, lease_ms: 30_000, round_robin: false }));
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
        let reply = self.apply(Op::Heartbeat(Heartbeat { leases: vec![lease], lease_ms: 30_000 }));
        let Reply::Heartbeats(replies) = reply else { panic!("not the reply to a heartbeat") };
        replies[0]
    }

    pub(crate) fn ack(&mut self, Lease { job, token }: Lease, result: &'static str) -> Result<Settled, LeaseRefusal> {
        let result = Bytes::from_static(result.as_bytes());
        let reply = self.apply(Op::Ack(Acks { acks: vec![Ack { job, token, result }] }));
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
        let failure = Failure { job, token, error: "boom".into(), retry_after_ms, non_retryable };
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

/// Returns a machine with the newest log format. Only a replica can raise the format, so we load the row directly.
pub(crate) fn newest_machine(moves: u32) -> Machine {
    let mut machine = TestLog::with_bounds(|bounds| bounds.tick_moves_max = moves).machine;
    let table = machine.tables().into_iter().find(|table| table.schema().table == "log_format").unwrap();
    table.load(Key::Number(1), &encode_record(&raftdeck_state_machine::LogFormat::NEWEST)).unwrap();
    machine
}

pub(crate) fn job() -> NewJob {
    NewJob { handler: "h".into(), backoff: Backoff::Fixed { delay_ms: 5000 }, ..NewJob::default() }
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
        catch_up_ms: 3_600_000,
        jitter_ms: 0,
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
        lease_ms: 30_000,
        round_robin: false,
    }
}

#[test]
fn each_test_that_the_table_of_features_links_to_exists() {
    for link in include_str!("../../../../../docs/comparison.md").split("](").skip(1) {
        let (file, rest) = link.split_once(" \"").unwrap();
        let test = format!("fn {}(", rest.split('"').next().unwrap());
        let file = format!("../../../docs/{file}");
        assert!(std::fs::read_to_string(&file).unwrap().contains(&test), "{file} has no {test}");
    }
}
