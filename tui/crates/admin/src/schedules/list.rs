//! `schedule list`: the schedules and their next runs.

use clap::Args;
use raftdeck_jobs::JobState;
use raftdeck_shared::{
    plain::plain,
    states,
    wire::{ScheduleStatus, SchedulesReply},
};
use raftdeck_text::{BytesField, tone::Tone};
use serde::Serialize;

use crate::{
    command::{Roles, roles},
    failure::Failure,
    jobs::text::job_state,
    list::{Columns, ObjectId, Partial, Reader, Resource, Row, Value, column, table},
};

#[derive(Debug, Args)]
pub struct List {}

#[derive(Debug, Serialize)]
pub struct Report {
    pub schedules: Vec<Schedule>,
    applied: u64,
}

impl Resource for List {
    const ROLES: Roles = roles::READERS_OF_JOBS;
    const COLUMNS: Columns = &[
        column("schedule", 0),
        column("cron", 0),
        column("zone", 2).titled("TIME ZONE"),
        column("handler", 1),
        column("queue", 3),
        column("next", 0).titled("NEXT (UTC)"),
        column("last job", 0),
    ];
    type Report = Report;

    async fn read(&self, reader: &Reader) -> Result<Partial<Report>, Failure> {
        let read = reader
            .read_all_groups(
                |client, timeout| async move { client.schedules("", timeout).await },
                SchedulesReply::append,
            )
            .await?;
        Ok(read.map(|reply| Report {
            schedules: reply.schedules.iter().map(Schedule::of).collect(),
            applied: reply.applied,
        }))
    }

    fn rows(report: &Report) -> Vec<Row> {
        report.schedules.iter().map(Schedule::row).collect()
    }

    fn text(report: &Report, width: Option<usize>) -> String {
        let mut text = table(Self::COLUMNS, width, &Vec::from_iter(report.schedules.iter().map(Schedule::table_row)));
        for schedule in &report.schedules {
            if let Some(last_job_problem) = &schedule.last_job_problem {
                text += &format!("\n{}: {last_job_problem}", plain(&schedule.name));
            }
        }
        text
    }
}

#[derive(Debug, Serialize)]
pub struct Schedule {
    pub name: String,
    pub cron: String,
    time_zone: String,
    handler: String,
    pub queue: String,
    next_ms: Option<u64>,
    paused: bool,
    /// The reason given for the pause, possibly empty. `None` if the schedule is not paused.
    note: Option<String>,
    last_job: Option<u64>,
    last_state: Option<&'static str>,
    last_error: Option<String>,
    overlap: String,
    catch_up: String,
    catch_up_ms: Option<u64>,
    clock_change: String,
    jitter_ms: u64,
    start_ms: Option<u64>,
    end_ms: Option<u64>,
    #[serde(flatten)]
    payload: Option<BytesField>,
    #[serde(skip)]
    last_job_problem: Option<String>,
}

impl Schedule {
    pub fn of(status: &ScheduleStatus) -> Schedule {
        let schedule = status.schedule.clone().unwrap_or_default();
        let job = schedule.job.unwrap_or_default();
        Schedule {
            name: schedule.name,
            cron: schedule.cron,
            time_zone: schedule.time_zone,
            handler: job.handler,
            queue: job.queue,
            next_ms: status.next_ms,
            paused: status.paused.is_some(),
            note: status.paused.clone(),
            last_job: status.last_job,
            last_state: (status.last_state != 0).then(|| job_state(status.last_state)),
            last_error: (!status.last_error.is_empty()).then(|| status.last_error.clone()),
            overlap: schedule.overlap,
            catch_up: schedule.catch_up,
            catch_up_ms: schedule.catch_up_ms,
            clock_change: schedule.clock_change,
            jitter_ms: schedule.jitter_ms,
            start_ms: schedule.start_ms,
            end_ms: schedule.end_ms,
            payload: (!job.payload.is_empty()).then(|| BytesField::new("payload", Some(&job.payload))),
            last_job_problem: describe_last_job_problem(status),
        }
    }

    pub fn row(&self) -> Row {
        let (state, tone) = match (&self.note, self.next_ms) {
            (Some(note), _) => (format!("paused {note}"), Tone::Warn),
            (None, Some(_)) if self.last_error.is_some() => ("failing".into(), Tone::Warn),
            (None, Some(_)) if self.last_job_problem.is_some() => ("waiting".into(), Tone::Warn),
            (None, Some(_)) => ("active".into(), Tone::Good),
            (None, None) => ("ended".into(), Tone::Dim),
        };
        Row::new(&self.name)
            .name("schedule", &self.name)
            .toned("state", state, tone)
            .field("cron", &*self.cron)
            .field("zone", &*self.time_zone)
            .field("handler", &*self.handler)
            .field("queue", &*self.queue)
            .field("due", self.next_ms.map(Value::Age))
            .field("next", self.next_ms.map(Value::Time))
            .field("last job", self.last_job)
            .field("trouble", self.last_job_problem.as_deref())
            .field("overlap", &*self.overlap)
            .field("catch up", &*self.catch_up)
            .field("payload", self.payload.as_ref().and_then(|payload| payload.bytes.as_deref()).map(Value::block))
            .paused(self.paused)
            .with_object(ObjectId::Schedule(self.name.clone()))
    }

    /// Returns the row for the command line. Its table has no state column, so the state goes into the other columns.
    fn table_row(&self) -> Row {
        let mut row = self.row();
        match (&self.note, self.next_ms) {
            (Some(note), _) if note.is_empty() => row.set("next", "paused".into()),
            (Some(note), _) => row.set("next", format!("paused: {note}")),
            (None, Some(_)) => {}
            (None, None) => row.set("next", "ended".into()),
        }
        if let (Some(id), Some(state)) = (self.last_job, self.last_state) {
            row.set("last job", format!("{id} {state}"));
        }
        row
    }
}

/// Describes the schedule's last job if it has an error, is blocked or suspended, or belongs to a replaced definition.
fn describe_last_job_problem(status: &ScheduleStatus) -> Option<String> {
    let id = status.last_job?;
    let state = states::from_number(status.last_state)?;
    let is_stuck = matches!(state, JobState::Blocked | JobState::Suspended);
    let error = (!status.last_error.is_empty())
        .then(|| format!(" (attempt {}: {})", status.last_attempt, plain(&status.last_error)));
    // With `--overlap skip`, an unfinished job also holds up the schedule's future runs, so we point that out.
    let skips = status.schedule.as_ref().is_some_and(|schedule| schedule.overlap == "skip") && status.next_ms.is_some();
    let consequence = if status.last_superseded {
        "; its definition was replaced, so the next run cancels it"
    } else if skips && !state.is_final() {
        "; times are left out until it has finished"
    } else {
        ""
    };
    let has_problem = is_stuck || status.last_superseded || error.is_some();
    has_problem.then(|| format!("job {id} is {state}{}{consequence}", error.unwrap_or_default()))
}
