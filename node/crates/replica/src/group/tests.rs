//! Tests of replicas without a scheduler.

use std::collections::VecDeque;

use raftdeck_jobs::{Claim, NewJob, Op, Reply, Submit};
use raftdeck_raft::{
    Body, Config, Entry, EntryKind, Envelope, GroupId, HardState, Index, Membership, NodeId, Restart, RoleKind,
    StorageId, Term, WriteSeq,
};
use raftdeck_shared::wire::DiskSpace;
use raftdeck_state_machine::{LogFormat, SessionCall};
use raftdeck_types::{LogTime, Millis, ReplicaTime, Stamp};

use super::{
    Call, Command, Effects, Input, LogCompaction, LogHold, Machine, Prediction, Refused, Replica, Support, Ticket,
};

fn submit(handler: &str) -> Call {
    Call::of(Op::Submit(Submit::of(vec![NewJob { handler: handler.into(), ..NewJob::default() }])))
}

fn claim(handler: &str) -> Call {
    let handlers = vec![handler.into()];
    Call::of(Op::Claim(Claim {
        worker: "w".into(),
        queues: Vec::new(),
        handlers,
        max_jobs: 1,
        lease_ms: Millis(60_000),
        round_robin: false,
        terms: Default::default(),
    }))
}

/// A group with one node, whose writes complete at once.
struct Group(Replica);

impl Group {
    fn new() -> Group {
        let config = Config::new(NodeId(1), StorageId(1), Membership::from_voters([NodeId(1)]), 1);
        let machine = Machine::new();
        let mut group =
            Group(Replica::new(GroupId::FIRST, config, Restart::default(), machine, LogCompaction::default()));
        while group.0.raft().role() != RoleKind::Leader {
            let _ = group.handle(Input::Tick);
        }
        group
    }

    /// Handles an input and everything that follows from it.
    fn handle(&mut self, input: Input) -> Effects {
        let mut all = Effects::default();
        let mut inputs = vec![input];
        while !inputs.is_empty() || self.0.can_wake() {
            let Effects { write, replies, events, .. } = self.0.handle(ReplicaTime::ZERO, inputs.drain(..));
            inputs.extend(write.map(|write| Input::Persisted(write.seq)));
            all.replies.extend(replies);
            all.events.extend(events);
        }
        all
    }

    fn ask(&mut self, ticket: u64, call: Call) -> Result<Reply, Refused> {
        let effects = self.handle(Input::Request(Ticket(ticket), call));
        let [(_, reply)] = &effects.replies[..] else { panic!("{effects:?}") };
        reply.clone().map(|applied| applied.of_jobs().reply)
    }
}

/// Three nodes whose writes complete at once, and whose messages take a tick.
#[derive(Default)]
struct Nodes {
    up: Vec<Replica>,
    sent: Vec<Envelope>,
    /// Nodes whose hashes have another format than those of the rest.
    old: Vec<NodeId>,
    compaction: LogCompaction,
}

impl Nodes {
    /// Adds a node whose log has an entry of each of these terms, all of them applied. Another number gives another state.
    fn start(&mut self, terms: &[u64], number: u64) {
        let id = self.up.len() as u64 + 1;
        let config = Config::new(NodeId(id), StorageId(id.into()), Membership::from_voters([1, 2, 3].map(NodeId)), id);
        let mut machine = Machine::with_id_offset(number);
        let entry =
            |(index, term): (u64, &u64)| Entry { index: Index(index), term: Term(*term), kind: EntryKind::Noop };
        let entries: Vec<Entry> = (1..).zip(terms).map(entry).collect();
        entries.iter().for_each(|entry| machine.apply_nothing(entry.index.0));
        let hard = HardState { term: Term(terms.last().copied().unwrap_or(0)), voted_for: None, damage: None };
        let found = Restart { hard, applied: Index(entries.len() as u64), entries, ..Restart::default() };
        self.up.push(Replica::new(GroupId::FIRST, config, found, machine, self.compaction));
    }

    /// Lets a tick pass, in which the leader gets some requests. Returns the node that finds its state wrong.
    fn tick(&mut self, requests: u64) -> Option<NodeId> {
        let mut arrived = std::mem::take(&mut self.sent);
        for message in &mut arrived {
            if self.old.contains(&message.from) != self.old.contains(&message.to)
                && let Body::Heartbeat { state: Some(state), .. } | Body::HeartbeatReply { state: Some(state), .. } =
                    &mut message.body
            {
                state.release = raftdeck_state_machine::digest(&"0.1.0");
            }
        }
        for replica in &mut self.up {
            let id = replica.raft().id();
            let messages = arrived.iter().filter(|message| message.to == id).cloned().map(Input::Message);
            let requests = if replica.raft().role() == RoleKind::Leader { requests } else { 0 };
            let requests = (0..requests).map(|ticket| Input::Request(Ticket(ticket), Call::of(Op::OPEN_SESSION)));
            let mut inputs: Vec<_> = messages.chain([Input::Tick]).chain(requests).collect();
            while !inputs.is_empty() {
                let Effects { write, send, diverged, .. } = replica.handle(ReplicaTime::ZERO, inputs.drain(..));
                if diverged.is_some() {
                    return Some(id);
                }
                self.sent.extend(send);
                inputs.extend(write.map(|write| Input::Persisted(write.seq)));
            }
        }
        None
    }

    /// The first node that finds its state wrong.
    fn wrong(&mut self, ticks: u64, requests: u64) -> Option<NodeId> {
        (0..ticks).find_map(|_| self.tick(requests))
    }
}

/// Three nodes with a short log. The disk of a follower takes `delay` ticks for a write.
struct Lagging {
    /// What the leader has written, for its archive.
    stored: Vec<raftdeck_raft::Entry>,
    nodes: Nodes,
    leader: usize,
    slow: usize,
    delay: usize,
    writes: VecDeque<Option<WriteSeq>>,
    persisted: [Index; 3],
}

impl Lagging {
    fn new(delay: usize, compaction: LogCompaction) -> Lagging {
        let mut nodes = Nodes { compaction, ..Nodes::default() };
        (0..3).for_each(|_| nodes.start(&[], 0));
        assert_eq!(nodes.wrong(200, 0), None);
        let leader = nodes.up.iter().position(|replica| replica.raft().role() == RoleKind::Leader).unwrap();
        Lagging {
            stored: Vec::new(),
            nodes,
            leader,
            slow: (leader + 1) % 3,
            delay,
            writes: VecDeque::new(),
            persisted: [Index(0); 3],
        }
    }

    /// The leader gets a request, and each node writes its state if it can.
    fn tick(&mut self) {
        let arrived = std::mem::take(&mut self.nodes.sent);
        for (place, replica) in self.nodes.up.iter_mut().enumerate() {
            let messages = arrived.iter().filter(|message| message.to == replica.raft().id()).cloned();
            let mut inputs = Vec::from_iter(messages.map(Input::Message).chain([Input::Tick]));
            inputs.extend((place == self.leader).then_some(Input::Request(Ticket(0), Call::of(Op::OPEN_SESSION))));
            if place == self.slow && self.writes.len() >= self.delay {
                inputs.extend(self.writes.pop_front().flatten().map(Input::Persisted));
            }
            if let Some((changes, start)) = replica.take_changes(self.persisted[place]) {
                replica.persisted(&changes);
                self.persisted[place] = start.index;
                inputs.push(Input::StatePersisted(start.index));
            }
            while !inputs.is_empty() {
                let Effects { write, send, send_archived, .. } = replica.handle(ReplicaTime::ZERO, inputs.drain(..));
                let log = replica.raft().log();
                if place == self.leader {
                    self.stored.extend_from_slice(log.range(Index(self.stored.len() as u64 + 1), log.last().0));
                }
                for (mut envelope, last) in send_archived {
                    let raftdeck_raft::Body::Append(append) = &mut envelope.body else { unreachable!() };
                    append.entries = self.stored[append.prev.0.0 as usize..last.0 as usize].to_vec();
                    self.nodes.sent.push(envelope);
                }
                self.nodes.sent.extend(send);
                if place == self.slow {
                    self.writes.push_back(write.map(|write| write.seq));
                } else {
                    inputs.extend(write.map(|write| Input::Persisted(write.seq)));
                }
            }
        }
    }

    /// Ticks in which the slow node is cut off.
    fn tick_without_slow(&mut self, ticks: usize) {
        let slow = self.nodes.up[self.slow].raft().id();
        for _ in 0..ticks {
            self.nodes.sent.retain(|message| message.to != slow && message.from != slow);
            self.tick();
        }
    }

    /// Three nodes whose leader has begun to make a snapshot, and the index that it will have.
    fn making_a_snapshot() -> (Lagging, Index) {
        let mut group = Lagging::new(0, LogCompaction::new(5, 500));
        group.tick_without_slow(100);
        (0..50).for_each(|_| group.tick());
        assert!(group.log(group.leader).start().index > group.log(group.slow).last().0);
        let index = group.persisted[group.leader];
        group.nodes.up[group.leader].keep_log(LogHold { after: Some(index), snapshot_bytes: 5_000, ..LogHold::NONE });
        (group, index)
    }

    fn archive(&self) -> &raftdeck_raft::Archive {
        self.log(self.leader).archive()
    }

    fn log(&self, place: usize) -> &raftdeck_raft::Log {
        self.nodes.up[place].raft().log()
    }
}

#[test]
fn a_follower_whose_disk_always_lags_writes_its_state() {
    let mut group = Lagging::new(5, LogCompaction::default().cold());
    (0..300).for_each(|_| group.tick());
    let (persisted, last) = (group.persisted[group.slow], group.log(group.slow).last().0);
    assert!(last.0 > 250 && persisted.0 + 30 > last.0, "the state is as of {persisted}, the log ends at {last}");
}

#[test]
fn the_archive_grows_for_a_follower_that_is_behind_while_memory_is_free() {
    let needs_snapshot = |delay, memory_bytes| {
        let mut group = Lagging::new(delay, LogCompaction::new(10_000, 500));
        group.nodes.up[group.leader].set_memory_limit(NodeId(group.leader as u64 + 1), memory_bytes);
        (0..300).any(|_| {
            group.tick();
            assert!(group.log(group.leader).bytes() < 3 * 500 && group.archive().bytes() < 8 * 500);
            group.log(group.leader).archive().after() > group.log(group.slow).durable()
        })
    };
    assert!(!needs_snapshot(30, 1 << 30));
    assert!(needs_snapshot(30, 0));
    assert!(needs_snapshot(1_000, 1 << 30), "a disk that has stopped is not waited for");
}

#[test]
fn the_log_stays_for_a_snapshot_that_is_being_made() {
    let (mut group, index) = Lagging::making_a_snapshot();
    (0..100).for_each(|_| group.tick());
    assert_eq!(group.archive().after(), index);
}

#[test]
fn a_follower_that_dies_during_its_snapshot_does_not_hold_the_log_for_ever() {
    let (mut group, index) = Lagging::making_a_snapshot();
    group.tick_without_slow(50);
    assert_eq!(group.archive().after(), index);
    group.tick_without_slow(1_000);
    assert_eq!(group.archive().bytes(), 0);
}

#[test]
fn a_follower_that_answers_and_never_stores_its_snapshot_costs_a_bounded_log_and_no_memory() {
    let (mut group, _) = Lagging::making_a_snapshot();
    for _ in 0..1_000 {
        group.tick();
        assert!(group.log(group.leader).bytes() < 3 * 500 && group.archive().bytes() < 500 + 2 * 5_000);
        let leader = &group.nodes.up[group.leader];
        assert_eq!(leader.memory_use().bytes, leader.machine().overhead_bytes(), "only the sessions count");
    }
}

#[test]
fn a_wrong_state_is_found_while_entries_arrive_all_the_time() {
    let mut nodes = Nodes::default();
    [0, 0, 7].into_iter().for_each(|number| nodes.start(&[], number));
    assert_eq!(nodes.wrong(1000, 3), Some(NodeId(3)));
}

#[test]
fn a_node_whose_committed_entries_contradict_the_others_starts_over() {
    let mut nodes = Nodes::default();
    nodes.start(&[1, 1, 2], 0);
    nodes.start(&[1, 1, 2], 0);
    nodes.start(&[1, 1, 1, 1, 1], 0);
    assert_eq!(nodes.wrong(3000, 0), Some(NodeId(3)));
}

#[test]
fn a_node_that_has_more_than_the_leader_is_reported_and_starts_over() {
    let mut nodes = Nodes::default();
    nodes.start(&[1, 1], 0);
    nodes.start(&[1, 1], 0);
    assert_eq!(nodes.wrong(200, 0), None);
    let leader = nodes.up.iter().position(|replica| replica.raft().role() == RoleKind::Leader).unwrap();
    let term = nodes.up[leader].raft().term().0;
    nodes.start(&[&[1, 1][..], &vec![term; 30]].concat(), 7);
    while nodes.up[leader].differing().is_empty() {
        assert_eq!(nodes.tick(0), None);
    }
    assert_eq!(nodes.wrong(1000, 0), Some(NodeId(3)));
}

#[test]
fn hashes_of_different_formats_are_not_compared() {
    // One of the three leads, and each is the minority once, with another hash.
    for (odd, requests) in (1..=3).flat_map(|odd| [(odd, 0), (odd, 3)]) {
        let mut nodes = Nodes { old: vec![NodeId(odd)], ..Nodes::default() };
        (1..=3).for_each(|id| nodes.start(&[], u64::from(id == odd)));
        for _ in 0..400 {
            assert_eq!(nodes.tick(requests), None);
            assert!(nodes.up.iter().all(|replica| replica.differing().is_empty()));
        }
        assert!(nodes.up.iter().any(|replica| replica.raft().role() == RoleKind::Leader));
    }
}

#[test]
fn a_difference_is_forgotten_when_the_follower_has_another_format() {
    // Two nodes have no majority for either hash, so neither starts over.
    let mut nodes = Nodes::default();
    [0, 7].into_iter().for_each(|number| nodes.start(&[1], number));
    let differs = |nodes: &Nodes| nodes.up.iter().any(|replica| !replica.differing().is_empty());
    assert_eq!((nodes.wrong(400, 0), differs(&nodes)), (None, true));
    nodes.old.push(NodeId(2));
    assert_eq!((nodes.wrong(200, 0), differs(&nodes)), (None, false));
}

#[test]
fn a_prediction_knows_every_reason_for_which_a_request_is_refused() {
    let mut group = Group::new();
    let Ok(Reply::SessionOpened { session }) = group.ask(1, Call::of(Op::OPEN_SESSION)) else { panic!("no session") };
    let call = |seq| submit("echo").in_session(Some(SessionCall { session, seq }));
    assert_eq!(group.0.predict(&claim("echo"), LogTime::ZERO), Prediction::Idle);
    assert_eq!(group.0.predict(&submit("mistyped"), LogTime::ZERO), Prediction::Refused);
    assert_eq!(group.0.predict(&call(1), LogTime::ZERO), Prediction::Ready);
    let first = group.ask(2, call(1));
    assert_eq!(group.0.predict(&claim("echo"), LogTime::ZERO), Prediction::Ready);

    group.0.set_memory_limit(NodeId(1), 1);
    assert_eq!(group.0.predict(&call(2), LogTime::ZERO), Prediction::Refused);
    assert!(matches!(group.ask(3, call(2)), Err(Refused::NoMemory(..))));
    assert_eq!((group.0.predict(&call(1), LogTime::ZERO), group.ask(4, call(1))), (Prediction::Done, first));

    group.0.set_memory_limit(NodeId(1), 1 << 30);
    let _ = group.handle(Input::DiskSpace(NodeId(1), Some(DiskSpace { free_bytes: 1, limit_bytes: 100 })));
    assert_eq!(group.0.predict(&call(2), LogTime::ZERO), Prediction::Refused);
}

#[test]
fn only_long_polls_that_would_get_something_are_checked_for_their_clients() {
    let mut group = Group::new();
    for ticket in 0..1000 {
        let handler = if ticket < 998 { "other" } else { "echo" };
        let _ = group.handle(Input::Wait(Ticket(ticket), claim(handler), 1000));
    }
    let mut asked = Vec::new();
    let woken = group.0.handle_for(ReplicaTime::ZERO, [Input::Request(Ticket(1000), submit("echo"))], |ticket| {
        asked.push(ticket.0);
        ticket.0 == 998
    });
    assert_eq!(asked, [998, 999]);
    let served = group.handle(Input::Persisted(woken.write.unwrap().seq)).replies;
    assert!(matches!(served[..], [(Ticket(1000), Ok(_)), (Ticket(999), Ok(_))]), "{served:?}");
    for _ in 0..100 {
        assert_eq!(group.0.handle_for(ReplicaTime::ZERO, [Input::Tick], |_| true).replies, []);
    }
    assert_eq!(group.0.unanswered(), 0, "ticks drop the others when their clients are gone");
}

#[test]
fn the_less_disk_space_is_free_the_more_operations_are_refused() {
    let mut group = Group::new();
    let mut accepted = |free_bytes| {
        let low = Some(DiskSpace { free_bytes, limit_bytes: 100 }).filter(DiskSpace::is_low);
        let _ = group.handle(Input::DiskSpace(NodeId(1), low));
        [submit("echo"), claim("echo"), Call::of(Op::Tick)].map(|call| match group.ask(1, call) {
            Ok(_) => true,
            Err(Refused::LowDisks(_)) => false,
            Err(other) => panic!("{other}"),
        })
    };
    assert_eq!(accepted(100), [true, true, true]);
    assert_eq!(accepted(99), [false, true, true]);
    assert_eq!(accepted(49), [false, false, true]);
    assert_eq!(accepted(0), [false, false, true]);
}

#[test]
fn a_format_above_the_floor_is_supported_once_every_member_has_said_so() {
    let mut nodes = Nodes::default();
    nodes.start(&[], 0);
    let replica = &mut nodes.up[0];
    assert_eq!(replica.support(LogFormat::FLOOR), Support::All);
    let next = LogFormat(LogFormat::FLOOR.0 + 1);
    assert_eq!(replica.support(next), Support::Unconfirmed(NodeId(2)));
    replica.peer_reads(NodeId(3), LogFormat::FLOOR);
    assert_eq!(replica.support(next), Support::Older(NodeId(3)));
    replica.peer_reads(NodeId(2), next);
    replica.peer_reads(NodeId(3), next);
    let no_member = NodeId(9);
    replica.peer_reads(no_member, LogFormat::FLOOR);
    assert_eq!(replica.support(next), Support::All);
}

#[test]
fn an_old_log_reaches_the_floor_without_a_client_while_a_member_is_down() {
    let put = raftdeck_keys::Put { key: "k".into(), ..Default::default() };
    let put = raftdeck_keys::Op::Do(raftdeck_keys::Action::Put(put));
    for op in [submit("echo").op, put.into()] {
        let kind = EntryKind::Command(Command::of(Stamp(1), op, None).encode());
        let entries = vec![Entry { index: Index(1), term: Term(1), kind }];
        let mut nodes = Nodes::default();
        for id in [1, 2] {
            let voters = Membership::from_voters([1, 2, 3].map(NodeId));
            let config = Config::new(NodeId(id), StorageId(id.into()), voters, id);
            let hard = HardState { term: Term(1), voted_for: None, damage: None };
            let found = Restart { hard, entries: entries.clone(), ..Restart::default() };
            nodes.up.push(Replica::new(GroupId::FIRST, config, found, Machine::new(), LogCompaction::default()));
        }
        assert_eq!(nodes.wrong(500, 0), None);
        let formats = Vec::from_iter(nodes.up.iter().map(|replica| replica.machine().format()));
        assert_eq!(formats, [LogFormat::FLOOR; 2]);
    }
}

#[test]
fn the_first_call_of_a_log_follows_the_upgrade_and_shares_its_answer_with_a_retry() {
    let mut group = Group::new();
    let Ok(Reply::SessionOpened { session }) = group.ask(1, Call::of(Op::OPEN_SESSION)) else { panic!("no session") };
    assert!(group.0.machine().format() < LogFormat::FLOOR);
    let call = submit("echo").in_session(Some(SessionCall { session, seq: 1 }));
    let requests = [2, 3].map(|ticket| Input::Request(Ticket(ticket), call.clone()));
    let write = group.0.handle(ReplicaTime::ZERO, requests).write.unwrap();

    let last = group.0.raft().log().last().0;
    let EntryKind::Command(bytes) = &group.0.raft().log().range(last, last)[0].kind else { panic!("no command") };
    let calls = Command::decode(bytes).unwrap().calls;
    assert_eq!(calls[..2], [Call::of(super::GroupOp::Upgrade(LogFormat::NEWEST)), call]);

    let replies = group.handle(Input::Persisted(write.seq)).replies;
    let replies = Vec::from_iter(replies.into_iter().map(|(_, reply)| reply.unwrap().of_jobs().reply));
    assert!(matches!(&replies[..], [first @ Reply::Submitted(Ok(_)), again] if first == again), "{replies:?}");
}

#[test]
fn small_entries_with_large_payloads_are_applied_in_steps() {
    let Group(mut replica) = Group::new();
    let mut op = Op::Submit(Submit::of(vec![NewJob {
        handler: "echo".into(),
        payload: vec![0; 1 << 20].into(),
        ..NewJob::default()
    }]));
    op.compress_payloads();
    let write = replica
        .handle(ReplicaTime::ZERO, (1..=20).map(|n| Input::Request(Ticket(n), Call::of(op.clone()))))
        .write
        .unwrap();
    assert_eq!(replica.handle(ReplicaTime::ZERO, [Input::Persisted(write.seq)]).replies.len(), 16);
    assert!(replica.has_unapplied() && !replica.is_state_behind());
    assert_eq!(replica.handle(ReplicaTime::ZERO, []).replies.len(), 4);
}
