//! Stores this process's observations (events such as elections and commits) for readers such as the console.
//!
//! Each observation gets a gapless sequence number and a hybrid logical timestamp (Kulkarni et al. 2014). The timestamp
//! follows our clock but never falls behind a received message, so an effect on one node always sorts after its cause
//! on another. The exception is a peer whose clock is far ahead, which we ignore.
//!
//! Observations are kept in a fixed-size ring buffer, so a slow reader never slows down the node. A reader that falls
//! behind loses the overwritten observations, and is told how many.

use std::{
    collections::VecDeque,
    sync::Mutex,
    time::{Duration, Instant},
};

use raftdeck_raft::{Cause, GroupId, NodeId, Observation, Observed, RoleKind};
use raftdeck_replica::{codec::observation::to_wire, group::Event};
use raftdeck_shared::{
    describe::describe,
    wire::{self, observation::What},
};
use raftdeck_types::{Millis, WallTime};
use tokio::sync::watch;
use tracing::warn;

use super::counters::Counts;
use crate::clock::wall_ms;

/// The number of observations kept for readers that connect later or resume.
const RING_MAX: usize = 65_536;

/// Minimum interval between warnings in the process log. `REPEAT_EVERY` applies to identical warnings.
const WARN_EVERY: Duration = Duration::from_secs(1);
const REPEAT_EVERY: Duration = Duration::from_secs(60);

/// We ignore timestamps further ahead than this. Adopting one would skew our own until our clock caught up with it.
const AHEAD_MAX_MS: Millis = Millis(60_000);

/// A hybrid logical timestamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    /// Unix milliseconds. Never decreases.
    pub at_ms: WallTime,
    /// Orders timestamps within the same millisecond.
    pub logical: u32,
}

/// The most recent observations, and the hybrid clock that timestamps them.
#[derive(Debug, Default)]
struct Ring {
    clock: Moment,
    /// The sequence number of the next observation, starting at 1.
    next_seq: u64,
    entries: VecDeque<(Moment, RawObservation)>,
}

/// A raw observation. Most are never read, so we only build the wire message on demand.
#[derive(Clone, Debug)]
enum RawObservation {
    /// An event from a group's replica, along with the duration of that replica's Raft ticks.
    Replica(GroupId, Duration, Event),
    /// An event from another part of the process.
    Process(Box<What>),
}

impl RawObservation {
    /// Returns whether this belongs in the journal. Log entries, job events and pre-votes are too frequent for it.
    fn is_notable(&self) -> bool {
        match self {
            // Operator requests are already in the audit log, and attempts in the history of their job.
            RawObservation::Process(what) => {
                !matches!(**what, What::Operator(_) | What::MessageRefused(_) | What::AttemptStopped(_))
            }
            RawObservation::Replica(_, _, Event::Applied { .. }) => false,
            RawObservation::Replica(_, _, Event::Corrupt { .. } | Event::Repaired { .. }) => true,
            RawObservation::Replica(_, _, Event::Core(observed, _)) => match &observed.what {
                Observation::Became { role: RoleKind::PreCandidate, .. }
                | Observation::Became { cause: Cause::CampaignLost, .. } => false,
                Observation::VoteCast { pre, .. } => !pre,
                Observation::Became { .. }
                | Observation::LeaderFound { .. }
                | Observation::Truncated { .. }
                | Observation::StateDiffers { .. }
                | Observation::MembershipChanged { .. }
                | Observation::TransferStarted { .. }
                | Observation::TransferEnded { .. }
                | Observation::SnapshotInstalled { .. }
                | Observation::Damaged { .. }
                | Observation::Resynced { .. } => true,
                _ => false,
            },
        }
    }
}

/// Receives each notable observation, such as an election or a lost link, on the thread that recorded it.
pub trait Listener: std::fmt::Debug + Send + Sync {
    fn notable(&self, observation: wire::Observation);
}

impl Ring {
    /// Advances the hybrid clock and returns it. If the wall clock is not ahead of it, only the logical counter
    /// advances.
    fn now(&mut self, wall_ms: WallTime) -> Moment {
        self.clock = if wall_ms > self.clock.at_ms {
            Moment { at_ms: wall_ms, logical: 0 }
        } else {
            Moment { logical: self.clock.logical + 1, ..self.clock }
        };
        self.clock
    }
}

/// The observations from one run of this process.
#[derive(Debug)]
pub struct Observer {
    node: NodeId,
    boot_id: String,
    ring: Mutex<Ring>,
    newest: watch::Sender<u64>,
    /// The time and text of the last warning that we logged.
    last_warning: Mutex<Option<(Instant, String)>>,
    listener: Option<Box<dyn Listener>>,
    pub counts: Counts,
}

/// A batch of observations for a reader.
#[derive(Debug)]
pub struct Page {
    /// The number of observations that were overwritten before this reader got to them.
    pub dropped: u64,
    pub observations: Vec<wire::Observation>,
}

impl Observer {
    /// Creates an empty observer with a new boot ID.
    #[must_use]
    pub fn new(node: NodeId) -> Observer {
        let ring = Ring { next_seq: 1, ..Ring::default() };
        let boot_id = uuid::Uuid::new_v4().simple().to_string();
        let newest = watch::Sender::new(0);
        let last_warning = Mutex::default();
        let counts = Counts::default();
        Observer { node, boot_id, ring: Mutex::new(ring), newest, last_warning, listener: None, counts }
    }

    #[must_use]
    pub fn with_listener(self, listener: impl Listener + 'static) -> Observer {
        Observer { listener: Some(Box::new(listener)), ..self }
    }

    /// Returns the ID of this run of the process.
    #[must_use]
    pub fn boot_id(&self) -> &str {
        &self.boot_id
    }

    /// Returns a receiver for the sequence number of the newest observation.
    #[must_use]
    pub fn newest(&self) -> watch::Receiver<u64> {
        self.newest.subscribe()
    }

    /// Returns the current hybrid timestamp, for sending with a message.
    pub fn now(&self) -> Moment {
        self.ring.lock().expect("no holder panics").now(wall_ms())
    }

    /// Advances the clock to a received message's timestamp, so that later observations sort after the message.
    pub fn merge(&self, sent: Moment) {
        if sent.at_ms > wall_ms() + AHEAD_MAX_MS {
            return;
        }
        let mut ring = self.ring.lock().expect("no holder panics");
        ring.clock = ring.clock.max(sent);
    }

    /// Records an observation about the process as a whole.
    pub fn record(&self, what: What) {
        if let What::MessageRefused(_) = &what {
            self.warn(wire::Observation { what: Some(what.clone()), ..Default::default() });
        }
        self.append(std::iter::once(RawObservation::Process(Box::new(what))));
    }

    /// Records the events of a replica.
    pub fn record_events(&self, group: GroupId, tick: Duration, events: Vec<Event>) {
        for event in &events {
            self.counts.observed(event);
            let Event::Core(Observed { what, .. }, _) = event else { continue };
            let needs_operator = matches!(
                what,
                Observation::MessageRefused { .. }
                    | Observation::FounderMissing { .. }
                    | Observation::StateDiffers { .. }
            );
            if needs_operator {
                self.warn(to_wire(group, tick, event.clone()));
            }
        }
        if !events.is_empty() {
            self.append(events.into_iter().map(|event| RawObservation::Replica(group, tick, event)));
        }
    }

    /// Logs a warning for an observation that needs an operator's attention, subject to a rate limit.
    fn warn(&self, observation: wire::Observation) {
        let text = describe(&wire::Observation { node: self.node.0, ..observation }, &|node| node.to_string());
        let text = text.unwrap_or_default();
        let mut last_warning = self.last_warning.lock().expect("no holder panics");
        let pause = |last: &str| if last == text { REPEAT_EVERY } else { WARN_EVERY };
        if last_warning.as_ref().is_none_or(|(at, last)| at.elapsed() >= pause(last)) {
            warn!("{text}");
            *last_warning = Some((Instant::now(), text));
        }
    }

    /// Timestamps observations and adds them to the ring buffer. Then notifies the readers and the listener.
    fn append(&self, observations: impl Iterator<Item = RawObservation>) {
        let wall_ms = wall_ms();
        let mut notable = Vec::new();
        let mut ring = self.ring.lock().expect("no holder panics");
        for observation in observations {
            let at = ring.now(wall_ms);
            if observation.is_notable() {
                notable.push(self.message(ring.next_seq, at, observation.clone()));
            }
            ring.next_seq += 1;
            if ring.entries.len() == RING_MAX {
                ring.entries.pop_front();
            }
            ring.entries.push_back((at, observation));
        }
        // Publish while holding the lock, or two concurrent callers could publish out of order.
        let newest = ring.next_seq - 1;
        self.newest.send_if_modified(|known| std::mem::replace(known, newest) != newest);
        drop(ring);
        if let Some(listener) = &self.listener {
            notable.into_iter().for_each(|observation| listener.notable(observation));
        }
    }

    /// Returns up to `max` observations, starting at `seq`.
    #[must_use]
    pub fn page(&self, seq: u64, max: usize) -> Page {
        let ring = self.ring.lock().expect("no holder panics");
        let oldest = ring.next_seq - ring.entries.len() as u64;
        let dropped = oldest.saturating_sub(seq);
        let skip = usize::try_from(seq.saturating_sub(oldest)).unwrap_or(usize::MAX);
        let entries: Vec<(Moment, RawObservation)> = ring.entries.iter().skip(skip).take(max).cloned().collect();
        drop(ring); // Building the messages is slow, so release the lock first.
        let message = |(seq, (at, raw))| self.message(seq, at, raw);
        Page { dropped, observations: (seq.max(oldest)..).zip(entries).map(message).collect() }
    }

    fn message(&self, seq: u64, at: Moment, raw: RawObservation) -> wire::Observation {
        let observation = match raw {
            RawObservation::Replica(group, tick, event) => to_wire(group, tick, event),
            RawObservation::Process(what) => wire::Observation { what: Some(*what), ..Default::default() },
        };
        let boot_id = self.boot_id.clone();
        let node = self.node.0;
        wire::Observation { seq, boot_id, node, at_ms: at.at_ms.0, logical: at.logical, ..observation }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(observer: &Observer, count: usize) {
        (0..count).for_each(|_| observer.record(What::NodeStarted(wire::NodeStarted {})));
    }

    #[test]
    fn a_slow_reader_gets_the_number_of_dropped_observations() {
        let observer = Observer::new(NodeId(1));
        record(&observer, RING_MAX + 10);
        let page = observer.page(1, 5);
        assert_eq!(page.dropped, 10);
        assert_eq!(page.observations.iter().map(|o| o.seq).collect::<Vec<_>>(), [11, 12, 13, 14, 15]);
        let page = observer.page(RING_MAX as u64 + 10, 5);
        assert_eq!((page.dropped, page.observations.len()), (0, 1));
        assert_eq!(observer.page(RING_MAX as u64 + 11, 5).observations.len(), 0);
    }

    #[test]
    fn hybrid_time_never_falls_and_never_precedes_a_cause() {
        let observer = Observer::new(NodeId(1));
        record(&observer, 3);
        let ahead = Moment { at_ms: wall_ms() + Millis(60_000), logical: 7 };
        observer.merge(ahead);
        record(&observer, 3);
        let all = observer.page(1, 10).observations;
        let times: Vec<Moment> = all.iter().map(|o| Moment { at_ms: WallTime(o.at_ms), logical: o.logical }).collect();
        assert!(times.is_sorted() && times[2] < ahead && times[3] > ahead, "{times:?}");
    }

    #[test]
    fn a_peer_whose_clock_is_wrong_does_not_change_the_times_of_this_node() {
        let observer = Observer::new(NodeId(1));
        observer.merge(Moment { at_ms: WallTime::MAX, logical: 0 });
        observer.merge(Moment { at_ms: wall_ms() + 2 * AHEAD_MAX_MS, logical: 0 });
        assert!(observer.now().at_ms <= wall_ms());
    }
}
