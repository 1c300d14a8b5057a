//! Confines a user to its own sessions, and to the queues that it may use.

use raftdeck_jobs::{Op, limits::NAME_BYTES_MAX};
use raftdeck_machine::SessionOwner;
use raftdeck_shared::wire;
use tonic::Status;

use crate::{access::Principal, handle::Ask};

/// Checks a valid request, and marks what it creates as the property of the user.
pub(crate) fn confine(ask: &mut Ask, principal: &Principal) -> Result<(), Status> {
    let Some(user) = principal.user() else { return Ok(()) };
    if let Some(call) = ask.session.filter(|call| call.session.owner() != SessionOwner::named(user)) {
        return Err(Status::permission_denied(format!("session {} does not belong to user {user}", call.session)));
    }
    confine_to_queues(&mut ask.op, principal)?;
    ask.op.assign_to(user);
    ask.user = Some(user.clone());
    Ok(())
}

fn confine_to_queues(op: &mut Op, principal: &Principal) -> Result<(), Status> {
    let Some(own) = principal.queues() else { return Ok(()) };
    let check = |queue: &str| check_queue(queue, principal);
    match op {
        Op::Submit(submit) => submit.jobs.iter().try_for_each(|job| check(&job.queue)),
        Op::SubmitWith(submit) if !submit.fences().is_empty() => Err(principal.beyond_queues("use locks")),
        Op::SubmitWith(submit) => submit.jobs.iter().try_for_each(|(job, _)| check(&job.queue)),
        Op::Claim(claim) if claim.queues.is_empty() => {
            claim.queues.extend(own.iter().cloned());
            Ok(())
        }
        Op::Claim(claim) => claim.queues.iter().try_for_each(|queue| check(queue)),
        Op::PauseQueue(pause) => check(&pause.queue),
        Op::SetLimits(set) => check(&set.queue),
        Op::Purge(purge) => check(purge.queue.as_deref().unwrap_or_default()),
        // A lease stems from a claim that was checked.
        Op::Heartbeat(_) | Op::Ack(_) | Op::Fail(_) | Op::Release(_) | Op::Snooze(_) | Op::Report(_) => Ok(()),
        Op::OpenSession | Op::Register(_) => Ok(()),
        // `JobsService::carry_out` reads the job and checks its queue.
        Op::Cancel(_) | Op::Retry(_) | Op::ChangeJob(_) => Ok(()),
        other => Err(principal.beyond_queues(&other.to_string())),
    }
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

/// Removes the queues of other users from a status.
pub(crate) fn confine_status(status: &mut wire::NodeStatus, principal: &Principal) {
    if principal.queues().is_some() {
        status.queues.retain(|queue| principal.may_use(&queue.name));
        (status.other_queues, status.other_queue_count) = (None, 0);
    }
}
