//! Large reads and deletes. The property test in `random.rs` also compares reads in pieces with the reference model.

use bytes::Bytes;

use super::Store;
use crate::{
    Action, Compare, Delete, Done, Op, Outcome, Put, Range, Refusal, Relation, Scan, SortBy, Span, Target, Txn,
    limits::VISITED_KEYS_MAX,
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
    let mut store = store_with(6, &value);
    let mut outcome = |txn| store.apply(&Op::Do(Action::Txn(txn))).outcome.map(drop);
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
fn any_number_of_keys_can_be_read_but_not_deleted_in_one_step() {
    let mut store = store_with(VISITED_KEYS_MAX, &Bytes::new());
    assert_eq!(counts(&store, all()), Ok((VISITED_KEYS_MAX, VISITED_KEYS_MAX)));
    assert_eq!(store.keys.check_delete(&all().span), Ok(()));
    put(&mut store, "k9", Bytes::new());
    assert_eq!(counts(&store, all()), Ok((VISITED_KEYS_MAX + 1, VISITED_KEYS_MAX + 1)));
    assert_eq!(counts(&store, Range { count_only: true, ..all() }), Ok((0, VISITED_KEYS_MAX + 1)));
    assert_eq!(counts(&store, Range { limit: 3, sort_by: SortBy::Modified, ..all() }), Ok((3, VISITED_KEYS_MAX + 1)));
    assert_eq!(store.keys.check_delete(&all().span), Err(Refusal::TooCostly));
    assert_eq!(store.keys.check_delete(&Span::prefix("k0")), Ok(()));
}

#[test]
fn a_page_may_have_any_size() {
    let store = store_with(100, &vec![0; 1 << 20].into());
    assert_eq!(counts(&store, Range { limit: 10_000, ..all() }), Ok((100, 100)));
}

#[test]
fn a_page_whose_count_is_known_ends_at_its_limit() {
    let (store, op) = (store_with(100, &Bytes::new()), Op::Do(Action::Range(Range { limit: 3, ..all() })));
    let Ok(Outcome::Done(Done::Range(found))) = store.finish(Scan::of_page(op), 2).outcome else { panic!("no page") };
    assert_eq!((found.keys.len(), found.more, found.count), (3, true, 4));
}
