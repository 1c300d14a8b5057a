//! Values that are only in the state database.

use proptest::{collection::vec, prelude::*};
use raftdeck_state_machine::{digest, encode_record};

use super::{
    random::{Step, seeded, step},
    *,
};
use crate::{Compare, Delete, Done, LeaseId, Put, Relation, Target, Txn};

fn put(key: &'static str, value: String) -> Op {
    Op::Do(Action::Put(Put { key: key.into(), value: value.into(), returns_previous: true, ..Put::default() }))
}

/// Returns the state hash as computed by a database check, which keeps no rows.
fn checked(store: &Store) -> u64 {
    let mut read = Keys::default();
    for table in read.tables() {
        let name = table.schema().table;
        for ((_, key), record) in store.rows.iter().filter(|((table, _), _)| *table == name) {
            table.check(key.clone(), record).unwrap();
        }
    }
    read.digest()
}

proptest! {
    #![proptest_config(seeded(300))]

    #[test]
    fn replicas_agree_whichever_values_they_hold(steps in vec(step(), 1..60), upgrade_at in 0..40_usize) {
        let (mut warm, mut cold) = (Store::of_format(LogFormat(0)), Store::of_format(LogFormat(0)));
        for (at, step) in steps.into_iter().enumerate() {
            if at == upgrade_at / 2 {
                [&mut warm, &mut cold].into_iter().for_each(|store| store.keys.set_format(LogFormat::NEWEST));
            }
            let op = match step {
                Step::Apply(op) if op.validate(128).is_ok() => Some(op),
                Step::Pieces(work) => Some(Op::Pieces { work }),
                Step::Restart => {
                    cold.restart();
                    None
                }
                _ => None,
            };
            cold.evict_down_to();
            if let Some(op) = op {
                prop_assert_eq!(warm.apply(&op), cold.apply(&op));
            } else {
                for store in [&mut warm, &mut cold] {
                    let at = store.at();
                    store.keys.tick(at);
                }
            }
            prop_assert_eq!((warm.keys.digest(), warm.keys.bytes()), (cold.keys.digest(), cold.keys.bytes()));
        }
        cold.write();
        prop_assert_eq!(checked(&cold), warm.keys.digest());
    }
}

#[test]
fn a_value_leaves_memory_only_when_storage_has_it() {
    let mut store = Store::default();
    store.apply(&put("a", "v".repeat(10_000)));
    store.keys.load_values(&[], 0);
    assert!(store.keys.memory_bytes() > 10_000);
    store.evict_down_to();
    assert_eq!((store.keys.memory_bytes(), store.keys.bytes()), (301, 10_301));
    store.keys.load_values(&[(1, "w".repeat(10_000).into())], 0);
    assert_eq!(store.keys.absent_bytes(), 10_000, "another value is not taken");
    let Ok(Outcome::Done(Done::Put { previous })) = store.complete(&put("a", String::new())).outcome else { panic!() };
    assert_eq!(previous.unwrap().value, "v".repeat(10_000));
}

#[test]
fn a_write_that_would_read_too_many_values_is_refused_before_it_is_proposed() {
    let mut store = Store::default();
    ["a", "b", "c"].into_iter().for_each(|key| drop(store.apply(&put(key, "v".repeat(100_000)))));
    let compare = Compare { span: Span::prefix(""), relation: Relation::Less, target: Target::Value("w".into()) };
    let action = Action::Txn(Txn { compares: vec![compare; 128], ..Txn::default() });
    assert_eq!(store.keys.check_values(&action, 200_000), Ok(()), "all values are in memory");
    store.evict_down_to();
    assert_eq!(store.keys.check_values(&action, 300_000), Ok(()));
    assert!(store.keys.check_values(&action, 200_000).unwrap_err().contains("limit of 0.2 MB"));
}

#[test]
fn a_start_reads_no_long_value_and_a_check_misses_none() {
    let mut store = Store::default();
    store.apply(&put("a", "v".repeat(10_000)));
    store.restart();
    assert!(store.rows[&(CHANGE_TABLE, Key::Number(1))].len() < 30);
    assert_eq!((store.keys.absent_bytes(), checked(&store)), (10_000, store.keys.digest()));
    let row = store.rows.remove_entry(&(VALUE_TABLE, Key::Number(1))).unwrap();
    assert_ne!(checked(&store), store.keys.digest());
    store.rows.extend([row]);
    store.apply(&Op::Do(Action::Delete(Delete { span: Span::one("a"), returns_previous: false })));
    store.apply(&put("b", String::new()));
    store.apply(&Op::Compact { revision: 4 });
    store.wait(0);
    store.write();
    assert!(store.rows.keys().all(|(table, _)| *table != VALUE_TABLE));
}

#[test]
fn before_format_4_rows_and_digests_are_those_of_earlier_releases() {
    let (mut store, value) = (Store::of_format(LogFormat(0)), "v".repeat(10_000));
    store.apply(&put("a", value.clone()));
    store.write();
    let change = ("a", value, 2_i64, 2_i64, 1_i64, 0_i64);
    assert_eq!(store.rows[&(CHANGE_TABLE, Key::Number(1))], encode_record(&change));
    assert_eq!(store.keys.history.changes.digest(&store.keys.history.values), digest(&(1_u64, change)));
}

#[test]
fn the_holders_of_a_lock_with_long_names_pass_its_fence() {
    let mut store = Store::default();
    store.apply(&Op::Grant { lease: LeaseId(1), ttl_s: 60 });
    for key in ["lock/1", "lock/2", "lock/3"] {
        let value = crate::lock_value(&"c".repeat(600), 2).into();
        store.apply(&Op::Do(Action::Put(Put { key: key.into(), value, lease: LeaseId(1), ..Put::default() })));
    }
    store.evict_down_to();
    assert_eq!([2, 3, 4].map(|token| store.keys.holds_lock("lock", token)), [true, true, false]);
}
