//! `retry`: runs jobs again that wait, or that ended without success. They keep their ids and their history.

use std::time::Duration;

use clap::Args;
use raftdeck_shared::{
    client::{BulkAction, Client, ClientError, Revived},
    wire::{BulkRequest, JobState as WireState, ListRequest, RetryReply, RetryRequest},
};
use serde_json::json;

use super::{
    dependents,
    selection::{self, Selection},
};
use crate::{
    cluster::{CALL_TIMEOUT, Target},
    commands::{
        execute::{ActionKind, Context, Execute, Impact, Outcome, Roles, roles},
        preview::{Bound, BoundPreview, Preview},
    },
    failure::Failure,
    text::{count, format_duration, job_error, job_state},
};

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Retry {
    #[command(flatten)]
    jobs: Selection,
    /// With a filter, retry at most this many jobs per second
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rate: u32,
    /// Also retry dependent jobs that were cancelled by the failure; each waits for its parents again
    #[arg(long)]
    dependents: bool,
    /// Run a discarded or cancelled job now, ignoring its dependencies and its unique key
    #[arg(long)]
    force: bool,
}

impl Execute for Retry {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let client = target.client_of_caller()?;
        if self.jobs.is_by_id() {
            return Ok(selection::each(&self.jobs.ids, async |id| self.one(&client, id).await).await);
        }
        self.all(&client, target).await
    }
}

impl BoundPreview for Retry {
    fn is_guarded(&self) -> bool {
        self.jobs.has_idle_filter()
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let rate = if self.jobs.is_by_id() { String::new() } else { format!(", at most {} a second", self.rate) };
        let after = format!("available now, with their ids and history{rate}");
        let (preview, jobs) = self.jobs.bind(BulkAction::Retry, &after, context).await?;
        let mut note = "Running and completed jobs stay as they are. A finished job waits again for its parents; a blocked one no longer does.".to_owned();
        if self.dependents {
            note = format!(
                "{} {note}",
                dependents::count(&jobs, BulkAction::Retry, &context.target()?).await.if_retried()
            );
        }
        Ok(Bound::to(Preview { note, undo: "cancel (c)".into(), ..preview }, Retry { jobs, ..*self }))
    }
}

impl Retry {
    async fn call(&self, client: &Client, id: u64) -> Result<(RetryReply, Revived), ClientError> {
        let request = RetryRequest { id, force: self.force, ..Default::default() };
        if self.dependents {
            return client.retry_with_dependents(request, CALL_TIMEOUT).await;
        }
        Ok((client.call(request, CALL_TIMEOUT).await?, Revived::default()))
    }

    async fn one(&self, client: &Client, id: u64) -> Result<Outcome, String> {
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
            // It was retried before, without its dependents.
            WireState::Running | WireState::Completed if self.dependents => refused.clone(),
            WireState::Completed => return Err(format!("{refused}: there is nothing to retry")),
            _ => return Err(refused.clone()),
        };
        if self.dependents {
            text += &format!("; {} retried", count(revived.retried.len(), "dependent job"));
            text.extend(revived.refused.values().map(|why| format!("\nnot retried: {why}")));
        }
        let dependents = Vec::from_iter(revived.retried.iter().map(|id| id.0));
        let json = json!({
            "id": id, "state": job_state(state), "index": index, "retry_of": null, "overrode": overrode, "dependents": dependents,
            "refusals": Vec::from_iter(revived.refused.values()),
        });
        Ok(Outcome::new(&json, text))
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
        let refusals = Vec::from_iter(reply.refusals.values());
        let json = json!({ "retried": reply.done, "skipped": reply.skipped, "dependents": reply.dependents, "refusals": refusals });
        Ok(Outcome { failed, ..Outcome::new(&json, text) })
    }

    /// Says how long the rate makes the retry take, if that is a second or more.
    async fn tell_duration(&self, request: &BulkRequest, client: &Client, target: &Target) {
        let counting = ListRequest { query: request.query.clone(), skip_unavailable: true, ..Default::default() };
        let jobs = client.summarize(counting, CALL_TIMEOUT).await.map_or(0, |summary| summary.jobs);
        if let seconds @ 1.. = jobs / u64::from(self.rate) {
            let duration = format_duration(Duration::from_secs(seconds));
            target.caller.tell(&format!("waiting, about {duration}: {jobs} jobs, {} a second (--rate)", self.rate));
        }
    }
}
