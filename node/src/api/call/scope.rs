//! Restricts a user to its own sessions and its permitted queues.

use raftdeck_diagnosis::Kind;
use raftdeck_jobs::{NewJob, Op, limits::NAME_BYTES_MAX};
use raftdeck_keys::{Access, Rights, Span};
use raftdeck_shared::{operations::Queues, query::Query, wire};
use raftdeck_state_machine::SessionOwner;
use tonic::Status;

use crate::{access::Principal, handle::Proposal};

/// Checks that the principal may use the queues named in a request.
pub(crate) fn check_queues(queues: Queues<'_>, principal: &Principal) -> Result<(), Status> {
    let check = |queue: &str| check_queue(queue, principal);
    match queues {
        _ if !principal.is_limited() => Ok(()),
        Queues::None | Queues::OfJob(_) => Ok(()),
        Queues::Named(queue) => check(queue),
        Queues::Listed(queues) => queues.iter().try_for_each(|queue| check(queue)),
        Queues::OfNewJobs(jobs) => {
            jobs.iter()
                .filter_map(|job| job.fence.as_ref())
                .try_for_each(|fence| check_lock(&fence.lock, principal))?;
            let default = NewJob::default().queue;
            jobs.iter().try_for_each(|job| check(if job.queue.is_empty() { &default } else { &job.queue }))
        }
        Queues::All => check(""),
    }
}

/// Checks that the principal may read a lock's keys, since fencing a job on the lock reveals whether it is held.
fn check_lock(lock: &str, principal: &Principal) -> Result<(), Status> {
    let Some(spans) = principal.key_spans() else { return Ok(()) };
    let checked = Rights::within(&spans).check(&Span::prefix(format!("{lock}/")), Access::Read);
    checked.map_err(|_| principal.prefix_denial("use this lock"))
}

/// Checks that a validated request's session belongs to the user, and makes the user the owner of anything it creates.
/// A claim that names no queues is restricted to the user's queues, and so are a worker's declarations.
pub(crate) fn confine(proposal: &mut Proposal, principal: &Principal) -> Result<(), Status> {
    let Some(user) = principal.user() else { return Ok(()) };
    if let Some(call) = proposal.session.filter(|call| call.session.owner() != SessionOwner::named(user)) {
        return Err(Status::permission_denied(format!("session {} does not belong to user {user}", call.session)));
    }
    if let (Op::Claim(claim), Some(own)) = (&mut proposal.op, principal.queues())
        && claim.queues.is_empty()
    {
        claim.queues.extend(own.iter().cloned());
        claim.terms.as_declared = true;
    }
    if let (Op::Register(register), Some(own)) = (&mut proposal.op, principal.queues()) {
        register.tasks.retain(|task| own.contains(&task.queue));
        register.tasks.iter_mut().for_each(|task| task.is_of_limited_user = true);
    }
    proposal.op.assign_to(user);
    proposal.user = Some(user.clone());
    Ok(())
}

/// Checks that the principal may use a queue. An empty name means all queues.
pub(crate) fn check_queue(queue: &str, principal: &Principal) -> Result<(), Status> {
    match queue {
        _ if principal.may_use(queue) => Ok(()),
        "" => Err(principal.queue_denial("omit the queue")),
        _ => Err(principal
            .queue_denial(&format!("use the queue {:?}", queue.chars().take(NAME_BYTES_MAX).collect::<String>()))),
    }
}

/// Checks the queues named in a query. A query that names none is restricted to the user's queues.
pub(crate) fn confine_query(query: Query, principal: &Principal) -> Result<Query, Status> {
    let named = query.queues();
    named.iter().try_for_each(|queue| check_queue(queue, principal))?;
    Ok(match principal.queues() {
        Some(own) if named.is_empty() => query.in_queues(own.iter().map(|queue| queue.as_str())),
        _ => query,
    })
}

/// Removes information about other users' queues from a status.
pub(crate) fn confine_status(status: &mut wire::NodeStatus, principal: &Principal) {
    status.problems.retain(|problem| problem.queue.is_empty() || principal.may_use(&problem.queue));
    if principal.queues().is_some() {
        // A refusal's message may mention any queue.
        let is_own = |user: &str| user.is_empty() || principal.certified_name() == Some(user);
        status.problems.retain(|problem| Kind::of(problem) != Kind::LimitReached && is_own(&problem.user));
        // A backlog's message may also mention another queue as its cause.
        for problem in status.problems.iter_mut().filter(|problem| Kind::of(problem) == Kind::Backlog) {
            "the workers do not keep up".clone_into(&mut problem.detail);
        }
    }
    status.led_queues.retain(|queue| principal.may_use(&queue.name));
    if principal.queues().is_some() {
        status.queues.retain(|queue| principal.may_use(&queue.name));
        status.other_queues = None;
        status.other_queue_count = 0;
        status.groups.iter_mut().for_each(|group| group.job_counts.clear());
    }
}
