//! Behaviour since log format 4: outages, large actions, tie-breaking in sorts, and the precedence of errors.

use raftdeck_types::Millis;

use super::*;
use crate::{Action, Delete, Done, LeaseId, Outline, Put, Refusal, Sender, SortBy, Txn};

const LEASE: LeaseId = LeaseId(7);

fn put(key: &'static str) -> Action {
    Action::Put(Put { key: key.into(), value: key.into(), returns_previous: true, ..Put::default() })
}

fn txn(success: Vec<Action>) -> Action {
    Action::Txn(Txn { success, ..Txn::default() })
}

fn done(reply: Reply) -> Done {
    let Ok(Outcome::Done(done)) = reply.outcome else { panic!("{reply:?}") };
    done
}

/// Simulates an outage of `ms`, after which `leaders` leaders start. The last one reports the outage that it saw.
fn outage(store: &mut Store, ms: u64, leaders: usize) {
    store.now_ms += ms;
    (0..leaders).for_each(|_| store.keys.leader_changed());
    store.restart();
    store.apply(&Op::Outage { ms: Millis(ms) }.sent_by(&Sender::Node));
}

/// Checks that the lease ends after exactly this time.
fn assert_ends_in(store: &mut Store, ms: u64) {
    let counts = [ms - 1, 1].map(|ms| (store.wait(ms), store.keys.lease_count()).1);
    assert_eq!(counts, [1, 0]);
}

#[test]
fn a_lease_lasts_its_time_with_a_leader_however_often_that_changes() {
    let mut store = Store::default();
    store.apply(&Op::Grant { lease: LEASE, ttl_s: 4 });
    for ms in [10, 60_000, 500] {
        store.wait(1_000);
        outage(&mut store, ms, 1);
    }
    assert_ends_in(&mut store, 1_000);
}

#[test]
fn after_an_outage_of_unknown_length_a_lease_has_its_whole_time_again() {
    let mut store = Store::default();
    store.apply(&Op::Grant { lease: LEASE, ttl_s: 4 });
    store.wait(3_000);
    store.now_ms += 60_000;
    outage(&mut store, 10, 2);
    store.wait(3_000);
    assert_eq!(
        store.apply(&Op::RenewAll { leases: vec![LeaseId(8), LEASE] }).outcome,
        Ok(Outcome::RenewedAll { ttls_s: vec![0, 4] })
    );
    assert_ends_in(&mut store, 4_000);
}

#[test]
fn the_reply_to_a_large_action_is_that_of_a_small_one() {
    let all = Range::of(Span::prefix(""));
    let [read, old, newest] = [
        all.clone(),
        Range { revision: 3, ..all.clone() },
        Range { sort_by: SortBy::Modified, descending: true, limit: 2, ..all },
    ]
    .map(Action::Range);
    let delete = |key: &'static str, end: &'static str| {
        Action::Delete(Delete { span: Span { key: key.into(), end: end.into() }, returns_previous: true })
    };
    let mixed = vec![
        read.clone(),
        put("a"),
        newest,
        delete("c", "e"),
        delete("d", "\0"),
        read.clone(),
        txn(vec![put("e"), old, put("g")]),
        read.clone(),
    ];
    for action in [delete("b", "e"), txn(vec![delete("x", "y"), read]), txn(mixed)] {
        let [mut small, mut large] = [(); 2].map(|()| {
            let mut store = Store::default();
            ["a", "b", "c", "d", "e", "f"].into_iter().for_each(|key| drop(store.apply(&Op::Do(put(key)))));
            store
        });
        large.apply(&Op::Pieces { work: 3 });
        let (expected, reply) = (small.apply(&Op::Do(action.clone())), large.complete(&Op::Large(action.clone())));
        assert_eq!((reply.revision, done(reply.clone()).key_count()), (expected.revision, 0));
        let outline = Outline { action, revision: reply.revision, done: done(reply) };
        let found = outline.reads().into_iter().map(|range| range.read(&large.keys.history)).collect();
        assert_eq!(outline.complete(found), done(expected));
    }
}

#[test]
fn ties_of_a_descending_sort_are_in_the_order_of_their_keys() {
    let mut store = Store::default();
    ["a", "b", "c", "d", "e", "d"].into_iter().for_each(|key| drop(store.apply(&Op::Do(put(key)))));
    let op = Op::Do(Action::Range(Range {
        sort_by: SortBy::Version,
        descending: true,
        limit: 3,
        ..Range::of(Span::prefix(""))
    }));
    for reply in [store.keys.read(&op).unwrap(), store.scan(&op, 2)] {
        let Done::Range(found) = done(reply) else { panic!("no range") };
        assert_eq!(Vec::from_iter(found.keys.iter().map(|kv| &kv.key)), ["d", "a", "b"]);
    }
}

#[test]
fn of_two_faults_in_a_transaction_that_of_a_put_is_named() {
    let future = Action::Range(Range { revision: 99, ..Range::of(Span::prefix("")) });
    let wrong = Action::Put(Put { key: "a".into(), lease: LEASE, keeps_value: true, ..Put::default() });
    let (both, mut store) = (txn(vec![future, wrong.clone()]), Store::default());
    assert_eq!(
        Store::of_format(LogFormat(0)).apply(&Op::Do(both.clone())).outcome,
        Err(Refusal::FutureRevision),
        "as release 0.2.0 has it"
    );
    let refusals =
        [Op::Do(both.clone()), Op::Large(both), Op::Do(wrong)].map(|op| store.apply(&op).outcome.unwrap_err());
    assert_eq!(refusals, [Refusal::NoKey, Refusal::NoKey, Refusal::NoLease]);
}
