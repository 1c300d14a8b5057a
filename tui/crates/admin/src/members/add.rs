//! `add`: adds a node to the cluster.
//!
//! For a new local node, we add it to the cluster file, start it, and add it to the cluster. A remote node must already
//! be running. The node joins as a learner, and we wait until it has caught up and the leader has promoted it to voter.
//! In a cluster with several groups it stays a learner of group 1, and we wait until the controller (the task on
//! group 1's leader that places replicas) has moved replicas to it.
//!
//! Invariant: a failure before the node is added leaves nothing behind. A later failure leaves the node running, and
//! repeating the command resumes from there.

use std::time::{Duration, Instant};

use clap::Args;
use raftdeck_cluster::{
    health::Disruption,
    snapshot::{Node, Snapshot},
};
use raftdeck_shared::{
    client::{Client, ClientError},
    cluster::{NodeEntry, check_name},
    ids::NodeId,
    plain::plain,
    wire::{
        self, AddMemberRequest, CheckMemberChangeRequest, MemberRole, MembersReply, Role,
        check_member_change_request::Change as MemberChange,
    },
};
use raftdeck_text::{count, duration, format_duration, ms};
use serde::Serialize;

use super::{
    drain,
    read::{begin, name, role, until},
};
use crate::{
    command::{
        change::{Change, Statuses},
        execute::{ActionKind, Context, Impact, Outcome, Roles, Runs, roles},
        preview::Preview,
    },
    connect::{CALL_TIMEOUT, Target, address, one_node, poll::PollResult, ready},
    failure::Failure,
    groups::placing,
    launch::{ClusterDirectory, Started, ports},
};

/// How long we wait for a new node's first replica before we conclude that the node is a spare.
const FIRST_MOVE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct Add {
    /// Name of the node
    #[arg(value_parser = node_name)]
    node: String,
    /// Join as a non-voting learner, in a cluster with one group
    #[arg(long)]
    learner: bool,
    /// Zone of a new local node; the replicas of a group are spread over zones
    #[arg(long, value_name = "NAME", conflicts_with = "api", value_parser = |text: &str| check_name("zone", text).map(|()| text.to_owned()))]
    zone: Option<String>,
    /// Address at which other nodes reach the node [default: the address in its own cluster file]
    #[arg(long, value_name = "HOST:PORT", value_parser = address, requires = "api")]
    peer: Option<String>,
    /// Address at which clients reach the node, if it already runs elsewhere
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    api: Option<String>,
    /// Give up waiting after this long
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration)]
    within: Duration,
}

fn node_name(text: &str) -> Result<String, String> {
    check_name("node name", text).map(|()| text.to_owned())
}

/// A node whose addition has passed the leader's check.
#[derive(Clone, Debug)]
pub struct Addition {
    pub id: NodeId,
    pub newcomer: Newcomer,
    /// An earlier command already sent the request to the leader, so we only need to wait.
    pub is_begun: bool,
    pub has_groups: bool,
}

#[derive(Clone, Debug)]
pub enum Newcomer {
    /// The node runs, or will run, in the local cluster directory.
    Local,
    Remote(Box<AddMemberRequest>),
}

#[derive(Serialize)]
struct Added {
    node: String,
    id: u64,
    role: &'static str,
    api: String,
    peer: String,
    pid: Option<u32>,
    took_ms: u64,
    /// How many replicas the node has received, in a cluster with several groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    replicas: Option<usize>,
}

impl Change for Add {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Change);
    const STATUSES: Statuses = Statuses::Required;
    const RUNS: Runs = Runs::Uninterrupted;

    type Facts = Addition;
    type Plan = Addition;

    async fn read(&self, context: &Context) -> Result<Addition, Failure> {
        let target = &context.target()?;
        if self.api.is_none() && target.directory.is_none() {
            return Err(Failure::Usage(NOT_LOCAL.into()));
        }
        let client = target.interactive_client()?;
        let members = client.members(CALL_TIMEOUT).await?;
        let snapshot = target.query_nodes().await.snapshot();
        let has_groups = snapshot.health.has_several_groups();
        if has_groups && self.learner {
            return Err("--learner needs a cluster with one group; with several, `drain` keeps a node empty".into());
        }
        // With several groups, the node always joins as a learner. The controller decides which groups it votes in.
        let learner_only = self.learner || has_groups;
        let (id, newcomer, request) = match &target.directory {
            Some(directory) if self.api.is_none() => {
                let id = local_id(directory, &self.node, &members, &snapshot)?;
                // If the node is not in the cluster file yet, it has no addresses, so there is no request to check.
                (id, Newcomer::Local, directory.file.node(&self.node).map(|node| request_for(node, learner_only)))
            }
            Some(_) | None => {
                let request = AddMemberRequest {
                    learner_only,
                    ..self.request_for_running_node(target, &members, &snapshot).await?
                };
                (NodeId(request.node), Newcomer::Remote(Box::new(request.clone())), Some(request))
            }
        };
        // If an earlier run already sent the request, skip the leader's check and resume waiting.
        if let Some(request) = &request {
            check_role(&members, request)?;
            if is_begun(&members, request) {
                return Ok(Addition { id, newcomer, is_begun: true, has_groups });
            }
        }
        let check = CheckMemberChangeRequest { change: request.map(MemberChange::Add) };
        if let Some(voters) = client.check_member_change(check, CALL_TIMEOUT).await?.no_quorum {
            return Err(format!("{} cannot be added: the cluster has {voters}", self.node).into());
        }
        Ok(Addition { id, newcomer, is_begun: false, has_groups })
    }

    fn plan(&self, cluster: &Snapshot, addition: &Addition) -> Result<(Addition, Preview), Failure> {
        let mut preview =
            Preview::new(format!("Add {} to the cluster?", self.node), cluster.quorum(), cluster.quorum());
        if addition.has_groups {
            preview.note = "It gets its share of the replicas from the other nodes.".into();
        } else if self.learner {
            preview.note = "It gets the log, but no vote.".into();
        } else {
            let after = cluster.health.after(&[Disruption::AddVoter(addition.id)]);
            let needed = after.first().network.voters.current.len() / 2 + 1;
            // The snapshot does not know the new node yet. Add it to a copy, so that the description can name it.
            let mut named = cluster.clone();
            named.nodes.push(Node { id: Some(addition.id), name: self.node.clone(), ..Node::default() });
            preview.after = named.describe_quorum(&after);
            preview.note = format!("It gets its vote when it has caught up; a quorum then needs {needed} voters.");
        }
        Ok((addition.clone(), preview))
    }

    fn check_in_console(&self, cluster: &Snapshot) -> Result<(), Failure> {
        if self.api.is_none() && !cluster.is_local {
            return Err(NOT_LOCAL.into());
        }
        Ok(())
    }

    async fn apply(&self, addition: Addition, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let client = target.interactive_client()?;
        let has_groups = addition.has_groups;
        let (request, local) = match addition.newcomer {
            Newcomer::Remote(request) => (*request, None),
            Newcomer::Local => {
                let local = LocalNode::start(target.directory.as_ref().ok_or(NOT_LOCAL)?, self, addition.id).await?;
                (request_for(&local.node, self.learner || has_groups), Some(local))
            }
        };
        let start = Instant::now();
        if !addition.is_begun {
            let add = async |timeout| client.add_member(request.clone(), timeout).await;
            let begun = begin(&client, self.within, |members| is_begun(members, &request), add).await;
            // Undo the local node only if the request certainly failed. If its outcome is unknown, the node may have
            // become a member, and must keep running.
            if let (Some(local), Err(ClientError::Refused { .. } | ClientError::NotDone(_))) = (&local, &begun) {
                local.undo();
            }
            begun?;
        }
        let role = wait_until_joined(&client, &request, local.as_ref(), self.within).await?;
        let AddMemberRequest { node: id, name, peer, api, .. } = request;
        let replicas = if has_groups { Some(wait_for_replicas(target, NodeId(id), self.within).await?) } else { None };
        let how =
            replicas.map_or_else(|| format!("as {role}"), |replicas| format!("with {}", count(replicas, "replica")));
        let took_ms = ms(start.elapsed());
        let pid = local.and_then(|local| local.directory.process(&local.node)).map(|process| process.pid);
        let process = pid.map_or_else(String::new, |pid| format!(", pid {pid}"));
        let text = format!("{name} added {how} in {took_ms} ms (api {api}, peer {peer}{process})");
        Ok(Outcome::new(&Added { node: name, id, role, api, peer, pid, took_ms, replicas }, text))
    }
}

const NOT_LOCAL: &str = "this cluster was not started by `up`: start the new node on its host, and name its --api";

impl Add {
    /// Checks the node that answers at `--api`, and builds the request to add it.
    async fn request_for_running_node(
        &self,
        target: &Target,
        members: &MembersReply,
        snapshot: &Snapshot,
    ) -> Result<AddMemberRequest, Failure> {
        let api = self.api.clone().unwrap_or_default();
        let status = one_node::status(&target.credentials, &api, one_node::READ_TIMEOUT).await;
        let status = status
            .map_err(|why| format!("no node answers at {api} ({}): start it first", one_node::describe_status(&why)))?;
        let name = plain(&status.name);
        if name != self.node && status.node.to_string() != self.node {
            return Err(format!("{name} answers at {api}, not {}", self.node).into());
        }
        if let Some(cluster_id) = snapshot.cluster_id().filter(|id| *id != status.cluster_id) {
            let other = plain(&status.cluster_id);
            return Err(format!("{name} belongs to cluster {other}, not to cluster {cluster_id}").into());
        }
        let member = members.members.iter().find(|m| m.node == status.node);
        if member.is_none() && status.role() == Role::Leader {
            let advice = "its cluster file must say `joins = true` for it";
            return Err(format!("{name} leads a cluster of its own: {advice}").into());
        }
        // The node reports its other addresses from its own cluster file.
        let reported = status.known.iter().find(|known| known.node == status.node);
        let wire::MemberAddress { peer: reported_peer, etcd, http, .. } = reported.cloned().unwrap_or_default();
        // Choose the peer address: `--peer` if given, then the address at which the leader has already reached the
        // node, and finally the address that the node reports.
        let working_peer = member.filter(|member| !has_never_answered(member)).map(|member| member.peer.clone());
        let peer = self.peer.clone().or(working_peer).unwrap_or_else(|| reported_peer.clone());
        if peer.is_empty() {
            return Err(format!("{name} does not report its peer address: name it with --peer").into());
        }
        // Only warn about a different address, since it may go through a proxy or NAT.
        if self.peer.is_some() && !reported_peer.is_empty() && peer != reported_peer {
            target.caller.notify(&format!(
                "warning: --peer is {peer}, but the cluster file of {name} says {}",
                plain(&reported_peer)
            ));
        }
        Ok(AddMemberRequest { node: status.node, name, peer, api, learner_only: self.learner, etcd, http })
    }
}

/// A node in the local cluster directory.
struct LocalNode {
    directory: ClusterDirectory,
    node: NodeEntry,
    /// Whether this command added the node to the cluster file.
    is_new: bool,
    /// `None` if the node was already running.
    started: Option<Started>,
}

impl LocalNode {
    /// Adds the node to the cluster file and starts it, skipping any step that is already done. Waits until a newly
    /// started node answers.
    async fn start(directory: &ClusterDirectory, add: &Add, id: NodeId) -> Result<LocalNode, Failure> {
        let known = directory.file.node(&add.node);
        let (directory, node) = match known {
            Some(node) => (directory.clone(), node.clone()),
            None => add_to_file(directory, add, id)?,
        };
        let mut local = LocalNode { directory, node, is_new: known.is_none(), started: None };
        ready::adopt(&local.directory, &local.node).await;
        if local.directory.process(&local.node).is_none() {
            local.started = Some(local.start_process().await.inspect_err(|_| local.undo())?);
        }
        Ok(local)
    }

    async fn start_process(&self) -> Result<Started, String> {
        let started = self.directory.start_beside_others(&self.node)?;
        ready::wait_for_node(&self.directory, &self.node, &started).await?;
        Ok(started)
    }

    /// Removes every trace of a new node that did not become a member.
    fn undo(&self) {
        let LocalNode { directory, node, .. } = self;
        if self.is_new {
            let _ = directory.stop(&[node]);
            directory.close_tab(node);
            directory.forget(node);
            let _ = directory.change(|file| file.nodes.retain(|n| n.id != node.id));
        }
    }
}

fn request_for(node: &NodeEntry, learner_only: bool) -> AddMemberRequest {
    let wire::MemberAddress { node, name, peer, api, etcd, http, .. } = wire::MemberAddress::from(node);
    AddMemberRequest { node, name, peer, api, learner_only, etcd, http }
}

/// Returns a local node's id from the cluster file, or picks a free id for a new node. Refuses the name of a former
/// member.
fn local_id(
    directory: &ClusterDirectory,
    name: &str,
    members: &MembersReply,
    snapshot: &Snapshot,
) -> Result<NodeId, Failure> {
    let mut ids = Vec::from_iter(members.members.iter().map(|member| member.node));
    if let Some(node) = directory.file.node(name) {
        // A node without `joins` was a founding member. If it is not a member now, it must have been removed.
        if !node.joins && !ids.contains(&node.id.0) {
            return Err(format!("{} was removed from the cluster: choose another name", node.name).into());
        }
        return Ok(node.id);
    }
    if directory.was_used(name) {
        let dir = directory.dir.join(name);
        return Err(format!("{name} was a node of this cluster before ({}): choose another name", dir.display()).into());
    }
    if let Some(member) = members.members.iter().find(|member| member.name == name) {
        return Err(format!("{name} is a member already, {}", role(member)).into());
    }
    ids.extend(directory.file.nodes.iter().map(|node| node.id.0));
    // Avoid the ids of removed nodes too: they may still be in the placement table, or in other nodes' address lists.
    ids.extend(snapshot.draining());
    let known = snapshot.statuses().flat_map(|status| &status.known);
    ids.extend(known.filter(|known| known.name != name).map(|known| known.node));
    // Give a node named `n4` the id 4 if that is free. Otherwise use the id after the highest one in use.
    let own_number = name.strip_prefix('n').and_then(|n| n.parse().ok());
    let next = 1 + ids.iter().max().copied().unwrap_or_default();
    Ok(NodeId(own_number.filter(|id| *id > 0 && !ids.contains(id)).unwrap_or(next)))
}

/// Writes a new node into the cluster file, with free ports.
fn add_to_file(
    directory: &ClusterDirectory,
    add: &Add,
    planned: NodeId,
) -> Result<(ClusterDirectory, NodeEntry), String> {
    let name = add.node.as_str();
    let zone = add.zone.clone().unwrap_or_default();
    let (api, peer) = ports::free(1)?[0];
    let directory = directory.change(|file| {
        // Another `add` may have taken the id since the plan.
        let mut id = planned.0;
        while file.nodes.iter().any(|node| node.id.0 == id) {
            id += 1;
        }
        let etcd = ports::ETCD.next(&file.nodes);
        let http = ports::HTTP.next(&file.nodes);
        file.nodes.push(NodeEntry {
            name: name.to_owned(),
            joins: true,
            etcd,
            http,
            zone,
            ..NodeEntry::new(id, api, peer)
        });
    })?;
    let node = directory.node(name)?.clone();
    Ok((directory, node))
}

/// Returns true if a learner has never answered a leader. The leader learns its storage id from its first answer.
fn has_never_answered(member: &wire::Member) -> bool {
    member.role() == MemberRole::Learner && member.storage_id.is_empty()
}

/// Returns true if the addition has already begun: the node is a member that has the requested role or awaits
/// promotion. We make an exception for a learner that has never answered and whose addresses differ from those in the
/// request. This lets the user correct a mistyped address by repeating the command.
fn is_begun(members: &MembersReply, request: &AddMemberRequest) -> bool {
    let Some(member) = members.members.iter().find(|member| member.node == request.node) else { return false };
    let is_mistyped = has_never_answered(member) && (member.peer != request.peer || member.api != request.api);
    !is_mistyped && (request.learner_only || member.promote || member.role() != MemberRole::Learner)
}

/// Fails if the node is already a voter, or if a learner is requested and the node awaits promotion.
fn check_role(members: &MembersReply, request: &AddMemberRequest) -> Result<(), Failure> {
    match members.members.iter().find(|member| member.node == request.node) {
        Some(voter) if voter.role() != MemberRole::Learner => {
            Err(format!("{} is a member already, {}", name(voter), role(voter)).into())
        }
        Some(learner) if learner.promote && request.learner_only => {
            Err(format!("{} is a learner that will get a vote: remove it first", name(learner)).into())
        }
        Some(_) | None => Ok(()),
    }
}

/// Waits until the node is a learner or a voter, as requested, and returns its role.
async fn wait_until_joined(
    client: &Client,
    request: &AddMemberRequest,
    local: Option<&LocalNode>,
    timeout: Duration,
) -> Result<&'static str, Failure> {
    let name = &request.name;
    let waited = format_duration(timeout);
    until(client, timeout, |members| {
        if let Some(LocalNode { directory, node, started: Some(started), .. }) = local
            && !started.process.is_alive()
        {
            return Err(directory.end_reason(node, started).into());
        }
        let Some(member) = members.members.iter().find(|m| m.node == request.node) else {
            return Ok(PollResult::NotYet(format!("{name} is not a member after {waited}: run the command again")));
        };
        // A voter is done once the membership change has settled. A learner is done once it has answered the leader.
        let is_done = match member.role() {
            MemberRole::Voter => members.settled,
            MemberRole::Learner => request.learner_only && !member.storage_id.is_empty(),
            MemberRole::Outgoing | MemberRole::Unspecified => false,
        };
        if is_done {
            return Ok(PollResult::Done(role(member)));
        }
        if has_never_answered(member) && member.match_index == 0 {
            let advice = "if that address is wrong, run the command again with the right --peer";
            return Ok(PollResult::NotYet(format!(
                "{name} has not answered the leader at {} after {waited}: {advice}",
                plain(&member.peer)
            )));
        }
        let goal = if request.learner_only { "learner" } else { "voter" };
        let progress = format!("its log is at {} of {}", member.match_index, members.last);
        let why =
            format!("{name} is not a {goal} after {waited}: {progress}; the cluster continues without this command");
        Ok(PollResult::NotYet(why))
    })
    .await
}

/// Waits until the controller has moved replicas to a new node, and returns their number.
async fn wait_for_replicas(target: &Target, node: NodeId, timeout: Duration) -> Result<usize, Failure> {
    let start = Instant::now();
    placing::until(target, 0, timeout, |snapshot| {
        // We are done once no replica is moving. If the node has no replicas yet, give the controller time to start.
        let moves = snapshot.health.groups().iter().filter(|group| group.moving.is_some()).count();
        Ok(match drain::count_replicas(snapshot, node) {
            replicas if moves == 0 && (replicas > 0 || start.elapsed() >= FIRST_MOVE_TIMEOUT.min(timeout)) => {
                PollResult::Done(replicas)
            }
            replicas => PollResult::NotYet(format!(
                "{} is being filled: {} so far",
                snapshot.name(node),
                count(replicas, "replica")
            )),
        })
    })
    .await
}
