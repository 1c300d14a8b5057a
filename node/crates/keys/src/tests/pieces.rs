//! Large operations. The property test in `random.rs` also compares operations in pieces with the reference model.

use std::ops::ControlFlow;

use super::Store;
use crate::{limits::*, *};

const LEASE: LeaseId = LeaseId(1);
const KEYS: usize = 3 * PIECE_WORK;

fn put(key: String, lease: LeaseId) -> Op {
    Op::Do(Action::Put(Put { key: key.into(), lease, ..Put::default() }))
}

fn delete(returns_previous: bool) -> Action {
    Action::Delete(Delete { span: Span::prefix("k"), returns_previous })
}

/// Returns a store with one lease that has this many keys, and with pieces turned on as a leader would.
fn large_store(keys: usize) -> Store {
    let mut store = Store::default();
    store.apply(&Op::Grant { lease: LEASE, ttl_s: 10 });
    (0..keys).for_each(|number| drop(store.apply(&put(format!("k{number:06}"), LEASE))));
    store.apply(&store.keys.wanted_pieces().expect("the store is large"));
    store
}

impl Store {
    /// Applies one entry. Returns how many changes it has made.
    fn changes_of(&mut self, op: Option<&Op>) -> usize {
        let (before, at) = (self.keys.change_count(), self.at());
        match op {
            Some(op) => drop(self.keys.apply(op, at)),
            None => self.keys.tick(at),
        }
        self.keys.change_count() - before
    }

    fn begin(&mut self, op: &Op) -> Result<Outcome, Refusal> {
        let at = self.at();
        self.keys.apply(op, at).outcome
    }
}

#[test]
fn no_entry_makes_more_changes_than_one_piece_has() {
    let in_txn = Action::Txn(Txn { success: vec![delete(true)], ..Txn::default() });
    let full = large_store(KEYS).keys;
    // The lease expires in the last case.
    for op in [Some(Op::Do(delete(false))), Some(Op::Do(in_txn)), Some(Op::Revoke { lease: LEASE }), None] {
        let mut store = Store { keys: full.clone(), index: 1 << 20, now_ms: 10_000, ..Store::default() };
        let mut changes = vec![store.changes_of(op.as_ref())];
        while store.keys.in_flight().is_some() {
            assert_eq!((store.keys.revision(), store.keys.len()), (full.revision(), KEYS), "{op:?}");
            changes.push(store.changes_of(None));
        }
        assert!(changes.iter().all(|count| *count <= PIECE_WORK / CHANGE_WORK), "{op:?}: {changes:?}");
        assert_eq!((changes.iter().sum(), store.keys.len()), (KEYS, 0), "{op:?}");
        assert_eq!(store.keys.revision(), full.revision() + 1);
    }
}

#[test]
fn the_calls_of_an_entry_share_one_piece() {
    let mut store = large_store(KEYS);
    let (at, before) = (store.at(), store.keys.change_count());
    let hundred = |number| Delete { span: Span::prefix(format!("k{number:04}")), ..Delete::default() };
    let replies: Vec<_> =
        (0..256).map(|number| store.keys.apply(&Op::Do(Action::Delete(hundred(number))), at)).collect();
    assert_eq!(store.keys.change_count() - before, PIECE_WORK / CHANGE_WORK);
    assert_eq!(replies[255].outcome, Err(Refusal::Busy));
}

#[test]
fn leases_stay_alive_and_other_changes_wait() {
    let (mut store, other) = (large_store(KEYS), LeaseId(2));
    assert!(matches!(store.begin(&Op::Revoke { lease: LEASE }), Ok(Outcome::Begun { .. })));
    assert_eq!(store.begin(&Op::Grant { lease: other, ttl_s: 5 }), Ok(Outcome::Granted { ttl_s: 5 }));
    assert_eq!(store.begin(&Op::Renew { lease: other }), Ok(Outcome::Renewed { ttl_s: 5 }));
    assert_eq!(store.begin(&Op::Renew { lease: LEASE }), Ok(Outcome::Renewed { ttl_s: 0 }));
    for op in [put("a".into(), other), Op::Compact { revision: 2 }, Op::Grant { lease: LEASE, ttl_s: 5 }] {
        assert_eq!(store.begin(&op), Err(Refusal::Busy), "{op:?}");
    }
    let Ok(Outcome::Lease(Some(view))) = store.scan(&Op::Lease { lease: LEASE }, 1_000).outcome else { panic!() };
    assert_eq!(view.keys.len(), KEYS);
}

#[test]
fn a_new_cluster_completes_the_operation_in_flight() {
    let mut store = large_store(KEYS);
    store.begin(&Op::Do(delete(false))).unwrap();
    let revision = store.keys.revision();
    store.keys.skip_revisions(1000, false);
    assert_eq!((store.keys.in_flight(), store.keys.len(), store.keys.revision()), (None, 0, revision + 1001));
}

#[test]
fn a_delete_in_pieces_has_no_limit_and_a_transaction_keeps_its_own() {
    let mut store = large_store(VISITED_KEYS_MAX + 1);
    assert_eq!(store.keys.check_delete(&Span::prefix("k")), Ok(()));
    let mut run = |action| {
        let Ok(Outcome::Begun { index }) = store.begin(&Op::Do(action)) else { panic!("it needs pieces") };
        store.wait(0);
        store.keys.reply_to(index).unwrap().outcome.clone()
    };
    assert_eq!(run(Action::Txn(Txn { success: vec![delete(false)], ..Txn::default() })), Err(Refusal::TooCostly));
    assert_eq!(run(delete(false)), Ok(Outcome::Done(Done::Deleted { count: 100_001, previous: Vec::new() })));
}

#[test]
fn a_tick_prolongs_only_some_leases_after_a_new_leader() {
    let mut store = large_store(PIECE_WORK);
    (2..20_000).for_each(|lease| drop(store.apply(&Op::Grant { lease: LeaseId(lease), ttl_s: 10 })));
    store.restart();
    store.keys.leader_changed();
    store.now_ms = 60_000;
    store.changes_of(None);
    assert_eq!(store.keys.tables()[1].take_changes().put.len(), PIECE_WORK / CHANGE_WORK);
    store.wait(9_999);
    assert_eq!(store.keys.lease_count(), 19_999);
}

#[test]
fn comparisons_over_a_range_are_read_in_pieces() {
    let store = large_store(KEYS);
    let compare = Compare { span: Span::prefix("k"), relation: Relation::Equal, target: Target::Version(1) };
    let op = Op::Do(Action::Txn(Txn { compares: vec![compare], ..Txn::default() }));
    let (mut step, mut pieces) = (ControlFlow::Continue(Scan::new(op.clone())), 0);
    while let ControlFlow::Continue(scan) = step {
        (step, pieces) = (scan.step(&store.keys, 1_000), pieces + 1);
    }
    assert!(pieces >= KEYS / 1_000, "{pieces} pieces");
    assert_eq!(step.break_value(), store.keys.read(&op));
}

#[test]
fn a_watch_reads_a_large_revision_in_pieces_and_delivers_it_whole() {
    let (mut store, mut watches) = (large_store(KEYS), Watches::new(1 << 20));
    let start = watches.advance(&store.keys, 1_000, |()| ());
    let ids = [Span::prefix("k"), Span::one("k000007")]
        .map(|span| watches.add(Interest { span, ..Interest::default() }, start, ()));
    store.wait(10_000);
    assert_eq!(watches.advance(&store.keys, 1_000, |()| ()), start + 1);
    let [all, one] = ids.map(|id| {
        let mut batches = Vec::new();
        while let WatchPoll::TooOld = watches.take(id, 1_000) {
            batches.push(watches.take_from_history(id, &store.keys, 1_000).unwrap().events.len());
        }
        batches
    });
    assert_eq!(all, [vec![0; KEYS / 1_000], vec![KEYS]].concat());
    assert_eq!(one, [1]);
}
