//! The job operations. Each has its own file with its request, limits, reply, refusals, effects and tests.
//!
//! This file lists the operations and dispatches to them. See "Add an operation" in `docs/design/extending.md` for the
//! other places that a new operation touches.

mod ack;
mod bulk_step;
mod cancel;
mod change_job;
mod change_schedule;
mod claim;
mod claim_order;
mod delete;
mod deliver;
mod event;
mod fail;
mod forget_task;
mod free;
mod heartbeat;
mod job_op;
mod owner;
mod pause;
mod purge;
mod quiet;
mod register;
mod relay;
mod release;
mod report;
mod requeue;
mod resume;
mod retry;
mod run_schedule;
mod set_limits;
mod set_schedule;
mod set_share;
mod submit;
pub(crate) mod submit_checked;
mod submit_with;
mod tick;
mod trim;

pub use self::{
    ack::*, bulk_step::*, cancel::*, change_job::*, change_schedule::*, claim::*, delete::*, deliver::*, event::*,
    fail::*, forget_task::*, free::*, heartbeat::*, pause::*, purge::*, quiet::*, register::*, relay::*, release::*,
    report::*, requeue::*, resume::*, retry::*, run_schedule::*, set_limits::*, set_schedule::*, set_share::*,
    submit::*, submit_checked::*, trim::*,
};

use std::fmt;

use raftdeck_state_machine::{At, Call, Operation, SessionId, SessionOwner, SessionRefusal, digest};
use raftdeck_types::{JobId, JobState, LogTime, validation::Invalid};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use self::{job_op::JobOp as _, tick::Tick};
use crate::{
    codec::Logged,
    job::{
        event::JobEvent,
        new_job::{NewJob, Submitted},
        options::JobOption,
    },
    state::{
        Jobs,
        lease::{LeaseRefusal, Settled},
    },
};

/// All operations on jobs. `codec.rs` defines their encoding in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    Submit(Submit),
    Claim(Claim),
    Heartbeat(Heartbeat),
    Ack(Acks),
    Fail(Failures),
    Cancel(Cancel),
    Tick,
    /// Opens a client session that only its owner may use. The generic state machine handles this, not the job service.
    OpenSession(SessionOwner),
    /// Opens a session that has the same id in all groups. The generic state machine handles this too.
    JoinSession(SessionId),
    Retry(Retry),
    PauseQueue(PauseQueue),
    Purge(Purge),
    Release(Release),
    SetSchedule(SetSchedule),
    ChangeSchedule(ChangeSchedule),
    Delete(Delete),
    SendEvent(SendEvent),
    SetLimits(SetLimits),
    ChangeJob(ChangeJob),
    Report(Report),
    Register(Register),
    Quiet(Quiet),
    Deliver(Deliver),
    Delivered(Delivered),
    DeliverResults(DeliverResults),
    Relay(Relay),
    Trim(Trim),
    BulkStep(BulkStep),
    SetShare(SetShare),
    Free(Free),
    RunSchedule(RunSchedule),
    ForgetTask(ForgetTask),
}

/// The reply to an operation. Add new replies at the end, because sessions store them encoded by position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// One result for each job, in request order.
    Submitted(Result<Vec<Submitted>, SubmitRefusal>),
    /// The leased jobs, most urgent first. May be empty.
    Claimed(Vec<ClaimedJob>),
    /// One result for each lease.
    Heartbeats(Vec<Result<Renewed, LeaseRefusal>>),
    /// One result for each ack.
    Acked(Vec<Result<Settled, LeaseRefusal>>),
    /// One result for each failure.
    Failed(Vec<Result<Settled, LeaseRefusal>>),
    Cancelled(Result<CancelOutcome, CancelRefusal>),
    Ticked {
        /// The number of due changes that the tick made.
        moved: u32,
    },
    SessionOpened {
        session: SessionId,
    },
    /// Never returned. This placeholder keeps the positions of the following variants stable.
    #[doc(hidden)]
    Reserved,
    /// The call did not run.
    SessionRefused(SessionRefusal),
    Retried(Result<RetryOutcome, RetryRefusal>),
    QueuePaused(Result<PauseOutcome, PauseRefusal>),
    Purged {
        /// Jobs that finished before this log time are deleted.
        before_ms: LogTime,
    },
    /// One result for each lease.
    Released(Vec<Result<Settled, LeaseRefusal>>),
    /// The reply to setting or changing a schedule.
    Scheduled(Result<ScheduleOutcome, ScheduleRefusal>),
    Deleted {
        /// The jobs that were kept because they have not finished.
        unfinished: Vec<JobId>,
    },
    EventSent {
        /// How many jobs waited for the event.
        waiting: u64,
    },
    LimitsSet(Result<LimitsOutcome, LimitsRefusal>),
    JobChanged(Result<JobState, ChangeRefusal>),
    Reported(Result<(), ReportRefusal>),
    /// Whether the worker is quiet, i.e. has been told to take no new jobs.
    Worker(Result<bool, WorkerRefusal>),
    /// Like `Heartbeats`, but also tells the worker that it is quiet.
    QuietHeartbeats(Vec<Result<Renewed, LeaseRefusal>>),
    Delivered,
    BulkStepped(Result<u64, OutdatedSelection>),
    ShareSet(Result<(), TooManyShares>),
    Freed(Freed),
    ScheduleRan(Result<RunOutcome, RunRefusal>),
    /// A manual run of a schedule has retried the job that blocked the run, instead of submitting a new job.
    ScheduleRetried(RunOutcome),
    TaskForgotten {
        /// Whether there was such a declaration.
        changed: bool,
    },
}

impl Reply {
    /// Returns whether the leader must repeat its [`Lookup`](crate::leader::lookup::Lookup) and propose the call again.
    pub fn is_outdated(&self) -> bool {
        matches!(
            self,
            Self::Retried(Err(RetryRefusal::Outdated { .. })) | Self::Submitted(Err(SubmitRefusal::Outdated { .. }))
        )
    }

    /// Returns the reason if the operation, or part of it, was refused.
    pub fn refusal(&self) -> Option<String> {
        fn refusal<T, E: fmt::Display>(outcome: &Result<T, E>) -> Option<String> {
            outcome.as_ref().err().map(E::to_string)
        }
        match self {
            Self::Submitted(submitted) => refusal(submitted),
            Self::Heartbeats(renewed) | Self::QuietHeartbeats(renewed) => renewed.iter().find_map(refusal),
            Self::Acked(settled) | Self::Failed(settled) | Self::Released(settled) => settled.iter().find_map(refusal),
            Self::Cancelled(outcome) => refusal(outcome),
            Self::Retried(outcome) => refusal(outcome),
            Self::QueuePaused(outcome) => refusal(outcome),
            Self::Scheduled(outcome) => refusal(outcome),
            Self::ScheduleRan(outcome) => refusal(outcome),
            Self::LimitsSet(outcome) => refusal(outcome),
            Self::JobChanged(outcome) => refusal(outcome),
            Self::Reported(outcome) => refusal(outcome),
            Self::BulkStepped(outcome) => refusal(outcome),
            Self::ShareSet(outcome) => refusal(outcome),
            Self::Worker(outcome) => refusal(outcome),
            Self::SessionRefused(refusal) => Some(refusal.to_string()),
            Self::Claimed(_)
            | Self::Ticked { .. }
            | Self::SessionOpened { .. }
            | Self::Freed(_)
            | Self::ScheduleRetried(_)
            | Self::TaskForgotten { .. }
            | Self::Reserved
            | Self::Delivered
            | Self::Purged { .. }
            | Self::Deleted { .. }
            | Self::EventSent { .. } => None,
        }
    }
}

/// Evaluates `$do` for the request of whichever operation this is.
macro_rules! for_request {
    ($op:expr, $request:ident => $do:expr) => {
        match $op {
            Op::Submit($request) => $do,
            Op::Claim($request) => $do,
            Op::SetShare($request) => $do,
            Op::Free($request) => $do,
            Op::Heartbeat($request) => $do,
            Op::Ack($request) => $do,
            Op::Fail($request) => $do,
            Op::Cancel($request) => $do,
            Op::Tick | Op::OpenSession(_) | Op::JoinSession(_) => {
                let $request = &Tick;
                $do
            }
            Op::Retry($request) => $do,
            Op::PauseQueue($request) => $do,
            Op::Purge($request) => $do,
            Op::Release($request) => $do,
            Op::SetSchedule($request) => $do,
            Op::ChangeSchedule($request) => $do,
            Op::RunSchedule($request) => $do,
            Op::Delete($request) => $do,
            Op::SendEvent($request) => $do,
            Op::SetLimits($request) => $do,
            Op::ChangeJob($request) => $do,
            Op::Report($request) => $do,
            Op::Register($request) => $do,
            Op::Quiet($request) => $do,
            Op::ForgetTask($request) => $do,
            Op::Deliver($request) => $do,
            Op::Delivered($request) => $do,
            Op::Relay($request) => $do,
            Op::Trim($request) => $do,
            Op::BulkStep($request) => $do,
            Op::DeliverResults($request) => $do,
        }
    };
}

impl Op {
    pub const OPEN_SESSION: Op = Op::OpenSession(SessionOwner::NONE);

    pub fn validate(&self) -> Result<(), Invalid> {
        for_request!(self, request => request.validate())
    }

    /// Compresses the payloads of a submit.
    pub fn compress_payloads(&mut self) {
        if let Op::Submit(submit) = self {
            for (job, _) in &mut submit.jobs {
                job.payload = job.payload.compressed();
            }
        }
    }

    /// Leaves out what a worker's request has gained with [`Feature::Tasks`](raftdeck_state_machine::Feature::Tasks).
    /// Refusing the request instead would stop the worker during an upgrade of the nodes.
    pub fn leave_out_tasks(&mut self) {
        match self {
            Op::Register(register) => register.tasks.clear(),
            Op::Claim(claim) => claim.terms = ClaimTerms::default(),
            Op::Release(release) => release.misfit = None,
            _ => {}
        }
    }

    /// Returns the jobs that this operation submits, either now or on a schedule.
    pub fn new_jobs(&self) -> impl Iterator<Item = &NewJob> {
        self.jobs_with_options().map(|(job, _)| job)
    }

    /// Returns the handlers that the leader must know in order to accept the operation's new jobs.
    pub fn required_handlers(&self) -> impl Iterator<Item = &str> {
        let strict = self.jobs_with_options().filter(|(_, options)| !options.contains(&JobOption::UnknownHandler));
        strict.map(|(job, _)| job.handler.as_str())
    }

    pub(crate) fn jobs_with_options(&self) -> impl Iterator<Item = (&NewJob, &[JobOption])> {
        let (submit, schedule) = match self {
            Op::Submit(submit) => (Some(submit), None),
            Op::SetSchedule(set) => (None, Some(&set.schedule)),
            _ => (None, None),
        };
        let scheduled = schedule.map(|schedule| (&schedule.job, &schedule.extras.options[..]));
        submit.into_iter().flat_map(Submit::each).chain(scheduled)
    }

    pub fn as_claim(&self) -> Option<&Claim> {
        if let Op::Claim(claim) = self { Some(claim) } else { None }
    }

    pub(crate) fn apply(&self, jobs: &mut Jobs, at: At, events: &mut Vec<JobEvent>) -> Reply {
        match self {
            Op::Submit(request) => Reply::Submitted(request.apply(jobs, at, events)),
            Op::Claim(request) => Reply::Claimed(request.apply(jobs, at, events)),
            Op::SetShare(request) => Reply::ShareSet(request.apply(jobs, at, events)),
            Op::Free(request) => Reply::Freed(request.apply(jobs, at, events)),
            Op::Heartbeat(request) if request.is_quiet(jobs) => Reply::QuietHeartbeats(request.apply(jobs, at, events)),
            Op::Heartbeat(request) => Reply::Heartbeats(request.apply(jobs, at, events)),
            Op::Ack(request) => Reply::Acked(request.apply(jobs, at, events)),
            Op::Fail(request) => Reply::Failed(request.apply(jobs, at, events)),
            Op::Cancel(request) => Reply::Cancelled(request.apply(jobs, at, events)),
            Op::Tick | Op::OpenSession(_) | Op::JoinSession(_) => Reply::Ticked { moved: Tick.apply(jobs, at, events) },
            Op::Retry(request) => Reply::Retried(request.apply(jobs, at, events)),
            Op::PauseQueue(request) => Reply::QueuePaused(request.apply(jobs, at, events)),
            Op::Purge(request) => Reply::Purged { before_ms: request.apply(jobs, at, events) },
            Op::Release(request) => Reply::Released(request.apply(jobs, at, events)),
            Op::SetSchedule(request) => Reply::Scheduled(request.apply(jobs, at, events)),
            Op::ChangeSchedule(request) => Reply::Scheduled(request.apply(jobs, at, events)),
            Op::RunSchedule(request) => request.apply(jobs, at, events),
            Op::DeliverResults(request) => {
                request.apply(jobs, at, events);
                Reply::Delivered
            }
            Op::BulkStep(request) => Reply::BulkStepped(request.apply(jobs, at, events)),
            Op::Delete(request) => Reply::Deleted { unfinished: request.apply(jobs, at, events) },
            Op::SendEvent(request) => Reply::EventSent { waiting: request.apply(jobs, at, events) },
            Op::SetLimits(request) => Reply::LimitsSet(request.apply(jobs, at, events)),
            Op::ChangeJob(request) => Reply::JobChanged(request.apply(jobs, at, events)),
            Op::Report(request) => Reply::Reported(request.apply(jobs, at, events)),
            Op::Register(request) => Reply::Worker(request.apply(jobs, at, events)),
            Op::Deliver(request) => {
                request.apply(jobs, at, events);
                Reply::Delivered
            }
            Op::Delivered(request) => {
                request.apply(jobs, at, events);
                Reply::Delivered
            }
            Op::Quiet(request) => Reply::Worker(request.apply(jobs, at, events)),
            Op::ForgetTask(request) => Reply::TaskForgotten { changed: request.apply(jobs, at, events) },
            Op::Relay(request) => {
                request.apply(jobs, at, events);
                Reply::Delivered
            }
            Op::Trim(request) => {
                request.apply(jobs, at, events);
                Reply::Purged { before_ms: request.before_ms }
            }
        }
    }
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OpenSession(_) | Self::JoinSession(_) => f.write_str("open a session"),
            op => f.write_str(&for_request!(op, request => request.describe())),
        }
    }
}

impl Operation for Op {
    type Note = ();

    const TICK: Self = Self::Tick;

    fn write<S: Serializer>(call: &Call<Self>, serializer: S) -> Result<S::Ok, S::Error> {
        Logged::of(&call.op, call.user.as_deref()).serialize(serializer)
    }

    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Call<Self>, D::Error> {
        Logged::deserialize(deserializer)?.into_call().map_err(serde::de::Error::custom)
    }

    fn opens_session(&self) -> Option<SessionOwner> {
        if let Self::OpenSession(owner) = self { Some(*owner) } else { None }
    }

    fn joins_session(&self) -> Option<SessionId> {
        if let Self::JoinSession(session) = self { Some(*session) } else { None }
    }

    fn request_digest(&self) -> u64 {
        if let Op::Submit(submit) = self
            && let Some(digest) = submit.digest_before_filling()
        {
            return digest;
        }
        digest(&Logged::as_requested(self))
    }

    fn weight_bytes(&self) -> usize {
        for_request!(self, request => request.weight_bytes())
    }

    fn free_space_percent(&self) -> u64 {
        match self {
            // The end of an import stores nothing.
            Self::Submit(submit) if submit.jobs.is_empty() => 0,
            Self::Submit(_)
            | Self::SetSchedule(_)
            | Self::RunSchedule(_)
            | Self::ChangeSchedule(ChangeSchedule { change: ScheduleChange::Backfill { .. }, .. }) => 100,
            // Stored work may start down to half of the reserve, since finishing it frees space. The rest is for the
            // results of jobs that are already running.
            Self::Claim(_) | Self::Retry(Retry { record: Some(_), .. }) => 50,
            _ => 0,
        }
    }

    fn may_follow(&self, earlier: &Self) -> bool {
        // A lease token is the claim's log index. If a claim followed a failure or release in the same entry, it could
        // lease the same job twice under one token.
        !matches!(
            (earlier, self),
            (Self::Fail(_) | Self::Release(_) | Self::ChangeJob(_) | Self::BulkStep(_) | Self::Free(_), Self::Claim(_))
        )
    }
}

/// Formats a number with its noun: `1 job`, `2 jobs`.
fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
