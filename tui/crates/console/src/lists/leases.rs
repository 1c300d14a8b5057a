//! The leases in the key-value store. When a lease ends, the keys attached to it are deleted.

use raftdeck_admin::keys::leases::{Lease, Leases};
use raftdeck_shared::wire::KeysSummary;
use raftdeck_text::tone::Tone;

use super::{
    declaration::{Arity, List, ListAction, Operation, Scope, bind},
    keys,
    row::Table,
    source::LocalData,
};

pub(crate) const LIST: List = List {
    name: "leases",
    about: "leases of keys",
    view: "keys",
    scope: Scope::Group,
    read: Some(|reader, request| Box::pin(async move { Ok(table(&keys::find(&reader, &request, None).await?)) })),
    local_rows: Some(|LocalData { world, .. }| world.key_summary().map(table).unwrap_or_default()),
    actions: &[bind(
        &["D"],
        "revoke-lease",
        "end the lease, and delete its keys",
        ListAction::Apply(Operation::new("keys revoke", Arity::Each)),
    )],
    ..List::for_resource::<Leases>()
};

fn table(summary: &KeysSummary) -> Table {
    let more =
        (summary.more_leases > 0).then(|| format!("and {} more (/ searches the first 5000)", summary.more_leases));
    summary.leases.iter().map(|lease| Lease::of(lease).row()).collect::<Table>().with_omission_note(Tone::Dim, more)
}
