//! `retry`: runs jobs again that wait, or that ended without success. They keep their ids and their history.

use clap::Args;
use raftdeck_jobs::JobState;
use raftdeck_shared::{
    client::Client,
    ids::JobId,
    wire::{JobState as WireState, RetryReply},
};
use serde_json::json;

use super::selection::{self, Bulk, Selection};
use crate::{
    cluster::{CALL_WITHIN, Target},
    commands::{
        cluster::Cluster,
        execute::{ActionKind, Execute, Outcome, Preview},
    },
    failure::Failure,
    text::{job_error, job_state},
};

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Retry {
    #[command(flatten)]
    jobs: Selection,
    /// Retry at most this many jobs per second
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rate: u32,
}

impl Retry {
    fn bulk(&self) -> Bulk {
        let takes = &[JobState::Discarded, JobState::Cancelled, JobState::Retryable, JobState::Scheduled];
        let default = &[JobState::Discarded];
        Bulk { verb: "Retry", when: " now", done: "retried", takes, default, rate: Some(self.rate) }
    }
}

impl Execute for Retry {
    const KIND: ActionKind = ActionKind::Request;

    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        let is_by_id = !self.jobs.ids.is_empty();
        let pace = if is_by_id { String::new() } else { format!(", at most {} a second", self.rate) };
        Ok(Preview {
            after: format!("available now, with their ids and history{pace}"),
            note: "Running and completed jobs stay as they are.".into(),
            undo: "cancel (c)".into(),
            ..self.bulk().preview(&self.jobs, cluster)?
        })
    }

    async fn run(&self, target: &Target) -> Result<Outcome, Failure> {
        let client = target.client_of_caller()?;
        let Some(filter) = self.bulk().filter(&self.jobs)? else {
            return Ok(selection::each(&self.jobs.ids, async |id| retry(&client, id).await).await);
        };
        if self.jobs.dry_run {
            return selection::summarize(&client, &filter).await;
        }
        let client = &client;
        let retry = |id| async move { client.retry(JobId(id), CALL_WITHIN).await.map(|reply| reply.changed) };
        self.bulk().run(client, target, &filter, retry).await
    }
}

async fn retry(client: &Client, id: u64) -> Result<Outcome, String> {
    let reply = client.retry(JobId(id), CALL_WITHIN).await.map_err(|error| job_error(id, &error))?;
    let RetryReply { state, index, changed, ref refused } = reply;
    match reply.state() {
        WireState::Available => {
            let text = format!("job {id} {}", if changed { "is available now" } else { "was available already" });
            Ok(Outcome::new(&json!({ "id": id, "state": job_state(state), "index": index, "retry_of": null }), text))
        }
        WireState::Completed => Err(format!("{refused}: there is nothing to retry")),
        _ => Err(refused.clone()),
    }
}
