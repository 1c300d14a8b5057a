//! The active faults. A link that is cut at both ends appears as a single row.

use std::collections::BTreeMap;

use raftdeck_admin::faults::list::Listed;
use raftdeck_cluster::faults;
use raftdeck_shared::faults::UNTIL_HEALED;

use super::{
    declaration::{Arity, List, ListAction, Operation, bind, column},
    row::{Row, Table, Value},
    source::LocalData,
};

pub(crate) const LIST: List = List {
    name: "faults",
    about: "active faults",
    view: "faults",
    columns: &[column("fault", 0), column("heals in", 0), column("effect", 1), column("by", 2)],
    local_rows: Some(local_rows),
    empty: "no active faults",
    actions: &[bind(
        &["e"],
        "heal-one",
        "heal the marked faults, or the one under the cursor",
        ListAction::Apply(Operation::new("heal", Arity::Together)),
    )],
    ..List::DEFAULT
};

/// Builds the rows from the faults in the statuses of the live nodes.
pub(crate) fn local_rows(LocalData { world, .. }: &LocalData<'_>) -> Table {
    let mut links = BTreeMap::new();
    let mut rows = Vec::<Row>::new();
    for (status, at) in world.nodes.iter().filter(|node| node.live()).filter_map(|node| node.status.as_ref()) {
        for fault in &status.faults {
            let listed = Listed::of(status.id(), fault, false, &|id| world.name(id));
            // Both ends of a cut link report it. `links` maps each pair of nodes to its row, so that the second report
            // is merged into the row of the first.
            if let Some(peer) = faults::cut(fault) {
                let row_index = *links.entry((status.id().min(peer), status.id().max(peer))).or_insert(rows.len());
                if let Some(other_end) = rows.get_mut(row_index) {
                    other_end.objects.push(listed.object);
                    continue;
                }
            }
            // The remaining time was measured when the status was sent, so subtract the status's age.
            let left = match fault.left_ms {
                UNTIL_HEALED => "when it is healed".into(),
                left_ms => Value::Span(left_ms.saturating_sub(world.age_ms(at.unix_ms))),
            };
            rows.push(listed.row().field("heals in", left));
        }
    }
    rows.into_iter().collect()
}
