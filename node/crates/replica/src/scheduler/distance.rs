//! Detects that this node is *distant*: its links to a majority are slow, while another voter's links are fast.
//!
//! Followers still hear a leader behind a slow link, so no election replaces it, yet every commit waits for that link.
//! The leader cannot tell by itself whether the other nodes are closer to each other. When its commits are slow, it
//! pings the voters and asks them to ping each other. A distant node keeps pinging after it has handed over, to learn
//! when it may lead again.
//!
//! Invariants:
//! - a group with fast commits and no distant node starts no pings;
//! - if all links are equally slow, or only disks are, no node is distant.

use std::collections::{BTreeMap, VecDeque};

use raftdeck_raft::{Index, NodeId};
use raftdeck_types::{Millis, Uptime, round_trip};

use super::{context::Context, message::Message};

/// A leader begins to ping after this many slow commits in a row.
const SLOW_COMMITS_MIN: u64 = 2;

const PING_EVERY_MS: Millis = Millis(500);

/// How long we keep pinging after the last sign of a slow link.
const PING_FOR_MS: Millis = Millis(10_000);

/// The round trip to a peer is the median of this many samples.
const SAMPLES: usize = 5;

/// How many consecutive ping rounds must agree before a node counts as distant. One is not enough: when all links
/// change at once, the voters notice in different rounds.
const DISTANT_ROUNDS_MIN: u64 = 4;

/// Measures commit latency and round trips, to decide whether this node is distant.
#[derive(Debug, Default)]
pub(super) struct Distance {
    /// The entry whose commit latency we are measuring, and the start time.
    timed_entry: Option<(Index, Uptime)>,
    /// The end of the log at the previous run.
    last: Index,
    /// The number of consecutive slow commits.
    slow_commits: u64,
    /// Until when this node pings because it suspects its own links.
    suspects_until_ms: Uptime,
    /// Until when this node pings because a peer asked for a comparison.
    pings_for_peer_until_ms: Uptime,
    next_ping_ms: Uptime,
    peers: BTreeMap<NodeId, Peer>,
    /// The number of consecutive ping rounds in which this node seemed distant.
    distant_rounds: u64,
}

/// What a peer's replies to our pings have shown.
#[derive(Debug, Default)]
struct Peer {
    samples_ms: VecDeque<Millis>,
    answered_ms: Uptime,
    is_near_majority: bool,
}

impl Distance {
    pub(super) fn is_distant(&self) -> bool {
        self.distant_rounds >= DISTANT_ROUNDS_MIN
    }

    /// Returns whether `peer` has answered enough pings and reports fast links to a majority.
    pub(super) fn is_near_majority(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|peer| peer.is_near_majority && peer.round_trip_ms(SAMPLES).is_some())
    }

    /// Measures commit latency. Once per ping interval, also decides whether we seem distant, and pings the voters if
    /// needed.
    pub(super) fn supervise(&mut self, cx: &mut Context) {
        self.time_commit(cx);
        if cx.now < self.next_ping_ms {
            return;
        }
        self.next_ping_ms = cx.now + PING_EVERY_MS;
        self.peers.retain(|_, peer| cx.now - peer.answered_ms <= PING_EVERY_MS + 2 * cx.election_ms());

        // Use two limits (hysteresis), so that a link close to one limit does not move leadership back and forth.
        let limit_ms = if self.is_distant() { fast_ms(cx) } else { slow_ms(cx) };
        let suspects_own_links = cx.now < self.suspects_until_ms;
        let has_nearer_voter = cx.raft().membership().voters.iter().any(|voter| self.is_near_majority(*voter));
        // A voter that has just come back has few samples. A single fast sample is enough to keep us from becoming
        // distant, but a node that is already distant needs a full set to recover.
        let samples_min = if self.is_distant() { SAMPLES } else { 1 };
        let seems_distant = suspects_own_links && has_nearer_voter && !self.reaches_majority(cx, limit_ms, samples_min);
        self.distant_rounds = if seems_distant { self.distant_rounds + 1 } else { 0 };
        if seems_distant {
            self.suspects_until_ms = cx.now + PING_FOR_MS;
        }

        if suspects_own_links || cx.now < self.pings_for_peer_until_ms {
            let ping = Message::Ping { sent_ms: cx.now, wants_comparison: suspects_own_links };
            let own = cx.raft().id();
            for voter in cx.raft().membership().voters.clone().into_iter().filter(|voter| *voter != own) {
                cx.send(voter, &ping);
            }
        }
    }

    pub(super) fn ping_received(&mut self, cx: &mut Context, peer: NodeId, sent_ms: Uptime, wants_comparison: bool) {
        if wants_comparison {
            self.pings_for_peer_until_ms = cx.now + PING_FOR_MS;
        }
        let is_near_majority = self.reaches_majority(cx, fast_ms(cx), SAMPLES);
        cx.send(peer, &Message::Pong { sent_ms, is_near_majority });
    }

    pub(super) fn pong_received(&mut self, cx: &Context, peer: NodeId, sent_ms: Uptime, is_near_majority: bool) {
        // The ping may be from an earlier run of this process, with another clock.
        if sent_ms > cx.now {
            return;
        }
        let peer = self.peers.entry(peer).or_default();
        peer.samples_ms.push_front(cx.now - sent_ms);
        peer.samples_ms.truncate(SAMPLES);
        peer.answered_ms = cx.now;
        peer.is_near_majority = is_near_majority;
    }

    /// Times one commit at a time on a leader. After several slow commits in a row, we start to suspect our links.
    fn time_commit(&mut self, cx: &Context) {
        let (last, _) = cx.raft().log().last();
        let previous_last = std::mem::replace(&mut self.last, last);
        if !cx.leads() {
            self.timed_entry = None;
            self.slow_commits = 0;
            return;
        }
        let commit = cx.raft().commit();
        if let Some((_, since_ms)) = self.timed_entry.take_if(|(index, _)| *index <= commit) {
            self.slow_commits = if cx.now - since_ms > slow_ms(cx) { self.slow_commits + 1 } else { 0 };
            if self.slow_commits >= SLOW_COMMITS_MIN {
                self.suspects_until_ms = cx.now + PING_FOR_MS;
            }
        }
        // Only time a new entry. An older entry may commit right after its predecessor even if both were slow.
        if last > previous_last.max(commit) {
            self.timed_entry.get_or_insert((last, cx.now));
        }
    }

    /// Returns whether a majority of the voters, counting this node, is within a round trip of `limit_ms`.
    fn reaches_majority(&self, cx: &Context, limit_ms: Millis, samples_min: usize) -> bool {
        let round_trip_ms = |voter| self.peers.get(&voter)?.round_trip_ms(samples_min);
        let is_near = |voter| round_trip_ms(voter).is_some_and(|ms| ms <= limit_ms);
        cx.raft().membership().majority_of(|voter| voter == cx.raft().id() || is_near(voter))
    }
}

impl Peer {
    /// Returns the median round trip, or `None` if there are fewer than `samples_min` samples.
    fn round_trip_ms(&self, samples_min: usize) -> Option<Millis> {
        let mut sorted = Vec::from_iter(self.samples_ms.iter().copied());
        sorted.sort_unstable();
        (sorted.len() >= samples_min).then(|| sorted[sorted.len() / 2])
    }
}

fn election_min_ms(cx: &Context) -> Millis {
    u64::from(cx.settings.raft.election_ticks_min) * cx.settings.tick_ms
}

/// Returns the longest round trip that the timing settings are designed for.
fn fast_ms(cx: &Context) -> Millis {
    round_trip::expected_ms(election_min_ms(cx))
}

/// Returns the duration above which a round trip or a commit counts as slow.
fn slow_ms(cx: &Context) -> Millis {
    round_trip::too_far_ms(election_min_ms(cx))
}
