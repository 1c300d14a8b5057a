//! `raftdeck schedule`: jobs that are submitted at the times of a cron expression.

use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use raftdeck_control::{
    cluster::CALL_TIMEOUT,
    commands::{
        ActionKind, Bound, BoundPreview, Cluster, Condition, Context, Difference, Execute, Impact, Merge, Outcome,
        Preview, Roles, roles,
    },
    failure::Failure,
    read::{Reader, schedules},
    text::{
        Table, count_jobs, ms,
        row::{Row, Values},
        values,
    },
};
use raftdeck_jobs::{CatchUp, ClockChange, Cron, Overlap, Timing};
use raftdeck_shared::{
    client::{Client, ClientError},
    plain::{plain, shown},
    states,
    wire::{
        self, ChangeScheduleRequest, ScheduleReply, SetScheduleRequest, TimeRange, change_schedule_request::Change,
    },
};
use serde_json::{Value, json};
use tonic::Code;

use super::{
    moment::Moment,
    named::Named,
    options::{JobArgs, merge_job},
    submit::{payload, refuse_stdin},
};
use crate::Out;

#[derive(Clone, Debug, Args)]
// A schedule cannot wait for single jobs. The option still parses, so that the refusal can say why.
#[command(mut_arg("after", |option| option.hide(true)))]
pub struct Add {
    // This field comes first, because each of the others takes its argument out of the matches.
    #[command(flatten)]
    named: Named,
    /// Name of the schedule
    name: String,
    /// Handler that runs the jobs
    #[arg(required_unless_present = "merge")]
    handler: Option<String>,
    /// Input of each job; `-` reads stdin
    #[arg(allow_negative_numbers = true)]
    payload: Option<std::ffi::OsString>,
    /// Minute, hour, day, month and weekday, optionally preceded by seconds; or @daily, @hourly, @every 90m, ..
    #[arg(long, value_name = "EXPRESSION", required_unless_present = "merge")]
    cron: Option<String>,
    /// Time zone of the expression, such as Europe/Berlin [default: UTC]
    #[arg(long, visible_alias = "tz", value_name = "ZONE")]
    time_zone: Option<String>,
    /// If the previous run has not finished: skip the new run, allow both, or cancel the previous one
    #[arg(long, value_name = "POLICY", default_value = "skip")]
    overlap: Overlap,
    /// Which runs to make up after downtime: last, none, or all (one at a time, unless they may overlap)
    #[arg(long, value_name = "POLICY", default_value = "last")]
    catch_up: CatchUp,
    /// Skip missed runs that are older than this
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = values::duration)]
    catch_up_within: Duration,
    /// How to run a time that daylight saving skips or repeats: once, skip, or twice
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
    merge: Merge,
    #[command(flatten)]
    job: JobArgs,
    #[arg(skip)]
    condition: Definition,
}

impl Add {
    fn replaces(&self) -> bool {
        self.replace || self.merge.is_set
    }

    /// Returns the definition that the schedule has afterwards.
    fn applied_to(&self, old: Option<wire::Schedule>, payload: Bytes, out: &Out) -> Result<wire::Schedule, Failure> {
        let job = self.job.job(self.handler.as_deref().unwrap_or_default(), None)?;
        let new = self.schedule(wire::NewJob { payload, ..job }, out);
        match old {
            Some(old) if self.merge.is_set => merge(&self.named, new, old),
            _ if self.handler.is_some() && self.cron.is_some() => Ok(new),
            _ => {
                Err(format!("there is no schedule {}; to add it, name its handler and --cron", shown(&self.name))
                    .into())
            }
        }
    }

    fn schedule(&self, job: wire::NewJob, out: &Out) -> wire::Schedule {
        wire::Schedule {
            name: self.name.clone(),
            cron: self.cron.clone().unwrap_or_default(),
            time_zone: self.time_zone.clone().unwrap_or_default(),
            job: Some(job),
            overlap: self.overlap.as_str().into(),
            catch_up: self.catch_up.as_str().into(),
            catch_up_ms: Some(ms(self.catch_up_within)),
            jitter_ms: self.jitter.map_or(0, ms),
            clock_change: self.clock_change.as_str().into(),
            start_ms: self.start.map(|start| start.resolve("--start", out)),
            end_ms: self.end.map(|end| end.resolve("--end", out)),
        }
    }
}

/// Returns the old definition with the named settings of the new one.
fn merge(named: &Named, new: wire::Schedule, old: wire::Schedule) -> Result<wire::Schedule, Failure> {
    let names_zone = named.has("time_zone") || Timing::parse(&new.cron).is_ok_and(|timing| timing.zone.is_some());
    Ok(wire::Schedule {
        name: new.name,
        time_zone: if names_zone { new.time_zone } else { old.time_zone },
        job: Some(merge_job(named, new.job.unwrap_or_default(), old.job.unwrap_or_default())?),
        cron: named.pick("cron", new.cron, old.cron),
        overlap: named.pick("overlap", new.overlap, old.overlap),
        catch_up: named.pick("catch_up", new.catch_up, old.catch_up),
        catch_up_ms: named.pick("catch_up_within", new.catch_up_ms, old.catch_up_ms),
        jitter_ms: named.pick("jitter", new.jitter_ms, old.jitter_ms),
        clock_change: named.pick("clock_change", new.clock_change, old.clock_change),
        start_ms: named.pick("start", new.start_ms, old.start_ms),
        end_ms: named.pick("end", new.end_ms, old.end_ms),
    })
}

impl Execute for Add {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    fn subject(&self) -> Option<&str> {
        Some(&self.name)
    }

    fn check_in_console(&self, _: &Cluster) -> Result<(), Failure> {
        refuse_stdin(self.payload.as_deref())
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let client = checked_client(context, &self.name, &self.condition).await?;
        add(&client, self, &context.out).await?;
        Ok(Outcome::PRINTED)
    }
}

impl BoundPreview for Add {
    fn is_guarded(&self) -> bool {
        self.replaces()
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let (now, condition) = confirm(context, &self.name).await?;
        let old = if let Condition::Unchanged(old) = &condition { old.as_ref() } else { None };
        // Stdin can be read only once, so `-` stands for itself here.
        let payload = self.payload.clone().unwrap_or_default().into_encoded_bytes().into();
        let new = self.applied_to(old.cloned(), payload, &context.out)?;
        let job = new.job.clone().unwrap_or_default();
        let verb = if self.merge.is_set && old.is_some() {
            "Change"
        } else if self.replace {
            "Replace"
        } else {
            "Add"
        };
        let mut preview = Preview::new(
            format!("{verb} schedule {}?", self.name),
            now,
            format!("{} at {}, queue {}", job.handler, new.cron, job.queue),
        );
        if let Some(old) = old.filter(|_| self.replaces()) {
            preview.changes = Difference::between(settings(old), settings(&new));
        }
        if !self.merge.is_set {
            preview.warnings = preview.changes.iter().filter_map(omission).collect();
        }
        Ok(Bound::to(preview, Self { condition, ..self.clone() }))
    }
}

/// Warns of a change that leaving out an option would make.
fn omission(change: &Difference) -> Option<String> {
    let name = &change.name;
    let Some(new) = &change.new else {
        return Some(format!("{name} is left out, so the schedule loses it; --merge keeps it"));
    };
    let command = Add::augment_args(clap::Command::new("add"));
    let option = command.get_arguments().find(|option| option.get_long() == Some(name))?;
    let is_default = option.get_default_values().iter().any(|default| default == new);
    (is_default && change.old.is_some()).then(|| format!("{name} returns to its default"))
}

#[derive(Debug, Args)]
pub struct List {}

impl Execute for List {
    const ROLES: Roles = roles::READERS_OF_JOBS;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let read = schedules::read(&Reader::of(&context.target()?)?).await?;
        let reply = &read.found;
        let all: Vec<Value> = reply.schedules.iter().map(schedules::schedule_json).collect();
        let json = json!({ "schedules": all, "applied": reply.applied });
        read.print(&context.out, json, || schedules::schedules(&reply.schedules, context.out.columns))?;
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

#[derive(Clone, Debug, Args)]
pub struct Pause {
    /// Name of the schedule
    name: String,
    /// Reason for the pause
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    note: String,
    #[arg(skip)]
    condition: Definition,
}

impl Execute for Pause {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let client = checked_client(context, &self.name, &self.condition).await?;
        let reply = change(&client, &self.name, Change::Pause(self.note.clone())).await?;
        done(&self.name, &reply, if reply.changed { "paused" } else { "is already paused" }, &context.out)?;
        Ok(Outcome::PRINTED)
    }
}

impl BoundPreview for Pause {
    fn is_guarded(&self) -> bool {
        false
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let (now, condition) = confirm(context, &self.name).await?;
        let preview =
            Preview::new(format!("Pause schedule {}?", self.name), now, "its times are left out until it is resumed");
        Ok(Bound::to(preview, Self { condition, ..self.clone() }))
    }
}

#[derive(Debug, Args)]
pub struct Resume {
    /// Name of the schedule
    name: String,
}

impl Execute for Resume {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    fn asks(&self) -> bool {
        false
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let client = context.target()?.client_of_caller()?;
        let reply = change(&client, &self.name, Change::Resume(true)).await?;
        done(&self.name, &reply, if reply.changed { "resumed" } else { "is not paused" }, &context.out)?;
        Ok(Outcome::PRINTED)
    }
}

impl BoundPreview for Resume {
    fn is_guarded(&self) -> bool {
        false
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let (now, _) = confirm(context, &self.name).await?;
        Ok(Bound::as_given(Preview::new(
            format!("Resume schedule {}?", self.name),
            now,
            "its next times get jobs again",
        )))
    }
}

#[derive(Clone, Debug, Args)]
pub struct Remove {
    /// Name of the schedule
    name: String,
    #[arg(skip)]
    condition: Definition,
}

impl Execute for Remove {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let client = checked_client(context, &self.name, &self.condition).await?;
        let reply = change(&client, &self.name, Change::Remove(true)).await?;
        done(&self.name, &reply, "removed", &context.out)?;
        Ok(Outcome::PRINTED)
    }
}

impl BoundPreview for Remove {
    fn is_guarded(&self) -> bool {
        false
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let (now, condition) = confirm(context, &self.name).await?;
        let preview = Preview::new(
            format!("Remove schedule {}?", self.name),
            now,
            "the schedule and its history are gone; its jobs stay",
        );
        Ok(Bound::to(preview, Self { condition, ..self.clone() }))
    }
}

#[derive(Clone, Debug, Args)]
pub struct Run {
    /// Name of the schedule
    name: String,
    #[arg(skip)]
    condition: Definition,
}

impl Execute for Run {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let client = checked_client(context, &self.name, &self.condition).await?;
        let reply = change(&client, &self.name, Change::Run(true)).await?;
        done(&self.name, &reply, &format!("submitted job {}", reply.job()), &context.out)?;
        Ok(Outcome::PRINTED)
    }
}

impl BoundPreview for Run {
    fn is_guarded(&self) -> bool {
        false
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let status = find(&context.target()?.client_of_caller()?, &self.name).await?;
        let after = status.as_ref().map_or_else(|| "nothing changes".into(), effect_of_run);
        let (now, condition) = summary(status);
        let preview = Preview::new(format!("Run schedule {} now?", self.name), now, after);
        Ok(Bound::to(preview, Self { condition, ..self.clone() }))
    }
}

fn effect_of_run(status: &wire::ScheduleStatus) -> String {
    let overlap = status.schedule.as_ref().map_or("", |schedule| &schedule.overlap);
    let last = status.last_job();
    match states::from_number(status.last_state).filter(|state| !state.is_final()) {
        Some(_) if status.last_superseded => format!("job {last} is cancelled, and a new one is submitted"),
        Some(state) => format!("job {last} is still {state}, so --overlap {overlap} applies to the new run"),
        None => "one job is submitted; the next times stay".into(),
    }
}

#[derive(Clone, Debug, Args)]
pub struct Backfill {
    /// Name of the schedule
    name: String,
    /// First time: RFC 3339 or unix milliseconds
    #[arg(long, value_name = "TIME")]
    from: Moment,
    /// Last time [default: now]
    #[arg(long, value_name = "TIME")]
    to: Option<Moment>,
    #[arg(skip)]
    condition: Definition,
    /// Times that come after the question was asked get no job.
    #[arg(skip)]
    confirmed_until_ms: Option<u64>,
}

impl Backfill {
    fn range(&self, out: &Out) -> TimeRange {
        let from_ms = self.from.resolve("--from", out);
        let to_ms = self.to.map_or(u64::MAX, |to| to.resolve("--to", out));
        TimeRange { from_ms, until_ms: self.confirmed_until_ms.unwrap_or(to_ms) }
    }
}

impl Execute for Backfill {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let client = checked_client(context, &self.name, &self.condition).await?;
        let reply = change(&client, &self.name, Change::Backfill(self.range(&context.out))).await?;
        done(&self.name, &reply, &format!("submitted {}", count_jobs(reply.submitted)), &context.out)?;
        Ok(Outcome::PRINTED)
    }
}

impl BoundPreview for Backfill {
    fn is_guarded(&self) -> bool {
        false
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let (now, condition) = confirm(context, &self.name).await?;
        let range = self.range(&context.out);
        let until_ms = range.until_ms.min(values::now_ms());
        let preview = Preview::new(
            format!("Backfill schedule {}?", self.name),
            now,
            format!(
                "each of its times from {} to {} UTC has a job",
                values::date_time(range.from_ms),
                values::date_time(until_ms)
            ),
        );
        Ok(Bound::to(preview, Self { condition, confirmed_until_ms: Some(until_ms), ..self.clone() }))
    }
}

const HISTORY: Table<2> = Table { columns: [("TIME (UTC)", "time"), ("JOB", "job")], short: None, optional: &[] };

/// Returns the settings of a schedule. A payload may be a secret, so only its presence is shown.
fn settings(schedule: &wire::Schedule) -> Values<29> {
    let job = schedule.job.clone().unwrap_or_default();
    let unique = job.unique.unwrap_or_default();
    let duration = |ms| values::format_duration(Duration::from_millis(ms));
    let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    [
        ("cron", text(&schedule.cron)),
        ("time-zone", text(&schedule.time_zone).filter(|zone| zone != "UTC")),
        ("handler", text(&job.handler)),
        ("queue", text(&job.queue)),
        ("payload", (!job.payload.is_empty()).then(|| "set".to_owned())),
        ("overlap", text(&schedule.overlap)),
        ("catch-up", text(&schedule.catch_up)),
        ("catch-up-within", schedule.catch_up_ms.map(duration)),
        ("clock-change", text(&schedule.clock_change)),
        ("jitter", (schedule.jitter_ms > 0).then(|| duration(schedule.jitter_ms))),
        ("start", schedule.start_ms.map(values::date_time)),
        ("end", schedule.end_ms.map(values::date_time)),
        ("priority", job.priority.map(|priority| priority.to_string())),
        ("max-attempts", job.max_attempts.map(|attempts| attempts.to_string())),
        ("timeout", job.timeout_ms.map(duration)),
        ("expires", job.expires_ms.map(duration)),
        ("key", text(&job.key)),
        ("weight", job.weight.map(|weight| weight.to_string())),
        ("retry-delay", job.retry_delay_ms.map(duration)),
        ("delay", (job.delay_ms > 0).then(|| duration(job.delay_ms))),
        ("batch", text(&job.batch)),
        ("after-batch", text(&Vec::from_iter(job.after.iter().map(|after| &*after.batch)).join(","))),
        ("after-event", text(&job.events.join(","))),
        ("suspended", job.suspended.then(|| "set".to_owned())),
        ("unique", text(&unique.key)),
        ("unique-until", text(&unique.until).filter(|until| until == "started")),
        ("unique-for", (unique.period_ms > 0).then(|| duration(unique.period_ms))),
        ("if-exists", text(&unique.if_exists)),
        ("needs", text(&job.needs.join(","))),
    ]
}

/// Reads a schedule with its history.
async fn find(client: &Client, name: &str) -> Result<Option<wire::ScheduleStatus>, Failure> {
    match client.schedules(name, CALL_TIMEOUT).await {
        Ok(reply) => Ok(reply
            .schedules
            .into_iter()
            .find(|status| status.schedule.as_ref().is_some_and(|found| found.name == name))),
        Err(ClientError::Refused { code: Code::NotFound, .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// A schedule must still have the confirmed definition. Its history grows by itself, and is no part of that.
type Definition = Condition<Option<wire::Schedule>>;

/// Reads a schedule for a question. Returns it in words, and the condition that it stays so.
async fn confirm(context: &Context, name: &str) -> Result<(String, Definition), Failure> {
    Ok(summary(find(&context.target()?.client_of_caller()?, name).await?))
}

fn summary(status: Option<wire::ScheduleStatus>) -> (String, Definition) {
    let words = match status.as_ref().map(schedules::schedule_row) {
        Some(row) => format!(
            "{} at {}, queue {}; {}",
            row.cell("handler"),
            row.cell("cron"),
            row.cell("queue"),
            row.cell("state")
        ),
        None => "there is no such schedule".into(),
    };
    (words, Condition::Unchanged(status.and_then(|status| status.schedule)))
}

/// Returns a client, unless the schedule differs from the confirmed one.
async fn checked_client(context: &Context, name: &str, condition: &Definition) -> Result<Client, Failure> {
    let client = context.target()?.client_of_caller()?;
    let current = async { Ok(find(&client, name).await?.and_then(|status| status.schedule)) };
    condition.check(&format!("schedule {name}"), current).await?;
    Ok(client)
}

async fn add(client: &Client, args: &Add, out: &Out) -> Result<(), Failure> {
    let payload = payload(args.payload.as_deref(), &out.caller)?;
    let old = if args.merge.is_set { find(client, &args.name).await?.and_then(|status| status.schedule) } else { None };
    let is_merged = old.is_some();
    let schedule = args.applied_to(old, payload, out)?;
    if Timing::parse(&schedule.cron).is_ok_and(|timing| Cron::has_unusual_question_mark(timing.expression)) {
        out.warn("--cron: `?` is read as `*`; it is usual only for the day of the month or of the week");
    }
    let is_over = schedule.end_ms.is_some_and(|end_ms| end_ms < values::now_ms());
    let request = SetScheduleRequest { schedule: Some(schedule), replace: args.replaces(), session: None };
    let reply = client.call(request, CALL_TIMEOUT).await?;
    let what = match (is_merged, reply.changed) {
        (true, true) => "changed",
        (true, false) => "has these settings already",
        (false, true) => "added",
        (false, false) => "exists already",
    };
    let what = format!("{what}{}", if is_over { "; its end has passed" } else { "" });
    // The schedule is there, whether this read succeeds or not.
    let read = client.schedules(&args.name, CALL_TIMEOUT).await.map(|reply| reply.schedules).unwrap_or_default();
    let what = match read.first().filter(|status| status.last_superseded) {
        Some(status) => format!("{what}; the next run cancels job {} of the old definition", status.last_job()),
        None => what,
    };
    let upcoming = read.into_iter().next().map(|status| status.upcoming_ms).filter(|times| !times.is_empty());
    print(&args.name, &reply, &what, &upcoming.unwrap_or_else(|| Vec::from_iter(reply.next_ms)), out)
}

async fn change(client: &Client, name: &str, change: Change) -> Result<ScheduleReply, Failure> {
    let request = ChangeScheduleRequest { name: name.to_owned(), change: Some(change), session: None };
    match client.call(request, CALL_TIMEOUT).await {
        // A node drops a change that its release does not have.
        Err(error) if error.to_string().ends_with("the request has no change") => {
            Err("the leader runs a release without this command; upgrade all nodes".into())
        }
        reply => Ok(reply?),
    }
}

fn done(name: &str, reply: &ScheduleReply, what: &str, out: &Out) -> Result<(), Failure> {
    print(name, reply, what, reply.next_ms.as_slice(), out)
}

fn print(name: &str, reply: &ScheduleReply, what: &str, upcoming_ms: &[u64], out: &Out) -> Result<(), Failure> {
    let ScheduleReply { changed, next_ms, submitted, index, job } = reply;
    let mut json = json!({
        "name": name, "changed": changed, "next_ms": next_ms, "upcoming_ms": upcoming_ms, "submitted": submitted, "index": index,
    });
    if let Some(job) = job {
        json["job"] = json!(job);
    }
    let times = ["; next at", ", then", " and"].into_iter().zip(upcoming_ms);
    let times = String::from_iter(times.map(|(word, at_ms)| format!("{word} {} UTC", values::date_time(*at_ms))));
    out.print(&json, || format!("schedule {}: {what}{times}", plain(name)))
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
