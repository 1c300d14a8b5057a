//! Snapshots of a node's whole machine, which include the files beside its data directory.

use raftdeck_raft::{Index, Term};

use super::{Disk, vfs::Drive};

#[derive(Debug)]
pub(crate) struct MachineSnapshot {
    drive: Drive,
    /// The term and index of the last entry on the disk.
    pub(crate) log_end: (Term, Index),
}

impl Disk {
    pub(crate) fn take_machine_snapshot(&self) -> MachineSnapshot {
        let last_term = self.log_terms.terms.last().copied().unwrap_or(self.log_terms.start.1);
        MachineSnapshot { drive: self.drive.fork(), log_end: (last_term, self.log_terms.end()) }
    }

    /// Replaces the disk of a node that is down.
    pub(crate) fn restore_machine_snapshot(&mut self, snapshot: MachineSnapshot) {
        assert!(self.open.is_none(), "the node is down");
        self.drive = snapshot.drive;
    }
}
