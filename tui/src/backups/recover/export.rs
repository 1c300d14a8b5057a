//! `recover NODE --set-aside`: lists the data that a node has *set aside*, meaning the old files that it keeps as
//! `*.damaged`. It can also export that data as a backup, even while the node is running. `--merge --to` does the same
//! for all the files of several nodes.

use std::{io::Write as _, path::Path};

use anyhow::Context as _;
use raftdeck_admin::{command::Outcome, failure::Failure};
use raftdeck_raft::Index;
use raftdeck_replica::storage::{
    Directory, Files, MARK, acknowledged_in_mark,
    rescue::{salvage::Scope, set_aside},
    snapshot::{
        backup::{self, Exported},
        sealed::Sealed,
    },
};
use raftdeck_shared::{
    cluster::{ClusterFile, ClusterSettings, RetentionScope},
    ids::GroupId,
    wire::{BackupHeader, BackupSource},
};
use raftdeck_text::{count, now_ms};
use raftdeck_types::WallTime;
use serde::Serialize;

use crate::backups::{
    backup::{gaps, new_draft, persist_draft, verify},
    salvage::{GroupReport, IDS_SHOWN, LossReport, loss_lines},
};

/// A marker file that the node writes next to data from release 0.2.0. It means that retention counts per group.
const PER_GROUP_MARKER: &str = "keep-finished-per-group";

pub(super) struct Export {
    pub(super) file: ClusterFile,
    pub(super) name: String,
    /// The data directories. The named node's own directory comes first.
    pub(super) directories: Vec<Directory>,
    pub(super) scope: Scope,
}

impl Export {
    pub(super) fn of_set_aside(file: ClusterFile, name: String, directory: Directory) -> Export {
        Export { file, name, directories: vec![directory], scope: Scope::SetAside }
    }

    /// Returns the last index that the node acknowledged. Returns `None` for set-aside files, which need not reach it.
    fn acknowledged(&self, group: GroupId) -> Option<Index> {
        if self.scope != Scope::All {
            return None;
        }
        let own = &self.directories[0];
        let mark = own.read_at(MARK, 0, own.size(MARK).ok()??.try_into().ok()?).ok()?;
        acknowledged_in_mark(&mark, self.file.groups.count)?.get(group.position()).copied()
    }

    pub(super) fn has_files(&self) -> Result<bool, Failure> {
        for group in GroupId::all(self.file.groups.count) {
            if self.scope == Scope::All || set_aside::has(&self.directories[0], group)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

struct GroupExport {
    report: GroupReport<ExportedGroup>,
    text: String,
}

#[derive(Serialize)]
struct ExportReport<'a> {
    node: &'a str,
    set_aside: Vec<GroupReport<ExportedGroup>>,
    file: Option<&'a Path>,
}

#[derive(Serialize)]
struct ExportedGroup {
    group: u64,
    last: u64,
    term: u64,
    generation: u32,
    jobs: u64,
    live_jobs: usize,
    #[serde(flatten)]
    losses: LossReport,
    /// The last entry that the node had acknowledged, if the export ends before it.
    #[serde(skip_serializing_if = "Option::is_none")]
    acknowledged: Option<u64>,
}

/// Exports every group. Writes the backup to `to` if it is given and any data was readable.
pub(super) fn run(export: &Export, to: Option<&Path>) -> Result<Outcome, Failure> {
    let Export { file, name, directories, .. } = export;
    let mut file = file.clone();
    if directories[0].size(PER_GROUP_MARKER)?.is_some() {
        file.jobs.keep_finished_per.get_or_insert(RetentionScope::Group);
    }
    let mut draft = to.map(|to| new_draft(to).with_context(|| to.display().to_string())).transpose()?;
    let mut rows = Vec::new();
    let mut headers = Vec::new();
    for group in GroupId::all(file.groups.count) {
        let temp_dir = tempfile::tempdir()?;
        let mut copy = Directory::open(&temp_dir.path().join("copy"))?;
        // A backup needs every group, so we write an empty database for a group that has nothing readable.
        let (sealed, header) = match export_group(export, group, &copy, &mut file) {
            Ok(Some((row, sealed, header))) => {
                rows.push(row);
                (sealed, BackupHeader { node: name.to_owned(), source: BackupSource::Replica.into(), ..header })
            }
            unreadable => {
                rows.extend(unreadable.err().map(|why| GroupExport {
                    report: GroupReport::Failed { group: group.0, error: why.to_string() },
                    text: format!("group {}: cannot be read: {why}", group.0),
                }));
                copy.clear();
                copy = Directory::open(&temp_dir.path().join("copy"))?;
                backup::make_empty(&copy, group, WallTime(now_ms()), 0)?;
                let (sealed, header) = backup::seal(&copy)?;
                (sealed, BackupHeader { source: BackupSource::None.into(), ..header })
            }
        };
        headers.push(with_cluster_info(&file, group, header));
        if let Some(draft) = &mut draft {
            draft.write_all(&backup::preface(&headers[group.position()]))?;
            sealed.write_to(&copy, draft)?;
        }
    }
    let has_data = headers.iter().any(|header| header.source() == BackupSource::Replica);
    let written = if has_data { to } else { None };
    if let Some((mut draft, to)) = draft.zip(written) {
        let stored = verify(draft.as_file_mut(), true).and_then(|headers| persist_draft(draft, to, &headers, false));
        stored.with_context(|| to.display().to_string())?;
    }
    let (set_aside, mut text): (Vec<_>, Vec<_>) = rows.into_iter().map(|row| (row.report, row.text)).unzip();
    text.push(match written {
        Some(to) => format!("{}: `raftdeck restore` makes a cluster of it{}", to.display(), left_out(&headers)),
        None if has_data => {
            "--to FILE writes them to a backup; --group N continues a group without a quorum from them".into()
        }
        None => format!("{name} has set aside no entries that can be read"),
    });
    let failed = (to.is_some() && !has_data).then(|| "no backup was written".to_owned());
    Ok(Outcome { failed, ..Outcome::new(&ExportReport { node: name, set_aside, file: written }, text.join("\n")) })
}

/// Exports one group into `copy` and describes the result. Also merges the settings from the log into `file`, because a
/// restored cluster uses the cluster file in its backup.
fn export_group(
    export: &Export,
    group: GroupId,
    copy: &Directory,
    file: &mut ClusterFile,
) -> anyhow::Result<Option<(GroupExport, Sealed, BackupHeader)>> {
    let directories = Vec::from_iter(export.directories.iter().map(|directory| directory as &dyn Files));
    let Some(Exported { machine, end, losses }) = backup::export(&directories, export.scope, group, copy)? else {
        return Ok(None);
    };
    let (sealed, header) = backup::seal(copy)?;
    let state = machine.service();
    let applied = state.placement.config();
    let logged = if applied.version > 0 { &applied.settings } else { &state.placement.agreed().settings };
    if group == GroupId::FIRST
        && let Ok(settings) = ClusterSettings::parse(logged)
    {
        // If the file and the log disagree, prefer per-group retention, which keeps more jobs.
        let counts_per_group = file.jobs.keep_finished_per == Some(RetentionScope::Group);
        *file = settings.laid_over(file);
        if counts_per_group {
            file.jobs.keep_finished_per = Some(RetentionScope::Group);
        }
    }
    let generation = state.placement.origin().generation;
    let live_jobs = state.jobs.live_count();
    let mut lines = vec![format!(
        "group {}: up to index {} of term {}, generation {generation}; {}, {live_jobs} unfinished",
        group.0,
        end.index.0,
        end.term.0,
        count(header.jobs as usize, "job")
    )];
    lines.extend(loss_lines(&losses, IDS_SHOWN));
    if export.scope == Scope::All && generation > 0 && set_aside::has(&export.directories[0], group)? {
        lines.push(format!(
            "what {} has set aside from before a recovery is left out; `--set-aside --to FILE` exports that",
            export.name
        ));
    }
    let acknowledged = export.acknowledged(group).filter(|last| *last > end.index).map(|last| last.0);
    if let Some(acknowledged) = acknowledged {
        lines.push(format!("INCOMPLETE: {} had acknowledged entries up to index {acknowledged}", export.name));
    }
    let report = GroupReport::Read(ExportedGroup {
        group: group.0,
        last: end.index.0,
        term: end.term.0,
        generation,
        jobs: header.jobs,
        live_jobs,
        losses: LossReport::of(&losses),
        acknowledged,
    });
    Ok(Some((GroupExport { report, text: lines.join("\n  ") }, sealed, backup::with_losses(header, &losses))))
}

/// Adds the cluster's id and layout to a group's header. Only the first group's header holds the cluster file.
fn with_cluster_info(file: &ClusterFile, group: GroupId, header: BackupHeader) -> BackupHeader {
    let cluster_file = if group == GroupId::FIRST { file.to_toml() } else { String::new() };
    let mut header = BackupHeader { cluster_id: file.cluster_id.clone(), at_ms: now_ms(), cluster_file, ..header };
    if file.groups.count > 1 {
        header.group = group.0;
        header.groups = file.groups.count as u32;
        header.replicas = file.groups.replicas as u32;
        header.nodes = file.nodes.len() as u32;
    }
    header
}

fn left_out(headers: &[BackupHeader]) -> String {
    match gaps(headers).0.iter().filter(|gap| gap.left_out).count() {
        0 => String::new(),
        empty => format!(", with {}", count(empty, "empty group")),
    }
}
