//! `event`: the jobs that wait for an event can run.

use clap::Args;
use raftdeck_shared::wire::EventRequest;
use serde_json::json;

use crate::{
    cluster::CALL_TIMEOUT,
    commands::{
        cluster::Cluster,
        execute::{ActionKind, Context, Execute, Impact, Outcome, Roles, roles},
        preview::{LivePreview, Preview},
    },
    failure::Failure,
    text::count_jobs,
};

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Event {
    /// Name of the event
    name: String,
}

impl Execute for Event {
    const ROLES: Roles = roles::SUBMITTERS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let request = EventRequest { name: self.name.clone(), session: None };
        let reply = target.client_of_caller()?.call(request, CALL_TIMEOUT).await?;
        let json = json!({ "event": self.name, "waiting": reply.waiting, "index": reply.index });
        Ok(Outcome::new(&json, format!("event {}: {} waited for it", self.name, count_jobs(reply.waiting))))
    }
}

impl LivePreview for Event {
    fn preview(&self, _: &Cluster) -> Result<Preview, Failure> {
        Ok(Preview {
            note: "Jobs that are submitted later wait for the next event.".into(),
            undo: "none".into(),
            ..Preview::new(
                format!("Let event {} happen?", self.name),
                "the jobs that wait for it are blocked",
                "they can run, unless they wait for something else",
            )
        })
    }
}
