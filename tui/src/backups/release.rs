//! `release`: ends the hold on a restored cluster. While held, a cluster runs no jobs or schedules and deletes nothing,
//! so that it does not repeat the work of the old one, and an operator can inspect it.

use clap::Args;
use raftdeck_admin::{
    command::{ActionKind, Change, Context, Impact, Outcome, Preview, Roles, Statuses, roles},
    connect::{CALL_TIMEOUT, Target},
    failure::Failure,
    list::Reader,
};
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{ids::GroupId, wire::EndHoldRequest};
use raftdeck_text::count;
use serde::Serialize;

#[derive(Clone, Debug, Args)]
pub struct Release {}

#[derive(Serialize)]
struct ReleaseReport {
    changed: bool,
}

impl Change for Release {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    /// The groups that are still on hold.
    type Facts = Vec<GroupId>;
    type Plan = Vec<GroupId>;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        let target = context.target()?;
        let mut held = Vec::new();
        for group in GroupId::all(Reader::of(&target)?.snapshot().await?.group_count()) {
            if end_hold(&target, group, EndHoldRequest { trial: true }).await? {
                held.push(group);
            }
        }
        Ok(held)
    }

    fn plan(&self, _: &Snapshot, held: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let after = if held.is_empty() {
            "nothing changes"
        } else {
            "jobs run, schedules fire, and retention deletes finished jobs"
        };
        Ok((
            held.clone(),
            Preview::new("Release the cluster?".to_owned(), format!("{} held", count(held.len(), "group")), after),
        ))
    }

    async fn apply(&self, held: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let target = context.target()?;
        for group in &held {
            end_hold(&target, *group, EndHoldRequest { trial: false }).await?;
        }
        let text = if held.is_empty() { "the cluster is not held" } else { "the cluster is released" };
        Ok(Outcome::new(&ReleaseReport { changed: !held.is_empty() }, text.to_owned()))
    }
}

/// Sends the request to one group. Returns true if the group was held.
async fn end_hold(target: &Target, group: GroupId, request: EndHoldRequest) -> Result<bool, Failure> {
    let client = Target { group: Some(group), ..target.clone() }.interactive_client()?;
    let reply = client.end_hold(request, CALL_TIMEOUT).await.map_err(|error| format!("group {}: {error}", group.0))?;
    Ok(reply.was_held)
}
