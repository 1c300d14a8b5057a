//! The leases of keys.

use raftdeck_admin::read;
use raftdeck_shared::{operations::roles::READERS, wire::KeysSummary};

use super::keys;
use super::{
    declaration::{Arity, Does, List, Operation, Scope, on},
    row::Table,
    source::Known,
};
use crate::style::theme::Tone;

pub(crate) const LIST: List = List {
    name: "leases",
    about: "leases of keys",
    view: "keys",
    columns: read::keys::LEASE_COLUMNS,
    scope: Scope::Group,
    read: Some(|reader, request| Box::pin(async move { Ok(table(&keys::find(&reader, &request, None).await?)) })),
    known: Some(|Known { world, .. }| world.key_summary().map(table).unwrap_or_default()),
    roles: READERS,
    actions: &[on(
        &["D"],
        "revoke-lease",
        "end the lease, and delete its keys",
        Does::Apply(Operation::new("keys revoke", Arity::Each)),
    )],
    ..List::PLAIN
};

fn table(of: &KeysSummary) -> Table {
    let more = (of.more_leases > 0).then(|| format!("and {} more (/ searches the first 5000)", of.more_leases));
    of.leases.iter().map(read::keys::lease_row).collect::<Table>().lacking(Tone::Dim, more)
}
