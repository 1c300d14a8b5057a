//! The quota of Celery's keys.

use super::*;
use crate::{CeleryUse, Delete, Put};

fn put(key: &'static str, value: &str) -> Op {
    Op::Do(Action::Put(Put { key: key.into(), value: value.to_owned().into(), ..Put::default() }))
}

#[test]
fn only_the_present_values_of_results_count_also_after_a_restart() {
    let mut store = Store::default();
    for key in ["locks/a", "celery/broadcasts/celeryev", "celery/apps/shop/bindings/media"] {
        store.apply(&put(key, "x"));
    }
    assert_eq!(store.keys.celery_use(), CeleryUse::default());
    let result = put("celery/apps/bindings/tasks/1", &"x".repeat(5000));
    store.apply(&result);
    let used = store.keys.celery_use();
    assert!(used.store_bytes > 5000 && used.memory_bytes < 500, "{used:?}");
    store.evict_down_to();
    store.apply(&result);
    assert_eq!(store.keys.celery_use(), used);
    store.restart();
    assert_eq!(store.keys.celery_use(), used);
    store.apply(&Op::Do(Action::Delete(Delete { span: Span::prefix("celery/"), returns_previous: false })));
    assert_eq!(store.keys.celery_use(), CeleryUse::default());
}

#[test]
fn a_notice_has_room_when_results_are_refused() {
    let mut store = Store::default();
    let result = put("celery/tasks/1", "S42");
    let notice = put("celery/tasks/2", "!refused");
    store.apply(&result);
    let used = store.keys.celery_use();
    let refused = |store_bytes, memory_bytes| {
        [&result, &notice].map(|op| store.keys.celery_refusal(op, CeleryUse { store_bytes, memory_bytes }).is_some())
    };
    assert_eq!(refused(u64::MAX, u64::MAX), [false, false]);
    assert_eq!(refused(used.store_bytes + 1, u64::MAX), [true, false]);
    assert_eq!(refused(u64::MAX, used.memory_bytes), [true, true]);
}
