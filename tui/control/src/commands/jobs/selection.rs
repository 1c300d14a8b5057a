//! The jobs that a command is for: some by id, or all that match a filter.
//!
//! What is done to many jobs is done to one after the other, so it can be stopped and repeated: a job that no longer matches is
//! left alone. The rate is limited, because thousands of jobs that start together may cause the next outage.

use std::{collections::BTreeMap, time::Duration};

use clap::Args;
use futures_util::{StreamExt as _, stream};
use raftdeck_jobs::JobState;
use raftdeck_shared::{
    client::{Client, ClientError},
    plain::plain,
    states::from_number,
    wire::{JobGroup, JobSummary, ListRequest},
};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};

use crate::{
    cluster::{CALL_WITHIN, Target},
    commands::{
        cluster::Cluster,
        execute::{Outcome, Preview},
    },
    failure::Failure,
    progress::Progress,
    text::{count, count_jobs, format_duration, job_state, ms, span_ms, values},
};

/// The states of unfinished jobs.
pub(super) const LIVE: [JobState; 6] = [
    JobState::Scheduled,
    JobState::Available,
    JobState::Running,
    JobState::Retryable,
    JobState::Blocked,
    JobState::Suspended,
];

/// Jobs of one page.
const PAGE: u32 = 1_000;

/// Most calls that are in flight at a time.
const PARALLEL: usize = 32;

/// Time limit for counting jobs; there may be millions.
const COUNT_WITHIN: Duration = Duration::from_secs(30);

/// Conditions on jobs: a job matches if it meets all of them.
#[derive(Clone, Debug, Default, PartialEq, Args)]
pub struct JobFilter {
    /// Only jobs in this state; may be repeated
    #[arg(long = "state", value_name = "STATE")]
    pub states: Vec<JobState>,
    /// Only jobs of this queue
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub queue: Option<String>,
    /// Only jobs of this handler
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub handler: Option<String>,
    /// Only jobs of this batch
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub batch: Option<String>,
    /// Only jobs whose error contains this text, ignoring case
    #[arg(long, value_name = "TEXT")]
    pub error: Option<String>,
    /// Only jobs that finished (unfinished jobs: were submitted) longer ago than this
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub older_than: Option<Duration>,
    /// Only jobs that finished (unfinished jobs: were submitted) within this time
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub newer_than: Option<Duration>,
}

impl JobFilter {
    pub fn request(&self) -> ListRequest {
        ListRequest {
            states: self.states.iter().map(|state| state.number().into()).collect(),
            queue: self.queue.clone().unwrap_or_default(),
            handler: self.handler.clone().unwrap_or_default(),
            batch: self.batch.clone().unwrap_or_default(),
            error: self.error.clone().unwrap_or_default(),
            older_than_ms: self.older_than.map_or(0, ms),
            newer_than_ms: self.newer_than.map_or(0, ms),
            ..ListRequest::default()
        }
    }

    /// Names the jobs: `discarded jobs of handler mail`.
    pub(super) fn describe(&self) -> String {
        let states: Vec<&str> = self.states.iter().map(|state| state.as_str()).collect();
        let has_all = |is_final: bool| {
            JobState::ALL.into_iter().filter(|state| state.is_final() == is_final).eq(self.states.iter().copied())
        };
        let mut text = match states.is_empty() {
            true => "jobs".to_owned(),
            false if has_all(true) => "finished jobs".to_owned(),
            false if has_all(false) => "unfinished jobs".to_owned(),
            false => format!("{} jobs", states.join(" and ")),
        };
        let error = self.error.as_ref().map(|error| format!("{error:?}"));
        let age = |age: Option<Duration>| age.map(format_duration);
        for (what, value) in [
            ("of queue", self.queue.clone()),
            ("of handler", self.handler.clone()),
            ("of batch", self.batch.clone()),
            ("with the error", error),
            ("older than", age(self.older_than)),
            ("newer than", age(self.newer_than)),
        ] {
            text.extend(value.map(|value| format!(" {what} {value}")));
        }
        text
    }
}

/// Some jobs by id, or all that match.
#[derive(Clone, Debug, Default, PartialEq, Args)]
pub struct Selection {
    /// Ids of the jobs
    #[arg(value_name = "ID")]
    #[arg(required_unless_present_any = ["states", "queue", "handler", "batch", "error", "older_than", "newer_than"])]
    #[arg(conflicts_with_all = ["states", "queue", "handler", "batch", "error", "older_than", "newer_than"])]
    pub ids: Vec<u64>,
    #[command(flatten)]
    pub filter: JobFilter,
    /// Count the jobs that match, by error, and leave them as they are
    #[arg(long, conflicts_with = "ids")]
    pub dry_run: bool,
}

/// What a command does to jobs.
pub(super) struct Bulk {
    /// `Retry`
    pub(super) verb: &'static str,
    /// What follows in the question about jobs that are given by id, such as ` now`.
    pub(super) when: &'static str,
    /// `retried`
    pub(super) done: &'static str,
    /// The states that it takes.
    pub(super) takes: &'static [JobState],
    /// The states of a filter that names none.
    pub(super) default: &'static [JobState],
    /// Most jobs a second.
    pub(super) rate: Option<u32>,
}

impl Bulk {
    /// The filter; `None` if the jobs are given by id. Refuses a filter for jobs to which this cannot be done.
    pub(super) fn filter(&self, jobs: &Selection) -> Result<Option<JobFilter>, Failure> {
        if !jobs.ids.is_empty() {
            return Ok(None);
        }
        let mut filter = jobs.filter.clone();
        if filter.states.is_empty() {
            filter.states = self.default.to_vec();
        }
        if let Some(state) = filter.states.iter().find(|state| !self.takes.contains(state)) {
            let takes: Vec<&str> = self.takes.iter().map(|state| state.as_str()).collect();
            return Err(Failure::Usage(format!("{state} jobs cannot be {}, only {}", self.done, takes.join(", "))));
        }
        Ok(Some(filter))
    }

    /// The question, and the jobs as they are.
    pub(super) fn preview(&self, jobs: &Selection, cluster: &Cluster) -> Result<Preview, Failure> {
        let Bulk { verb, when, .. } = self;
        let (question, now) = match self.filter(jobs)? {
            Some(filter) => (format!("{verb} all {}?", filter.describe()), counted(cluster, &filter)),
            None => (format!("{verb} {}{when}?", name(&jobs.ids)), states(cluster, &jobs.ids)),
        };
        Ok(Preview { question, now, ..Preview::default() })
    }

    /// Does it to every job that matches, and says how many there were. `act` says whether it did anything.
    pub(super) async fn run<Act: Future<Output = Result<bool, ClientError>>>(
        &self,
        client: &Client,
        target: &Target,
        filter: &JobFilter,
        act: impl Fn(u64) -> Act,
    ) -> Result<Outcome, Failure> {
        let start = Instant::now();
        let (done, skipped) = self.act_on_all(client, target, filter, act).await?;
        let changed = if skipped == 0 { String::new() } else { format!("; {skipped} had changed meanwhile") };
        let text = format!("{} in {}{changed}", self.describe(done), span_ms(ms(start.elapsed())));
        Ok(Outcome::new(&json!({ self.done: done, "skipped": skipped }), text))
    }

    /// Returns to how many jobs it was done, and to how many not.
    pub(super) async fn act_on_all<Act: Future<Output = Result<bool, ClientError>>>(
        &self,
        client: &Client,
        target: &Target,
        filter: &JobFilter,
        act: impl Fn(u64) -> Act,
    ) -> Result<(u64, u64), Failure> {
        let (mut done, mut skipped, mut begun, mut total) = (0_u64, 0_u64, 0_u32, None);
        let (start, progress) = (Instant::now(), Progress::new(&target.caller));
        let mut request = ListRequest { limit: PAGE, allow_empty: true, ..filter.request() };
        loop {
            let page = client.list(request.clone(), CALL_WITHIN).await?;
            if total.is_none() && (page.more || page.jobs.len() > PARALLEL) {
                total = Some(self.count_first(client, target, filter, &progress).await);
            }
            let acts = (begun..).zip(&page.jobs).map(|(place, job)| {
                let due = start + self.rate.map_or(Duration::ZERO, |rate| Duration::from_secs(1) * place / rate);
                let act = act(job.id);
                async move {
                    sleep_until(due).await;
                    act.await
                }
            });
            let mut outcomes = stream::iter(acts).buffer_unordered(PARALLEL);
            while let Some(outcome) = outcomes.next().await {
                match outcome {
                    Ok(true) => done += 1,
                    // The job has changed since it was listed.
                    Ok(false) | Err(ClientError::Refused { .. }) => skipped += 1,
                    Err(error) => return Err(format!("{error}; {} before", self.describe(done)).into()),
                }
                progress.count(&format!("jobs {}", self.done), done + skipped, total.flatten());
            }
            begun = begun.saturating_add(u32::try_from(page.jobs.len()).unwrap_or(u32::MAX));
            if !page.more {
                return Ok((done, skipped));
            }
            request.before_id = page.next_before;
        }
    }

    pub(super) fn describe(&self, done: u64) -> String {
        format!("{} {}", self.done, count_jobs(done))
    }

    /// Counts the jobs, if somebody waits for them, and says how long it will take, if that is long.
    async fn count_first(
        &self,
        client: &Client,
        target: &Target,
        filter: &JobFilter,
        progress: &Progress,
    ) -> Option<u64> {
        if self.rate.is_none() && !progress.is_shown() {
            return None;
        }
        let jobs = client.summarize(filter.request(), COUNT_WITHIN).await.ok()?.jobs;
        if let Some(rate) = self.rate.filter(|rate| jobs >= u64::from(*rate)) {
            let took = format_duration(Duration::from_secs(jobs / u64::from(rate)));
            target.caller.tell(&format!("waiting, about {took}: {jobs} jobs, {rate} a second (--rate)"));
        }
        Some(jobs)
    }
}

/// Does something to each of these jobs, one after the other.
pub(super) async fn each(ids: &[u64], act: impl AsyncFn(u64) -> Result<Outcome, String>) -> Outcome {
    let mut outcomes = Vec::new();
    for id in ids {
        outcomes.push(act(*id).await);
    }
    Outcome::of_each(outcomes)
}

/// Names one job by its id, and counts several.
pub(super) fn name(ids: &[u64]) -> String {
    match ids {
        [one] => format!("job {one}"),
        many => count(many.len(), "job"),
    }
}

/// Counts jobs by state, as far as the console lists them.
fn states(cluster: &Cluster, ids: &[u64]) -> String {
    let mut states: BTreeMap<&str, usize> = BTreeMap::new();
    for state in ids.iter().filter_map(|id| cluster.jobs.get(id)) {
        *states.entry(state).or_default() += 1;
    }
    let states: Vec<String> = states.iter().map(|(state, jobs)| format!("{jobs} {state}")).collect();
    if states.is_empty() { format!("{}, not listed here", name(ids)) } else { states.join(", ") }
}

/// Counts the jobs that match, and shows which errors they have.
pub async fn summarize(client: &Client, filter: &JobFilter) -> Result<Outcome, Failure> {
    let summary = client.summarize(filter.request(), COUNT_WITHIN).await?;
    Ok(Outcome::new(&to_json(&summary), describe(&summary)))
}

fn to_json(summary: &JobSummary) -> Value {
    let group = |JobGroup { state, handler, error, jobs, newest }: &JobGroup| json!({ "jobs": jobs, "state": job_state(*state), "handler": handler, "error": error, "newest": newest });
    let groups: Vec<Value> = summary.groups.iter().map(group).collect();
    json!({ "jobs": summary.jobs, "groups": groups, "incomplete": summary.incomplete })
}

fn describe(summary: &JobSummary) -> String {
    let least = if summary.incomplete { "at least " } else { "" };
    let mut text = format!("{least}{}", count_jobs(summary.jobs));
    for group in &summary.groups {
        text += &format!("\n{:>8}  {}  (such as job {})", group.jobs, describe_group(group), group.newest);
    }
    text
}

/// `discarded mail: connection refused`
pub fn describe_group(group: &JobGroup) -> String {
    let error = if group.error.is_empty() { String::new() } else { format!(": {}", plain(&group.error)) };
    format!("{} {}{error}", job_state(group.state), plain(&group.handler))
}

/// Counts the jobs that match, and names their commonest error, if the console has counted them.
fn counted(cluster: &Cluster, filter: &JobFilter) -> String {
    let wanted = filter.request();
    let known = cluster.matching.as_ref().filter(|(request, _)| {
        let states = if request.states.is_empty() { Vec::new() } else { wanted.states.clone() };
        *request == ListRequest { states, ..wanted.clone() }
    });
    let Some((_, summary)) = known else { return format!("all {}, counted when it runs", filter.describe()) };
    let is_wanted = |group: &&JobGroup| from_number(group.state).is_some_and(|state| filter.states.contains(&state));
    let groups: Vec<&JobGroup> = summary.groups.iter().filter(is_wanted).collect();
    let jobs: u64 = groups.iter().map(|group| group.jobs).sum();
    let first = groups.first().map(|group| format!("; most: {} {}", group.jobs, describe_group(group)));
    format!("{} match{}", count_jobs(jobs), first.unwrap_or_default())
}
