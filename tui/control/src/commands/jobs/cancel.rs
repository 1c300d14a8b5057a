//! `cancel`: ends jobs before they complete.

use clap::Args;
use raftdeck_jobs::JobState;
use raftdeck_shared::{
    client::{BulkAction, Client},
    ids::JobId,
};
use serde_json::json;

use super::selection::{self, Selection};
use crate::{
    cluster::CALL_WITHIN,
    commands::{
        cluster::Cluster,
        execute::{ActionKind, Bound, Confirmation, Context, Execute, Impact, Outcome, Preview, Roles, roles},
    },
    failure::Failure,
    text::{job_error, job_state},
};

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Cancel {
    #[command(flatten)]
    jobs: Selection,
}

impl Execute for Cancel {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        Ok(Preview {
            after: "cancelled, and not run again".into(),
            note: "A running job ends when its worker learns of it; finished jobs stay as they are. Jobs that depend on them are cancelled too.".into(),
            undo: "retry them (r), or retry --dependents".into(),
            ..self.jobs.preview(BulkAction::Cancel, cluster)?
        })
    }

    fn confirmation(&self) -> Confirmation {
        self.jobs.confirmation()
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        self.jobs.bind(BulkAction::Cancel, context, self.preview(&Cluster::default())?, |jobs| Cancel { jobs }).await
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let client = target.client_of_caller()?;
        if self.jobs.is_by_id() {
            return Ok(selection::each(&self.jobs.ids, async |id| cancel(&client, id).await).await);
        }
        self.jobs.run(BulkAction::Cancel, &client, &target.caller).await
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
