//! The observations of this process, kept for readers.
//!
//! Observations get a sequence number without gaps and a hybrid time (Kulkarni et al. 2014): this node's clock, but never
//! behind a message it has received, so that an effect on one node is always after its cause on another. Only a peer
//! whose clock is far ahead is not followed. They stay in a ring of fixed size. A reader that falls behind loses what has left the ring, and learns how many. A slow reader never
//! slows the node.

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
use tokio::sync::watch;
use tracing::warn;

use super::counters::Counts;
use crate::clock::wall_ms;

/// The number of observations kept for readers that connect later or resume.
const RING_MAX: usize = 65_536;

/// Shortest time between two warnings in the node's own log, and between two with the same text.
const WARN_EVERY: Duration = Duration::from_secs(1);
const REPEAT_EVERY: Duration = Duration::from_secs(60);

/// A peer whose clock is further ahead is not followed: its times would stay with this node for as long as the clock was
/// wrong.
const AHEAD_MAX_MS: u64 = 60_000;

/// A moment of the hybrid clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    /// Unix milliseconds, never falling.
    pub at_ms: u64,
    /// The order of moments in the same millisecond.
    pub logical: u32,
}

/// The last observations, and the hybrid clock that numbers them.
#[derive(Debug, Default)]
struct Ring {
    clock: Moment,
    /// The number of the next observation; the first is 1.
    next_seq: u64,
    kept: VecDeque<(Moment, Kept)>,
}

/// An observation as it was made. Most are never read, so the wire message is built by the reader.
#[derive(Clone, Debug)]
enum Kept {
    /// By a replica whose core counts in ticks of this length.
    Replica(GroupId, Duration, Event),
    /// By another part of the process.
    Process(Box<What>),
}

impl Kept {
    /// Whether it is worth keeping for a day. Entries and jobs are too many, and so are the pre-votes of a node that is cut off.
    fn is_notable(&self) -> bool {
        match self {
            // The audit log has the requests of operators.
            Kept::Process(what) => !matches!(**what, What::Operator(_) | What::MessageRefused(_)),
            Kept::Replica(_, _, Event::Applied { .. }) => false,
            Kept::Replica(_, _, Event::Corrupt { .. } | Event::Repaired { .. }) => true,
            Kept::Replica(_, _, Event::Core(observed, _)) => match &observed.what {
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

/// Gets each notable observation, such as an election or a lost link, on the thread that made it.
pub trait Listener: std::fmt::Debug + Send + Sync {
    fn notable(&self, observation: wire::Observation);
}

impl Ring {
    fn now(&mut self, wall_ms: u64) -> Moment {
        self.clock = if wall_ms > self.clock.at_ms {
            Moment { at_ms: wall_ms, logical: 0 }
        } else {
            Moment { logical: self.clock.logical + 1, ..self.clock }
        };
        self.clock
    }
}

/// The observations of one run of this process.
#[derive(Debug)]
pub struct Observer {
    node: NodeId,
    boot_id: String,
    ring: Mutex<Ring>,
    newest: watch::Sender<u64>,
    /// The last warning in the node's own log.
    warned: Mutex<Option<(Instant, String)>>,
    listener: Option<Box<dyn Listener>>,
    pub counts: Counts,
}

/// Observations for a reader.
#[derive(Debug)]
pub struct Page {
    /// Observations that left the ring before this reader came to them.
    pub dropped: u64,
    pub observations: Vec<wire::Observation>,
}

impl Observer {
    /// For a process that starts now.
    #[must_use]
    pub fn new(node: NodeId) -> Observer {
        let ring = Ring { next_seq: 1, ..Ring::default() };
        let boot_id = uuid::Uuid::new_v4().simple().to_string();
        let (newest, warned, counts) = (watch::Sender::new(0), Mutex::default(), Counts::default());
        Observer { node, boot_id, ring: Mutex::new(ring), newest, warned, listener: None, counts }
    }

    #[must_use]
    pub fn with_listener(self, listener: impl Listener + 'static) -> Observer {
        Observer { listener: Some(Box::new(listener)), ..self }
    }

    /// Identifies this run of the process.
    #[must_use]
    pub fn boot_id(&self) -> &str {
        &self.boot_id
    }

    /// The sequence number of the newest observation; changes when there is a newer one.
    #[must_use]
    pub fn newest(&self) -> watch::Receiver<u64> {
        self.newest.subscribe()
    }

    /// The hybrid time, to be sent with a message.
    pub fn now(&self) -> Moment {
        self.ring.lock().expect("no holder panics").now(wall_ms())
    }

    /// A message of this hybrid time came: what is observed from now on comes after it.
    pub fn merge(&self, sent: Moment) {
        if sent.at_ms > wall_ms().saturating_add(AHEAD_MAX_MS) {
            return;
        }
        let mut ring = self.ring.lock().expect("no holder panics");
        ring.clock = ring.clock.max(sent);
    }

    /// Records an observation of this process.
    pub fn record(&self, what: What) {
        if let What::MessageRefused(_) = &what {
            self.warn(wire::Observation { what: Some(what.clone()), ..Default::default() });
        }
        self.keep(std::iter::once(Kept::Process(Box::new(what))));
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
            self.keep(events.into_iter().map(|event| Kept::Replica(group, tick, event)));
        }
    }

    /// Writes an observation that needs the operator to the node's own log, unless it would flood it.
    fn warn(&self, observation: wire::Observation) {
        let text = describe(&wire::Observation { node: self.node.0, ..observation }, &|node| node.to_string());
        let text = text.unwrap_or_default();
        let mut warned = self.warned.lock().expect("no holder panics");
        let pause = |last: &str| if last == text { REPEAT_EVERY } else { WARN_EVERY };
        if warned.as_ref().is_none_or(|(at, last)| at.elapsed() >= pause(last)) {
            warn!("{text}");
            *warned = Some((Instant::now(), text));
        }
    }

    fn keep(&self, observations: impl Iterator<Item = Kept>) {
        let wall_ms = wall_ms();
        let mut notable = Vec::new();
        let mut ring = self.ring.lock().expect("no holder panics");
        for observation in observations {
            let at = ring.now(wall_ms);
            if observation.is_notable() {
                notable.push(self.message(ring.next_seq, at, observation.clone()));
            }
            ring.next_seq += 1;
            if ring.kept.len() == RING_MAX {
                ring.kept.pop_front();
            }
            ring.kept.push_back((at, observation));
        }
        // Under the lock: or of two that record at once, the later might be published before the earlier.
        let newest = ring.next_seq - 1;
        self.newest.send_if_modified(|known| std::mem::replace(known, newest) != newest);
        drop(ring);
        if let Some(listener) = &self.listener {
            notable.into_iter().for_each(|observation| listener.notable(observation));
        }
    }

    /// From `seq` on, at most `max` of them.
    #[must_use]
    pub fn page(&self, seq: u64, max: usize) -> Page {
        let ring = self.ring.lock().expect("no holder panics");
        let oldest = ring.next_seq - ring.kept.len() as u64;
        let dropped = oldest.saturating_sub(seq);
        let skip = usize::try_from(seq.saturating_sub(oldest)).unwrap_or(usize::MAX);
        let kept: Vec<(Moment, Kept)> = ring.kept.iter().skip(skip).take(max).cloned().collect();
        drop(ring); // Building the messages takes time, and must not hold up the node.
        let message = |(seq, (at, kept))| self.message(seq, at, kept);
        Page { dropped, observations: (seq.max(oldest)..).zip(kept).map(message).collect() }
    }

    fn message(&self, seq: u64, at: Moment, kept: Kept) -> wire::Observation {
        let observation = match kept {
            Kept::Replica(group, tick, event) => to_wire(group, tick, event),
            Kept::Process(what) => wire::Observation { what: Some(*what), ..Default::default() },
        };
        let (boot_id, node) = (self.boot_id.clone(), self.node.0);
        wire::Observation { seq, boot_id, node, at_ms: at.at_ms, logical: at.logical, ..observation }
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
        let ahead = Moment { at_ms: wall_ms() + 60_000, logical: 7 };
        observer.merge(ahead);
        record(&observer, 3);
        let all = observer.page(1, 10).observations;
        let times: Vec<Moment> = all.iter().map(|o| Moment { at_ms: o.at_ms, logical: o.logical }).collect();
        assert!(times.is_sorted() && times[2] < ahead && times[3] > ahead, "{times:?}");
    }

    #[test]
    fn a_peer_whose_clock_is_wrong_does_not_change_the_times_of_this_node() {
        let observer = Observer::new(NodeId(1));
        observer.merge(Moment { at_ms: u64::MAX, logical: 0 });
        observer.merge(Moment { at_ms: wall_ms() + 2 * AHEAD_MAX_MS, logical: 0 });
        assert!(observer.now().at_ms <= wall_ms());
    }
}
