//! `quiet`: a worker gets no new jobs.

use clap::Args;
use raftdeck_shared::wire::QuietRequest;
use serde_json::json;

use crate::{
    cluster::CALL_WITHIN,
    commands::{
        cluster::Cluster,
        execute::{ActionKind, Context, Execute, Impact, Outcome, Preview, Roles, roles},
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

    fn preview(&self, _: &Cluster) -> Result<Preview, Failure> {
        Ok(Preview {
            question: format!("Give worker {} {}?", self.worker, self.gets()),
            now: format!("it gets {}", if self.off { "no new jobs" } else { "jobs" }),
            after: format!("it gets {}", self.gets()),
            note: "Running jobs continue.".into(),
            undo: format!("quiet {}{}", self.worker, if self.off { "" } else { " --off" }),
            ..Preview::default()
        })
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let request = QuietRequest { worker: self.worker.clone(), quiet: !self.off, session: None };
        let reply = target.client_of_caller()?.call(request, CALL_WITHIN).await?;
        let json = json!({ "worker": self.worker, "quiet": reply.quiet, "index": reply.index });
        Ok(Outcome::new(&json, format!("worker {} gets {}", self.worker, self.gets())))
    }
}
