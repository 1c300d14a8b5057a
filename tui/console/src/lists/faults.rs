//! The active faults. A link that is cut at both ends is one of them.

use std::collections::BTreeMap;

use super::{
    call::Call,
    declaration::{Does, List, on},
    row::{Row, Table, Value},
    source::Known,
};
use crate::{
    style::theme::Tone,
    world::{fact::NEVER, fault},
};

pub(crate) const LIST: List = List {
    name: "faults",
    about: "active faults",
    view: "faults",
    columns: &[("fault", 0), ("heals in", 0), ("effect", 1), ("by", 2)],
    known: Some(known),
    empty: "no active faults",
    actions: &[on(
        &["e"],
        "heal-one",
        "heal the marked faults, or the one under the cursor",
        Does::Together("heal", heal),
    )],
    ..List::PLAIN
};

pub(crate) fn known(Known { world, .. }: &Known<'_>) -> Table {
    let (mut links, mut rows) = (BTreeMap::new(), Vec::<Row>::new());
    for (node, (status, at)) in
        world.nodes.iter().filter(|node| node.live()).filter_map(|node| Some((node, node.status.as_ref()?)))
    {
        for fault in &status.faults {
            let id = format!("{}:{}", node.name, fault.id);
            let what = match fault::cut(fault) {
                Some(peer) => {
                    let place = *links.entry((status.id().min(peer), status.id().max(peer))).or_insert(rows.len());
                    if let Some(other_end) = rows.get_mut(place) {
                        *other_end = std::mem::take(other_end).argument("other", Some(id));
                        continue;
                    }
                    format!("link {} - {} is cut", node.name, world.name(peer))
                }
                None => fault::name(&node.name, fault, &|peer| world.name(peer)),
            };
            let left = match fault.left_ms {
                NEVER => "when it is healed".into(),
                left_ms => Value::Span(left_ms.saturating_sub(world.now.run_ms.saturating_sub(at.run_ms))),
            };
            let row = Row::new(&id)
                .toned("fault", what, Tone::Bad)
                .field("heals in", left)
                .field("effect", fault::effect(fault));
            rows.push(row.toned("by", &*fault.label, Tone::Dim).argument("id", Some(&id)));
        }
    }
    rows.into_iter().collect()
}

fn heal(rows: &[Row]) -> Vec<Call> {
    let ids = rows.iter().flat_map(|row| [row.given("id"), row.given("other")]).flatten();
    vec![ids.fold(Call::new("heal"), Call::value)]
}
