//! `add`: adds a node to the cluster.
//!
//! A new local node is written into the cluster file, started, and added; one that runs elsewhere is only added. It joins as
//! a learner, and the leader makes it a voter when it has caught up: the command waits for that. With several groups, it stays a
//! learner of group 1, and the command waits until the controller has moved replicas to it.
//!
//! Invariants: a failure before the node was added leaves nothing behind; a later one leaves it running, and the same command
//! continues from there.

use std::time::{Duration, Instant};

use clap::Args;
use raftdeck_shared::{
    client::{Client, ClientError},
    cluster::{NodeEntry, check_name},
    ids::NodeId,
    plain::plain,
    wire::{self, AddMemberRequest, MemberRole, MembersReply, Role},
};
use serde_json::json;
use tonic::Code;

use super::{
    drain,
    retention::{self, MemberChange},
};
use crate::{
    cluster::{
        CALL_TIMEOUT, Target, View, address,
        members::{begin, name, role, until},
        one_node, placing,
        poll::Seen,
        ready,
    },
    commands::{
        cluster::{Cluster, Node},
        execute::{ActionKind, Context, Execute, Impact, Outcome, Roles, Runs, roles},
        preview::{LivePreview, Preview},
    },
    failure::Failure,
    launch::{ClusterDirectory, Started, ports},
    text::{count, duration, format_duration, ms},
};

/// A new node that gets no replica within this time is a spare one.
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
    /// Where other nodes reach it [default: the address in its own cluster file]
    #[arg(long, value_name = "HOST:PORT", value_parser = address, requires = "api")]
    peer: Option<String>,
    /// Where clients reach it, if it already runs elsewhere
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    api: Option<String>,
    /// Give up waiting after this long
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration)]
    within: Duration,
}

fn node_name(text: &str) -> Result<String, String> {
    check_name("node name", text).map(|()| text.to_owned())
}

impl Execute for Add {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Change);
    const RUNS: Runs = Runs::Uninterrupted;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        if self.api.is_none() && target.directory.is_none() {
            return Err(Failure::Usage(NOT_LOCAL.into()));
        }
        let client = target.client_of_caller()?;
        let members = client.members(CALL_TIMEOUT).await?;
        let view = View::gather(target).await;
        let has_groups = !view.groups().is_empty();
        if has_groups && self.learner {
            return Err("--learner needs a cluster with one group; with several, `drain` keeps a node empty".into());
        }
        if members.members.iter().all(|member| name(member) != self.node) {
            retention::check(&client, MemberChange::Add, CALL_TIMEOUT).await?;
        }
        let own = match &target.directory {
            Some(directory) if self.api.is_none() => Some(OwnNode::start(directory, self, &members, &view).await?),
            _ => None,
        };
        let mut request = match &own {
            Some(own) => own.request(self.learner),
            None => self.request_for_running_node(target, &members, &view).await?,
        };
        request.learner_only |= has_groups;
        let start = Instant::now();
        request_join(&client, &members, &request, self.within).await.inspect_err(|error| {
            if let (Some(own), ClientError::Refused { .. } | ClientError::NotDone(_)) = (&own, error) {
                own.undo();
            }
        })?;
        let role = joined(&client, &request, own.as_ref(), self.within).await?;
        let AddMemberRequest { node: id, name, peer, api, .. } = request;
        let replicas = match has_groups {
            true => Some(filled(target, NodeId(id), self.within).await?),
            false => None,
        };
        let how =
            replicas.map_or_else(|| format!("as {role}"), |replicas| format!("with {}", count(replicas, "replica")));
        let took_ms = ms(start.elapsed());
        let pid = own.and_then(|own| own.directory.process(&own.node)).map(|process| process.pid);
        let process = pid.map_or_else(String::new, |pid| format!(", pid {pid}"));
        let text = format!("{name} added {how} in {took_ms} ms (api {api}, peer {peer}{process})");
        let mut json = json!({
            "node": name, "id": id, "role": role, "api": api, "peer": peer, "pid": pid, "took_ms": took_ms,
        });
        if let Some(replicas) = replicas {
            json["replicas"] = replicas.into();
        }
        Ok(Outcome::new(&json, text))
    }
}

impl LivePreview for Add {
    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        let known = cluster.node(&self.node).ok().and_then(|node| node.id);
        // A learner may be added again: to get a vote.
        if known.is_some_and(|id| cluster.network.voters.contains(id)) {
            return Err(format!("{} is already a member", self.node).into());
        }
        if self.api.is_none() && !cluster.is_local {
            return Err(NOT_LOCAL.into());
        }
        let next = cluster.nodes.iter().filter_map(|node| node.id).max().map_or(1, |id| id.0 + 1);
        let id = known.unwrap_or(NodeId(next));
        let after = if self.learner { cluster.network.clone() } else { cluster.network.with_member(id) };
        let mut named = cluster.clone();
        named.nodes.push(Node { id: Some(id), name: self.node.clone(), api: String::new(), takes_faults: None });
        Ok(Preview {
            note: match self.learner {
                _ if !cluster.groups.is_empty() => "It gets its share of the replicas from the other nodes.".into(),
                true => "It gets the log, but no vote.".into(),
                false => {
                    let needed = after.voters.current.len() / 2 + 1;
                    format!("It gets its vote when it has caught up; a quorum then needs {needed} voters.")
                }
            },
            undo: format!("remove {}", self.node),
            ..Preview::new(
                format!("Add {} to the cluster?", self.node),
                cluster.describe(&cluster.network),
                named.describe(&after),
            )
        })
    }
}

const NOT_LOCAL: &str = "this is not a local cluster: start the new node on its host, and name its --api";

impl Add {
    /// Checks the node that answers at `--api`.
    async fn request_for_running_node(
        &self,
        target: &Target,
        members: &MembersReply,
        view: &View,
    ) -> Result<AddMemberRequest, Failure> {
        let api = self.api.clone().unwrap_or_default();
        let status = one_node::status(&target.credentials, &api, one_node::READ_TIMEOUT).await;
        let status =
            status.map_err(|why| format!("no node answers at {api} ({}): start it first", one_node::why(&why)))?;
        let name = plain(&status.name);
        if name != self.node && status.node.to_string() != self.node {
            return Err(format!("{name} answers at {api}, not {}", self.node).into());
        }
        if let Some(cluster_id) = view.cluster_id().filter(|id| *id != status.cluster_id) {
            let other = plain(&status.cluster_id);
            return Err(format!("{name} belongs to cluster {other}, not to cluster {cluster_id}").into());
        }
        let member = members.members.iter().find(|m| m.node == status.node);
        if member.is_none() && status.role() == Role::Leader {
            let how = "its cluster file must say `joins = true` for it";
            return Err(format!("{name} leads a cluster of its own: {how}").into());
        }
        // Its other addresses are those of its own file.
        let own = status.known.iter().find(|known| known.node == status.node);
        let wire::MemberAddress { peer: own_peer, etcd, http, .. } = own.cloned().unwrap_or_default();
        let working_peer = member.filter(|member| !is_unreached(member)).map(|member| member.peer.clone());
        let peer = self.peer.clone().or(working_peer).unwrap_or_else(|| own_peer.clone());
        if peer.is_empty() {
            return Err(format!("{name} does not report its peer address: name it with --peer").into());
        }
        // Another address is right if it leads through a proxy or NAT.
        if self.peer.is_some() && !own_peer.is_empty() && peer != own_peer {
            target
                .caller
                .tell(&format!("warning: --peer is {peer}, but the cluster file of {name} says {}", plain(&own_peer)));
        }
        Ok(AddMemberRequest { node: status.node, name, peer, api, learner_only: self.learner, etcd, http })
    }
}

/// A node that runs in the folder of the cluster.
struct OwnNode {
    directory: ClusterDirectory,
    node: NodeEntry,
    /// It was not in the cluster file before.
    is_new: bool,
    /// None if it was running already.
    started: Option<Started>,
}

impl OwnNode {
    /// Writes the node into the cluster file unless it is there, starts it unless it runs, and waits until it answers.
    async fn start(
        directory: &ClusterDirectory,
        add: &Add,
        members: &MembersReply,
        view: &View,
    ) -> Result<OwnNode, Failure> {
        let known = directory.file.node(&add.node);
        if let Some(node) = known.filter(|n| !n.joins && members.members.iter().all(|m| m.node != n.id.0)) {
            return Err(format!("{} was removed from the cluster: choose another name", node.name).into());
        }
        let (directory, node) = match known {
            Some(node) => (directory.clone(), node.clone()),
            None => add_to_file(directory, add, members, view)?,
        };
        let mut own = OwnNode { directory, node, is_new: known.is_none(), started: None };
        ready::adopt(&own.directory, &own.node).await;
        if own.directory.process(&own.node).is_none() {
            own.started = Some(own.start_process().await.inspect_err(|_| own.undo())?);
        }
        Ok(own)
    }

    async fn start_process(&self) -> Result<Started, String> {
        let started = self.directory.start(&self.node, self.directory.terminal_of_others().as_ref())?;
        ready::one(&self.directory, &self.node, &started).await?;
        Ok(started)
    }

    fn request(&self, learner_only: bool) -> AddMemberRequest {
        let wire::MemberAddress { node, name, peer, api, etcd, http, .. } = wire::MemberAddress::from(&self.node);
        AddMemberRequest { node, name, peer, api, learner_only, etcd, http }
    }

    /// Removes every trace of a new node that did not become a member.
    fn undo(&self) {
        let OwnNode { directory, node, .. } = self;
        if self.is_new {
            let _ = directory.stop(&[node]);
            directory.close_tab(node);
            directory.forget(node);
            let _ = directory.change(|file| file.nodes.retain(|n| n.id != node.id));
        }
    }
}

/// Writes a new node into the cluster file, with a free id and free ports.
fn add_to_file(
    directory: &ClusterDirectory,
    add: &Add,
    members: &MembersReply,
    view: &View,
) -> Result<(ClusterDirectory, NodeEntry), String> {
    let (name, zone) = (add.node.as_str(), add.zone.clone().unwrap_or_default());
    if directory.was_used(name) {
        let dir = directory.dir.join(name);
        return Err(format!("{name} was a node of this cluster before ({}): choose another name", dir.display()));
    }
    let (api, peer) = ports::free(1)?[0];
    let directory = directory.change(|file| {
        let mut ids: Vec<u64> =
            file.nodes.iter().map(|n| n.id.0).chain(members.members.iter().map(|m| m.node)).collect();
        // A removed node may still be in the placement table, and the others may still have its address.
        ids.extend(view.draining());
        let known = view.statuses().flat_map(|status| &status.known);
        ids.extend(known.filter(|known| known.name != name).map(|known| known.node));
        let own_number = name.strip_prefix('n').and_then(|n| n.parse().ok());
        let next = 1 + ids.iter().max().copied().unwrap_or_default();
        let id = own_number.filter(|id| *id > 0 && !ids.contains(id)).unwrap_or(next);
        let (etcd, http) = (ports::ETCD.next(&file.nodes), ports::HTTP.next(&file.nodes));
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

/// Whether a member was added, but has never answered a leader.
fn is_unreached(member: &wire::Member) -> bool {
    member.role() == MemberRole::Learner && member.storage_id.is_empty()
}

/// Asks the leader to add the node, to correct its addresses, or to give a learner its vote, unless that has begun already.
async fn request_join(
    client: &Client,
    members: &MembersReply,
    request: &AddMemberRequest,
    timeout: Duration,
) -> Result<(), ClientError> {
    let is_it = |member: &wire::Member| member.node == request.node;
    let is_mistyped =
        |member: &wire::Member| is_unreached(member) && (member.peer != request.peer || member.api != request.api);
    let is_begun = |members: &MembersReply| {
        members.members.iter().any(|m| {
            is_it(m) && !is_mistyped(m) && (request.learner_only || m.promote || m.role() != MemberRole::Learner)
        })
    };
    let message = match members.members.iter().find(|member| is_it(member)) {
        Some(voter) if voter.role() != MemberRole::Learner => {
            format!("{} is a member already, {}", name(voter), role(voter))
        }
        Some(learner) if learner.promote && request.learner_only => {
            format!("{} is a learner that will get a vote: remove it first", name(learner))
        }
        Some(_) if is_begun(members) => return Ok(()),
        Some(_) | None => {
            let add = async |left| client.add_member(request.clone(), left).await;
            return begin(client, timeout, is_begun, add).await;
        }
    };
    Err(ClientError::Refused { code: Code::AlreadyExists, message })
}

/// Waits until the node is a learner or a voter, as requested, and returns its role.
async fn joined(
    client: &Client,
    request: &AddMemberRequest,
    own: Option<&OwnNode>,
    timeout: Duration,
) -> Result<&'static str, Failure> {
    let (name, after) = (&request.name, format_duration(timeout));
    until(client, timeout, |members| {
        if let Some(OwnNode { directory, node, started: Some(started), .. }) = own
            && !started.process.is_alive()
        {
            return Err(directory.end_reason(node, started).into());
        }
        let Some(member) = members.members.iter().find(|m| m.node == request.node) else {
            return Ok(Seen::NotYet(format!("{name} is not a member after {after}: run the command again")));
        };
        let is_done = match member.role() {
            MemberRole::Voter => members.settled,
            MemberRole::Learner => request.learner_only && !member.storage_id.is_empty(),
            MemberRole::Outgoing | MemberRole::Unspecified => false,
        };
        if is_done {
            return Ok(Seen::Done(role(member)));
        }
        if is_unreached(member) && member.match_index == 0 {
            let how = "if that address is wrong, run the command again with the right --peer";
            return Ok(Seen::NotYet(format!(
                "{name} has not answered the leader at {} after {after}: {how}",
                plain(&member.peer)
            )));
        }
        let goal = if request.learner_only { "learner" } else { "voter" };
        let progress = format!("its log is at {} of {}", member.match_index, members.last);
        let why =
            format!("{name} is not a {goal} after {after}: {progress}; the cluster continues without this command");
        Ok(Seen::NotYet(why))
    })
    .await
}

/// Waits until the controller has moved replicas to a new node, and returns their number.
async fn filled(target: &Target, node: NodeId, timeout: Duration) -> Result<usize, Failure> {
    let start = Instant::now();
    placing::until(target, 0, timeout, |view| {
        let moves = view.groups().iter().filter(|group| group.moving.is_some()).count();
        Ok(match drain::replicas(view, node) {
            replicas if moves == 0 && (replicas > 0 || start.elapsed() >= FIRST_MOVE_TIMEOUT.min(timeout)) => {
                Seen::Done(replicas)
            }
            replicas => {
                Seen::NotYet(format!("{} is being filled: {} so far", view.name_of(node.0), count(replicas, "replica")))
            }
        })
    })
    .await
}
