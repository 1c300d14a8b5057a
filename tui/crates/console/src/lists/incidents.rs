//! Past and ongoing problems, with their start and end times.

use raftdeck_admin::{list::row::Value, problems::incidents};
use raftdeck_cluster::world::outage::Outage;
use raftdeck_text::tone::Tone;

use super::{
    declaration::{List, ListAction, column},
    row::{Row, Table},
    source::LocalData,
};

pub(crate) const LIST: List = List {
    name: "incidents",
    about: "past and present problems, with their start and end",
    view: "faults",
    columns: &[
        column("since", 0),
        column("duration", 0),
        column("object", 0),
        column("severity", 2),
        column("problem", 0),
    ],
    fields: super::problems::CAUSE,
    local_rows: Some(local_rows),
    details: &["problem", "effects"],
    empty: "no incidents on record",
    open: Some(ListAction::Moment),
    ..List::DEFAULT
};

/// Builds the rows from the incidents in the nodes' journals or, without journals, from the outages that we observed.
fn local_rows(LocalData { world, .. }: &LocalData<'_>) -> Table {
    match world.incidents() {
        Some(all) => Table::from_iter(all.iter().map(incidents::row))
            .with_note(Tone::Dim, world.outages.newest().next().map(describe)),
        None => world.outages.newest().map(outage_row).collect(),
    }
}

fn describe(outage: &Outage) -> String {
    let cost = outage.cost();
    if cost.is_empty() { outage.name() } else { format!("{}: {cost}", outage.name()) }
}

/// Builds a row from a known fault. Used for lessons and recordings, which have no journals to derive incidents from.
fn outage_row(outage: &Outage) -> Row {
    Row::new(&outage.at_ms)
        .field("since", Value::Time(outage.at_ms))
        .field("duration", incidents::duration(outage.over_ms))
        .field("object", "cluster")
        .field("problem", describe(outage))
        .argument("at_ms", Some(outage.at_ms))
}
