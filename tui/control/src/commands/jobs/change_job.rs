//! `suspend`, `unsuspend` and `terminate`.

use clap::Args;
use raftdeck_jobs::{JobChange, JobState};
use raftdeck_shared::wire::ChangeJobRequest;
use serde_json::json;

use super::selection::{self, Bulk, LIVE, Selection};
use crate::{
    cluster::{CALL_WITHIN, Target},
    commands::{
        cluster::Cluster,
        execute::{ActionKind, Context, Execute, Impact, Outcome, Preview, Roles, roles},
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
        Ok(Preview { after, note, undo, ..bulk(JobChange::Suspend).preview(&self.jobs, cluster)? })
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        run(JobChange::Suspend, &self.jobs, target).await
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
        Ok(Preview { after, note, undo, ..bulk(JobChange::Unsuspend).preview(&self.jobs, cluster)? })
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        run(JobChange::Unsuspend, &self.jobs, target).await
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
        let note = "A worker continues until its next heartbeat, and its result is refused.".into();
        Ok(Preview { after, note, undo, ..bulk(JobChange::Terminate).preview(&self.jobs, cluster)? })
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        run(JobChange::Terminate, &self.jobs, target).await
    }
}

fn bulk(change: JobChange) -> Bulk {
    let (verb, done, takes): (_, _, &[JobState]) = match change {
        JobChange::Suspend => {
            ("Suspend", "suspended", &[JobState::Scheduled, JobState::Available, JobState::Retryable])
        }
        JobChange::Unsuspend => ("Unsuspend", "unsuspended", &[JobState::Suspended]),
        JobChange::Terminate => ("Terminate", "terminated", &LIVE),
    };
    Bulk { verb, when: "", done, takes, default: takes, rate: None }
}

async fn run(change: JobChange, jobs: &Selection, target: &Target) -> Result<Outcome, Failure> {
    let (client, bulk) = (&target.client_of_caller()?, bulk(change));
    let call = |id| client.call(ChangeJobRequest { id, change: change.as_str().into(), session: None }, CALL_WITHIN);
    let by_id = async |id| {
        let reply = call(id).await.map_err(|error| job_error(id, &error))?;
        let state = job_state(reply.state);
        Ok(Outcome::new(&json!({ "id": id, "state": state, "index": reply.index }), format!("job {id} {state}")))
    };
    match bulk.filter(jobs)? {
        None => Ok(selection::each(&jobs.ids, by_id).await),
        Some(filter) if jobs.dry_run => selection::summarize(client, &filter).await,
        Some(filter) => bulk.run(client, target, &filter, |id| async move { call(id).await.map(|_| true) }).await,
    }
}
