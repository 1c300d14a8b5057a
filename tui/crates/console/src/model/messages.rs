//! The rows of the messages view.

use raftdeck_cluster::world::{
    events::{
        event_text,
        filter::{FieldType, Fields},
    },
    messages::trace::{self, TraceStep, with_acks},
};
use raftdeck_shared::{describe::kind, ids::NodeId};

use super::Model;

/// The fields of a message that a filter can name.
pub(crate) const FIELDS: Fields =
    &[("node", FieldType::Text), ("term", FieldType::Number), ("kind", FieldType::Kind), ("index", FieldType::Number)];

/// Returns the observed and the lost messages in order, without those that are hidden or filtered out.
pub(crate) fn rows(model: &Model) -> Vec<TraceStep<'_>> {
    let world = model.shown();
    let hidden = &model.browse.hidden;
    let lost = world.losses.lost.iter().filter(|lost| !hidden.contains(&lost.group())).map(TraceStep::Lost);
    let mut rows: Vec<TraceStep<'_>> = world.trace().rows(hidden).flat_map(with_acks).chain(lost).collect();
    rows.sort_by_key(|row| row.stamp());
    if let Some(filter) = model.filter() {
        let name = |id| world.name(id);
        rows.retain(|row| match row {
            TraceStep::Heard(o) | TraceStep::Acks(o) => {
                filter.matches(&event_text::text(o, &name), |field| match field {
                    "node" => Some(name(NodeId(o.node))),
                    "term" => Some(o.term.to_string()),
                    "kind" => o.what.as_ref().map(|what| kind(what).0.to_owned()),
                    "index" => trace::index(o).map(|index| index.to_string()),
                    _ => None,
                })
            }
            TraceStep::Lost(lost) => filter.matches(&lost.sentence(&name), |field| match field {
                "node" => Some(name(lost.from)),
                "kind" => Some("lost".to_owned()),
                _ => None,
            }),
        });
    }
    rows
}
