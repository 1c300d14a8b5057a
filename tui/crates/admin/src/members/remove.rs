//! `remove`: removes a node from the cluster.
//!
//! In a cluster with several groups, the node is drained first. A leader that removes itself hands over once its
//! removal is committed. For a local node, we then stop the process and delete its entry in the cluster file, but keep
//! its data.
//!
//! Invariants:
//! - Unless forced, the leader does not begin a change that would leave the cluster without a quorum.
//! - We stop a node only after it has been removed, because the others may need its vote until then.
//! - The last voter cannot be removed.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use clap::Args;
use raftdeck_cluster::{health::Disruption, snapshot::Snapshot};
use raftdeck_shared::{
    client::{Client, ClientError},
    cluster::NodeEntry,
    ids::NodeId,
    wire::{
        CheckMemberChangeRequest, MemberRole, MembersReply, check_member_change_request::Change as MemberChange,
        place_request::Change as PlacementChange,
    },
};
use raftdeck_text::{count, duration, format_duration, ms};
use serde::Serialize;

use super::{
    drain,
    read::{self, begin, find, name, until},
};
use crate::{
    command::{
        Adjustable, ForRows, SelectedRows,
        change::{Change, Statuses},
        execute::{ActionKind, Context, Impact, Outcome, Roles, Runs, roles},
        preview::Preview,
        words,
    },
    connect::{CALL_TIMEOUT, poll::PollResult, ready},
    failure::Failure,
    groups::placing,
    launch::{ClusterDirectory, Stopped},
};

const WITHIN_DEFAULT: &str = "30s";

#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct Remove {
    /// Name of the node
    node: String,
    /// With one group, remove the node even if the rest lose quorum; with several, remove a lost node even if no node can replace it
    #[arg(long)]
    force: bool,
    /// Give up waiting after this long
    #[arg(long, value_name = "DURATION", default_value = WITHIN_DEFAULT, value_parser = duration)]
    within: Duration,
}

/// The node to remove, and how it would leave.
#[derive(Clone, Debug)]
pub struct Removal {
    pub id: NodeId,
    pub name: String,
    pub leads: bool,
    pub departure: Departure,
}

/// How the node would leave, according to the leader's check.
#[derive(Clone, Debug)]
pub enum Departure {
    /// An earlier command removed the node, but ended before cleaning up its process and its entry in the cluster file.
    AlreadyRemoved,
    KeepsQuorum,
    /// The text describes the voters that would be left.
    LosesQuorum(String),
    /// Its replicas move to other nodes first.
    AfterDrain,
    /// The node does not respond, and no other node can take its replicas.
    Unreplaced {
        why: String,
        replicas: usize,
    },
}

#[derive(Serialize)]
struct Removed<'a> {
    node: &'a str,
    id: u64,
    led: bool,
    took_ms: u64,
    /// The id of the local process that was stopped.
    stopped: Option<u32>,
    data: Option<PathBuf>,
}

impl Change for Remove {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Change);
    const STATUSES: Statuses = Statuses::Required;
    const RUNS: Runs = Runs::Uninterrupted;

    type Facts = Removal;
    type Plan = Removal;

    async fn read(&self, context: &Context) -> Result<Removal, Failure> {
        let target = &context.target()?;
        let client = target.interactive_client()?;
        let snapshot = target.snapshot().await?;
        let members = read::ask(&snapshot, &client, &self.node, self.within).await?;
        let member = match find(&members, &self.node) {
            Ok(member) => member,
            Err(why) => {
                // The node is not a member. If it is still in the local cluster file, an earlier `remove` did not get
                // to clean up, so we finish that now.
                let node =
                    target.directory.as_ref().and_then(|directory| directory.file.node(&self.node)).ok_or(why)?;
                return Ok(Removal {
                    id: node.id,
                    name: node.name.clone(),
                    leads: false,
                    departure: Departure::AlreadyRemoved,
                });
            }
        };
        let id = NodeId(member.node);
        let departure = departure(&client, &snapshot, id).await?;
        Ok(Removal { id, name: name(member), leads: id.0 == members.leader, departure })
    }

    fn plan(&self, cluster: &Snapshot, removal: &Removal) -> Result<(Removal, Preview), Failure> {
        let name = &removal.name;
        let stops = if cluster.is_local { " Its process will stop; its data is kept." } else { "" };
        let mut preview =
            Preview::new(format!("Remove {name} from the cluster?{stops}"), cluster.quorum(), cluster.quorum());
        let after = cluster.health.after(&[Disruption::RemoveVoter(removal.id)]);
        if !cluster.health.has_several_groups() {
            preview.after = cluster.describe_quorum(&after);
            preview.hits_leader = removal.leads;
        }
        let stops_submits = matches!(removal.departure, Departure::KeepsQuorum)
            && cluster.health.groups().iter().any(|group| group.loses_submits(&after));
        let shortfalls = cluster.shortfalls(&after).filter(|_| stops_submits);
        preview.loses_quorum = shortfalls.is_some() || matches!(removal.departure, Departure::LosesQuorum(_));
        preview.note = match &removal.departure {
            Departure::LosesQuorum(voters) if !self.force => {
                return Err(format!("removing {name} would leave {voters}; --force removes it anyway").into());
            }
            Departure::Unreplaced { why, .. } if !self.force => {
                return Err(format!("{why}, or use --force if it is lost for good").into());
            }
            Departure::AlreadyRemoved => "It is no longer a member, but the cluster file still lists it.".into(),
            Departure::KeepsQuorum if shortfalls.is_some() => {
                let why = shortfalls.unwrap_or_default();
                if !self.force {
                    return Err(format!(
                        "removing {name} would stop submits, because {why}; --force removes it anyway"
                    )
                    .into());
                }
                format!("Submits will fail, because {why}.")
            }
            Departure::KeepsQuorum if removal.leads => {
                format!("{name} is the leader: it hands over when its removal is committed.")
            }
            Departure::KeepsQuorum => "The remaining nodes keep their quorum: jobs continue.".into(),
            Departure::LosesQuorum(_) => "The remaining nodes have no quorum: no job will be accepted.".into(),
            Departure::AfterDrain => match cluster.group_names(|group| group.uses(removal.id)) {
                Some(groups) => format!("Its replicas of {groups} move to other nodes first."),
                None => "It has no replicas.".into(),
            },
            Departure::Unreplaced { replicas, .. } => format!("{}.", describe_missing_replicas(*replicas)),
        };
        Ok((removal.clone(), preview))
    }

    async fn apply(&self, removal: Removal, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let client = target.interactive_client()?;
        let Removal { id, name, leads, departure } = &removal;
        let start = Instant::now();
        match departure {
            Departure::AlreadyRemoved => {}
            Departure::KeepsQuorum | Departure::LosesQuorum(_) => self.remove(&client, &removal).await?,
            Departure::AfterDrain => {
                drain::drain_and_wait(target, *id, self.within).await?;
                self.remove(&client, &removal).await?;
            }
            // No node can take over the replicas, so mark the node as draining but don't wait for the drain.
            Departure::Unreplaced { .. } => {
                placing::change(target, PlacementChange::Drain(id.0)).await?;
                self.remove(&client, &removal).await?;
            }
        }
        let took_ms = ms(start.elapsed());

        // If the node runs in the local cluster directory, stop it and remove it from the cluster file.
        let mut pid = None;
        let mut data = None;
        if let Some(directory) = &target.directory
            && let Some(node) = directory.file.node(&self.node)
            && node.id == *id
        {
            pid = clean_up(directory, node).await?;
            data = Some(directory.dir.join(&node.name));
        }
        let stopped = pid.map_or_else(String::new, |pid| format!("; pid {pid} stopped"));
        let kept = data.as_ref().map_or_else(String::new, |data| format!("; data kept in {}", data.display()));
        let report = Removed { node: name, id: id.0, led: *leads, took_ms, stopped: pid, data };
        let mut text = format!("{name} removed in {took_ms} ms{stopped}{kept}");
        if let Departure::Unreplaced { replicas, .. } = departure {
            text += &format!("\n{}", describe_missing_replicas(*replicas));
        }
        Ok(Outcome::new(&report, text))
    }

    fn adjustable(&mut self) -> Adjustable<'_> {
        Adjustable { nodes: vec![&mut self.node], force: Some(&mut self.force), ..Adjustable::default() }
    }
}

impl ForRows for Remove {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        Ok(Remove { node: selected_rows.node()?, force: false, within: duration(WITHIN_DEFAULT)? })
    }

    fn arguments(&self) -> Vec<String> {
        words::arguments(&[&self.node], &[])
    }
}

/// Asks the leader how a member could leave. Fails if it cannot be removed even with `--force`.
async fn departure(client: &Client, snapshot: &Snapshot, node: NodeId) -> Result<Departure, Failure> {
    let check = CheckMemberChangeRequest { change: Some(MemberChange::Remove(node.0)) };
    if let Some(voters) = client.check_member_change(check, CALL_TIMEOUT).await?.no_quorum {
        return Ok(Departure::LosesQuorum(voters));
    }
    if !snapshot.health.has_several_groups() {
        return Ok(Departure::KeepsQuorum);
    }
    let reply = client.check_place(PlacementChange::Drain(node.0), CALL_TIMEOUT).await?;
    match reply.no_spare {
        None => Ok(Departure::AfterDrain),
        Some(why) if reply.node_responds => Err(why.into()),
        Some(why) => Ok(Departure::Unreplaced { why, replicas: drain::count_replicas(snapshot, node) }),
    }
}

/// Describes how many groups will be a replica short after a forced removal.
fn describe_missing_replicas(replicas: usize) -> String {
    format!("{} will lack a replica until you add a node", count(replicas, "group"))
}

impl Remove {
    /// Asks the leader to remove a member, and waits until it has left.
    async fn remove(&self, client: &Client, removal: &Removal) -> Result<(), Failure> {
        let id = removal.id.0;
        let name = &removal.name;
        let is_drained = matches!(removal.departure, Departure::AfterDrain | Departure::Unreplaced { .. });
        let request = async |timeout| {
            // For a drained node, `--force` only allows groups to end up a replica short. It does not skip the quorum
            // check.
            if self.force && !is_drained {
                client.force_remove_member(id, timeout).await
            } else {
                client.remove_member(id, timeout).await
            }
        };
        let unfinished_error = |why: &str| {
            let advice = format!("the cluster may still finish this, `raftdeck remove {name}` continues it");
            format!("{name} is not removed yet: {why}; {advice}")
        };
        // The removal has begun if the node is either no longer listed, or listed as outgoing.
        let is_begun =
            |members: &MembersReply| members.members.iter().all(|m| m.node != id || m.role() == MemberRole::Outgoing);
        match begin(client, self.within, is_begun, request).await {
            Err(ClientError::Unknown(why)) => return Err(unfinished_error(&why).into()),
            Err(error) if is_drained => {
                let state = format!("it is drained, which `raftdeck drain {name} --undo` takes back");
                return Err(format!("{name} is not removed: {error}; {state}").into());
            }
            begun => begun?,
        }
        until(client, self.within, |members| {
            Ok(if members.settled && members.members.iter().all(|m| m.node != id) {
                PollResult::Done(())
            } else {
                PollResult::NotYet(unfinished_error(&format!("waited {}", format_duration(self.within))))
            })
        })
        .await
    }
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
        // Mark all remaining nodes as joining, so that a node that missed the change cannot mistake them for the
        // initial membership.
        file.nodes.iter_mut().for_each(|n| n.joins = true);
    })?;
    Ok(stopped)
}
