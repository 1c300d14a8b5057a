//! `transfer`: another node becomes the leader.

use std::time::{Duration, Instant};

use clap::Args;
use raftdeck_shared::{
    ids::GroupId,
    wire::{LeaderMove, MemberRole, place_request::Change},
};
use serde_json::json;

use crate::{
    cluster::{
        CALL_TIMEOUT, InGroup, Target, View,
        members::{self, find, name},
        placing,
        poll::Seen,
        select,
    },
    commands::{
        cluster::Cluster,
        execute::{ActionKind, Context, Execute, Impact, Outcome, Roles, Runs, roles},
        preview::{LivePreview, Preview},
    },
    failure::Failure,
    text::ms,
};

/// The leader of one of several groups pauses for some seconds between two transfers.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(30);

const NOTE: &str = "Submits wait for a moment, until the new leader is elected. Nothing is lost.";

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Transfer {
    /// Name of the new leader
    node: String,
    #[command(flatten)]
    group: InGroup,
}

impl Execute for Transfer {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Change);
    const RUNS: Runs = Runs::Uninterrupted;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let view = View::gather(target).await.reached()?;
        select::check(&view, self.group.id())?;
        if !view.groups().is_empty() {
            return place_leader(target, &view, self.group.id(), &self.node).await;
        }
        let client = target.client_of_caller()?;
        let members = members::ask(&view, &client, &self.node, CALL_TIMEOUT).await?;
        let member = find(&members, &self.node)?;
        let node = name(member);
        if member.node == members.leader {
            return Err(format!("{node} is already the leader").into());
        }
        if member.role() != MemberRole::Voter {
            return Err(format!("{node} is a {}: only a voter can lead", members::role(member)).into());
        }
        let from = members.members.iter().find(|m| m.node == members.leader).map(name);
        let start = Instant::now();
        let reply = client.transfer_leadership(member.node, CALL_TIMEOUT).await?;
        let (term, took_ms) = (reply.term, ms(start.elapsed()));
        let json = json!({ "node": node, "from": from, "term": term, "took_ms": took_ms });
        Ok(Outcome::new(&json, format!("{node} is the leader in term {term} ({took_ms} ms)")))
    }
}

impl LivePreview for Transfer {
    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        let (node, id) = (&self.node, cluster.id(&self.node)?);
        if let group @ 2.. = self.group.id().0 {
            return Ok(Preview {
                note: NOTE.into(),
                undo: format!("transfer NODE --group {group}"),
                ..Preview::new(
                    format!("Make {node} the leader of group {group}?"),
                    "the controller has chosen the leader",
                    format!("{node} leads, if other groups can restore the balance"),
                )
            });
        }
        if cluster.leader == Some(id) {
            return Err(format!("{node} is already the leader").into());
        }
        if !cluster.network.voters.contains(id) {
            return Err(format!("{node} has no vote: only a voter can lead").into());
        }
        let quorum = cluster.describe(&cluster.network);
        let group = if cluster.groups.is_empty() { "" } else { " --group 1" };
        Ok(Preview {
            note: NOTE.into(),
            undo: cluster.leader.map_or_else(String::new, |leader| format!("transfer {}{group}", cluster.name(leader))),
            hits_leader: true,
            ..Preview::new(format!("Make {node} the leader?"), quorum.clone(), quorum)
        })
    }
}

/// Changes the leader in the placement table. After a plain transfer, the group would return to the leader that the table names.
async fn place_leader(target: &Target, view: &View, id: GroupId, wanted: &str) -> Result<Outcome, Failure> {
    let ((to, node), group, start) = (placing::node(view, wanted)?, id.0, Instant::now());
    let before = view.groups().swap_remove(id.position());
    if before.leader == Some(to) {
        return Err(format!("{node} is already the leader of group {group}").into());
    }
    if before.missing.contains(&to) {
        return Err(format!("{node} cannot lead group {group}: its replica is down, cut off or damaged").into());
    }
    let index = placing::change(target, Change::Leader(LeaderMove { group, to: to.0 })).await?;
    let term = placing::until(target, index, PLACEMENT_TIMEOUT, |view| match &view.groups()[id.position()] {
        row if row.wanted_leader != Some(to) => Err(format!(
            "the controller undid the transfer: with {node} leading group {group}, the leaders are not balanced"
        )
        .into()),
        row if row.leader == Some(to) => Ok(Seen::Done(row.term)),
        _ => Ok(Seen::NotYet(format!("{node} does not lead group {group} yet"))),
    });
    let (term, took_ms, from) = (term.await?, ms(start.elapsed()), before.leader.map(|old| view.name_of(old.0)));
    let json = json!({ "node": node, "from": from, "term": term, "took_ms": took_ms });
    Ok(Outcome::new(&json, format!("{node} is the leader of group {group} in term {term} ({took_ms} ms)")))
}
