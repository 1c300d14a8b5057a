//! Records which backup a directory was restored from.
//!
//! Raft assumes that a cluster's founders start from the same state. Each machine is restored by a separate command, so
//! nodes compare this record before they exchange any message.

use raftdeck_shared::wire::BackupHeader;

use crate::storage::{
    Files, RESTORED_FROM, StorageError,
    state::store::{pack, unpack},
};

/// An upper bound on the size of the record and its checksum.
const FILE_BYTES_MAX: usize = 64;

/// A digest of the inputs that determine the initial state. It is 0 if the directory was not restored, or was restored
/// by a release before 0.6.0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RestoredFrom(pub u64);

impl RestoredFrom {
    /// Computes the digest. Two files with the same entries count as the same backup, whichever node made them.
    pub(crate) fn new(headers: &[BackupHeader], is_held: bool) -> RestoredFrom {
        let groups = Vec::from_iter(headers.iter().map(|header| (&header.cluster_id, header.index, header.jobs)));
        RestoredFrom(raftdeck_state_machine::digest(&(groups, is_held)))
    }

    /// Reads the record. Returns 0 if the file is unreadable, because that must not keep the node out of the cluster.
    #[must_use]
    pub fn read(files: &dyn Files) -> RestoredFrom {
        let bytes = files.read_at(RESTORED_FROM, 0, FILE_BYTES_MAX).unwrap_or_default();
        unpack(&bytes).map(RestoredFrom).unwrap_or_default()
    }

    pub(crate) fn write(self, files: &dyn Files) -> Result<(), StorageError> {
        let io = StorageError::io(RESTORED_FROM);
        files.write_at(RESTORED_FROM, 0, &pack(&self.0)).map_err(&io)?;
        files.sync(RESTORED_FROM).map_err(io)
    }

    /// Returns whether two directories were restored from different inputs. An unknown record (0) conflicts with
    /// nothing.
    #[must_use]
    pub fn conflicts_with(self, other: RestoredFrom) -> bool {
        self != other && self.0 != 0 && other.0 != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Directory;

    fn of(indexes: [u64; 2], is_held: bool) -> RestoredFrom {
        RestoredFrom::new(&indexes.map(|index| BackupHeader { index, ..BackupHeader::default() }), is_held)
    }

    #[test]
    fn another_state_of_any_group_or_another_hold_conflicts() {
        let own = of([5, 7], false);
        assert!(!own.conflicts_with(of([5, 7], false)));
        assert!(own.conflicts_with(of([5, 8], false)));
        assert!(own.conflicts_with(of([5, 7], true)));
    }

    #[test]
    fn a_missing_or_corrupt_file_conflicts_with_no_backup() {
        let directory = tempfile::tempdir().unwrap();
        let files = Directory::open(&directory.path().join("data")).unwrap();
        let other = of([5, 8], false);
        assert!(!RestoredFrom::read(&files).conflicts_with(other));
        of([5, 7], false).write(&files).unwrap();
        assert_eq!(RestoredFrom::read(&files), of([5, 7], false));
        files.write_at(RESTORED_FROM, 6, b"bad").unwrap();
        assert!(!other.conflicts_with(RestoredFrom::read(&files)));
    }
}
