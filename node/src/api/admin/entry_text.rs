//! Describes log entries as text.

use raftdeck_jobs::NewJob;
use raftdeck_raft::EntryKind;
use raftdeck_replica::group::{Command, GroupOp};

/// Maximum number of calls named in an entry's summary.
const NAMED_MAX: usize = 3;

/// Maximum number of lines in an entry's details.
const LINES_MAX: usize = 500;

/// Returns whether an entry has a key-value operation that the reader may not see.
pub(super) fn is_secret(kind: &EntryKind, may_see: impl Fn(&raftdeck_keys::Op) -> bool) -> bool {
    let EntryKind::Command(bytes) = kind else { return false };
    let mut calls = Command::decode(bytes).into_iter().flat_map(|command| command.calls);
    calls.any(|call| matches!(&call.op, GroupOp::Keys(op) if !may_see(op)))
}

pub(super) fn summary(kind: &EntryKind) -> String {
    let bytes = match kind {
        EntryKind::Noop => return "a leader's first entry".into(),
        EntryKind::Membership(m) if m.is_joint() => return "membership: joint".into(),
        EntryKind::Membership(m) => {
            return format!("membership: {} voters, {} learners", m.voters.len(), m.learners.len());
        }
        EntryKind::Command(bytes) => bytes,
    };
    match Command::decode(bytes) {
        Err(error) => error.to_string(),
        Ok(Command { calls, .. }) if calls.is_empty() => "no calls".into(),
        Ok(Command { calls, .. }) => {
            // Leave out the calls that the leader has added by itself. If there are no others, name the first.
            let mut shown = Vec::from_iter(calls.iter().filter(|call| !call.op.is_added_by_leader()));
            if shown.is_empty() {
                shown.push(&calls[0]);
            }
            let named = Vec::from_iter(shown.iter().take(NAMED_MAX).map(|call| call.op.to_string())).join("; ");
            match shown.len().saturating_sub(NAMED_MAX) {
                0 => named,
                more => format!("{named}; and {more} more"),
            }
        }
    }
}

/// Returns a line for each call, followed by a line for each of its jobs. Omits payloads and results.
pub(super) fn details(kind: &EntryKind) -> Vec<String> {
    let bytes = match kind {
        EntryKind::Noop => return Vec::new(),
        EntryKind::Membership(members) => {
            let voters = members.voters.iter().map(|node| format!("voter {node}"));
            let outgoing = members.outgoing.iter().map(|node| format!("outgoing voter {node}"));
            return voters
                .chain(outgoing)
                .chain(members.learners.keys().map(|node| format!("learner {node}")))
                .collect();
        }
        EntryKind::Command(bytes) => bytes,
    };
    let calls = Command::decode(bytes).into_iter().flat_map(|command| command.calls);
    let mut lines = calls.flat_map(|call| [vec![call.op.to_string()], jobs(&call.op)].concat());
    let mut shown = Vec::from_iter(lines.by_ref().take(LINES_MAX - 1));
    let more = lines.count();
    if more > 0 {
        shown.push(format!("and {more} more lines"));
    }
    shown
}

/// Returns an indented line for each job in an operation.
fn jobs(op: &GroupOp) -> Vec<String> {
    use raftdeck_jobs::Op::{Ack, Fail, Heartbeat};
    let new = |NewJob { handler, queue, priority, payload, .. }: &NewJob| {
        format!("  handler {handler}, queue {queue}, priority {priority}, payload of {} bytes", payload.len())
    };
    match op {
        GroupOp::Jobs(Ack(all)) => {
            all.acks.iter().map(|ack| format!("  job {}, result of {} bytes", ack.job.0, ack.result.len())).collect()
        }
        GroupOp::Jobs(Fail(all)) => {
            all.failures.iter().map(|one| format!("  job {}: {:.200}", one.job.0, one.error)).collect()
        }
        GroupOp::Jobs(Heartbeat(all)) => all.leases.iter().map(|lease| format!("  job {}", lease.job.0)).collect(),
        GroupOp::Jobs(op) => op.new_jobs().map(new).collect(),
        _ => Vec::new(),
    }
}
