//! The queues that have limits.

use std::sync::Arc;

use raftdeck_control::text::schedules::limits_row;
use raftdeck_shared::operations::roles::READERS_OF_JOBS;

use super::{
    call::Call,
    declaration::{Does, FormSpec, List, Word, on},
    row::Table,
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
        on(
            &["D"],
            "remove-limit",
            "remove the limits of the queue",
            Does::Each("limit", |row| Some(Call::new("limit").option("--none").value(row.given("queue")?))),
        ),
    ],
    ..List::PLAIN
};

const SET: FormSpec = FormSpec::new("Limits of a queue", "limit _", &[("queue", Word::Name)]);

async fn read(api: Arc<Api>, _: Request) -> Answer {
    let reply = api.client.limits(CALL_MAX).await?;
    Ok(reply.queues.iter().map(limits_row).collect::<Table>().at_entry(reply.applied))
}
