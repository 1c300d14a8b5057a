//! A node's status message, sanitised for display. Between two status messages, we keep it current by applying the
//! node's *observations*: the events it streams to us, such as role changes and appends.

use std::ops::Deref;

use raftdeck_shared::{
    groups::GROUPS_MAX,
    ids::{GroupId, Index, NodeId, Term},
    wire::{
        GroupStatus, LinkState, MemberAddress, Membership, NodeStatus, Observation, Origin, PeerStatus, QueueStatus,
        Role, VoteRefusal, observation::What,
    },
};
use raftdeck_text::cells::clean;
use serde::{Deserialize, Serialize};

use super::log_tail::Tail;
use crate::health::quorum::Voters;

/// Maximum number of log entries that we keep per node. This is more than the widest screen shows.
const TAIL_MAX: usize = 4096;

/// Maximum number of entries that we take from one append observation. The next status has the rest.
const APPENDED_MAX: u64 = 256;

/// Maximum number of items that we keep of each list.
const LIST_MAX: usize = 256;

/// A link to or from the leader is slow if nothing was heard for this long, since the leader sends several times a
/// second. This does not apply between followers, which only talk during an election.
pub const SLOW_MS: u64 = 1000;

/// A node's status. Dereferences to the status message, except that the end of the log is in `tail`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Status {
    message: NodeStatus,
    pub tail: Tail,
}

impl Deref for Status {
    type Target = NodeStatus;

    fn deref(&self) -> &NodeStatus {
        &self.message
    }
}

impl From<NodeStatus> for Status {
    /// Keeps the whole message. The console keeps thousands of statuses, so it uses [`Status::from_wire`] instead.
    fn from(message: NodeStatus) -> Status {
        Status { message, tail: Tail::default() }
    }
}

impl Status {
    /// Converts a status message for the console: sanitises its strings, bounds its lists and compacts its log tail.
    pub fn from_wire(mut message: NodeStatus) -> Status {
        let cells = std::mem::take(&mut message.log_tail).into_iter().rev().take(TAIL_MAX);
        let tail = Tail::from_entries(cells.map(|cell| (Index(cell.index), Term(cell.term))).collect());
        message.name = name_or_number(&message.name, message.node);
        message.cluster_id = clean(&message.cluster_id);
        message.voters.truncate(LIST_MAX);
        message.peers.truncate(LIST_MAX);
        message.queues.truncate(LIST_MAX);
        message.led_queues.truncate(LIST_MAX);
        message.problems.truncate(LIST_MAX);
        message.faults.truncate(LIST_MAX);
        message.entries.truncate(LIST_MAX);
        message.known.truncate(LIST_MAX);
        message.groups.truncate(GROUPS_MAX);
        for value in message.entries.iter_mut().flat_map(|entry| &mut entry.x).chain(&mut message.x) {
            *value = clean(value);
        }
        // The history keeps thousands of statuses, so drop the fields that we never show.
        message.peers.shrink_to_fit();
        message.ended_faults = Vec::new();
        message.storage_id = String::new();
        if let Some(Membership { voters, outgoing, learners, .. }) = message.membership.take() {
            let [voters, outgoing] = [voters, outgoing].map(|ids| ids.into_iter().take(LIST_MAX).collect());
            let learners = learners.into_iter().take(LIST_MAX).collect();
            message.membership = Some(Membership { voters, outgoing, learners, ..Membership::default() });
        }
        for queue in message.queues.iter_mut().chain(&mut message.led_queues) {
            queue.name = clean(&queue.name);
            queue.handlers.truncate(LIST_MAX);
            queue.handlers.iter_mut().for_each(|figures| figures.handler = clean(&figures.handler));
        }
        for known in &mut message.known {
            known.name = name_or_number(&known.name, known.node);
            known.api = clean(&known.api);
        }
        Status { message, tail }
    }

    /// Returns this node's status for another group, filled in as far as that group's summary allows.
    pub fn in_group(&self, group: GroupId) -> Status {
        let GroupStatus { term, leader, commit, last, voters, damaged, standing, .. } =
            self.groups.get(group.position()).cloned().unwrap_or_default();
        let role = if leader == self.node { Role::Leader } else { Role::Follower }.into();
        let mut message = NodeStatus {
            group: group.0,
            role,
            term,
            leader,
            commit,
            last,
            voters,
            damaged,
            standing,
            ..self.message.clone()
        };
        // Clear the fields that describe the previously selected group and that the summary cannot replace.
        (message.voted_for, message.durable, message.applied, message.heard_ms, message.election_timeout_ms) =
            Default::default();
        (message.membership, message.queues, message.other_queues, message.commit_latency) = Default::default();
        message.first = 0;
        message.entries.clear();
        message.x = None;
        message.peers.iter_mut().for_each(|peer| peer.match_index = 0);
        Status { message, tail: Tail::default() }
    }

    pub(super) fn forget_other_groups(&mut self) {
        self.message.groups.clear();
    }

    /// Marks the links to these peers as down. The node may not have noticed yet that their processes have ended.
    pub fn close_links(&mut self, ended: &[NodeId]) {
        for peer in self.message.peers.iter_mut().filter(|peer| ended.contains(&NodeId(peer.node))) {
            peer.set_link(LinkState::Down);
        }
    }

    pub fn message(&self) -> &NodeStatus {
        &self.message
    }

    pub fn id(&self) -> NodeId {
        NodeId(self.node)
    }

    pub fn voters(&self) -> Voters {
        Voters::of_status(self)
    }

    /// Removes and returns the member addresses. A stream's first status keeps the node's own address.
    pub fn take_known(&mut self, is_first: bool) -> Vec<MemberAddress> {
        let known = std::mem::take(&mut self.message.known);
        self.message.known.extend(known.iter().find(|known| is_first && known.node == self.message.node).cloned());
        known
    }

    /// Removes and returns the console's identity as the node sees it, which must not end up in a recording.
    pub fn take_caller(&mut self) -> Option<Origin> {
        self.message.caller.take()
    }

    /// Estimates the status's memory use in bytes.
    pub fn weight(&self) -> usize {
        let figures: usize = self.queues.iter().map(|queue| size_of_val(&queue.handlers[..])).sum();
        // The factors and the constant are rough allowances for nested strings and lists.
        size_of_val(self)
            + size_of_val(&self.peers[..])
            + size_of_val(&self.queues[..])
            + size_of_val(&self.entries[..])
            + figures
            + 2 * size_of_val(&self.led_queues[..])
            + 2 * size_of_val(&self.problems[..])
            + 3 * size_of_val(&self.groups[..])
            + 2 * size_of_val(&self.voters[..])
            + 400
    }

    /// Returns the job counts, summed over all queues.
    pub fn jobs(&self) -> QueueStatus {
        let queues = || self.queues.iter().chain(&self.other_queues);
        let count = |state| queues().fold(0, |sum: u64, queue| sum.saturating_add(queue.count(state)));
        QueueStatus::new(String::new(), false, count)
    }

    pub fn peer(&self, id: NodeId) -> Option<&PeerStatus> {
        self.peers.iter().find(|peer| peer.node == id.0)
    }

    /// For a leader's status, returns the last entry that it knows to be on a node's disk.
    pub fn match_index(&self, node: NodeId) -> u64 {
        if node == self.id() { self.durable } else { self.peer(node).map_or(0, |peer| peer.match_index) }
    }

    /// Returns the term and index of the last log entry. The greater pair belongs to the more up-to-date log.
    pub fn log_end(&self) -> (Term, Index) {
        (self.tail.term_at(Index(self.last)).unwrap_or_default(), Index(self.last))
    }

    /// Returns true if this is a follower's status, and its leaders, links and faults are the same as in `before`.
    pub(crate) fn is_routine_after(&self, before: &Status) -> bool {
        let leadership = |group: &GroupStatus| (group.term, group.leader, group.in_touch);
        self.role() == Role::Follower
            && (self.role, self.term, self.leader) == (before.role, before.term, before.leader)
            && self.faults.len() == before.faults.len()
            && self.peers.iter().map(|peer| peer.link).eq(before.peers.iter().map(|peer| peer.link))
            && self.groups.iter().map(leadership).eq(before.groups.iter().map(leadership))
    }

    /// Returns true if only timers and ages have changed since `before`.
    pub fn has_only_aged(&self, before: &Status) -> bool {
        self.without_ages() == before.without_ages()
    }

    /// Returns a copy without the fields that change even when nothing happens.
    fn without_ages(&self) -> Status {
        let mut status = self.clone();
        let message = &mut status.message;
        message.at_ms = 0;
        message.uptime_ms = 0;
        message.observation_seq = 0;
        message.remembered = 0;
        message.known.clear();
        // A follower picks a new random election timeout each time it hears from the leader.
        message.heard_ms = 0;
        message.election_left_ms = 0;
        message.election_timeout_ms = 0;
        for peer in &mut message.peers {
            let PeerStatus { node, match_index, link, heard_ms, .. } = *peer;
            // Only keep whether the peer was heard recently.
            let heard_ms = heard_ms.filter(|ms| *ms <= SLOW_MS).map(|_| 0);
            *peer = PeerStatus { node, match_index, link, heard_ms, ..PeerStatus::default() };
        }
        status
    }

    /// Applies an observation that is newer than this status. The terms of appended entries come from `leader`'s log.
    pub fn observe(&mut self, observation: &Observation, leader: Option<&Status>) {
        let Status { message, tail } = self;
        match &observation.what {
            Some(What::RoleChanged(changed)) => {
                message.role = changed.role;
                message.term = observation.term;
                match changed.role() {
                    Role::Leader => message.leader = message.node,
                    Role::Candidate => (message.leader, message.voted_for) = (0, message.node),
                    Role::PreCandidate | Role::Follower | Role::Unspecified => {}
                }
            }
            Some(What::TermChanged(_)) => {
                message.role = Role::Follower.into();
                message.term = observation.term;
                message.leader = 0;
                message.voted_for = 0;
            }
            Some(What::LeaderFound(found)) => message.leader = found.leader,
            Some(What::VoteCast(vote)) if vote.refusal() == VoteRefusal::None && !vote.pre => {
                message.voted_for = vote.candidate;
            }
            Some(What::Committed(committed)) => message.commit = message.commit.max(committed.index),
            Some(What::Appended(new)) => {
                message.last = new.last;
                for index in (new.first.max(new.last.saturating_sub(APPENDED_MAX))..=new.last).map(Index) {
                    let term = leader.and_then(|leader| leader.tail.term_at(index));
                    tail.append(index, term.unwrap_or(Term(observation.term)));
                }
            }
            Some(What::Discarded(old)) => {
                message.last = old.from.saturating_sub(1);
                tail.cut(Index(old.from));
            }
            Some(What::SnapshotInstalled(snapshot)) => {
                // Later entries survive only if the log had the snapshot's last entry. The next status will tell us.
                message.first = snapshot.index.saturating_add(1);
                message.last = snapshot.index;
                message.commit = snapshot.index;
                *tail = Tail::default();
            }
            Some(What::FaultStarted(fault)) if message.faults.len() < LIST_MAX => {
                message.faults.retain(|known| known.id != fault.id);
                message.faults.push((**fault).clone());
            }
            Some(What::PeerDisconnected(lost)) => {
                let links =
                    message.peers.iter_mut().filter(|peer| peer.node == lost.peer && peer.link() == LinkState::Up);
                links.for_each(|peer| peer.set_link(LinkState::Down));
            }
            Some(What::PeerConnected(found)) => {
                let links =
                    message.peers.iter_mut().filter(|peer| peer.node == found.peer && peer.link() == LinkState::Down);
                links.for_each(|peer| peer.set_link(LinkState::Up));
            }
            Some(What::FaultEnded(fault)) => message.faults.retain(|known| known.id != fault.id),
            _ => {}
        }
        // A sequence number of 0 means that the node does not report one, so leave it at 0.
        if message.observation_seq > 0 {
            message.observation_seq = observation.seq;
        }
    }

    /// Returns a copy of this status in which the fields that observations change are taken from `newer`.
    pub fn with_observed(&self, newer: &Status) -> Status {
        let NodeStatus { observation_seq, role, term, voted_for, leader, last, commit, .. } = newer.message;
        let faults = newer.message.faults.clone();
        let first = self.first.max(newer.first);
        let message = NodeStatus {
            first,
            observation_seq,
            role,
            term,
            voted_for,
            leader,
            last,
            commit,
            faults,
            ..self.message.clone()
        };
        Status { message, tail: newer.tail.clone() }
    }
}

fn name_or_number(name: &str, id: u64) -> String {
    let name = clean(name);
    if name.is_empty() { format!("n{id}") } else { name }
}
