//! The options of a job, which `submit` and `schedule add` share.

use std::time::Duration;

use clap::{Args, builder::NonEmptyStringValueParser};
use raftdeck_jobs::{IfExists, IfFailed, limits};
use raftdeck_shared::{
    client::Client,
    tasks::{self, Declarations},
    wire::{After, NewJob, Unique},
};
use raftdeck_text::{ms, values};

use super::named::GivenArgs;
use crate::{connect::CALL_TIMEOUT, failure::Failure};

#[derive(Clone, Debug, Args)]
#[command(group = clap::ArgGroup::new("parents").multiple(true))]
pub(crate) struct JobArgs {
    /// Queue of the job; a declared task supplies this and the other options that you leave out [default: default]
    #[arg(long)]
    queue: Option<String>,
    /// Priority: 0 runs first, 9 last [default: 5]
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=i64::from(limits::PRIORITY_MAX)))]
    priority: Option<u8>,
    /// Discard the job after this many failed attempts [default: 25]
    #[arg(long, value_name = "N")]
    max_attempts: Option<u32>,
    /// Fixed delay between attempts [default: increasing backoff]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    retry_delay: Option<Duration>,
    /// Timeout for each attempt
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    timeout: Option<Duration>,
    /// Delay the job by this long, counted from now or from its scheduled time
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    delay: Option<Duration>,
    /// Unique key: create no new job while another job of the queue holds it
    #[arg(long, value_name = "KEY", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) unique: Option<String>,
    /// Hold the unique key until the job has finished, or started
    #[arg(long, value_name = "STATE", default_value = "finished", value_parser = ["finished", "started"], requires = "unique")]
    unique_until: String,
    /// Hold the unique key for this long instead, at most 1d
    #[arg(long, value_name = "DURATION", value_parser = values::duration, requires = "unique", conflicts_with = "unique_until")]
    unique_for: Option<Duration>,
    /// If another job holds the unique key: return it, reject the new job, or replace or debounce (replace and reschedule) it if it has not started
    #[arg(long, value_name = "POLICY", default_value = "return", requires = "unique")]
    if_exists: IfExists,
    /// Start after these jobs have finished, and read their results
    #[arg(long, value_name = "ID", value_delimiter = ',', group = "parents")]
    after: Vec<u64>,
    /// Start after these jobs have finished, without their results
    #[arg(long, value_name = "ID", value_delimiter = ',', group = "parents")]
    wait_for: Vec<u64>,
    /// Start after all jobs of these batches of the queue have finished
    #[arg(long, value_name = "NAME", value_delimiter = ',', group = "parents", value_parser = NonEmptyStringValueParser::new())]
    after_batch: Vec<String>,
    /// If a dependency does not complete: cancel (this job), run (anyway), or only (run only in that case)
    #[arg(long, value_name = "POLICY", default_value = "cancel", requires = "parents")]
    if_failed: IfFailed,
    /// Start after these events, see `event`
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    after_event: Vec<String>,
    /// Ordering key: by default, jobs with the same queue and key run one at a time, in order
    #[arg(long, value_name = "KEY", value_parser = NonEmptyStringValueParser::new())]
    key: Option<String>,
    /// Weight of this key for fair scheduling among the queue's keys (1 to 1000)
    #[arg(long, value_name = "N", requires = "key")]
    weight: Option<u32>,
    /// Add the job to this batch of the queue, see --after-batch
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    batch: Option<String>,
    /// Run only on a worker with these labels
    #[arg(long, value_name = "LABEL", value_delimiter = ',')]
    needs: Vec<String>,
    /// Discard the job unless it starts within this time
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    expires: Option<Duration>,
    /// Keep the job suspended until you run `unsuspend`
    #[arg(long, conflicts_with_all = ["parents", "after_event"])]
    suspended: bool,
    /// Accept the job even if no worker has registered its handler yet
    #[arg(long)]
    pub(super) allow_unknown_handler: bool,
}

impl JobArgs {
    /// Builds the job, without a payload. `at_ms` is the time at which to run it, if any.
    pub(crate) fn job(&self, handler: &str, at_ms: Option<u64>) -> Result<NewJob, Failure> {
        let job = NewJob {
            handler: handler.to_owned(),
            queue: self.queue.clone().unwrap_or_default(),
            priority: self.priority.map(u32::from),
            max_attempts: self.max_attempts,
            timeout_ms: self.timeout.map(ms),
            retry_delay_ms: self.retry_delay.map(ms),
            run_at_ms: at_ms,
            delay_ms: self.delay.map_or(0, ms),
            unique: self.unique(),
            after: self.after(),
            events: self.after_event.clone(),
            key: self.key.clone().unwrap_or_default(),
            weight: self.weight,
            batch: self.batch.clone().unwrap_or_default(),
            needs: self.needs.clone(),
            expires_ms: self.expires.map(ms),
            suspended: self.suspended,
            allow_unknown_handler: self.allow_unknown_handler,
            retry_of: 0,
            is_task: false,
            unset: if self.delay == Some(Duration::ZERO) { vec!["delay_ms".into()] } else { Vec::new() },
            // The caller fills these in if its command supports them.
            payload: Default::default(),
            idempotency_key: String::new(),
            fence: None,
        };
        check_runnable(job)
    }

    /// Returns the job's dependencies on other jobs and on batches. They all share the `--if-failed` policy.
    fn after(&self) -> Vec<After> {
        let after = After { if_failed: self.if_failed.as_str().into(), ..After::default() };
        let batches = self.after_batch.iter().map(|batch| After { batch: batch.clone(), ..after.clone() });
        let read = self.after.iter().map(|job| After { job: *job, ..after.clone() });
        let awaited = self.wait_for.iter().map(|job| After { job: *job, wait_only: true, ..after.clone() });
        read.chain(awaited).chain(batches).collect()
    }

    fn unique(&self) -> Option<Unique> {
        let key = self.unique.clone()?;
        // `--unique-until` always has a default value, which we must drop if the user gave `--unique-for` instead.
        let until = if self.unique_for.is_some() { String::new() } else { self.unique_until.clone() };
        Some(Unique { key, until, period_ms: self.unique_for.map_or(0, ms), if_exists: self.if_exists.as_str().into() })
    }
}

pub(crate) async fn read_declarations(client: &Client) -> Result<Declarations, Failure> {
    Ok(Declarations::from_iter(client.tasks(CALL_TIMEOUT).await?))
}

/// Returns a job as a node would store it, for a preview.
pub(crate) fn as_stored(mut job: NewJob, declarations: &Declarations) -> Result<NewJob, Failure> {
    declarations.fill(&mut job, None)?;
    let default = raftdeck_jobs::NewJob::default();
    if job.queue.is_empty() {
        job.queue = default.queue.into();
    }
    job.priority.get_or_insert(default.priority.into());
    job.max_attempts.get_or_insert(default.max_attempts);
    Ok(job)
}

/// Returns the options of a job by their names on the command line, each with its value if it is set.
pub fn settings(job: &NewJob) -> [(&'static str, Option<String>); 17] {
    let unique = job.unique.clone().unwrap_or_default();
    let duration = |ms| values::format_duration(Duration::from_millis(ms));
    let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    [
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

/// Refuses a job that expires before it is due. The node would too, but a dry run does not reach it.
fn check_runnable(job: NewJob) -> Result<NewJob, Failure> {
    let wait_ms = job.run_at_ms.map_or(job.delay_ms, |run_at_ms| run_at_ms.saturating_sub(values::now_ms()));
    if job.expires_ms.is_some_and(|expires_ms| expires_ms <= wait_ms) {
        let expires = values::format_duration(Duration::from_millis(job.expires_ms.unwrap_or_default()));
        return Err(Failure::Usage(format!(
            "the job could never run: --expires {expires} counts from now, and it is due later"
        )));
    }
    Ok(job)
}

/// Merges a schedule's job: takes the options that the user gave from `new`, and all others from `old`.
pub(crate) fn merge_job(given: &GivenArgs, mut new: NewJob, old: NewJob) -> Result<NewJob, Failure> {
    // Unless the user gave `--if-failed`, the new dependencies inherit the policy of the old ones.
    if let Some(old_dependency) = old.after.first()
        && !given.has("if_failed")
    {
        for after in &mut new.after {
            after.if_failed.clone_from(&old_dependency.if_failed);
        }
    }
    check_runnable(NewJob {
        handler: given.pick("handler", new.handler, old.handler),
        payload: given.pick("payload", new.payload, old.payload),
        queue: given.pick("queue", new.queue, old.queue),
        priority: given.pick("priority", new.priority, old.priority),
        max_attempts: given.pick("max_attempts", new.max_attempts, old.max_attempts),
        timeout_ms: given.pick("timeout", new.timeout_ms, old.timeout_ms),
        retry_delay_ms: given.pick("retry_delay", new.retry_delay_ms, old.retry_delay_ms),
        delay_ms: given.pick("delay", new.delay_ms, old.delay_ms),
        events: given.pick("after_event", new.events, old.events),
        key: given.pick("key", new.key, old.key),
        weight: given.pick("weight", new.weight, old.weight),
        batch: given.pick("batch", new.batch, old.batch),
        needs: given.pick("needs", new.needs, old.needs),
        expires_ms: given.pick("expires", new.expires_ms, old.expires_ms),
        suspended: given.pick("suspended", new.suspended, old.suspended),
        allow_unknown_handler: given.pick(
            "allow_unknown_handler",
            new.allow_unknown_handler,
            old.allow_unknown_handler,
        ),
        after: if new.after.is_empty() { old.after } else { new.after },
        unique: match (new.unique, old.unique) {
            (Some(new), Some(old)) => Some(merge_unique(given, new, old)),
            (new, old) => new.or(old),
        },
        // The old job already has what its task declared, so what it lacks must stay absent.
        unset: if given.has("handler") { new.unset } else { tasks::OPTIONS.map(String::from).into() },
        is_task: false,
        // A schedule cannot have these.
        run_at_ms: None,
        idempotency_key: String::new(),
        fence: None,
        retry_of: 0,
    })
}

/// Merges the uniqueness options. `--unique-until` and `--unique-for` exclude each other, so giving either of them
/// replaces both old values.
fn merge_unique(given: &GivenArgs, new: Unique, old: Unique) -> Unique {
    let if_exists = given.pick("if_exists", new.if_exists, old.if_exists);
    if given.has("unique_until") || given.has("unique_for") {
        Unique { if_exists, ..new }
    } else {
        Unique { key: new.key, if_exists, ..old }
    }
}
