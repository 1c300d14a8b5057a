//! `raftdeck schedule`: jobs that are submitted at the times of a cron expression.

use std::time::Duration;

use clap::{Args, Subcommand};
use raftdeck_control::{
    cluster::{CALL_WITHIN, Target},
    failure::Failure,
    text::{Table, count_jobs, ms, schedules, values},
};
use raftdeck_jobs::{CatchUp, ClockChange, Cron, Overlap, Timing};
use raftdeck_shared::{
    client::Client,
    plain::plain,
    wire::{
        self, ChangeScheduleRequest, ScheduleReply, SetScheduleRequest, TimeRange, change_schedule_request::Change,
    },
};
use serde_json::{Value, json};

use super::{moment::Moment, options::JobArgs, submit::payload};
use crate::Out;

#[derive(Debug, Subcommand)]
pub enum Schedule {
    /// Add a schedule, e.g. `add report --cron '0 6 * * mon-fri' --time-zone Europe/Berlin build-report`
    Add(Box<Add>),
    /// List schedules and their next times
    List,
    /// List the last 1000 scheduled times, and the job of each
    History {
        /// Name of the schedule
        name: String,
    },
    /// Pause a schedule; times that come during the pause are left out
    Pause {
        /// Name of the schedule
        name: String,
        /// Reason for the pause
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
        note: String,
    },
    /// Resume a paused schedule
    Resume {
        /// Name of the schedule
        name: String,
    },
    /// Remove a schedule and its history; its jobs stay
    Remove {
        /// Name of the schedule
        name: String,
    },
    /// Submit a job for each past scheduled time that has none, at most 1000
    Backfill {
        /// Name of the schedule
        name: String,
        /// First time: RFC 3339 or unix milliseconds
        #[arg(long, value_name = "TIME")]
        from: Moment,
        /// Last time [default: now]
        #[arg(long, value_name = "TIME")]
        to: Option<Moment>,
    },
}

#[derive(Debug, Args)]
pub struct Add {
    /// Name of the schedule
    name: String,
    /// Handler that runs the jobs
    handler: String,
    /// Input of each job; `-` reads stdin
    #[arg(allow_negative_numbers = true)]
    payload: Option<std::ffi::OsString>,
    /// When: minute, hour, day, month, weekday; with six fields, the second is first. Or @daily, @hourly, @every 90m, ..
    #[arg(long, value_name = "EXPRESSION")]
    cron: String,
    /// Time zone of the expression, such as Europe/Berlin [default: UTC]
    #[arg(long, visible_alias = "tz", value_name = "ZONE")]
    time_zone: Option<String>,
    /// While the last job has not finished: skip, allow, or cancel it
    #[arg(long, value_name = "POLICY", default_value = "skip")]
    overlap: Overlap,
    /// Times missed while the cluster was down: run the last, none, or all (in turn, unless they may overlap)
    #[arg(long, value_name = "POLICY", default_value = "last")]
    catch_up: CatchUp,
    /// Leave out times that were missed longer ago
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = values::duration)]
    catch_up_within: Duration,
    /// Times of day that a clock change leaves out or repeats: run once, skip, or twice
    #[arg(long, value_name = "POLICY", default_value = "once")]
    clock_change: ClockChange,
    /// Delay each job by a random time up to this long
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    jitter: Option<Duration>,
    /// Begin at this time: RFC 3339 or unix milliseconds
    #[arg(long, value_name = "TIME")]
    start: Option<Moment>,
    /// End at this time
    #[arg(long, value_name = "TIME")]
    end: Option<Moment>,
    /// Replace the schedule of that name, if there is one
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    job: JobArgs,
}

impl Schedule {
    pub fn changes_cluster(&self) -> bool {
        !matches!(self, Schedule::List | Schedule::History { .. })
    }
}

const HISTORY: Table<2> = Table { columns: [("TIME (UTC)", "time"), ("JOB", "job")], short: None, optional: &[] };

pub async fn run(target: &Target, schedule: &Schedule, out: Out) -> Result<(), Failure> {
    let client = target.client_of_caller()?;
    match schedule {
        Schedule::Add(args) => add(&client, args, out).await,
        Schedule::List => {
            let reply = client.schedules("", CALL_WITHIN).await?;
            let schedules: Vec<Value> = reply.schedules.iter().map(schedules::schedule_json).collect();
            out.print(&json!({ "schedules": schedules, "applied": reply.applied }), || {
                schedules::schedules(&reply.schedules, out.columns)
            })
        }
        Schedule::History { name } => history(&client, name, out).await,
        Schedule::Pause { name, note } => {
            let reply = change(&client, name, Change::Pause(note.clone())).await?;
            done(name, &reply, if reply.changed { "paused" } else { "is already paused" }, out)
        }
        Schedule::Resume { name } => {
            let reply = change(&client, name, Change::Resume(true)).await?;
            done(name, &reply, if reply.changed { "resumed" } else { "is not paused" }, out)
        }
        Schedule::Remove { name } => done(name, &change(&client, name, Change::Remove(true)).await?, "removed", out),
        Schedule::Backfill { name, from, to } => {
            let range = TimeRange {
                from_ms: from.resolve("--from", out),
                until_ms: to.map_or(u64::MAX, |to| to.resolve("--to", out)),
            };
            let reply = change(&client, name, Change::Backfill(range)).await?;
            done(name, &reply, &format!("submitted {}", count_jobs(reply.submitted)), out)
        }
    }
}

async fn add(client: &Client, args: &Add, out: Out) -> Result<(), Failure> {
    let job = wire::NewJob { payload: payload(args.payload.as_deref())?, ..args.job.job(&args.handler, None)? };
    if Timing::parse(&args.cron).is_ok_and(|timing| Cron::has_unusual_question_mark(timing.expression)) {
        out.warn("--cron: `?` is read as `*`; it is usual only for the day of the month or of the week");
    }
    let schedule = wire::Schedule {
        name: args.name.clone(),
        cron: args.cron.clone(),
        time_zone: args.time_zone.clone().unwrap_or_default(),
        job: Some(job),
        overlap: args.overlap.as_str().into(),
        catch_up: args.catch_up.as_str().into(),
        catch_up_ms: Some(ms(args.catch_up_within)),
        jitter_ms: args.jitter.map_or(0, ms),
        clock_change: args.clock_change.as_str().into(),
        start_ms: args.start.map(|start| start.resolve("--start", out)),
        end_ms: args.end.map(|end| end.resolve("--end", out)),
    };
    let is_over = schedule.end_ms.is_some_and(|end_ms| end_ms < values::now_ms());
    let request = SetScheduleRequest { schedule: Some(schedule), replace: args.replace, session: None };
    let reply = client.call(request, CALL_WITHIN).await?;
    let what = if reply.changed { "added" } else { "exists already" };
    let what = format!("{what}{}", if is_over { "; its end has passed" } else { "" });
    // The schedule is there, whether this read succeeds or not.
    let read = client.schedules(&args.name, CALL_WITHIN).await.map(|reply| reply.schedules).unwrap_or_default();
    let upcoming = read.into_iter().next().map(|status| status.upcoming_ms).filter(|times| !times.is_empty());
    print(&args.name, &reply, &what, &upcoming.unwrap_or_else(|| Vec::from_iter(reply.next_ms)), out)
}

async fn change(client: &Client, name: &str, change: Change) -> Result<ScheduleReply, Failure> {
    let request = ChangeScheduleRequest { name: name.to_owned(), change: Some(change), session: None };
    Ok(client.call(request, CALL_WITHIN).await?)
}

fn done(name: &str, reply: &ScheduleReply, what: &str, out: Out) -> Result<(), Failure> {
    print(name, reply, what, reply.next_ms.as_slice(), out)
}

fn print(name: &str, reply: &ScheduleReply, what: &str, upcoming_ms: &[u64], out: Out) -> Result<(), Failure> {
    let ScheduleReply { changed, next_ms, submitted, index } = reply;
    let json = json!({
        "name": name, "changed": changed, "next_ms": next_ms, "upcoming_ms": upcoming_ms, "submitted": submitted, "index": index,
    });
    let times = ["; next at", ", then", " and"].into_iter().zip(upcoming_ms);
    let times = String::from_iter(times.map(|(word, at_ms)| format!("{word} {} UTC", values::date_time(*at_ms))));
    out.print(&json, || format!("schedule {}: {what}{times}", plain(name)))
}

async fn history(client: &Client, name: &str, out: Out) -> Result<(), Failure> {
    let reply = client.schedules(name, CALL_WITHIN).await?;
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
            [values::date_time(fire.scheduled_at_ms), job]
        };
        HISTORY.text(out.columns, &fires.iter().map(row).collect::<Vec<_>>())
    })
}
