//! Limits the number of observers on a node, and shares the slots fairly.
//!
//! A single client may use all slots while nobody else needs one. When they run out, a new observer evicts an observer
//! of the host that holds the most slots. If no host holds too many, it evicts an observer of the connection on its own
//! host that holds the most.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard},
};

use tokio::sync::oneshot;

pub(super) const OBSERVERS_MAX: usize = 256;

/// An observer's connection, identified by its remote address.
type Client = Option<SocketAddr>;

#[derive(Clone, Debug, Default)]
pub(super) struct Slots(Arc<Mutex<Occupied>>);

#[derive(Debug, Default)]
struct Occupied {
    last_number: u64,
    /// The occupied slots, oldest first. Dropping a sender tells its observer that it was evicted.
    slots: BTreeMap<u64, (Client, oneshot::Sender<()>)>,
}

/// An observer's slot, which is freed on drop.
#[derive(Debug)]
pub(super) struct Slot {
    slots: Slots,
    number: u64,
    evicted: oneshot::Receiver<()>,
}

impl Slots {
    fn lock(&self) -> MutexGuard<'_, Occupied> {
        self.0.lock().expect("no holder panics")
    }

    pub(super) fn count(&self) -> usize {
        self.lock().slots.len()
    }

    /// Takes a slot. Returns `None` if all slots are taken and this client already has its fair share.
    pub(super) fn take(&self, client: Client) -> Option<Slot> {
        let mut occupied = self.lock();
        if occupied.slots.len() >= OBSERVERS_MAX {
            let host = |client: Client| client.map(|address| address.ip());
            let all = || occupied.slots.iter().map(|(number, (client, _))| (*number, *client));
            let same_host = all().filter(|(_, other)| host(*other) == host(client));
            let victim = pick_victim(all().map(|(number, other)| (number, host(other))), &host(client))
                .or_else(|| pick_victim(same_host, &client))?;
            occupied.slots.remove(&victim);
        }
        let (sender, evicted) = oneshot::channel();
        occupied.last_number += 1;
        let number = occupied.last_number;
        occupied.slots.insert(number, (client, sender));
        Some(Slot { slots: self.clone(), number, evicted })
    }
}

/// Picks a slot to evict: the newest slot of the largest holder, provided that it has at least two more than
/// `newcomer`.
fn pick_victim<H: Ord>(slots: impl Iterator<Item = (u64, H)>, newcomer: &H) -> Option<u64> {
    // For each holder: its number of slots, and its newest slot.
    let mut held: BTreeMap<H, (usize, u64)> = BTreeMap::new();
    for (number, holder) in slots {
        let (count, newest) = held.entry(holder).or_default();
        *count += 1;
        *newest = number;
    }
    let own = held.get(newcomer).map_or(0, |(count, _)| *count);
    held.into_values().max().filter(|(maximum, _)| *maximum > own + 1).map(|(_, newest)| newest)
}

impl Slot {
    pub(super) async fn evicted(&mut self) {
        let _ = (&mut self.evicted).await; // Completes when the sender is dropped.
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.slots.lock().slots.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_with_many_connections_shares_with_another() {
        let slots = Slots::default();
        let from = |host: u8, port| slots.take(Some(SocketAddr::from(([192, 0, 2, host], port))));
        let first: Vec<_> = (0..1000).map_while(|port| from(1, port)).collect();
        let second: Vec<_> = (0..1000).map_while(|_| from(2, 1)).collect();
        assert_eq!((first.len(), second.len(), slots.count()), (256, 128, 256));
        assert!(from(1, 2000).is_none());
        assert!(from(2, 2).is_some(), "another connection of the second host");
    }
}
