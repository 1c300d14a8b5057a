//! `schedule list` and `schedule history`.

use clap::Args;
use raftdeck_shared::{client::Client, plain::plain, wire};
use raftdeck_text::values;
use serde_json::{Value, json};

use super::rows;
use crate::{
    command::{Context, Execute, Impact, Outcome, Roles, roles},
    connect::CALL_TIMEOUT,
    failure::Failure,
    list::{Reader, Table, row::Row},
    out::Out,
};

const HISTORY: Table<2> = Table { columns: [("TIME (UTC)", "time"), ("JOB", "job")], short: None, optional: &[] };

#[derive(Debug, Args)]
pub struct List {}

impl Execute for List {
    const ROLES: Roles = roles::READERS_OF_JOBS;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let read = rows::read(&Reader::of(&context.target()?)?).await?;
        let reply = &read.found;
        let all: Vec<Value> = reply.schedules.iter().map(rows::schedule_json).collect();
        let json = json!({ "schedules": all, "applied": reply.applied });
        read.print(&context.out, json, || rows::schedules(&reply.schedules, context.out.columns))?;
        Ok(Outcome::PRINTED)
    }
}

#[derive(Debug, Args)]
pub struct History {
    /// Name of the schedule
    name: String,
}

impl Execute for History {
    const ROLES: Roles = roles::READERS_OF_JOBS;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let client = context.target()?.client_of_caller()?;
        history(&client, &self.name, &context.out).await?;
        Ok(Outcome::PRINTED)
    }
}

async fn history(client: &Client, name: &str, out: &Out) -> Result<(), Failure> {
    let reply = client.schedules(name, CALL_TIMEOUT).await?;
    let fires = reply.schedules.into_iter().next().map(|status| status.history).unwrap_or_default();
    let to_json = |fire: &wire::ScheduleFire| {
        let mut json = json!({ "scheduled_at_ms": fire.scheduled_at_ms, "job": fire.job });
        if fire.job.is_none() {
            json["skipped"] = fire.skipped.as_str().into();
        }
        json
    };
    out.print(&fires.iter().map(to_json).collect::<Vec<_>>(), || {
        let row = |fire: &wire::ScheduleFire| {
            let job = fire.job.map_or_else(|| format!("none ({})", plain(&fire.skipped)), |job| job.to_string());
            Row::default().field("time", values::date_time(fire.scheduled_at_ms)).field("job", job)
        };
        HISTORY.text(out.columns, &fires.iter().map(row).collect::<Vec<_>>())
    })
}
