//! The clients that hold or wait for a lock, in queue order. Elections are locks too.

use raftdeck_admin::keys::locks::{Claim, Locks};
use raftdeck_shared::wire::KeysSummary;
use raftdeck_text::tone::Tone;

use super::{
    declaration::{Arity, List, ListAction, Operation, Scope, bind},
    keys,
    row::Table,
    source::LocalData,
};

pub(crate) const LIST: List = List {
    name: "locks",
    about: "locks with their holders and waiters",
    view: "keys",
    scope: Scope::Group,
    read: Some(|reader, request| Box::pin(async move { Ok(table(&keys::find(&reader, &request, None).await?)) })),
    local_rows: Some(|LocalData { world, .. }| world.key_summary().map(table).unwrap_or_default()),
    actions: &[bind(
        &["D"],
        "release",
        "take the lock, or its place in the queue, from this client",
        ListAction::Apply(Operation::new("keys delete", Arity::Each)),
    )],
    ..List::for_resource::<Locks>()
};

fn table(summary: &KeysSummary) -> Table {
    let unknown =
        summary.locks_unknown.then(|| "locks are not shown: there are too many, or a large write is under way".into());
    let more = (summary.more_locks > 0).then(|| format!("and {} more (/ searches them)", summary.more_locks));
    summary
        .locks
        .iter()
        .map(|claim| Claim::of(claim).row())
        .collect::<Table>()
        .with_omission_note(Tone::Warn, unknown)
        .with_omission_note(Tone::Dim, more)
}
