//! A listener's connection slots. They decide which connections are served, and which to evict for a new one.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard},
};

use tokio::{sync::watch, time::Instant};

use crate::access::LongPollLimits;

#[derive(Debug)]
struct Connection {
    address: IpAddr,
    calls: usize,
    idle_since: Instant,
    is_evicted: watch::Sender<bool>,
}

#[derive(Debug, Default)]
struct Connections {
    last: u64,
    by_id: BTreeMap<u64, Connection>,
    /// The number of connections with calls in flight.
    busy: usize,
}

impl Connections {
    /// Returns the connections that have not been evicted.
    fn active(&self) -> impl Iterator<Item = &Connection> {
        self.by_id.values().filter(|connection| !*connection.is_evicted.borrow())
    }

    /// Evicts the longest-idle connection that matches `is_candidate`. Returns false if no such connection is idle.
    fn evict_idle(&self, is_candidate: impl Fn(&Connection) -> bool) -> bool {
        let idle = self.active().filter(|connection| connection.calls == 0 && is_candidate(connection));
        let Some(longest) = idle.min_by_key(|connection| connection.idle_since) else { return false };
        longest.is_evicted.send_replace(true);
        true
    }
}

#[derive(Debug)]
pub(super) struct Slots {
    connections: Mutex<Connections>,
    /// Maximum number of connections with calls in flight. Reserved calls are exempt.
    limit: usize,
    /// Additional slots for reserved calls.
    reserved: usize,
}

impl Slots {
    pub(super) fn new(limit: usize, reserved: usize) -> Slots {
        Slots { connections: Mutex::default(), limit, reserved }
    }

    /// Returns the maximum number of slots for a single remote address.
    fn address_limit(&self) -> usize {
        self.limit.div_ceil(4)
    }

    pub(super) fn long_poll_limits(&self) -> LongPollLimits {
        LongPollLimits::new(self.limit, self.address_limit())
    }

    /// Takes a slot for a connection from `address`, evicting an idle one if needed. Returns `None` if none is idle.
    pub(super) fn take(self: &Arc<Slots>, address: IpAddr) -> Option<Slot> {
        let mut connections = self.lock();
        let has_same_address = |connection: &Connection| connection.address == address;
        let from_address = connections.active().filter(|connection| has_same_address(connection)).count();
        // A remote address that has reached its limit can only evict one of its own connections.
        let has_slot = if !address.is_loopback() && from_address >= self.address_limit() {
            connections.evict_idle(has_same_address)
        } else {
            connections.active().count() < self.limit + self.reserved || connections.evict_idle(|_| true)
        };
        if !has_slot {
            return None;
        }
        connections.last += 1;
        let id = connections.last;
        let (sender, is_evicted) = watch::channel(false);
        connections.by_id.insert(id, Connection { address, calls: 0, idle_since: Instant::now(), is_evicted: sender });
        Some(Slot { slots: Arc::clone(self), id, is_evicted })
    }

    fn lock(&self) -> MutexGuard<'_, Connections> {
        self.connections.lock().expect("no holder panics")
    }
}

/// A connection's slot, which is freed on drop.
#[derive(Debug)]
pub(super) struct Slot {
    slots: Arc<Slots>,
    id: u64,
    is_evicted: watch::Receiver<bool>,
}

impl Slot {
    pub(super) async fn evicted(&self) {
        let _ = self.is_evicted.clone().wait_for(|evicted| *evicted).await; // The sender lives as long as this slot.
    }

    pub(super) fn has_calls(&self) -> bool {
        self.slots.lock().by_id[&self.id].calls > 0
    }

    /// Registers a call on this connection.
    ///
    /// # Errors
    /// If too many connections are busy and the call is not reserved, returns the number of busy connections.
    pub(super) fn begin_call(self: &Arc<Slot>, is_reserved: bool) -> Result<CountedCall, usize> {
        let mut connections = self.slots.lock();
        let Connections { by_id, busy, .. } = &mut *connections;
        let connection = by_id.get_mut(&self.id).expect("it stays until this is dropped");
        if connection.calls == 0 {
            if *busy >= self.slots.limit && !is_reserved {
                return Err(*busy);
            }
            *busy += 1;
        }
        connection.calls += 1;
        Ok(CountedCall(Arc::clone(self)))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.slots.lock().by_id.remove(&self.id);
    }
}

/// A call in flight. Dropping it ends the call.
#[derive(Debug)]
pub(super) struct CountedCall(Arc<Slot>);

impl Drop for CountedCall {
    fn drop(&mut self) {
        let mut connections = self.0.slots.lock();
        let Connections { by_id, busy, .. } = &mut *connections;
        let connection = by_id.get_mut(&self.0.id).expect("it stays as long as the slot");
        connection.calls -= 1;
        connection.idle_since = Instant::now();
        if connection.calls == 0 {
            *busy -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(last: u8) -> IpAddr {
        [10, 0, 0, last].into()
    }

    fn is_evicted(slot: &Slot) -> bool {
        *slot.is_evicted.borrow()
    }

    #[tokio::test(start_paused = true)]
    async fn the_connection_that_is_idle_for_longest_makes_room() {
        let slots = Arc::new(Slots::new(2, 1));
        let mut taken = Vec::new();
        for _ in 0..3 {
            taken.push(Arc::new(slots.take([127, 0, 0, 1].into()).unwrap()));
            tokio::time::advance(std::time::Duration::from_secs(1)).await;
        }
        let call = taken[0].begin_call(false).unwrap();
        let fourth = slots.take([127, 0, 0, 1].into()).unwrap();
        assert_eq!(taken.iter().map(|slot| is_evicted(slot)).collect::<Vec<_>>(), [false, true, false]);
        drop(call);
        drop(fourth);
        let _fifth = slots.take([127, 0, 0, 1].into()).unwrap();
        assert!(!is_evicted(&taken[0]), "the fourth has left its place");
    }

    #[test]
    fn the_last_places_are_reserved() {
        let slots = Arc::new(Slots::new(2, 1));
        let taken: Vec<_> = (1..=3).map(|last| Arc::new(slots.take(address(last)).unwrap())).collect();
        let calls: Vec<_> = taken[..2].iter().map(|slot| slot.begin_call(false).unwrap()).collect();
        assert_eq!(taken[2].begin_call(false).unwrap_err(), 2);
        let reserved = taken[2].begin_call(true).unwrap();
        assert!(slots.take(address(4)).is_none(), "all places have calls");
        drop(calls);
        drop(reserved);
        taken[2].begin_call(false).unwrap();
    }

    #[test]
    fn one_address_has_at_most_a_quarter_of_the_places() {
        let slots = Arc::new(Slots::new(8, 0));
        let taken: Vec<_> = (0..3).map(|_| slots.take(address(1)).unwrap()).collect();
        assert_eq!(taken.iter().map(is_evicted).collect::<Vec<_>>(), [true, false, false]);
        let calls: Vec<_> = taken.into_iter().map(|slot| Arc::new(slot).begin_call(false)).collect();
        assert!(slots.take(address(1)).is_none());
        assert!(slots.take(address(2)).is_some());
        drop(calls);
    }
}
