//! The clients that hold a lock or wait for it, in their order. An election is a lock, too.

use raftdeck_shared::{
    operations::roles::READERS,
    wire::{KeysSummary, LockRow},
};

use super::keys;
use super::{
    call::Call,
    declaration::{Does, List, Scope, on},
    row::{Row, Table, Value},
    source::Known,
};
use crate::style::theme::Tone;

pub(crate) const LIST: List = List {
    name: "locks",
    about: "locks with their holders and waiters",
    view: "keys",
    columns: &[("lock", 0), ("state", 0), ("client", 0), ("token", 0), ("lease", 2), ("left", 1)],
    scope: Scope::Group,
    read: Some(|api, request| Box::pin(async move { Ok(table(&keys::find(&api, &request, None).await?)) })),
    known: Some(|Known { world, .. }| world.key_summary().map(table).unwrap_or_default()),
    roles: READERS,
    actions: &[on(
        &["D"],
        "release",
        "take the lock, or its place in the queue, from this client",
        Does::Each("keys delete", |row| Some(Call::new("keys delete").value(row.given("key")?))),
    )],
    ..List::PLAIN
};

fn table(of: &KeysSummary) -> Table {
    let unknown = of.locks_unknown.then(|| "locks are not shown: there are too many leases to search".into());
    let more = (of.more_locks > 0).then(|| format!("and {} more (/ searches them)", of.more_locks));
    of.locks.iter().map(row).collect::<Table>().noting(Tone::Warn, unknown).noting(Tone::Dim, more)
}

fn row(place: &LockRow) -> Row {
    Row::new(&format!("{} {}", place.lock, place.token))
        .name("lock", &place.lock)
        .toned("state", if place.holds { "holds" } else { "waits" }, if place.holds { Tone::Good } else { Tone::Plain })
        .field("client", &*place.client)
        .field("token", place.token.unsigned_abs())
        .field("lease", format!("{:x}", place.lease))
        .field("left", Value::Span(place.left_s.saturating_mul(1000)))
        .argument("key", keys::word(&place.whole_key))
}
