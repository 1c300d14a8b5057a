//! Refuses a backup that would fill its disk, or use up space that a node on the same disk needs.

use std::{fs::File, io};

use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    plain::plain,
    wire::{DiskSpace, MB},
};

/// We assume that a node shares our disk if its free space matches ours within this tolerance. Paths can't tell us,
/// since the node may see different mounts. The node's measurement is up to a second old.
const SAME_DISK_TOLERANCE_BYTES: u64 = 256 * MB;

#[derive(Debug, Default)]
pub(super) struct SpaceCheck {
    /// The name of a node on the same disk, and the number of bytes to keep free for it.
    neighbour: Option<(String, u64)>,
}

impl SpaceCheck {
    pub(super) fn new(file: &File, snapshot: &Snapshot) -> io::Result<SpaceCheck> {
        let disks =
            snapshot.statuses().filter_map(|status| Some((plain(&status.name).to_string(), status.disk_space?)));
        Ok(SpaceCheck::with_neighbours(free_bytes(file)?, disks))
    }

    /// Finds the node on our disk that needs the most free space, if any node shares the disk.
    fn with_neighbours(free_bytes: u64, disks: impl Iterator<Item = (String, DiskSpace)>) -> SpaceCheck {
        let neighbours = disks.filter(|(_, disk)| disk.free_bytes.abs_diff(free_bytes) <= SAME_DISK_TOLERANCE_BYTES);
        // Keep 1.5 times the node's free space limit. At exactly the limit, the node would refuse the next submit.
        let reserved = neighbours.map(|(node, disk)| (node, disk.limit_bytes.saturating_add(disk.limit_bytes / 2)));
        SpaceCheck { neighbour: reserved.max_by_key(|(_, bytes)| *bytes) }
    }

    /// Fails unless `bytes` more can be written to the disk that holds `file`.
    pub(super) fn check(&self, file: &File, bytes: u64) -> io::Result<()> {
        self.check_against(free_bytes(file)?, bytes)
    }

    fn check_against(&self, free_bytes: u64, bytes: u64) -> io::Result<()> {
        let (reserved_bytes, reserved_note) = match &self.neighbour {
            Some((node, reserved)) => {
                (*reserved, format!(", of which {node} on the same disk needs {} MB", reserved / MB))
            }
            None => (0, String::new()),
        };
        if free_bytes.saturating_sub(reserved_bytes) >= bytes {
            return Ok(());
        }
        let why = format!(
            "no room for a copy of {} MB: {} MB are free{reserved_note}; delete older backups, or use another disk",
            bytes.div_ceil(MB),
            free_bytes / MB
        );
        Err(io::Error::new(io::ErrorKind::StorageFull, why))
    }
}

/// Returns the free space on the file's disk, or `u64::MAX` for network file systems that report no size.
fn free_bytes(file: &File) -> io::Result<u64> {
    let disk = rustix::fs::fstatvfs(file)?;
    Ok(if disk.f_blocks == 0 { u64::MAX } else { disk.f_bavail.saturating_mul(disk.f_frsize) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_is_kept_only_for_a_node_on_the_same_disk() {
        let check = |node_free_mb: u64, copy_mb: u64| {
            let disk = DiskSpace { free_bytes: node_free_mb * MB, limit_bytes: 200 * MB };
            SpaceCheck::with_neighbours(1_000 * MB, [("n1".into(), disk)].into_iter())
                .check_against(1_000 * MB, copy_mb * MB)
        };
        assert!(check(1_010, 700).is_ok());
        assert!(check(1_010, 701).unwrap_err().to_string().contains("n1 on the same disk needs 300 MB"));
        assert!(check(50_000, 1_000).is_ok());
        assert!(check(50_000, 1_001).unwrap_err().to_string().contains("1001 MB: 1000 MB are free;"));
    }
}
