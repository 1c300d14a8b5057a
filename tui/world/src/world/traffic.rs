//! The messages that nodes have reported as sent, and where each is at a moment.

use std::collections::{BTreeMap, VecDeque};

use raftdeck_shared::{
    ids::NodeId,
    wire::{MessageKind, SentMessage, fault_spec::Fault},
};

use super::{World, events::Stamp, fault, node::Node};

/// Enough for a second of nine busy nodes.
const KEPT_MAX: usize = 256;

/// A faster message arrives within a frame or two, so only a replay can show it on its way.
const VISIBLE_DELAY_MS: u32 = 100;

/// A message that has arrived stays for so long, so that it can be read.
const LINGER_MS: u64 = 900;
const HEARTBEAT_LINGER_MS: u64 = 100;

/// The fraction of its way at which a lost message ends.
pub const CUT_AT: f32 = 0.5;

/// The last messages, in the order in which they were sent.
#[derive(Clone, Debug, Default)]
pub struct Traffic(VecDeque<SentMessage>);

/// A replay holds time still while the messages from `first` on travel.
#[derive(Clone, Copy, Debug)]
pub struct Stretched {
    pub first: Stamp,
    /// From 0 to 1.
    pub progress: f32,
}

/// A message on its way.
#[derive(Clone, Copy, Debug)]
pub struct Flight {
    pub message: SentMessage,
    /// From 0 at the sender to 1 at the receiver.
    pub progress: f32,
    /// It gets no further than [`CUT_AT`].
    pub is_lost: bool,
}

impl Traffic {
    pub(super) fn add(&mut self, message: SentMessage) {
        let place = self.0.partition_point(|kept| stamp(kept) <= stamp(&message));
        self.0.insert(place, message);
        if self.0.len() > KEPT_MAX {
            self.0.pop_front();
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a message that is not routine moves or lingers.
    pub fn is_moving(&self, now_ms: u64) -> bool {
        self.0.iter().any(|message| is_eventful(message) && now_ms <= shown_until_ms(message))
    }
}

pub fn stamp(message: &SentMessage) -> Stamp {
    Stamp { at_ms: message.at_ms, logical: message.logical, node: message.from, seq: 0 }
}

pub fn is_slow(message: &SentMessage) -> bool {
    message.delay_ms >= VISIBLE_DELAY_MS
}

pub fn is_heartbeat(message: &SentMessage) -> bool {
    matches!(message.kind(), MessageKind::Heartbeat | MessageKind::HeartbeatReply)
}

pub fn is_of_election(message: &SentMessage) -> bool {
    use MessageKind::{PreVote, PreVoteRequest, TimeoutNow, Vote, VoteRequest};
    matches!(message.kind(), PreVoteRequest | PreVote | VoteRequest | Vote | TimeoutNow)
}

/// Whether a live dashboard shows it. Appends and heartbeats at full speed would only flicker.
pub fn is_eventful(message: &SentMessage) -> bool {
    is_slow(message) || is_of_election(message)
}

fn shown_until_ms(message: &SentMessage) -> u64 {
    let linger_ms = if is_heartbeat(message) { HEARTBEAT_LINGER_MS } else { LINGER_MS };
    message.at_ms.saturating_add(u64::from(message.delay_ms) + linger_ms)
}

impl World {
    /// Whether a fault drops all messages from one node to another, as either of them reports it.
    pub fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        let faults = |id| {
            let status = self.by_id(id).and_then(Node::live_status);
            status.into_iter().flat_map(|status| &status.faults)
        };
        let stops_outgoing = faults(from).any(|own| {
            fault::peer(own) == Some(to) && matches!(fault::kind(own), Some(Fault::Cut(_) | Fault::OneWayCut(_)))
        });
        stops_outgoing || faults(to).any(|own| fault::cut(own) == Some(from))
    }

    /// Returns the wanted messages that are on their way now, or have just arrived. A link has room for one: the newest, and a
    /// heartbeat only if there is no other.
    pub fn flights(&self, stretched: Option<Stretched>, is_wanted: impl Fn(&SentMessage) -> bool) -> Vec<Flight> {
        let now_ms = self.now.unix_ms;
        let stretch = |message: &SentMessage| stretched.filter(|stretched| stamp(message) >= stretched.first);
        let rank = |message: &SentMessage| {
            let is_travelling = now_ms < message.at_ms.saturating_add(message.delay_ms.into());
            let is_vote_on_its_way = is_travelling && is_of_election(message);
            (stretch(message).is_some(), !is_heartbeat(message), is_vote_on_its_way, stamp(message))
        };
        let mut by_link: BTreeMap<(u64, u64), &SentMessage> = BTreeMap::new();
        for message in self.traffic.0.iter().filter(|message| now_ms <= shown_until_ms(message) && is_wanted(message)) {
            let link = (message.from.min(message.to), message.from.max(message.to));
            let chosen = by_link.entry(link).or_insert(message);
            if rank(message) > rank(chosen) {
                *chosen = message;
            }
        }
        let flight = |message: &SentMessage| {
            let progress = match stretch(message) {
                _ if is_slow(message) => now_ms.saturating_sub(message.at_ms) as f32 / message.delay_ms as f32,
                Some(stretched) => stretched.progress,
                None => 1.0,
            };
            let (from, to) = (NodeId(message.from), NodeId(message.to));
            let is_cut = self.is_cut(from, to);
            // What has arrived before the cut began was not lost, and a sender that dies takes its delayed messages along.
            let is_over = (is_cut && !message.lost && progress > CUT_AT) || !self.by_id(from).is_some_and(Node::live);
            let is_lost = message.lost || is_cut;
            let progress = progress.min(if is_lost { CUT_AT } else { 1.0 });
            (!is_over).then_some(Flight { message: *message, progress, is_lost })
        };
        let mut flights = Vec::from_iter(by_link.into_values().filter_map(flight));
        // Several nodes may have asked for pre-votes. Once the vote has begun, that is what counts.
        let is_of_vote =
            |flight: &Flight| matches!(flight.message.kind(), MessageKind::VoteRequest | MessageKind::Vote);
        if let Some(term) = flights.iter().filter(|flight| is_of_vote(flight)).map(|flight| flight.message.term).max() {
            flights
                .retain(|flight| is_of_vote(flight) || !is_of_election(&flight.message) || flight.message.term > term);
        }
        flights
    }
}
