//! The answers of all nodes, which are asked at once. [`View::health`] judges them.

use std::time::Duration;

use futures_util::future::join_all;
use raftdeck_cluster::{
    diagnosis::{Finding, Kind, Witness, diagnose, expired_certificate},
    health::{
        Health,
        quorum::hears,
        reports::{Reports, log_end},
    },
};
use raftdeck_shared::{
    client::NotConnected,
    ids::{GroupId, NodeId},
    plain::plain,
    wire::{self, LinkState, NodeStatus, ProblemCause, QueueStatus},
};
use raftdeck_types::ordered::Collect as _;

use super::{
    node_names::find_node,
    one_node,
    target::{Member, Target},
};
use crate::failure::Failure;

/// The peers of a process have noticed its end after this time.
const NOTICE_DELAY: Duration = Duration::from_millis(200);

#[derive(Clone, Debug)]
pub struct Row {
    pub member: Member,
    /// None: it did not answer.
    pub status: Option<NodeStatus>,
}

#[derive(Clone, Debug)]
pub struct View {
    /// In the order of the cluster file.
    pub rows: Vec<Row>,
    /// Why nodes did not answer, with their api addresses.
    pub unreached: Vec<(String, NotConnected)>,
}

impl Row {
    /// Its name in the cluster file, else in its status, else its address.
    pub fn name(&self) -> String {
        let own = self.status.as_ref().map(|status| plain(&status.name)).filter(|name| !name.is_empty());
        self.member.name.clone().or(own).unwrap_or_else(|| self.member.api.clone())
    }

    /// Its number, if it is known.
    pub fn id(&self) -> Option<u64> {
        self.member.id.or_else(|| self.status.as_ref().map(|status| status.node))
    }
}

impl View {
    /// Asks all nodes at the same time, then the members that they name and the target does not.
    pub async fn gather(target: &Target) -> View {
        let timing = target.file.as_ref().map(|file| file.timing).unwrap_or_default();
        View::gather_with_timeout(target, timing.stretch(one_node::STATUS_TIMEOUT)).await
    }

    /// As [`View::gather`], with so much time for a node to answer.
    pub async fn gather_with_timeout(target: &Target, timeout: Duration) -> View {
        let mut view = ask_all(target, &target.members, timeout).await;
        view.ask_moved(target, timeout).await;
        let later = ask_all(target, &view.later_members(), timeout).await;
        view.rows.extend(later.rows);
        view.unreached.extend(later.unreached);
        view
    }

    /// Returns the target with all members that can be found, also those that joined after its file was written.
    pub async fn complete(target: Target) -> Target {
        let view = View::gather(&target).await;
        Target { members: view.rows.into_iter().map(|row| row.member).collect(), ..target }
    }

    /// Asks silent members again if they have moved since the cluster file was written.
    async fn ask_moved(&mut self, target: &Target, timeout: Duration) {
        let mut members = Vec::from_iter(self.rows.iter().map(|row| row.member.clone()));
        let known = Vec::from_iter(self.newest().into_iter().flat_map(|status| &status.known));
        for (member, row) in members.iter_mut().zip(&self.rows) {
            let moved = known.iter().find(|known| known.moved && Some(known.node) == member.id);
            if let Some(moved) = moved
                && row.status.is_none()
                && moved.api != member.api
            {
                *member = Member::of_address(moved);
            }
        }
        // The others are asked again too, because their links to a node with a closed port were taken for down.
        if members != target.members {
            *self = ask_all(target, &members, timeout).await;
        }
    }

    /// The members that were not asked yet.
    fn later_members(&self) -> Vec<Member> {
        let is_asked = |known: &wire::MemberAddress| {
            self.rows.iter().any(|row| row.id() == Some(known.node) || row.member.api == known.api)
        };
        // An empty node knows only the nodes of its file.
        let known = self.newest().or_else(|| self.statuses().next()).into_iter().flat_map(|status| &status.known);
        let later = known.filter(|known| self.has_member(known.node) != Some(false) && !is_asked(known));
        later.map(Member::of_address).collect()
    }

    /// Whether a node is a member; none if no node names the members.
    pub fn has_member(&self, node: u64) -> Option<bool> {
        let wire::Membership { voters, outgoing, learners, .. } = self.newest()?.membership.as_ref()?;
        Some(voters.contains(&node) || outgoing.contains(&node) || learners.iter().any(|l| l.node == node))
    }

    /// Whether the cluster file lists a node that is not a member.
    pub fn is_removed(&self, row: &Row) -> bool {
        row.id().and_then(|id| self.has_member(id)) == Some(false)
    }

    /// Fails if no node answered.
    pub fn reached(self) -> Result<View, Failure> {
        if self.statuses().next().is_some() {
            return Ok(self);
        }
        let tried: Vec<&str> = self.rows.iter().map(|row| row.member.api.as_str()).collect();
        let obstacles = self.unreached.iter().map(|(_, why)| why).filter(|why| why.cause != ProblemCause::ClosedPort);
        let why = obstacles.max_by_key(|why| why.is_refusal()).map(|why| match why.cause {
            ProblemCause::Certificate | ProblemCause::TlsMismatch | ProblemCause::Unspecified => {
                format!(": {}", plain(&why.detail))
            }
            cause => format!(": {}; {}", plain(&why.detail), cause.remedy()),
        });
        let closed = (!self.unreached.is_empty())
            .then(|| format!(": connection refused; {}", ProblemCause::ClosedPort.remedy()));
        let why = why.or(closed).unwrap_or_default();
        Err(format!("no node reachable: tried {}{why}", tried.join(", ")).into())
    }

    pub fn row(&self, name: &str) -> Result<&Row, String> {
        find_node(&self.rows, name, Row::name, Row::id)
    }

    /// The id of the cluster, from the first node that answered.
    pub fn cluster_id(&self) -> Option<String> {
        self.statuses().next().map(|status| plain(&status.cluster_id))
    }

    pub fn name_of(&self, id: u64) -> String {
        let row = self.rows.iter().find(|row| row.id() == Some(id));
        row.map_or_else(|| NodeId(id).to_string(), Row::name)
    }

    /// The status with the newest log: a membership holds from the moment it is in the log.
    pub fn newest(&self) -> Option<&NodeStatus> {
        self.statuses().filter(|status| !status.voters.is_empty()).max_by_key(|status| log_end(status))
    }

    pub fn health(&self) -> Health {
        let listed = self.rows.iter().filter_map(Row::id).map(NodeId).collect_set();
        Health::of(&Reports { listed, ..Reports::of_statuses(self.statuses()) })
    }

    /// The leader of the group that the target has selected.
    pub fn leader_id(&self) -> Option<u64> {
        let health = self.health();
        let selected = GroupId(self.statuses().next()?.group);
        health.group(selected).unwrap_or(health.first()).leader.map(|leader| leader.0)
    }

    /// A leader of any group that was asked and did not answer. Other nodes only redirect to it, so requests may fail.
    pub fn unreachable_leader(&self) -> Option<&Row> {
        let health = self.health();
        let leads = |id: u64| health.groups().iter().any(|group| group.leader == Some(NodeId(id)));
        self.rows.iter().find(|row| row.status.is_none() && row.id().is_some_and(leads))
    }

    /// The status of the leader, if it was asked.
    pub fn leader(&self) -> Option<&NodeStatus> {
        let leader = self.leader_id()?;
        self.statuses().find(|status| status.node == leader)
    }

    /// The nodes that an operator wants empty, by the newest placement table.
    pub fn draining(&self) -> &[u64] {
        self.statuses().max_by_key(|status| status.applied).map_or(&[], |status| &status.draining)
    }

    pub fn statuses(&self) -> impl Iterator<Item = &NodeStatus> + Clone {
        self.rows.iter().filter_map(|row| row.status.as_ref())
    }

    /// The leader, else the node that has applied most.
    pub fn most_applied(&self) -> Option<&NodeStatus> {
        self.leader().or_else(|| self.statuses().max_by_key(|status| status.applied))
    }

    /// The queues by the status of [`View::most_applied`]: the busiest if there are very many.
    pub fn queues(&self) -> &[QueueStatus] {
        self.most_applied().map_or(&[], |status| &status.queues)
    }
}

impl View {
    /// `cluster_id` is that of the cluster file, if there is one.
    pub fn findings(&self, cluster_id: Option<&str>) -> Vec<Finding> {
        let cluster_id = cluster_id.map(str::to_owned).or_else(|| self.cluster_id()).unwrap_or_default();
        let mut nodes = Vec::new();
        for row in &self.rows {
            let api = &row.member.api;
            let failure = self.unreached.iter().find(|(address, _)| address == api);
            let status = match (&row.status, failure) {
                (Some(status), _)
                    if status.cluster_id != cluster_id || row.member.id.is_some_and(|id| id != status.node) =>
                {
                    let detail = plain(&format!("{api}: {} of cluster {} answers", status.name, status.cluster_id));
                    Err(Kind::Cause(ProblemCause::OtherCluster).problem(0, detail))
                }
                (Some(status), _) => Ok(status),
                // The cluster file may still list a node that was removed.
                (None, _) if row.id().is_some_and(|id| self.has_member(id) == Some(false)) => continue,
                (None, Some((_, why))) if why.is_certificate_expired => Err(expired_certificate(0)),
                (None, Some((_, why))) => Err(Kind::Cause(why.cause).problem(0, format!("{api}: {why}"))),
                (None, None) => continue,
            };
            nodes.push(Witness { id: row.id(), name: row.name(), status });
        }
        diagnose(&nodes)
    }
}

/// Asks nodes at the same time. A closed port means that the process has ended, unless its peers go on hearing it.
async fn ask_all(target: &Target, members: &[Member], timeout: Duration) -> View {
    let is_in_contact = |view: &View, node: u64| view.statuses().any(|status| hears(status, node));
    let (mut view, mut closed) = ask_once(target, members, timeout).await;
    if closed.iter().any(|node| is_in_contact(&view, *node)) {
        tokio::time::sleep(NOTICE_DELAY).await;
        (view, closed) = ask_once(target, members, timeout).await;
        closed.retain(|node| !is_in_contact(&view, *node));
    }
    view.rows.iter_mut().filter_map(|row| row.status.as_mut()).for_each(|status| close_links(status, &closed));
    view
}

/// Also returns the nodes whose port is closed.
async fn ask_once(target: &Target, members: &[Member], timeout: Duration) -> (View, Vec<u64>) {
    let Target { credentials, group, .. } = target;
    let answers =
        join_all(members.iter().map(|member| one_node::group_status(credentials, &member.api, *group, timeout))).await;
    let (mut rows, mut unreached, mut ended) = (Vec::new(), Vec::new(), Vec::new());
    for (member, answer) in members.iter().zip(answers) {
        if let Err(status) = &answer {
            let why = NotConnected::of_first_call(status, credentials.has_tls());
            ended.extend(member.id.filter(|_| why.cause == ProblemCause::ClosedPort));
            unreached.push((member.api.clone(), why));
        }
        rows.push(Row { member: member.clone(), status: answer.ok() });
    }
    (View { rows, unreached }, ended)
}

/// A node may not have noticed yet that the process of a peer has ended.
pub fn close_links(status: &mut NodeStatus, ended: &[u64]) {
    for peer in status.peers.iter_mut().filter(|peer| ended.contains(&peer.node)) {
        peer.set_link(LinkState::Down);
    }
}
