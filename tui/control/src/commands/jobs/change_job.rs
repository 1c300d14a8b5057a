//! `suspend`, `unsuspend` and `terminate`.

use clap::Args;
use raftdeck_shared::{client::BulkAction, wire::ChangeJobRequest};
use serde_json::json;

use super::selection::{self, Selection};
use crate::{
    cluster::{CALL_WITHIN, Target},
    commands::{
        cluster::Cluster,
        execute::{ActionKind, Bound, Confirmation, Context, Execute, Impact, Outcome, Preview, Roles, roles},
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

    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        let (after, undo) = ("suspended: they do not start".into(), "unsuspend them".into());
        let note = "Later jobs with the same key may overtake them.".into();
        Ok(Preview { after, note, undo, ..self.jobs.preview(BulkAction::Suspend, cluster)? })
    }

    fn confirmation(&self) -> Confirmation {
        self.jobs.confirmation()
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        self.jobs.bind(BulkAction::Suspend, context, self.preview(&Cluster::default())?, |jobs| Suspend { jobs }).await
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        run(BulkAction::Suspend, &self.jobs, target).await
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

    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        let (after, undo) = ("available, or scheduled until their time".into(), "suspend them".into());
        let note = "They start after the jobs that are available already.".into();
        Ok(Preview { after, note, undo, ..self.jobs.preview(BulkAction::Unsuspend, cluster)? })
    }

    fn confirmation(&self) -> Confirmation {
        self.jobs.confirmation()
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        self.jobs
            .bind(BulkAction::Unsuspend, context, self.preview(&Cluster::default())?, |jobs| Unsuspend { jobs })
            .await
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        run(BulkAction::Unsuspend, &self.jobs, target).await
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

    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        let (after, undo) = ("cancelled at once".into(), "retry them (r)".into());
        let note = "A worker continues until its next heartbeat, and its result is refused. Jobs that depend on them are cancelled too.".into();
        Ok(Preview { after, note, undo, ..self.jobs.preview(BulkAction::Terminate, cluster)? })
    }

    fn confirmation(&self) -> Confirmation {
        self.jobs.confirmation()
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        self.jobs
            .bind(BulkAction::Terminate, context, self.preview(&Cluster::default())?, |jobs| Terminate { jobs })
            .await
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        run(BulkAction::Terminate, &self.jobs, target).await
    }
}

async fn run(change: BulkAction, jobs: &Selection, target: &Target) -> Result<Outcome, Failure> {
    let client = &target.client_of_caller()?;
    let call = |id| client.call(ChangeJobRequest { id, change: change.to_string(), session: None }, CALL_WITHIN);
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
