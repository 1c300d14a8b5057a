//! The tables of the keys view: locks, keys and leases as one node has them, and the watches of all nodes.

use std::collections::BTreeMap;

use raftdeck_shared::wire::{KeysSummary, Role};

use super::{World, node::Node};
use crate::style::{
    text::{clean, fit, width},
    theme::Tone,
};

type Lines = Vec<(Tone, String)>;

const GAP: &str = "  ";

fn summaries(world: &World) -> impl Iterator<Item = (&Node, &KeysSummary)> {
    let live = world.nodes.iter().filter(|node| node.live());
    live.filter_map(|node| Some((node, node.keys.as_ref()?.as_deref().ok()?)))
}

/// The summary with the highest revision; among equal ones, that of the newest leader.
pub(crate) fn newest(world: &World) -> Option<(&Node, &KeysSummary)> {
    let rank = |node: &Node| node.last_status().map(|status| (status.term, status.role() == Role::Leader));
    summaries(world).max_by_key(|(node, summary)| (summary.revision, rank(node)))
}

/// Renders the tables that have rows, at most `columns` cells wide.
pub(crate) fn lines(world: &World, columns: usize) -> Lines {
    let missing = world.nodes.iter().filter(|node| !world.gone(node)).filter_map(|node| match &node.keys {
        _ if !node.live() => Some(format!("{} does not answer; its watches are not shown", node.name)),
        Some(Err(why)) => Some(format!("{}: {}", node.name, clean(why))),
        _ => None,
    });
    let mut parts = match newest(world) {
        Some((_, of)) => vec![locks(of, columns), keys(of, columns), watches(world, columns), leases(of, columns)],
        None => vec![vec![(Tone::Dim, "the console has not read any keys at this moment".into())]],
    };
    parts.insert(parts.len() - 1, missing.map(|text| (Tone::Warn, text)).collect());
    parts.retain(|part| !part.is_empty());
    parts.join(&(Tone::Plain, String::new()))
}

fn locks(of: &KeysSummary, columns: usize) -> Lines {
    if of.locks_unknown {
        return vec![(Tone::Warn, "locks are not shown: there are too many leases to search".into())];
    }
    let rows = of.locks.iter().map(|row| {
        let (tone, state) = if row.holds { (Tone::Good, "holds") } else { (Tone::Plain, "waits") };
        let left = format!("{} s", row.left_s);
        (tone, [row.lock.clone(), state.into(), row.client.clone(), row.token.to_string(), lease(row.lease), left])
    });
    table(["LOCK", "STATE", "CLIENT", "TOKEN", "LEASE", "LEFT"], rows, of.more_locks, columns)
}

fn keys(of: &KeysSummary, columns: usize) -> Lines {
    if of.key_count == 0 {
        return vec![(Tone::Dim, "no keys (`raftdeck keys put` writes one)".into())];
    }
    let rows = of
        .keys
        .iter()
        .map(|row| (Tone::Plain, [row.key.clone(), row.value.clone(), row.modified.to_string(), lease(row.lease)]));
    table(["KEY", "VALUE", "REVISION", "LEASE"], rows, of.more_keys, columns)
}

fn watches(world: &World, columns: usize) -> Lines {
    let (mut spans, mut more) = (BTreeMap::<&str, (u64, Vec<String>)>::new(), 0_u64);
    for (node, summary) in summaries(world) {
        more = more.saturating_add(summary.more_watchers);
        for row in &summary.watches {
            let (count, nodes) = spans.entry(&row.span).or_default();
            *count = count.saturating_add(row.watchers);
            nodes.push(format!("{} on {}", row.watchers, node.name));
        }
    }
    let rows = spans
        .into_iter()
        .map(|(span, (count, nodes))| (Tone::Plain, [span.into(), count.to_string(), nodes.join(", ")]));
    table(["WATCHED", "WATCHERS", "BY NODE"], rows, more, columns)
}

fn leases(of: &KeysSummary, columns: usize) -> Lines {
    let rows = of.leases.iter().map(|row| {
        let (ttl, left) = (format!("{} s", row.ttl_s), format!("{} s", row.left_s));
        (Tone::Plain, [lease(row.lease), ttl, left, row.key_count.to_string(), row.first_key.clone()])
    });
    table(["LEASE", "TTL", "LEFT", "KEYS", "FIRST KEY"], rows, of.more_leases, columns)
}

fn lease(id: i64) -> String {
    if id == 0 { "-".into() } else { format!("{id:x}") }
}

/// Renders rows below their heads. Keys and values may be long, so the widest columns are cut until the table fits.
fn table<const N: usize>(
    heads: [&str; N],
    rows: impl Iterator<Item = (Tone, [String; N])>,
    more: u64,
    columns: usize,
) -> Lines {
    let mut all = vec![(Tone::Title, heads.map(String::from))];
    all.extend(rows.map(|(tone, cells)| (tone, cells.map(|cell| clean(&cell)))));
    if all.len() == 1 && more == 0 {
        return Vec::new();
    }
    let mut widths: [usize; N] =
        std::array::from_fn(|at| all.iter().map(|(_, cells)| width(&cells[at])).max().unwrap_or(0));
    for _ in columns.saturating_sub(GAP.len() * (N - 1))..widths.iter().sum() {
        *widths.iter_mut().max().expect("a table has columns") -= 1;
    }
    let line = |cells: &[String; N]| {
        cells.iter().zip(widths).map(|(cell, width)| fit(cell, width, false)).collect::<Vec<_>>().join(GAP)
    };
    let more = (more > 0).then(|| (Tone::Dim, format!("and {more} more")));
    all.iter().map(|(tone, cells)| (*tone, line(cells))).chain(more).collect()
}
