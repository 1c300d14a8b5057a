//! `recover`: disaster recovery for a cluster that has permanently lost a majority of its nodes. By default, a
//! surviving node becomes a new single-node cluster. Alternatively, `group` recovers individual groups, `export` writes
//! the remaining data to a backup, and `merge` rebuilds a node's state from the files of several nodes.
//!
//! Data that only the lost nodes had is gone. The command therefore first reports what the survivor has, and changes
//! nothing until the operator accepts the loss. The new cluster gets a new id, so that lost nodes can neither join nor
//! disturb it if they come back.

mod export;
mod group;
mod merge;

use std::{path::PathBuf, sync::Arc};

use clap::{ArgGroup, Args};
use futures_util::future::join_all;
use raftdeck_admin::{
    command::{ANYBODY, ActionKind, Change, Context, Impact, Outcome, Preview, Roles, Runs, Shown, Statuses},
    connect::{
        Target,
        ready::{self, Listener},
    },
    failure::Failure,
    launch::{ClusterDirectory, new_cluster_id},
};
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_replica::storage::{
    Directory, FileMark, Files as _, GroupFiles, MARK, STATE,
    rescue::{
        restore::{Survivor, recover, survey},
        salvage::Scope,
    },
};
use raftdeck_shared::{
    cluster::{ClusterFile, NodeEntry},
    ids::GroupId,
};
use raftdeck_text::count;
use serde::Serialize;

use self::export::Export;
use super::{
    restore::{blocking, check_id, check_initial_member, node_of_file},
    salvage::{CorruptRecords, IDS_SHOWN, loss_lines},
};

#[derive(Clone, Debug, Args)]
#[command(group = ArgGroup::new("files").args(["set_aside", "merge"]))]
pub struct Recover {
    /// Surviving node to recover from. With --group, defaults to the node with the newest log
    #[arg(required_unless_present = "group")]
    node: Option<String>,
    /// Recover these groups within the running cluster, instead of creating a new cluster from NODE
    #[arg(long, value_name = "N,..", value_delimiter = ',', conflicts_with_all = ["data", "to"])]
    group: Vec<u64>,
    /// Restart the groups empty, without any of their data
    #[arg(long, requires = "group", conflicts_with = "set_aside")]
    empty: bool,
    /// List the data files that NODE has set aside (`*.damaged`); with --group, recover from them
    #[arg(long, requires = "node")]
    set_aside: bool,
    /// Write the data that --set-aside or --merge can read to a backup, without changing any node
    #[arg(long, value_name = "FILE", requires = "files")]
    to: Option<PathBuf>,
    /// Rebuild the lost state of the stopped NODE from the corrupt files of several nodes. Name copies of their data directories, unless
    /// `up` created them
    #[arg(long, value_name = "DIR", num_args = 0.., conflicts_with_all = ["group", "set_aside"])]
    merge: Option<Vec<PathBuf>>,
    /// Data directory of NODE, if `up` did not create it. To create a new cluster, also pass --cluster with a new file that
    /// lists only this node
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Perform the recovery instead of printing what would be lost. Not needed with --to, or if --merge loses nothing
    #[arg(long)]
    accept_data_loss: bool,
}

impl Change for Recover {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const RUNS: Runs = Runs::InShellOnly("it gives up data for good, and is run beside the files of a node");
    const SHOWN: Shown = Shown::Page;
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Arc<CheckedRecovery>;
    type Plan = Arc<CheckedRecovery>;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        if let Some(to) = &self.to
            && to.exists()
        {
            return Err(format!("{} exists", to.display()).into());
        }
        let recovery = find_recovery(context, self).await?;
        // Print the report even when refusing, because the operator needs it to decide.
        if let Some(why) = recovery.refusal(self)? {
            recovery.report()?.print(&context.out)?;
            return Err(why.into());
        }
        let report = context.for_preview(async { recovery.report_in_one_line() }).await?.unwrap_or_default();
        Ok(Arc::new(CheckedRecovery { recovery, report }))
    }

    fn plan(&self, _: &Snapshot, checked: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let source = self.node.as_deref().unwrap_or("the newest replica");
        let after = match (&checked.recovery, &self.to) {
            (Recovery::Merge { .. }, _) => {
                "each group that lacks its state has one again; logs and votes stay".to_owned()
            }
            (Recovery::Export(_), Some(file)) => {
                format!("{} is a backup of all that can be read", file.display())
            }
            (Recovery::Export(_), None) => "nothing changes".to_owned(),
            (Recovery::Groups(_), _) if self.empty => "the groups continue without any data".to_owned(),
            (Recovery::Groups(_) | Recovery::NewCluster(_), _) => format!("only what {source} has is left"),
        };
        Ok((Arc::clone(checked), Preview::new(format!("Recover from {source}?"), &checked.report, after)))
    }

    async fn apply(&self, checked: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        match &checked.recovery {
            Recovery::Groups(groups) => groups.recover(&context.target()?, &context.out).await,
            Recovery::Export(files) => export::run(files, self.to.as_deref()),
            Recovery::Merge { file, node, directories } => merge::run(file, node, directories, self.accept_data_loss),
            Recovery::NewCluster(new) => create_new_cluster(new).await,
        }
    }
}

pub struct CheckedRecovery {
    recovery: Recovery,
    /// A summary of the surviving data. Empty unless a preview is shown.
    report: String,
}

enum Recovery {
    Groups(group::TrialRuns),
    Export(Export),
    Merge { file: ClusterFile, node: Box<NodeEntry>, directories: Vec<Directory> },
    NewCluster(Box<NewCluster>),
}

/// A new cluster to be formed from one surviving node.
struct NewCluster {
    cluster_id: String,
    file: ClusterFile,
    node: NodeEntry,
    survivor: Survivor,
    data: PathBuf,
    directory: Directory,
    cluster_dir: Option<ClusterDirectory>,
}

impl Recovery {
    /// Returns the reason to stop after the report, such as a missing `--accept-data-loss`.
    fn refusal(&self, args: &Recover) -> Result<Option<&'static str>, Failure> {
        Ok(match self {
            Recovery::Groups(_) if !args.accept_data_loss => {
                Some("nothing was changed; to continue, add --accept-data-loss")
            }
            Recovery::NewCluster(_) if !args.accept_data_loss => {
                Some("nothing was changed; to begin the new cluster, add --accept-data-loss")
            }
            Recovery::Export(files) if args.to.is_some() && !files.has_files()? => Some("no backup was written"),
            _ => None,
        })
    }

    /// Reports the surviving data, without changing anything.
    fn report(&self) -> Result<Outcome, Failure> {
        match self {
            Recovery::Groups(groups) => Ok(groups.report()),
            Recovery::Export(files) => export::run(files, None),
            Recovery::Merge { directories, .. } => {
                let text = format!("the files of {} can be merged", count(directories.len(), "node"));
                Ok(Outcome { text, json: String::new(), failed: None })
            }
            Recovery::NewCluster(new) => Ok(report(&new.survivor, &new.file, &new.node, None)),
        }
    }

    fn report_in_one_line(&self) -> Result<String, Failure> {
        Ok(Vec::from_iter(self.report()?.text.lines()).join("; "))
    }
}

/// Determines which kind of recovery the arguments ask for, and checks that it is possible.
async fn find_recovery(context: &Context, args: &Recover) -> Result<Recovery, Failure> {
    let cluster_args = &context.cluster_args;
    let name = match &args.node {
        Some(name) if args.group.is_empty() => name,
        _ => return Ok(Recovery::Groups(group::plan_and_try_all(&context.target()?, args).await?)),
    };
    // An export doesn't look the node up, because it may have been removed from the cluster file.
    let only_exports = args.set_aside || (args.merge.is_some() && args.to.is_some());
    if let Some(data) = args.data.as_ref().filter(|data| only_exports && data.is_dir()) {
        let file = Target::find(cluster_args)?.file.ok_or("--data needs the cluster's file: name it with --cluster")?;
        let mut export = Export::of_set_aside(file, name.clone(), Directory::open(data)?);
        if !args.set_aside {
            export.directories.extend(merge::open_all(args.merge.as_deref().unwrap_or_default())?);
            export.scope = Scope::All;
        }
        return Ok(Recovery::Export(export));
    }
    let cluster_dir = match &args.data {
        Some(_) => None,
        None => {
            let needs_data = "`recover` needs the files of the node: name its data directory with --data";
            let local = cluster_args.local_dir("recover").map_err(|_| Failure::Usage(needs_data.into()))?;
            Some(ClusterDirectory::open(&local)?)
        }
    };
    let (file, node) = match &cluster_dir {
        Some(cluster_dir) => (cluster_dir.file.clone(), cluster_dir.node(name)?.clone()),
        None => node_of_file(cluster_args, name)?,
    };
    let data = args
        .data
        .clone()
        .or(cluster_dir.as_ref().map(|cluster_dir| cluster_dir.data_directory(&node)))
        .unwrap_or_default();
    let is_directory =
        if args.set_aside || args.to.is_some() { data.is_dir() } else { FileMark::exists(&data.join(MARK)) };
    if !is_directory {
        return Err(format!("{}: expected the data directory of a node", data.display()).into());
    }
    let directory = Directory::open(&data)?;
    if args.set_aside {
        return Ok(Recovery::Export(Export::of_set_aside(file, node.name, directory)));
    }
    if let Some(named) = &args.merge {
        let mut others = named.clone();
        if let Some(cluster_dir) = &cluster_dir {
            let data_dirs =
                file.nodes.iter().filter(|other| other.id != node.id).map(|other| cluster_dir.data_directory(other));
            others.extend(data_dirs.filter(|home| home.is_dir()));
        }
        let directories = [vec![directory], merge::open_all(&others)?].concat();
        if args.to.is_some() {
            return Ok(Recovery::Export(Export { file, name: node.name, directories, scope: Scope::All }));
        }
        return Ok(Recovery::Merge { file, node: Box::new(node), directories });
    }
    // The remaining case is a new single-node cluster, which is only possible with a single group.
    if (GroupFiles { files: &directory, group: GroupId(2) }).size(STATE)?.is_some() {
        let how = "start the nodes that are left, and name the groups without a quorum with --group";
        return Err(format!("this cluster has several groups: {how}").into());
    }
    if let Some(cluster_dir) = &cluster_dir {
        check_others_stopped(cluster_dir, &node).await?;
    }
    let name = node.name.clone();
    let failed = move |error| format!("{name}: {error}");
    let checked = directory.clone();
    let survivor = blocking("the log is read", move || survey(&checked).map_err(failed)).await?;
    if survivor.identity.node != node.id {
        return Err(format!("{}: it belongs to {}, not to {}", data.display(), survivor.identity, node.name).into());
    }
    let cluster_id = match &cluster_dir {
        Some(_) => new_cluster_id(),
        None => {
            check_initial_member(&node)?;
            check_id(&file, &survivor.identity.cluster_id)?;
            if file.founders().count() > 1 {
                return Err(format!("the cluster file must have {} alone; add the others later", node.name).into());
            }
            file.cluster_id.clone()
        }
    };
    let new = NewCluster { cluster_id, file, node, survivor, data, directory, cluster_dir };
    Ok(Recovery::NewCluster(Box::new(new)))
}

/// Turns the survivor into the only member of a new cluster.
async fn create_new_cluster(new: &NewCluster) -> Result<Outcome, Failure> {
    let NewCluster { cluster_id, file, node, survivor, data, directory, cluster_dir } = new;
    let name = node.name.clone();
    let failed = move |error| format!("{name}: {error}");
    let old = survivor.clone();
    let id = cluster_id.clone();
    let recovered = directory.clone();
    let new_file = file.clone();
    blocking("the new cluster is begun", move || recover(&recovered, &old, &id, &new_file).map_err(failed)).await?;
    directory.give_to_owner().map_err(|error| format!("{}: {error}", data.display()))?;
    if let Some(cluster_dir) = &cluster_dir {
        cluster_dir.change(|file| {
            file.cluster_id.clone_from(cluster_id);
            file.nodes = vec![NodeEntry { joins: false, ..node.clone() }];
        })?;
    }
    Ok(report(survivor, file, node, Some(cluster_id)))
}

/// Fails if another node in the cluster directory is running, since the old cluster may then still be alive.
async fn check_others_stopped(cluster_dir: &ClusterDirectory, survivor: &NodeEntry) -> Result<(), Failure> {
    let others: Vec<&NodeEntry> = cluster_dir.file.nodes.iter().filter(|node| node.id != survivor.id).collect();
    let answers = join_all(others.iter().map(|node| ready::identify(cluster_dir, node))).await;
    match others.iter().zip(answers).find(|(_, answer)| matches!(answer, Listener::Node(_))) {
        Some((node, _)) => {
            let how = "stop it first; if a majority can run, the cluster needs no recovery";
            Err(format!("{} still runs: {how}", node.name).into())
        }
        None => Ok(()),
    }
}

#[derive(Serialize)]
struct SurvivorReport<'a> {
    node: &'a str,
    cluster: &'a str,
    last: u64,
    term: u64,
    committed: u64,
    lost_entries_up_to: Option<u64>,
    lost_members: Vec<String>,
    new_cluster: Option<&'a str>,
    #[serde(flatten)]
    corrupt: CorruptRecords,
}

/// Reports what the node has, and what is or would be lost.
fn report(survivor: &Survivor, file: &ClusterFile, node: &NodeEntry, new_cluster: Option<&str>) -> Outcome {
    let Survivor { identity, last, last_term, committed, members, damage, losses } = survivor;
    let name = &node.name;
    let known = if members.is_empty() { file.founders().map(|node| node.id).collect() } else { members.clone() };
    let lost: Vec<String> = known.iter().filter(|id| **id != node.id).map(|id| file.name_of(*id)).collect();
    let mut lines = vec![
        format!("{name}: its log ends at index {last} of term {}", last_term.0),
        format!("committed, as far as it knows: up to index {committed}; the entries after that are kept, too"),
        format!("lost members: {}; jobs and results that only they have are lost", lost.join(", ")),
    ];
    lines.extend(damage.map(|d| format!("the disk of {name} has lost entries, too: some up to index {}", d.until)));
    lines.extend(loss_lines(losses, if new_cluster.is_some() { usize::MAX } else { IDS_SHOWN }));
    if let Some(cluster) = new_cluster {
        lines.push(format!("{name} is now the only member of the new cluster {cluster}; `raftdeck add` adds others"));
        lines.push("do not start the lost members again: they would continue the old cluster".into());
    }
    let corrupt = CorruptRecords {
        corrupt_jobs: losses.job_count(),
        corrupt_ids: losses.listed_ids(),
        corrupt_tables: losses.tables.iter().cloned().collect(),
    };
    let report = SurvivorReport {
        node: name,
        cluster: &identity.cluster_id,
        last: last.0,
        term: last_term.0,
        committed: committed.0,
        lost_entries_up_to: damage.map(|damage| damage.until.0),
        lost_members: lost,
        new_cluster,
        corrupt,
    };
    Outcome::new(&report, lines.join("\n"))
}
