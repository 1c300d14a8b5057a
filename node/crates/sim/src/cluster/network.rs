//! The simulated network, which can lose, delay, duplicate, reorder and replay messages.
//!
//! The fate of a message is chosen at random when it is sent. Cuts are checked on arrival, so they also drop messages
//! already in flight. Some messages are saved and replayed later, possibly after several elections and restarts.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::RangeInclusive,
};

use raftdeck_raft::{Body, Envelope, NodeId};
use raftdeck_scenario::messages::Traffic;
use rand::{RngExt as _, rngs::StdRng};

/// Maximum number of messages saved for replay.
const REPLAY_BUFFER_MAX: usize = 256;

/// The range of delays for a replayed `TimeoutNow` message.
const TIMEOUT_NOW_DELAY_US: RangeInclusive<u64> = 100_000..=2_500_000;

/// The latency and fault rates of the network.
#[derive(Clone, Debug)]
pub struct NetworkConditions {
    /// The delay of a message in microseconds. A wide range reorders messages.
    pub delay_us: RangeInclusive<u64>,
    /// The fraction of messages that are lost.
    pub loss: f64,
    /// The fraction that arrives twice.
    pub duplicate: f64,
    /// The fraction that is replayed, possibly seconds later.
    pub replay: f64,
}

impl NetworkConditions {
    /// Returns conditions without faults, where every message takes half a millisecond.
    #[must_use]
    pub fn fault_free() -> NetworkConditions {
        NetworkConditions { delay_us: 500..=500, loss: 0.0, duplicate: 0.0, replay: 0.0 }
    }
}

/// Classifies a message, so that a fault can affect only one kind of traffic.
pub(crate) fn traffic_of(body: &Body) -> Traffic {
    match body {
        Body::RequestVote { .. } | Body::Vote { .. } => Traffic::Votes,
        Body::Append(_)
        | Body::Appended { .. }
        | Body::Rejected(_)
        | Body::SnapshotOffer(_)
        | Body::SnapshotWanted { .. }
        | Body::SnapshotChunk(_)
        | Body::Repair(_) => Traffic::Entries,
        Body::Heartbeat { .. } | Body::HeartbeatReply { .. } => Traffic::Heartbeats,
        Body::TimeoutNow => Traffic::Orders,
    }
}

#[derive(Debug)]
pub(crate) struct Network {
    pub(crate) conditions: NetworkConditions,
    /// Links that override `conditions`, by sender and receiver.
    pub(crate) links: BTreeMap<(NodeId, NodeId), NetworkConditions>,
    /// The sender, receiver and kind of the messages to drop.
    cut: BTreeSet<(NodeId, NodeId, Traffic)>,
    /// For each clogged link, the kind of message to hold back, and the messages held so far. A clog delays messages,
    /// whereas a cut drops them.
    clogged: BTreeMap<(NodeId, NodeId), (Traffic, Vec<Envelope>)>,
    /// Recent messages that may be replayed.
    replay_buffer: VecDeque<Envelope>,
    /// How many messages were lost, duplicated and replayed.
    pub(crate) counts: BTreeMap<&'static str, u64>,
}

impl Network {
    pub(crate) fn new(conditions: NetworkConditions) -> Network {
        Network {
            conditions,
            links: BTreeMap::new(),
            cut: BTreeSet::new(),
            clogged: BTreeMap::new(),
            replay_buffer: VecDeque::new(),
            counts: BTreeMap::new(),
        }
    }

    /// Decides what happens to a sent message. Returns zero or more deliveries, each with its delay in microseconds.
    pub(crate) fn plan_deliveries(&mut self, envelope: &Envelope, rng: &mut StdRng) -> Vec<(u64, Envelope)> {
        let NetworkConditions { delay_us, loss, duplicate, replay } =
            self.links.get(&(envelope.from, envelope.to)).unwrap_or(&self.conditions).clone();
        let mut arrivals = Vec::with_capacity(1);
        if rng.random_bool(loss) {
            self.count("message-lost");
        } else {
            arrivals.push((rng.random_range(delay_us.clone()), envelope.clone()));
            if rng.random_bool(duplicate) {
                self.count("message-doubled");
                arrivals.push((rng.random_range(delay_us.clone()), envelope.clone()));
            }
        }
        if rng.random_bool(replay) {
            if self.replay_buffer.len() == REPLAY_BUFFER_MAX {
                self.replay_buffer.pop_front();
            }
            self.replay_buffer.push_back(envelope.clone());
            let old = self.replay_buffer[rng.random_range(0..self.replay_buffer.len())].clone();
            self.count("message-replayed");
            arrivals.push((rng.random_range(delay_us), old));
        }
        // `TimeoutNow` is so much rarer than heartbeats that the random replay above would hardly ever pick it.
        if replay > 0.0 && envelope.body == Body::TimeoutNow && rng.random_bool(0.5) {
            self.count("order-replayed");
            arrivals.push((rng.random_range(TIMEOUT_NOW_DELAY_US), envelope.clone()));
        }
        arrivals
    }

    fn count(&mut self, kind: &'static str) {
        *self.counts.entry(kind).or_default() += 1;
    }

    /// Whether a message that arrives now is delivered.
    pub(crate) fn passes(&self, envelope: &Envelope) -> bool {
        let is_cut_for = |traffic: Traffic| self.cut.contains(&(envelope.from, envelope.to, traffic));
        !(is_cut_for(Traffic::All) || is_cut_for(traffic_of(&envelope.body)))
    }

    /// Whether there is a cut for exactly this kind of traffic. A cut of `Traffic::All` does not match other kinds.
    pub(crate) fn is_cut(&self, from: NodeId, to: NodeId, traffic: Traffic) -> bool {
        self.cut.contains(&(from, to, traffic))
    }

    /// Returns the receiver and kind of traffic for each of a node's outgoing cuts.
    pub(crate) fn cuts(&self, from: NodeId) -> impl Iterator<Item = (NodeId, Traffic)> {
        let outgoing = self.cut.range((from, NodeId(0), Traffic::All)..).take_while(move |(at, _, _)| *at == from);
        outgoing.filter(move |(_, to, _)| *to != from).map(|(_, to, traffic)| (*to, *traffic))
    }

    /// Returns the receiver and kind of traffic for each of a node's outgoing clogs.
    pub(crate) fn clogs(&self, from: NodeId) -> impl Iterator<Item = (NodeId, Traffic)> {
        self.clogged.iter().filter(move |((at, _), _)| *at == from).map(|((_, to), (traffic, _))| (*to, *traffic))
    }

    /// Starts dropping one kind of message from one node to another.
    pub(crate) fn cut(&mut self, from: NodeId, to: NodeId, traffic: Traffic) {
        self.cut.insert((from, to, traffic));
    }

    /// Starts holding back one kind of message from one node to another.
    pub(crate) fn clog(&mut self, from: NodeId, to: NodeId, traffic: Traffic) {
        self.clogged.entry((from, to)).or_insert((traffic, Vec::new())).0 = traffic;
    }

    /// Holds back a message if its link is clogged. Returns whether it did.
    pub(crate) fn hold_if_clogged(&mut self, envelope: &Envelope) -> bool {
        match self.clogged.get_mut(&(envelope.from, envelope.to)) {
            Some((traffic, waiting)) if matches!(traffic, Traffic::All) || *traffic == traffic_of(&envelope.body) => {
                waiting.push(envelope.clone());
                true
            }
            Some(_) | None => false,
        }
    }

    /// Unclogs a link and returns the held messages.
    pub(crate) fn unclog(&mut self, from: NodeId, to: NodeId) -> Vec<Envelope> {
        self.clogged.remove(&(from, to)).map(|(_, waiting)| waiting).unwrap_or_default()
    }

    pub(crate) fn heal_one_way(&mut self, from: NodeId, to: NodeId) {
        self.cut.remove(&(from, to, Traffic::All));
    }

    /// Restores all cut links.
    pub(crate) fn heal(&mut self) {
        self.cut.clear();
    }

    /// Restores the links between these nodes.
    pub(crate) fn heal_among(&mut self, nodes: &BTreeSet<NodeId>) {
        self.cut.retain(|(from, to, _)| !(nodes.contains(from) && nodes.contains(to)));
    }
}
