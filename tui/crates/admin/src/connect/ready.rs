//! Waits for newly started nodes to respond and elect a leader.
//!
//! A failed start usually means that a node exited, for example because its port is in use or its data belongs to
//! another cluster. We therefore also watch the processes, and report the error that the node logged.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use raftdeck_cluster::{
    health::{groups::Group, reports},
    snapshot::{Node, Snapshot},
};
use raftdeck_shared::{cluster::NodeEntry, ids::NodeId, wire::LinkState};

use super::{
    Target, one_node,
    poll::{self, PollResult},
};
use crate::launch::{
    directory::{ClusterDirectory, Started},
    terminal::Terminal,
};

/// Timeout for nodes to respond and elect a leader, not counting the time to read their data.
const READY_TIMEOUT: Duration = Duration::from_secs(15);

/// How long to wait for peers to connect to a started node. This allows for several attempts.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The slowest rate at which we expect a node to read its data at startup.
const READ_BYTES_PER_SECOND_MIN: u64 = 5_000_000;

/// Who responded at a node's address.
#[derive(Clone, Debug)]
pub enum Listener {
    Silent,
    /// The expected node, with its pid.
    Node(u32),
    /// Some other program or node, with a description.
    Other(String),
}

/// Finds out who is listening at a node's address.
pub async fn identify(directory: &ClusterDirectory, node: &NodeEntry) -> Listener {
    // Don't send a cluster id, so that a node from another cluster also responds with its pid.
    let credentials = directory.credentials.clone().into();
    let Ok(status) = one_node::status(&credentials, &node.api.to_string(), one_node::STATUS_TIMEOUT).await else {
        return Listener::Silent;
    };
    if status.cluster_id == directory.file.cluster_id && status.node == node.id.0 {
        return match directory.other_data_directory(node, status.pid) {
            Some(home) if node.api.is_local() => Listener::Other(format!(
                "{} runs from another directory: {} (pid {})",
                node.name,
                home.display(),
                status.pid
            )),
            Some(_) | None => Listener::Node(status.pid),
        };
    }
    let other = format!("node {} of cluster {:?} (pid {})", status.name, status.cluster_id, status.pid);
    Listener::Other(format!("{}: {} is taken by {other}", node.name, node.api))
}

/// Records the process of a running node, even if the node was started by hand.
pub async fn adopt(directory: &ClusterDirectory, node: &NodeEntry) {
    if directory.process(node).is_none()
        && let Listener::Node(pid) = identify(directory, node).await
    {
        directory.adopt(node, pid);
    }
}

/// Starts stopped nodes, in their tabs or alongside the others. Waits for them to respond, but not for a leader.
pub async fn start(directory: &ClusterDirectory, nodes: &[&NodeEntry]) -> Result<(), String> {
    let mut started = Vec::new();
    for &node in nodes {
        started.push((node, directory.start_beside_others(node)?));
    }
    join_all(started.iter().map(|(node, started)| wait_for_node(directory, node, started))).await.into_iter().collect()
}

/// Starts stopped nodes. Waits until all local nodes respond and every group has a leader.
pub async fn start_all(
    directory: &ClusterDirectory,
    nodes: &[&NodeEntry],
    terminal: Option<&Terminal>,
) -> Result<Snapshot, String> {
    let mut started = Vec::new();
    for &node in nodes {
        started.push((node, directory.start(node, terminal)?));
    }
    let snapshot = wait_for_leaders(directory, &started).await?;
    if started.is_empty() || !has_pending_link(&snapshot) {
        return Ok(snapshot);
    }
    wait_for_links(directory).await;
    wait_for_leaders(directory, &started).await
}

/// Waits briefly for the running nodes to connect to each other. Until then, a newly started node doesn't count towards
/// the quorum, and the next command would wrongly warn about losing it.
pub async fn wait_for_links(directory: &ClusterDirectory) {
    let target = Target::of_directory(directory);
    // Ignore a timeout. A link that stays down is a partition, not a failed start.
    let _: Result<(), String> = poll::until(CONNECT_TIMEOUT, async || {
        if has_pending_link(&target.query_nodes().await.snapshot()) {
            return Ok(PollResult::NotYet("a link is down".to_owned()));
        }
        Ok(PollResult::Done(()))
    })
    .await;
}

/// Returns true if any link between two running members is down.
fn has_pending_link(snapshot: &Snapshot) -> bool {
    let members = Vec::from_iter(snapshot.statuses().filter(|status| !snapshot.is_removed(Some(status.id()))));
    let mut peers = members.iter().flat_map(|status| &status.peers);
    peers.any(|peer| peer.link() == LinkState::Down && members.iter().any(|status| status.node == peer.node))
}

/// Waits until all local nodes respond and every group has a leader.
async fn wait_for_leaders(directory: &ClusterDirectory, started: &[(&NodeEntry, Started)]) -> Result<Snapshot, String> {
    let target = Target::of_directory(directory);
    poll_while_alive(directory, started, async || {
        let snapshot = target.query_nodes().await.snapshot();
        // Only wait for local nodes. Members on other machines still appear in the snapshot.
        let is_local = |row: &&Node| directory.file.nodes.iter().any(|node| Some(node.id) == row.id);
        let unreachable = snapshot.nodes.iter().filter(is_local).filter(|row| !row.answers());
        let unreachable: Vec<String> = unreachable.map(|node| node.name.clone()).collect();
        if !unreachable.is_empty() {
            return PollResult::NotYet(format!("{} did not answer", unreachable.join(", ")));
        }
        let health = &snapshot.health;
        // A group is ready once it has a leader and a majority of its voters is present. With several groups, we also
        // wait until the placement table names the group's preferred leader.
        let is_ready = |group: &Group| {
            let has_majority = group.network.voters.majority(|voter| !group.missing.contains(&voter));
            let awaits_table = health.has_several_groups() && group.wanted_leader.is_none();
            group.leader.is_some() && has_majority && !awaits_table
        };
        match health.groups().iter().find(|group| !is_ready(group)) {
            Some(group) if health.has_several_groups() => {
                PollResult::NotYet(format!("group {} elected no leader", group.id.0))
            }
            Some(_) => PollResult::NotYet("no leader was elected".to_owned()),
            None => PollResult::Done(snapshot),
        }
    })
    .await
}

/// Waits until a started node answers.
pub async fn wait_for_node(directory: &ClusterDirectory, node: &NodeEntry, started: &Started) -> Result<(), String> {
    poll_while_alive(directory, &[(node, started.clone())], async || match identify(directory, node).await {
        Listener::Node(pid) if pid == started.process.pid => PollResult::Done(()),
        _ => PollResult::NotYet(format!("{} did not answer", node.name)),
    })
    .await
}

/// Waits until a node has applied the leader's current commit index, and all of the node's groups work again.
pub async fn wait_until_caught_up(directory: &ClusterDirectory, name: &str) -> Result<(), String> {
    let target = Target::of_directory(directory);
    // Fix the commit indexes to reach when we first see them, so that new writes don't keep moving the goal.
    let mut committed = None;
    let mut group_commits = BTreeMap::new();
    poll_while_alive(directory, &[], async || {
        let snapshot = target.query_nodes().await.snapshot();
        committed = committed.or_else(|| snapshot.leader().map(|leader| leader.commit));
        let has_caught_up = snapshot.node(name).ok().and_then(|row| row.status()).is_some_and(|status| {
            let node = NodeId(status.node);
            let health = &snapshot.health;
            let mut groups = health.groups().iter().filter(|group| group.replicas.contains(&node));
            committed.is_some_and(|committed| status.applied >= committed)
                && groups.all(|group| {
                    let commit = reports::replica(status, group.id).map_or(0, |own| own.commit);
                    let works = group.leader.is_some() && !group.missing.contains(&node);
                    works && commit >= *group_commits.entry(group.id).or_insert(group.commit)
                })
        });
        if has_caught_up { PollResult::Done(()) } else { PollResult::NotYet(format!("{name} did not catch up")) }
    })
    .await
}

/// Returns how long to wait for the nodes: enough for several elections, plus time to read their databases.
fn startup_timeout(directory: &ClusterDirectory) -> Duration {
    // In slow motion, a single election takes seconds.
    let election = READY_TIMEOUT.max(5 * Duration::from_millis(directory.file.timing.election_max_ms));
    let directories = directory.file.nodes.iter().filter_map(|node| directory.data_directory(node).read_dir().ok());
    let databases = directories.flatten().flatten().filter(|file| file.file_name().to_string_lossy().contains(".db"));
    let bytes: u64 = databases.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum();
    election + Duration::from_secs(bytes / READ_BYTES_PER_SECOND_MIN)
}

/// Polls until `check` is done. Fails early if one of the started nodes exits.
async fn poll_while_alive<T>(
    directory: &ClusterDirectory,
    started: &[(&NodeEntry, Started)],
    mut check: impl AsyncFnMut() -> PollResult<T>,
) -> Result<T, String> {
    let time_limit = startup_timeout(directory);
    poll::until(time_limit, async || {
        let why = match check().await {
            PollResult::NotYet(why) => why,
            done => return Ok(done),
        };
        if let Some((node, ended)) = started.iter().find(|(_, started)| !started.process.is_alive()) {
            return Err(match identify(directory, node).await {
                Listener::Other(description) => description,
                Listener::Silent | Listener::Node(_) => directory.end_reason(node, ended),
            });
        }
        Ok(PollResult::NotYet(format!("{why} within {} s", time_limit.as_secs())))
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
        assert_eq!(startup_timeout(&directory).as_secs(), 15);
        let home = directory.data_directory(&directory.file.nodes[0]);
        fs::create_dir_all(&home).unwrap();
        fs::File::create(home.join("g2.state.db")).unwrap().set_len(100_000_000).unwrap();
        assert_eq!(startup_timeout(&directory).as_secs(), 35);
    }
}
