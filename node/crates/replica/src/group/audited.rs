//! Converts the reply to an operation into its outcome in the audit log.

use raftdeck_jobs::{CancelOutcome, LimitsOutcome, PauseOutcome, RetryOutcome, RetryRefusal};
use raftdeck_keys::{Done, Refusal};
use raftdeck_users::audit::Outcome;

use super::Reply;

const NO_CHANGE: &str = "nothing changed";

/// Returns the outcome to record, or `None` if the node will propose the operation again after this reply.
#[must_use]
pub fn outcome(reply: &Reply) -> Option<Outcome> {
    match reply {
        Reply::Jobs(reply) => outcome_of_jobs(reply),
        Reply::Keys(reply) => outcome_of_keys(reply),
        Reply::Users(reply) => Some(done_or_refused(reply)),
        Reply::Placement(reply) => Some(done_or_refused(reply)),
        Reply::Upgraded | Reply::Recorded | Reply::Rewound => None,
    }
}

fn done_or_refused<T>(result: &Result<T, impl ToString>) -> Outcome {
    match result {
        Ok(_) => Outcome::Done(String::new()),
        Err(why) => Outcome::Refused(why.to_string()),
    }
}

/// Returns the outcome to record for an operation on jobs, or `None` if the node will propose the operation again.
#[must_use]
pub fn outcome_of_jobs(reply: &raftdeck_jobs::Reply) -> Option<Outcome> {
    use raftdeck_jobs::Reply::{Cancelled, Deleted, EventSent, LimitsSet, QueuePaused, Retried, Scheduled};
    Some(match reply {
        _ if reply.is_outdated() => return None,
        // The state is left out, because only some replicas still have the job in memory.
        Cancelled(Ok(CancelOutcome::AlreadyFinished { .. })) | Retried(Err(RetryRefusal::Finished { .. })) => {
            Outcome::Refused("the job has finished".into())
        }
        Cancelled(Ok(CancelOutcome::Requested)) => Outcome::Done("its worker is asked to stop".into()),
        QueuePaused(Ok(PauseOutcome { changed: false }))
        | LimitsSet(Ok(LimitsOutcome { changed: false }))
        | Retried(Ok(RetryOutcome::AlreadyAvailable)) => Outcome::Done(NO_CHANGE.into()),
        Scheduled(Ok(done)) if done.submitted > 0 => Outcome::Done(format!("{} submitted", done.submitted)),
        Scheduled(Ok(done)) if !done.changed => Outcome::Done(NO_CHANGE.into()),
        Deleted { unfinished } if !unfinished.is_empty() => {
            Outcome::Done(format!("{} unfinished and kept", unfinished.len()))
        }
        EventSent { waiting } => Outcome::Done(format!("{waiting} waited for it")),
        _ => reply.refusal().map_or(Outcome::Done(String::new()), Outcome::Refused),
    })
}

/// Returns the outcome to record for an operation on keys, or `None` if the node will propose the operation again.
#[must_use]
pub fn outcome_of_keys(reply: &raftdeck_keys::Reply) -> Option<Outcome> {
    Some(match &reply.outcome {
        Err(Refusal::Busy | Refusal::TooCostly) => return None,
        Ok(raftdeck_keys::Outcome::Begun { .. }) => Outcome::Begun,
        Ok(raftdeck_keys::Outcome::Done(done)) => Outcome::Done(format!("{} deleted", deleted(done))),
        outcome => done_or_refused(outcome),
    })
}

/// Counts the keys that an operation deleted, including those in nested transactions.
fn deleted(done: &Done) -> i64 {
    match done {
        Done::Deleted { count, .. } => *count,
        Done::Txn { done, .. } => done.iter().map(deleted).sum(),
        Done::Range(_) | Done::Put { .. } => 0,
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_jobs::PauseQueue;
    use raftdeck_state_machine::{SessionCall, SessionId};
    use raftdeck_types::Stamp;
    use raftdeck_users::audit::{Note, Trail};

    use super::*;
    use crate::group::{Call, Command, Machine};

    #[test]
    fn a_call_that_is_sent_again_from_another_address_has_one_entry() {
        let mut machine = Machine::new();
        machine.apply(1, &Command::of(Stamp(1), raftdeck_jobs::Op::OPEN_SESSION, None));
        for (address, seq) in [(1, 1), (2, 1), (3, 2)] {
            let note = Note { trail: Trail::Routine, request: vec![address], records_refusal: true };
            let op = raftdeck_jobs::Op::PauseQueue(PauseQueue { queue: "q".into(), paused: true }).into();
            let call = Some(SessionCall { session: SessionId(1), seq });
            let command = Command::of_call(Stamp(1), Call { op, session: call, user: None, audit: Some(note.into()) });
            let applied = machine.apply(machine.applied() + 1, &Command::decode(&command.encode()).unwrap());
            assert!(matches!(applied.answers[0].reply, Reply::Jobs(raftdeck_jobs::Reply::QueuePaused(Ok(_)))));
        }
        let entries = machine.service().audit.unwritten(Trail::Routine, u64::MAX);
        assert_eq!(
            Vec::from_iter(entries.map(|(_, entry)| (entry.request[0], entry.outcome))),
            [(3, Outcome::Done(NO_CHANGE.into())), (1, Outcome::Done(String::new()))]
        );
    }
}
