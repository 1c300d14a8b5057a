//! `raftdeck-node check`: validates a cluster file, and checks that this machine has everything the file needs, and
//! that the file suits its cluster if that is running.

use std::{future::ready, path::Path, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use raftdeck_executor;
use raftdeck_shared::{
    certificate::{AUTHORITIES, Certificate, Files, read_authorities},
    client::{self, Credentials},
    cluster::{ClusterFile, ClusterFileError, Handler, NodeEntry},
    wire::StatusRequest,
};
use tokio::time::timeout;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// What to do if a program, file or certificate is missing on this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Missing {
    Ignore,
    /// Only warn, since the cluster file may be meant for other machines.
    Warn,
    Fail,
}

/// Prints any errors and returns the exit status: 0 if there are none, 2 if the file is unreadable, otherwise 1.
pub(crate) async fn run(path: &Path, node: Option<&str>, missing: Missing) -> i32 {
    let errors = match ClusterFile::check_all(path) {
        Ok(mut file) => {
            file.handlers.values_mut().for_each(|handler| handler.resolve_command(path));
            if missing != Missing::Ignore {
                warn(&check_handlers(path, &file, raftdeck_executor::script_warning));
            }
            let check_machine = || {
                [
                    check_handlers(path, &file, raftdeck_executor::missing_requirement),
                    check_certificates(path, &file, node),
                ]
                .concat()
            };
            let mut errors = match missing {
                Missing::Ignore => Vec::new(),
                Missing::Warn => {
                    warn(&check_machine());
                    Vec::new()
                }
                Missing::Fail => check_machine(),
            };
            if missing != Missing::Ignore
                && let Some(groups) = running_groups(path, &file).await
                && let Err(error) = file.check_group_count(path, groups)
            {
                errors.push(error.to_string());
            }
            errors
        }
        Err(errors) => errors.iter().map(ToString::to_string).collect(),
    };
    if errors.is_empty() {
        println!("{}: no mistakes", path.display());
        return 0;
    }
    errors.iter().for_each(|error| eprintln!("{error}"));
    if path.is_file() && std::fs::File::open(path).is_ok() { 1 } else { 2 }
}

/// Returns how many groups the cluster of this file has, if one of its nodes is running and answers us.
async fn running_groups(path: &Path, file: &ClusterFile) -> Option<usize> {
    let credentials = match &file.tls {
        // Any node's certificate may ask for a status.
        Some(tls) => {
            let mut all = file.nodes.iter().map(|node| Files::of_running_node(&tls.folder(path), &node.name));
            Credentials::new(&all.find_map(|files| Certificate::load(&files).ok())?)
        }
        None => Credentials::None,
    };
    let credentials = credentials.for_cluster(&file.cluster_id);
    let ask = async |node: &NodeEntry| {
        let channel = credentials.channel(&node.api.to_string()).ok()?;
        let status = client::admin(channel).status(StatusRequest::default()).await.ok()?.into_inner();
        Some(status.groups.len().max(1))
    };
    let mut answers = FuturesUnordered::from_iter(file.nodes.iter().map(ask)).filter_map(ready);
    timeout(ANSWER_TIMEOUT, answers.next()).await.ok().flatten()
}

fn warn(warnings: &[String]) {
    warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
}

/// Runs `inspect` on every handler, and returns its findings with their location in the file.
fn check_handlers(path: &Path, file: &ClusterFile, inspect: fn(&Handler) -> Option<String>) -> Vec<String> {
    let found = file.handlers.iter().filter_map(|(name, handler)| Some((name, inspect(handler)?)));
    found
        .map(|(name, why)| {
            ClusterFileError::at_setting(path, &["handlers", name], format!("handler {name}: {why}")).to_string()
        })
        .collect()
}

/// Checks the TLS certificates. A machine only needs its own node's certificate, so the others may be missing.
fn check_certificates(path: &Path, file: &ClusterFile, name: Option<&str>) -> Vec<String> {
    let own = name.and_then(|name| file.node(name));
    if let (Some(name), None) = (name, own) {
        return vec![format!("{}: there is no node {name:?}", path.display())];
    }
    let Some(directory) = file.tls.as_ref().map(|tls| tls.folder(path)) else { return Vec::new() };
    if let Err(why) = read_authorities(&directory.join(AUTHORITIES)) {
        return vec![why];
    }
    let node_error = |node: &NodeEntry, files: Files| match Certificate::load_node(&files, &file.cluster_id, node.id) {
        Ok(certificate) => {
            if let Err(why) = certificate.check_host(node.api.host()) {
                warn(&[format!("{}: {why}", files.certificate.display())]);
            }
            None
        }
        Err(error) => Some(error),
    };
    if let Some(own) = own {
        return Vec::from_iter(node_error(own, Files::of_running_node(&directory, &own.name)));
    }

    // No node is named, so check whichever certificates exist: each node's own, and the one without a node name.
    let mut errors = Vec::new();
    for node in &file.nodes {
        let files = Files::of_node(&directory, &node.name);
        if files.certificate.exists() {
            errors.extend(node_error(node, files));
        }
    }
    let unnamed = Files::of_running_node(&directory, "");
    if unnamed.certificate.exists() {
        errors.extend(Certificate::load(&unnamed).err());
    }
    errors
}
