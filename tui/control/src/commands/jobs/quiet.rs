//! `quiet`: a worker gets no new jobs.

use clap::Args;
use raftdeck_shared::wire::QuietRequest;
use serde_json::json;

use crate::{
    cluster::CALL_TIMEOUT,
    commands::{
        execute::{ActionKind, Context, Execute, Impact, Outcome, Roles, roles},
        preview::{Bound, BoundPreview, Preview},
    },
    failure::Failure,
};

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Quiet {
    /// Name of the worker, as `workers` lists it
    worker: String,
    /// Give it jobs again
    #[arg(long)]
    off: bool,
}

impl Quiet {
    fn gets(&self) -> &'static str {
        if self.off { "jobs again" } else { "no new jobs" }
    }
}

impl Execute for Quiet {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let request = QuietRequest { worker: self.worker.clone(), quiet: !self.off, session: None };
        let reply = target.client_of_caller()?.call(request, CALL_TIMEOUT).await?;
        let json = json!({ "worker": self.worker, "quiet": reply.quiet, "index": reply.index });
        Ok(Outcome::new(&json, format!("worker {} gets {}", self.worker, self.gets())))
    }
}

impl BoundPreview for Quiet {
    fn is_guarded(&self) -> bool {
        false
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let workers = context.target()?.client_of_caller()?.workers(CALL_TIMEOUT).await?.workers;
        let now = match workers.iter().find(|worker| worker.name == self.worker) {
            Some(worker) => {
                format!("it runs {}, and gets {}", worker.running, if worker.quiet { "no new jobs" } else { "jobs" })
            }
            None => "it is not registered".to_owned(),
        };
        Ok(Bound::as_given(Preview {
            note: "Running jobs continue.".into(),
            undo: format!("quiet {}{}", self.worker, if self.off { "" } else { " --off" }),
            ..Preview::new(
                format!("Give worker {} {}?", self.worker, self.gets()),
                now,
                format!("it gets {}", self.gets()),
            )
        }))
    }
}
