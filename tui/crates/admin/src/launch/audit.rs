//! Records actions on a local node's process in its audit log, since the node can't record those itself.

use std::{fs::File, io};

use raftdeck_cluster::world::chronicle::changes::ON_ITS_MACHINE;
use raftdeck_shared::{
    audit,
    cluster::NodeEntry,
    wire::{Observation, OperatorRequest, observation::What},
};
use raftdeck_text::now_ms;

use super::ClusterDirectory;
use crate::caller::Caller;

/// Records a completed command. Only warns if the write fails.
pub fn record(directory: &ClusterDirectory, node: &NodeEntry, command: &str, caller: &Caller) {
    let at_ms = now_ms();
    let request = OperatorRequest {
        from: format!("uid {}{ON_ITS_MACHINE}", rustix::process::getuid().as_raw()),
        local_command: command.into(),
        outcome: audit::DONE.into(),
        id: audit::id(at_ms, &format!("p{}", node.id.0), std::process::id().into()),
        ..Default::default()
    };
    let entry =
        Observation { at_ms, node: node.id.0, what: Some(What::Operator(Box::new(request))), ..Default::default() };
    let line = serde_json::to_string(&entry).expect("an observation is JSON") + "\n";
    let path = directory.data_directory(node).join(audit::FILE);
    let written = File::options().read(true).append(true).open(&path).and_then(|file| audit::append(&file, &line));
    // A missing file just means that the node has never run.
    if let Err(error) = written
        && error.kind() != io::ErrorKind::NotFound
    {
        caller.notify(&format!("warning: the audit log lacks this command: {}: {error}", path.display()));
    }
}
