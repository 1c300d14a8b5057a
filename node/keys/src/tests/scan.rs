//! Large reads and deletes. `random` compares reads in pieces with the reference.

use bytes::Bytes;

use super::Store;
use crate::{
    Action, Delete, Done, Op, Outcome, Put, Range, Refusal, Scan, SortBy, Span, Txn,
    limits::{READ_BYTES_MAX, READ_KEYS_MAX},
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
fn a_read_is_refused_if_its_revision_is_compacted_meanwhile() {
    let mut store = store_with(5, &"old".into());
    let scan = Scan::new(Op::Do(Action::Range(all()))).step(&store.keys, 2).continue_value().expect("keys are left");
    put(&mut store, "k000003", "new".into());
    store.apply(&Op::Compact { revision: store.keys.revision() });
    assert_eq!(store.finish(scan, 2).outcome, Err(Refusal::Compacted));
}

#[test]
fn too_many_keys_can_be_counted_and_paged_but_not_returned_or_deleted_at_once() {
    let mut store = store_with(READ_KEYS_MAX, &Bytes::new());
    assert_eq!(counts(&store, all()), Ok((READ_KEYS_MAX, READ_KEYS_MAX)));
    assert_eq!(store.keys.check_delete(&all().span), Ok(()));
    put(&mut store, "k9", Bytes::new());
    assert_eq!(counts(&store, all()), Err(Refusal::ReplyTooLarge));
    assert_eq!(counts(&store, Range { count_only: true, ..all() }), Ok((0, READ_KEYS_MAX + 1)));
    assert_eq!(counts(&store, Range { limit: 3, sort_by: SortBy::Modified, ..all() }), Ok((3, READ_KEYS_MAX + 1)));
    assert_eq!(store.keys.check_delete(&all().span), Err(Refusal::TooCostly));
    assert_eq!(store.keys.check_delete(&Span::prefix("k0")), Ok(()));
}

#[test]
fn a_reply_has_a_limit_on_its_bytes() {
    let keys = READ_BYTES_MAX >> 20;
    let store = store_with(keys, &vec![0; 1 << 20].into());
    assert_eq!(counts(&store, all()), Err(Refusal::ReplyTooLarge));
    assert_eq!(counts(&store, Range { limit: 10, ..all() }), Ok((10, keys)));
    assert_eq!(counts(&store, Range { keys_only: true, ..all() }), Ok((keys, keys)));
}
