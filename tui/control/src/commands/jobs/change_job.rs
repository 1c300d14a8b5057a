//! `suspend`, `unsuspend` and `terminate`.

use clap::Args;
use raftdeck_shared::{client::BulkAction, wire::ChangeJobRequest};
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
    text::{job_error, job_state},
};

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Suspend {
    #[command(flatten)]
    jobs: Selection,
}

impl Execute for Suspend {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        run(BulkAction::Suspend, &self.jobs, target).await
    }
}

impl BoundPreview for Suspend {
    fn is_guarded(&self) -> bool {
        self.jobs.has_idle_filter()
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let (preview, jobs) = self.jobs.bind(BulkAction::Suspend, "suspended: they do not start", context).await?;
        let note = "Later jobs with the same key may overtake them.".into();
        Ok(Bound::to(Preview { note, undo: "unsuspend them".into(), ..preview }, Suspend { jobs }))
    }
}

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Unsuspend {
    #[command(flatten)]
    jobs: Selection,
}

impl Execute for Unsuspend {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        run(BulkAction::Unsuspend, &self.jobs, target).await
    }
}

impl BoundPreview for Unsuspend {
    fn is_guarded(&self) -> bool {
        self.jobs.has_idle_filter()
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let (preview, jobs) =
            self.jobs.bind(BulkAction::Unsuspend, "available, or scheduled until their time", context).await?;
        let note = "They start after the jobs that are available already.".into();
        Ok(Bound::to(Preview { note, undo: "suspend them".into(), ..preview }, Unsuspend { jobs }))
    }
}

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Terminate {
    #[command(flatten)]
    jobs: Selection,
}

impl Execute for Terminate {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let dependents = dependents::count(&self.jobs, BulkAction::Terminate, target).await;
        Ok(dependents.add_to(run(BulkAction::Terminate, &self.jobs, target).await?))
    }
}

impl BoundPreview for Terminate {
    fn is_guarded(&self) -> bool {
        self.jobs.has_idle_filter()
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let (preview, jobs) = self.jobs.bind(BulkAction::Terminate, "cancelled at once", context).await?;
        let dependents = dependents::count(&jobs, BulkAction::Terminate, &context.target()?).await;
        let note = format!(
            "{} A worker continues until its next heartbeat, and its result is refused.",
            dependents.if_cancelled()
        );
        Ok(Bound::to(Preview { note, undo: "retry them (r)".into(), ..preview }, Terminate { jobs }))
    }
}

async fn run(change: BulkAction, jobs: &Selection, target: &Target) -> Result<Outcome, Failure> {
    let client = &target.client_of_caller()?;
    let call = |id| client.call(ChangeJobRequest { id, change: change.to_string(), session: None }, CALL_TIMEOUT);
    let by_id = async |id| {
        let reply = call(id).await.map_err(|error| job_error(id, &error))?;
        let state = job_state(reply.state);
        Ok(Outcome::new(&json!({ "id": id, "state": state, "index": reply.index }), format!("job {id} {state}")))
    };
    if jobs.is_by_id() {
        return Ok(selection::each(&jobs.ids, by_id).await);
    }
    jobs.run(change, client, &target.caller).await
}
