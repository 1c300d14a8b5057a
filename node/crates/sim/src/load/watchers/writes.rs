//! Generates random key-value operations of every kind.

use bytes::Bytes;
use raftdeck_keys::{
    Access, Action, Alarm, AlarmKind, AuthChange, Compare, Delete, LeaseId, Op, Password, Put, Range, Relation, Sender,
    Span, Target, Txn, limits::TTL_MAX_S,
};
use raftdeck_types::Millis;
use rand::{RngExt as _, rngs::StdRng};

const KEYS: [&str; 5] = ["a/1", "a/2", "a/3", "b/1", "b/2"];

/// The only lease that expires.
const SHORT: LeaseId = LeaseId(3);

/// Generates an operation for a store at about this revision. We only let the store apply large operations in pieces
/// (over several entries) after 20 revisions, so that each run covers both modes.
pub(super) fn draw(rng: &mut StdRng, revision: i64) -> Op {
    let lease = LeaseId(rng.random_range(0..=SHORT.0));
    let op = match rng.random_range(0..200) {
        0..4 => Op::Compact { revision: revision - rng.random_range(0..20) },
        4..24 if lease != LeaseId::NONE => Op::Grant { lease, ttl_s: if lease == SHORT { 1 } else { TTL_MAX_S } },
        24..32 if lease != SHORT => Op::Revoke { lease },
        32 => Op::Renew { lease },
        33 => Op::RenewAll { leases: vec![lease, SHORT] },
        34..36 => [Op::Lease { lease }, Op::LeaseTime { lease }, Op::Leases][rng.random_range(0..3)].clone(),
        36..40 if revision > 20 => Op::Pieces { work: rng.random_range(2..20) },
        40..48 => Op::Auth(draw_auth(rng)),
        48..52 => {
            let kind = if rng.random() { AlarmKind::NoSpace } else { AlarmKind::Corrupt };
            Op::Alarm { alarm: Alarm { member: 0, kind }, is_raised: rng.random_bool(0.05) }
        }
        52..56 => Op::Do(read(rng)),
        56..76 => Op::Do(delete(rng, draw_span)),
        76..116 => Op::Do(Action::Txn(Txn { success: puts(rng, &KEYS, lease), ..Txn::default() })),
        116..136 => {
            let modified = Target::Modified(revision - rng.random_range(0..10));
            let target = if rng.random() { modified } else { Target::Value(draw_value(rng)) };
            let compares = vec![Compare { span: draw_span(rng), relation: Relation::Less, target }];
            let mut success = vec![read(rng), delete(rng, |_| Span::prefix("a"))];
            success.extend(puts(rng, &KEYS[3..], lease));
            success.push(read(rng));
            Op::Do(Action::Txn(Txn { compares, success, failure: puts(rng, &KEYS, lease) }))
        }
        136..142 => Op::Large(Action::Txn(Txn {
            success: [vec![delete(rng, |_| Span::prefix(""))], puts(rng, &KEYS, lease)].concat(),
            ..Txn::default()
        })),
        142 => Op::Outage { ms: Millis::ZERO },
        143..150 => {
            let key = KEYS[rng.random_range(0..KEYS.len())].into();
            Op::Do(Action::Put(Put { key, keeps_value: true, ..Put::default() }))
        }
        _ => {
            let key = KEYS[rng.random_range(0..KEYS.len())];
            Op::Do(put(rng, key, lease))
        }
    };
    // A quarter of the operations come from one of these clients, and the rest from the node itself.
    let senders = [Sender::Anonymous, Sender::Certified { name: "user".into() }];
    op.sent_by(senders.get(rng.random_range(0..8)).unwrap_or(&Sender::Node))
}

pub(super) fn draw_span(rng: &mut StdRng) -> Span {
    let key = KEYS[rng.random_range(0..KEYS.len())];
    if rng.random() { Span::one(key) } else { Span::prefix(&key[..rng.random_range(0..2)]) }
}

fn read(rng: &mut StdRng) -> Action {
    Action::Range(Range::of(draw_span(rng)))
}

fn delete(rng: &mut StdRng, span: impl FnOnce(&mut StdRng) -> Span) -> Action {
    Action::Delete(Delete { span: span(rng), returns_previous: rng.random() })
}

fn put(rng: &mut StdRng, key: &'static str, lease: LeaseId) -> Action {
    Action::Put(Put {
        key: key.into(),
        value: draw_value(rng),
        lease,
        returns_previous: rng.random(),
        ..Put::default()
    })
}

/// Generates a value in one of three sizes: always in memory, evictable, or large enough for its own row.
fn draw_value(rng: &mut StdRng) -> Bytes {
    format!("{:010}", rng.random::<u32>()).repeat([1, 7, 52][rng.random_range(0..3)]).into()
}

fn puts(rng: &mut StdRng, keys: &[&'static str], lease: LeaseId) -> Vec<Action> {
    keys.iter().filter_map(|key| if rng.random::<bool>() { Some(put(rng, key, lease)) } else { None }).collect()
}

fn draw_auth(rng: &mut StdRng) -> AuthChange {
    let name = if rng.random() { "root" } else { "user" };
    let user = name.to_owned();
    let role = name.to_owned();
    let password = Password { salt: rng.random(), hash: rng.random() };
    match rng.random_range(0..20) {
        0..2 => AuthChange::Enable,
        2 => AuthChange::Disable,
        3..6 => AuthChange::AddUser { user, password: Some(password) },
        6 => AuthChange::DeleteUser { user },
        7 => AuthChange::SetPassword { user, password },
        8..11 => AuthChange::GrantRole { user, role },
        11 => AuthChange::RevokeRole { user, role },
        12..15 => AuthChange::AddRole { role },
        15 => AuthChange::DeleteRole { role },
        16..19 => AuthChange::GrantPermission { role, span: draw_span(rng), access: Access::ReadWrite },
        _ => AuthChange::RevokePermission { role, span: draw_span(rng) },
    }
}

/// Returns the names of the enum variants that make up an operation, each prefixed with `keys-`.
pub(super) fn names(op: &Op) -> Vec<&'static str> {
    macro_rules! name {
        ($value:expr, $of:ident: $($variant:ident)*) => {
            match $value { $($of::$variant { .. } => concat!("keys-", stringify!($of), "::", stringify!($variant)),)* }
        };
    }
    let mut all = match op {
        Op::From { op, .. } => names(op),
        Op::Do(action) => vec![name!(action, Action: Range Put Delete Txn)],
        Op::Auth(change) => vec![name!(change, AuthChange: Enable Disable AddUser DeleteUser SetPassword GrantRole
            RevokeRole AddRole DeleteRole GrantPermission RevokePermission)],
        _ => Vec::new(),
    };
    all.push(name!(op, Op: Do Compact Grant Revoke Renew Lease Leases From Auth Alarm Pieces LeaseTime Large RenewAll Outage));
    all
}
