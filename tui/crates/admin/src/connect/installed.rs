//! Supports running commands on a node's machine, which has the cluster file and the node's certificate, but usually no
//! client certificate.

use std::{
    fs::File,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use raftdeck_shared::{certificate::Files, client::Credentials, cluster::ClusterFile};

use crate::launch::{certificates::OWN_CLIENT, directory};

/// Where the systemd unit and the container image keep the cluster file.
const CLUSTER_FILE: &str = "/etc/raftdeck/cluster.toml";

/// Returns the installed cluster file, if there is one.
pub(crate) fn cluster_file() -> Result<Option<PathBuf>, String> {
    match File::open(CLUSTER_FILE) {
        Ok(_) => Ok(Some(CLUSTER_FILE.into())),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Err(format!(
            "this user may not read {CLUSTER_FILE}; use sudo, name a cluster with --connect and --cert, or start one with `raftdeck up`"
        )),
        Err(_) => Ok(None),
    }
}

/// Returns the admin's credentials. Falls back to a node's credentials if the directory has the key of exactly one
/// node. Nodes have the worker role, which is enough for `status`.
pub(crate) fn credentials(file: &ClusterFile, path: &Path) -> Credentials {
    let admin_credentials = directory::credentials(file, path);
    let (Some(tls), Credentials::Unusable(why)) = (&file.tls, &admin_credentials) else { return admin_credentials };
    let certificates = tls.folder(path);
    let advice = "name a client certificate with --cert, or set RAFTDECK_TOKEN";
    match Files::of_client(&certificates, OWN_CLIENT).certificate.try_exists() {
        Ok(true) => return admin_credentials,
        Ok(false) => {}
        Err(error) => return Credentials::Unusable(format!("{}: {error}; use sudo, {advice}", certificates.display())),
    }
    let mut node_files =
        Vec::from_iter(file.nodes.iter().map(|node| Files::of_running_node(&certificates, &node.name)));
    node_files.retain(|files| files.key.exists());
    node_files.dedup();
    let [only_node] = node_files.as_slice() else { return Credentials::Unusable(format!("{why}; {advice}")) };
    match Credentials::load(only_node) {
        Credentials::Unusable(why) => Credentials::Unusable(format!("{why}; {advice}")),
        credentials => credentials,
    }
}
