//! `recover NODE --merge`: rebuilds the state of a stopped node from the corrupt files of several nodes.

use std::path::PathBuf;

use raftdeck_control::{failure::Failure, text::count};
use raftdeck_replica::storage::{
    Directory, Files, Identity,
    merge::{self, GroupOutcome},
};
use raftdeck_shared::cluster::{ClusterFile, NodeEntry};
use serde_json::{Value, json};

use crate::Out;

pub(super) fn check_sources(others: &[PathBuf]) -> Result<(), Failure> {
    if others.is_empty() {
        return Err("--merge: expected the data directory of at least one other node".into());
    }
    if let Some(path) = others.iter().find(|path| !path.is_dir()) {
        return Err(format!("{}: expected the data directory of a node", path.display()).into());
    }
    Ok(())
}

pub(super) fn run(
    file: &ClusterFile,
    node: &NodeEntry,
    own: &Directory,
    others: &[PathBuf],
    out: &Out,
) -> Result<(), Failure> {
    let others: Vec<Directory> = others.iter().map(|path| Directory::open(path)).collect::<Result<_, _>>()?;
    let others = Vec::from_iter(others.iter().map(|directory| directory as &dyn Files));
    let temp_dir = tempfile::tempdir()?;
    let scratch = Directory::open(&temp_dir.path().join("copies"))?;
    let identity = Identity { cluster_id: file.cluster_id.clone(), node: node.id };
    let name = &node.name;
    let outcomes = merge::install(own, file.groups.count, &identity, &others, &scratch)
        .map_err(|error| format!("{name}: {error}"))?;
    own.give_to_owner()?;

    out.print(&json!({ "node": name, "merged": Vec::from_iter(outcomes.iter().map(to_json)) }), || {
        let mut lines = Vec::from_iter(outcomes.iter().map(line));
        if outcomes.is_empty() {
            lines.push(format!("{name} has the state of every group; there is nothing to merge"));
        } else if outcomes.iter().any(|outcome| outcome.state.is_ok()) {
            lines.push(format!(
                "start {name} and the other nodes; if they elect no leader, repeat this for another node"
            ));
        }
        lines.join("\n")
    })?;
    if outcomes.iter().any(|outcome| outcome.state.is_err()) {
        return Err("not every group was merged: name more directories, try another node, or restore a backup".into());
    }
    Ok(())
}

fn to_json(outcome: &GroupOutcome) -> Value {
    match &outcome.state {
        Ok(state) => json!({
            "group": outcome.group.0,
            "applied": state.applied.0,
            "live_jobs": state.live_jobs,
            "corrupt_jobs": Vec::from_iter(state.corrupt_jobs.iter().map(|job| job.0)),
        }),
        Err(error) => json!({ "group": outcome.group.0, "error": error.to_string() }),
    }
}

fn line(outcome: &GroupOutcome) -> String {
    let group = outcome.group.0;
    let state = match &outcome.state {
        Ok(state) => state,
        Err(error) => return format!("group {group}: cannot be merged: {error}"),
    };
    let jobs = count(state.live_jobs, "unfinished job");
    let line = format!("group {group}: merged and verified the state as of entry {}, with {jobs}", state.applied);
    match state.corrupt_jobs.len() {
        0 => line,
        corrupt => format!("{line}; no node has a good copy of {}: --json lists them", count(corrupt, "job")),
    }
}
