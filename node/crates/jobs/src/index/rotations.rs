//! The queue that round-robin claims have served last. Claims of the same kind share a rotation, whatever their workers are called.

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
    pub(crate) fn last(&self, rotation: u64) -> Name {
        self.table.get(&rotation).cloned().unwrap_or_default()
    }

    pub(crate) fn served(&mut self, rotation: u64, queue: &Name) {
        self.table.insert(rotation, queue.clone());
        // The next digest is as good as a random one. A rotation that is dropped only begins anew.
        let next = || self.table.after(&rotation).chain(self.table.iter()).next().map(|(next, _)| *next);
        if self.table.len() > WORKERS_MAX
            && let Some(next) = next()
        {
            self.table.remove(&next);
        }
    }
}
