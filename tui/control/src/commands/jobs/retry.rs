//! `retry`: runs jobs again that wait, or that ended without success. They keep their ids and their history.

use std::time::Duration;

use clap::Args;
use raftdeck_shared::{
    client::{BulkAction, Client, ClientError, Revived},
    ids::JobId,
    wire::{BulkRequest, JobState as WireState, ListRequest, RetryReply, RetryRequest},
};
use serde_json::json;

use super::selection::{self, Selection};
use crate::{
    cluster::{CALL_WITHIN, Target},
    commands::{
        cluster::Cluster,
        execute::{ActionKind, Bound, Confirmation, Context, Execute, Impact, Outcome, Preview, Roles, roles},
    },
    failure::Failure,
    text::{count, format_duration, job_error, job_state},
};

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Retry {
    #[command(flatten)]
    jobs: Selection,
    /// Retry at most this many jobs per second
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rate: u32,
    /// Also retry dependent jobs that were cancelled by the failure; each waits for its parents again
    #[arg(long)]
    dependents: bool,
    /// Run a finished job now, ignoring its dependencies and its unique key
    #[arg(long)]
    force: bool,
}

impl Execute for Retry {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        let pace = if self.jobs.is_by_id() { String::new() } else { format!(", at most {} a second", self.rate) };
        let dependents =
            if self.dependents { "; so are the jobs that their failure has cancelled, in their turn" } else { "" };
        Ok(Preview {
            after: format!("available now, with their ids and history{pace}{dependents}"),
            note: "Running and completed jobs stay as they are. A finished job waits again for its parents; a blocked one no longer does.".into(),
            undo: "cancel (c)".into(),
            ..self.jobs.preview(BulkAction::Retry, cluster)?
        })
    }

    fn confirmation(&self) -> Confirmation {
        self.jobs.confirmation()
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        self.jobs
            .bind(BulkAction::Retry, context, self.preview(&Cluster::default())?, |jobs| Retry { jobs, ..*self })
            .await
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let client = target.client_of_caller()?;
        if self.jobs.is_by_id() {
            return Ok(selection::each(&self.jobs.ids, async |id| self.one(&client, id).await).await);
        }
        if self.jobs.dry_run {
            return self.jobs.count(BulkAction::Retry, &client, &target.caller).await;
        }
        self.all(&client, target).await
    }
}

impl Retry {
    async fn call(&self, client: &Client, id: u64) -> Result<RetryReply, ClientError> {
        client
            .call(RetryRequest { id, force: self.force, keep_waiting: self.dependents, session: None }, CALL_WITHIN)
            .await
    }

    /// Retries the dependents of these jobs, if that was asked for. Returns their ids, and the end of a sentence about them.
    async fn revive(&self, client: &Client, ids: &[JobId]) -> Result<(Vec<u64>, String), ClientError> {
        if !self.dependents {
            return Ok(Default::default());
        }
        let Revived { retried, refused } = client.retry_dependents(ids, CALL_WITHIN).await?;
        let mut text = format!("; {} retried", count(retried.len(), "dependent job"));
        text.extend(refused.values().next().map(|why| format!("; {} not, such as: {why}", refused.len())));
        Ok((retried.into_iter().map(|id| id.0).collect(), text))
    }

    async fn one(&self, client: &Client, id: u64) -> Result<Outcome, String> {
        let failed = |error| job_error(id, &error);
        let reply = self.call(client, id).await.map_err(failed)?;
        let RetryReply { state, index, changed, ref refused, overrode } = reply;
        let text = match reply.state() {
            WireState::Blocked => format!("job {id} is blocked: it waits again for what it depends on"),
            WireState::Available if overrode => {
                format!("job {id} is available now, and no longer waits for what it depended on")
            }
            WireState::Available if changed => format!("job {id} is available now"),
            WireState::Available => format!("job {id} was available already"),
            // It was retried before, without its dependents.
            WireState::Running | WireState::Completed if self.dependents => refused.clone(),
            WireState::Completed => return Err(format!("{refused}: there is nothing to retry")),
            _ => return Err(refused.clone()),
        };
        let (dependents, revived) =
            self.revive(client, &[JobId(id)]).await.map_err(|error| format!("{text}; its dependents: {error}"))?;
        let json = json!({
            "id": id, "state": job_state(state), "index": index, "retry_of": null, "overrode": overrode, "dependents": dependents,
        });
        Ok(Outcome::new(&json, text + &revived))
    }

    async fn all(&self, client: &Client, target: &Target) -> Result<Outcome, Failure> {
        let Retry { rate, force, dependents, .. } = *self;
        let request = BulkRequest { rate, force, dependents, ..self.jobs.request(BulkAction::Retry)? };
        self.tell_duration(&request, client, target).await;
        let (reply, mut text) = self.jobs.send(BulkAction::Retry, request, client, &target.caller).await?;
        if dependents {
            text += &format!("; {} retried", count(reply.dependents.len(), "dependent job"));
        }
        if let Some(why) = reply.refusals.values().next() {
            text += &format!("; {} refused, such as: {why}", reply.refused);
        }
        let failed = (reply.done == 0 && reply.refused > 0).then(|| "no job was retried".to_owned());
        let json = json!({ "retried": reply.done, "skipped": reply.skipped, "dependents": reply.dependents });
        Ok(Outcome { failed, ..Outcome::new(&json, text) })
    }

    /// Says how long the rate makes the retry take, if that is a second or more.
    async fn tell_duration(&self, request: &BulkRequest, client: &Client, target: &Target) {
        let counting = ListRequest { query: request.query.clone(), skip_unavailable: true, ..Default::default() };
        let jobs = client.summarize(counting, CALL_WITHIN).await.map_or(0, |summary| summary.jobs);
        if let seconds @ 1.. = jobs / u64::from(self.rate) {
            let duration = format_duration(Duration::from_secs(seconds));
            target.caller.tell(&format!("waiting, about {duration}: {jobs} jobs, {} a second (--rate)", self.rate));
        }
    }
}
