//! Splits an operation into one request (*part*) per group, and merges the replies of the groups.

use super::ClientError;
use crate::{
    groups::GroupSet,
    ids::GroupId,
    wire::{self, answer::Outcome, call::Request},
};

/// Returns a copy of the request with only the jobs that belong to `group`.
#[must_use]
pub fn part(request: &Request, group: GroupId, count: usize) -> Request {
    let mut part = request.clone();
    retain_jobs(&mut part, |job| GroupSet::of_job(job, count).contains(group));
    part
}

/// Keeps only the jobs for which `keeps` returns true. Visits the jobs in the order of the request.
fn retain_jobs(request: &mut Request, mut keeps: impl FnMut(u64) -> bool) {
    match request {
        Request::Heartbeat(wire::HeartbeatLeasesRequest { leases, .. })
        | Request::Release(wire::ReleaseRequest { leases, .. }) => leases.retain(|lease| keeps(lease.job)),
        Request::Ack(all) => all.acks.retain(|ack| keeps(ack.lease.unwrap_or_default().job)),
        Request::Fail(all) => all.failures.retain(|failure| keeps(failure.lease.unwrap_or_default().job)),
        Request::Delete(delete) => delete.ids.retain(|id| keeps(*id)),
        _ => {}
    }
}

/// Merges the outcomes of a split request, which must be in group order. Partial success becomes `Unknown`.
pub(super) fn merge(
    request: &Request,
    count: usize,
    outcomes: Vec<(GroupId, Result<Outcome, ClientError>)>,
) -> Result<Outcome, ClientError> {
    let done: GroupSet = outcomes.iter().filter(|(_, outcome)| outcome.is_ok()).map(|(group, _)| *group).collect();
    let errors = outcomes.iter().filter_map(|(group, outcome)| Some((group.0, outcome.as_ref().err()?)));
    // If any group failed, report one error. Prefer an unknown outcome, which must never be hidden.
    if let Some((group, error)) = errors.max_by_key(|(_, error)| matches!(error, ClientError::Unknown(_))) {
        return Err(match done.iter().next() {
            Some(_) => ClientError::Unknown(format!("done in {done}; in group {group}: {error}")),
            None => error.clone(),
        });
    }
    Ok(sum(request, count, outcomes.into_iter().flat_map(|(_, outcome)| outcome).collect()))
}

/// Combines the replies to a split request, which must be in group order.
///
/// # Panics
/// `replies` is empty.
#[must_use]
pub fn sum(request: &Request, count: usize, replies: Vec<Outcome>) -> Outcome {
    let mut sum = replies.into_iter().reduce(add).expect("no scope is empty");
    // The replies list the jobs group by group, and we must restore the order of the request. Sorting the request's
    // (group, position) pairs gives the original position of each item in the replies.
    let mut positions = Vec::new();
    retain_jobs(&mut request.clone(), |job| {
        positions.push((GroupSet::of_job(job, count).only(), positions.len()));
        true
    });
    positions.sort_unstable();
    let positions = positions.into_iter().map(|(_, position)| position);
    match &mut sum {
        Outcome::Heartbeat(reply) => reorder(&mut reply.renewals, positions),
        Outcome::Ack(reply) | Outcome::Fail(reply) | Outcome::Release(reply) => reorder(&mut reply.settled, positions),
        _ => {}
    }
    sum
}

/// Reorders `items`. `positions` gives the new position of each item.
fn reorder<T>(items: &mut Vec<T>, positions: impl Iterator<Item = usize>) {
    let mut positioned = Vec::from_iter(positions.zip(items.drain(..)));
    positioned.sort_by_key(|(position, _)| *position);
    items.extend(positioned.into_iter().map(|(_, item)| item));
}

/// Merges one more group's reply into `sum`. The log index becomes 0, because each group has its own log.
fn add(mut sum: Outcome, next: Outcome) -> Outcome {
    use Outcome::*;
    match (&mut sum, next) {
        (Heartbeat(sum), Heartbeat(next)) => {
            sum.renewals.extend(next.renewals);
            sum.quiet |= next.quiet;
            sum.index = 0;
        }
        (Ack(sum), Ack(next)) | (Fail(sum), Fail(next)) | (Release(sum), Release(next)) => {
            sum.settled.extend(next.settled);
            sum.index = 0;
        }
        (Delete(sum), Delete(next)) => {
            sum.unfinished.extend(next.unfinished);
            sum.index = 0;
        }
        (PauseQueue(sum), PauseQueue(next)) => {
            sum.changed |= next.changed;
            sum.index = 0;
        }
        (SetLimits(sum), SetLimits(next)) => {
            sum.changed |= next.changed;
            sum.index = 0;
        }
        (ForgetTask(sum), ForgetTask(next)) => {
            sum.changed |= next.changed;
            sum.index = 0;
        }
        (Purge(sum), Purge(next)) => {
            sum.before_ms = sum.before_ms.min(next.before_ms);
            sum.index = 0;
        }
        (Event(sum), Event(next)) => {
            sum.waiting += next.waiting;
            sum.index = 0;
        }
        (Register(sum), Register(next)) | (Quiet(sum), Quiet(next)) => {
            sum.quiet |= next.quiet;
            sum.index = 0;
        }
        _ => {} // The other operations go to one group.
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_counts_the_waiting_jobs_of_all_groups() {
        let reply = |waiting| Outcome::Event(wire::EventReply { waiting, index: 0 });
        let request = Request::Event(wire::EventRequest::default());
        assert_eq!(sum(&request, 3, vec![reply(1), reply(0), reply(2)]), reply(3));
    }

    #[test]
    fn an_operation_is_not_done_only_if_no_group_may_have_done_it() {
        let merged = |outcomes: [&Result<Outcome, ClientError>; 2]| {
            let outcomes = GroupSet::all(3).iter().zip(outcomes.map(Clone::clone)).collect();
            merge(&Request::Event(wire::EventRequest::default()), 3, outcomes)
        };
        let done = Ok(Outcome::Event(wire::EventReply::default()));
        let (not_done, unknown) = (Err(ClientError::NotDone("a".into())), Err(ClientError::Unknown("b".into())));
        assert!(matches!(merged([&not_done, &not_done]), Err(ClientError::NotDone(_))));
        for outcomes in [[&done, &not_done], [&unknown, &not_done], [&not_done, &unknown]] {
            assert!(matches!(merged(outcomes), Err(ClientError::Unknown(_))));
        }
    }
}
