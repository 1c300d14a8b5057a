//! `restore`: prepares the data directories of a new cluster from a backup or an etcd snapshot.
//!
//! Without `--data`, it prepares all nodes of a local cluster directory, which `up` can then start. With `--data`, it
//! prepares a single node of any cluster file, and is meant to be run on each machine.
//!
//! Invariants: existing data is never overwritten, and the new cluster never has the same id as the old one. The new
//! cluster keeps the settings that protect data, unless the operator drops them (see `settings`).

mod etcd;
mod origin;
mod settings;

use std::{
    fs::File,
    io::{self, IsTerminal as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};

use anyhow::Context as _;
use clap::Args;
use raftdeck_admin::{
    caller::Caller,
    cluster::up::warn_of_few_replicas,
    command::{ANYBODY, ActionKind, Change, Context, Impact, Outcome, Preview, Roles, Runs, Shown, Statuses},
    connect::ClusterArgs,
    failure::Failure,
    launch::{CLUSTER_FILE, ClusterDirectory, new_cluster_id},
};
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_replica::storage::{
    BACKUP, Directory, Identity, StorageError,
    rescue::restore,
    segments::trailer,
    snapshot::backup::{self, BackupError},
};
use raftdeck_shared::{
    cluster::{ClusterFile, GroupSettings, NODES_MAX, NodeEntry},
    ids::GroupId,
    task,
    wire::{BackupHeader, BackupSource},
};
use raftdeck_text::{count, ms, shell_path};
use serde::Serialize;
use tempfile::NamedTempFile;

pub use self::origin::SourceBackup;
use raftdeck_admin::{
    cluster::up::{NewCluster, existing},
    out::Out,
};

use super::backup::{Gap, gaps, no_temporary_file, with_progress};

#[derive(Clone, Debug, Args)]
pub struct Restore {
    /// File written by `backup`, or by `etcdctl snapshot save`; `-` reads stdin
    file: PathBuf,
    #[command(flatten)]
    new: NewCluster,
    /// Prepare only this node of the --cluster file, for a cluster on several machines
    #[arg(long, value_name = "NODE", requires = "data")]
    node: Option<String>,
    /// Data directory of that node
    #[arg(long, value_name = "DIR", requires = "node")]
    data: Option<PathBuf>,
    /// Restore without the TLS, retention and handlers of the cluster that was backed up
    #[arg(long)]
    drop_settings: bool,
    /// Hold the cluster until `raftdeck release`, even if the backup has no jobs or schedules
    #[arg(long)]
    hold: bool,
}

impl Change for Restore {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const RUNS: Runs = Runs::InShellOnly("it prepares another cluster");
    const SHOWN: Shown = Shown::Page;
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Arc<Checked>;
    type Plan = Arc<Checked>;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        Ok(Arc::new(check_all(&context.cluster_args, self, &context.out).await?))
    }

    fn plan(&self, _: &Snapshot, checked: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let Checked { plan, headers, .. } = &**checked;
        let into = plan.cluster_dir.clone().or_else(|| self.data.clone()).unwrap_or_default();
        let jobs = count(headers.iter().map(|header| header.jobs as usize).sum(), "job");
        let now = format!("{} without data", count(plan.nodes.len(), "node"));
        let after =
            format!("a new cluster has {jobs} in {}, with the keys and users", count(plan.file.groups.count, "group"));
        let prompt = format!("Restore {} into {}?", self.file.display(), into.display());
        Ok((Arc::clone(checked), Preview::new(prompt, now, after)))
    }

    async fn apply(&self, checked: Self::Plan, _: &Context) -> Result<Outcome, Failure> {
        write(&checked, self.hold).await
    }
}

#[derive(Clone)]
struct Plan {
    file: ClusterFile,
    nodes: Vec<(NodeEntry, PathBuf)>,
    /// The local cluster directory to write the cluster file to, if any.
    cluster_dir: Option<PathBuf>,
}

/// A backup that has been verified and checked against its target directories.
pub struct Checked {
    plan: Plan,
    backup: PathBuf,
    headers: Vec<BackupHeader>,
    notes: Vec<String>,
    from_etcd: Option<etcd::Converted>,
    /// The temporary copy of stdin, which is deleted on drop.
    _stdin_copy: Option<NamedTempFile>,
    start: Instant,
}

/// Verifies the backup, plans the new cluster, and checks that the two are compatible. Writes no node data.
async fn check_all(cluster_args: &ClusterArgs, args: &Restore, out: &Out) -> Result<Checked, Failure> {
    let start = Instant::now();
    let stdin_copy = if args.file == Path::new("-") { Some(copy_stdin()?) } else { None };
    let source = stdin_copy.as_ref().map_or(&*args.file, NamedTempFile::path);
    let path = source.to_owned();
    let convert = move || etcd::convert(&path).map_err(|error| format!("{}: {error}", path.display()));
    let from_etcd = blocking("the snapshot is read", convert).await?;
    let backup = from_etcd.as_ref().map_or(source, |converted| converted.backup.path()).to_owned();
    let path = backup.clone();
    let headers = blocking("the backup is checked", move || check(&path)).await?;
    let header = &headers[0];
    let old = settings::from_header(header).or_else(|why| if args.drop_settings { Ok(None) } else { Err(why) })?;
    let plan = match (&args.node, &args.data) {
        (Some(node), Some(data)) => Plan::for_node(cluster_args, node, data, header)?,
        _ if args.drop_settings => Plan::for_directory(cluster_args, args, header, None)?,
        _ => Plan::for_directory(cluster_args, args, header, old.as_ref())?,
    };
    let backed_up = header.groups.max(1) as usize;
    let wanted = plan.file.groups.count;
    if backed_up != wanted && from_etcd.is_none() {
        return Err(format!(
            "the backup has {}, the new cluster has {wanted}; they must be equal",
            count(backed_up, "group")
        )
        .into());
    }
    if !args.drop_settings && from_etcd.is_none() {
        check_settings(args, source, old.as_ref(), &plan, out).await?;
    }
    warn_of_few_replicas(&plan.file, out);
    let has_users = header.source() != BackupSource::None;
    let notes = from_etcd.as_ref().map_or_else(
        || settings::describe(old.as_ref(), &plan.file, has_users),
        |converted| converted.notes(&plan.file),
    );
    plan.check()?;
    Ok(Checked { plan, backup, headers, notes, from_etcd, _stdin_copy: stdin_copy, start })
}

#[derive(Serialize)]
struct RestoreReport<'a> {
    cluster: String,
    nodes: Vec<String>,
    index: u64,
    jobs: u64,
    took_ms: u64,
    complete: bool,
    incomplete_groups: Vec<Gap>,
    settings: &'a [String],
    etcd: Option<&'a etcd::Converted>,
    held: bool,
}

async fn write(checked: &Checked, hold: bool) -> Result<Outcome, Failure> {
    let Checked { headers, notes, from_etcd, start, .. } = checked;
    let plan = checked.plan.clone();
    let backup = checked.backup.clone();
    let header = &headers[0];
    let names: Vec<String> = plan.nodes.iter().map(|(node, _)| node.name.clone()).collect();
    let cluster = plan.file.cluster_id.clone();
    let cluster_dir = plan.cluster_dir.clone();
    let is_held = blocking("the state is written for each node", move || plan.execute(&backup, hold)).await?;
    let index = super::backup::source_index(header);
    let jobs = headers.iter().map(|header| header.jobs).sum::<u64>();
    let (gaps, mut lines) = gaps(headers);
    lines.extend(notes.iter().map(|note| format!("\n{note}")));
    if is_held {
        let dir_option = cluster_dir.as_ref().map(|dir| format!(" --dir {}", shell_path(dir))).unwrap_or_default();
        lines +=
            &format!("\nheld: nothing is claimed, scheduled or deleted until you run `raftdeck release{dir_option}`");
    }
    let took_ms = ms(start.elapsed());
    let nodes = count(names.len(), "node");
    let what = from_etcd.as_ref().map_or_else(|| count(jobs as usize, "job"), etcd::Converted::describe);
    let done = format!("{nodes} of cluster {cluster} prepared with {what} in {took_ms} ms");
    let text = match cluster_dir {
        Some(cluster_dir) => format!("{done}; to start it: raftdeck up --dir {}{lines}", shell_path(&cluster_dir)),
        None => done + &lines,
    };
    let report = RestoreReport {
        cluster,
        nodes: names,
        index,
        jobs,
        took_ms,
        complete: gaps.is_empty(),
        incomplete_groups: gaps,
        settings: notes,
        etcd: from_etcd.as_ref(),
        held: is_held,
    };
    Ok(Outcome::new(&report, text))
}

/// Copies stdin to a temporary file, because a restore reads the backup several times.
fn copy_stdin() -> Result<NamedTempFile, Failure> {
    if io::stdin().is_terminal() {
        return Err(Failure::Usage("expected a backup on stdin: redirect it, or name a file".into()));
    }
    let mut copy = NamedTempFile::with_prefix("stdin-").with_context(no_temporary_file)?;
    io::copy(&mut io::stdin().lock(), copy.as_file_mut()).with_context(no_temporary_file)?;
    Ok(copy)
}

/// Runs `work` on a blocking thread, and tells the user if it takes long.
pub async fn blocking<T: Send + 'static>(
    what: &str,
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, Failure> {
    Ok(with_progress(&Caller::CommandLine, what, task::spawn_blocking(work)).await??)
}

/// Verifies a whole backup file, and returns the header of each group.
fn check(path: &Path) -> Result<Vec<BackupHeader>, String> {
    let failed = |error: BackupError| format!("{}: {error}", path.display());
    let file = File::open(path).map_err(|e| failed(e.into()))?;
    let headers = backup::read(file, |_, _, _| Ok(())).map_err(failed)?;
    backup::check_log_format(&headers).map_err(failed)?;
    Ok(headers)
}

/// Fails if the new cluster would protect its data less than the old one did. Warns about other differences.
async fn check_settings(
    args: &Restore,
    source: &Path,
    old: Option<&ClusterFile>,
    plan: &Plan,
    out: &Out,
) -> Result<(), Failure> {
    let mut losses = old.map(|old| settings::losses(old, &plan.file)).unwrap_or_default();
    // Handlers given on the command line deliberately replace those in the backup.
    losses.retain(|loss| args.new.handlers.is_none() || !matches!(loss, settings::Loss::Handler(_)));
    if old.is_none() && plan.file.tls.is_none() {
        let path = source.to_owned();
        let count = move || count_users(&path).map_err(|error| format!("{}: {error}", path.display()));
        let users = blocking("the users of the backup are read", count).await?;
        if users > 0 {
            losses.push(settings::Loss::Users(users));
        }
    }
    if !losses.iter().any(settings::Loss::is_refused) {
        losses.iter().for_each(|loss| out.warn(&loss.to_string()));
        return Ok(());
    }
    let losses = losses.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
    let how = if old.is_none() && plan.cluster_dir.is_some() { "add --tls" } else { "change the new cluster file" };
    Err(format!("{losses}: {how}, or restore anyway with --drop-settings").into())
}

fn count_users(path: &Path) -> Result<usize, BackupError> {
    let temp_dir = tempfile::tempdir()?;
    let files = Directory::open(temp_dir.path())?;
    backup::read(File::open(path)?, |group, at, part| match group {
        GroupId::FIRST => {
            trailer::write_at(&files, BACKUP, at, part).map_err(|source| StorageError::Io { file: BACKUP, source })
        }
        _ => Ok(()),
    })?;
    Ok(backup::count_users(&files)?)
}

/// Loads the `--cluster` file and looks up a node in it, for commands that were given `--data`.
pub fn node_of_file(cluster_args: &ClusterArgs, name: &str) -> Result<(ClusterFile, NodeEntry), Failure> {
    let path = cluster_args.cluster.as_ref();
    let path =
        path.ok_or_else(|| Failure::Usage("--data needs --cluster with the file that the node will run with".into()))?;
    let file = ClusterFile::load(path)?;
    let node = file.node(name).cloned().ok_or_else(|| format!("{}: there is no node {name:?}", path.display()))?;
    Ok((file, node))
}

/// Fails if the node is set to join an existing cluster, and thus can't bootstrap a new one.
pub fn check_initial_member(node: &NodeEntry) -> Result<(), Failure> {
    if !node.joins {
        return Ok(());
    }
    let how = "delete that line on all machines, or write new files with `raftdeck init --from BACKUP`";
    Err(format!("in the cluster file, {} has joins = true, but must be one of the first members; {how}", node.name)
        .into())
}

/// Fails if the cluster file reuses the old cluster's id, since old and new nodes could then talk to each other.
pub fn check_id(file: &ClusterFile, old: &str) -> Result<(), Failure> {
    if file.cluster_id != old {
        return Ok(());
    }
    Err(format!("the old cluster has cluster_id {old:?}, too: choose another one for the new cluster").into())
}

impl Plan {
    fn for_node(cluster_args: &ClusterArgs, name: &str, data: &Path, header: &BackupHeader) -> Result<Plan, Failure> {
        let (file, node) = node_of_file(cluster_args, name)?;
        check_initial_member(&node)?;
        check_id(&file, &header.cluster_id)?;
        Ok(Plan { file, nodes: vec![(node, data.to_owned())], cluster_dir: None })
    }

    /// Plans to restore into a local cluster directory, with all its nodes as initial members. A new directory gets the
    /// settings of `old`, and one node per voter of the old cluster (or per node, if there were several groups).
    fn for_directory(
        cluster_args: &ClusterArgs,
        args: &Restore,
        header: &BackupHeader,
        old: Option<&ClusterFile>,
    ) -> Result<Plan, Failure> {
        let dir = cluster_args.local_dir("restore")?;
        let mut file = if ClusterDirectory::exists(&dir) {
            existing(&dir, &args.new, true)?.file
        } else {
            let nodes = u8::try_from(header.voters.max(header.nodes).max(header.replicas)).unwrap_or(u8::MAX);
            let defaults = old.map(|old| old.groups).unwrap_or_default();
            // A single-group backup doesn't record a replica count.
            let replicas = if header.replicas == 0 { defaults.replicas } else { header.replicas as usize };
            let groups = GroupSettings { count: header.groups as usize, replicas, ..defaults };
            let mut file = args.new.file(nodes.clamp(1, NODES_MAX as u8), groups)?;
            if let Some(old) = old {
                settings::copy_settings(old, &mut file, args.new.handlers.is_none());
            }
            file
        };
        if file.cluster_id == header.cluster_id {
            file.cluster_id = new_cluster_id();
        }
        file.nodes.iter_mut().for_each(|node| node.joins = false);
        let cluster_dir = ClusterDirectory::planned(&dir, file)?;
        let nodes =
            cluster_dir.file.nodes.iter().map(|node| (node.clone(), cluster_dir.data_directory(node))).collect();
        Ok(Plan { file: cluster_dir.file, nodes, cluster_dir: Some(dir) })
    }

    /// Checks that every node can be prepared, without creating any directory.
    fn check(&self) -> Result<(), Failure> {
        for (node, data) in &self.nodes {
            restore::founders(&self.file, node.id)?;
            if data.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
                open_new(data)?;
            }
        }
        Ok(())
    }

    /// Prepares all data directories or none. Writes the cluster file last, since `up` starts nothing without it.
    /// Returns whether the cluster is held.
    fn execute(&self, backup: &Path, mut is_held: bool) -> Result<bool, String> {
        let failed = |data: &Path, error: &dyn std::fmt::Display| format!("{}: {error}", data.display());
        let founders = self.nodes.iter().map(|(node, _)| restore::founders(&self.file, node.id));
        let founders = founders.collect::<Result<Vec<_>, _>>().map_err(|refusal| refusal.to_string())?;
        let directories = self.nodes.iter().map(|(_, data)| open_new(data)).collect::<Result<Vec<_>, _>>()?;
        for (index, (node, data)) in self.nodes.iter().enumerate() {
            let identity = Identity { cluster_id: self.file.cluster_id.clone(), node: node.id };
            let restored = File::open(backup)
                .map_err(Into::into)
                .and_then(|file| restore::restore(&directories[index], &identity, &founders[index], file, is_held));
            match restored {
                Ok(held) => is_held = held,
                Err(error) => {
                    directories[..index].iter().for_each(Directory::clear);
                    return Err(failed(data, &error));
                }
            }
        }
        for (directory, (_, data)) in directories.iter().zip(&self.nodes) {
            directory.give_to_owner().map_err(|e| failed(data, &e))?;
        }
        match &self.cluster_dir {
            Some(dir) if ClusterDirectory::open(dir).map_or(true, |cluster_dir| cluster_dir.file != self.file) => {
                ClusterDirectory::create(dir, &self.file)
                    .map(|_| is_held)
                    .map_err(|e| failed(&dir.join(CLUSTER_FILE), &e))
            }
            Some(_) | None => Ok(is_held),
        }
    }
}

/// Opens or creates a data directory. Fails if it already contains a node's data.
fn open_new(data: &Path) -> Result<Directory, String> {
    let failed = |error: &dyn std::fmt::Display| format!("{}: {error}", data.display());
    let directory = Directory::open(data).map_err(|error| failed(&error))?;
    if !directory.is_new().map_err(|error| failed(&error))? {
        return Err(failed(&BackupError::NotNew));
    }
    Ok(directory)
}
