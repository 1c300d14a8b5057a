//! The ranges of keys that clients watch. Each node has watches of its own.

use std::collections::BTreeMap;

use super::{
    declaration::{List, Scope},
    row::{Row, Table},
    source::Known,
};
use crate::style::theme::Tone;

pub(crate) const LIST: List = List {
    name: "watches",
    about: "watches of keys",
    view: "keys",
    columns: &[("watched", 0), ("watchers", 0), ("by node", 0)],
    scope: Scope::Group,
    known: Some(known),
    ..List::PLAIN
};

fn known(Known { world, .. }: &Known<'_>) -> Table {
    let (mut spans, mut more, mut notes) = (BTreeMap::<&str, (u64, Vec<String>)>::new(), 0_u64, Vec::new());
    for node in world.nodes.iter().filter(|node| !world.gone(node)) {
        match &node.keys {
            _ if !node.live() => {
                notes.push((Tone::Warn, format!("{} does not answer; its watches are not shown", node.name)));
            }
            Some(Err(why)) => notes.push((Tone::Warn, format!("{}: {why}", node.name))),
            Some(Ok(summary)) => {
                more = more.saturating_add(summary.more_watchers);
                for row in &summary.watches {
                    let (count, nodes) = spans.entry(&row.span).or_default();
                    *count = count.saturating_add(row.watchers);
                    nodes.push(format!("{} on {}", row.watchers, node.name));
                }
            }
            None => {}
        }
    }
    let row = |(span, (count, nodes)): (&str, (u64, Vec<String>))| {
        Row::new(&span).name("watched", span).field("watchers", count).field("by node", nodes.join(", "))
    };
    Table { notes, ..spans.into_iter().map(row).collect() }
        .noting(Tone::Dim, (more > 0).then(|| format!("and {more} more")))
}
