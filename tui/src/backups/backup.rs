//! `backup`: copies the state of a running cluster to a file.
//!
//! We ask the leader only for its last log index at the time of the call. A follower that has reached this index makes
//! the copy, and the leader is the fallback. The file gets its final name once it is complete, verified and synced.
//!
//! If there are several groups, they are copied in turn, each as of its own index.
//!
//! A backup is complete, or it fails. With `--accept-data-loss`, a degraded cluster is backed up as far as possible. A
//! group without a quorum is copied from the replica with the
//! newest log, and a group without any replica is left out. If no replica is intact, corrupt jobs are left out, with or
//! without a quorum. The file records these gaps, so that `restore` reports them too. An incomplete copy never replaces
//! an existing file, since that may be the last complete backup.

mod rotation;
mod space;

use std::{
    cmp::Reverse,
    fs::File,
    io::{self, IsTerminal as _, Seek as _, SeekFrom, Write as _},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::Context as _;
use clap::Args;
use futures_util::future::join_all;
use raftdeck_admin::{
    caller::Caller,
    command::{Context, Execute, Impact, Outcome, Roles, roles},
    connect::{CALL_TIMEOUT, Target, one_node},
    failure::Failure,
    members::read::name,
    out::Out,
    progress::ProgressLine,
    signals::Signals,
};
use raftdeck_cluster::{
    health::{groups::State, reports::selected_replica},
    snapshot::Snapshot,
};
use raftdeck_replica::storage::{Directory, rescue::salvage::Losses, snapshot::backup};
use raftdeck_shared::{
    client::ClientError,
    ids::GroupId,
    plain::plain,
    wire::{BackupHeader, BackupRequest, BackupSource, Member, MembersReply, backup_part::Part},
};
use raftdeck_text::{count, ms, now_ms};
use raftdeck_types::WallTime;
use serde::Serialize;
use tempfile::NamedTempFile;
use tonic::{Code, Status};

use self::space::SpaceCheck;
use super::salvage::{CorruptRecords, IDS_SHOWN, has_data, longer_log, loss_lines, rank};

/// How long to wait before telling the user what we are waiting for.
const PROGRESS_DELAY: Duration = Duration::from_secs(1);

/// Timeout for a node's status. It is longer than for the `status` command, since a busy node may have the newest log.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// How long to try the leader of a group that appears to have no quorum, before copying without one.
const NO_QUORUM_TIMEOUT: Duration = Duration::from_millis(500);

/// If a node sends no part of the backup for this long, we assume that it hangs.
const PART_TIMEOUT: Duration = Duration::from_secs(60);

/// The name prefix of a *draft*: the temporary file that we write a backup to before renaming it.
const DRAFT_PREFIX: &str = ".raftdeck-backup-";

const NOT_COMPLETE: &str = "nothing was written, and --accept-data-loss saves what the nodes have";

#[derive(Debug, Args)]
pub struct Backup {
    /// File to write, or `-` for stdout; with --keep, a directory
    file: PathBuf,
    /// Replace the file if it exists, unless the copy is incomplete
    #[arg(long)]
    force: bool,
    /// Without a quorum or an intact replica, save what the nodes have, although acknowledged jobs may be missing
    #[arg(long, conflicts_with_all = ["keep", "require_complete"])]
    accept_data_loss: bool,
    /// Fail if the copy would be incomplete, which is the default
    #[arg(long)]
    require_complete: bool,
    /// Add a dated file to the directory, and keep this cluster's newest N backups
    #[arg(long, value_name = "N", conflicts_with = "force", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
}

impl Execute for Backup {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        run(&context.target()?, self, &context.out).await
    }
}

/// A backup that has been written to its destination.
struct Stored {
    path: PathBuf,
    headers: Vec<BackupHeader>,
    snapshot: Snapshot,
}

#[derive(Serialize)]
struct BackupReport<'a> {
    file: &'a str,
    cluster: &'a str,
    node: &'a str,
    index: u64,
    jobs: u64,
    bytes: u64,
    took_ms: u64,
    complete: bool,
    incomplete_groups: Vec<Gap>,
}

async fn run(target: &Target, args: &Backup, out: &Out) -> Result<Outcome, Failure> {
    let start = Instant::now();
    let is_stdout = matches!(args.file.to_str(), Some("-" | "/dev/stdout"));
    let Stored { path, headers, snapshot } =
        if is_stdout { to_stdout(target, args).await? } else { to_file(target, args).await? };
    if first_defect(&headers).is_none() {
        record_backup_time(target, &snapshot, out).await;
    }
    let path = path.display().to_string();
    let jobs: u64 = headers.iter().map(|header| header.jobs).sum();
    let bytes: u64 = headers.iter().map(|header| header.bytes).sum();
    let BackupHeader { groups, node, cluster_id, .. } = &headers[0];
    let index = source_index(&headers[0]);
    let node = plain(node);
    let cluster = plain(cluster_id);
    let took_ms = ms(start.elapsed());
    let (gaps, lines) = gaps(&headers);
    let report = BackupReport {
        file: &path,
        cluster: &cluster,
        node: &node,
        index,
        jobs,
        bytes,
        took_ms,
        complete: gaps.is_empty(),
        incomplete_groups: gaps,
    };
    let path = plain(&path);
    let jobs = count(jobs as usize, "job");
    let text = match groups {
        0 => {
            format!("{path}: {jobs} as of log index {index}, {bytes} bytes, copied from {node} in {took_ms} ms{lines}")
        }
        _ => format!("{path}: {jobs} of {groups} groups, {bytes} bytes, copied in {took_ms} ms{lines}"),
    };
    let outcome = Outcome::new(&report, text);
    if is_stdout {
        // The backup itself has gone to stdout, so the report goes to stderr.
        let summary = if out.json { outcome.json } else { outcome.text };
        summary.lines().for_each(|line| target.caller.notify(line));
        return Ok(Outcome::PRINTED);
    }
    Ok(outcome)
}

async fn to_file(target: &Target, args: &Backup) -> Result<Stored, Failure> {
    let name = args.file.display().to_string();
    if args.keep.is_none() && !args.force && args.file.exists() {
        let how = if args.file.is_dir() { "--keep N writes into a directory" } else { "--force replaces it" };
        return Err(format!("{name} exists; {how}").into());
    }
    if args.force && args.file.exists() && !args.file.is_file() {
        return Err(format!("{name}: --force replaces only a regular file; `-` writes to stdout").into());
    }
    let mut signals = Signals::of(&target.caller)?;
    // The draft is deleted on drop, so neither an error nor a signal leaves an incomplete file behind.
    let draft = if args.keep.is_some() { rotation::new_draft(&args.file) } else { new_draft(&args.file) };
    let mut draft = draft.with_context(|| name.clone())?;
    let snapshot = signals.or("backup", copy_all(target, args, draft.as_file_mut(), &name)).await?;
    let headers = verify(draft.as_file_mut(), args.accept_data_loss).with_context(|| name.clone())?;
    let series = args.keep.map(|keep| rotation::Series::new(&args.file, &headers[0].cluster_id, keep as usize));
    let path = series.as_ref().map_or_else(|| args.file.clone(), |series| series.path_at(now_ms()));
    persist_draft(draft, &path, &headers, args.force).with_context(|| name.clone())?;
    if let Some(series) = series {
        series.prune(&path).with_context(|| format!("{} is written, but older backups remain", path.display()))?;
    }
    Ok(Stored { path, headers, snapshot })
}

/// Writes a backup to stdout by way of a temporary file. This lets another node take over if the source fails, stops a
/// slow reader from keeping a database frozen, and ensures that the reader sees nothing of a rejected copy.
async fn to_stdout(target: &Target, args: &Backup) -> Result<Stored, Failure> {
    if args.keep.is_some() {
        return Err(Failure::Usage("--keep needs a directory, not stdout".into()));
    }
    if !target.caller.is_command_line() || io::stdout().is_terminal() {
        return Err(Failure::Usage("a backup is binary: redirect stdout, or name a file".into()));
    }
    let mut file = tempfile::tempfile().with_context(no_temporary_file)?;
    let snapshot = copy_all(target, args, &mut file, &no_temporary_file()).await?;
    let headers = verify(&mut file, args.accept_data_loss)?;
    file.rewind()?;
    // Other commands ignore a closed pipe. Here, that would report a truncated backup as a success.
    let mut stdout = io::stdout().lock();
    io::copy(&mut file, &mut stdout).and_then(|_| stdout.flush()).context("cannot write the backup to stdout")?;
    Ok(Stored { path: args.file.clone(), headers, snapshot })
}

pub(super) fn no_temporary_file() -> String {
    format!("cannot write a temporary copy in {} (set TMPDIR to use another directory)", std::env::temp_dir().display())
}

/// Reports a complete backup to the nodes, for their metrics. Reaching one node is enough, as the others learn from it.
async fn record_backup_time(target: &Target, snapshot: &Snapshot, out: &Out) {
    let mut calls = Vec::new();
    for row in snapshot.nodes.iter().filter(|row| row.answers()) {
        calls.push(one_node::record_backup(&target.credentials, &row.api));
    }
    let replies = join_all(calls).await;
    if replies.iter().any(Result::is_ok) {
        return;
    }
    if let Some(status) = replies.into_iter().find_map(Result::err) {
        out.warn(&format!(
            "the backup is complete, but no node has recorded its time: {}",
            one_node::describe_status(&status)
        ));
    }
}

/// Returns the last log index that was copied. The header's index is higher by one for each corrupt job.
pub(super) fn source_index(header: &BackupHeader) -> u64 {
    header.index.saturating_sub(header.corrupt_jobs)
}

/// A group whose data in a backup may be incomplete.
#[derive(Serialize)]
pub struct Gap {
    group: u64,
    pub(super) left_out: bool,
    node: Option<String>,
    index: Option<u64>,
    #[serde(flatten)]
    corrupt: Option<CorruptRecords>,
}

/// Describes the groups whose data may be incomplete. Returns values for a report, and lines to append to its text.
pub fn gaps(headers: &[BackupHeader]) -> (Vec<Gap>, String) {
    let mut gaps = Vec::new();
    let mut lines = String::new();
    for (header, id) in headers.iter().zip(1..) {
        let node = plain(&header.node);
        let index = source_index(header);
        let group = if headers.len() > 1 { format!("group {id}") } else { "the cluster".to_owned() };
        match header.source() {
            BackupSource::Quorum | BackupSource::Etcd => {}
            BackupSource::Replica => {
                let mut corrupt = None;
                let losses = losses_of(header);
                let how = if losses.is_empty() { "without a quorum" } else { "from a corrupt replica" };
                lines += &format!(
                    "\n{group} was copied {how}: the backup has the log of {node} up to index {index}; \
                     what only other replicas have is missing"
                );
                if !losses.is_empty() {
                    corrupt = Some(CorruptRecords {
                        corrupt_jobs: header.corrupt_jobs,
                        corrupt_ids: header.corrupt_ids.clone(),
                        corrupt_tables: header.corrupt_tables.clone(),
                    });
                    lines.extend(loss_lines(&losses, IDS_SHOWN).iter().map(|line| format!("\n  {line}")));
                }
                gaps.push(Gap { group: id, left_out: false, node: Some(node), index: Some(index), corrupt });
            }
            BackupSource::None => {
                gaps.push(Gap { group: id, left_out: true, node: None, index: None, corrupt: None });
                // With several groups, the first one holds the users and keys, and the others hold the jobs.
                let what = if id == 1 { "users and keys" } else { "jobs" };
                lines += &format!("\n{group} had no healthy replica to copy and is left out: its {what} are missing");
            }
        }
    }
    (gaps, lines)
}

fn losses_of(header: &BackupHeader) -> Losses {
    Losses::from_wire(header.corrupt_jobs, &header.corrupt_ids, &header.corrupt_tables)
}

/// Creates a temporary file in the same directory as `file`, readable only by its owner.
pub(super) fn new_draft(file: &Path) -> anyhow::Result<NamedTempFile> {
    let directory = file.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."));
    Ok(tempfile::Builder::new().prefix(DRAFT_PREFIX).tempfile_in(directory)?)
}

/// Verifies the copy by reading it as a restore would.
pub(super) fn verify(file: &mut File, may_be_incomplete: bool) -> anyhow::Result<Vec<BackupHeader>> {
    file.rewind()?;
    let headers = backup::read(file, |_, _, _| Ok(()))?;
    if !may_be_incomplete && let Some(defect) = first_defect(&headers) {
        anyhow::bail!("{defect}; {NOT_COMPLETE}");
    }
    Ok(headers)
}

/// Syncs the draft and renames it to `path`. Only a complete copy may replace an existing file, and only with `force`.
pub(super) fn persist_draft(
    draft: NamedTempFile,
    path: &Path,
    headers: &[BackupHeader],
    force: bool,
) -> anyhow::Result<()> {
    draft.as_file().sync_all()?;
    let defect = first_defect(headers);
    if let Some(defect) = &defect {
        anyhow::ensure!(!path.exists(), "{defect}, so this file is not replaced; name a new one");
    }
    let directory = draft.path().parent().map(File::open).transpose()?;
    if force && defect.is_none() {
        draft.persist(path)?
    } else {
        draft.persist_noclobber(path)?
    };
    directory.map_or(Ok(()), |directory| directory.sync_all())?;
    Ok(())
}

fn first_defect(headers: &[BackupHeader]) -> Option<String> {
    headers.iter().zip(1..).find_map(|(header, group)| defect(header, group))
}

/// Returns the reason why this group's copy may contain less than an earlier backup, if there is one.
fn defect(header: &BackupHeader, group: u64) -> Option<String> {
    if header.source() == BackupSource::None || !losses_of(header).is_empty() {
        Some(format!("the copy lacks data of group {group}"))
    } else if header.source() == BackupSource::Replica {
        Some(format!("group {group} was copied without a quorum and may be stale"))
    } else {
        None
    }
}

/// Copies all groups into `file`, and returns the cluster's status at the start.
async fn copy_all(target: &Target, args: &Backup, file: &mut File, error_prefix: &str) -> Result<Snapshot, Failure> {
    let snapshot = target.ask_with_timeout(STATUS_TIMEOUT).await.require_snapshot()?;
    let health = &snapshot.health;
    let space = SpaceCheck::new(file, &snapshot)?;
    let mut has_copy = false;
    for group in health.groups() {
        let target = Target { group: health.has_several_groups().then_some(group.id), ..target.clone() };
        // A complete backup is worth waiting for an election.
        let is_hurried = args.accept_data_loss && group.state >= State::NoQuorum;
        let timeout = if is_hurried { NO_QUORUM_TIMEOUT } else { CALL_TIMEOUT };
        let is_copied =
            copy(&target, args, timeout, file, error_prefix, &space).await.map_err(|why| match target.group {
                Some(group) => format!("group {}: {}", group.0, why.message()).into(),
                None => why,
            })?;
        if !is_copied {
            append_empty_group(&target, &snapshot, group.id, file)?;
        }
        has_copy |= is_copied;
    }
    if has_copy {
        Ok(snapshot)
    } else {
        Err("no node that answers has intact data to copy; if the cluster is new, wait for its first leader; \
             otherwise, `raftdeck recover NODE --merge --to FILE` reads corrupt files"
            .into())
    }
}

/// A node to copy from, and the request to send it.
struct Source {
    name: String,
    api: String,
    request: BackupRequest,
}

/// Appends the copy of one group to `file`. Returns false if no node has a readable replica.
async fn copy(
    target: &Target,
    args: &Backup,
    quorum_timeout: Duration,
    file: &mut File,
    error_prefix: &str,
    space: &SpaceCheck,
) -> Result<bool, Failure> {
    let mut failures = Vec::new();
    match target.interactive_client()?.members(quorum_timeout).await {
        Ok(members) => {
            let request = BackupRequest { min_index: members.index, ..BackupRequest::default() };
            let source = |member: &Member| Source { name: name(member), api: member.api.clone(), request };
            let sources = Vec::from_iter(members_by_preference(&members).into_iter().map(source));
            if try_sources(target, &sources, file, error_prefix, space, &mut failures).await? {
                return Ok(true);
            }
            // A node that is merely busy may deliver a complete copy later. Settle for an incomplete copy only if every
            // source is corrupt or down.
            let is_down = |failure: &SourceFailure| failure.code == Some(Code::Unavailable);
            let is_all_corrupt = failures.iter().all(|failure| failure.is_corrupt() || is_down(failure));
            let Some(corrupt) = failures.iter().find(|failure| is_all_corrupt && failure.is_corrupt()) else {
                return Err(all_sources_failed(&failures));
            };
            if !args.accept_data_loss {
                return Err(format!("no replica is intact ({}); {NOT_COMPLETE}", corrupt.text).into());
            }
            target
                .caller
                .notify(&format!("no replica is intact, so this copy does without a quorum; {}", corrupt.text));
            failures.clear();
        }
        Err(ClientError::Refused { code: Code::PermissionDenied | Code::Unauthenticated, message }) => {
            return Err(message.into());
        }
        Err(_) if args.accept_data_loss => {}
        Err(_) => return Err(format!("without a quorum, a backup may lack acknowledged jobs; {NOT_COMPLETE}").into()),
    }
    // There is no quorum or no intact replica, so fall back to the replica with the newest log.
    let sources = sources_without_quorum(&target.ask_with_timeout(STATUS_TIMEOUT).await.require_snapshot()?);
    if try_sources(target, &sources, file, error_prefix, space, &mut failures).await? {
        return Ok(true);
    }
    if !failures.iter().all(SourceFailure::is_corrupt) {
        return Err(all_sources_failed(&failures));
    }
    failures.iter().for_each(|failure| target.caller.notify(&failure.text));
    Ok(false)
}

/// The reason why a node failed to send a copy.
#[derive(PartialEq)]
struct SourceFailure {
    node: String,
    code: Option<Code>,
    text: String,
}

impl SourceFailure {
    fn is_corrupt(&self) -> bool {
        self.code == Some(Code::DataLoss)
    }
}

fn all_sources_failed(failures: &[SourceFailure]) -> Failure {
    let texts = Vec::from_iter(failures.iter().map(|failure| failure.text.as_str()));
    format!("no node can make a backup: {}", texts.join("; ")).into()
}

/// Tries each source in turn. Returns true as soon as one has sent its whole copy.
async fn try_sources(
    target: &Target,
    sources: &[Source],
    file: &mut File,
    error_prefix: &str,
    space: &SpaceCheck,
    failures: &mut Vec<SourceFailure>,
) -> Result<bool, Failure> {
    let start = file.stream_position()?;
    for source in sources {
        let is_corrupt = failures.iter().any(|failure| failure.node == source.name && failure.is_corrupt());
        // Only ask a node for a partial copy if its full copy has failed because of corruption.
        if source.request.without_corrupt_jobs && !is_corrupt {
            continue;
        }
        let Err(why) = copy_from(target, source, file, space).await else {
            if source.request.with_log {
                let other_failures = failures.iter().filter(|failure| failure.node != source.name);
                other_failures.for_each(|failure| target.caller.notify(&failure.text));
            }
            return Ok(true);
        };
        // A local write error would recur with any source. After other errors, discard the partial copy and go on.
        if why.is::<io::Error>() {
            return Err(format!("{error_prefix}: {why}").into());
        }
        file.set_len(start)?;
        file.seek(SeekFrom::Start(start))?;
        let status = why.downcast_ref::<Status>();
        let text = format!("{}: {}", source.name, status.map_or_else(|| format!("{why:#}"), one_node::describe_status));
        let failure = SourceFailure { node: source.name.clone(), code: status.map(Status::code), text };
        if !failures.contains(&failure) {
            failures.push(failure);
        }
    }
    Ok(false)
}

/// Returns the nodes that have log entries for the group, best source first. Among nodes with equal logs, we first ask
/// each for a full copy and then for a copy without corrupt jobs. Only then do we move on to an older log.
fn sources_without_quorum(snapshot: &Snapshot) -> Vec<Source> {
    let all = Vec::from_iter(snapshot.nodes.iter().filter_map(|row| Some((row, selected_replica(row.status()?)))));
    let usable = all.iter().filter(|(_, replica)| has_data(replica) && !replica.second_copy);
    let mut attempts = Vec::from_iter(usable.flat_map(|(row, replica)| [(row, replica, false), (row, replica, true)]));
    attempts.sort_by_key(|(_, replica, is_partial)| (Reverse(rank(replica)), *is_partial));
    let sources = attempts.into_iter().map(|(row, replica, without_corrupt_jobs)| {
        let log_node =
            longer_log(replica, all.iter().filter_map(|(row, other_replica)| Some((row.id?.0, other_replica))))
                .map(|(node, _)| node);
        Source {
            name: row.name.clone(),
            api: row.api.clone(),
            request: BackupRequest { min_index: replica.commit.max(1), with_log: true, without_corrupt_jobs, log_node },
        }
    });
    sources.collect()
}

/// Appends an empty database in place of a group that could not be copied.
fn append_empty_group(target: &Target, snapshot: &Snapshot, group: GroupId, file: &mut File) -> anyhow::Result<()> {
    let health = &snapshot.health;
    let groups = health.groups();
    let directory = tempfile::tempdir()?;
    let files = Directory::open(directory.path())?;
    let at_ms = snapshot.statuses().map(|status| status.at_ms).fold(now_ms(), u64::max);
    backup::make_empty(&files, group, WallTime(at_ms), groups.iter().map(|group| group.commit).max().unwrap_or(0))?;
    let (sealed, header) = backup::seal(&files)?;
    let header = BackupHeader {
        cluster_id: snapshot.cluster_id().unwrap_or_default(),
        at_ms,
        group: group.0,
        groups: groups.len() as u32,
        replicas: groups.iter().map(|group| group.replicas.len()).max().unwrap_or(0) as u32,
        nodes: snapshot.nodes.len() as u32,
        source: BackupSource::None.into(),
        ..header
    };
    file.write_all(&preface(target, header))?;
    sealed.write_to(&files, file)?;
    Ok(())
}

/// Encodes a group's header. If the node sent no settings, records those of the caller's cluster file instead.
fn preface(target: &Target, mut header: BackupHeader) -> Vec<u8> {
    if header.group <= 1
        && header.cluster_file.is_empty()
        && let Some(file) = &target.file
    {
        header.cluster_file = file.to_toml();
    }
    backup::preface(&header)
}

/// Returns the undamaged members: first the followers, starting with the most complete log, and then the leader.
fn members_by_preference(members: &MembersReply) -> Vec<&Member> {
    let mut order: Vec<&Member> = members.members.iter().filter(|member| !member.damaged).collect();
    order.sort_by_key(|member| (member.node == members.leader, Reverse(member.match_index)));
    order
}

/// Streams one group's backup from a node, and appends it to `file`.
async fn copy_from(target: &Target, source: &Source, file: &mut File, space: &SpaceCheck) -> anyhow::Result<()> {
    let mut admin = one_node::admin(&target.credentials, &source.api)?;
    let first = async {
        let mut parts =
            admin.backup(one_node::for_group(tonic::Request::new(source.request), target.group)).await?.into_inner();
        Ok::<_, Status>((parts.message().await?, parts))
    };
    let (first, mut parts) = with_progress(&target.caller, &format!("{} copies its state", source.name), first).await?;
    let Some(Part::Header(header)) = first.and_then(|first| first.part) else {
        anyhow::bail!("expected a header first");
    };
    space.check(file, header.bytes)?;
    let progress = ProgressLine::new(&target.caller);
    let mut done = 0;
    let total = header.bytes;
    let group = target.group.map(|group| format!(" of group {}", group.0)).unwrap_or_default();
    let what = format!("copying MB{group} from {}", source.name);
    file.write_all(&preface(target, header))?;
    while let Some(part) =
        tokio::time::timeout(PART_TIMEOUT, parts.message()).await.context("it has stopped sending")??
    {
        if let Some(Part::Data(bytes)) = part.part {
            file.write_all(&bytes)?;
            done += bytes.len() as u64;
            progress.count(&what, done / 1_000_000, Some(total.div_ceil(1_000_000)));
        }
    }
    Ok(())
}

/// Awaits `work`, and tells the user if it takes long. On a terminal, the message includes the elapsed time.
pub async fn with_progress<T>(caller: &Caller, what: &str, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    let progress = ProgressLine::new(caller);
    let start = Instant::now();
    while progress.is_shown() {
        match tokio::time::timeout(PROGRESS_DELAY, &mut work).await {
            Ok(done) => return done,
            Err(_) => progress.show(|| format!("waiting, {what}: {}s", start.elapsed().as_secs())),
        }
    }
    match tokio::time::timeout(PROGRESS_DELAY, &mut work).await {
        Ok(done) => done,
        Err(_) => {
            caller.notify(&format!("waiting, {what}"));
            work.await
        }
    }
}
