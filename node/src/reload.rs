//! Reloads the cluster file and the certificates while the process is running.
//!
//! A reload only reads local files. A failed reload changes nothing.

use std::{
    collections::BTreeSet,
    fs,
    path::PathBuf,
    sync::{Arc, Mutex},
    time::{Duration, UNIX_EPOCH},
};

use raftdeck_replica::config::{ConfigSources, Reference};
use raftdeck_shared::{
    cluster::{ClusterFile, ClusterFileError, ClusterSettings, Given, NodeEntry, RetentionScope},
    system::HAS_PRLIMIT,
    task,
    wire::NodeStatus,
    wire::ReloadReply,
};
use raftdeck_types::duration::millis;
use serde_json::Value;
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};
use tracing::{error, info, warn};

use crate::access::Tls;

/// How often we look for changes to the file that need a restart.
const FILE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Where a process reads its settings from.
#[derive(Clone, Debug, Default)]
pub struct FileSource {
    pub path: PathBuf,
    /// The node's name or ID, or `None` for a worker.
    pub node: Option<String>,
    pub given: Vec<Given>,
    /// Notified on SIGHUP.
    pub reload: Arc<Notify>,
}

impl FileSource {
    /// Loads the cluster file and resolves its relative paths. Fails if the file has no entry for this node.
    pub(crate) fn load(&self) -> Result<ClusterFile, ClusterFileError> {
        let mut file = ClusterFile::load_with(&self.path, self.node.as_deref().unwrap_or_default(), &self.given)?;
        if let Some(tls) = &mut file.tls {
            tls.certificates = tls.folder(&self.path);
        }
        file.handlers.values_mut().for_each(|handler| handler.resolve_command(&self.path));
        if let Some(node) = &self.node
            && file.node(node).is_none()
        {
            let names: Vec<&str> = file.nodes.iter().map(|node| node.name.as_str()).collect();
            let message = format!("there is no node {node:?}; it has {}", names.join(", "));
            return Err(ClusterFileError { path: self.path.clone(), line: None, message });
        }
        Ok(file)
    }
}

#[derive(Debug)]
pub struct Reloader {
    source: FileSource,
    started_with: Arc<ClusterFile>,
    current: watch::Sender<Arc<ClusterFile>>,
    tls: Option<Arc<Tls>>,
    /// `None` for a worker.
    config: Option<watch::Sender<ConfigSources>>,
    /// Serialises reloads, so that an older file never replaces a newer one.
    turn: Arc<tokio::sync::Mutex<()>>,
    error: Mutex<Option<String>>,
    /// Why the file cannot be read as it is now, whether or not anybody has asked for a reload.
    file_error: Mutex<Option<String>>,
    needs_restart: Mutex<Vec<String>>,
}

impl Reloader {
    pub(crate) fn new(
        source: FileSource,
        current: watch::Sender<Arc<ClusterFile>>,
        tls: Option<Arc<Tls>>,
        config: Option<watch::Sender<ConfigSources>>,
    ) -> Arc<Reloader> {
        let started_with = Arc::clone(&current.borrow());
        Arc::new(Reloader {
            source,
            started_with,
            current,
            tls,
            config,
            turn: Arc::default(),
            error: Mutex::default(),
            file_error: Mutex::default(),
            needs_restart: Mutex::default(),
        })
    }

    /// Returns the error from the last reload of the cluster file or certificates, or what is wrong with the file now.
    pub(crate) fn error(&self) -> Option<String> {
        let error = self.error.lock().expect("no holder panics").clone();
        let error = error.or_else(|| self.file_error.lock().expect("no holder panics").clone());
        error.or_else(|| self.tls.as_ref()?.error())
    }

    /// Returns the settings that have changed in the file, and that only a restart applies.
    pub(crate) fn needs_restart(&self) -> Vec<String> {
        self.needs_restart.lock().expect("no holder panics").clone()
    }

    /// Adds the certificate in use and the trusted authorities to a status.
    pub(crate) fn describe_certificates(&self, status: &mut NodeStatus) {
        let Some(tls) = &self.tls else { return };
        status.certificate_expires_ms = millis(tls.expires().duration_since(UNIX_EPOCH).unwrap_or_default());
        status.certificate_issuer = tls.issuer().unwrap_or(0);
        status.trusted_issuers = tls.trusted_issuers();
    }

    /// Reloads on every SIGHUP. In between, keeps [`Reloader::needs_restart`] and [`Reloader::error`] up to date.
    /// Never returns.
    pub(crate) async fn follow_signals(self: Arc<Self>) {
        let mut modified = None;
        loop {
            if timeout(FILE_POLL_INTERVAL, self.source.reload.notified()).await.is_ok() {
                let _ = Arc::clone(&self).reload().await; // The outcome has already been logged.
            }
            let reloader = Arc::clone(&self);
            let compare = move || {
                let now = fs::metadata(&reloader.source.path).and_then(|file| file.modified()).ok();
                // Read a bad file again even if it is unchanged: its mode or a file that it names may be the cause.
                if now != modified || reloader.file_error.lock().expect("no holder panics").is_some() {
                    let _ = reloader.read_and_compare(); // The error is kept.
                }
                now
            };
            modified = task::spawn_blocking(compare).await.unwrap_or_default();
        }
    }

    /// Reloads the files. Once started, the reload completes and is logged even if the caller stops waiting.
    pub(crate) async fn reload(self: Arc<Self>) -> Result<ReloadReply, String> {
        let turn = Arc::clone(&self.turn).lock_owned().await;
        let reloading = task::spawn_blocking(move || {
            let outcome = self.replace();
            match &outcome {
                Ok(reply) if reply.needs_restart.is_empty() && reply.needs_apply.is_empty() => {
                    info!("{}", reply.summary());
                }
                Ok(reply) => warn!("{}", reply.summary()),
                Err(why) => error!("the reload has failed, and nothing has changed: {why}"),
            }
            *self.error.lock().expect("no holder panics") = outcome.as_ref().err().cloned();
            drop(turn);
            outcome
        });
        reloading.await.map_err(|error| error.to_string())?
    }

    /// Reads the file, and records what a restart would make of it.
    fn read_and_compare(&self) -> Result<ClusterFile, String> {
        let file = self.read().map_err(|error| error.to_string());
        *self.file_error.lock().expect("no holder panics") = file.as_ref().err().cloned();
        let file = file?;
        *self.needs_restart.lock().expect("no holder panics") = needs_restart(&self.started_with, &file);
        Ok(file)
    }

    fn replace(&self) -> Result<ReloadReply, String> {
        // Do everything that can fail first, so that a failed reload changes nothing.
        let file = self.read_and_compare()?;
        if let Some(tls) = &self.tls {
            tls.reload()?;
        }
        let file = Arc::new(file);
        let before = self.current.send_replace(Arc::clone(&file));
        // Report what changed, and which changes have not taken effect yet.
        let mut reply = ReloadReply { needs_restart: self.needs_restart(), ..ReloadReply::default() };
        for (name, handler) in &file.handlers {
            match before.handlers.get(name) {
                None => reply.added.push(name.clone()),
                Some(old) if old != handler => reply.changed.push(name.clone()),
                Some(_) => {}
            }
        }
        reply.removed.extend(before.handlers.keys().filter(|name| !file.handlers.contains_key(*name)).cloned());
        if let Some(config) = &self.config {
            config.send_modify(|config| config.set_file(file));
            let config = config.borrow();
            if let Some((Reference::Log, differences)) = config.deviation() {
                // If an operator has applied settings to the cluster, only another apply changes them. Otherwise, they
                // change once a majority of the nodes' files agree.
                let pending = if config.is_applied() { &mut reply.needs_apply } else { &mut reply.needs_majority };
                pending.extend(differences.into_iter().map(|difference| difference.setting));
            }
        }
        Ok(reply)
    }

    fn read(&self) -> Result<ClusterFile, ClusterFileError> {
        let file = self.source.load()?;
        if file.cluster_id != self.started_with.cluster_id {
            let message = format!("cluster_id is {:?}, expected {:?}", file.cluster_id, self.started_with.cluster_id);
            return Err(ClusterFileError::at_setting(&self.source.path, &["cluster_id"], message));
        }
        if self.source.node.is_some() {
            file.check_group_count(&self.source.path, self.started_with.groups.count)?;
        }
        if let Some(name) = raftdeck_executor::unenforceable(&file.handlers, HAS_PRLIMIT) {
            let message = format!("handler {name}: limits need prlimit, which only Linux has");
            return Err(ClusterFileError::at_setting(&self.source.path, &["handlers", name], message));
        }
        Ok(file)
    }
}

/// Returns the names of the changed settings that only take effect after a restart.
fn needs_restart(old: &ClusterFile, new: &ClusterFile) -> Vec<String> {
    // Cluster-wide settings never need a restart. Give both files the same values to exclude them from the diff.
    let cluster_settings = ClusterSettings::of(old, RetentionScope::Cluster);
    let [old, new] = [old, new].map(|file| {
        let mut settings = serde_json::to_value(cluster_settings.laid_over(file)).unwrap_or_default();
        settings["handlers"] = Value::Null;
        // Added and removed members need no restart either, since the node learns about them from the log.
        let in_both = file.nodes.iter().filter(|node| old.by_id(node.id).is_some() && new.by_id(node.id).is_some());
        // `joins` only matters to a node that starts without data.
        let entries = in_both.map(|node| NodeEntry { joins: false, ..node.clone() });
        settings["nodes"] = entries.map(|node| (node.name.clone(), serde_json::json!(node))).collect();
        settings
    });
    differences("", &old, &new)
}

/// Returns the dotted paths of the values that differ between two JSON documents.
fn differences(path: &str, old: &Value, new: &Value) -> Vec<String> {
    match (old, new) {
        _ if old == new => Vec::new(),
        (Value::Object(old_table), Value::Object(new_table)) => {
            let keys: BTreeSet<&String> = old_table.keys().chain(new_table.keys()).collect();
            keys.into_iter().flat_map(|key| differences(&format!("{path}.{key}"), &old[key], &new[key])).collect()
        }
        _ => vec![path.trim_start_matches('.').to_owned()],
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::cluster::Handler;

    use super::*;

    #[test]
    fn handlers_retention_and_new_nodes_need_no_restart() {
        let old = ClusterFile { nodes: vec![NodeEntry::default()], ..ClusterFile::default() };
        let mut new = old.clone();
        new.handlers.insert("report".into(), Handler::default());
        new.nodes.push(NodeEntry { id: raftdeck_raft::NodeId(2), name: "n2".into(), ..NodeEntry::default() });
        new.keys.keep_changes += 1;
        assert!(needs_restart(&old, &new).is_empty());
        new.executor.concurrency += 1;
        new.nodes[0].zone = "west".into();
        assert_eq!(needs_restart(&old, &new), ["executor.concurrency", "nodes.n1.zone"]);
    }
}
