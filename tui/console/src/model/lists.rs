//! What the lists of the views contain, and the row under the cursor.

use std::collections::BTreeMap;

use raftdeck_shared::{
    describe::kind,
    ids::NodeId,
    wire::{Job, QueueStatus},
};

use super::{Model, view::View};
use crate::world::{
    World, event_text, events,
    fact::NEVER,
    fault,
    filter::{Fields, Takes},
    jobs,
    trace::{self, Row, with_acks},
};

/// The fields of a message that a filter can name.
const MESSAGE_FIELDS: Fields =
    &[("node", Takes::Text), ("term", Takes::Number), ("kind", Takes::Kind), ("index", Takes::Number)];

/// Returns the fields that a filter of a view can name. A line of a log has only its text.
pub(crate) fn fields(view: View) -> Fields {
    match view {
        View::Cluster => events::FIELDS,
        View::Messages => MESSAGE_FIELDS,
        View::Jobs => jobs::FIELDS,
        View::Election
        | View::Queues
        | View::Log
        | View::Faults
        | View::Flow
        | View::Keys
        | View::Placement
        | View::Job => &[],
    }
}

pub(crate) fn messages(model: &Model) -> Vec<Row<'_>> {
    let world = model.shown();
    let hidden = &model.browse.hidden;
    let lost = world.losses.kept.iter().filter(|lost| !hidden.contains(&lost.group())).map(Row::Lost);
    let mut rows: Vec<Row<'_>> = world.trace().rows(hidden).flat_map(with_acks).chain(lost).collect();
    rows.sort_by_key(|row| row.stamp());
    if let Some(filter) = model.filter() {
        let name = |id| world.name(id);
        rows.retain(|row| match row {
            Row::Heard(o) | Row::Acks(o) => filter.wants(&event_text::text(o, &name), |field| match field {
                "node" => Some(name(NodeId(o.node))),
                "term" => Some(o.term.to_string()),
                "kind" => o.what.as_ref().map(|what| kind(what).0.to_owned()),
                "index" => trace::index(o).map(|index| index.to_string()),
                _ => None,
            }),
            Row::Lost(lost) => filter.wants(&lost.sentence(&name), |field| match field {
                "node" => Some(name(lost.from)),
                "kind" => Some("lost".to_owned()),
                _ => None,
            }),
        });
    }
    rows
}

pub(crate) fn queue_under_cursor(model: &Model) -> Option<QueueStatus> {
    let queues = model.shown().queues();
    queues.get(model.browse.row(View::Queues).min(queues.len().checked_sub(1)?)).cloned()
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ActiveFault {
    pub(crate) what: String,
    pub(crate) left_ms: u64,
    /// `NODE:NUMBER`, as on the command line. A link that is cut at both ends has two.
    pub(crate) ids: Vec<String>,
}

/// Returns the active faults. A link that is cut at both ends is one of them.
pub(crate) fn faults(world: &World) -> Vec<ActiveFault> {
    let mut links: BTreeMap<(NodeId, NodeId), usize> = BTreeMap::new();
    let mut faults: Vec<ActiveFault> = Vec::new();
    for node in world.nodes.iter().filter(|n| n.live()) {
        let Some((status, at)) = &node.status else { continue };
        for fault in &status.faults {
            let left_ms = match fault.left_ms {
                NEVER => NEVER,
                left_ms => left_ms.saturating_sub(world.now.run_ms.saturating_sub(at.run_ms)),
            };
            let id = format!("{}:{}", node.name, fault.id);
            let what = match fault::cut(fault) {
                Some(peer) => {
                    let link = (status.id().min(peer), status.id().max(peer));
                    if let Some(other_end) = links.get(&link) {
                        faults[*other_end].ids.push(id);
                        continue;
                    }
                    links.insert(link, faults.len());
                    format!("link {} - {} is cut", node.name, world.name(peer))
                }
                None => {
                    let peer = fault::peer(fault).map(|peer| format!(" -> {}", world.name(peer))).unwrap_or_default();
                    let effect = fault::effect(fault);
                    let effect = if effect.is_empty() { String::new() } else { format!(" ({effect})") };
                    format!("{}{peer}: {}{effect}", node.name, fault::describe(fault))
                }
            };
            faults.push(ActiveFault { what, left_ms, ids: vec![id] });
        }
    }
    faults
}

pub(crate) fn jobs(model: &Model) -> Vec<&Job> {
    let browse = &model.browse;
    let page = model.shown().jobs.as_deref();
    page.map(|page| jobs::listed(page, model.filter(), browse.jobs_by, browse.jobs_reversed)).unwrap_or_default()
}

/// Returns the job under the cursor: the last one if the list has become shorter.
pub(crate) fn job_under_cursor(model: &Model) -> Option<&Job> {
    let jobs = jobs(model);
    let at = model.browse.row(View::Jobs).min(jobs.len().checked_sub(1)?);
    jobs.get(at).copied()
}

/// What the leader is asked for in the view of jobs.
pub(crate) fn wanted(model: &Model) -> jobs::Wanted {
    let shown = model.shown();
    let listed = shown.jobs.iter().flat_map(|page| &page.jobs);
    let queues = shown.queues().iter().map(|queue| &*queue.name).chain(listed.clone().map(|job| &*job.queue));
    let handlers = model.handlers.iter().map(|name| &**name).chain(listed.map(|job| &*job.handler));
    jobs::wanted(model.filters.get(&View::Jobs), &queues, &handlers)
}
