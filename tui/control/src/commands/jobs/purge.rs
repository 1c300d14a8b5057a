//! `purge`: deletes finished jobs.

use clap::Args;
use raftdeck_jobs::JobState;
use raftdeck_shared::{
    client::Client,
    wire::{DeleteRequest, ListRequest, PurgeRequest},
};
use serde_json::json;

use super::selection::{self, Bulk, JobFilter, Selection};
use crate::{
    cluster::CALL_WITHIN,
    commands::{
        cluster::Cluster,
        execute::{ActionKind, Context, Execute, Impact, Outcome, Preview, Roles, roles},
    },
    failure::Failure,
    text::{count, ms},
};

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Purge {
    #[command(flatten)]
    jobs: Selection,
}

const FINISHED: [JobState; 3] = [JobState::Completed, JobState::Cancelled, JobState::Discarded];

const BULK: Bulk = Bulk { verb: "Delete", when: "", done: "purged", takes: &FINISHED, default: &FINISHED, rate: None };

/// Most jobs of one request.
const PAGE: u32 = 1_000;

impl Execute for Purge {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        Ok(Preview {
            after: "they are gone on every node; the counts of their queues stay".into(),
            note: "Waiting and running jobs are not affected.".into(),
            undo: "none".into(),
            ..BULK.preview(&self.jobs, cluster)?
        })
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let client = target.client_of_caller()?;
        let Some(filter) = BULK.filter(&self.jobs)? else {
            let unfinished = delete(&client, self.jobs.ids.clone()).await?;
            let failed = (!unfinished.is_empty())
                .then(|| format!("{} not finished: nothing to purge", selection::name(&unfinished)));
            let purged = self.jobs.ids.len() - unfinished.len();
            let json = json!({ "purged": purged, "unfinished": unfinished });
            return Ok(Outcome { failed, ..Outcome::new(&json, format!("purged {}", count(purged, "job"))) });
        };
        if self.jobs.dry_run {
            return selection::summarize(&client, &filter).await;
        }
        match purge_request(&self.jobs.filter) {
            Some(request) => {
                let reply = client.call(request.clone(), CALL_WITHIN).await?;
                let json = json!({
                    "queue": self.jobs.filter.queue,
                    "state": self.jobs.filter.states.first().map(|state| state.as_str()),
                    "finished_before_ms": reply.before_ms,
                    "index": reply.index,
                });
                Ok(Outcome::new(&json, format!("purged all {}", filter.describe())))
            }
            None => purge_matching(&client, &filter).await,
        }
    }
}

/// One request for all jobs, if the cluster can find them by itself.
fn purge_request(filter: &JobFilter) -> Option<PurgeRequest> {
    let JobFilter { states, queue, handler: None, batch: None, error: None, older_than, newer_than: None } = filter
    else {
        return None;
    };
    let state = match &states[..] {
        [] => 0,
        [state] => state.number().into(),
        _ => return None,
    };
    let queue = queue.clone().unwrap_or_default();
    Some(PurgeRequest { queue, state, older_than_ms: older_than.map_or(0, ms), session: None })
}

async fn purge_matching(client: &Client, filter: &JobFilter) -> Result<Outcome, Failure> {
    let mut purged = 0;
    let mut request = ListRequest { limit: PAGE, allow_empty: true, ..filter.request() };
    loop {
        let page = client.list(request.clone(), CALL_WITHIN).await?;
        let ids: Vec<u64> = page.jobs.iter().map(|job| job.id).collect();
        if !ids.is_empty() {
            purged += ids.len() - delete(client, ids).await?.len();
        }
        if !page.more {
            return Ok(Outcome::new(&json!({ "purged": purged }), format!("purged {}", count(purged, "job"))));
        }
        request.before_id = page.next_before;
    }
}

/// Deletes jobs by id. Returns those that have not finished.
async fn delete(client: &Client, ids: Vec<u64>) -> Result<Vec<u64>, Failure> {
    Ok(client.call(DeleteRequest { ids, session: None }, CALL_WITHIN).await?.unfinished)
}
