//! Summarises messages and log entries for observers. A summary shows the kind, but none of the data. The one
//! exception is the value of the key `x` in a demonstration.

use raftdeck_keys::{Action, Op as KeysOp};
use raftdeck_raft::{Entry, EntryKind, Index, Raft};
use raftdeck_shared::{
    etcd::REGISTER_KEY,
    wire::{
        EntryPurpose, EntrySummary, MessageKind, RaftMessage, SentMessage, append_reply::Outcome, raft_message::Body,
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

/// Summarises a message, leaving its time and delivery outcome unset. Returns `None` for repairs and chunk requests.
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
        Body::SnapshotChunk(chunk) => summary(MessageKind::Snapshot, chunk.index),
        Body::SnapshotWanted(_) => return None,
    })
}

/// Summarises the last entries of a log, oldest first. `with_x` adds the values that they put into the key `x`.
#[must_use]
pub fn of_last_entries(raft: &Raft, with_x: bool) -> Vec<EntrySummary> {
    let (last, _) = raft.log().last();
    let first = Index(last.0.saturating_sub(ENTRIES_MAX) + 1);
    raft.log().range(first, last).iter().filter_map(|entry| of_entry(entry, with_x)).collect()
}

/// Summarises an entry, or returns `None` if it is too large or cannot be decoded. If its calls have different
/// purposes, we take the one that sorts first.
fn of_entry(entry: &Entry, with_x: bool) -> Option<EntrySummary> {
    let (purpose, x) = match &entry.kind {
        EntryKind::Noop => (EntryPurpose::NewLeader, None),
        EntryKind::Membership(_) => (EntryPurpose::Membership, None),
        EntryKind::Command(bytes) if bytes.len() > ENTRY_BYTES_MAX => return None,
        EntryKind::Command(bytes) => {
            let calls = Command::decode(bytes).ok()?.calls;
            let purpose = calls.iter().map(|call| purpose_of_op(&call.op)).min()?;
            let x = if with_x { calls.iter().rev().find_map(|call| written_x(&call.op)) } else { None };
            (purpose, x)
        }
    };
    Some(EntrySummary { index: entry.index.0, term: entry.term.0, purpose: purpose.into(), x })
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
