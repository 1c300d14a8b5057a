//! Summarises messages and log entries for observers. A summary shows the kind, but none of the data. The one
//! exception is the value of the key `x` in a demonstration.

use std::collections::BTreeSet;

use raftdeck_keys::{Action, Op as KeysOp};
use raftdeck_raft::{Entry, EntryKind, Index, Membership, NodeId, Raft};
use raftdeck_shared::{
    etcd::REGISTER_KEY,
    wire::{
        EntryPurpose, EntrySummary, MembersChange, MembersStep, MessageKind, RaftMessage, SentMessage,
        append_reply::Outcome, raft_message::Body,
    },
};

use crate::{
    group::{Command, GroupOp},
    key_summary::value_excerpt,
};

/// How many entries from the end of the log we summarise.
const ENTRIES_MAX: u64 = 12;

/// We don't decode entries larger than this, because doing so would block the replica.
const ENTRY_BYTES_MAX: usize = 16 << 10;

/// Summarises a message, leaving its time and delivery outcome unset. Returns `None` for repairs.
#[must_use]
pub fn of_message(message: &RaftMessage) -> Option<SentMessage> {
    let RaftMessage { group, from, to, term, message_id, .. } = *message;
    let head = SentMessage { group, from, to, term, message_id, ..SentMessage::default() };
    let summary = |kind: MessageKind, index: u64| SentMessage { kind: kind.into(), index, ..head };
    Some(match message.body.as_ref()? {
        Body::VoteRequest(request) if request.pre => summary(MessageKind::PreVoteRequest, request.last_index),
        Body::VoteRequest(request) => summary(MessageKind::VoteRequest, request.last_index),
        Body::VoteReply(vote) => SentMessage {
            term: vote.asked_term,
            refusal: vote.refusal,
            refused_for: vote.refused_for,
            ..summary(if vote.pre { MessageKind::PreVote } else { MessageKind::Vote }, 0)
        },
        Body::AppendRequest(append) => SentMessage {
            entries: u32::try_from(append.entries.len()).unwrap_or(u32::MAX),
            log_term: append.prev_term,
            ..summary(MessageKind::Append, append.entries.last().map_or(append.prev_index, |entry| entry.index))
        },
        Body::AppendReply(reply) => match reply.outcome.as_ref()? {
            Outcome::MatchIndex(index) => summary(MessageKind::AppendAccepted, *index),
            Outcome::Rejected(rejection) => SentMessage {
                hint: rejection.hint_index,
                log_term: rejection.hint_term,
                ..summary(MessageKind::AppendRejected, rejection.prev_index)
            },
        },
        Body::HeartbeatRequest(heartbeat) => summary(MessageKind::Heartbeat, heartbeat.commit),
        Body::HeartbeatReply(_) => summary(MessageKind::HeartbeatReply, 0),
        Body::TimeoutNow(_) => summary(MessageKind::TimeoutNow, 0),
        Body::SnapshotOffer(offer) => summary(MessageKind::Snapshot, offer.index),
        Body::SnapshotChunk(chunk) => SentMessage { has_content: true, ..summary(MessageKind::Snapshot, chunk.index) },
        Body::SnapshotWanted(wanted) => summary(MessageKind::SnapshotWanted, wanted.index),
    })
}

/// Summarises the last entries of a log, oldest first. `with_x` adds the values that they put into the key `x`.
#[must_use]
pub fn of_last_entries(raft: &Raft, with_x: bool) -> Vec<EntrySummary> {
    let (last, _) = raft.log().last();
    let first = Index(last.0.saturating_sub(ENTRIES_MAX) + 1);
    raft.log().range(first, last).iter().filter_map(|entry| of_entry(raft, entry, with_x)).collect()
}

/// Summarises an entry, or returns `None` if it is too large or cannot be decoded. If its calls have different
/// purposes, we take the one that sorts first.
fn of_entry(raft: &Raft, entry: &Entry, with_x: bool) -> Option<EntrySummary> {
    let summary = |purpose: EntryPurpose| EntrySummary {
        index: entry.index.0,
        term: entry.term.0,
        purpose: purpose.into(),
        ..EntrySummary::default()
    };
    Some(match &entry.kind {
        EntryKind::Noop => summary(EntryPurpose::NewLeader),
        EntryKind::Membership(after) => {
            let before = raft.log().membership_at(Index(entry.index.0 - 1));
            EntrySummary { members: of_members(before, after).map(Box::new), ..summary(EntryPurpose::Membership) }
        }
        EntryKind::Command(bytes) if bytes.len() > ENTRY_BYTES_MAX => return None,
        EntryKind::Command(bytes) => {
            let calls = Command::decode(bytes).ok()?.calls;
            let purpose = calls.iter().map(|call| purpose_of_op(&call.op)).min()?;
            let x = if with_x { calls.iter().rev().find_map(|call| written_x(&call.op)) } else { None };
            let settled = Vec::from_iter(calls.iter().flat_map(|call| settled_jobs(&call.op)));
            let job = if let [job] = settled[..] { Some(job) } else { None };
            EntrySummary { x, job, ..summary(purpose) }
        }
    })
}

/// Returns the step by which one membership follows another, or `None` if both have the same voters and learners.
fn of_members(before: &Membership, after: &Membership) -> Option<MembersChange> {
    let learners = |membership: &Membership| BTreeSet::from_iter(membership.learners.keys().copied());
    let change = |step: MembersStep, old: &BTreeSet<NodeId>, new: &BTreeSet<NodeId>| MembersChange {
        step: step.into(),
        joining: new.difference(old).map(|node| node.0).collect(),
        leaving: old.difference(new).map(|node| node.0).collect(),
        old_voters: old.len() as u32,
        new_voters: new.len() as u32,
    };
    match (before.is_joint(), after.is_joint()) {
        (false, true) => Some(change(MembersStep::Joint, &after.outgoing, &after.voters)),
        (true, false) => Some(change(MembersStep::New, &before.outgoing, &after.voters)),
        _ if learners(before) == learners(after) => None,
        _ => {
            let voters = after.voters.len() as u32;
            let change = change(MembersStep::Learner, &learners(before), &learners(after));
            Some(MembersChange { old_voters: voters, new_voters: voters, ..change })
        }
    }
}

fn settled_jobs(op: &GroupOp) -> Vec<u64> {
    match op {
        GroupOp::Jobs(raftdeck_jobs::Op::Ack(acks)) => acks.acks.iter().map(|ack| ack.job.0).collect(),
        GroupOp::Jobs(raftdeck_jobs::Op::Fail(all)) => all.failures.iter().map(|failure| failure.job.0).collect(),
        _ => Vec::new(),
    }
}

/// Returns the start of the value, if the operation is a plain put of the key `x`.
fn written_x(op: &GroupOp) -> Option<String> {
    let GroupOp::Keys(op) = op else { return None };
    match op.split().1 {
        KeysOp::Do(Action::Put(put)) if put.key == REGISTER_KEY && !put.keeps_value => Some(value_excerpt(&put.value)),
        _ => None,
    }
}

fn purpose_of_op(op: &GroupOp) -> EntryPurpose {
    use raftdeck_jobs::Op as Jobs;
    match op {
        GroupOp::Jobs(op) if op.new_jobs().next().is_some() => EntryPurpose::Submit,
        GroupOp::Jobs(Jobs::Ack(_)) => EntryPurpose::Complete,
        GroupOp::Jobs(Jobs::Fail(_)) => EntryPurpose::Fail,
        GroupOp::Jobs(Jobs::Claim(_)) => EntryPurpose::Claim,
        GroupOp::Jobs(Jobs::Heartbeat(_)) => EntryPurpose::Renew,
        GroupOp::Jobs(Jobs::OpenSession(_) | Jobs::JoinSession(_)) => EntryPurpose::Session,
        GroupOp::Jobs(Jobs::Register(_)) => EntryPurpose::Worker,
        GroupOp::Jobs(Jobs::Tick) => EntryPurpose::Time,
        GroupOp::Keys(_) => EntryPurpose::Keys,
        GroupOp::Record(_) => EntryPurpose::Audit,
        _ => EntryPurpose::Other,
    }
}
