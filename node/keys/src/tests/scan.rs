//! Large reads and deletes. The property test in `random.rs` also compares reads in pieces with the reference model.

use bytes::Bytes;

use super::Store;
use crate::{
    Action, Compare, Delete, Done, Op, Outcome, Put, Range, Refusal, Relation, Scan, SortBy, Span, Target, Txn,
    limits::{RANGE_REPLY_BYTES_MAX, RANGE_REPLY_KEYS_MAX},
};

fn put(store: &mut Store, key: impl Into<Bytes>, value: Bytes) {
    store.apply(&Op::Do(Action::Put(Put { key: key.into(), value, ..Put::default() })));
}

fn store_with(keys: usize, value: &Bytes) -> Store {
    let mut store = Store::default();
    (0..keys).for_each(|number| put(&mut store, format!("k{number:06}"), value.clone()));
    store
}

fn all() -> Range {
    Range::of(Span::prefix("k"))
}

/// Returns how many keys a read returns, and how many it counts.
fn counts(store: &Store, range: Range) -> Result<(usize, usize), Refusal> {
    match store.scan(&Op::Do(Action::Range(range)), 1_000).outcome? {
        Outcome::Done(Done::Range(found)) => Ok((found.keys.len(), usize::try_from(found.count).unwrap())),
        other => panic!("{other:?}"),
    }
}

#[test]
fn all_pieces_are_read_as_of_one_revision() {
    let range = Action::Range(all());
    for action in [range.clone(), Action::Txn(Txn { success: vec![range], ..Txn::default() })] {
        let (mut store, op) = (store_with(5, &"old".into()), Op::Do(action));
        let before = store.keys.read(&op).unwrap();
        let scan = Scan::new(op).step(&store.keys, 2).continue_value().expect("keys are left");
        put(&mut store, "k000003", "new".into());
        put(&mut store, "k9", "new".into());
        store.apply(&Op::Do(Action::Delete(Delete { span: Span::one("k000002"), ..Delete::default() })));
        assert_eq!(store.finish(scan, 2), before);
    }
}

#[test]
fn a_compaction_restarts_a_read_of_the_current_keys_and_refuses_one_of_an_old_revision() {
    let mut store = store_with(5, &"old".into());
    let ops = [0, store.keys.revision()].map(|revision| Op::Do(Action::Range(Range { revision, ..all() })));
    let [current, old] =
        ops.clone().map(|op| Scan::new(op).step(&store.keys, 2).continue_value().expect("keys are left"));
    put(&mut store, "k000003", "new".into());
    store.apply(&Op::Compact { revision: store.keys.revision() });
    assert_eq!(store.finish(current, 2), store.keys.read(&ops[0]).unwrap());
    assert_eq!(store.finish(old, 2).outcome, Err(Refusal::Compacted));
}

#[test]
fn a_piece_has_fewer_keys_if_they_are_large() {
    let store = store_with(10, &vec![0; 400 << 10].into());
    let (piece, _) = store.keys.split_span(&all().span, store.keys.revision(), 1_000);
    assert_eq!(piece.end, "k000003");
}

#[test]
fn a_transaction_pays_for_the_values_that_it_compares() {
    let value = Bytes::from(vec![0; 1 << 20]);
    let store = store_with(6, &value);
    let outcome = |txn| store.keys.read(&Op::Do(Action::Txn(txn))).unwrap().outcome.map(drop);
    let sorted = |sort_by| {
        let range = Action::Range(Range { sort_by, limit: 1, keys_only: true, ..all() });
        Txn { success: vec![range; 2], ..Txn::default() }
    };
    assert_eq!(outcome(sorted(SortBy::Modified)), Ok(()));
    assert_eq!(outcome(sorted(SortBy::Value)), Err(Refusal::TooCostly));
    let compared = |value| {
        let compare = Compare { span: all().span, relation: Relation::Equal, target: Target::Value(value) };
        Txn { compares: vec![compare], ..Txn::default() }
    };
    assert_eq!(outcome(compared("short".into())), Ok(()));
    assert_eq!(outcome(compared(value)), Err(Refusal::TooCostly));
}

#[test]
fn too_many_keys_can_be_counted_and_paged_but_not_returned_or_deleted_at_once() {
    let mut store = store_with(RANGE_REPLY_KEYS_MAX, &Bytes::new());
    assert_eq!(counts(&store, all()), Ok((RANGE_REPLY_KEYS_MAX, RANGE_REPLY_KEYS_MAX)));
    assert_eq!(store.keys.check_delete(&all().span), Ok(()));
    put(&mut store, "k9", Bytes::new());
    assert_eq!(counts(&store, all()), Err(Refusal::ReplyTooLarge));
    assert_eq!(counts(&store, Range { count_only: true, ..all() }), Ok((0, RANGE_REPLY_KEYS_MAX + 1)));
    assert_eq!(
        counts(&store, Range { limit: 3, sort_by: SortBy::Modified, ..all() }),
        Ok((3, RANGE_REPLY_KEYS_MAX + 1))
    );
    assert_eq!(store.keys.check_delete(&all().span), Err(Refusal::TooCostly));
    assert_eq!(store.keys.check_delete(&Span::prefix("k0")), Ok(()));
}

#[test]
fn a_reply_has_a_limit_on_its_bytes() {
    let keys = RANGE_REPLY_BYTES_MAX >> 20;
    let store = store_with(keys, &vec![0; 1 << 20].into());
    assert_eq!(counts(&store, all()), Err(Refusal::ReplyTooLarge));
    assert_eq!(counts(&store, Range { limit: 10, ..all() }), Ok((10, keys)));
    assert_eq!(counts(&store, Range { keys_only: true, ..all() }), Ok((keys, keys)));
}
