//! The queues that have limits.

use std::{sync::Arc, time::Duration};

use raftdeck_control::text::format_duration;
use raftdeck_shared::{
    operations::roles::READERS_OF_JOBS,
    wire::{QueueLimits, Rate},
};

use super::{
    declaration::{Does, FormSpec, List, Word, on},
    row::{Row, Table},
    source::{Answer, Api, CALL_MAX, Request},
};

pub(crate) const LIST: List = List {
    name: "limits",
    about: "limits of queues",
    view: "flow",
    columns: &[("queue", 0), ("running", 0), ("rate", 0), ("running-per-key", 1), ("rate-per-key", 2), ("waiting", 0)],
    read: Some(|api, request| Box::pin(read(api, request))),
    roles: READERS_OF_JOBS,
    empty: "none (A sets one)",
    actions: &[
        on(&["e"], "edit-limit", "change the limits of the queue", Does::Form(&FormSpec { edits: true, ..SET })),
        on(&["A"], "add-limit", "limit another queue", Does::Form(&SET)),
        on(&["D"], "remove-limit", "remove the limits of the queue", Does::Each("limit --none {queue}")),
    ],
    ..List::PLAIN
};

const SET: FormSpec = FormSpec::new("Limits of a queue", "limit _", &[("queue", Word::Name)]);

async fn read(api: Arc<Api>, _: Request) -> Answer {
    let reply = api.client.limits(CALL_MAX).await?;
    Ok(reply.queues.iter().map(row).collect::<Table>().at_entry(reply.applied))
}

pub(crate) fn row(limits: &QueueLimits) -> Row {
    let mut row = Row::new(&limits.queue).name("queue", &limits.queue);
    for (name, limit) in
        [("running", limits.running), ("running-per-key", limits.running_per_key), ("waiting", limits.waiting)]
    {
        row = row.field(name, limit).argument(name, limit);
    }
    for (name, rate) in [("rate", limits.rate), ("rate-per-key", limits.rate_per_key)] {
        let rate = rate
            .map(|Rate { jobs, period_ms }| format!("{jobs}/{}", format_duration(Duration::from_millis(period_ms))));
        row = row.field(name, rate.clone()).argument(name, rate);
    }
    row
}
