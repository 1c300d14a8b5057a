//! Confines a user to its own sessions, and to the queues that it may use.

use raftdeck_diagnosis::Kind;
use raftdeck_jobs::{NewJob, Op, limits::NAME_BYTES_MAX};
use raftdeck_keys::{Access, Rights, Span};
use raftdeck_shared::{operations::Queues, query::Query, wire};
use raftdeck_state_machine::SessionOwner;
use tonic::Status;

use crate::{access::Principal, handle::Proposal};

/// Checks the queues that a request names.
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

/// A fence tells whether a lock is held, so its sender must be able to read the keys of that lock.
fn check_lock(lock: &str, principal: &Principal) -> Result<(), Status> {
    let Some(spans) = principal.key_spans() else { return Ok(()) };
    let checked = Rights::within(&spans).check(&Span::prefix(format!("{lock}/")), Access::Read);
    checked.map_err(|_| principal.beyond_prefixes("use this lock"))
}

/// Checks the session of a valid request, and marks what it creates as the property of the user. A claim that names no queue gets
/// those of the user.
pub(crate) fn confine(proposal: &mut Proposal, principal: &Principal) -> Result<(), Status> {
    let Some(user) = principal.user() else { return Ok(()) };
    if let Some(call) = proposal.session.filter(|call| call.session.owner() != SessionOwner::named(user)) {
        return Err(Status::permission_denied(format!("session {} does not belong to user {user}", call.session)));
    }
    if let (Op::Claim(claim), Some(own)) = (&mut proposal.op, principal.queues())
        && claim.queues.is_empty()
    {
        claim.queues.extend(own.iter().cloned());
    }
    proposal.op.assign_to(user);
    proposal.user = Some(user.clone());
    Ok(())
}

/// Checks the queue of a request. An empty name stands for all queues.
pub(crate) fn check_queue(queue: &str, principal: &Principal) -> Result<(), Status> {
    match queue {
        _ if principal.may_use(queue) => Ok(()),
        "" => Err(principal.beyond_queues("omit the queue")),
        _ => Err(principal
            .beyond_queues(&format!("use the queue {:?}", queue.chars().take(NAME_BYTES_MAX).collect::<String>()))),
    }
}

/// Checks the queues that a query names. One that names none gets those of the user.
pub(crate) fn confine_query(query: Query, principal: &Principal) -> Result<Query, Status> {
    let named = query.queues();
    named.iter().try_for_each(|queue| check_queue(queue, principal))?;
    Ok(match principal.queues() {
        Some(own) if named.is_empty() => query.in_queues(own.iter().map(|queue| queue.as_str())),
        _ => query,
    })
}

/// Removes the queues of other users from a status.
pub(crate) fn confine_status(status: &mut wire::NodeStatus, principal: &Principal) {
    status.problems.retain(|problem| problem.queue.is_empty() || principal.may_use(&problem.queue));
    if principal.queues().is_some() {
        // The text of a refusal may name any queue.
        let is_own = |user: &str| user.is_empty() || principal.certified_name() == Some(user);
        status.problems.retain(|problem| Kind::of(problem) != Kind::LimitReached && is_own(&problem.user));
        // So may that of a backlog, as its cause.
        for problem in status.problems.iter_mut().filter(|problem| Kind::of(problem) == Kind::Backlog) {
            "the workers do not keep up".clone_into(&mut problem.detail);
        }
    }
    status.led_queues.retain(|queue| principal.may_use(&queue.name));
    if principal.queues().is_some() {
        status.queues.retain(|queue| principal.may_use(&queue.name));
        (status.other_queues, status.other_queue_count) = (None, 0);
        status.groups.iter_mut().for_each(|group| group.job_counts.clear());
    }
}
