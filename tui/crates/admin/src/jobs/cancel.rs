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
        Change, Chosen, Context, ForRows, Preview, Statuses,
        execute::{ActionKind, Impact, Outcome, Roles, roles},
    },
    connect::CALL_TIMEOUT,
    failure::Failure,
};

/// A note for the preview, which explains why `retry` cannot fully undo a cancellation.
pub(crate) const NO_WAY_BACK: &str =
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
            found.refusal(|job| too_late(job.id, job.state()))
        })?;
        preview.note = format!(
            "{} A running job ends when its worker learns of it. {NO_WAY_BACK}",
            plan.dependents.if_cancelled()
        );
        Ok((plan, preview))
    }

    async fn apply(&self, plan: JobsPlan, context: &Context) -> Result<Outcome, Failure> {
        let client = context.target()?.client_of_caller()?;
        let outcome = match &plan.scope {
            Scope::Ids(ids) => by_id::each(ids, async |id| cancel(&client, id).await).await,
            Scope::Matching(bulk) => bulk.run(&client, context).await?,
        };
        Ok(plan.dependents.add_to(outcome))
    }
}

impl ForRows for Cancel {
    fn for_rows(chosen: &Chosen<'_>) -> Result<Self, Failure> {
        let jobs = Selection::of_objects(BulkAction::Cancel, &chosen.objects)?;
        Ok(Cancel { jobs })
    }

    fn arguments(&self) -> Vec<String> {
        self.jobs.words()
    }
}

/// Returns an error message if the job has already completed or been discarded, and so cannot be cancelled.
fn too_late(id: u64, state: JobState) -> Option<String> {
    let is_over = matches!(state, JobState::Completed | JobState::Discarded);
    is_over.then(|| format!("job {id} already {}", job_state(state.into())))
}

async fn cancel(client: &Client, id: u64) -> Result<Outcome, String> {
    let reply = client.cancel(JobId(id), CALL_TIMEOUT).await.map_err(|error| job_error(id, &error))?;
    let state = job_state(reply.state);
    let text = match reply.state() {
        JobState::Running => format!("job {id} is running: its worker is asked to stop"),
        _ => format!("job {id} {state}"),
    };
    let failed = too_late(id, reply.state());
    let report = by_id::JobReport { id, state, index: reply.index };
    Ok(Outcome { failed, ..Outcome::new(&report, text) })
}
