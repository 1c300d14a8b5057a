//! `cancel`: ends jobs before they complete.

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    client::{BulkAction, Client},
    ids::JobId,
    wire::JobState,
};

use super::{
    by_id,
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

/// A note for the preview, which explains why `retry` cannot fully undo a cancellation.
pub(crate) const NO_UNDO_NOTE: &str =
    "A later retry runs them at once, whenever they were due, unless retention has deleted them.";

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Cancel {
    #[command(flatten)]
    jobs: Selection,
}

impl Change for Cancel {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Selected;
    type Plan = JobsPlan;

    async fn read(&self, context: &Context) -> Result<Selected, Failure> {
        Selected::read(&self.jobs, BulkAction::Cancel, context).await
    }

    fn plan(&self, _: &Snapshot, selected: &Selected) -> Result<(JobsPlan, Preview), Failure> {
        let (plan, mut preview) = selected.plan(&self.jobs, "cancelled, and not run again", |found| {
            found.refusal(|job| already_finished_error(job.id, job.state()))
        })?;
        preview.note = format!(
            "{} A running job ends when its worker learns of it. {NO_UNDO_NOTE}",
            plan.dependents.describe_cancellation()
        );
        Ok((plan, preview))
    }

    async fn apply(&self, plan: JobsPlan, context: &Context) -> Result<Outcome, Failure> {
        let client = context.target()?.interactive_client()?;
        let outcome = match &plan.scope {
            Scope::Ids(ids) => by_id::each(ids, async |id| cancel(&client, id).await).await,
            Scope::Matching(bulk) => bulk.run(&client, context).await?,
        };
        Ok(plan.dependents.add_to(outcome))
    }
}

impl ForRows for Cancel {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        let jobs = Selection::of_objects(BulkAction::Cancel, &selected_rows.objects)?;
        Ok(Cancel { jobs })
    }

    fn arguments(&self) -> Vec<String> {
        self.jobs.words()
    }
}

/// Returns an error message if the job has already completed or been discarded, and so cannot be cancelled.
fn already_finished_error(id: u64, state: JobState) -> Option<String> {
    let is_finished = matches!(state, JobState::Completed | JobState::Discarded);
    is_finished.then(|| format!("job {id} already {}", job_state(state.into())))
}

async fn cancel(client: &Client, id: u64) -> Result<Outcome, String> {
    let reply = client.cancel(JobId(id), CALL_TIMEOUT).await.map_err(|error| job_error(id, &error))?;
    let state = job_state(reply.state);
    let text = match reply.state() {
        JobState::Running => format!("job {id} is running: its worker is asked to stop"),
        _ => format!("job {id} {state}"),
    };
    let failed = already_finished_error(id, reply.state());
    let report = by_id::JobReport { id, state, index: reply.index };
    Ok(Outcome { failed, ..Outcome::new(&report, text) })
}
