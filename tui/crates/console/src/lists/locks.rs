//! The clients that hold or wait for a lock, in queue order. Elections are locks too.

use raftdeck_admin::keys::locks::{Claim, Locks};
use raftdeck_shared::wire::KeysSummary;
use raftdeck_text::tone::Tone;

use super::{
    declaration::{Arity, Does, List, Operation, Scope, on},
    keys,
    row::Table,
    source::Known,
};

pub(crate) const LIST: List = List {
    name: "locks",
    about: "locks with their holders and waiters",
    view: "keys",
    scope: Scope::Group,
    read: Some(|reader, request| Box::pin(async move { Ok(table(&keys::find(&reader, &request, None).await?)) })),
    known: Some(|Known { world, .. }| world.key_summary().map(table).unwrap_or_default()),
    actions: &[on(
        &["D"],
        "release",
        "take the lock, or its place in the queue, from this client",
        Does::Apply(Operation::new("keys delete", Arity::Each)),
    )],
    ..List::of::<Locks>()
};

fn table(of: &KeysSummary) -> Table {
    let unknown = of.locks_unknown.then(|| "locks are not shown: there are too many leases to search".into());
    let more = (of.more_locks > 0).then(|| format!("and {} more (/ searches them)", of.more_locks));
    of.locks
        .iter()
        .map(|claim| Claim::of(claim).row())
        .collect::<Table>()
        .lacking(Tone::Warn, unknown)
        .lacking(Tone::Dim, more)
}
