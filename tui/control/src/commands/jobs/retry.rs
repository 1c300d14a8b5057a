//! `retry`: runs jobs again that wait, or that ended without success. They keep their ids and their history.

use std::{sync::Mutex, time::Instant};

use clap::Args;
use raftdeck_jobs::JobState;
use raftdeck_shared::{
    client::{Client, ClientError, Revived},
    ids::JobId,
    wire::{JobState as WireState, RetryReply, RetryRequest},
};
use serde_json::json;

use super::selection::{self, Bulk, JobFilter, Selection};
use crate::{
    cluster::{CALL_WITHIN, Target},
    commands::{
        cluster::Cluster,
        execute::{ActionKind, Context, Execute, Impact, Outcome, Preview, Roles, roles},
    },
    failure::Failure,
    text::{count, job_error, job_state, ms, span_ms},
};

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Retry {
    #[command(flatten)]
    jobs: Selection,
    /// Retry at most this many jobs per second
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rate: u32,
    /// Also retry the jobs that their failure has cancelled; each waits for its parents again
    #[arg(long)]
    dependents: bool,
    /// Run a finished job now, whatever it depends on, and even if another job holds its unique key
    #[arg(long)]
    force: bool,
}

impl Retry {
    fn bulk(&self) -> Bulk {
        let takes = &[JobState::Discarded, JobState::Cancelled, JobState::Retryable, JobState::Scheduled];
        let default = &[JobState::Discarded];
        Bulk { verb: "Retry", when: " now", done: "retried", takes, default, rate: Some(self.rate) }
    }
}

impl Execute for Retry {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        let is_by_id = !self.jobs.ids.is_empty();
        let pace = if is_by_id { String::new() } else { format!(", at most {} a second", self.rate) };
        Ok(Preview {
            after: format!("available now, with their ids and history{pace}"),
            note: "Running and completed jobs stay as they are. A finished job waits again for its parents; a blocked one no longer does.".into(),
            undo: "cancel (c)".into(),
            ..self.bulk().preview(&self.jobs, cluster)?
        })
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let client = target.client_of_caller()?;
        let Some(filter) = self.bulk().filter(&self.jobs)? else {
            return Ok(selection::each(&self.jobs.ids, async |id| self.one(&client, id).await).await);
        };
        if self.jobs.dry_run {
            return selection::summarize(&client, &filter).await;
        }
        self.all(&client, target, &filter).await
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

    async fn all(&self, client: &Client, target: &Target, filter: &JobFilter) -> Result<Outcome, Failure> {
        let (start, seen) = (Instant::now(), Mutex::new((Vec::new(), Vec::new())));
        let retry = |id| {
            let seen = &seen;
            async move {
                let reply = self.call(client, id).await?;
                let (retried, held_back) = &mut *seen.lock().expect("no holder panics");
                match reply.state() {
                    _ if reply.changed => retried.push(JobId(id)),
                    WireState::Unspecified => held_back.push((id, reply.refused)),
                    _ => {}
                }
                Ok(reply.changed)
            }
        };
        let (first, skipped) = self.bulk().act_on_all(client, target, filter, retry).await?;
        // Children come before their parents in a list. Their turn comes again as long as that helps.
        let mut before = 0;
        let (retried, held_back) = loop {
            let mut again = {
                let (retried, held_back) = &mut *seen.lock().expect("no holder panics");
                if std::mem::replace(&mut before, retried.len()) == retried.len() {
                    break (std::mem::take(retried), std::mem::take(held_back));
                }
                std::mem::take(held_back)
            };
            again.sort();
            for (id, _) in again {
                retry(id).await.map_err(|error| job_error(id, &error))?;
            }
        };
        let (done, (dependents, revived)) = (retried.len() as u64, self.revive(client, &retried).await?);
        let skipped = skipped + first - done;
        let mut text = format!("{} in {}{revived}", self.bulk().describe(done), span_ms(ms(start.elapsed())));
        if let changed @ 1.. = skipped - held_back.len() as u64 {
            text += &format!("; {changed} had changed meanwhile");
        }
        let failed = (done == 0 && !held_back.is_empty()).then(|| "no job was retried".to_owned());
        text.extend(held_back.iter().min().map(|(_, why)| format!("; {} refused, such as: {why}", held_back.len())));
        let outcome = Outcome::new(&json!({ "retried": done, "skipped": skipped, "dependents": dependents }), text);
        Ok(Outcome { failed, ..outcome })
    }
}
