//! `retry`: runs waiting or unsuccessful jobs again. The jobs keep their ids and their history.

use std::time::Duration;

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_jobs::{JobId, JobState, LeaseToken, RetryRefusal};
use raftdeck_shared::{
    client::{BulkAction, Client, ClientError, Revived},
    wire::{BulkRequest, Job, JobState as WireState, RetryReply, RetryRequest},
};
use raftdeck_text::{count, format_duration};
use serde::Serialize;

use super::{
    bulk::Bulk,
    by_id, retry_effects,
    selected::{JobsPlan, Scope, Selected},
    selection::Selection,
    text::{job_error, job_state},
};
use crate::{
    command::{
        Change, Context, ForRows, Preview, SelectedRows, Statuses,
        execute::{ActionKind, Impact, Outcome, Roles, roles},
    },
    connect::CALL_TIMEOUT,
    failure::Failure,
};

const DEFAULT_RATE: u32 = 100;

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Retry {
    #[command(flatten)]
    jobs: Selection,
    /// With a filter, retry at most this many jobs per second
    #[arg(long, value_name = "N", default_value_t = DEFAULT_RATE, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rate: u32,
    /// Also retry dependent jobs that were cancelled by the failure; each waits for its parents again
    #[arg(long)]
    dependents: bool,
    /// Run the jobs now, ignoring dependencies, missing results and unique keys; with a filter, expired jobs too
    #[arg(long)]
    force: bool,
}

impl Change for Retry {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Selected;
    type Plan = JobsPlan;

    async fn read(&self, context: &Context) -> Result<Selected, Failure> {
        Selected::read(&self.jobs, BulkAction::Retry, context).await
    }

    fn plan(&self, _: &Snapshot, selected: &Selected) -> Result<(JobsPlan, Preview), Failure> {
        let rate = if self.jobs.is_by_id() { String::new() } else { format!(", at most {} a second", self.rate) };
        let after = format!("available now, with their ids and history{rate}");
        let (plan, mut preview) = selected.plan(&self.jobs, &after, |found| found.refusal(|job| self.refusal(job)))?;
        preview.note = self.note().to_owned();
        retry_effects::add_timing(&selected.jobs, self.force || self.jobs.is_by_id(), &mut preview);
        if self.dependents {
            retry_effects::add_retried_dependents(selected.dependents, &mut preview);
        } else {
            retry_effects::add_abandoned_dependents(selected.dependents, &mut preview);
        }
        Ok((plan, preview))
    }

    async fn apply(&self, plan: JobsPlan, context: &Context) -> Result<Outcome, Failure> {
        let client = context.target()?.interactive_client()?;
        match &plan.scope {
            Scope::Ids(ids) => Ok(by_id::each(ids, async |id| self.retry_one(&client, id).await).await),
            Scope::Matching(bulk) => self.retry_matching(bulk, &client, context).await,
        }
    }
}

impl ForRows for Retry {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        let jobs = Selection::of_objects(BulkAction::Retry, &selected_rows.objects)?;
        Ok(Retry { jobs, rate: DEFAULT_RATE, dependents: false, force: false })
    }

    fn arguments(&self) -> Vec<String> {
        self.jobs.words()
    }
}

#[derive(Serialize)]
struct RetriedJob<'a> {
    #[serde(flatten)]
    job: by_id::JobReport,
    overrode: bool,
    dependents: Vec<u64>,
    refusals: Vec<&'a String>,
}

#[derive(Serialize)]
struct RetriedJobs<'a> {
    retried: u64,
    skipped: u64,
    expired: u64,
    dependents: &'a [u64],
    refusals: Vec<&'a String>,
}

impl Retry {
    fn note(&self) -> &'static str {
        if self.force {
            "They run whatever they depend on, and even if another job has their unique key."
        } else if self.jobs.is_by_id() {
            "A finished job waits again for its parents, and is refused if one has failed; a blocked one no longer waits, unless for a result."
        } else {
            "A finished job waits again for its parents, and is refused if one has failed."
        }
    }

    /// Predicts why the node would refuse to retry a job: it has completed, or is running.
    fn refusal(&self, job: &Job) -> Option<String> {
        // With `--dependents`, a running or completed job is not an error. It may have been retried earlier without its
        // dependents, which can still be retried now.
        if self.dependents {
            return None;
        }
        if job.state() == WireState::Completed {
            let refusal = RetryRefusal::Finished { job: JobId(job.id), state: Some(JobState::Completed) };
            return Some(format!("{refusal}: there is nothing to retry"));
        }
        job.token.map(|token| RetryRefusal::Running { job: JobId(job.id), token: LeaseToken(token) }.to_string())
    }

    async fn call(&self, client: &Client, id: u64) -> Result<(RetryReply, Revived), ClientError> {
        let request = RetryRequest { id, force: self.force, ..Default::default() };
        if self.dependents {
            return client.retry_with_dependents(request, CALL_TIMEOUT).await;
        }
        Ok((client.call(request, CALL_TIMEOUT).await?, Revived::default()))
    }

    async fn retry_one(&self, client: &Client, id: u64) -> Result<Outcome, String> {
        let failed = |error| job_error(id, &error);
        let (reply, revived) = self.call(client, id).await.map_err(failed)?;
        let RetryReply { state, index, changed, ref refused, overrode } = reply;
        let mut text = match reply.state() {
            WireState::Blocked => format!("job {id} is blocked: it waits again for what it depends on"),
            WireState::Available if overrode => {
                format!("job {id} is available now, and no longer waits for what it depended on")
            }
            WireState::Available if changed => format!("job {id} is available now"),
            WireState::Available => format!("job {id} was available already"),
            // The job was already retried earlier, but without its dependents.
            WireState::Running | WireState::Completed if self.dependents => refused.clone(),
            WireState::Completed => return Err(format!("{refused}: there is nothing to retry")),
            _ => return Err(refused.clone()),
        };
        if self.dependents {
            text += &format!("; {} retried", count(revived.retried.len(), "dependent job"));
            text.extend(revived.refused.values().map(|why| format!("\nnot retried: {why}")));
        }
        let dependents = Vec::from_iter(revived.retried.iter().map(|id| id.0));
        let job = by_id::JobReport { id, state: job_state(state), index };
        let refusals = Vec::from_iter(revived.refused.values());
        let report = RetriedJob { job, overrode, dependents, refusals };
        Ok(Outcome::new(&report, text))
    }

    /// Retries all jobs that match the filter, at the given rate.
    async fn retry_matching(&self, bulk: &Bulk, client: &Client, context: &Context) -> Result<Outcome, Failure> {
        let Retry { rate, force, dependents, .. } = *self;
        let request = BulkRequest { rate, force, dependents, ..bulk.request(context) };
        if let Some(count) = &bulk.count {
            self.print_duration_estimate(count.jobs, context);
        }
        let (reply, mut text) = bulk.send(request, client, context).await?;
        if dependents {
            text += &format!("; {} retried", count(reply.dependents.len(), "dependent job"));
        }
        if reply.expired > 0 {
            text += &format!("; skipped {} that had expired, which --force runs", reply.expired);
        }
        if let Some(why) = reply.refusals.values().next() {
            text += &format!("; {} refused, such as: {why}", reply.refused);
        }
        let failed = (reply.done == 0 && reply.refused > 0).then(|| "no job was retried".to_owned());
        let refusals = Vec::from_iter(reply.refusals.values());
        let report = RetriedJobs {
            retried: reply.done,
            skipped: reply.skipped,
            expired: reply.expired,
            dependents: &reply.dependents,
            refusals,
        };
        Ok(Outcome { failed, ..Outcome::new(&report, text) })
    }

    /// Tells the user how long the retry will take at this rate, if that is a second or more.
    fn print_duration_estimate(&self, jobs: u64, context: &Context) {
        let seconds = jobs / u64::from(self.rate);
        if seconds > 0 {
            let duration = format_duration(Duration::from_secs(seconds));
            context
                .out
                .caller
                .notify(&format!("waiting, about {duration}: {jobs} jobs, {} a second (--rate)", self.rate));
        }
    }
}
