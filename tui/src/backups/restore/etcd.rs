//! Converts an etcd snapshot into a backup, which can then be restored like any other.

use std::{
    fs::File,
    io::{Read as _, Write as _},
    path::Path,
};

use raftdeck_keys::Keys;
use raftdeck_platform::resources::memory;
use raftdeck_raft::GroupId;
use raftdeck_replica::storage::{Directory, snapshot::backup};
use raftdeck_shared::{
    cluster::ClusterFile,
    wire::{BackupHeader, BackupSource},
};
use raftdeck_text::count;
use serde::Serialize;
use tempfile::NamedTempFile;

/// The number of nodes to assume, since a snapshot doesn't say how many members its cluster had.
const NODES: u32 = 3;

/// A backup made from an etcd snapshot, with statistics for the report.
#[derive(Serialize)]
pub(super) struct Converted {
    #[serde(skip)]
    pub(super) backup: NamedTempFile,
    keys: usize,
    revision: i64,
    leases: usize,
    users: usize,
    #[serde(skip)]
    bytes: u64,
    /// The memory needed, not counting values that stay on disk.
    #[serde(skip)]
    memory_bytes: u64,
    /// The number of past versions, not counting each key's current one.
    #[serde(skip)]
    changes: u64,
}

/// Maximum snapshot size, since we convert in memory. This is twice the largest size that etcd recommends.
const SNAPSHOT_BYTES_MAX: u64 = 16 << 30;

/// Converts the file at `path`. Returns `None` if it is not an etcd database.
pub(super) fn convert(path: &Path) -> anyhow::Result<Option<Converted>> {
    let mut start = Vec::new();
    File::open(path)?.take(64).read_to_end(&mut start)?;
    if !raftdeck_etcd_snapshot::is_snapshot(&start) {
        return Ok(None);
    }
    let keys = Keys::from(raftdeck_etcd_snapshot::read(
        raftdeck_shared::text_file::read_bytes(path, SNAPSHOT_BYTES_MAX)?.into(),
    )?);
    let mut converted = Converted {
        backup: NamedTempFile::new()?,
        keys: keys.len(),
        revision: keys.revision(),
        leases: keys.lease_count(),
        users: keys.auth().users.len(),
        bytes: keys.bytes(),
        memory_bytes: keys.least_memory_bytes(),
        changes: keys.change_count().saturating_sub(keys.len()) as u64,
    };
    let temp_dir = tempfile::tempdir()?;
    let files = Directory::open(temp_dir.path())?;
    backup::make_of_keys(&files, keys)?;
    let (sealed, header) = backup::seal(&files)?;
    let header = BackupHeader { voters: NODES, source: BackupSource::Etcd.into(), ..header };
    converted.backup.write_all(&backup::preface(&header))?;
    sealed.write_to(&files, &mut converted.backup)?;
    Ok(Some(converted))
}

impl Converted {
    pub(super) fn describe(&self) -> String {
        let keys = count(self.keys, "key");
        let leases = count(self.leases, "lease");
        let users = count(self.users, "user");
        format!("{keys} of etcd at revision {}, {leases} and {users}", self.revision)
    }

    /// Returns notes on what the operator must do before clients can use the new cluster.
    pub(super) fn notes(&self, file: &ClusterFile) -> Vec<String> {
        let mb = self.bytes / 1_000_000;
        let limit = file.keys.store_mb;
        let mut notes = Vec::new();
        let has_port = file.nodes.iter().any(|node| node.etcd.is_some());
        if !has_port {
            notes.push("no node has a port for clients of etcd; `raftdeck up --etcd-port P` adds one".into());
        }
        if mb >= limit {
            notes.push(format!("the keys take {mb} MB, and keys.store_mb is {limit}: raise it, or writes are refused"));
        }
        let budget = memory::budget(file);
        let budget_mb = budget.share(GroupId::FIRST, budget.state_bytes, 0) / 1_000_000;
        let mb = self.memory_bytes / 1_000_000;
        // Warn from half of the memory budget on, well before the limit is reached.
        if mb >= budget_mb / 2 {
            notes.push(
            format!(
                "the keys and their history take {mb} MB of memory, and the memory budget on this machine leaves {budget_mb} MB: \
                 near that limit, history is dropped and writes are refused"
            ));
        }
        let changes = self.changes;
        let kept = file.keys.keep_changes;
        // Warn if the history is at least twice as long as what the new cluster keeps.
        if changes / 2 >= kept && file.keys.keep_for_s == 0 {
            notes.push(format!(
                "the history has {changes} changes, and keys.keep_changes is {kept}: \
                 raise it before the first start, or the oldest are dropped"
            ));
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::cluster::NodeEntry;

    use super::*;

    #[test]
    fn the_notes_say_what_the_first_start_would_drop() {
        let backup = NamedTempFile::new().unwrap();
        let (bytes, memory_bytes) = (90_000_000, 72_000_000);
        let converted =
            Converted { backup, keys: 1, revision: 1, leases: 0, users: 0, bytes, memory_bytes, changes: 226_000 };
        let address = std::net::SocketAddr::from(([127, 0, 0, 1], 1));
        let mut file = ClusterFile { nodes: vec![NodeEntry::new(1, address, address)], ..ClusterFile::default() };
        file.memory.budget_mb = Some(64);
        let notes = converted.notes(&file).join("\n");
        assert!(notes.contains("take 72 MB of memory, and the memory budget on this machine leaves 17 MB"), "{notes}");
        assert!(notes.contains("has 226000 changes, and keys.keep_changes is 100000"), "{notes}");
    }
}
