//! The leases in the key-value store. When a lease ends, the keys attached to it are deleted.

use raftdeck_admin::keys::leases::{Lease, Leases};
use raftdeck_shared::wire::KeysSummary;
use raftdeck_text::tone::Tone;

use super::{
    declaration::{Arity, Does, List, Operation, Scope, on},
    keys,
    row::Table,
    source::Known,
};

pub(crate) const LIST: List = List {
    name: "leases",
    about: "leases of keys",
    view: "keys",
    scope: Scope::Group,
    read: Some(|reader, request| Box::pin(async move { Ok(table(&keys::find(&reader, &request, None).await?)) })),
    known: Some(|Known { world, .. }| world.key_summary().map(table).unwrap_or_default()),
    actions: &[on(
        &["D"],
        "revoke-lease",
        "end the lease, and delete its keys",
        Does::Apply(Operation::new("keys revoke", Arity::Each)),
    )],
    ..List::of::<Leases>()
};

fn table(of: &KeysSummary) -> Table {
    let more = (of.more_leases > 0).then(|| format!("and {} more (/ searches the first 5000)", of.more_leases));
    of.leases.iter().map(|lease| Lease::of(lease).row()).collect::<Table>().lacking(Tone::Dim, more)
}
