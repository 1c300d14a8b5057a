//! Applies active faults to messages, log writes, the replica and the clock, and counts their effects.
//!
//! If faults are not enabled, these functions return immediately.

use std::time::Duration;

use raftdeck_raft::NodeId;
use raftdeck_replica::storage::StorageError;
use raftdeck_shared::{
    cluster_time, faults,
    wire::ElectionTimeoutFault,
    wire::{FaultEffect, FaultEnd, fault_spec::Fault},
};
use raftdeck_types::LogTime;
use tokio::{sync::watch, time::Instant};

use super::{Active, Delivery, Faults, Party};

/// A failed write kills the process, so we delay it this long to let the reply to the fault injection go out first.
const REPLY_DELAY: Duration = Duration::from_millis(100);

/// The direction of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Out,
    In,
}

/// Returns whether a fault drops all messages to or from a peer.
fn cuts(fault: &Fault, direction: Direction, peer: NodeId) -> bool {
    let is_cut = match fault {
        Fault::Cut(_) => true,
        Fault::OneWayCut(_) => direction == Direction::Out,
        _ => false,
    };
    is_cut && faults::peer(fault) == Some(peer.0)
}

impl Active {
    /// Draws the fates of messages to `peer`. Returns `None` unless this is a fault on the link to that peer.
    fn deliveries(&mut self, peer: NodeId, messages: usize) -> Option<Vec<Delivery>> {
        let Fault::Link(link) = self.fault else { return None };
        if link.peer != peer.0 {
            return None;
        }
        if self.is_flapped_down(cluster_time::now()) {
            return Some(vec![Delivery::Lost; messages]);
        }
        Some((0..messages).map(|_| self.random.delivery(&link)).collect())
    }
}

impl Faults {
    /// Returns a receiver that is notified whenever a fault starts or ends.
    pub fn changed(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Returns whether the link to a peer is currently cut.
    #[must_use]
    pub fn is_cut(&self, peer: NodeId) -> bool {
        let now = cluster_time::now();
        let is_down = |active: &Active| faults::peer(&active.fault) == Some(peer.0) && active.is_flapped_down(now);
        let cuts = |active: &Active| cuts(&active.fault, Direction::Out, peer) || is_down(active);
        self.enabled && self.state().active.values().any(cuts)
    }

    /// Returns whether a freeze or a cut holds the traffic to or from `party`.
    #[must_use]
    pub fn holds(&self, direction: Direction, party: Party) -> bool {
        let holds = |fault: &Fault| match party {
            Party::Console => false,
            Party::Client => matches!(fault, Fault::Pause(_)),
            Party::Node(peer) => matches!(fault, Fault::Pause(_)) || cuts(fault, direction, peer),
        };
        self.enabled && self.state().active.values().any(|active| holds(&active.fault))
    }

    /// Waits until no fault holds the traffic to or from `party`.
    pub async fn until_open(&self, direction: Direction, party: Party) {
        let mut changed = self.changed();
        while self.holds(direction, party) {
            let _ = changed.changed().await; // We own the sender.
        }
    }

    /// Returns the fate of one packet of a connection to `peer`, or `None` if the link has no fault. The fault's effect
    /// counts only Raft's messages.
    pub(super) fn delivery_of_packet(&self, peer: NodeId) -> Option<Delivery> {
        self.find_active(|_, active| active.deliveries(peer, 1)?.pop())
    }

    /// Returns whether a cut drops these messages, and if so counts them as dropped.
    pub fn drops(&self, direction: Direction, peer: NodeId, messages: usize) -> bool {
        let cut = self.find_active(|_, active| {
            if !cuts(&active.fault, direction, peer) {
                return None;
            }
            active.measured.dropped += messages as u64;
            Some(())
        });
        cut.is_some()
    }

    /// Returns the ID of the link fault for `peer`, and the *fate* of each message: whether it is lost, delayed or
    /// duplicated. Returns `None` if there is no such fault.
    pub fn deliveries(&self, peer: NodeId, messages: usize) -> Option<(u64, Vec<Delivery>)> {
        self.find_active(|id, active| {
            let deliveries = active.deliveries(peer, messages)?;
            active.measured.messages += messages as u64;
            for delivery in &deliveries {
                match delivery {
                    Delivery::Lost => active.measured.dropped += 1,
                    Delivery::Passes { delay: _, held_back, doubled } => {
                        active.measured.duplicated += u64::from(*doubled);
                        active.measured.reordered += u64::from(!held_back.is_zero());
                    }
                }
            }
            Some((id, deliveries))
        })
    }

    /// Returns whether the link to a peer has a fault other than a cut.
    pub fn has_link_fault(&self, peer: NodeId) -> bool {
        let is_on_link = |active: &mut Active| matches!(active.fault, Fault::Link(link) if link.peer == peer.0);
        self.find_active(|_, active| is_on_link(active).then_some(())).is_some()
    }

    /// Updates the measured effect of the fault `id`. This is for effects that only become known later, possibly after
    /// the fault has ended.
    pub fn count(&self, id: u64, count: impl FnOnce(&mut FaultEffect)) {
        let mut state = self.state();
        if let Some(active) = state.active.get_mut(&id) {
            count(&mut active.measured);
        } else if let Some(ended) = state.ended.iter_mut().find(|ended| ended.id == id) {
            count(ended.effect.get_or_insert_default());
        }
    }

    /// Returns whether a fault has paused the replica. The first call starts measuring the stall.
    pub fn is_replica_paused(&self) -> bool {
        let now = cluster_time::now();
        let paused = self.find_active(|_, active| {
            let Fault::Pause(_) = active.fault else { return None };
            active.begin_stall(now);
            Some(())
        });
        paused.is_some()
    }

    /// Applies disk faults before a log write, by delaying or failing it.
    ///
    /// # Errors
    /// Returns the error that a full or broken disk would.
    pub async fn before_log_write(&self) -> Result<(), StorageError> {
        let began = cluster_time::now();
        let mut changed = self.changed();
        while let Some(until) = self.write_stalled_until(began) {
            tokio::select! {
                () = cluster_time::sleep_until(until) => {}
                _ = changed.changed() => {}
            }
        }
        let refusal = self.find_active(|id, active| match active.fault {
            Fault::DiskFull(_) => Some((active.since, StorageError::as_if_full(id))),
            Fault::FailedFsync(_) => Some((active.since, StorageError::as_if_unsynced(id))),
            _ => None,
        });
        let Some((injected, error)) = refusal else { return Ok(()) };
        cluster_time::sleep_until(injected + REPLY_DELAY).await;
        Err(error)
    }

    /// Returns the time until which a write must be delayed, if at all.
    fn write_stalled_until(&self, began: Instant) -> Option<Instant> {
        let now = cluster_time::now();
        self.find_active(|_, active| {
            let Fault::DiskStall(stall) = active.fault else { return None };
            let until = began + Duration::from_millis(stall.write_ms.into());
            if now < until {
                active.begin_stall(now);
                return Some(until);
            }
            active.end_stall(now);
            None
        })
    }

    /// Returns the wall-clock time to compare with peers' clocks, offset by any clock fault.
    pub fn clock(&self, unix_ms: LogTime) -> LogTime {
        let skewed = self.find_active(|_, active| {
            let Fault::Clock(clock) = active.fault else { return None };
            active.measured.readings += 1;
            Some(LogTime(unix_ms.0.saturating_add_signed(clock.offset_ms)))
        });
        skewed.unwrap_or(unix_ms)
    }

    /// Returns the fault that forces the election timeout to expire now, if there is one, and ends it.
    pub fn take_election_timeout(&self) -> Option<ElectionTimeoutFault> {
        let as_timeout =
            |active: &Active| if let Fault::ElectionTimeout(timeout) = active.fault { Some(timeout) } else { None };
        let timeout = self.find_active(|_, active| as_timeout(active))?;
        let ended = self.end(FaultEnd::Expired, |_, active| as_timeout(active).is_some());
        (!ended.is_empty()).then_some(timeout)
    }

    /// Returns whether the disk should be reported as full.
    pub(crate) fn hides_free_space(&self) -> bool {
        let hidden = self.find_active(|_, active| {
            let Fault::LowDisk(_) = active.fault else { return None };
            active.measured.readings += 1;
            Some(())
        });
        hidden.is_some()
    }

    /// Calls `inspect` on each active fault, and returns the first `Some`.
    fn find_active<T>(&self, mut inspect: impl FnMut(u64, &mut Active) -> Option<T>) -> Option<T> {
        if !self.enabled {
            return None;
        }
        self.state().active.iter_mut().find_map(|(id, active)| inspect(*id, active))
    }
}
