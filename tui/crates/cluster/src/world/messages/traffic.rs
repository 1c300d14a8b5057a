//! Tracks the Raft messages that nodes report as sent, so that the console can animate them. Computes how far along its
//! link each message is at a given moment.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use raftdeck_shared::{
    ids::NodeId,
    wire::{MessageKind, SentMessage, fault_spec::Fault},
};

use crate::{
    faults,
    world::{World, events::Stamp, node::Node},
};

/// How many messages we keep: enough for one second of traffic between nine busy nodes.
const KEPT_MAX: usize = 256;

/// The minimum delay for a message to be visible in flight. Faster messages arrive within a frame or two, so only a
/// slow replay can animate them.
const VISIBLE_DELAY_MS: u32 = 100;

/// How long a message stays visible after it arrives, so that it can be read.
const LINGER_MS: u64 = 900;
const HEARTBEAT_LINGER_MS: u64 = 100;

/// At full speed, we show one message per link for each interval of this length. The nodes sample at the same interval.
const SAMPLE_MS: u64 = 400;

/// The fraction of its journey at which a lost message stops.
pub const CUT_AT: f32 = 0.5;

/// The last messages, in the order in which they were sent.
#[derive(Clone, Debug, Default)]
pub struct Traffic(VecDeque<SentMessage>);

/// The state of a slow replay, which freezes time while it animates the messages sent at or after `first`.
#[derive(Clone, Copy, Debug)]
pub struct ReplayAnimation {
    pub first: Stamp,
    /// How far the messages have travelled, from 0 to 1.
    pub progress: f32,
}

#[derive(Clone, Copy, Debug)]
pub struct Flight {
    pub message: SentMessage,
    /// From 0 at the sender to 1 at the receiver.
    pub progress: f32,
    /// True if the message is lost, and so stops at [`CUT_AT`].
    pub is_lost: bool,
}

impl Flight {
    pub fn can_be_dropped(&self) -> bool {
        !self.is_lost && self.progress < 1.0
    }
}

/// Each direction of a link shows only the message with the highest priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    Heartbeat,
    Arrived,
    Travelling,
    Election,
    Vote,
}

impl Traffic {
    pub(crate) fn add(&mut self, message: SentMessage) {
        // A message that an operator has dropped is reported a second time.
        if message.lost {
            self.0.retain(|known| *known != SentMessage { lost: false, ..message });
        }
        let index = self.0.partition_point(|known| stamp(known) <= stamp(&message));
        self.0.insert(index, message);
        if self.0.len() > KEPT_MAX {
            self.0.pop_front();
        }
    }

    /// Forgets a restarted node's earlier messages, since its old connections will never deliver them.
    pub(crate) fn forget(&mut self, node: NodeId, started_ms: u64) {
        self.0.retain(|message| message.at_ms >= started_ms || ![message.from, message.to].contains(&node.0));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &SentMessage> {
        self.0.iter()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns true if messages are slow enough to watch.
    pub(crate) fn is_slow(&self) -> bool {
        self.0.iter().rfind(|message| !message.lost || is_slow(message)).is_some_and(is_slow)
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

pub fn is_election_message(message: &SentMessage) -> bool {
    use MessageKind::{PreVote, PreVoteRequest, TimeoutNow, Vote, VoteRequest};
    matches!(message.kind(), PreVoteRequest | PreVote | VoteRequest | Vote | TimeoutNow)
}

/// Returns true for a message that is too fast to watch and is not part of an election.
fn is_routine(message: &SentMessage) -> bool {
    !is_slow(message) && !is_election_message(message)
}

/// Returns true if the overview shows this message. Routine heartbeats are omitted, to keep an idle screen still.
pub fn is_eventful(message: &SentMessage) -> bool {
    !is_routine(message) || (message.kind() == MessageKind::Append && message.entries > 0)
}

/// How to animate messages that are too fast to watch in real time.
#[derive(Clone, Copy, Debug)]
pub enum AnimationMode {
    /// Show them at their destination.
    Still,
    /// Animate a sample of them, slowly enough for the eye to follow.
    Running,
    ReplayAnimation(ReplayAnimation),
}

fn is_vote_message(message: &SentMessage) -> bool {
    matches!(message.kind(), MessageKind::VoteRequest | MessageKind::Vote)
}

impl World {
    fn is_travelling(&self, message: &SentMessage) -> bool {
        self.age_ms(message.at_ms) < message.delay_ms.into()
    }

    fn travels_or_lingers(&self, message: &SentMessage) -> bool {
        let linger_ms = if is_heartbeat(message) { HEARTBEAT_LINGER_MS } else { LINGER_MS };
        self.age_ms(message.at_ms) <= u64::from(message.delay_ms) + linger_ms
    }

    /// Returns true if the overview has a message to animate.
    pub fn has_eventful_traffic(&self) -> bool {
        let is_shown = |message: &SentMessage| {
            if is_routine(message) { self.age_ms(message.at_ms) < SAMPLE_MS } else { self.travels_or_lingers(message) }
        };
        self.traffic.0.iter().rev().any(|message| is_eventful(message) && is_shown(message))
    }

    /// Returns the wanted messages that are young enough to be shown, oldest first.
    fn recent_messages(&self, mode: AnimationMode, is_wanted: impl Fn(&SentMessage) -> bool) -> Vec<&SentMessage> {
        let mut sampled = BTreeSet::new();
        let mut recent = Vec::new();
        for message in self.traffic.0.iter().filter(|message| is_wanted(message)) {
            let is_shown = if matches!(mode, AnimationMode::Running) && is_routine(message) {
                // Sample fast messages: show the first of each kind per link and interval, and skip the replies.
                let is_reply = matches!(message.kind(), MessageKind::AppendAccepted | MessageKind::HeartbeatReply);
                let is_first = sampled.insert((message.from, message.to, message.kind, message.at_ms / SAMPLE_MS));
                is_first && !is_reply && self.age_ms(message.at_ms) < SAMPLE_MS
            } else {
                self.travels_or_lingers(message)
            };
            if is_shown {
                recent.push(message);
            }
        }
        recent
    }

    /// Returns true if either node reports a fault that drops all messages from `from` to `to`.
    pub fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        let faults = |id| {
            let status = self.by_id(id).and_then(Node::live_status);
            status.into_iter().flat_map(|status| &status.faults)
        };
        let stops_outgoing = faults(from).any(|fault| {
            faults::peer(fault) == Some(to) && matches!(faults::kind(fault), Some(Fault::Cut(_) | Fault::OneWayCut(_)))
        });
        stops_outgoing || faults(to).any(|fault| faults::cut(fault) == Some(from))
    }

    /// Returns the wanted messages that are in flight or have just arrived, at most one per direction of each link.
    pub fn flights(&self, mode: AnimationMode, is_wanted: impl Fn(&SentMessage) -> bool) -> Vec<Flight> {
        let stretch = |message: &SentMessage| match mode {
            AnimationMode::ReplayAnimation(animation) if stamp(message) >= animation.first => Some(animation),
            _ => None,
        };
        let mut shown = self.recent_messages(mode, is_wanted);
        // Several nodes may have asked for pre-votes. Once the real vote has begun, hide those.
        if let Some(term) = shown.iter().filter(|message| is_vote_message(message)).map(|message| message.term).max() {
            shown.retain(|message| is_vote_message(message) || !is_election_message(message) || message.term > term);
        }
        let rank = |message: &SentMessage| {
            let priority = match message.kind() {
                _ if is_heartbeat(message) => Priority::Heartbeat,
                _ if !self.is_travelling(message) => Priority::Arrived,
                MessageKind::Vote => Priority::Vote,
                _ if is_election_message(message) => Priority::Election,
                _ => Priority::Travelling,
            };
            (stretch(message).is_some(), priority, stamp(message))
        };
        // Keep the highest-ranking message in each direction of each link.
        let mut lanes: BTreeMap<(u64, u64), &SentMessage> = BTreeMap::new();
        for message in shown {
            let chosen = lanes.entry((message.from, message.to)).or_insert(message);
            if rank(message) > rank(chosen) {
                *chosen = message;
            }
        }
        // A heartbeat or an arrived message also yields to a more important message in the other direction.
        let gives_way = |message: &SentMessage| {
            let is_minor = is_heartbeat(message) || !self.is_travelling(message);
            is_minor && lanes.get(&(message.to, message.from)).is_some_and(|other| rank(other) > rank(message))
        };
        let flight = |message: &SentMessage| {
            let progress = match stretch(message) {
                _ if is_slow(message) => self.age_ms(message.at_ms) as f32 / message.delay_ms as f32,
                Some(animation) => animation.progress,
                None if matches!(mode, AnimationMode::Running) => self.age_ms(message.at_ms) as f32 / SAMPLE_MS as f32,
                None => 1.0,
            };
            let from = NodeId(message.from);
            let to = NodeId(message.to);
            let is_cut = self.is_cut(from, to);
            // Hide a message that had passed the cut before the cut began. Also hide a dead sender's messages, since
            // delayed messages die with their sender.
            let is_over = (is_cut && !message.lost && progress > CUT_AT) || !self.by_id(from).is_some_and(Node::live);
            let is_lost = message.lost || is_cut;
            let progress = progress.min(if is_lost { CUT_AT } else { 1.0 });
            (!is_over).then_some(Flight { message: *message, progress, is_lost })
        };
        lanes.values().copied().filter(|message| !gives_way(message)).filter_map(flight).collect()
    }
}
