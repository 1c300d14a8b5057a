//! The key ranges that clients watch. Watches are local to each node.

use raftdeck_admin::{
    keys::watches::{Watched, Watches},
    list::Resource as _,
};
use raftdeck_text::tone::Tone;

use super::{
    declaration::{List, Scope},
    row::Table,
    source::LocalData,
};

pub(crate) const LIST: List = List {
    name: "watches",
    about: "watches of keys",
    view: "keys",
    columns: Watches::COLUMNS,
    scope: Scope::Group,
    local_rows: Some(local_rows),
    ..List::DEFAULT
};

/// Merges the watches from each replica's latest key summary, with a note for each node that failed to answer.
fn local_rows(LocalData { world, .. }: &LocalData<'_>) -> Table {
    let mut summaries = Vec::new();
    let mut more = 0_u64;
    let mut notes = Vec::new();
    for node in world.nodes.iter().filter(|node| !world.has_left(node) && world.has_replica(node)) {
        match &node.keys {
            _ if !node.live() => {
                notes.push((Tone::Warn, format!("{} does not answer; its watches are not shown", node.name)));
            }
            Some(Err(why)) => notes.push((Tone::Warn, format!("{}: {why}", node.name))),
            Some(Ok(summary)) => {
                more = more.saturating_add(summary.more_watchers);
                summaries.push((&*node.name, &**summary));
            }
            None => {}
        }
    }
    Table { notes, ..Watched::of_all(summaries).iter().map(Watched::row).collect() }
        .with_note(Tone::Dim, (more > 0).then(|| format!("and {more} more")))
}
