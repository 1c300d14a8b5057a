//! The effect of each fault, as the clocks of the nodes measured it.

use super::{
    declaration::{Does, List},
    row::{Row, Table, Value},
    source::Known,
};
use crate::{style::theme::Tone, world::outage::Incident};

pub(crate) const LIST: List = List {
    name: "incidents",
    about: "the measured effect of each fault",
    view: "faults",
    columns: &[
        ("at", 0),
        ("no leader", 0),
        ("stalled", 0),
        ("recovered", 2),
        ("refused", 3),
        ("duration", 1),
        ("what", 0),
    ],
    known: Some(known),
    empty: "no incidents on record",
    open: Some(Does::Moment),
    ..List::PLAIN
};

const LEGEND: &str = "stalled: longest wait for a commit   refused: your submits   -: not measured";

fn known(Known { world, .. }: &Known<'_>) -> Table {
    let table: Table = world.incidents().iter().map(row).collect();
    let legend = (!table.rows.is_empty()).then(|| LEGEND.into());
    table.noting(Tone::Dim, legend)
}

fn row(incident: &Incident) -> Row {
    let time = |ms: Option<u64>, none: &str| ms.map_or(none.into(), Value::Span);
    let leaderless = Some(incident.leaderless_ms).filter(|ms| *ms > 0);
    // Then the effect is not that of these causes alone.
    let overlaps = if incident.overlaps { "overlaps another: " } else { "" };
    Row::new(&incident.at_ms)
        .field("at", Value::Time(incident.at_ms))
        .toned("no leader", time(leaderless, "none"), if leaderless.is_some() { Tone::Warn } else { Tone::Good })
        .field("stalled", time(incident.stall_ms, "-"))
        .field("recovered", time(incident.recovered_ms, "-"))
        .field("refused", incident.refused)
        .field("duration", time(incident.over_ms, "ongoing"))
        .toned("what", format!("{overlaps}{}", incident.name()), Tone::Title)
        .argument("at_ms", Some(incident.at_ms))
}
