//! Keeps what the console has seen itself, for the chronicle.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use raftdeck_scenario::action::ActionKind;
use raftdeck_shared::{
    audit,
    ids::{GroupId, NodeId, Term},
    wire::{Observation, OperatorRequest, Role, observation::What},
};

use super::{Period, lanes::State};
use crate::{
    snapshot::status::Status,
    world::{World, events::Stamp},
};

/// Maximum length of each list.
const KEPT_MAX: usize = 4_000;

/// A node announces a request within this time of its entry in the audit log.
const ANNOUNCED_WITHIN_MS: u64 = 10_000;

#[derive(Clone, Debug, Default)]
pub(in crate::world) struct Witnessed {
    /// Those kinds of observation that a journal also has.
    pub(super) observations: BTreeMap<Stamp, Arc<Observation>>,
    /// The operators' requests, by their time and their id in the audit log.
    pub(super) requests: BTreeMap<(u64, String), Arc<Observation>>,
    /// The commands of this console's user, with their times.
    pub(super) own_commands: VecDeque<(u64, ActionKind)>,
    /// The periods in which neither the console nor the other nodes reached a node.
    pub(super) losses: VecDeque<(NodeId, Period)>,
    pub(super) outages: VecDeque<(GroupId, Period)>,
    /// The state in which each replica was first seen, and when.
    pub(super) first_states: BTreeMap<(GroupId, NodeId), (u64, State)>,
    lacks_leader: bool,
    lacks_quorum: bool,
}

fn push_bounded<T>(list: &mut VecDeque<T>, item: T) {
    list.push_back(item);
    if list.len() > KEPT_MAX {
        list.pop_front();
    }
}

fn insert_bounded<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: V) {
    map.insert(key, value);
    if map.len() > KEPT_MAX {
        map.pop_first();
    }
}

fn is_told(observation: &Observation) -> bool {
    match &observation.what {
        Some(What::RoleChanged(changed)) => changed.role() != Role::PreCandidate,
        Some(What::VoteCast(vote)) => !vote.pre,
        Some(
            What::LeaderFound(_)
            | What::Discarded(_)
            | What::SnapshotInstalled(_)
            | What::NodeStarted(_)
            | What::NodeStopping(_)
            | What::PeerDisconnected(_)
            | What::FaultStarted(_)
            | What::FaultEnded(_),
        ) => true,
        _ => false,
    }
}

impl World {
    /// Returns the notes to change them, and drops the chronicle that was derived from them.
    fn witnessed_mut(&mut self) -> &mut Witnessed {
        self.chronicle.take();
        Arc::make_mut(&mut self.witnessed)
    }

    pub(in crate::world) fn witness(&mut self, observation: &Arc<Observation>) {
        if let Some(What::Operator(request)) = &observation.what {
            let key = (observation.at_ms, request.id.clone());
            insert_bounded(&mut self.witnessed_mut().requests, key, Arc::clone(observation));
        } else if is_told(observation) {
            insert_bounded(&mut self.witnessed_mut().observations, Stamp::of(observation), Arc::clone(observation));
        }
    }

    /// Adds an entry of the audit log. It replaces the announcement of the same request on a node's stream.
    pub(in crate::world) fn witness_audit_entry(&mut self, entry: &Observation) {
        let Some(request) = audit::request(entry) else { return };
        let key = (entry.at_ms, request.id.clone());
        let known = self.witnessed.requests.get(&key);
        if known.is_some_and(|known| **known == *entry) {
            return;
        }
        let near = (entry.at_ms.saturating_sub(ANNOUNCED_WITHIN_MS), String::new())
            ..(entry.at_ms.saturating_add(ANNOUNCED_WITHIN_MS), String::new());
        let announces = |other: &Observation| {
            let is_same = |other: &OperatorRequest| {
                (&other.from, &other.request, &other.bulk) == (&request.from, &request.request, &request.bulk)
            };
            // Only a stream numbers its observations.
            other.seq > 0 && audit::request(other).is_some_and(is_same)
        };
        let announcement = self.witnessed.requests.range(near).find(|(_, other)| announces(other));
        let announcement = announcement.map(|(key, _)| key.clone());
        let requests = &mut self.witnessed_mut().requests;
        if let Some(announcement) = announcement {
            requests.remove(&announcement);
        }
        insert_bounded(requests, key, Arc::new(entry.clone()));
    }

    pub(in crate::world) fn witness_own_command(&mut self, action: ActionKind) {
        let at_ms = self.now.unix_ms;
        push_bounded(&mut self.witnessed_mut().own_commands, (at_ms, action));
    }

    pub(in crate::world) fn witness_outage(&mut self, since_ms: u64, until_ms: u64) {
        let group = self.group();
        push_bounded(&mut self.witnessed_mut().outages, (group, Period { since_ms, until_ms: Some(until_ms) }));
    }

    pub(in crate::world) fn witness_status(&mut self, status: &Status) {
        let key = (self.group(), status.id());
        if status.leader == 0 || self.witnessed.first_states.contains_key(&key) {
            return;
        }
        let term = Term(status.term);
        let state = if status.role() == Role::Leader { State::Leader(term) } else { State::Follower(term) };
        self.witnessed_mut().first_states.insert(key, (status.at_ms, state));
    }

    /// Notes the nodes that have gone down or come back, and whether the leader or the quorum is missing.
    pub(in crate::world) fn witness_health(&mut self) {
        let now_ms = self.now.unix_ms;
        let nodes = Vec::from_iter(self.nodes.iter().filter_map(|node| Some((node.id?, self.has_gone_down(node)))));
        for (id, is_down) in nodes {
            let open = self.witnessed.losses.iter().rposition(|(node, loss)| *node == id && loss.until_ms.is_none());
            match (open, is_down) {
                (None, true) => {
                    push_bounded(&mut self.witnessed_mut().losses, (id, Period { since_ms: now_ms, until_ms: None }));
                }
                (Some(index), false) => self.witnessed_mut().losses[index].1.until_ms = Some(now_ms),
                (None, false) | (Some(_), true) => {}
            }
        }
        let lacks_leader = self.leadership.lost.is_some();
        let lacks_quorum = !self.health().has_quorum();
        if (lacks_leader, lacks_quorum) != (self.witnessed.lacks_leader, self.witnessed.lacks_quorum) {
            let witnessed = self.witnessed_mut();
            witnessed.lacks_leader = lacks_leader;
            witnessed.lacks_quorum = lacks_quorum;
        }
    }
}
