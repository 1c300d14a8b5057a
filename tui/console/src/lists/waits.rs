//! The jobs that limits and keys hold back, and those that they wait for.

use std::sync::Arc;

use raftdeck_control::text::schedules::wait_row;
use raftdeck_shared::operations::roles::READERS_OF_JOBS;

use super::{
    declaration::{Does, List},
    source::{Answer, Api, CALL_MAX, Request},
};

pub(crate) const LIST: List = List {
    name: "waits",
    title: Some("throttled"),
    about: "jobs that limits and keys hold back",
    view: "flow",
    columns: &[("queue", 0), ("key", 1), ("held back", 0), ("next job", 2), ("waits for", 0)],
    read: Some(|api, request| Box::pin(read(api, request))),
    roles: READERS_OF_JOBS,
    empty: "no limit holds a job back",
    open: Some(Does::Show("jobs", |row| Some(format!("queue:{}", row.given("queue")?)))),
    ..List::PLAIN
};

async fn read(api: Arc<Api>, _: Request) -> Answer {
    Ok(api.client.limits(CALL_MAX).await?.waits.iter().map(wait_row).collect())
}
