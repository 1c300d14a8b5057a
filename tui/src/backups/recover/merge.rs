//! `recover NODE --merge`: rebuilds the state of a stopped node from the corrupt files of several nodes.

use std::path::PathBuf;

use raftdeck_admin::{command::Outcome, failure::Failure};
use raftdeck_replica::storage::{
    Directory, Files, Identity,
    rescue::merge::{GroupOutcome, Merge},
};
use raftdeck_shared::cluster::{ClusterFile, NodeEntry};
use raftdeck_text::count;
use serde::Serialize;

use crate::backups::salvage::{GroupReport, IDS_SHOWN, LossReport, loss_lines};

pub(super) fn open_all(others: &[PathBuf]) -> Result<Vec<Directory>, Failure> {
    if let Some(path) = others.iter().find(|path| !path.is_dir()) {
        return Err(format!("{}: expected the data directory of a node", path.display()).into());
    }
    Ok(others.iter().map(|path| Directory::open(path)).collect::<Result<_, _>>()?)
}

#[derive(Serialize)]
struct MergeReport<'a> {
    node: &'a str,
    merged: Vec<GroupReport<MergedGroup>>,
}

#[derive(Serialize)]
struct MergedGroup {
    group: u64,
    applied: u64,
    live_jobs: usize,
    #[serde(flatten)]
    losses: LossReport,
    installed: bool,
}

/// Merges `directories` into the first one, which must be the node's own.
pub(super) fn run(
    file: &ClusterFile,
    node: &NodeEntry,
    directories: &[Directory],
    accepts_losses: bool,
) -> Result<Outcome, Failure> {
    let own = &directories[0];
    let directories = &Vec::from_iter(directories.iter().map(|directory| directory as &dyn Files));
    let temp_dir = tempfile::tempdir()?;
    let scratch = &Directory::open(&temp_dir.path().join("copies"))?;
    let identity = Identity { cluster_id: file.cluster_id.clone(), node: node.id };
    let name = &node.name;
    let outcomes = Merge { directories, scratch, accepts_losses }
        .install(file.groups.count, &identity)
        .map_err(|error| format!("{name}: {error}"))?;
    own.give_to_owner()?;

    let mut lines = Vec::from_iter(outcomes.iter().map(line));
    if outcomes.is_empty() {
        lines.push(format!("{name} has the state of every group; there is nothing to merge"));
        lines.push("if the nodes elect no leader, repeat this for a node that has lost its state".to_owned());
    } else if outcomes.iter().any(is_installed) {
        lines.push(format!("start {name} and the other nodes; if they elect no leader, repeat this for another node"));
    }
    let advice = if outcomes.iter().any(|outcome| outcome.state.is_err()) {
        Some("name more directories, try another node, or restore a backup")
    } else if !outcomes.iter().all(is_installed) {
        Some("name more directories, or give up these records with --accept-data-loss")
    } else {
        None
    };
    let failed = advice.map(|advice| format!("not every group was merged: {advice}"));
    let report = MergeReport { node: name, merged: outcomes.iter().map(group_report).collect() };
    Ok(Outcome { failed, ..Outcome::new(&report, lines.join("\n")) })
}

fn group_report(outcome: &GroupOutcome) -> GroupReport<MergedGroup> {
    let group = outcome.group.0;
    match &outcome.state {
        Ok(state) => GroupReport::Read(MergedGroup {
            group,
            applied: state.applied.0,
            live_jobs: state.live_jobs,
            losses: LossReport::of(&state.losses),
            installed: state.is_installed,
        }),
        Err(error) => GroupReport::Failed { group, error: error.to_string() },
    }
}

fn line(outcome: &GroupOutcome) -> String {
    let group = outcome.group.0;
    let state = match &outcome.state {
        Ok(state) => state,
        Err(error) => return format!("group {group}: cannot be merged: {error}"),
    };
    let jobs = count(state.live_jobs, "unfinished job");
    let applied = state.applied;
    let verdict = match (state.is_installed, state.losses.is_empty()) {
        (true, true) => format!("merged and verified the state as of entry {applied}, with {jobs}"),
        (true, false) => format!("merged what is left of the state as of entry {applied}, with {jobs}"),
        (false, _) => format!("cannot be merged without a loss; {jobs} can be saved"),
    };
    let mut lines = vec![format!("group {group}: {verdict}")];
    lines.extend(loss_lines(&state.losses, if state.is_installed { usize::MAX } else { IDS_SHOWN }));
    lines.join("\n  ")
}

fn is_installed(outcome: &GroupOutcome) -> bool {
    outcome.state.as_ref().is_ok_and(|state| state.is_installed)
}
