//! Paused queues, from which workers cannot claim jobs.
//!
//! A pause only affects claims. A paused queue still accepts submits, its due jobs become available, and its running
//! jobs finish as usual, so it is safe to pause first and investigate afterwards. The pause lasts until the queue is
//! resumed. A queue can be paused before it has had any jobs.
//!
//! Invariant: choosing jobs for a claim, checking whether there are any, and counting them must all skip the same
//! queues, as defined by [`Jobs::is_open`](crate::state::Jobs). If they disagreed, the leader would keep proposing a
//! long poll for a job that it can never get.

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

#[derive(Clone, Debug, Default)]
pub(crate) struct Paused {
    pub(crate) queues: Tracked<PausedTable>,
    /// For each paused queue, the number of jobs that could start if it were resumed.
    held: Map<Name, u64>,
    pub(crate) held_total: u64,
}

footprint!(Paused { queues, held }, fixed { held_total });

impl Paused {
    /// Records how many of a paused queue's jobs could start if the queue were resumed.
    pub(crate) fn set_held(&mut self, queue: &Name, jobs: u64) {
        let before = if jobs == 0 { self.held.remove(queue) } else { self.held.insert(queue.clone(), jobs) };
        self.held_total = self.held_total + jobs - before.unwrap_or(0);
    }

    pub(crate) fn has(&self, queue: &str) -> bool {
        self.queues.get(queue).is_some()
    }

    /// Pauses or resumes a queue. Returns whether anything changed.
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
