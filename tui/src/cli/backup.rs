//! `backup`: copies the state of a running cluster to a file.
//!
//! The leader only says which entry was the last one at the time of the call. A follower that has it makes the copy; the
//! leader does so if no follower can. The file gets its name when it is complete, checked and on the disk.
//!
//! Several groups are copied one after the other, each as of its own index.

use std::{
    fs::File,
    io::{Seek as _, SeekFrom, Write as _},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::Context as _;
use clap::Args;
use raftdeck_node::storage::backup;
use raftdeck_shared::{
    ids::GroupId,
    wire::{self, BackupHeader, Member, MembersReply, backup_part::Part},
};
use serde_json::json;
use tempfile::NamedTempFile;

use super::Out;
use crate::{
    cluster::{CALL_WITHIN, Target, ask, members::name},
    failure::{Failure, print_to_stderr},
    plain::plain,
    signals::Signals,
    text::ms,
};

/// A command that takes longer says what it waits for.
const SILENT_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub struct Backup {
    /// File to write
    file: PathBuf,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
}

pub async fn run(target: &Target, args: &Backup, out: Out) -> Result<(), Failure> {
    let start = Instant::now();
    let path = args.file.display().to_string();
    if !args.force && args.file.exists() {
        return Err(format!("{path} exists; --force replaces it").into());
    }
    let mut signals = Signals::listen()?;
    // A file that is not complete is removed when this ends, also by a signal.
    let mut draft = new_draft(&args.file).with_context(|| path.clone())?;
    signals.or("backup", copy_all(target, draft.as_file_mut())).await?;
    let header = put_in_place(draft, args).with_context(|| path.clone())?;
    let BackupHeader { index, jobs, bytes, groups, .. } = header;
    let (node, cluster, took_ms) = (plain(&header.node), plain(&header.cluster_id), ms(start.elapsed()));
    let json = json!({
        "file": path, "cluster": cluster, "node": node, "index": index, "jobs": jobs, "bytes": bytes, "took_ms": took_ms,
    });
    out.print(&json, || match groups {
        0 => format!("{path}: {jobs} jobs as of log index {index}, {bytes} bytes, copied from {node} in {took_ms} ms"),
        _ => format!("{path}: {jobs} jobs of {groups} groups, {bytes} bytes, copied in {took_ms} ms"),
    })
}

/// Creates a file in the same folder, which only its owner can read.
fn new_draft(file: &Path) -> anyhow::Result<NamedTempFile> {
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    Ok(tempfile::Builder::new().prefix(".raftdeck-backup-").tempfile_in(folder)?)
}

fn put_in_place(draft: NamedTempFile, args: &Backup) -> anyhow::Result<BackupHeader> {
    draft.as_file().sync_all()?;
    let header = backup::read(draft.reopen()?, |_, _, _| Ok(()))?;
    let folder = draft.path().parent().map(File::open).transpose()?;
    if args.force {
        draft.persist(&args.file)?
    } else {
        draft.persist_noclobber(&args.file)?
    };
    folder.map_or(Ok(()), |folder| folder.sync_all())?;
    Ok(header)
}

async fn copy_all(target: &Target, file: &mut File) -> Result<(), Failure> {
    for group in 2..=copy(target, file).await?.groups {
        let target = Target { group: Some(GroupId(group.into())), ..target.clone() };
        copy(&target, file).await.map_err(|why| format!("group {group}: {}", why.message()))?;
    }
    Ok(())
}

/// Appends one group. Asks one member after the other until one has sent everything.
async fn copy(target: &Target, file: &mut File) -> Result<BackupHeader, Failure> {
    let members = target.client_of_caller()?.members(CALL_WITHIN).await?;
    let (start, mut whys) = (file.stream_position()?, Vec::new());
    for member in in_order(&members) {
        file.set_len(start)?;
        file.seek(SeekFrom::Start(start))?;
        match copy_from(target, member, members.index, file).await {
            Ok(header) => return Ok(header),
            Err(why) => whys.push(format!("{}: {why:#}", name(member))),
        }
    }
    Err(format!("no node can make a backup: {}", whys.join("; ")).into())
}

/// The followers with the most complete log first, and the leader last.
fn in_order(members: &MembersReply) -> Vec<&Member> {
    let mut order: Vec<&Member> = members.members.iter().filter(|member| !member.damaged).collect();
    order.sort_by_key(|member| (member.node == members.leader, std::cmp::Reverse(member.match_index)));
    order
}

async fn copy_from(target: &Target, member: &Member, min_index: u64, file: &mut File) -> anyhow::Result<BackupHeader> {
    let why = |status: tonic::Status| anyhow::Error::msg(ask::why(&status));
    let mut admin = ask::admin(&target.credentials, &member.api).map_err(why)?;
    let first = async {
        let request = ask::for_group(tonic::Request::new(wire::BackupRequest { min_index }), target.group);
        let mut parts = admin.backup(request).await?.into_inner();
        Ok((parts.message().await?, parts))
    };
    let (first, mut parts) = patiently(&format!("{} copies its state", name(member)), first).await.map_err(why)?;
    let Some(Part::Header(header)) = first.and_then(|first| first.part) else {
        anyhow::bail!("expected a header first");
    };
    file.write_all(&backup::preface(&header))?;
    while let Some(part) = parts.message().await.map_err(why)? {
        if let Some(Part::Data(bytes)) = part.part {
            file.write_all(&bytes)?;
        }
    }
    Ok(header)
}

/// Waits for `work`, and says so if it takes long.
pub async fn patiently<T>(what: &str, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    match tokio::time::timeout(SILENT_MAX, &mut work).await {
        Ok(done) => done,
        Err(_) => {
            print_to_stderr(&format!("waiting, {what}"));
            work.await
        }
    }
}
