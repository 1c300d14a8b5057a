//! The leases of keys.

use raftdeck_shared::{
    operations::roles::READERS,
    wire::{KeysSummary, LeaseRow},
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
    name: "leases",
    about: "leases of keys",
    view: "keys",
    columns: &[("lease", 0), ("ttl", 1), ("left", 0), ("keys", 0), ("first key", 0)],
    scope: Scope::Group,
    read: Some(|api, request| Box::pin(async move { Ok(table(&keys::find(&api, &request, None).await?)) })),
    known: Some(|Known { world, .. }| world.key_summary().map(table).unwrap_or_default()),
    roles: READERS,
    actions: &[on(
        &["D"],
        "revoke-lease",
        "end the lease, and delete its keys",
        Does::Each("keys revoke", |row| Some(Call::new("keys revoke").value(row.given("lease")?))),
    )],
    ..List::PLAIN
};

fn table(of: &KeysSummary) -> Table {
    let more = (of.more_leases > 0).then(|| format!("and {} more (/ searches the first 5000)", of.more_leases));
    of.leases.iter().map(row).collect::<Table>().noting(Tone::Dim, more)
}

fn row(lease: &LeaseRow) -> Row {
    let id = format!("{:x}", lease.lease);
    Row::new(&id)
        .name("lease", &id)
        .field("ttl", Value::Span(lease.ttl_s.unsigned_abs().saturating_mul(1000)))
        .field("left", Value::Span(lease.left_s.saturating_mul(1000)))
        .field("keys", lease.key_count)
        .field("first key", &*lease.first_key)
}
