//! Remembers where round-robin claims left off. A *rotation* is a cycle through the queues, and we store the queue that
//! it served last. Claims with the same queues, handlers and labels share a rotation, even if they come from different
//! workers.

use raftdeck_state_machine::{Table, Tracked, footprint};
use raftdeck_types::Name;

use crate::limits::WORKERS_MAX;

#[derive(Clone, Debug)]
pub(crate) struct RotationTable;

impl Table for RotationTable {
    const NAME: &'static str = "rotations";
    /// A digest of the queues, handlers and labels.
    type Key = u64;
    type Value = Name;
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Rotations {
    pub(crate) table: Tracked<RotationTable>,
}

footprint!(Rotations { table });

impl Rotations {
    /// Returns the queue that a rotation served last, or the empty name if the rotation is new.
    pub(crate) fn last(&self, rotation: u64) -> Name {
        self.table.get(&rotation).cloned().unwrap_or_default()
    }

    /// Records that a rotation has taken a job from `queue`.
    pub(crate) fn served(&mut self, rotation: u64, queue: &Name) {
        self.table.insert(rotation, queue.clone());
        // If the table is full, evict the next digest, which is effectively random. That rotation just starts over.
        let next_key = || self.table.after(&rotation).chain(self.table.iter()).next().map(|(next, _)| *next);
        if self.table.len() > WORKERS_MAX
            && let Some(next) = next_key()
        {
            self.table.remove(&next);
        }
    }
}
