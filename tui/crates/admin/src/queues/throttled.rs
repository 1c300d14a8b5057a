//! `throttled`: the jobs that limits and ordering keys hold back.

use clap::Args;
use raftdeck_shared::{query::Query, wire};
use serde::Serialize;

use super::limits;
use crate::{
    command::{Roles, roles},
    failure::Failure,
    list::{Columns, Partial, Reader, Resource, Row, column},
};

#[derive(Debug, Args)]
pub struct Throttled {}

impl Resource for Throttled {
    const ROLES: Roles = roles::READERS_OF_JOBS;
    const COLUMNS: Columns =
        &[column("queue", 0), column("key", 1), column("held back", 0), column("next job", 2), column("waits for", 0)];
    const JSON_FIELD: Option<&str> = Some("throttled");
    type Report = Vec<Wait>;

    async fn read(&self, reader: &Reader) -> Result<Partial<Vec<Wait>>, Failure> {
        Ok(limits::read(reader).await?.map(|reply| reply.waits.into_iter().map(Wait::of).collect()))
    }

    fn rows(waits: &Self::Report) -> Vec<Row> {
        waits.iter().map(Wait::row).collect()
    }
}

/// The jobs that are held back in one queue, or under one ordering key of a queue.
#[derive(Debug, Serialize)]
pub struct Wait {
    queue: String,
    key: String,
    waiting: u64,
    next: Option<u64>,
    /// Up to five of the jobs that they are waiting for. If this is empty, they are waiting for the rate limit.
    behind: Vec<u64>,
}

impl Wait {
    pub fn of(wire::Wait { queue, key, waiting, next, behind }: wire::Wait) -> Wait {
        Wait { queue, key, waiting, next, behind }
    }

    pub fn row(&self) -> Row {
        let behind = match &self.behind[..] {
            [] => "the rate limit".into(),
            [job] => format!("job {job}"),
            jobs => format!("jobs {}", Vec::from_iter(jobs.iter().map(u64::to_string)).join(", ")),
        };
        Row::new(&format!("{} {}", self.queue, self.key))
            .leading_to(Query::default().in_queues([self.queue.as_str()]).with_key(&self.key))
            .name("queue", &self.queue)
            .field("key", &*self.key)
            .field("held back", self.waiting)
            .field("next job", self.next)
            .field("waits for", behind)
    }
}
