//! Benchmarks the Raft core and message encoding, without a disk.

use std::{hint::black_box, time::Duration};

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use raftdeck_raft::{
    Append, Body, Config, Entry, EntryKind, Envelope, GroupId, Index, Membership, NodeId, Raft, Restart, RoleKind,
    StorageId, Term,
};
use raftdeck_replica::codec::message;
use raftdeck_shared::wire::RaftMessage;

use crate::turns::{Work, timed};

const STEPS: u32 = 500;

fn payload() -> Bytes {
    vec![7; 200].into()
}

/// A leader proposes a command, a follower appends it, and both commit it.
pub(crate) struct Step {
    leader: Raft,
    follower: Raft,
}

impl Step {
    pub(crate) fn new() -> Step {
        let raft = |id: u64| {
            let members = Membership::from_voters([NodeId(1), NodeId(2)]);
            Raft::new(Config::new(NodeId(id), StorageId(id.into()), members, id), Restart::default())
        };
        let mut step = Step { leader: raft(1), follower: raft(2) };
        while step.leader.role() != RoleKind::Leader {
            step.leader.tick();
            settle(&mut step.leader, &mut step.follower);
        }
        step
    }
}

/// Exchanges messages between the two nodes until neither has any output. Writes become durable instantly.
fn settle(one: &mut Raft, other: &mut Raft) {
    let mut is_done = false;
    while !is_done {
        is_done = !execute(one, other);
        is_done &= !execute(other, one);
    }
}

fn execute(from: &mut Raft, to: &mut Raft) -> bool {
    let output = from.take_output();
    black_box(&output.committed);
    let had_output = output.write.is_some() || !output.send_now.is_empty() || !output.send_durable.is_empty();
    if let Some(write) = &output.write {
        from.persisted(write.seq);
    }
    output.send_now.into_iter().chain(output.send_durable).for_each(|envelope| to.receive(envelope));
    had_output
}

impl Work for Step {
    fn run(&mut self) -> (u32, Duration) {
        let (mut leader, mut follower) = (self.leader.clone(), self.follower.clone());
        let commit = leader.commit();
        let took = timed(STEPS, || {
            for _ in 0..STEPS {
                leader.propose(vec![payload()]).expect("the node leads");
                settle(&mut leader, &mut follower);
            }
        });
        assert_eq!(leader.commit().0 - commit.0, u64::from(STEPS), "some commands were not committed");
        took
    }
}

/// Encodes and decodes an append of 64 entries of 200 bytes.
pub(crate) struct Frame(Envelope);

impl Frame {
    pub(crate) fn new() -> Frame {
        let entry = |index| Entry { index: Index(index), term: Term(2), kind: EntryKind::Command(payload()) };
        let append = Append { prev: (Index(9), Term(2)), entries: (10..74).map(entry).collect(), commit: Index(9) };
        let (from, storage, to) = (NodeId(1), StorageId(1), NodeId(2));
        Frame(Envelope {
            id: 1,
            origin: raftdeck_raft::Origin::default(),
            from,
            storage,
            to,
            term: Term(2),
            witnessed: None,
            body: Body::Append(append),
        })
    }
}

impl Work for Frame {
    fn run(&mut self) -> (u32, Duration) {
        let mut back = None;
        let took = timed(STEPS, || {
            for _ in 0..STEPS {
                let mut bytes = BytesMut::new();
                message::encode(GroupId::FIRST, self.0.clone()).encode(&mut bytes).expect("a buffer grows");
                let message = RaftMessage::decode(black_box(bytes.freeze())).expect("an encoded message is valid");
                back = Some(message::decode(message, self.0.storage));
            }
        });
        assert_eq!(back, Some(Ok((GroupId::FIRST, self.0.clone()))));
        took
    }
}
