//! The workers that have registered.

use std::sync::Arc;

use raftdeck_control::text::{now_ms, schedules::worker_row};
use raftdeck_shared::operations::roles::READERS_OF_JOBS;

use super::{
    call::Call,
    declaration::{Does, List, on},
    row::Row,
    source::{Answer, Api, CALL_MAX, Request},
};

pub(crate) const LIST: List = List {
    name: "workers",
    about: "workers with their handlers and labels",
    view: "flow",
    columns: &[("worker", 0), ("state", 0), ("running", 0), ("seen", 2), ("labels", 3), ("handlers", 1)],
    read: Some(|api, request| Box::pin(read(api, request))),
    roles: READERS_OF_JOBS,
    empty: "none registered; the nodes run jobs themselves",
    actions: &[
        on(&["P"], "quiet", "give the worker no new jobs, or jobs again", Does::Each("quiet", toggle_quiet)),
        on(
            &["m"],
            "jobs-of-worker",
            "the jobs that the worker runs",
            Does::Show("jobs", |row| Some(format!("state:running worker:{}", row.given("worker")?))),
        ),
    ],
    ..List::PLAIN
};

async fn read(api: Arc<Api>, _: Request) -> Answer {
    Ok(api.client.workers(CALL_MAX).await?.workers.iter().map(|worker| worker_row(worker, now_ms())).collect())
}

fn toggle_quiet(row: &Row) -> Option<Call> {
    let call = Call::new("quiet").value(row.given("worker")?);
    Some(if row.given("quiet").is_some() { call.option("--off") } else { call })
}
