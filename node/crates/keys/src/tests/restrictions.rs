//! Users, roles, alarms, fences and limits.

use proptest::prelude::*;

use super::Store;
use crate::{AuthChange::*, *};

const PASSWORD: Password = Password { salt: [1; 16], hash: [2; 32] };

fn login(name: &str) -> Sender {
    Sender::Login { name: name.into(), salt: PASSWORD.salt }
}

fn put(key: &'static str) -> Put {
    Put { key: key.into(), ..Put::default() }
}

fn read(span: Span) -> Op {
    Op::Do(Action::Range(Range::of(span)))
}

/// Nests an action in branches that do not run.
fn nested(action: Action) -> Op {
    let wrap = |action| Action::Txn(Txn { failure: vec![action], ..Txn::default() });
    Op::Do(wrap(wrap(action)))
}

impl Store {
    /// Alice may use `mine/`, read `read/` and write `write/`.
    fn with_alice() -> Store {
        let mut store = Store::default();
        for name in ["root", "alice"] {
            store.change(AddUser { user: name.into(), password: Some(PASSWORD) }).unwrap();
            store.change(AddRole { role: name.into() }).unwrap();
            store.change(GrantRole { user: name.into(), role: name.into() }).unwrap();
        }
        for (prefix, access) in [("mine/", Access::ReadWrite), ("read/", Access::Read), ("write/", Access::Write)] {
            store.change(GrantPermission { role: "alice".into(), span: Span::prefix(prefix), access }).unwrap();
        }
        store.change(Enable).unwrap();
        store.restart();
        store
    }

    fn change(&mut self, change: AuthChange) -> Result<(), Refusal> {
        self.send(&login("root"), Op::Auth(change))
    }

    fn send(&mut self, sender: &Sender, op: Op) -> Result<(), Refusal> {
        let op = op.sent_by(sender);
        let reply = self.apply(&op);
        if op.only_reads() {
            assert_eq!(self.keys.read(&op).as_ref(), Some(&reply));
        }
        reply.outcome.map(drop)
    }
}

#[test]
fn a_user_reaches_only_the_keys_of_its_roles() {
    let (mut store, lease) = (Store::with_alice(), LeaseId(7));
    store.send(&login("root"), Op::Grant { lease, ttl_s: 9 }).unwrap();
    store.send(&login("root"), Op::Do(Action::Put(Put { lease, ..put("secret") }))).unwrap();
    let compare = Compare { span: Span::one("secret"), relation: Relation::Equal, target: Target::Version(1) };
    let delete =
        |prefix, returns_previous| Op::Do(Action::Delete(Delete { span: Span::prefix(prefix), returns_previous }));
    for op in [read(Span::prefix("read/")), nested(Action::Put(put("write/a"))), delete("mine/", true)] {
        assert_eq!(store.send(&Sender::Anonymous, op.clone()), Err(Refusal::EmptyUser));
        assert_eq!(store.send(&login("alice"), op), Ok(()));
    }
    for op in [
        read(Span::one("write/a")),
        read(Span::after(b"read/")),
        delete("read/", false),
        delete("write/", true),
        nested(Action::Put(put("read/a"))),
        nested(Action::Put(Put { returns_previous: true, ..put("write/a") })),
        nested(Action::Put(Put { lease, ..put("mine/a") })),
        nested(Action::Txn(Txn { compares: vec![compare], ..Txn::default() })),
        Op::Revoke { lease },
        Op::Renew { lease },
        Op::Lease { lease },
        Op::Compact { revision: 1 },
        Op::Auth(Disable),
        Op::Auth(Disable).sent_by(&Sender::Node),
    ] {
        assert_eq!(store.send(&login("alice"), op.clone()), Err(Refusal::Denied), "{op:?}");
    }
    store.send(&login("alice"), Op::LeaseTime { lease }).expect("the time of a lease shows no key");
}

#[test]
fn a_deleted_role_and_a_new_password_take_effect_at_once() {
    let mut store = Store::with_alice();
    store.change(DeleteRole { role: "alice".into() }).unwrap();
    assert_eq!(store.send(&login("alice"), read(Span::one("mine/a"))), Err(Refusal::Denied));
    store.change(SetPassword { user: "alice".into(), password: Password { salt: [3; 16], ..PASSWORD } }).unwrap();
    assert_eq!(store.send(&login("alice"), read(Span::one("mine/a"))), Err(Refusal::InvalidToken));
}

#[test]
fn a_refused_change_leaves_users_and_roles_as_they_were() {
    assert_eq!(Store::default().change(Enable), Err(Refusal::NoRootUser));
    let mut store = Store::with_alice();
    let before = store.keys.auth().clone();
    for (change, refusal) in [
        (DeleteUser { user: "root".into() }, Refusal::RootIsNeeded),
        (DeleteRole { role: "root".into() }, Refusal::RootIsNeeded),
        (RevokeRole { user: "root".into(), role: "root".into() }, Refusal::RootIsNeeded),
        (AddUser { user: "alice".into(), password: None }, Refusal::UserExists),
        (GrantRole { user: "alice".into(), role: "none".into() }, Refusal::NoRole),
        (AddRole { role: "x".repeat(limits::AUTH_BYTES_MAX) }, Refusal::AuthTooLarge),
    ] {
        assert_eq!(store.change(change), Err(refusal));
        assert_eq!(*store.keys.auth(), before);
    }
}

#[test]
fn a_space_alarm_refuses_puts_and_permits_deletes() {
    let (mut store, alarm) = (Store::default(), Alarm { member: 0, kind: AlarmKind::NoSpace });
    store.apply(&Op::Alarm { alarm, is_raised: true });
    store.restart();
    assert_eq!(store.apply(&nested(Action::Put(put("a")))).outcome, Err(Refusal::NoSpace));
    assert!(store.apply(&nested(Action::Delete(Delete::default()))).outcome.is_ok());
    store.apply(&Op::Alarm { alarm, is_raised: false });
    assert!(store.apply(&nested(Action::Put(put("a")))).outcome.is_ok());
}

#[test]
fn a_small_transaction_cannot_cause_unbounded_work() {
    let large = Action::Put(Put { value: vec![0; 1 << 20].into(), ..put("a") });
    let txn = |success| Action::Txn(Txn { success, ..Txn::default() });
    let reads = |times| txn(vec![Action::Range(Range::of(Span::one("a"))); times]);
    let mut store = Store::default();
    assert_eq!(store.apply(&Op::Do(txn(vec![large.clone(), reads(6)]))).outcome, Err(Refusal::TooCostly));
    assert!(store.apply(&Op::Do(txn(vec![large, reads(4)]))).outcome.is_ok());
    assert_eq!(store.apply(&Op::Do(reads(6))).outcome, Err(Refusal::TooCostly));
    assert!(txn(vec![reads(60); 60]).has_many_parts());
}

#[test]
fn a_full_store_is_freed_by_a_delete_and_a_compaction() {
    let (mut store, value) = (Store::default(), bytes::Bytes::from(vec![0; 1 << 20]));
    while store.keys.full(1 << 30).is_none() {
        store.apply(&Op::Do(Action::Put(Put {
            key: store.index.to_string().into(),
            value: value.clone(),
            ..Put::default()
        })));
    }
    let revision =
        store.apply(&Op::Do(Action::Delete(Delete { span: Span::prefix(""), ..Delete::default() }))).revision;
    store.apply(&Op::Compact { revision });
    store.wait(1);
    assert_eq!(store.keys.bytes(), 0);
}

#[test]
fn a_waiter_does_not_hold_a_lock() {
    let (mut store, lease) = (Store::default(), LeaseId(1));
    store.apply(&Op::Grant { lease, ttl_s: 9 });
    let enter =
        |key| store.apply(&Op::Do(Action::Put(Put { lease, value: lock_value("x", 2).into(), ..put(key) }))).revision;
    let tokens = ["l/c", "l/b", "l/a"].map(enter);
    assert_eq!(tokens.map(|token| store.keys.holds_lock("l", token)), [true, true, false]);
    assert_eq!(tokens.map(|token| store.keys.passes_fence("l", token)), [true, true, false]);
    store.apply(&Op::Do(Action::Delete(Delete { span: Span::one("l/c"), ..Delete::default() })));
    assert_eq!(tokens.map(|token| store.keys.passes_fence("l", token)), [false, true, true]);
}

const BOUNDS: [&str; 5] = ["a", "a\0", "b", "c", "d"];

fn span() -> impl Strategy<Value = Span> {
    let ends = prop::sample::select([&BOUNDS[..], &["", "\0"]].concat());
    let spans =
        (prop::sample::select(&BOUNDS[..]), ends).prop_map(|(key, end)| Span { key: key.into(), end: end.into() });
    spans.prop_filter("it has keys", |span| span.bounds().is_some())
}

proptest! {
    #[test]
    fn a_user_needs_access_to_each_key_of_a_lease(
        keys in prop::collection::btree_set(prop::sample::select(&BOUNDS[..]).prop_map(bytes::Bytes::from), 0..5),
        granted in prop::collection::btree_set(span(), 0..4),
    ) {
        let rights = Rights::Ranges(granted.iter().map(|span| (span, &Access::Write)).collect());
        let has_each = keys.iter().all(|key| granted.iter().any(|span| span.contains(key)));
        prop_assert_eq!(rights.check_keys(&keys, Access::Write).is_ok(), has_each);
        prop_assert_eq!(rights.check_keys(&keys, Access::Read).is_ok(), keys.is_empty());
    }

    #[test]
    fn ranges_cover_another_if_they_have_each_of_its_keys(wanted in span(), granted in prop::collection::btree_set(span(), 0..4)) {
        let keys = BOUNDS.into_iter().flat_map(|key| [key.to_owned(), format!("{key}\0")]).map(String::into_bytes);
        let has_each = keys.filter(|key| wanted.contains(key)).all(|key| granted.iter().any(|span| span.contains(&key)));
        prop_assert_eq!(wanted.is_covered_by(granted.iter()), has_each);
    }
}

#[test]
fn imported_users_beyond_the_limit_can_be_deleted_and_get_new_passwords() {
    let user = User { password: Some(PASSWORD), roles: Default::default() };
    let auth = Auth { users: (0..6_000).map(|number| (number.to_string(), user.clone())).collect(), ..Auth::default() };
    auth.changed(&DeleteUser { user: "1".into() }).unwrap();
    auth.changed(&SetPassword { user: "1".into(), password: PASSWORD }).unwrap();
    assert_eq!(auth.changed(&AddRole { role: "more".into() }).err(), Some(Refusal::AuthTooLarge));
}
