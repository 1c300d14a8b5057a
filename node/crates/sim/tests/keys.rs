//! The seeds that work with keys.

use std::collections::BTreeSet;

use raftdeck_keys::{Action, AuthChange, Op, Put, Txn};
use raftdeck_raft::{Config, GroupId, Membership, NodeId, Restart, RoleKind, StorageId};
use raftdeck_replica::group::{Input, LogCompaction, Machine, Replica, Ticket};
use raftdeck_sim::{SwarmOptions, run_seed};
use raftdeck_types::ReplicaTime;
use serde::de::{DeserializeOwned, IntoDeserializer as _, value::Error};

/// The variants of an enum, as the simulator counts them. Serde lists them when it meets an unknown one.
fn variants<T: DeserializeOwned>(name: &str) -> Vec<String> {
    let error: Error = T::deserialize("?".into_deserializer()).err().unwrap();
    let listed = error.to_string();
    let all = Vec::from_iter(listed.split('`').skip(3).step_by(2).map(|variant| format!("keys-{name}::{variant}")));
    assert!(all.len() > 3, "{listed}");
    all
}

#[test]
#[ignore = "runs seeds until they have drawn everything"]
fn seeds_draw_every_operation_on_keys_and_meet_pieces() {
    let operations = [variants::<Op>("Op"), variants::<Action>("Action"), variants::<AuthChange>("AuthChange")];
    let situations = ["ended-in-pieces", "leader-changed-in-pieces", "read-in-pieces", "busy", "lease-expired"];
    let situations = situations.map(|what| format!("keys-{what}"));
    let mut missing: BTreeSet<String> = operations.into_iter().flatten().chain(situations).collect();
    for seed in (5..400).step_by(10) {
        let outcome =
            run_seed(seed, &SwarmOptions { seconds: 10, nodes: None, groups: 1, only: None, transcript: false });
        assert_eq!(outcome.violation, None, "raftdeck sim --seed {seed} --seconds 10");
        missing.retain(|what| !outcome.counts.reached.contains_key(what.as_str()));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no seed reached {missing:?}");
}

#[test]
fn a_replica_applies_about_one_piece_in_a_call() {
    let config = Config::new(NodeId(1), StorageId(1), Membership::from_voters([NodeId(1)]), 1);
    let mut replica =
        Replica::new(GroupId::FIRST, config, Restart::default(), Machine::new(), LogCompaction::default());
    while replica.raft().role() != RoleKind::Leader {
        let written = replica.handle(ReplicaTime::ZERO, [Input::Tick]).write;
        let _ = replica.handle(ReplicaTime::ZERO, written.map(|write| Input::Persisted(write.seq)));
    }
    // Each request gets an entry of its own, and all are committed together.
    let (mut written, requests) = (None, 100);
    for request in 0..requests {
        let put = |key| Action::Put(Put { key: format!("{request}/{key}").into(), ..Put::default() });
        let op = Op::Do(Action::Txn(Txn { success: (0..125).map(put).collect(), ..Txn::default() }));
        written = replica
            .handle(ReplicaTime::ZERO, [Input::Request(Ticket(request), raftdeck_state_machine::Call::of(op))])
            .write;
    }
    let mut replies =
        vec![replica.handle(ReplicaTime::ZERO, written.map(|write| Input::Persisted(write.seq))).replies.len()];
    while replica.has_unapplied() {
        replies.push(replica.handle(ReplicaTime::ZERO, []).replies.len());
    }
    assert!(replies.iter().all(|count| *count <= 20), "expected at most 2,500 puts in a call: {replies:?}");
    assert_eq!(replies.iter().sum::<usize>() as u64, requests);
}
