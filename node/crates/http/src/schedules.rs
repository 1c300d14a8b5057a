//! Routes for managing schedules.

use raftdeck_shared::wire::{self, change_schedule_request::Change};
use raftdeck_types::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    call::{self, HttpCall, Idempotency},
    error::Error,
    new_job::NewJob,
    route::{Output, Route},
    values::{Moment, Nothing, State, moment_ms, non_empty},
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET /v1/schedules", "Schedules", "List the schedules", list),
        Route::new(
            "GET /v1/schedules/{name}",
            "Schedules",
            "Read a schedule, with its next times and its history",
            get,
        ),
        Route::new("PUT /v1/schedules/{name}", "SetSchedule", "Add a schedule, or replace it", set),
        Route::new("DELETE /v1/schedules/{name}", "ChangeSchedule", "Remove a schedule; its jobs stay", remove),
        Route::new("POST /v1/schedules/{name}/pause", "ChangeSchedule", "Pause a schedule", pause),
        Route::new("POST /v1/schedules/{name}/resume", "ChangeSchedule", "Resume a schedule", resume),
        Route::new(
            "POST /v1/schedules/{name}/backfill",
            "ChangeSchedule",
            "Run past times that have no job, at most 1000",
            backfill,
        ),
    ]
}

#[derive(Serialize, JsonSchema)]
struct Schedule {
    name: String,
    cron: String,
    time_zone: String,
    handler: String,
    queue: String,
    overlap: String,
    catch_up: String,
    /// The time of the next run. Null if the schedule is paused or has ended.
    next_ms: Option<u64>,
    paused: bool,
    /// The reason for the pause.
    note: Option<String>,
    last_job: Option<u64>,
    last_state: Option<State>,
    last_error: Option<String>,
    /// The times of the next three runs. Empty when listing schedules.
    upcoming_ms: Vec<u64>,
    /// The last 1000 runs, oldest first. Empty when listing schedules.
    history: Vec<Fire>,
}

impl Output for Schedule {}

#[derive(Serialize, JsonSchema)]
struct Fire {
    scheduled_at_ms: u64,
    job: Option<u64>,
    /// Why there is no job: `overlapped`, `missed`, `full`, `duplicate` or `refused`.
    skipped: Option<String>,
}

impl From<wire::ScheduleStatus> for Schedule {
    fn from(status: wire::ScheduleStatus) -> Schedule {
        let wire::Schedule { name, cron, time_zone, job, overlap, catch_up, .. } = status.schedule.unwrap_or_default();
        let wire::NewJob { handler, queue, .. } = job.unwrap_or_default();
        let fire = |wire::ScheduleFire { scheduled_at_ms, job, skipped }| Fire {
            scheduled_at_ms,
            job,
            skipped: non_empty(skipped),
        };
        Schedule {
            name,
            cron,
            time_zone,
            handler,
            queue,
            overlap,
            catch_up,
            next_ms: status.next_ms,
            paused: status.paused.is_some(),
            note: status.paused.and_then(non_empty),
            last_job: status.last_job,
            last_state: (status.last_state != 0).then(|| status.last_state.into()),
            last_error: non_empty(status.last_error),
            upcoming_ms: status.upcoming_ms,
            history: status.history.into_iter().map(fire).collect(),
        }
    }
}

#[derive(Serialize, JsonSchema)]
struct Schedules {
    /// The schedules, sorted by name.
    schedules: Vec<Schedule>,
}

impl Output for Schedules {}

async fn list(call: HttpCall, _: Nothing) -> Result<Schedules, Error> {
    let reply = call::read(|| call.node.schedules("")).await?;
    Ok(Schedules { schedules: reply.schedules.into_iter().map(Into::into).collect() })
}

async fn get(call: HttpCall, _: Nothing) -> Result<Schedule, Error> {
    let reply = call::read(|| call.node.schedules(&call.path_parameter)).await?;
    Ok(reply.schedules.into_iter().next().unwrap_or_default().into())
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewSchedule {
    /// A cron expression: five fields, six with leading seconds, or a shorthand such as `@daily` or `@every 90m`.
    #[schemars(example = &"0 6 * * mon-fri")]
    #[schemars(length(min = 1, max = limits::NAME_BYTES_MAX))]
    cron: String,
    /// The time zone, such as `Europe/Berlin`. Defaults to UTC.
    time_zone: Option<String>,
    /// The job to submit on each run. It cannot have `run_at`, an idempotency key, a fence, or job ids in `after`.
    job: NewJob,
    /// If the previous run has not finished: `skip` the new run (the default), `allow` both, or `cancel` the previous one.
    #[schemars(extend("enum" = ["skip", "allow", "cancel", null]))]
    overlap: Option<String>,
    /// Which missed runs to make up: `last` (the default), `none` or `all`.
    #[schemars(extend("enum" = ["last", "none", "all", null]))]
    catch_up: Option<String>,
    /// Skip missed runs that are older than this. Defaults to one hour.
    #[schemars(range(max = limits::CATCH_UP_MS_MAX.0))]
    catch_up_ms: Option<u64>,
    /// Delay each job by a random time up to this long.
    #[schemars(range(max = limits::JITTER_MS_MAX.0))]
    jitter_ms: Option<u64>,
    /// How to run a time that daylight saving skips or repeats: `once` (the default), `skip` or `twice`.
    #[schemars(extend("enum" = ["once", "skip", "twice", null]))]
    clock_change: Option<String>,
    #[serde(alias = "start_ms")]
    start: Option<Moment>,
    #[serde(alias = "end_ms")]
    end: Option<Moment>,
}

#[derive(Serialize, JsonSchema)]
struct ScheduleChanged {
    /// False if the request changed nothing.
    changed: bool,
    /// The time of the next run. Null if the schedule is paused, has ended or was removed.
    next_ms: Option<u64>,
    /// The number of jobs that a backfill submitted.
    submitted: u64,
}

impl Output for ScheduleChanged {}

impl From<wire::ScheduleReply> for ScheduleChanged {
    fn from(wire::ScheduleReply { changed, next_ms, submitted, .. }: wire::ScheduleReply) -> ScheduleChanged {
        ScheduleChanged { changed, next_ms, submitted }
    }
}

async fn set(call: HttpCall, new: NewSchedule) -> Result<ScheduleChanged, Error> {
    let schedule = wire::Schedule {
        name: call.path_parameter.clone(),
        cron: new.cron,
        time_zone: new.time_zone.unwrap_or_default(),
        job: Some(new.job.into_wire(None)?),
        overlap: new.overlap.unwrap_or_default(),
        catch_up: new.catch_up.unwrap_or_default(),
        catch_up_ms: new.catch_up_ms,
        jitter_ms: new.jitter_ms.unwrap_or(0),
        clock_change: new.clock_change.unwrap_or_default(),
        start_ms: moment_ms("start", new.start)?,
        end_ms: moment_ms("end", new.end)?,
    };
    let request = wire::SetScheduleRequest { schedule: Some(schedule), replace: true, session: None };
    Ok(call.execute(request, Idempotency::Idempotent).await?.into())
}

/// Applies a change to the schedule in the request's path. Only a pause or a resume is safe to resend.
async fn change(call: &HttpCall, change: Change) -> Result<ScheduleChanged, Error> {
    let idempotency = if matches!(change, Change::Pause(_) | Change::Resume(_)) {
        Idempotency::Idempotent
    } else {
        Idempotency::NotIdempotent
    };
    let request =
        wire::ChangeScheduleRequest { name: call.path_parameter.clone(), change: Some(change), ..Default::default() };
    Ok(call.execute(request, idempotency).await?.into())
}

async fn remove(call: HttpCall, _: Nothing) -> Result<ScheduleChanged, Error> {
    change(&call, Change::Remove(true)).await
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Pause {
    /// The reason for the pause.
    note: Option<String>,
}

async fn pause(call: HttpCall, Pause { note }: Pause) -> Result<ScheduleChanged, Error> {
    change(&call, Change::Pause(note.unwrap_or_default())).await
}

async fn resume(call: HttpCall, _: Nothing) -> Result<ScheduleChanged, Error> {
    change(&call, Change::Resume(true)).await
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Backfill {
    from: Moment,
    /// The end of the period to backfill. Defaults to now.
    to: Option<Moment>,
}

async fn backfill(call: HttpCall, Backfill { from, to }: Backfill) -> Result<ScheduleChanged, Error> {
    let from_ms = moment_ms("from", Some(from))?.unwrap_or(0);
    let until_ms = moment_ms("to", to)?.unwrap_or(u64::MAX);
    change(&call, Change::Backfill(wire::TimeRange { from_ms, until_ms })).await
}
