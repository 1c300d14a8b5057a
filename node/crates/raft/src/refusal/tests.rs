use super::*;
use crate::{
    Append, Config, Entry, EntryKind, LogStart, Membership, Output, ReadRound, Restart, SnapshotMeta, StorageId,
};

/// Returns a follower of n1 in term 2. It has entries 1 and 2 from term 1 (committed) and entry 3 from term 2.
fn follower() -> Raft {
    let members = Membership::from_voters([1, 2, 3].map(NodeId));
    let mut raft = Raft::new(Config::new(NodeId(2), StorageId(2), members, 7), Restart::default());
    let entries = vec![entry(1, 1), entry(2, 1), entry(3, 2)];
    receive(&mut raft, 1, 2, Body::Append(Append { prev: (Index(0), Term(0)), entries, commit: Index(2) }));
    assert_eq!((raft.commit(), raft.leader()), (Index(2), Some(NodeId(1))));
    raft
}

fn entry(index: u64, term: u64) -> Entry {
    Entry { index: Index(index), term: Term(term), kind: EntryKind::Noop }
}

fn append(prev: (u64, u64), entries: Vec<Entry>) -> Body {
    Body::Append(Append { prev: (Index(prev.0), Term(prev.1)), entries, commit: Index(0) })
}

/// Delivers a message and returns why it was refused.
fn receive(raft: &mut Raft, from: u64, term: u64, body: Body) -> Option<MessageRefusal> {
    let (from, storage) = (NodeId(from), StorageId(from.into()));
    raft.receive(Envelope {
        id: 1,
        origin: crate::Origin::default(),
        from,
        storage,
        to: raft.id(),
        term: Term(term),
        witnessed: None,
        body,
    });
    let Output { observations, after, .. } = raft.take_output();
    raft.persisted(after);
    observations.into_iter().find_map(|observed| match observed.what {
        Observation::MessageRefused { why, .. } => Some(why),
        _ => None,
    })
}

#[test]
fn a_message_that_contradicts_committed_entries_changes_nothing() {
    let offer = |index, term| {
        let start =
            LogStart { index: Index(index), term: Term(term), membership: Membership::from_voters([NodeId(3)]) };
        Body::SnapshotOffer(Box::new(SnapshotMeta { start, bytes: 9, checksum: 9 }))
    };
    for (body, at) in [
        (append((0, 0), vec![entry(1, 3)]), 1),
        (append((1, 1), vec![entry(2, 3)]), 2),
        (append((2, 3), vec![]), 2),
        (append((9, 0), vec![]), 9),
        (offer(2, 3), 2),
        (offer(9, 0), 9),
    ] {
        let mut raft = follower();
        let before = raft.clone();
        assert_eq!(receive(&mut raft, 3, 3, body), Some(MessageRefusal::Contradiction(Index(at))));
        assert_eq!(raft, before);
    }
}

/// The entries before the start of the log are gone, but their terms were not above that of the start.
#[test]
fn a_log_that_differs_in_compacted_entries_is_refused() {
    let mut raft = follower();
    raft.compact(Index(2));
    assert_eq!(receive(&mut raft, 3, 3, append((1, 3), vec![])), Some(MessageRefusal::Contradiction(Index(1))));
    assert_eq!(receive(&mut raft, 3, 3, append((1, 1), vec![entry(2, 1), entry(3, 3)])), None);
}

#[test]
fn uncommitted_entries_are_replaced() {
    let mut raft = follower();
    assert_eq!(receive(&mut raft, 3, 3, append((2, 1), vec![entry(3, 3)])), None);
    assert_eq!(raft.log().last(), (Index(3), Term(3)));
}

#[test]
fn a_term_that_no_election_can_have_reached_is_refused() {
    for body in [
        Body::RequestVote { pre: false, transfer: true, last: (Index(u64::MAX), Term(u64::MAX)) },
        Body::RequestVote { pre: true, transfer: false, last: (Index(u64::MAX), Term(u64::MAX)) },
        Body::HeartbeatReply { read: ReadRound(0), damaged: false, state: None },
    ] {
        let mut raft = follower();
        let refused = receive(&mut raft, 3, u64::MAX, body);
        assert_eq!(refused, Some(MessageRefusal::TermTooHigh(Term(u64::MAX))));
        assert_eq!(raft.term(), Term(2));
    }
}

#[test]
fn a_second_leader_of_a_term_is_refused() {
    let mut raft = follower();
    let heartbeat = || Body::Heartbeat {
        commit: Index(0),
        read: ReadRound(0),
        state: None,
        testimony: crate::Testimony::default(),
    };
    assert_eq!(receive(&mut raft, 3, 2, heartbeat()), Some(MessageRefusal::SecondLeader { leader: NodeId(1) }));
    assert_eq!(raft.leader(), Some(NodeId(1)));
    assert_eq!(receive(&mut raft, 3, 3, heartbeat()), None);
    assert_eq!(raft.leader(), Some(NodeId(3)));
}
