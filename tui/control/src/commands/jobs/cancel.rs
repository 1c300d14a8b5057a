//! `cancel`: ends jobs before they complete.

use clap::Args;
use raftdeck_jobs::JobState;
use raftdeck_shared::{client::Client, ids::JobId};
use serde_json::json;

use super::selection::{self, Bulk, LIVE, Selection};
use crate::{
    cluster::CALL_WITHIN,
    commands::{
        cluster::Cluster,
        execute::{ActionKind, Context, Execute, Impact, Outcome, Preview, Roles, roles},
    },
    failure::Failure,
    text::{job_error, job_state},
};

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Cancel {
    #[command(flatten)]
    jobs: Selection,
}

const BULK: Bulk = Bulk { verb: "Cancel", when: "", done: "cancelled", takes: &LIVE, default: &LIVE, rate: None };

impl Execute for Cancel {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        Ok(Preview {
            after: "cancelled, and not run again".into(),
            note: "A running job ends when its worker learns of it; finished jobs stay as they are.".into(),
            undo: "retry them (r)".into(),
            ..BULK.preview(&self.jobs, cluster)?
        })
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let client = target.client_of_caller()?;
        let Some(filter) = BULK.filter(&self.jobs)? else {
            return Ok(selection::each(&self.jobs.ids, async |id| cancel(&client, id).await).await);
        };
        if self.jobs.dry_run {
            return selection::summarize(&client, &filter).await;
        }
        let client = &client;
        let cancel = |id| async move {
            let reply = client.cancel(JobId(id), CALL_WITHIN).await?;
            Ok(matches!(job_state(reply.state), "cancelled" | "running"))
        };
        BULK.run(client, target, &filter, cancel).await
    }
}

async fn cancel(client: &Client, id: u64) -> Result<Outcome, String> {
    let reply = client.cancel(JobId(id), CALL_WITHIN).await.map_err(|error| job_error(id, &error))?;
    let state = job_state(reply.state);
    let text = match state == JobState::Running.as_str() {
        true => format!("job {id} is running: its worker is asked to stop"),
        false => format!("job {id} {state}"),
    };
    let is_over = matches!(state, "completed" | "discarded");
    let failed = is_over.then(|| format!("job {id} already {state}"));
    let json = json!({ "id": id, "state": state, "index": reply.index });
    Ok(Outcome { failed, ..Outcome::new(&json, text) })
}
