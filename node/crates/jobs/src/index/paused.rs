//! Paused queues: workers get none of their jobs.
//!
//! A pause affects claims and nothing else. Submits to a paused queue are accepted, its due jobs become available, and its
//! running jobs continue and are settled as usual: so it is safe to pause first and to look then. It lasts until the queue
//! is resumed; a queue that never had a job can be paused as well, before the first one arrives.
//!
//! Invariant: choosing jobs for a claim, asking whether there are any, and counting them all pass over the same queues, those that
//! [`Jobs::is_open`](crate::state::Jobs) leaves out. Would they disagree, a long poll would be proposed again and again for a job that it never gets.

use raftdeck_state_machine::{Map, Table, Tracked, digest, footprint};
use raftdeck_types::Name;

#[derive(Clone, Debug)]
pub(crate) struct PausedTable;

impl Table for PausedTable {
    const NAME: &'static str = "paused";
    type Key = Name;
    type Value = ();

    fn digest(queue: &Name, (): &()) -> u64 {
        digest(&("paused", queue))
    }
}

/// The queues that are paused.
#[derive(Clone, Debug, Default)]
pub(crate) struct Paused {
    pub(crate) queues: Tracked<PausedTable>,
    /// The jobs of each that could start if it were not paused.
    held: Map<Name, u64>,
    pub(crate) held_total: u64,
}

footprint!(Paused { queues, held }, fixed { held_total });

impl Paused {
    pub(crate) fn set_held(&mut self, queue: &Name, jobs: u64) {
        let before = if jobs == 0 { self.held.remove(queue) } else { self.held.insert(queue.clone(), jobs) };
        self.held_total = self.held_total + jobs - before.unwrap_or(0);
    }

    pub(crate) fn has(&self, queue: &str) -> bool {
        self.queues.get(queue).is_some()
    }

    /// Pauses or resumes a queue; false if nothing changed.
    pub(crate) fn set(&mut self, queue: &Name, paused: bool) -> bool {
        if paused == self.has(queue) {
            return false;
        }
        if paused {
            self.queues.insert(queue.clone(), ());
        } else {
            self.queues.remove(queue);
            self.set_held(queue, 0);
        }
        true
    }
}
