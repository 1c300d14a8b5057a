//! Converts the core's messages to and from the wire types.
//!
//! Incoming messages are validated here, once. An invalid message is an error, and is never filled in with defaults.

use bytes::Bytes;
use raftdeck_raft::{
    Append, Body, Chunk, Entry, EntryKind, Envelope, Flushed, GroupId, Index, LogStart, NodeId, Origin, ReadRound,
    Rejection, SnapshotId, SnapshotMeta, StateHash, StorageId, Term, Testimony, VoteRefusal,
};
use raftdeck_shared::wire::{self, append_reply::Outcome, raft_message};

use super::membership;

#[must_use]
pub fn encode(group: GroupId, envelope: Envelope) -> wire::RaftMessage {
    // The storage id is omitted, because it was sent once at the start of the stream.
    let Envelope { id, from, storage: _, to, origin, term, witnessed, body } = envelope;
    let Origin { generation, id: origin } = origin;
    let head = wire::RaftMessage {
        group: group.0,
        from: from.0,
        to: to.0,
        term: term.0,
        message_id: id,
        origin,
        generation,
        witnessed: witnessed.map(|flushed| flushed_to_wire((to, flushed))),
        body: None,
        repair: Bytes::new(),
    };
    let body = match body {
        Body::RequestVote { pre, transfer, last: (index, term) } => {
            let last_index = index.0;
            let last_term = term.0;
            raft_message::Body::VoteRequest(wire::VoteRequest { pre, last_index, last_term, transfer })
        }
        Body::Vote { pre, asked, refused } => {
            let (refusal, refused_for) = refusal_to_wire(refused);
            let granted = refused.is_none();
            let refusal = refusal.into();
            raft_message::Body::VoteReply(wire::VoteReply { pre, granted, refusal, asked_term: asked.0, refused_for })
        }
        Body::Append(Append { prev: (prev, prev_term), entries, commit }) => {
            raft_message::Body::AppendRequest(wire::AppendRequest {
                prev_index: prev.0,
                prev_term: prev_term.0,
                entries: entries.into_iter().map(entry_to_wire).collect(),
                commit: commit.0,
            })
        }
        Body::Appended { index, damaged } => append_reply(Outcome::MatchIndex(index.0), damaged),
        Body::Rejected(Rejection { prev, hint: (hint, hint_term), damaged, wants_snapshot }) => {
            let prev_index = prev.0;
            let hint_index = hint.0;
            let hint_term = hint_term.0;
            let wanted = wants_snapshot.unwrap_or_default().0;
            let rejection = wire::AppendRejection { prev_index, hint_index, hint_term, wants_snapshot: wanted };
            append_reply(Outcome::Rejected(rejection), damaged)
        }
        Body::Heartbeat { commit, read, state, testimony: Testimony { voters, resync_index } } => {
            let state = state.map(state_to_wire);
            raft_message::Body::HeartbeatRequest(wire::HeartbeatRequest {
                commit: commit.0,
                read: read.0,
                state,
                sent_us: 0,
                voters: voters.into_iter().map(flushed_to_wire).collect(),
                resync_index: resync_index.unwrap_or_default().0,
            })
        }
        Body::HeartbeatReply { read, damaged, state } => {
            let state = state.map(state_to_wire);
            raft_message::Body::HeartbeatReply(wire::HeartbeatReply { read: read.0, damaged, state, echo_us: 0 })
        }
        Body::Repair(repair) => return wire::RaftMessage { repair, ..head },
        Body::TimeoutNow => raft_message::Body::TimeoutNow(wire::TimeoutNow {}),
        Body::SnapshotOffer(meta) => {
            let SnapshotMeta { start, bytes, checksum } = *meta;
            raft_message::Body::SnapshotOffer(wire::SnapshotOffer {
                index: start.index.0,
                term: start.term.0,
                membership: Some(membership::to_wire(&start.membership)),
                bytes,
                checksum: checksum_to_wire(checksum),
            })
        }
        Body::SnapshotWanted { id, offset, chunks_ahead } => {
            let index = id.index.0;
            let checksum = checksum_to_wire(id.checksum);
            raft_message::Body::SnapshotWanted(wire::SnapshotWanted { index, checksum, offset, chunks_ahead })
        }
        Body::SnapshotChunk(Chunk { id, offset, bytes, checksum: crc }) => {
            let index = id.index.0;
            let checksum = checksum_to_wire(id.checksum);
            raft_message::Body::SnapshotChunk(wire::SnapshotChunk { index, checksum, offset, data: bytes, crc })
        }
    };
    wire::RaftMessage { body: Some(body), ..head }
}

fn append_reply(outcome: Outcome, damaged: bool) -> raft_message::Body {
    raft_message::Body::AppendReply(wire::AppendReply { damaged, outcome: Some(outcome) })
}

fn state_to_wire(state: StateHash) -> wire::StateHash {
    let StateHash { index, hash, release, is_common: common } = state;
    wire::StateHash { index: index.0, hash, release, common }
}

fn state_from_wire(state: wire::StateHash) -> StateHash {
    let wire::StateHash { index, hash, release, common: is_common } = state;
    StateHash { index: Index(index), hash, release, is_common }
}

fn flushed_to_wire((node, Flushed { storage, term, index }): (NodeId, Flushed)) -> wire::Flushed {
    let storage_high = (storage.0 >> u64::BITS) as u64;
    let storage_low = storage.0 as u64;
    wire::Flushed { node: node.0, storage_high, storage_low, term: term.0, index: index.0 }
}

fn flushed_from_wire(flushed: wire::Flushed) -> (NodeId, Flushed) {
    let wire::Flushed { node, storage_high, storage_low, term, index } = flushed;
    let storage = StorageId((u128::from(storage_high) << u64::BITS) | u128::from(storage_low));
    (NodeId(node), Flushed { storage, term: Term(term), index: Index(index) })
}

fn checksum_to_wire(checksum: u128) -> Bytes {
    Bytes::copy_from_slice(&checksum.to_le_bytes())
}

fn snapshot_id(index: u64, checksum: &Bytes) -> Result<SnapshotId, &'static str> {
    let checksum = checksum[..].try_into().map_err(|_| "expected a snapshot checksum of 16 bytes")?;
    Ok(SnapshotId { index: Index(index), checksum: u128::from_le_bytes(checksum) })
}

#[must_use]
pub fn entry_to_wire(entry: Entry) -> wire::LogEntry {
    let (kind, payload, membership) = match entry.kind {
        EntryKind::Noop => (wire::EntryKind::Noop, Bytes::new(), None),
        EntryKind::Command(payload) => (wire::EntryKind::Command, payload, None),
        EntryKind::Membership(m) => (wire::EntryKind::Membership, Bytes::new(), Some(membership::to_wire(&m))),
    };
    wire::LogEntry { index: entry.index.0, term: entry.term.0, kind: kind.into(), payload, membership }
}

/// Converts a vote refusal. Also returns the node in whose favour the vote was refused, or 0.
#[must_use]
pub fn refusal_to_wire(refused: Option<VoteRefusal>) -> (wire::VoteRefusal, u64) {
    match refused {
        None => (wire::VoteRefusal::None, 0),
        Some(VoteRefusal::StaleTerm) => (wire::VoteRefusal::StaleTerm, 0),
        Some(VoteRefusal::AlreadyVoted(other)) => (wire::VoteRefusal::AlreadyVoted, other.0),
        Some(VoteRefusal::LogBehind) => (wire::VoteRefusal::LogBehind, 0),
        Some(VoteRefusal::LeaderAlive(leader)) => (wire::VoteRefusal::LeaderAlive, leader.0),
        Some(VoteRefusal::Damaged) => (wire::VoteRefusal::Damaged, 0),
    }
}

/// Converts a message from the wire. `storage` is the sender's storage id.
///
/// # Errors
/// The message is invalid.
pub fn decode(message: wire::RaftMessage, storage: StorageId) -> Result<(GroupId, Envelope), &'static str> {
    let body = match message.body {
        Some(body) => body_from_wire(body, message.term)?,
        None if message.repair.is_empty() => return Err("a message without a body"),
        None => Body::Repair(message.repair),
    };
    let envelope = Envelope {
        id: message.message_id,
        from: NodeId(message.from),
        storage,
        to: NodeId(message.to),
        origin: Origin { generation: message.generation, id: message.origin },
        term: Term(message.term),
        witnessed: message.witnessed.map(|flushed| flushed_from_wire(flushed).1),
        body,
    };
    Ok((GroupId(message.group), envelope))
}

/// Validates and converts a message body. `term` is the sender's term.
fn body_from_wire(body: raft_message::Body, term: u64) -> Result<Body, &'static str> {
    let body = match body {
        raft_message::Body::VoteRequest(r) => {
            Body::RequestVote { pre: r.pre, transfer: r.transfer, last: (Index(r.last_index), Term(r.last_term)) }
        }
        raft_message::Body::VoteReply(r) => {
            let refused = refusal_from_wire(r.refusal(), NodeId(r.refused_for));
            if refused.is_none() != r.granted {
                return Err("a vote that is both granted and refused, or neither");
            }
            Body::Vote { pre: r.pre, asked: Term(r.asked_term), refused }
        }
        raft_message::Body::AppendRequest(r) => {
            // The entries must follow `prev_index` without gaps. Their terms must never decrease, or exceed the
            // sender's.
            let end = r.prev_index.checked_add(1 + r.entries.len() as u64);
            let end = end.ok_or("the entry indexes of an append overflow")?;
            let mut entries = Vec::with_capacity(r.entries.len());
            for (expected_index, entry) in (r.prev_index + 1..end).zip(r.entries) {
                if entry.index != expected_index {
                    return Err("an append with a gap");
                }
                entries.push(entry_from_wire(entry)?);
            }
            let terms = std::iter::once(r.prev_term).chain(entries.iter().map(|e| e.term.0));
            if !terms.is_sorted() || entries.last().is_some_and(|e| e.term.0 > term) {
                return Err("an append whose entry terms decrease, or exceed the sender's term");
            }
            let prev = (Index(r.prev_index), Term(r.prev_term));
            Body::Append(Append { prev, entries, commit: Index(r.commit) })
        }
        raft_message::Body::AppendReply(r) => match r.outcome.ok_or("an append reply without an outcome")? {
            Outcome::MatchIndex(index) => Body::Appended { index: Index(index), damaged: r.damaged },
            Outcome::Rejected(rejection) => Body::Rejected(Rejection {
                prev: Index(rejection.prev_index),
                hint: (Index(rejection.hint_index), Term(rejection.hint_term)),
                damaged: r.damaged,
                wants_snapshot: (rejection.wants_snapshot > 0).then_some(Index(rejection.wants_snapshot)),
            }),
        },
        raft_message::Body::HeartbeatRequest(r) => {
            let state = r.state.map(state_from_wire);
            let voters = r.voters.into_iter().map(flushed_from_wire).collect();
            let resync_index = (r.resync_index > 0).then_some(Index(r.resync_index));
            let testimony = Testimony { voters, resync_index };
            Body::Heartbeat { commit: Index(r.commit), read: ReadRound(r.read), state, testimony }
        }
        raft_message::Body::HeartbeatReply(r) => {
            let state = r.state.map(state_from_wire);
            Body::HeartbeatReply { read: ReadRound(r.read), damaged: r.damaged, state }
        }
        raft_message::Body::TimeoutNow(wire::TimeoutNow {}) => Body::TimeoutNow,
        raft_message::Body::SnapshotOffer(r) => {
            let id = snapshot_id(r.index, &r.checksum)?;
            let membership = membership::from_wire(&r.membership.ok_or("a snapshot without a membership")?)?;
            if r.term > term {
                return Err("a snapshot whose term exceeds the sender's term");
            }
            let start = LogStart { index: id.index, term: Term(r.term), membership };
            Body::SnapshotOffer(Box::new(SnapshotMeta { start, bytes: r.bytes, checksum: id.checksum }))
        }
        raft_message::Body::SnapshotWanted(r) => Body::SnapshotWanted {
            id: snapshot_id(r.index, &r.checksum)?,
            offset: r.offset,
            chunks_ahead: r.chunks_ahead,
        },
        raft_message::Body::SnapshotChunk(r) => {
            let id = snapshot_id(r.index, &r.checksum)?;
            Body::SnapshotChunk(Chunk { id, offset: r.offset, bytes: r.data, checksum: r.crc })
        }
    };
    Ok(body)
}

/// Converts a log entry from the wire.
///
/// # Errors
/// The entry is malformed.
pub fn entry_from_wire(entry: wire::LogEntry) -> Result<Entry, &'static str> {
    let kind = match entry.kind() {
        wire::EntryKind::Noop => EntryKind::Noop,
        wire::EntryKind::Command => EntryKind::Command(entry.payload),
        wire::EntryKind::Membership => {
            let membership = entry.membership.as_ref().ok_or("a membership entry without a membership")?;
            EntryKind::Membership(Box::new(membership::from_wire(membership)?))
        }
        wire::EntryKind::Unspecified => return Err("an entry of unknown kind"),
    };
    Ok(Entry { index: Index(entry.index), term: Term(entry.term), kind })
}

fn refusal_from_wire(refusal: wire::VoteRefusal, refused_for: NodeId) -> Option<VoteRefusal> {
    match refusal {
        wire::VoteRefusal::None => None,
        wire::VoteRefusal::StaleTerm => Some(VoteRefusal::StaleTerm),
        wire::VoteRefusal::AlreadyVoted => Some(VoteRefusal::AlreadyVoted(refused_for)),
        wire::VoteRefusal::LogBehind => Some(VoteRefusal::LogBehind),
        wire::VoteRefusal::LeaderAlive => Some(VoteRefusal::LeaderAlive(refused_for)),
        wire::VoteRefusal::Damaged => Some(VoteRefusal::Damaged),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_decoded_message_equals_the_encoded_one() {
        let entries = vec![
            Entry { index: Index(8), term: Term(2), kind: EntryKind::Noop },
            Entry { index: Index(9), term: Term(3), kind: EntryKind::Command(Bytes::from_static(b"x")) },
            Entry { index: Index(10), term: Term(3), kind: EntryKind::Membership(Box::new(membership::tests::some())) },
        ];
        let id = SnapshotId { index: Index(7), checksum: 1 << 100 };
        let start = LogStart { index: Index(7), term: Term(2), membership: membership::tests::some() };
        let last = (Index(7), Term(2));
        let refusals = [
            None,
            Some(VoteRefusal::StaleTerm),
            Some(VoteRefusal::AlreadyVoted(NodeId(3))),
            Some(VoteRefusal::LogBehind),
            Some(VoteRefusal::LeaderAlive(NodeId(2))),
            Some(VoteRefusal::Damaged),
        ];
        let votes = refusals.map(|refused| Body::Vote { pre: true, asked: Term(4), refused });
        let state = Some(StateHash { index: Index(5), hash: 1 << 60, release: 2, is_common: true });
        let flushed = Flushed { storage: StorageId((3 << 100) + 4), term: Term(2), index: Index(5) };
        let testimony = Testimony { voters: vec![(NodeId(3), flushed)], resync_index: Some(Index(6)) };
        let others = [
            Body::RequestVote { pre: false, transfer: true, last },
            Body::Append(Append { prev: last, entries, commit: Index(6) }),
            Body::Append(Append { prev: (Index(0), Term(0)), entries: vec![], commit: Index(0) }),
            Body::Appended { index: Index(9), damaged: true },
            Body::Rejected(Rejection { prev: Index(9), hint: last, damaged: true, wants_snapshot: Some(Index(3)) }),
            Body::Heartbeat { commit: Index(5), read: ReadRound(4), state, testimony },
            Body::HeartbeatReply { read: ReadRound(4), damaged: true, state },
            Body::TimeoutNow,
            Body::Repair(Bytes::from_static(b"x")),
            Body::SnapshotOffer(Box::new(SnapshotMeta { start, bytes: 99, checksum: 5 })),
            Body::SnapshotWanted { id, offset: 77, chunks_ahead: 8 },
            Body::SnapshotChunk(Chunk { id, offset: 77, bytes: Bytes::from_static(b"chunk"), checksum: 9 }),
        ];
        for body in votes.into_iter().chain(others) {
            let (from, storage, to) = (NodeId(1), StorageId(7), NodeId(2));
            let envelope = Envelope {
                id: 11,
                origin: Origin { generation: 2, id: 7 },
                from,
                storage,
                to,
                term: Term(3),
                witnessed: Some(flushed),
                body,
            };
            assert_eq!(decode(encode(GroupId(1), envelope.clone()), storage), Ok((GroupId(1), envelope)));
        }
    }

    #[test]
    fn an_invalid_message_is_refused() {
        let message = |body| wire::RaftMessage { term: 2, body, ..Default::default() };
        let append_after = |prev_index, entries: Vec<(u64, u64)>| {
            let entries = entries.into_iter().map(|(index, term)| wire::LogEntry {
                index,
                term,
                kind: wire::EntryKind::Noop.into(),
                ..Default::default()
            });
            let request = wire::AppendRequest { prev_index, prev_term: 1, entries: entries.collect(), commit: 0 };
            decode(message(Some(raft_message::Body::AppendRequest(request))), StorageId(1))
        };
        let append = |entries| append_after(1, entries);
        assert!(append(vec![(2, 1), (3, 2)]).is_ok());
        assert!(append(vec![(3, 1)]).is_err(), "a gap");
        assert!(append(vec![(2, 2), (3, 1)]).is_err(), "falling terms");
        assert!(append(vec![(2, 3)]).is_err(), "a term above the leader's");
        assert!(append_after(u64::MAX, vec![(0, 1)]).is_err(), "after the last index there is");
        assert!(decode(message(None), StorageId(1)).is_err());
    }
}
