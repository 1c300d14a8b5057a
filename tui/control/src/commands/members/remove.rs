//! `remove`: removes a node from the cluster.
//!
//! A leader that removes itself hands over when its removal is committed. If the node runs in a folder of this machine, its
//! process is then stopped and it leaves the cluster file. Its data stays. With several groups, the node is drained first.
//!
//! Invariants:
//! - nothing is begun that would leave the cluster without a quorum, unless forced;
//! - a node is stopped only when it is removed: until then the others may need its vote;
//! - the last voter cannot be removed.

use std::time::{Duration, Instant};

use clap::Args;
use raftdeck_shared::{
    client::{Client, ClientError},
    cluster::NodeEntry,
    ids::NodeId,
    wire::{Member, MemberRole, MembersReply, place_request::Change},
};
use raftdeck_types::ordered::Collect as _;
use serde_json::json;

use super::{
    drain,
    retention::{self, MemberChange},
};
use crate::{
    cluster::{
        Target, View,
        members::{self, begin, find, name, until},
        placing,
        poll::Seen,
        quorum::{Nodes, Voters},
        ready,
    },
    commands::{
        cluster::Cluster,
        execute::{ActionKind, Context, Execute, Impact, Outcome, Roles, Runs, roles},
        preview::{LivePreview, Preview},
    },
    failure::Failure,
    launch::{ClusterDirectory, Stopped},
    text::{count, duration, format_duration, ms},
};

#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct Remove {
    /// Name of the node
    node: String,
    /// With one group, remove it even if the rest would lose quorum; with several, if it is lost and no node can replace it
    #[arg(long)]
    force: bool,
    /// Give up waiting after this long
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration)]
    within: Duration,
}

impl Execute for Remove {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Change);
    const RUNS: Runs = Runs::Uninterrupted;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let client = target.client_of_caller()?;
        let view = View::gather(target).await.reached()?;
        let before = members::ask(&view, &client, &self.node, self.within).await?;
        let own = target.directory.as_ref().and_then(|directory| Some((directory, directory.file.node(&self.node)?)));
        let mut unreplaced = 0;
        let (id, node, took_ms) = match (find(&before, &self.node), own) {
            (Ok(member), _) => {
                retention::check(&client, MemberChange::Remove(member.node), self.within).await?;
                let start = Instant::now();
                if !view.groups().is_empty() {
                    unreplaced = self.drain(target, &view, NodeId(member.node)).await?;
                } else if let Some(warning) = check(target, &before, member).await?.filter(|_| !self.force) {
                    return Err(format!("{warning}; --force removes it anyway").into());
                }
                let drained = format!("it is drained, which `raftdeck drain {} --undo` takes back", self.node);
                self.remove(&client, member, (!view.groups().is_empty()).then_some(&drained)).await?;
                (member.node, name(member), ms(start.elapsed()))
            }
            // An earlier call ended between the removal and the end of the process.
            (Err(_), Some((_, node))) => (node.id.0, node.name.clone(), 0),
            (Err(why), None) => return Err(why.into()),
        };
        let (pid, data) = match own.filter(|(_, node)| node.id.0 == id) {
            Some((directory, node)) => (clean_up(directory, node).await?, Some(directory.dir.join(&node.name))),
            None => (None, None),
        };
        let stopped = pid.map_or_else(String::new, |pid| format!("; pid {pid} stopped"));
        let kept = data.as_ref().map_or_else(String::new, |data| format!("; data kept in {}", data.display()));
        let json = json!({
            "node": node, "id": id, "led": id == before.leader, "took_ms": took_ms, "stopped": pid, "data": data,
        });
        let mut text = format!("{node} removed in {took_ms} ms{stopped}{kept}");
        if unreplaced > 0 {
            text += &format!("\n{} will lack a replica until you add a node", count(unreplaced, "group"));
        }
        Ok(Outcome::new(&json, text))
    }
}

impl LivePreview for Remove {
    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        let (node, id) = (&self.node, cluster.id(&self.node)?);
        if cluster.network.voters.all() == Nodes::from([id]) {
            return Err(last_voter(node).into());
        }
        let after = cluster.worst_network(&[]).without_member(id);
        let hits_leader = cluster.leader == Some(id);
        let stops = if cluster.is_local { " Its process will stop; its data is kept." } else { "" };
        let preview = Preview {
            note: match after.has_quorum() {
                true if hits_leader => format!("{node} is the leader: it hands over when its removal is committed."),
                true => "The remaining nodes keep their quorum: jobs continue.".into(),
                false => "The remaining nodes have no quorum: no job will be accepted.".into(),
            },
            undo: "none: a name is not used twice; add a new node instead".into(),
            loses_quorum: !after.has_quorum(),
            hits_leader,
            ..Preview::new(
                format!("Remove {node} from the cluster?{stops}"),
                cluster.describe(&cluster.network),
                cluster.describe(&after),
            )
        };
        if cluster.groups.is_empty() {
            return Ok(preview);
        }
        let note = match crate::commands::group_effect::names(cluster, |group| group.uses(id)) {
            Some(groups) => format!("Its replicas of {groups} move to other nodes first."),
            None => "It has no replicas.".into(),
        };
        Ok(Preview { after: preview.now.clone(), note, loses_quorum: false, hits_leader: false, ..preview })
    }
}

fn last_voter(node: &str) -> String {
    format!("{node} is the last voter and cannot be removed")
}

impl Remove {
    /// Moves the replicas off a node. Returns how many of them wait for a spare node.
    async fn drain(&self, target: &Target, view: &View, node: NodeId) -> Result<usize, Failure> {
        drain::check_quorums(view, node)?;
        match drain::check_spare(view, node) {
            Ok(()) => drain::empty(target, node, self.within).await.map(|()| 0),
            Err(why) if view.network().up.contains(&node) => Err(why.into()),
            Err(why) if !self.force => Err(format!("{why}, or use --force if it is lost for good").into()),
            Err(_) => placing::change(target, Change::Drain(node.0)).await.map(|_| drain::replicas(view, node)),
        }
    }

    /// Asks the leader to remove a member, and waits until it has left.
    async fn remove(&self, client: &Client, member: &Member, if_refused: Option<&str>) -> Result<(), Failure> {
        let (id, name) = (member.node, name(member));
        let unfinished = |why: &str| {
            let how = format!("the cluster may still finish this, `raftdeck remove {name}` continues it");
            format!("{name} is not removed yet: {why}; {how}")
        };
        let is_begun =
            |members: &MembersReply| members.members.iter().all(|m| m.node != id || m.role() == MemberRole::Outgoing);
        match begin(client, self.within, is_begun, async |left| client.remove_member(id, left).await).await {
            Err(ClientError::Unknown(why)) => return Err(unfinished(&why).into()),
            Err(error) if let Some(state) = if_refused => {
                return Err(format!("{name} is not removed: {error}; {state}").into());
            }
            begun => begun?,
        }
        until(client, self.within, |members| {
            Ok(match members.settled && members.members.iter().all(|m| m.node != id) {
                true => Seen::Done(()),
                false => Seen::NotYet(unfinished(&format!("waited {}", format_duration(self.within)))),
            })
        })
        .await
    }
}

/// Warns if the rest would have no quorum.
async fn check(target: &Target, members: &MembersReply, member: &Member) -> Result<Option<String>, Failure> {
    if member.role() != MemberRole::Voter {
        return Ok(None);
    }
    // The leader's own list is newer than what the nodes say.
    let voters = members.members.iter().filter(|m| m.role() == MemberRole::Voter).map(|m| NodeId(m.node));
    let mut network = Cluster::of(target, &View::gather(target).await).worst_network(&[]);
    network.voters = Voters { current: voters.collect_set(), ..Voters::default() };
    let damaged = members.members.iter().filter(|m| m.damaged).map(|m| NodeId(m.node));
    let after = damaged.fold(network.without_member(NodeId(member.node)), |network, node| network.without(node));
    if after.voters.all().is_empty() {
        return Err(last_voter(&name(member)).into());
    }
    let best = after.best_of(&after.voters.all()).map(|node| after.share_of(node)).unwrap_or_default();
    let (name, needed) = (name(member), best.needed());
    let warning = || format!("removing {name} would leave {} of {} voters, {needed} are needed", best.have, best.of);
    Ok((!best.is_majority()).then(warning))
}

/// Stops the process of a removed node, removes it from the cluster file, and returns its pid if it ran.
async fn clean_up(directory: &ClusterDirectory, node: &NodeEntry) -> Result<Option<u32>, Failure> {
    ready::adopt(directory, node).await;
    let stopped = match directory.stop(&[node])[..] {
        [Stopped::Ended { pid } | Stopped::Killed { pid }] => Some(pid),
        _ => None,
    };
    directory.close_tab(node);
    directory.change(|file| {
        file.nodes.retain(|n| n.id != node.id);
        // A node that missed the change must not take the rest of the file for the first members.
        file.nodes.iter_mut().for_each(|n| n.joins = true);
    })?;
    Ok(stopped)
}
