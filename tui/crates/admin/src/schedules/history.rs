//! `schedule history`: the recent runs of a schedule.

use clap::Args;
use raftdeck_shared::{plain::plain, wire::ScheduleFire};
use serde::Serialize;

use crate::{
    command::{Roles, roles},
    failure::Failure,
    list::{Columns, Partial, Reader, Resource, Row, Value, column},
};

#[derive(Debug, Args)]
pub struct History {
    /// Name of the schedule
    name: String,
}

#[derive(Debug, Serialize)]
pub struct Run {
    scheduled_at_ms: u64,
    job: Option<u64>,
    /// Why there is no job.
    #[serde(skip_serializing_if = "Option::is_none")]
    skipped: Option<String>,
}

impl Resource for History {
    const ROLES: Roles = roles::READERS_OF_JOBS;
    const COLUMNS: Columns = &[column("time", 0).titled("TIME (UTC)"), column("job", 0)];
    type Report = Vec<Run>;

    async fn read(&self, reader: &Reader) -> Result<Partial<Vec<Run>>, Failure> {
        let reply = reader.client.schedules(&self.name, reader.timeout).await?;
        let fires = reply.schedules.into_iter().next().map(|status| status.history).unwrap_or_default();
        let run = |ScheduleFire { scheduled_at_ms, job, skipped }| Run {
            scheduled_at_ms,
            job,
            skipped: job.is_none().then_some(skipped),
        };
        Ok(Partial::complete(fires.into_iter().map(run).collect()))
    }

    fn rows(runs: &Self::Report) -> Vec<Row> {
        let row = |run: &Run| {
            let row = Row::default().field("time", Value::Time(run.scheduled_at_ms));
            match &run.skipped {
                Some(why) => row.field("job", format!("none ({})", plain(why))),
                None => row.field("job", run.job),
            }
        };
        runs.iter().map(row).collect()
    }
}
