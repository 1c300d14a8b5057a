//! Fetches the status of all nodes concurrently, and builds a [`Snapshot`] from the answers.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use raftdeck_cluster::{
    diagnosis::{Kind, expired_certificate},
    health::quorum::hears,
    snapshot::{Node, Reach, Snapshot, Status},
};
use raftdeck_shared::{
    client::NotConnected,
    ids::{GroupId, NodeId},
    plain::plain,
    wire::{MemberAddress, ProblemCause},
};

use super::{
    one_node,
    target::{Member, Target},
};
use crate::failure::Failure;

/// How long it takes a node's peers to notice that its process has exited.
const EXIT_DETECTION_DELAY: Duration = Duration::from_millis(200);

/// The members that we queried, each with its status or the reason why it didn't respond.
#[derive(Debug)]
pub struct Answers<'a> {
    target: &'a Target,
    all: Vec<(Member, Result<Arc<Status>, NotConnected>)>,
}

impl Target {
    /// Returns a snapshot of all nodes. Fails if no node responds.
    pub async fn snapshot(&self) -> Result<Snapshot, Failure> {
        self.query_nodes().await.require_snapshot()
    }

    /// Queries all known nodes concurrently, followed by any further members that they report.
    pub async fn query_nodes(&self) -> Answers<'_> {
        let timing = self.file.as_ref().map(|file| file.timing).unwrap_or_default();
        self.ask_with_timeout(timing.stretch(one_node::STATUS_TIMEOUT)).await
    }

    pub async fn ask_with_timeout(&self, timeout: Duration) -> Answers<'_> {
        let mut answers = ask_all(self, &self.members, timeout).await;
        let moved = answers.members_after_moves();
        // If a node has moved, query all nodes again: its closed old port made us mark their links to it as down.
        if moved != self.members {
            answers = ask_all(self, &moved, timeout).await;
        }
        let additional = ask_all(self, &answers.unqueried_members(), timeout).await;
        answers.all.extend(additional.all);
        answers
    }

    /// Adds all members that can be discovered, including those that joined after the cluster file was written.
    pub async fn complete(self) -> Target {
        let members = self.query_nodes().await.members();
        Target { members, ..self }
    }
}

impl Answers<'_> {
    /// Returns the snapshot, even if no node has answered.
    pub fn snapshot(&self) -> Snapshot {
        let nodes = self.all.iter().map(|(member, answer)| self.snapshot_node(member, answer)).collect();
        let group = self.target.group.unwrap_or(GroupId::FIRST);
        Snapshot { is_local: self.target.directory.is_some(), ..Snapshot::new(nodes, group) }
    }

    /// Returns the snapshot, or an error that explains why no node responded.
    pub fn require_snapshot(&self) -> Result<Snapshot, Failure> {
        if self.statuses().next().is_some() {
            return Ok(self.snapshot());
        }
        let tried = Vec::from_iter(self.all.iter().map(|(member, _)| &*member.api));
        let failures = self.all.iter().filter_map(|(_, answer)| answer.as_ref().err());
        // Report the most informative failure: a rejection if there is one, and a closed port only as a last resort.
        let informative = failures.filter(|why| why.cause != ProblemCause::ClosedPort);
        let why = match informative.max_by_key(|why| why.is_refusal()) {
            Some(why) => match why.cause {
                ProblemCause::Certificate | ProblemCause::TlsMismatch | ProblemCause::Unspecified => {
                    format!(": {}", plain(&why.detail))
                }
                cause => format!(": {}; {}", plain(&why.detail), cause.remedy()),
            },
            None if tried.is_empty() => String::new(),
            None => format!(": connection refused; {}", ProblemCause::ClosedPort.remedy()),
        };
        Err(format!("no node reachable: tried {}{why}", tried.join(", ")).into())
    }

    pub(super) fn members(&self) -> Vec<Member> {
        self.all.iter().map(|(member, _)| member.clone()).collect()
    }

    fn statuses(&self) -> impl Iterator<Item = &Status> {
        self.all.iter().filter_map(|(_, answer)| answer.as_deref().ok())
    }

    /// Builds a member's entry in the snapshot from its answer.
    fn snapshot_node(&self, member: &Member, answer: &Result<Arc<Status>, NotConnected>) -> Node {
        let Member { name, id, api, peer } = member.clone();
        let mut node = Node { id: id.map(NodeId), peer, is_stopped: self.is_stopped(member), ..Node::default() };
        let mut own_name = None;
        match answer {
            Ok(status) => {
                // With a cluster file, other clusters' nodes were already rejected. Otherwise, trust the first answer.
                let is_same_cluster = self.statuses().next().is_some_and(|first| first.cluster_id == status.cluster_id);
                if !is_same_cluster || id.is_some_and(|id| id != status.node) {
                    let detail = plain(&format!("{api}: {} of cluster {} answers", status.name, status.cluster_id));
                    node.problem = Some(Kind::Cause(ProblemCause::OtherCluster).problem(0, detail));
                }
                own_name = Some(plain(&status.name)).filter(|name| !name.is_empty());
                node.id.get_or_insert(status.id());
                node.reach = Reach::Up;
                node.last_status = Some(Arc::clone(status));
            }
            Err(why) => {
                if why.is_refusal() {
                    node.reach = Reach::Refused(why.detail.clone());
                }
                node.problem = Some(if why.is_certificate_expired {
                    expired_certificate(0)
                } else {
                    Kind::Cause(why.cause).problem(0, format!("{api}: {why}"))
                });
            }
        }
        Node { name: name.or(own_name).unwrap_or_else(|| api.clone()), api, ..node }
    }

    /// Returns true if the member is a node of the local cluster directory and its process is not running.
    fn is_stopped(&self, member: &Member) -> bool {
        let Some(directory) = &self.target.directory else { return false };
        let local = directory.file.nodes.iter().find(|node| Some(node.id.0) == member.id);
        local.is_some_and(|node| directory.process(node).is_none())
    }

    /// Returns the members, updating the address of any that didn't respond and has moved since the file was written.
    fn members_after_moves(&self) -> Vec<Member> {
        let snapshot = self.snapshot();
        let known = snapshot.newest().map_or(&[][..], |status| &status.known);
        let mut members = self.members();
        for (member, node) in members.iter_mut().zip(&snapshot.nodes) {
            let moved = known.iter().find(|known| known.moved && Some(known.node) == member.id);
            if let Some(moved) = moved
                && !node.answers()
                && moved.api != member.api
            {
                *member = Member::of_address(moved);
            }
        }
        members
    }

    /// Returns the members that have not been asked yet.
    fn unqueried_members(&self) -> Vec<Member> {
        let snapshot = self.snapshot();
        let is_wanted = |known: &&MemberAddress| {
            let id = Some(NodeId(known.node));
            let is_asked = snapshot.nodes.iter().any(|node| node.id == id || node.api == known.api);
            !is_asked && snapshot.is_in(snapshot.group, id) != Some(false)
        };
        // Prefer the most up-to-date node, since an empty node only knows the members in its cluster file.
        let newest = snapshot.newest().or_else(|| snapshot.statuses().next());
        newest.into_iter().flat_map(|status| &status.known).filter(is_wanted).map(Member::of_address).collect()
    }

    /// Returns the nodes whose port refused the connection.
    fn closed_ports(&self) -> Vec<NodeId> {
        let closed =
            self.all.iter().filter(|(_, answer)| matches!(answer, Err(why) if why.cause == ProblemCause::ClosedPort));
        closed.filter_map(|(member, _)| member.id.map(NodeId)).collect()
    }

    /// Returns true if any node that answered still hears from `node`.
    fn is_heard(&self, node: NodeId) -> bool {
        self.statuses().any(|status| hears(status, node.0))
    }
}

/// Queries nodes concurrently. A closed port means that the node has exited, unless its peers still hear from it.
async fn ask_all<'a>(target: &'a Target, members: &[Member], timeout: Duration) -> Answers<'a> {
    let mut answers = ask_once(target, members, timeout).await;
    // A node that has only just exited may still be heard. Give its peers time to notice, and ask again.
    if answers.closed_ports().into_iter().any(|node| answers.is_heard(node)) {
        tokio::time::sleep(EXIT_DETECTION_DELAY).await;
        answers = ask_once(target, members, timeout).await;
    }
    // Mark the links to the exited nodes as down in the other nodes' statuses.
    let mut exited = answers.closed_ports();
    exited.retain(|node| !answers.is_heard(*node));
    for status in answers.all.iter_mut().filter_map(|(_, answer)| answer.as_mut().ok()) {
        Arc::make_mut(status).close_links(&exited);
    }
    answers
}

async fn ask_once<'a>(target: &'a Target, members: &[Member], timeout: Duration) -> Answers<'a> {
    let Target { credentials, group, .. } = target;
    let calls = members.iter().map(|member| async move {
        let answer = one_node::group_status(credentials, &member.api, *group, timeout).await;
        let answer = answer.map_err(|status| NotConnected::of_first_call(&status, credentials.has_tls()));
        (member.clone(), answer.map(Arc::new))
    });
    Answers { target, all: join_all(calls).await }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use raftdeck_test_support::statuses::healthy;

    use super::*;
    use crate::launch::{ClusterDirectory, new_file, ports};

    fn target() -> Target {
        Target::of_directory(&ClusterDirectory::planned(Path::new("d"), new_file(ports::free(1).unwrap())).unwrap())
    }

    fn at(api: &str) -> Member {
        Member { api: api.into(), ..Member::default() }
    }

    fn closed(api: &str) -> (Member, Result<Arc<Status>, NotConnected>) {
        (at(api), Err(NotConnected::new(ProblemCause::ClosedPort, "connection refused")))
    }

    #[test]
    fn the_error_without_a_reachable_node_lists_the_addresses() {
        let error =
            Answers { target: &target(), all: vec![closed("h:1"), closed("h:2")] }.require_snapshot().unwrap_err();
        let remedy = ProblemCause::ClosedPort.remedy();
        assert_eq!(error.message(), format!("no node reachable: tried h:1, h:2: connection refused; {remedy}"));
    }

    #[test]
    fn nodes_given_by_address_are_found_by_their_reported_names() {
        let mut status = healthy(2).remove(1);
        status.name = "n2".into();
        let all = vec![(at("h:1"), Ok(Arc::new(status.into()))), closed("h:2")];
        let snapshot = Answers { target: &target(), all }.snapshot();
        assert_eq!(snapshot.node("n2").unwrap().id, Some(NodeId(2)));
        assert_eq!(snapshot.node("h:2").unwrap().id, None);
        assert_eq!(snapshot.node("n9").unwrap_err(), "no node \"n9\": the cluster has n2, h:2");
    }
}
