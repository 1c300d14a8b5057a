//! `schedule add`: adds a schedule, replaces it, or changes some of its settings.

use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_jobs::{CatchUp, ClockChange, Overlap, ScheduleRefusal, Timing};
use raftdeck_shared::{
    client::Client,
    plain::shown,
    tasks::Declarations,
    wire::{self, SetScheduleRequest},
};
use raftdeck_text::{ms, values};

use super::{
    output::{describe, outcome},
    stored::{Definition, ScheduleLookup, checked_client, find},
};
use crate::{
    command::{ActionKind, Change, Context, Difference, Impact, Merge, Outcome, Preview, Roles, Statuses, roles},
    connect::CALL_TIMEOUT,
    failure::Failure,
    jobs::{
        named::GivenArgs,
        options::{self, JobArgs, as_stored, merge_job, read_declarations},
        submit::{payload, refuse_stdin},
    },
    list::row::Values,
};

#[derive(Clone, Debug, Args)]
// A schedule cannot depend on individual jobs. We hide `--after` but still parse it, so that the error can explain
// this.
#[command(mut_arg("after", |option| option.hide(true)), mut_arg("wait_for", |option| option.hide(true)))]
pub struct Add {
    // This field must come first, because parsing each of the other fields removes its argument from clap's matches.
    #[command(flatten)]
    named: GivenArgs,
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
    #[arg(long, value_name = "TIME", value_parser = raftdeck_shared::moment::parse)]
    start: Option<u64>,
    /// End at this time
    #[arg(long, value_name = "TIME", value_parser = raftdeck_shared::moment::parse)]
    end: Option<u64>,
    /// Replace the schedule of that name, if there is one
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    merge: Merge,
    #[command(flatten)]
    job: JobArgs,
}

impl Add {
    fn replaces(&self) -> bool {
        self.replace || self.merge.is_set
    }

    /// Returns the schedule's definition as it will be after this command.
    fn applied_to(&self, old: Option<wire::Schedule>, payload: Bytes) -> Result<wire::Schedule, Failure> {
        let job = self.job.job(self.handler.as_deref().unwrap_or_default(), None)?;
        let new = self.schedule(wire::NewJob { payload, ..job });
        match old {
            Some(old) if self.merge.is_set => merge(&self.named, new, old),
            _ if self.handler.is_some() && self.cron.is_some() => Ok(new),
            _ => {
                Err(format!("there is no schedule {}; to add it, name its handler and --cron", shown(&self.name))
                    .into())
            }
        }
    }

    /// Describes the change. Fails if a different schedule of this name exists and the user did not ask to replace it.
    fn preview(&self, stored: &ScheduleLookup, new: &wire::Schedule) -> Result<Preview, Failure> {
        let job = new.job.clone().unwrap_or_default();
        let after = format!("{} at {}, queue {}", job.handler, new.cron, job.queue);
        let ScheduleLookup::Schedule(status) = stored else {
            return Ok(Preview::new(format!("Add schedule {}?", self.name), "there is no such schedule", after));
        };
        let old = stored.definition().unwrap_or_default();
        let verb = if self.merge.is_set {
            "Change"
        } else if self.replace {
            "Replace"
        } else {
            "Add"
        };
        let mut preview = Preview::new(format!("{verb} schedule {}?", self.name), describe(status), after);
        if self.replaces() {
            preview.changes = Difference::between(settings(&old), settings(new));
        } else if certainly_differ(&old, new) {
            return Err(ScheduleRefusal::Exists { name: self.name.as_str().into() }.into());
        }
        if !self.merge.is_set {
            let omitted = Vec::from_iter(preview.changes.iter().filter_map(|change| omission(&self.named, change)));
            preview.warn_of_unnamed(omitted);
        }
        Ok(preview)
    }

    fn schedule(&self, job: wire::NewJob) -> wire::Schedule {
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
            start_ms: self.start,
            end_ms: self.end,
        }
    }
}

/// Takes the settings that the user gave from `new`, and all others from `old`.
fn merge(given: &GivenArgs, new: wire::Schedule, old: wire::Schedule) -> Result<wire::Schedule, Failure> {
    // The time zone can be given either with `--time-zone` or as part of the cron expression.
    let is_zone_given = given.has("time_zone") || Timing::parse(&new.cron).is_ok_and(|timing| timing.zone.is_some());
    Ok(wire::Schedule {
        name: new.name,
        time_zone: if is_zone_given { new.time_zone } else { old.time_zone },
        job: Some(merge_job(given, new.job.unwrap_or_default(), old.job.unwrap_or_default())?),
        cron: given.pick("cron", new.cron, old.cron),
        overlap: given.pick("overlap", new.overlap, old.overlap),
        catch_up: given.pick("catch_up", new.catch_up, old.catch_up),
        catch_up_ms: given.pick("catch_up_within", new.catch_up_ms, old.catch_up_ms),
        jitter_ms: given.pick("jitter", new.jitter_ms, old.jitter_ms),
        clock_change: given.pick("clock_change", new.clock_change, old.clock_change),
        start_ms: given.pick("start", new.start_ms, old.start_ms),
        end_ms: given.pick("end", new.end_ms, old.end_ms),
    })
}

#[derive(Debug)]
pub struct AddFacts {
    payload: Bytes,
    stored: Option<ScheduleLookup>,
    declarations: Declarations,
}

#[derive(Debug)]
pub struct AddPlan {
    schedule: wire::Schedule,
    is_merged: bool,
    /// The definition that the preview was based on, or `None` if we did not read it.
    previewed: Option<Definition>,
}

impl Change for Add {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = AddFacts;
    type Plan = AddPlan;

    fn subject(&self) -> Option<&str> {
        Some(&self.name)
    }

    fn check_in_console(&self, _: &Snapshot) -> Result<(), Failure> {
        refuse_stdin(self.payload.as_deref())
    }

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        let client = context.target()?.interactive_client()?;
        let payload = payload(self.payload.as_deref(), &context.out.caller)?;
        let lookup = find(&client, &self.name);
        // `--merge` cannot work without the old schedule. `--replace` needs it to warn about settings that would be
        // lost. A plain add needs it only for the preview.
        let stored = if self.merge.is_set {
            Some(lookup.await?)
        } else if self.replace {
            context.for_warning(lookup).await?
        } else {
            context.for_preview(lookup).await?
        };
        let declarations = if stored.is_some() { read_declarations(&client).await? } else { Declarations::default() };
        Ok(AddFacts { payload, stored, declarations })
    }

    fn plan(&self, _: &Snapshot, facts: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let previewed = facts.stored.as_ref().map(ScheduleLookup::definition);
        let old = previewed.clone().flatten();
        let is_merged = self.merge.is_set && old.is_some();
        let schedule = self.applied_to(old, facts.payload.clone())?;
        Timing::parse(&schedule.cron)?;
        let preview = match &facts.stored {
            Some(stored) => {
                let job = as_stored(schedule.job.clone().unwrap_or_default(), &facts.declarations)?;
                self.preview(stored, &wire::Schedule { job: Some(job), ..schedule.clone() })?
            }
            None => Preview::default(),
        };
        Ok((AddPlan { schedule, is_merged, previewed }, preview))
    }

    async fn apply(&self, plan: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let client = checked_client(context, &self.name, plan.previewed.clone()).await?;
        // Print the reply here so that it appears before the list of changed settings. A returned outcome would appear
        // after it.
        add(&client, self, plan).await?.print(&context.out)?;
        Ok(Outcome::PRINTED)
    }
}

/// Returns true if the definitions certainly differ. Ignores spellings that the node normalises, since only the node
/// can tell whether those are equal.
fn certainly_differ(old: &wire::Schedule, new: &wire::Schedule) -> bool {
    let times =
        |schedule: &wire::Schedule| Timing::parse(&schedule.cron).ok().map(|timing| (timing.cron, timing.every_s));
    let payload = |schedule: &wire::Schedule| schedule.job.as_ref().map(|job| job.payload.clone());
    let is_verbatim = |change: &Difference| !matches!(&*change.name, "cron" | "time-zone" | "needs");
    times(old) != times(new)
        || payload(old) != payload(new)
        || Difference::between(settings(old), settings(new)).iter().any(is_verbatim)
}

/// Describes a change if it results from leaving out an option.
fn omission(given: &GivenArgs, change: &Difference) -> Option<String> {
    let name = &change.name;
    let Some(new) = &change.new else {
        return Some(format!("{name} is left out, so the schedule loses it; --merge keeps it"));
    };
    // The setting still has a value, which may be a default: that of its option, or one that the node fills in.
    let command = Add::augment_args(clap::Command::new("add"));
    let option = command.get_arguments().find(|option| option.get_long() == Some(name))?;
    let is_filled_in = matches!(&**name, "queue" | "priority" | "max-attempts");
    let is_default = is_filled_in || option.get_default_values().iter().any(|default| default == new);
    (is_default && change.old.is_some() && !given.has(option.get_id().as_str()))
        .then(|| format!("{name} returns to its default"))
}

/// Returns the settings of a schedule. A payload may be a secret, so only its presence is shown.
fn settings(schedule: &wire::Schedule) -> Values<29> {
    let job = schedule.job.clone().unwrap_or_default();
    let duration = |ms| values::format_duration(Duration::from_millis(ms));
    let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let own = [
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
    ];
    [&own[..], &options::settings(&job)].concat().try_into().expect("a schedule has 29 settings")
}

/// Stores the schedule, then reads it back to report its next run times.
async fn add(client: &Client, args: &Add, plan: AddPlan) -> Result<Outcome, Failure> {
    let AddPlan { schedule, is_merged, .. } = plan;
    let has_ended = schedule.end_ms.is_some_and(|end_ms| end_ms < values::now_ms());
    let request = SetScheduleRequest { schedule: Some(schedule), replace: args.replaces(), session: None };
    let reply = client.call(request, CALL_TIMEOUT).await?;
    let what = match (is_merged, reply.changed) {
        (true, true) => "changed",
        (true, false) => "has these settings already",
        (false, true) => "added",
        (false, false) => "exists already",
    };
    let what = format!("{what}{}", if has_ended { "; its end has passed" } else { "" });
    // The schedule is already stored, so ignore a failure to read it back.
    let read = client.schedules(&args.name, CALL_TIMEOUT).await.map(|reply| reply.schedules).unwrap_or_default();
    let what = match read.first().filter(|status| status.last_superseded) {
        Some(status) => format!("{what}; the next run cancels job {} of the old definition", status.last_job()),
        None => what,
    };
    let upcoming = read.into_iter().next().map(|status| status.upcoming_ms).filter(|times| !times.is_empty());
    Ok(outcome(&args.name, &reply, &what, &upcoming.unwrap_or_else(|| Vec::from_iter(reply.next_ms))))
}
