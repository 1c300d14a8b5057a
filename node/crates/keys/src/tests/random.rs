//! Random operations on the store and on the reference.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proptest::{collection::vec, prelude::*, sample::select, test_runner::RngSeed};
use raftdeck_state_machine::LogFormat;

use super::{Store, model::Model};
use crate::{
    Action, Bounds, Compare, Delete, Interest, KeyValue, LeaseId, Op, Put, Range, Relation, SortBy, Span, Target, Txn,
    Watches,
};

#[derive(Clone, Debug)]
pub(super) enum Step {
    Apply(Op),
    Wait(u64),
    Restart,
    Cool,
    NewLeader,
    Pieces(usize),
}

const KEYS: [&str; 6] = ["a", "a/1", "a/2", "a\u{7f}", "b", "\0"];

fn key() -> impl Strategy<Value = Bytes> {
    select(KEYS.to_vec()).prop_map(Bytes::from)
}

/// Generates values that are never evicted, values that may be, and values that get a separate row.
fn value() -> impl Strategy<Value = Bytes> {
    select(vec![("", 0), ("x", 1), ("y", 1), ("x", 100), ("y", 100), ("w", 600), ("x", 1100)])
        .prop_map(|(text, times)| text.repeat(times).into())
}

fn span() -> impl Strategy<Value = Span> {
    prop_oneof![
        key().prop_map(Span::one),
        key().prop_map(Span::prefix),
        (key(), key()).prop_map(|(key, end)| Span { key, end }),
        Just(Span::prefix("")),
    ]
}

fn revision() -> impl Strategy<Value = i64> {
    prop_oneof![Just(0), 0..30_i64]
}

fn bounds() -> impl Strategy<Value = Bounds> {
    prop_oneof![3 => Just(Bounds::default()), 1 => (revision(), revision()).prop_map(|(min, max)| Bounds { min, max })]
}

prop_compose! {
    fn range()(
        span in span(), revision in revision(), limit in 0..4_i64, keys_only: bool, count_only in prop::bool::weighted(0.1),
        sort_by in select(vec![SortBy::Key, SortBy::Version, SortBy::Created, SortBy::Modified, SortBy::Value]),
        descending: bool, modified in bounds(), created in bounds(),
    ) -> Range {
        Range { span, revision, limit, sort_by, descending, keys_only, count_only, modified, created }
    }
}

fn lease() -> impl Strategy<Value = LeaseId> {
    (0..4_i64).prop_map(LeaseId)
}

fn simple_action() -> impl Strategy<Value = Action> {
    let put = (key(), value(), lease(), any::<bool>(), 0..8_u8);
    let put = put.prop_map(|(key, value, lease, returns_previous, keeps)| {
        let (keeps_value, keeps_lease) = (keeps == 0, keeps == 1);
        let value = if keeps_value { Bytes::new() } else { value };
        let lease = if keeps_lease { LeaseId::NONE } else { lease };
        Action::Put(Put { key, value, lease, returns_previous, keeps_value, keeps_lease })
    });
    let delete = (span(), any::<bool>()).prop_map(|(span, returns_previous)| Delete { span, returns_previous });
    prop_oneof![3 => put, 1 => delete.prop_map(Action::Delete), 2 => range().prop_map(Action::Range)]
}

fn compare() -> impl Strategy<Value = Compare> {
    let relation = select(vec![Relation::Equal, Relation::NotEqual, Relation::Greater, Relation::Less]);
    let target = prop_oneof![
        (0..3_i64).prop_map(Target::Version),
        revision().prop_map(Target::Created),
        revision().prop_map(Target::Modified),
        (0..3_i64).prop_map(Target::Lease),
        value().prop_map(Target::Value),
    ];
    (span(), relation, target).prop_map(|(span, relation, target)| Compare { span, relation, target })
}

fn action() -> impl Strategy<Value = Action> {
    simple_action().prop_recursive(2, 12, 3, |inner| {
        let txn = (vec(compare(), 0..2), vec(inner.clone(), 0..3), vec(inner, 0..3));
        txn.prop_map(|(compares, success, failure)| Action::Txn(Txn { compares, success, failure }))
    })
}

pub(super) fn step() -> impl Strategy<Value = Step> {
    let op = prop_oneof![
        12 => action().prop_map(Op::Do),
        1 => revision().prop_map(|revision| Op::Compact { revision }),
        3 => (1..4_i64, 1..5_i64).prop_map(|(lease, ttl_s)| Op::Grant { lease: LeaseId(lease), ttl_s }),
        1 => lease().prop_map(|lease| Op::Revoke { lease }),
        1 => lease().prop_map(|lease| Op::Renew { lease }),
        1 => Just(Op::Leases),
    ];
    prop_oneof![12 => op.prop_map(Step::Apply), 2 => (0..3_000_u64).prop_map(Step::Wait), 1 => Just(Step::Restart), 3 => Just(Step::Cool), 1 => Just(Step::NewLeader), 1 => (1..12_usize).prop_map(Step::Pieces)]
}

/// Half of the runs begin by putting every key. Random steps alone rarely leave enough keys for a sort to have ties.
fn steps() -> impl Strategy<Value = Vec<Step>> {
    let put = |key: &'static str| Step::Apply(Op::Do(Action::Put(Put { key: key.into(), ..Put::default() })));
    let opening = select(vec![Vec::new(), KEYS.map(put).to_vec()]);
    (opening, vec(step(), 1..60)).prop_map(|(opening, rest)| [opening, rest].concat())
}

/// Returns the keys that the reference model says were put or deleted by a revision.
fn changes(model: &Model, revision: i64) -> BTreeMap<Vec<u8>, Option<KeyValue>> {
    let at = usize::try_from(revision).unwrap() - 1;
    let (before, after) = (&model.contents[at - 1], &model.contents[at]);
    let keys: BTreeSet<&Vec<u8>> = before.keys().chain(after.keys()).collect();
    let changed = keys.into_iter().filter(|key| before.get(*key) != after.get(*key));
    changed.map(|key| (key.clone(), after.get(key).cloned())).collect()
}

/// Uses a fixed seed. Set `PROPTEST_RNG_SEED` to try other cases.
pub(super) fn seeded(cases: u32) -> ProptestConfig {
    let config = ProptestConfig::default();
    let rng_seed = if config.rng_seed == RngSeed::Random { RngSeed::Fixed(1) } else { config.rng_seed };
    ProptestConfig { cases, rng_seed, ..config }
}

/// Runs the steps on a store and on the reference, and then watches a span. `limit` is the size of pieces and batches.
fn compare_with_reference(
    format: LogFormat,
    steps: Vec<Step>,
    watched: &Span,
    limit: usize,
) -> Result<(), TestCaseError> {
    let (mut store, mut model) = (Store::of_format(format), Model::new(format));
    for step in steps {
        match step {
            Step::Apply(op) if op.validate(128).is_err() => {}
            Step::Apply(op) => {
                let read = store.keys.absent_for(&op).is_empty().then(|| store.keys.read(&op));
                let read = read.flatten().map(|reply| store.with_values(reply));
                let scanned = op.only_reads().then(|| store.scan(&op, limit));
                let reply = store.complete(&op);
                prop_assert!(scanned.is_none_or(|scanned| scanned == reply), "read in pieces: {op:?}");
                prop_assert_eq!(&reply, &model.apply(&op, store.now_ms), "{:?}", op);
                prop_assert!(read.is_none_or(|read| read == reply), "read without the log: {op:?}");
            }
            Step::Wait(ms) => {
                store.wait(ms);
                model.pass(store.now_ms);
            }
            Step::Restart => store.restart(),
            Step::Cool => store.evict_down_to(),
            Step::Pieces(work) => drop(store.apply(&Op::Pieces { work })),
            // The model does not extend leases for a new leader, so only change the leader when there are none.
            Step::NewLeader if store.keys.leases().next().is_none() => store.keys.leader_changed(),
            Step::NewLeader => {}
        }
        prop_assert_eq!(store.keys.revision(), model.revision());
        prop_assert_eq!(store.keys.len(), model.contents.last().unwrap().len());
    }
    // Watch from every revision that has not been compacted, in batches of any size.
    let compacted = store.keys.compacted();
    prop_assert_eq!(store.keys.events(watched, compacted - 1, 1), Err(compacted));
    let mut next = compacted.max(2);
    let mut watches = Watches::new(0);
    let id = watches.add(Interest { span: watched.clone(), with_previous: true, ..Interest::default() }, next, ());
    while next <= model.revision() {
        let mut parts = (0..100).map(|_| watches.take_from_history(id, &store.keys, limit).unwrap());
        let part = parts.find(|part| part.next > next || !part.events.is_empty()).unwrap();
        let mut events = part.events.into_iter().peekable();
        for revision in next..part.next {
            let mut wanted = changes(&model, revision);
            wanted.retain(|key, _| watched.contains(key));
            let mut found = BTreeMap::new();
            while let Some(mut event) = events.next_if(|event| event.change.modified == revision) {
                [&mut event.change].into_iter().chain(&mut event.previous).for_each(|key| store.add_value(key));
                let before = &model.contents[usize::try_from(revision).unwrap() - 2];
                if revision > compacted.max(1) {
                    // A key that a transaction deletes and puts again is a new one, as in etcd.
                    let previous = before.get(&event.change.key[..]).filter(|_| event.change.version != 1);
                    prop_assert_eq!(event.previous.as_ref(), previous);
                }
                let key = event.change.key.to_vec();
                found.insert(key, Some(event.change).filter(|change| !change.is_deleted()));
            }
            prop_assert_eq!(found, wanted, "revision {}", revision);
        }
        prop_assert_eq!(events.next(), None);
        next = part.next;
    }
    Ok(())
}

proptest! {
    #![proptest_config(seeded(400))]

    #[test]
    fn the_store_does_what_the_reference_does(steps in steps(), watched in span(), limit in 1..5_usize) {
        compare_with_reference(LogFormat::NEWEST, steps, &watched, limit)?;
    }

    #[test]
    fn the_store_does_what_the_reference_does_in_the_oldest_format(
        steps in steps(), watched in span(), limit in 1..5_usize,
    ) {
        compare_with_reference(LogFormat(0), steps, &watched, limit)?;
    }
}
