//! The jobs that limits and keys hold back, and those that they wait for.

use std::sync::Arc;

use raftdeck_shared::{operations::roles::READERS_OF_JOBS, wire::Wait};

use super::{
    declaration::{Does, List},
    row::Row,
    source::{Answer, Api, CALL_MAX, Request},
};

pub(crate) const LIST: List = List {
    name: "waits",
    about: "jobs that limits and keys hold back",
    view: "flow",
    columns: &[("queue", 0), ("key", 1), ("held back", 0), ("next job", 2), ("waits for", 0)],
    read: Some(|api, request| Box::pin(read(api, request))),
    roles: READERS_OF_JOBS,
    empty: "no limit holds a job back",
    open: Some(Does::Show("jobs", "queue:{queue}")),
    ..List::PLAIN
};

async fn read(api: Arc<Api>, _: Request) -> Answer {
    Ok(api.client.limits(CALL_MAX).await?.waits.iter().map(row).collect())
}

pub(crate) fn row(wait: &Wait) -> Row {
    let behind = Vec::from_iter(wait.behind.iter().map(|job| format!("job {job}")));
    Row::new(&format!("{} {}", wait.queue, wait.key))
        .name("queue", &wait.queue)
        .field("key", &*wait.key)
        .field("held back", wait.waiting)
        .field("next job", wait.next)
        .field("waits for", if behind.is_empty() { "the rate limit".into() } else { behind.join(", ") })
}
