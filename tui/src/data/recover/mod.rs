//! `recover`: the way back when most nodes of a cluster are lost for good. A node that is left becomes a new cluster of one.
//! `group` continues single groups instead, `set_aside` reads what a node has given up, and `merge` rebuilds a state from several nodes.
//!
//! What only the lost nodes had is lost. So the command first says what the node has, and changes something only if that is
//! accepted. The new cluster has another id: lost nodes that return can neither join nor disturb it.

mod group;
mod merge;
mod set_aside;

use std::{path::PathBuf, sync::Arc};

use clap::Args;
use futures_util::future::join_all;
use raftdeck_control::{
    caller::{Buffer, Caller},
    cluster::{
        Target,
        ready::{self, Answer},
    },
    commands::{
        ANYBODY, ActionKind, Bound, BoundPreview, Context, Execute, Impact, Outcome, Preview, Roles, Runs, Shown,
    },
    failure::Failure,
    launch::{ClusterDirectory, new_cluster_id},
};
use raftdeck_replica::storage::{
    Directory, FileMark, Files as _, GroupFiles, MARK, STATE,
    restore::{Survivor, recover, survey},
};
use raftdeck_shared::{
    cluster::{ClusterFile, NodeEntry},
    ids::GroupId,
};
use raftdeck_types::ordered::Collect as _;
use serde_json::json;

use super::restore::{blocking, check_founder, check_id, node_of_file};
use crate::Out;

#[derive(Clone, Debug, Args)]
pub struct Recover {
    /// Surviving node to recover from. With --group, the default is the one with the newest log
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
    /// Export the files that were set aside as a backup
    #[arg(long, value_name = "FILE", requires = "set_aside")]
    to: Option<PathBuf>,
    /// Rebuild the lost state of the stopped NODE from the corrupt files of several nodes. Name copies of their data directories, unless
    /// `up` created them
    #[arg(long, value_name = "DIR", num_args = 0.., conflicts_with_all = ["group", "set_aside"])]
    merge: Option<Vec<PathBuf>>,
    /// Data directory of NODE, if `up` did not create it. To create a new cluster, also pass --cluster with a new file that
    /// lists only this node
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Perform the recovery instead of printing what would be lost; --merge and --to do not need it
    #[arg(long)]
    accept_data_loss: bool,
}

impl Execute for Recover {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const RUNS: Runs = Runs::InShellOnly("it gives up data for good, and is run beside the files of a node");
    const SHOWN: Shown = Shown::Page;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        run(context, self, &context.out).await?;
        Ok(Outcome::PRINTED)
    }
}

impl BoundPreview for Recover {
    fn is_guarded(&self) -> bool {
        false
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        if let (Some(node), Some(_)) = (&self.node, &self.merge) {
            let after = "each of these groups has a state again; logs and votes stay".to_owned();
            let preview =
                Preview::new(format!("Merge a state for {node}?"), "some groups lack their state".to_owned(), after);
            return Ok(Bound::as_given(Preview { undo: "none needed".into(), ..preview }));
        }
        // Without these two options, the command only reports. It then ends with a refusal that names the first.
        let trial = Recover { accept_data_loss: false, to: None, ..self.clone() };
        let report = Arc::new(Buffer::default());
        let ended = run(context, &trial, &Out::new(Caller::Capturing(report.clone()), false)).await;
        let now = Vec::from_iter(report.text().lines()).join("; ");
        if now.is_empty() {
            ended?;
        }
        let source = self.node.as_deref().unwrap_or("the newest replica");
        let after = match &self.to {
            Some(file) => format!("{} is a backup of the files that were set aside", file.display()),
            None if self.empty => "the groups continue without any data".to_owned(),
            None => format!("only what {source} has is left"),
        };
        Ok(Bound::as_given(Preview {
            undo: "none".into(),
            ..Preview::new(format!("Recover from {source}?"), now, after)
        }))
    }
}

async fn run(context: &Context, args: &Recover, out: &Out) -> Result<(), Failure> {
    let cluster_args = &context.cluster_args;
    let Some(name) = args.node.as_ref().filter(|_| args.group.is_empty()) else {
        return group::run(&context.target()?, args, out).await;
    };
    // The node may have left the cluster file.
    if let Some(data) = args.data.as_ref().filter(|data| args.set_aside && data.is_dir()) {
        let file = Target::find(cluster_args)?.file.ok_or("--data needs the cluster's file: name it with --cluster")?;
        return set_aside::run((&file, name), &Directory::open(data)?, args.to.as_deref(), out);
    }
    let cluster_dir = match &args.data {
        Some(_) => None,
        None => Some(ClusterDirectory::open(&cluster_args.local_dir("recover")?)?),
    };
    let (file, node) = match &cluster_dir {
        Some(cluster_dir) => (cluster_dir.file.clone(), cluster_dir.node(name)?.clone()),
        None => node_of_file(cluster_args, name)?,
    };
    let data =
        args.data.clone().or(cluster_dir.as_ref().map(|cluster_dir| cluster_dir.home(&node))).unwrap_or_default();
    let is_directory = if args.set_aside { data.is_dir() } else { FileMark::exists(&data.join(MARK)) };
    if !is_directory {
        return Err(format!("{}: expected the data directory of a node", data.display()).into());
    }
    let directory = Directory::open(&data)?;
    if args.set_aside {
        return set_aside::run((&file, &node.name), &directory, args.to.as_deref(), out);
    }
    if let Some(named) = &args.merge {
        let mut others = named.clone();
        if let Some(cluster_dir) = &cluster_dir {
            let homes = file.nodes.iter().filter(|other| other.id != node.id).map(|other| cluster_dir.home(other));
            others.extend(homes.filter(|home| home.is_dir()));
        }
        return merge::run(&file, &node, &directory, &others, out);
    }
    if (GroupFiles { files: &directory, group: GroupId(2) }).size(STATE)?.is_some() {
        let how = "start the nodes that are left, and name the groups without a quorum with --group";
        return Err(format!("this cluster has several groups: {how}").into());
    }
    if let Some(cluster_dir) = &cluster_dir {
        check_silent(cluster_dir, &node).await?;
    }
    let name = node.name.clone();
    let failed = move |error| format!("{name}: {error}");
    let (surveyed, why) = (directory.clone(), failed.clone());
    let survivor = blocking("the log is read", move || survey(&surveyed).map_err(why)).await?;
    if survivor.identity.node != node.id {
        return Err(format!("{}: it belongs to {}, not to {}", data.display(), survivor.identity, node.name).into());
    }
    let cluster_id = match &cluster_dir {
        Some(_) => new_cluster_id(),
        None => {
            check_founder(&node)?;
            check_id(&file, &survivor.identity.cluster_id)?;
            if file.founders().count() > 1 {
                return Err(format!("the cluster file must have {} alone; add the others later", node.name).into());
            }
            file.cluster_id.clone()
        }
    };
    if !args.accept_data_loss {
        report(&survivor, &file, &node, None, out)?;
        return Err("nothing was changed; to begin the new cluster, add --accept-data-loss".into());
    }
    let (old, id) = (survivor.clone(), cluster_id.clone());
    let recovered = directory.clone();
    let new_file = file.clone();
    blocking("the new cluster is begun", move || recover(&recovered, &old, &id, &new_file).map_err(failed)).await?;
    directory.give_to_owner().map_err(|error| format!("{}: {error}", data.display()))?;
    if let Some(cluster_dir) = &cluster_dir {
        cluster_dir.change(|file| {
            file.cluster_id.clone_from(&cluster_id);
            file.nodes = vec![NodeEntry { joins: false, ..node.clone() }];
        })?;
    }
    report(&survivor, &file, &node, Some(&cluster_id), out)
}

/// Refuses while another node of the folder runs: the old cluster may be alive.
async fn check_silent(cluster_dir: &ClusterDirectory, survivor: &NodeEntry) -> Result<(), Failure> {
    let others: Vec<&NodeEntry> = cluster_dir.file.nodes.iter().filter(|node| node.id != survivor.id).collect();
    let answers = join_all(others.iter().map(|node| ready::identify(cluster_dir, node))).await;
    match others.iter().zip(answers).find(|(_, answer)| matches!(answer, Answer::Node(_))) {
        Some((node, _)) => {
            let how = "stop it first; if a majority can run, the cluster needs no recovery";
            Err(format!("{} still runs: {how}", node.name).into())
        }
        None => Ok(()),
    }
}

/// Prints what the node has, and what is or would be lost.
fn report(
    survivor: &Survivor,
    file: &ClusterFile,
    node: &NodeEntry,
    new_cluster: Option<&str>,
    out: &Out,
) -> Result<(), Failure> {
    let Survivor { identity, last, last_term, committed, members, damage } = survivor;
    let name = &node.name;
    let known = if members.is_empty() { file.founders().map(|node| node.id).collect_set() } else { members.clone() };
    let lost: Vec<String> = known.iter().filter(|id| **id != node.id).map(|id| file.name_of(*id)).collect();
    let json = json!({
        "node": name, "cluster": identity.cluster_id, "last": last.0, "term": last_term.0, "committed": committed.0,
        "lost_entries_up_to": damage.map(|damage| damage.until.0), "lost_members": lost, "new_cluster": new_cluster,
    });
    out.print(&json, || {
        let mut lines = vec![
            format!("{name}: its log ends at index {last} of term {}", last_term.0),
            format!("committed, as far as it knows: up to index {committed}; the entries after that are kept, too"),
            format!("lost members: {}; jobs and results that only they have are lost", lost.join(", ")),
        ];
        lines.extend(damage.map(|d| format!("the disk of {name} has lost entries, too: some up to index {}", d.until)));
        if let Some(cluster) = new_cluster {
            lines.push(format!(
                "{name} is now the only member of the new cluster {cluster}; `raftdeck add` adds others"
            ));
            lines.push("do not start the lost members again: they would continue the old cluster".into());
        }
        lines.join("\n")
    })
}
