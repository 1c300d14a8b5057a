//! What an operator does with a cluster of several groups.

use std::{fs, time::Duration};

use raftdeck_cluster::health::{
    Health,
    groups::{Group, State},
};
use raftdeck_shared::ids::NodeId;
use raftdeck_test_support::{
    cluster::{Cluster, kill_9},
    wait::{wait_for, wanted},
};

use super::metrics::{get, names};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until all groups are ok, have their wanted leaders, and meet a condition.
pub(crate) async fn settled(cluster: &Cluster, is_done: impl Fn(&[Group]) -> bool) -> Vec<Group> {
    let is_settled = |group: &Group| group.state == State::Ok && group.leader == group.wanted_leader;
    cluster
        .wait_on_statuses("the groups to settle", TIMEOUT, |statuses| {
            wanted(Health::of_statuses(&statuses).groups().to_vec(), |groups| {
                !groups.is_empty() && groups.iter().all(is_settled) && is_done(groups)
            })
        })
        .await
}

#[track_caller]
fn refuses(cluster: &Cluster, line: &str, code: i32, why: &str) {
    let output = cluster.call(&Vec::from_iter(line.split(' ')));
    assert!(output.code == code && output.err.contains(why), "{line}: {output:?}");
}

/// Writes the same key in each group, with different values.
fn write_keys(cluster: &Cluster) {
    for group in 1..=cluster.file.groups.count {
        cluster.run(&format!("keys put k value{group} --group {group}"));
    }
}

fn check_keys(cluster: &Cluster) {
    for group in 1..=cluster.file.groups.count {
        let found = cluster.run(&format!("keys get k --group {group}"));
        assert!(found.contains(&format!("value{group}")), "group {group}: {found}");
    }
}

pub(crate) fn replicas(groups: &[Group], node: u64) -> usize {
    groups.iter().filter(|group| group.replicas.contains(&NodeId(node))).count()
}

#[tokio::test]
async fn a_dead_node_is_replaced_and_is_used_again_when_it_returns() {
    let cluster = Cluster::with_options("--nodes 4 --groups 4 --replace-after 2s --tls");
    write_keys(&cluster);
    cluster.run("kill n4 --hard");
    settled(&cluster, |groups| replicas(groups, 4) == 0).await;
    cluster.up();
    settled(&cluster, |groups| replicas(groups, 4) == 3).await;
    check_keys(&cluster);
}

#[tokio::test]
async fn a_moved_replica_is_deleted_and_can_move_back() {
    let cluster = Cluster::with_options("--nodes 4 --groups 2");
    write_keys(&cluster);
    let group = settled(&cluster, |_| true).await.remove(1);
    let (old, new) = (group.leader.unwrap(), (1..=4).map(NodeId).find(|node| !group.uses(*node)).unwrap());
    refuses(&cluster, &format!("move 2 {new} {old}"), 1, "has no replica of group 2");
    refuses(&cluster, "move 3 n1 n2", 1, "no group 3: the cluster has groups 1 to 2");
    for (from, to, by_snapshot) in [(old, new, false), (new, old, false), (old, new, true)] {
        for node in group.replicas.iter().filter(|_| by_snapshot) {
            cluster.until(&format!("snapshot {node} --group 2"), "compacted").await;
        }
        cluster.run(&format!("move 2 {from} {to}"));
        cluster.node_until(from.0, "the old replica deleted", |status| status.groups[1].last == 0).await;
    }
    if settled(&cluster, |_| true).await[1].leader != Some(new) {
        cluster.run(&format!("transfer {new} --group 2"));
    }
    check_keys(&cluster);
    let next = group.replicas.iter().find(|node| **node != old).unwrap();
    cluster.run(&format!("transfer {next} --group 2"));
    settled(&cluster, |groups| groups[1].leader == Some(*next)).await;
    for verb in ["members", "status"] {
        let text = cluster.until(&format!("{verb} --group 2"), &format!("leader {next}")).await;
        assert!(!text.contains(&old.to_string()), "{text}");
    }
}

#[tokio::test]
#[ignore = "moves or refills the replicas of four groups several times"]
async fn nodes_are_added_drained_and_removed() {
    let mut cluster = Cluster::with_options("--nodes 3 --groups 4 --zones 3");
    write_keys(&cluster);
    refuses(&cluster, "up --groups 5", 1, "this cluster has 4 groups, not 5");
    refuses(&cluster, "drain n1", 1, "2 usable nodes would remain, and each group needs 3");
    refuses(&cluster, "remove n1 --force", 1, "add a node first");
    cluster.run("add n4 --zone z1");
    cluster.reload();
    let shares = |groups: &[Group]| [1, 2, 3, 4].map(|node| replicas(groups, node));
    settled(&cluster, |groups| shares(groups) == [2, 4, 4, 2]).await;
    assert!(cluster.run("drain n4").contains("2 replicas moved"));
    assert!(!cluster.run("groups --json").contains("n4"));
    cluster.run("drain n4 --undo");
    cluster.run("remove n1");

    // No spare node is left.
    cluster.run("kill n4 --hard");
    // `status` fails until the groups that n4 has led have elected others.
    wait_for("degraded groups", TIMEOUT, async || {
        wanted(cluster.call(&["status"]), |status| {
            status.code == 0 && status.out.contains("group 3: degraded, n4 missing")
        })
    })
    .await;
    refuses(&cluster, "remove n4", 1, "use --force if it is lost for good");
    assert!(cluster.run("remove n4 --force").contains("4 groups will lack a replica"));
    cluster.run("down");
    cluster.up();
    cluster.run("add spare");
    cluster.reload();
    settled(&cluster, |groups| replicas(groups, 5) == 4).await;
    check_keys(&cluster);
}

#[tokio::test]
#[ignore = "moves or refills the replicas of four groups several times"]
async fn all_groups_survive_restarts_and_an_emptied_disk() {
    let cluster = Cluster::with_options("--nodes 4 --groups 4");
    write_keys(&cluster);
    kill_9(cluster.all_statuses().await.iter().map(|status| status.pid));
    cluster.run("down");
    cluster.up();
    // One node is a learner of group 1, and the others are voters.
    let first = settled(&cluster, |_| true).await.remove(0);
    for node in [first.leader, (1..=4).map(NodeId).find(|node| !first.uses(*node))].map(Option::unwrap) {
        cluster.run(&format!("kill {node} --hard"));
        fs::remove_dir_all(cluster.path(&node.to_string())).unwrap();
        cluster.up();
        settled(&cluster, |_| true).await;
    }
    cluster.run("restart --rolling");
    check_keys(&cluster);
}

#[tokio::test]
async fn a_backup_of_all_groups_is_restored_on_other_nodes() {
    let old = Cluster::with_options("--nodes 3 --groups 3 --replicas 2");
    write_keys(&old);
    let job = old.call(&["submit", "echo", "kept", "--wait", "--json"]).json()["id"].clone();
    old.run("drain n1");
    let [backup, short] = ["backup", "short"].map(|name| old.path(name).display().to_string());
    assert!(old.run(&format!("backup {backup}")).contains("1 job of 3 groups"));
    old.run("down");
    refuses(&old, "recover n2", 1, "name the groups without a quorum with --group");

    let (mut new, bytes) = (Cluster::empty(), fs::read(&backup).unwrap());
    fs::write(&short, &bytes[..bytes.windows(15).rposition(|part| part == b"raftdeck backup").unwrap()]).unwrap();
    refuses(&new, &format!("restore {short}"), 1, "it is truncated: it has 2 of 3 groups");
    refuses(&new, &format!("restore {backup} --groups 2"), 1, "the backup has 3 groups, the new cluster has 2");
    refuses(&new, "up --nodes 2 --groups 2 --replicas 3", 2, "--replicas is 3, the limit is the number of nodes, 2");
    new.run(&format!("restore {backup} --nodes 4 --replicas 3"));
    new.reload();
    new.up();
    settled(&new, |groups| (1..=4).all(|node| replicas(groups, node) >= 2)).await;
    new.run("drain n2");
    check_keys(&new);
    assert!(new.run(&format!("job {job}")).contains("kept"));
}

#[tokio::test]
async fn metrics_readiness_and_status_cover_all_groups() {
    let cluster = Cluster::start(3, "[groups]\ncount = 3\nreplicas = 2\n");
    cluster.run("submit echo hi --wait");
    cluster.until("status", "default").await;
    let ask = |node: NodeId, path| get(cluster.file.by_id(node).unwrap().metrics.unwrap(), path);
    let all = wait_for("one line about jobs from their leader", TIMEOUT, async || {
        let all = [1, 2, 3].map(|node| ask(NodeId(node), "/metrics").1).concat();
        wanted(all, |all| all.matches("raftdeck_jobs{queue=\"default\",state=\"completed\",group=").count() == 1)
    });
    let (all, rules) = (all.await, include_str!("../../../config/monitoring/alerts.yaml"));
    assert!(names(rules).iter().all(|name| !name.starts_with("raftdeck_group_") || all.contains(name)), "{all}");

    let first = settled(&cluster, |_| true).await.remove(0);
    cluster.run(&format!("kill {} --hard", (1..=3).map(NodeId).find(|node| !first.uses(*node)).unwrap()));
    let names_group = async || wanted(ask(first.leader.unwrap(), "/readyz").1, |text| text.starts_with("group "));
    wait_for("the node to notice", TIMEOUT, names_group).await;
    refuses(&cluster, "status", 1, "no quorum in 2 groups");
}
