//! `suspend`, `unsuspend` and `terminate`: change the state of the jobs that are selected by id or by filter.

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    client::BulkAction,
    states,
    wire::{ChangeJobRequest, Job, JobState},
};

use super::{
    by_id::{self, JobLookup},
    cancel::NO_UNDO_NOTE,
    selected::{Jobs, JobsPlan, Scope, Selected},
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

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Suspend {
    #[command(flatten)]
    jobs: Selection,
}

impl Change for Suspend {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Selected;
    type Plan = JobsPlan;

    async fn read(&self, context: &Context) -> Result<Selected, Failure> {
        Selected::read(&self.jobs, BulkAction::Suspend, context).await
    }

    fn plan(&self, _: &Snapshot, selected: &Selected) -> Result<(JobsPlan, Preview), Failure> {
        let (plan, mut preview) =
            selected.plan(&self.jobs, "suspended: they do not start", |found| refusal(BulkAction::Suspend, found))?;
        preview.note = "Later jobs with the same key may overtake them.".into();
        if none_is_due(selected, JobState::Scheduled) {
            preview = preview.with_undo(&[vec!["unsuspend".to_owned()], self.jobs.words()].concat());
        }
        Ok((plan, preview))
    }

    async fn apply(&self, plan: JobsPlan, context: &Context) -> Result<Outcome, Failure> {
        apply(BulkAction::Suspend, plan, context).await
    }
}

impl ForRows for Suspend {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        let jobs = Selection::of_objects(BulkAction::Suspend, &selected_rows.objects)?;
        Ok(Suspend { jobs })
    }

    fn arguments(&self) -> Vec<String> {
        self.jobs.words()
    }
}

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Unsuspend {
    #[command(flatten)]
    jobs: Selection,
}

impl Change for Unsuspend {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Selected;
    type Plan = JobsPlan;

    async fn read(&self, context: &Context) -> Result<Selected, Failure> {
        Selected::read(&self.jobs, BulkAction::Unsuspend, context).await
    }

    fn plan(&self, _: &Snapshot, selected: &Selected) -> Result<(JobsPlan, Preview), Failure> {
        let (plan, mut preview) = selected.plan(&self.jobs, "available, or scheduled until their time", |found| {
            refusal(BulkAction::Unsuspend, found)
        })?;
        preview.note = "They start after the jobs that are available already.".into();
        if none_is_due(selected, JobState::Suspended) {
            preview = preview.with_undo(&[vec!["suspend".to_owned()], self.jobs.words()].concat());
        }
        Ok((plan, preview))
    }

    async fn apply(&self, plan: JobsPlan, context: &Context) -> Result<Outcome, Failure> {
        apply(BulkAction::Unsuspend, plan, context).await
    }
}

impl ForRows for Unsuspend {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        let jobs = Selection::of_objects(BulkAction::Unsuspend, &selected_rows.objects)?;
        Ok(Unsuspend { jobs })
    }

    fn arguments(&self) -> Vec<String> {
        self.jobs.words()
    }
}

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Terminate {
    #[command(flatten)]
    jobs: Selection,
}

impl Change for Terminate {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Selected;
    type Plan = JobsPlan;

    async fn read(&self, context: &Context) -> Result<Selected, Failure> {
        Selected::read(&self.jobs, BulkAction::Terminate, context).await
    }

    fn plan(&self, _: &Snapshot, selected: &Selected) -> Result<(JobsPlan, Preview), Failure> {
        let (plan, mut preview) =
            selected.plan(&self.jobs, "cancelled at once", |found| refusal(BulkAction::Terminate, found))?;
        preview.note = format!(
            "{} A worker continues until its next heartbeat, and its result is refused. {NO_UNDO_NOTE}",
            plan.dependents.describe_cancellation()
        );
        Ok((plan, preview))
    }

    async fn apply(&self, plan: JobsPlan, context: &Context) -> Result<Outcome, Failure> {
        apply(BulkAction::Terminate, plan, context).await
    }
}

impl ForRows for Terminate {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        let jobs = Selection::of_objects(BulkAction::Terminate, &selected_rows.objects)?;
        Ok(Terminate { jobs })
    }

    fn arguments(&self) -> Vec<String> {
        self.jobs.words()
    }
}

/// Returns true if all jobs were selected by id, are in `state` and are not due yet. Only then can the opposite command
/// undo the change: a due job would start or lose its place, and a filter would also match other jobs.
fn none_is_due(selected: &Selected, state: JobState) -> bool {
    let Jobs::ById { found, read_at_ms } = &selected.jobs else { return false };
    let waits = |job: &Job| job.state() == state && job.run_at_ms > *read_at_ms;
    found.iter().all(|found| found.job().is_some_and(waits))
}

/// Predicts why the node would refuse the action: the job does not exist, or is in a state that the action does not
/// apply to.
fn refusal(change: BulkAction, found: &JobLookup) -> Option<String> {
    found.refusal(|job| {
        let state = states::from_number(job.state)?;
        if change.states().contains(&state) {
            None
        } else {
            Some(format!("cannot {change} job {}: it is {state}", job.id))
        }
    })
}

async fn apply(change: BulkAction, plan: JobsPlan, context: &Context) -> Result<Outcome, Failure> {
    let client = context.target()?.interactive_client()?;
    let change_one = async |id| {
        let request = ChangeJobRequest { id, change: change.to_string(), session: None };
        let reply = client.call(request, CALL_TIMEOUT).await.map_err(|error| job_error(id, &error))?;
        let state = job_state(reply.state);
        Ok(Outcome::new(&by_id::JobReport { id, state, index: reply.index }, format!("job {id} {state}")))
    };
    let outcome = match &plan.scope {
        Scope::Ids(ids) => by_id::each(ids, change_one).await,
        Scope::Matching(bulk) => bulk.run(&client, context).await?,
    };
    Ok(plan.dependents.add_to(outcome))
}
