//! Converts job requests from the wire into state machine operations, and converts the replies back.
//!
//! Each operation has one [`Serve`] implementation. Unary RPCs (`rpc`) and calls on a stream (`stream`) both go through
//! [`prepare`] and [`answer`].

use std::time::Duration;

use raftdeck_jobs::{
    Acks, Cancel, CancelOutcome, ChangeJob, ChangeRefusal, Claim, ClaimTerms, Delete, Failures, Heartbeat, JobId,
    JobState, LeaseRefusal, Name, Op, PauseOutcome, PauseQueue, Purge, Release, Reply, Retry, RetryOutcome,
    RetryRefusal, SendEvent, Settled, Submitted,
};
use raftdeck_raft::Index;
use raftdeck_replica::group::Applied;
use raftdeck_shared::{
    client::CLAIM_WAIT_MAX,
    cluster_time,
    operations::{Declared, Queues},
    wire::{self, answer::Outcome, call},
};
use raftdeck_state_machine::Operation as _;
use raftdeck_types::Millis;
use tonic::Status;

use super::{
    convert::{ack, choice, claimed_to_wire, failure, known_state, lease, renewal_to_wire, settled_to_wire},
    group::Group,
    mistakes, options, tasks,
};
use crate::{
    access::Caller,
    api::call::{
        AuditRecord, PendingWrite,
        peer_error::unexpected,
        refusal::{invalid, session_refused},
        scope,
    },
    handle::Proposal,
};

/// A longer reason why arguments do not fit is cut.
const MISFIT_BYTES_MAX: usize = 1024;

/// A job request that this node can execute.
pub(super) trait Serve: Declared {
    /// Returns the request details that are needed later but are not part of the operation.
    fn details(&self) -> Details {
        Details::default()
    }

    /// Returns the jobs that the request submits, now or on a schedule.
    fn new_jobs(&mut self) -> &mut [wire::NewJob] {
        &mut []
    }

    /// Converts the request to an operation. [`Op::validate`] checks the limits afterwards.
    fn into_op(self) -> Result<Op, Status>;

    fn to_reply(details: Details, index: Index, reply: Reply) -> Result<Self::Reply, Status>;
}

/// The parts of a request that are needed to execute it and build its reply.
#[derive(Clone, Debug, Default)]
pub(super) struct Details {
    /// How long a claim may wait for a job.
    pub(super) wait: Option<Duration>,
    /// The lease duration for each claimed job.
    pub(super) lease_ms: Millis,
    /// The job that the operation targets, if it targets exactly one.
    pub(super) job: Option<JobId>,
    /// Whether a retry is forced, or new limits may remove others.
    pub(super) force: bool,
    /// Whether a retry leaves a blocked job blocked.
    pub(super) keep_waiting: bool,
}

fn submitted(reply: Reply) -> Result<Vec<wire::Submitted>, Status> {
    let Reply::Submitted(outcome) = reply else { return Err(unexpected(&reply)) };
    let jobs = outcome.map_err(|refusal| options::refused(&refusal))?;
    let to_wire = |job: Submitted| wire::Submitted {
        id: job.id.0,
        state: job.state.number().into(),
        index: job.index,
        duplicate: job.duplicate,
    };
    Ok(jobs.into_iter().map(to_wire).collect())
}

/// A validated request, ready to be proposed.
pub(super) struct Prepared {
    pub(super) details: Details,
    pub(super) proposal: Proposal,
    pub(super) write: PendingWrite,
}

/// Validates and converts a request, and starts its [`PendingWrite`].
///
/// # Errors
/// Fails if the request exceeds a limit, or uses something that the caller may not.
pub(super) fn prepare<O: Serve>(group: &Group, mut request: O, caller: &Caller) -> Result<Prepared, Status> {
    let user = caller.principal.user().map(|user| &**user);
    let session = caller.log_if_refused(group.session(request.session().take(), user))?;
    let filled = tasks::fill(group, &mut request, caller)?;
    let job = if let Queues::OfJob(id) = request.queues() { Some(JobId(id)) } else { None };
    let details = Details { job, ..request.details() };
    let mut audit = request.audit().map(|audited| {
        AuditRecord::for_request(&group.context, caller, audited, super::audit::arguments(request.clone().into_call()))
    });
    // Defer any scope error, so that validation errors are reported first.
    let in_scope = scope::check_queues(request.queues(), &caller.principal);
    let mut op = request.into_op()?;
    validate(group, &op)?;
    filled.record_in(&mut op)?;
    let note = audit.as_mut().map(|record| record.replicate(&group.context));
    let mut proposal = Proposal { op, session, wait: details.wait, user: None, audit: note };
    caller.log_if_refused(scope::confine(&mut proposal, &caller.principal).and(in_scope))?;
    let write = PendingWrite::begin(&group.context, caller, proposal.op.weight_bytes(), audit)?.waiting(details.wait);
    proposal.op.compress_payloads();
    Ok(Prepared { details, proposal, write })
}

/// Refuses an operation that exceeds a limit, or cannot do what its sender meant.
pub(super) fn validate(group: &Group, op: &Op) -> Result<(), Status> {
    op.validate().map_err(invalid)?;
    mistakes::check(op, cluster_time::unix_ms()).map_err(invalid)?;
    mistakes::check_celery_tasks(op, &group.context.current_file.borrow()).map_err(invalid)?;
    if let Op::Register(register) = op {
        let file = group.context.current_file.borrow();
        register.tasks.iter().try_for_each(|task| tasks::check_not_of_nodes(&task.handler, &file))?;
    }
    options::check_parents(op, group.group_count())
}

/// Converts a call's outcome for the wire. Each operation has its own function.
pub(super) type Convert = fn(Details, Applied) -> Result<Outcome, Status>;

macro_rules! prepare_call {
    ($($method:ident: $variant:ident($request:ident) -> $reply:ident;)*) => {
        /// Validates and converts a call for any operation.
        pub(super) fn prepare_call(
            group: &Group,
            request: call::Request,
            caller: &Caller,
        ) -> Result<(Prepared, Convert), Status> {
            match request {
                $(call::Request::$variant(request) => prepare_as(group, request, caller),)*
                call::Request::Keys(_) => {
                    Err(Status::invalid_argument("expected an operation on jobs, got one on keys"))
                }
            }
        }
    };
}

raftdeck_shared::operations!(prepare_call);

fn prepare_as<O: Serve>(group: &Group, request: O, caller: &Caller) -> Result<(Prepared, Convert), Status> {
    caller.check(O::PATH)?;
    let prepared = prepare(group, request, caller)?;
    Ok((prepared, |details, applied| answer::<O>(details, applied).map(O::into_outcome)))
}

/// Converts the outcome of a request.
///
/// # Errors
/// Fails if the state machine refused the request.
pub(super) fn answer<O: Serve>(details: Details, applied: Applied) -> Result<O::Reply, Status> {
    match applied.reply {
        Reply::SessionRefused(refusal) => Err(session_refused(refusal)),
        reply => O::to_reply(details, applied.index, reply),
    }
}

/// If the reply is about a finished job but lacks the job's final state, returns that field for the caller to fill in.
/// Finished jobs are eventually evicted from memory, after which only the state database has their state.
pub(super) fn missing_state(reply: &mut Reply) -> Option<&mut Option<JobState>> {
    match reply {
        Reply::Cancelled(Ok(CancelOutcome::AlreadyFinished { state }))
        | Reply::Retried(Err(RetryRefusal::Finished { state, .. })) => Some(state).filter(|state| state.is_none()),
        _ => None,
    }
}

impl Serve for wire::SubmitRequest {
    fn new_jobs(&mut self) -> &mut [wire::NewJob] {
        self.job.as_mut_slice()
    }

    fn into_op(self) -> Result<Op, Status> {
        let job = self.job.ok_or_else(|| Status::invalid_argument("the request has no job"))?;
        options::submit(vec![job])
    }

    fn to_reply(_: Details, _: Index, reply: Reply) -> Result<wire::SubmitReply, Status> {
        Ok(wire::SubmitReply { job: submitted(reply)?.pop() })
    }
}

impl Serve for wire::SubmitBulkRequest {
    fn new_jobs(&mut self) -> &mut [wire::NewJob] {
        &mut self.jobs
    }

    fn into_op(self) -> Result<Op, Status> {
        options::submit(self.jobs)
    }

    fn to_reply(_: Details, _: Index, reply: Reply) -> Result<wire::SubmitBulkReply, Status> {
        Ok(wire::SubmitBulkReply { jobs: submitted(reply)? })
    }
}

impl Serve for wire::ClaimRequest {
    fn details(&self) -> Details {
        let wait = Duration::from_millis(self.wait_ms).min(CLAIM_WAIT_MAX);
        Details { wait: Some(wait), lease_ms: Millis(self.lease_ms), ..Details::default() }
    }

    fn into_op(self) -> Result<Op, Status> {
        let names = |names: Vec<String>| names.into_iter().map(Name::from).collect();
        let wire::ClaimRequest {
            worker,
            queues,
            handlers,
            max_jobs,
            lease_ms,
            wait_ms: _,
            session: _,
            round_robin,
            as_declared,
            reports_timeouts,
        } = self;
        Ok(Op::Claim(Claim {
            worker: worker.into(),
            queues: names(queues),
            handlers: names(handlers),
            max_jobs,
            lease_ms: Millis(lease_ms),
            round_robin,
            terms: ClaimTerms { as_declared, reports_timeouts },
        }))
    }

    fn to_reply(details: Details, index: Index, reply: Reply) -> Result<wire::ClaimReply, Status> {
        let Reply::Claimed(jobs) = reply else { return Err(unexpected(&reply)) };
        let jobs = jobs.into_iter().map(|job| claimed_to_wire(job, details.lease_ms)).collect();
        Ok(wire::ClaimReply { jobs, index: index.0 })
    }
}

impl Serve for wire::HeartbeatLeasesRequest {
    fn into_op(self) -> Result<Op, Status> {
        let leases = self.leases.into_iter().map(|l| lease(Some(l))).collect::<Result<_, _>>()?;
        Ok(Op::Heartbeat(Heartbeat { leases, lease_ms: Millis(self.lease_ms) }))
    }

    fn to_reply(_: Details, index: Index, reply: Reply) -> Result<wire::HeartbeatLeasesReply, Status> {
        let quiet = matches!(reply, Reply::QuietHeartbeats(_));
        let (Reply::Heartbeats(renewals) | Reply::QuietHeartbeats(renewals)) = reply else {
            return Err(unexpected(&reply));
        };
        let renewals = renewals.into_iter().map(renewal_to_wire).collect();
        Ok(wire::HeartbeatLeasesReply { renewals, index: index.0, quiet })
    }
}

impl Serve for wire::AckRequest {
    fn into_op(self) -> Result<Op, Status> {
        Ok(Op::Ack(Acks { acks: self.acks.into_iter().map(ack).collect::<Result<_, _>>()? }))
    }

    fn to_reply(_: Details, index: Index, reply: Reply) -> Result<wire::SettleReply, Status> {
        let Reply::Acked(settled) = reply else { return Err(unexpected(&reply)) };
        Ok(settle_reply(index, settled))
    }
}

impl Serve for wire::FailRequest {
    fn into_op(self) -> Result<Op, Status> {
        Ok(Op::Fail(Failures { failures: self.failures.into_iter().map(failure).collect::<Result<_, _>>()? }))
    }

    fn to_reply(_: Details, index: Index, reply: Reply) -> Result<wire::SettleReply, Status> {
        let Reply::Failed(settled) = reply else { return Err(unexpected(&reply)) };
        Ok(settle_reply(index, settled))
    }
}

impl Serve for wire::ReleaseRequest {
    fn into_op(self) -> Result<Op, Status> {
        let leases = self.leases.into_iter().map(|l| lease(Some(l))).collect::<Result<_, _>>()?;
        let misfit = &self.misfit[..self.misfit.floor_char_boundary(MISFIT_BYTES_MAX)];
        let misfit = (!misfit.is_empty()).then(|| misfit.to_owned());
        Ok(Op::Release(Release { leases, delay_ms: Millis(self.delay_ms), misfit }))
    }

    fn to_reply(_: Details, index: Index, reply: Reply) -> Result<wire::SettleReply, Status> {
        let Reply::Released(settled) = reply else { return Err(unexpected(&reply)) };
        Ok(settle_reply(index, settled))
    }
}

fn settle_reply(index: Index, settled: Vec<Result<Settled, LeaseRefusal>>) -> wire::SettleReply {
    wire::SettleReply { settled: settled.into_iter().map(settled_to_wire).collect(), index: index.0 }
}

impl Serve for wire::EventRequest {
    fn into_op(self) -> Result<Op, Status> {
        Ok(Op::SendEvent(SendEvent { event: self.name.into() }))
    }

    fn to_reply(_: Details, index: Index, reply: Reply) -> Result<wire::EventReply, Status> {
        let Reply::EventSent { waiting } = reply else { return Err(unexpected(&reply)) };
        Ok(wire::EventReply { waiting, index: index.0 })
    }
}

impl Serve for wire::CancelRequest {
    fn into_op(self) -> Result<Op, Status> {
        Ok(Op::Cancel(Cancel { job: JobId(self.id) }))
    }

    fn to_reply(_: Details, index: Index, reply: Reply) -> Result<wire::CancelReply, Status> {
        let Reply::Cancelled(outcome) = reply else { return Err(unexpected(&reply)) };
        let state = match outcome.map_err(|refusal| Status::not_found(refusal.to_string()))? {
            CancelOutcome::Cancelled => Some(JobState::Cancelled),
            CancelOutcome::Requested => Some(JobState::Running),
            CancelOutcome::AlreadyFinished { state } => state,
        };
        Ok(wire::CancelReply { state: state.map_or(0, |state| state.number().into()), index: index.0 })
    }
}

impl Serve for wire::RetryRequest {
    fn details(&self) -> Details {
        Details { force: self.force, keep_waiting: self.keep_waiting, ..Details::default() }
    }

    fn into_op(self) -> Result<Op, Status> {
        Ok(Op::Retry(Retry::of(JobId(self.id))))
    }

    fn to_reply(_: Details, index: Index, reply: Reply) -> Result<wire::RetryReply, Status> {
        let Reply::Retried(outcome) = reply else { return Err(unexpected(&reply)) };
        let (state, refused) = match &outcome {
            Ok(RetryOutcome::Blocked) => (Some(JobState::Blocked), String::new()),
            Ok(_) => (Some(JobState::Available), String::new()),
            Err(refusal @ RetryRefusal::Running { .. }) => (Some(JobState::Running), refusal.to_string()),
            Err(refusal @ RetryRefusal::Finished { state, .. }) => (*state, refusal.to_string()),
            // Normally not returned: the leader reads the job again and retries.
            Err(refusal @ RetryRefusal::Outdated { .. }) => return Err(Status::aborted(refusal.to_string())),
            Err(refusal @ RetryRefusal::UnknownJob { .. }) => return Err(Status::not_found(refusal.to_string())),
            Err(held_back) => (None, held_back.to_string()),
        };
        let changed = outcome.is_ok_and(RetryOutcome::has_changed);
        let overrode = outcome == Ok(RetryOutcome::Overrode);
        Ok(wire::RetryReply {
            state: state.map_or(0, |state| state.number().into()),
            index: index.0,
            changed,
            refused,
            overrode,
        })
    }
}

impl Serve for wire::ChangeJobRequest {
    fn into_op(self) -> Result<Op, Status> {
        Ok(Op::ChangeJob(ChangeJob { job: JobId(self.id), change: choice(&self.change)? }))
    }

    fn to_reply(_: Details, index: Index, reply: Reply) -> Result<wire::ChangeJobReply, Status> {
        match reply {
            Reply::JobChanged(Ok(state)) => Ok(wire::ChangeJobReply { state: state.number().into(), index: index.0 }),
            Reply::JobChanged(Err(refusal @ ChangeRefusal::Unknown(_))) => Err(Status::not_found(refusal.to_string())),
            Reply::JobChanged(Err(refusal)) => Err(Status::out_of_range(refusal.to_string())),
            other => Err(unexpected(&other)),
        }
    }
}

impl Serve for wire::PauseQueueRequest {
    fn into_op(self) -> Result<Op, Status> {
        Ok(Op::PauseQueue(PauseQueue { queue: self.queue.into(), paused: self.paused }))
    }

    fn to_reply(_: Details, index: Index, reply: Reply) -> Result<wire::PauseQueueReply, Status> {
        let Reply::QueuePaused(outcome) = reply else { return Err(unexpected(&reply)) };
        let PauseOutcome { changed } = outcome.map_err(|refusal| Status::out_of_range(refusal.to_string()))?;
        Ok(wire::PauseQueueReply { changed, index: index.0 })
    }
}

impl Serve for wire::PurgeRequest {
    fn into_op(self) -> Result<Op, Status> {
        let state = if self.state == 0 { None } else { Some(known_state(self.state)?) };
        let queue = Some(Name::from(self.queue)).filter(|queue| !queue.is_empty());
        Ok(Op::Purge(Purge { queue, state, older_than_ms: Millis(self.older_than_ms) }))
    }

    fn to_reply(_: Details, index: Index, reply: Reply) -> Result<wire::PurgeReply, Status> {
        let Reply::Purged { before_ms } = reply else { return Err(unexpected(&reply)) };
        Ok(wire::PurgeReply { before_ms: before_ms.0, index: index.0 })
    }
}

impl Serve for wire::DeleteRequest {
    fn into_op(self) -> Result<Op, Status> {
        Ok(Op::Delete(Delete { jobs: self.ids.into_iter().map(JobId).collect() }))
    }

    fn to_reply(_: Details, index: Index, reply: Reply) -> Result<wire::DeleteReply, Status> {
        let Reply::Deleted { unfinished } = reply else { return Err(unexpected(&reply)) };
        Ok(wire::DeleteReply { unfinished: unfinished.into_iter().map(|job| job.0).collect(), index: index.0 })
    }
}
