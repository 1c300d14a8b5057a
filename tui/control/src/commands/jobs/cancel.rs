//! `cancel`: ends jobs before they complete.

use clap::Args;
use raftdeck_jobs::JobState;
use raftdeck_shared::{
    client::{BulkAction, Client},
    ids::JobId,
};
use serde_json::json;

use super::{
    dependents,
    selection::{self, Selection},
};
use crate::{
    cluster::CALL_TIMEOUT,
    commands::{
        execute::{ActionKind, Context, Execute, Impact, Outcome, Roles, roles},
        preview::{Bound, BoundPreview, Preview},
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

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let client = target.client_of_caller()?;
        let dependents = dependents::count(&self.jobs, BulkAction::Cancel, target).await;
        let outcome = if self.jobs.is_by_id() {
            selection::each(&self.jobs.ids, async |id| cancel(&client, id).await).await
        } else {
            self.jobs.run(BulkAction::Cancel, &client, &target.caller).await?
        };
        Ok(dependents.add_to(outcome))
    }
}

impl BoundPreview for Cancel {
    fn is_guarded(&self) -> bool {
        self.jobs.has_idle_filter()
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let (preview, jobs) = self.jobs.bind(BulkAction::Cancel, "cancelled, and not run again", context).await?;
        let dependents = dependents::count(&jobs, BulkAction::Cancel, &context.target()?).await;
        let note = format!("{} A running job ends when its worker learns of it.", dependents.if_cancelled());
        Ok(Bound::to(
            Preview { note, undo: "retry them (r), or retry --dependents".into(), ..preview },
            Cancel { jobs },
        ))
    }
}

async fn cancel(client: &Client, id: u64) -> Result<Outcome, String> {
    let reply = client.cancel(JobId(id), CALL_TIMEOUT).await.map_err(|error| job_error(id, &error))?;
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
