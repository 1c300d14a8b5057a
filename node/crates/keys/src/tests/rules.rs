//! Rules that the reference model does not cover, or that deserve an example.

use raftdeck_state_machine::LogFormat;

use super::Store;
use crate::{
    Action, Delete, LeaseId, Op, Outcome, Put, Refusal, Span, Txn,
    limits::{TICK_CHANGES_MAX, TTL_MAX_S},
};

fn put(key: &str, lease: i64) -> Action {
    Action::Put(Put { key: key.to_owned().into(), value: "v".into(), lease: LeaseId(lease), ..Put::default() })
}

fn delete(key: &str) -> Action {
    Action::Delete(Delete { span: Span::one(key.to_owned()), ..Delete::default() })
}

fn grant(store: &mut Store, lease: i64, ttl_s: i64) {
    let reply = store.apply(&Op::Grant { lease: LeaseId(lease), ttl_s });
    assert_eq!(reply.outcome, Ok(Outcome::Granted { ttl_s }));
}

#[test]
fn time_without_a_leader_ends_no_lease() {
    let mut store = Store::default();
    grant(&mut store, 1, 10);
    store.apply(&Op::Do(put("a", 1)));
    store.keys.leader_changed();
    store.restart();
    store.wait(60_000);
    assert_eq!(store.keys.len(), 1, "the lease lasts its whole time again");
    store.wait(9_999);
    assert_eq!(store.keys.len(), 1);
    store.restart();
    store.wait(1);
    assert_eq!((store.keys.len(), store.keys.leases().next()), (0, None));
}

#[test]
fn the_keys_of_a_lease_end_at_one_revision() {
    let mut store = Store::default();
    grant(&mut store, 1, 10);
    ["a", "b", "c"].into_iter().for_each(|key| drop(store.apply(&Op::Do(put(key, 1)))));
    store.apply(&Op::Do(put("b", 0))); // No longer a key of the lease.
    assert_eq!(store.keys.lease(LeaseId(1)).unwrap().keys, ["a", "c"]);
    store.wait(10_000);
    let events = store.keys.events(&Span::prefix(""), 6, 100).unwrap();
    let ended: Vec<_> = events.events.iter().map(|event| (&event.change.key[..], event.change.modified)).collect();
    assert_eq!((ended, events.next), (vec![(&b"a"[..], 6), (b"c", 6)], 7));
}

#[test]
fn a_history_is_cleaned_up_in_parts() {
    let mut store = Store::default();
    let count = 2 * TICK_CHANGES_MAX + 10;
    for _ in 0..count {
        store.apply(&Op::Do(put("a", 0)));
    }
    store.apply(&Op::Do(put("b", 0)));
    store.apply(&Op::Do(delete("b")));
    let newest = store.keys.revision();
    store.apply(&Op::Compact { revision: newest });
    assert_eq!(store.keys.change_count(), count + 2);
    store.restart();
    let at = store.at();
    store.keys.tick(at);
    assert!(store.keys.change_count() > TICK_CHANGES_MAX, "the rest waits for the next tick");
    store.wait(0);
    // A deletion at the very revision is kept: someone may watch from there.
    let events = store.keys.events(&Span::one("b"), newest, 1).unwrap().events;
    assert!(events[0].change.is_deleted());
    store.apply(&Op::Do(put("c", 0)));
    store.apply(&Op::Compact { revision: newest + 1 });
    store.wait(0);
    assert_eq!(store.keys.change_count(), 2);
}

#[test]
fn a_new_cluster_continues_with_other_revisions() {
    let mut store = Store::default();
    store.keys.skip_revisions(1000, false);
    assert_eq!(store.keys.digest(), 0, "a store that was never used stays so");
    store.apply(&Op::Do(put("a", 0)));
    store.keys.skip_revisions(1000, false);
    assert_eq!(store.keys.events(&Span::one("a"), 2, 10), Err(1002));
    assert_eq!(store.apply(&Op::Do(put("a", 0))).revision, 1003);
    store.wait(0);
    assert_eq!(store.keys.find(Span::one("a")).keys[0].version, 2);
}

#[test]
fn wrong_requests_are_refused() {
    const TXN_ACTIONS_MAX: usize = 128;
    let rest = Action::Delete(Delete { span: Span::prefix(""), ..Delete::default() });
    let keeping = Action::Put(Put { key: "a".into(), keeps_value: true, ..Put::default() });
    let txn = |success, failure| Op::Do(Action::Txn(Txn { compares: Vec::new(), success, failure }));
    let inner = |success, failure| Action::Txn(Txn { compares: Vec::new(), success, failure });
    let many = |count| vec![put("a", 0); count];
    for (op, refusal) in [
        (Op::Do(put("", 0)), Some(Refusal::EmptyKey)),
        (Op::Grant { lease: LeaseId(1), ttl_s: TTL_MAX_S + 1 }, Some(Refusal::LeaseTooLong)),
        (txn(vec![delete("a"); TXN_ACTIONS_MAX + 1], vec![]), Some(Refusal::TooManyActions)),
        (txn(vec![inner(vec![delete("a"); TXN_ACTIONS_MAX - 1], vec![])], vec![]), None),
        (txn(vec![inner(vec![delete("a"); TXN_ACTIONS_MAX], vec![])], vec![]), Some(Refusal::TooManyActions)),
        (txn(many(2), vec![]), Some(Refusal::DuplicateKey)),
        (txn(many(1), many(1)), None),
        (txn(vec![rest.clone(), put("a", 0)], vec![]), None),
        (txn(vec![rest.clone(), keeping], vec![]), Some(Refusal::DuplicateKey)),
        (txn(vec![put("a", 0), rest], vec![]), Some(Refusal::DuplicateKey)),
        (txn(vec![delete("a"), put("a", 0)], vec![]), Some(Refusal::DuplicateKey)),
        (txn(vec![inner(many(1), many(1))], vec![]), None),
        (txn(vec![inner(many(1), vec![]), put("a", 0)], vec![]), Some(Refusal::DuplicateKey)),
        (txn(vec![inner(vec![delete("a")], vec![]), put("a", 0)], vec![]), Some(Refusal::DuplicateKey)),
    ] {
        assert_eq!(op.validate(TXN_ACTIONS_MAX).err(), refusal, "{op:?}");
    }
}

#[test]
fn entries_without_pieces_do_what_they_did_in_release_0_2() {
    let (mut store, mut seen) = (Store::of_format(LogFormat(0)), Vec::new());
    (1..=700).for_each(|lease| grant(&mut store, lease, if lease < 3 { 20 } else { 10 }));
    for number in 0..20_000 {
        let lease = if number < 1_000 { number % 700 + 1 } else { number % 3 };
        store.apply(&Op::Do(put(&format!("{}/{number}", number % 7), lease)));
    }
    let range = |prefix, returns_previous| Action::Delete(Delete { span: Span::prefix(prefix), returns_previous });
    let txn = Action::Txn(Txn { success: vec![range("1", true), put("a", 2)], ..Txn::default() });
    for op in
        [Op::Do(range("0", false)), Op::Do(txn), Op::Revoke { lease: LeaseId(1) }, Op::Compact { revision: 20_004 }]
    {
        seen.push(raftdeck_state_machine::digest(&store.apply(&op)));
    }
    store.keys.leader_changed();
    for now_ms in [5_000, 12_000, 15_000, 15_001, 25_000, 25_001] {
        store.now_ms = now_ms;
        let at = store.at();
        store.keys.tick(at);
        seen.push(store.keys.digest());
    }
    assert_eq!((store.keys.lease_count(), raftdeck_state_machine::digest(&seen)), (0, 4_177_929_160_182_702_411));
}
