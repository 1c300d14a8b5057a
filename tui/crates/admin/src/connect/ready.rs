//! Waits until started nodes answer and a leader is elected.
//!
//! Usually a start fails because a node ends: its port is in use, or its data belongs to another cluster. So the processes are
//! checked, too, and the error is the one that the node logged.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use raftdeck_cluster::{
    health::{groups::Group, reports},
    snapshot::{Node, Snapshot},
};
use raftdeck_shared::{cluster::NodeEntry, ids::NodeId, wire::LinkState};

use super::{
    Target, one_node,
    poll::{self, Seen},
};
use crate::launch::{
    directory::{ClusterDirectory, Started},
    terminal::Terminal,
};

/// Started nodes answer, and a leader is elected, within this time after they have read their data.
const READY_TIMEOUT: Duration = Duration::from_secs(15);

/// The peers of a started node try to connect to it several times within this time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A node reads its data at least so fast.
const READ_BYTES_PER_SECOND_MIN: u64 = 5_000_000;

/// The answer at the address of a node.
#[derive(Clone, Debug)]
pub enum Answer {
    Silent,
    /// The node, with this pid.
    Node(u32),
    /// Another program or another node; the text describes it.
    Other(String),
}

/// Asks for the status at the address of a node.
pub async fn identify(directory: &ClusterDirectory, node: &NodeEntry) -> Answer {
    // The call names no cluster, so that a node of another one tells its pid.
    let credentials = directory.credentials.clone().into();
    let Ok(status) = one_node::status(&credentials, &node.api.to_string(), one_node::STATUS_TIMEOUT).await else {
        return Answer::Silent;
    };
    if status.cluster_id == directory.file.cluster_id && status.node == node.id.0 {
        return match directory.other_home(node, status.pid) {
            Some(home) if node.api.is_local() => Answer::Other(format!(
                "{} runs from another directory: {} (pid {})",
                node.name,
                home.display(),
                status.pid
            )),
            Some(_) | None => Answer::Node(status.pid),
        };
    }
    let other = format!("node {} of cluster {:?} (pid {})", status.name, status.cluster_id, status.pid);
    Answer::Other(format!("{}: {} is taken by {other}", node.name, node.api))
}

/// Records the process of a node that runs, even if it was started by hand.
pub async fn adopt(directory: &ClusterDirectory, node: &NodeEntry) {
    if directory.process(node).is_none()
        && let Answer::Node(pid) = identify(directory, node).await
    {
        directory.adopt(node, pid);
    }
}

/// Starts nodes that do not run, in their tabs or beside the others, and waits until they answer. There may be no leader yet.
pub async fn start(directory: &ClusterDirectory, nodes: &[&NodeEntry]) -> Result<(), String> {
    let mut started = Vec::new();
    for &node in nodes {
        started.push((node, directory.start_beside_others(node)?));
    }
    join_all(started.iter().map(|(node, started)| one(directory, node, started))).await.into_iter().collect()
}

/// Starts nodes that do not run. Waits until all nodes of the folder answer and each group has a leader.
pub async fn start_all(
    directory: &ClusterDirectory,
    nodes: &[&NodeEntry],
    terminal: Option<&Terminal>,
) -> Result<Snapshot, String> {
    let mut started = Vec::new();
    for &node in nodes {
        started.push((node, directory.start(node, terminal)?));
    }
    let snapshot = elected(directory, &started).await?;
    if started.is_empty() || !has_pending_link(&snapshot) {
        return Ok(snapshot);
    }
    connected(directory).await;
    elected(directory, &started).await
}

/// Waits briefly until the running nodes have connected to each other. Before that, a node that has just started does not count
/// towards a quorum, so the next command would warn of losing it.
pub async fn connected(directory: &ClusterDirectory) {
    let target = Target::of_directory(directory);
    // A link that stays down is a partition, which does not make a start fail.
    let _: Result<(), String> = poll::until(CONNECT_TIMEOUT, async || {
        if has_pending_link(&target.ask().await.snapshot()) {
            return Ok(Seen::NotYet("a link is down".to_owned()));
        }
        Ok(Seen::Done(()))
    })
    .await;
}

/// Whether the link between two running members is down.
fn has_pending_link(snapshot: &Snapshot) -> bool {
    let members = Vec::from_iter(snapshot.statuses().filter(|status| !snapshot.is_removed(Some(status.id()))));
    let mut peers = members.iter().flat_map(|status| &status.peers);
    peers.any(|peer| peer.link() == LinkState::Down && members.iter().any(|status| status.node == peer.node))
}

async fn elected(directory: &ClusterDirectory, started: &[(&NodeEntry, Started)]) -> Result<Snapshot, String> {
    let target = Target::of_directory(directory);
    until(directory, started, async || {
        let snapshot = target.ask().await.snapshot();
        // Members that run elsewhere are shown, and not waited for.
        let is_own = |row: &&Node| directory.file.nodes.iter().any(|node| Some(node.id) == row.id);
        let silent = snapshot.nodes.iter().filter(is_own).filter(|row| !row.answers());
        let silent: Vec<String> = silent.map(|node| node.name.clone()).collect();
        if !silent.is_empty() {
            return Seen::NotYet(format!("{} did not answer", silent.join(", ")));
        }
        let health = &snapshot.health;
        let is_ready = |group: &Group| {
            let is_followed = group.network.voters.majority(|voter| !group.missing.contains(&voter));
            let awaits_table = health.has_several_groups() && group.wanted_leader.is_none();
            group.leader.is_some() && is_followed && !awaits_table
        };
        match health.groups().iter().find(|group| !is_ready(group)) {
            Some(group) if health.has_several_groups() => {
                Seen::NotYet(format!("group {} elected no leader", group.id.0))
            }
            Some(_) => Seen::NotYet("no leader was elected".to_owned()),
            None => Seen::Done(snapshot),
        }
    })
    .await
}

/// Waits until a started node answers.
pub async fn one(directory: &ClusterDirectory, node: &NodeEntry, started: &Started) -> Result<(), String> {
    until(directory, &[(node, started.clone())], async || match identify(directory, node).await {
        Answer::Node(pid) if pid == started.process.pid => Seen::Done(()),
        _ => Seen::NotYet(format!("{} did not answer", node.name)),
    })
    .await
}

/// Waits until a node has applied what the leader had committed when this was called, and each of its groups works again.
pub async fn caught_up(directory: &ClusterDirectory, name: &str) -> Result<(), String> {
    let target = Target::of_directory(directory);
    let (mut committed, mut of_groups) = (None, BTreeMap::new());
    until(directory, &[], async || {
        let snapshot = target.ask().await.snapshot();
        committed = committed.or_else(|| snapshot.leader().map(|leader| leader.commit));
        let has_caught_up = snapshot.node(name).ok().and_then(|row| row.status()).is_some_and(|status| {
            let node = NodeId(status.node);
            let health = &snapshot.health;
            let mut groups = health.groups().iter().filter(|group| group.replicas.contains(&node));
            committed.is_some_and(|committed| status.applied >= committed)
                && groups.all(|group| {
                    let commit = reports::replica(status, group.id).map_or(0, |own| own.commit);
                    let works = group.leader.is_some() && !group.missing.contains(&node);
                    works && commit >= *of_groups.entry(group.id).or_insert(group.commit)
                })
        });
        match has_caught_up {
            true => Seen::Done(()),
            false => Seen::NotYet(format!("{name} did not catch up")),
        }
    })
    .await
}

fn timeout(directory: &ClusterDirectory) -> Duration {
    // At classroom speed, one election takes seconds.
    let election = READY_TIMEOUT.max(5 * Duration::from_millis(directory.file.timing.election_max_ms));
    let directories = directory.file.nodes.iter().filter_map(|node| directory.home(node).read_dir().ok());
    let databases = directories.flatten().flatten().filter(|file| file.file_name().to_string_lossy().contains(".db"));
    let bytes: u64 = databases.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum();
    election + Duration::from_secs(bytes / READ_BYTES_PER_SECOND_MIN)
}

/// Looks until it is done, or one of the started nodes has ended.
async fn until<T>(
    directory: &ClusterDirectory,
    started: &[(&NodeEntry, Started)],
    mut look: impl AsyncFnMut() -> Seen<T>,
) -> Result<T, String> {
    let time_limit = timeout(directory);
    poll::until(time_limit, async || {
        let why = match look().await {
            Seen::NotYet(why) => why,
            done => return Ok(done),
        };
        if let Some((node, ended)) = started.iter().find(|(_, started)| !started.process.is_alive()) {
            return Err(match identify(directory, node).await {
                Answer::Other(words) => words,
                Answer::Silent | Answer::Node(_) => directory.end_reason(node, ended),
            });
        }
        Ok(Seen::NotYet(format!("{why} within {} s", time_limit.as_secs())))
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::launch::{directory::new_file, ports};

    #[test]
    fn nodes_with_much_data_get_more_time() {
        let dir = tempfile::tempdir().unwrap();
        let directory = ClusterDirectory::create(dir.path(), &new_file(ports::free(1).unwrap())).unwrap();
        assert_eq!(timeout(&directory).as_secs(), 15);
        let home = directory.home(&directory.file.nodes[0]);
        fs::create_dir_all(&home).unwrap();
        fs::File::create(home.join("g2.state.db")).unwrap().set_len(100_000_000).unwrap();
        assert_eq!(timeout(&directory).as_secs(), 35);
    }
}
