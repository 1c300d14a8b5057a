//! Supports `init --from`, which reads a backup and derives a cluster file that `restore` will accept.

use std::path::{Path, PathBuf, absolute};

use raftdeck_admin::failure::Failure;
use raftdeck_shared::{
    cluster::{Address, ClusterFile, GroupSettings, NodeEntry},
    wire::{BackupHeader, BackupSource},
};

use super::{blocking, check, check_id, etcd, gaps, settings};

/// The backup that a new cluster will be restored from.
pub struct SourceBackup {
    /// The backup's path. It is absolute, so that `scp` can't mistake it for a host or an option.
    pub path: PathBuf,
    headers: Vec<BackupHeader>,
    settings: Option<ClusterFile>,
}

impl SourceBackup {
    /// Reads and verifies the whole backup, so that the operator doesn't copy a corrupt file to the machines.
    pub async fn read(path: &Path) -> Result<SourceBackup, Failure> {
        let file = path.to_owned();
        let read = move || {
            let from_etcd = etcd::convert(&file).map_err(|error| format!("{}: {error}", file.display()))?;
            check(from_etcd.as_ref().map_or(&*file, |converted| converted.backup.path()))
        };
        let headers = blocking("the backup is checked", read).await?;
        let settings = settings::from_header(&headers[0])?;
        Ok(SourceBackup { path: absolute(path)?, headers, settings })
    }

    pub fn cluster_id(&self) -> &str {
        &self.headers[0].cluster_id
    }

    /// Returns the port that the old nodes used for an optional address, if any of them had one.
    pub fn port(&self, address: fn(&NodeEntry) -> Option<&Address>) -> Option<u16> {
        self.settings.as_ref()?.nodes.iter().find_map(address).map(Address::port)
    }

    /// Copies the old cluster's groups and settings into `file`. Keeps the timing in `file`, which was chosen for the
    /// new network.
    pub fn apply_to(&self, file: &mut ClusterFile, with_handlers: bool) -> Result<(), Failure> {
        check_id(file, self.cluster_id())?;
        let header = &self.headers[0];
        if header.groups > 1 {
            let usual = self.settings.as_ref().map(|old| old.groups).unwrap_or_default();
            let replicas = file.nodes.len().min(header.replicas as usize);
            file.groups = GroupSettings { count: header.groups as usize, replicas, ..usual };
        }
        if let Some(old) = &self.settings {
            let timing = file.timing;
            settings::copy_settings(old, file, with_handlers);
            file.timing = timing;
        }
        Ok(())
    }

    /// Returns notes for the operator on what the backup lacks and what the new nodes will run.
    pub fn notes(&self, file: &ClusterFile) -> Vec<String> {
        let (_, missing) = gaps(&self.headers);
        let has_users = self.headers[0].source() != BackupSource::None;
        let mut notes = settings::describe(self.settings.as_ref(), file, has_users);
        notes.extend(missing.trim_start().lines().map(str::to_owned));
        notes
    }
}
