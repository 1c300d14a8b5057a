//! Tracks the links to peers: whether each is up, cut or down, and when we last heard from the peer.

use std::{
    collections::BTreeMap,
    sync::atomic::AtomicBool,
    sync::{Arc, Mutex},
    time::Duration,
};

use raftdeck_diagnosis::Kind;
use raftdeck_platform::{
    address_book::AddressBook,
    clock::wall_ms,
    faults::{Delivery, Faults},
    resources::free_space::FreeSpace,
    telemetry::{
        latency::{Histogram, Latency},
        observer::Observer,
    },
};
use raftdeck_raft::NodeId;
use raftdeck_replica::codec::summary;
use raftdeck_shared::{
    client::NotConnected,
    cluster::Timing,
    cluster_time,
    plain::plain,
    wire::{
        LinkState, MessageError, MessageRefused, PeerConnected, PeerDisconnected, Problem, ProblemCause, RaftMessage,
        SentMessage, observation::What,
    },
};
use raftdeck_types::{Millis, duration::millis, round_trip::too_far_ms};
use tokio::time::Instant;
use tracing::{info, warn};

use super::{
    cable::{Cable, Cables},
    round_trip::RoundTripTimer,
    tap::Tap,
};

/// How long a peer must be unreachable before we report it. Anything shorter may just be a restart.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);

/// How often to repeat the warning about an unreachable peer. `NEW_CAUSE_WARN_INTERVAL` applies if the cause has
/// changed.
const WARN_INTERVAL: Duration = Duration::from_secs(300);
const NEW_CAUSE_WARN_INTERVAL: Duration = Duration::from_secs(10);

/// For how long a refused hello counts. A peer that still runs sends the next one much sooner.
const REFUSAL_LASTS: Duration = Duration::from_secs(5);

/// A peer that we refuse because it cannot read the log format that every node must read.
#[derive(Debug)]
struct Refusal {
    last_at: Instant,
    warned_at: Instant,
    problem: Problem,
}

#[derive(Debug, Default)]
struct Link {
    up: bool,
    /// When connection attempts started failing.
    failing_since: Option<Instant>,
    warned: Option<(Instant, ProblemCause)>,
    problem: Option<Problem>,
    last_contact_at: Option<Instant>,
    timer: RoundTripTimer,
    round_trips: Latency,
    /// The number of failed connection attempts.
    failures: u64,
    refusal: Option<Refusal>,
}

impl Link {
    fn recent_refusal(&self) -> Option<&Refusal> {
        self.refusal.as_ref().filter(|refusal| refusal.last_at.elapsed() < REFUSAL_LASTS)
    }
}

#[derive(Debug)]
pub struct Links {
    pub(super) faults: Arc<Faults>,
    pub(super) observer: Arc<Observer>,
    pub(super) free_space: Arc<FreeSpace>,
    /// Whether our own certificate has expired. Peers cannot tell, because their connections outlast it.
    pub(crate) has_expired_certificate: AtomicBool,
    /// Reports a sample of the outgoing messages to observers.
    pub(crate) tap: Tap,
    cables: Cables,
    timing: Timing,
    started: Instant,
    links: Mutex<BTreeMap<NodeId, Link>>,
}

impl Links {
    #[must_use]
    pub fn new(faults: Arc<Faults>, observer: Arc<Observer>, free_space: Arc<FreeSpace>, timing: Timing) -> Links {
        Links {
            faults,
            observer,
            free_space,
            has_expired_certificate: false.into(),
            tap: Tap::new(),
            cables: Cables::default(),
            timing,
            started: cluster_time::now(),
            links: Mutex::default(),
        }
    }

    #[must_use]
    pub fn state(&self, peer: NodeId) -> LinkState {
        let is_up = self.links.lock().expect("no holder panics").get(&peer).is_some_and(|link| link.up);
        match (self.faults.is_cut(peer), is_up) {
            (true, _) => LinkState::Cut,
            (false, true) => LinkState::Up,
            (false, false) => LinkState::Down,
        }
    }

    pub(crate) fn since_last_contact(&self, peer: NodeId) -> Option<Duration> {
        let last_contact_at = self.links.lock().expect("no holder panics").get(&peer)?.last_contact_at?;
        Some(cluster_time::now() - last_contact_at)
    }

    /// Returns a histogram of the heartbeat round-trip times to `peer`.
    pub(crate) fn round_trips(&self, peer: NodeId) -> Histogram {
        self.links.lock().expect("no holder panics").entry(peer).or_default().round_trips.histogram()
    }

    pub(crate) fn recent_round_trips(&self, peer: NodeId) -> Option<raftdeck_shared::wire::Latency> {
        self.links.lock().expect("no holder panics").get(&peer)?.round_trips.statistics()
    }

    pub(crate) fn failures(&self, peer: NodeId) -> u64 {
        self.links.lock().expect("no holder panics").get(&peer).map_or(0, |link| link.failures)
    }

    /// Reports outgoing messages to observers, including whether each is delayed or lost.
    pub(super) fn report(&self, messages: &[RaftMessage], deliveries: impl IntoIterator<Item = Delivery>) {
        self.tap.report(messages.iter().zip(deliveries).filter_map(|(message, delivery)| {
            let fault_delay = match delivery {
                Delivery::Passes { delay, held_back, .. } => delay + held_back,
                Delivery::Lost => Duration::ZERO,
            };
            let now = self.observer.now();
            Some(SentMessage {
                at_ms: now.at_ms.0,
                logical: now.logical,
                delay_ms: u32::try_from(self.timing.message_delay_ms + millis(fault_delay)).unwrap_or(u32::MAX),
                lost: delivery == Delivery::Lost || self.faults.is_cut(NodeId(message.to)),
                ..summary::of_message(message)?
            })
        }));
    }

    /// In slow motion, returns a cable (a queue that delays every frame) for a new stream. Otherwise returns `None`.
    pub(super) fn open_cable(&self) -> Option<Arc<Cable>> {
        self.timing.is_slow_motion().then(|| self.cables.open(Duration::from_millis(self.timing.message_delay_ms)))
    }

    /// Drops a message in flight, and tells observers. Returns false if there is no such message.
    pub(crate) fn drop_message(&self, sent: &SentMessage) -> bool {
        let is_dropped = self.cables.remove(sent);
        if is_dropped {
            self.tap.report(std::iter::once(SentMessage { lost: true, ..*sent }));
        }
        is_dropped
    }

    /// Adds timestamps to outgoing heartbeats and their replies, to measure the round trip.
    pub(super) fn stamp(&self, peer: NodeId, messages: &mut [RaftMessage]) {
        let mut links = self.links.lock().expect("no holder panics");
        let link = links.entry(peer).or_default();
        let now_us = self.now_us();
        for body in messages.iter_mut().filter_map(|message| message.body.as_mut()) {
            link.timer.stamp(body, now_us);
        }
    }

    /// Records that we have heard from `peer`, and measures the round trip from any heartbeat replies.
    pub(super) fn record_contact(&self, peer: NodeId, messages: &[RaftMessage]) {
        let mut links = self.links.lock().expect("no holder panics");
        let link = links.entry(peer).or_default();
        link.last_contact_at = Some(cluster_time::now());
        let now_us = self.now_us();
        for body in messages.iter().filter_map(|message| message.body.as_ref()) {
            if let Some(round_trip) = link.timer.read(body, now_us) {
                link.round_trips.record([round_trip], None);
            }
        }
    }

    fn now_us(&self) -> u64 {
        u64::try_from((cluster_time::now() - self.started).as_micros()).unwrap_or(u64::MAX)
    }

    /// Returns the link's current problem, if any: the peer is too old or unreachable, or its round trip is too long.
    pub(crate) fn problem(&self, peer: NodeId) -> Option<Problem> {
        let links = self.links.lock().expect("no holder panics");
        let link = links.get(&peer)?;
        match link.recent_refusal() {
            Some(refusal) => Some(refusal.problem.clone()),
            None => link.problem.clone(),
        }
    }

    /// Records that we have refused a peer's hello because its release is too old. The peer tries several times a
    /// second, so we only warn now and then.
    pub(super) fn refuse_as_too_old(&self, peer: NodeId, why: &str) {
        let mut links = self.links.lock().expect("no holder panics");
        let link = links.entry(peer).or_default();
        let now = Instant::now();
        let since_ms = link.recent_refusal().map_or(wall_ms().0, |refusal| refusal.problem.since_ms);
        let warned_at = match &link.refusal {
            Some(refusal) if now - refusal.warned_at < WARN_INTERVAL => refusal.warned_at,
            _ => {
                warn!(peer = peer.0, "refused a peer: {why}");
                now
            }
        };
        let problem = Problem { since_ms, ..Kind::OlderRelease.problem(peer.0, why) };
        link.refusal = Some(Refusal { last_at: now, warned_at, problem });
    }

    /// Records that we have accepted a peer's hello.
    pub(super) fn accept(&self, peer: NodeId) {
        self.links.lock().expect("no holder panics").entry(peer).or_default().refusal = None;
    }

    /// Returns whether we have just refused the peer as too old. We send nothing to such a peer.
    pub(super) fn is_too_old(&self, peer: NodeId) -> bool {
        self.links.lock().expect("no holder panics").get(&peer).is_some_and(|link| link.recent_refusal().is_some())
    }

    /// Records a failed connection attempt, and reports a problem if the peer has been unreachable for a while.
    pub(super) fn failed(&self, peer: NodeId, book: &AddressBook, why: &NotConnected) {
        let mut links = self.links.lock().expect("no holder panics");
        let link = links.entry(peer).or_default();
        link.failures += 1;
        let failing_for = link.failing_since.get_or_insert_with(Instant::now).elapsed();
        let address = book.find(peer).unwrap_or_default();
        // Sanitise the text, since it may come from the peer.
        let detail = format!("{}: {}", address.peer, plain(&why.detail));
        let pause = |cause| if cause == why.cause { WARN_INTERVAL } else { NEW_CAUSE_WARN_INTERVAL };
        if failing_for < UNREACHABLE_AFTER {
            link.problem = None;
            return;
        }
        if link.warned.is_none_or(|(at, cause)| at.elapsed() >= pause(cause)) {
            link.warned = Some((Instant::now(), why.cause));
            warn!(
                peer = peer.0,
                "{} is unreachable for {} s, at {detail}; {}",
                address.name,
                failing_for.as_secs(),
                why.cause.remedy()
            );
        }
        let since_ms = link.problem.as_ref().map_or((wall_ms() - Millis::from(failing_for)).0, |known| known.since_ms);
        link.problem = Some(Problem { since_ms, ..Kind::Cause(why.cause).problem(peer.0, detail) });
    }

    /// Marks the link as up. Reports a problem if its round trip is too long for the election timeout.
    pub(super) fn connected(&self, peer: NodeId, round_trip: Option<Duration>) {
        let election_ms = Millis(self.timing.election_min_ms);
        let mut problem = None;
        if let Some(ms) = round_trip.map(Millis::from)
            && ms >= too_far_ms(election_ms)
        {
            let detail = format!("a round trip takes {ms} ms, and election_min_ms is {election_ms}");
            warn!(peer = peer.0, "{peer} is too far: {detail}; {}", ProblemCause::TooFar.remedy());
            problem =
                Some(Problem { since_ms: wall_ms().0, ..Kind::Cause(ProblemCause::TooFar).problem(peer.0, detail) });
        }
        let mut links = self.links.lock().expect("no holder panics");
        let link = links.entry(peer).or_default();
        link.failing_since = None;
        link.warned = None;
        link.problem = problem;
        drop(links);
        if self.set_up(peer, true) {
            info!(peer = peer.0, "connected to {peer}");
            self.observer.record(What::PeerConnected(PeerConnected { peer: peer.0 }));
        }
    }

    /// Records a disconnect. `error` is empty if we closed the link, because we are stopping or the peer was removed.
    pub(super) fn disconnected(&self, peer: NodeId, error: String) {
        if self.set_up(peer, false) {
            let why = if error.is_empty() { "this node has closed the link" } else { &error };
            info!(peer = peer.0, "disconnected from {peer}: {why}");
            self.observer.record(What::PeerDisconnected(PeerDisconnected { peer: peer.0, error }));
        }
    }

    /// Records that a peer sent an invalid message, which is treated as lost.
    pub(super) fn refused(&self, peer: NodeId, why: &str) {
        let (error, text) = (MessageError::Malformed.into(), why.to_owned());
        self.observer.record(What::MessageRefused(MessageRefused { peer: peer.0, error, number: 0, text }));
    }

    /// Marks the link as up or down, and returns whether that changed its state.
    fn set_up(&self, peer: NodeId, up: bool) -> bool {
        let mut links = self.links.lock().expect("no holder panics");
        std::mem::replace(&mut links.entry(peer).or_default().up, up) != up
    }
}
