//! The per-node directories to copy to a cluster's machines. They are at `machines/NODE`, next to the cluster file.
//!
//! Invariant: each contains no private keys except its own node's, and any client keys that the operator put there.

use std::{
    fs,
    path::{Path, PathBuf},
};

use raftdeck_shared::{certificate::Files, cluster::ClusterFile};

use super::{
    certificates::{create_directory, write},
    directory::CLUSTER_FILE,
};

pub fn directory(cluster_file: &Path) -> PathBuf {
    cluster_file.with_file_name("machines")
}

/// Copies the cluster file and the existing certificates into each node's directory.
pub fn fill(path: &Path, file: &ClusterFile) -> Result<(), String> {
    let Some(tls) = &file.tls else { return Ok(()) };
    if !tls.certificates.components().all(|part| matches!(part, std::path::Component::Normal(_))) {
        return Err(format!(
            "the machines' directories need a certificate directory beside the cluster file, not {}",
            tls.certificates.display()
        ));
    }
    create_directory(&directory(path))?;
    for node in &file.nodes {
        let copy = directory(path).join(&node.name).join(CLUSTER_FILE);
        let from = Files::of_node(&tls.folder(path), &node.name);
        let to = Files::of_node(&tls.folder(&copy), &node.name);
        create_directory(&tls.folder(&copy))?;
        let files = [
            (path, &copy, 0o600),
            (&from.authorities, &to.authorities, 0o644),
            (&from.key, &to.key, 0o600),
            (&from.certificate, &to.certificate, 0o644),
        ];
        for (from, to, mode) in files.into_iter().filter(|(from, ..)| from.exists()) {
            copy_file(from, to, mode)?;
        }
        refresh_clients(&tls.folder(path), &tls.folder(&copy))?;
    }
    Ok(())
}

/// Refreshes the client certificates that a machine already has, such as the backup timer's, so renewals reach them.
fn refresh_clients(from: &Path, to: &Path) -> Result<(), String> {
    for entry in fs::read_dir(to).map_err(|e| format!("{}: {e}", to.display()))?.flatten() {
        let original = from.join(entry.file_name());
        if entry.file_name().to_string_lossy().starts_with("client.") && original.exists() {
            copy_file(&original, &entry.path(), 0o600)?;
        }
    }
    Ok(())
}

fn copy_file(from: &Path, to: &Path, mode: u32) -> Result<(), String> {
    write(to, &raftdeck_shared::text_file::read(from).map_err(|e| format!("{}: {e}", from.display()))?, mode)
}
