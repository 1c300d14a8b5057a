//! `event`: signals an event, which releases the jobs that wait for it.

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::wire::{EventRequest, LimitsReply};
use raftdeck_types::{Subject, validation};
use serde::Serialize;

use super::text::count_jobs;
use crate::{
    command::{
        Change, Context, Preview, Statuses,
        execute::{ActionKind, Impact, Outcome, Roles, roles},
    },
    connect::CALL_TIMEOUT,
    failure::Failure,
};

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Event {
    /// Name of the event
    name: String,
}

#[derive(Serialize)]
struct EventReport<'a> {
    event: &'a str,
    waiting: u64,
    index: u64,
}

impl Change for Event {
    const ROLES: Roles = roles::SUBMITTERS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    /// The waiting jobs may be in any group. A preview lists the limits merely to check that all groups answer.
    type Facts = Option<LimitsReply>;
    type Plan = EventRequest;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        let client = context.target()?.interactive_client()?;
        context.for_preview(client.limits(CALL_TIMEOUT)).await
    }

    fn plan(&self, _: &Snapshot, _: &Self::Facts) -> Result<(EventRequest, Preview), Failure> {
        validation::name(Subject::EventName, &self.name)?;
        let mut preview = Preview::new(
            format!("Let event {} happen?", self.name),
            "the jobs that wait for it are blocked",
            "they can run, unless they wait for something else",
        );
        preview.note = "Jobs that are submitted later wait for the next event. This cannot be undone.".into();
        Ok((EventRequest { name: self.name.clone(), session: None }, preview))
    }

    async fn apply(&self, request: EventRequest, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let reply = target.interactive_client()?.call(request, CALL_TIMEOUT).await?;
        let report = EventReport { event: &self.name, waiting: reply.waiting, index: reply.index };
        Ok(Outcome::new(&report, format!("event {}: {} waited for it", self.name, count_jobs(reply.waiting))))
    }
}
