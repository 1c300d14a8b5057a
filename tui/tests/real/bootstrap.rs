//! Tests that a group is bootstrapped only once. After it loses its data, only an operator can make it continue.

use std::fs;

use raftdeck_cluster::health::{
    Health,
    groups::{Group, State},
};
use raftdeck_raft::{Index, LogStart};
use raftdeck_replica::{
    group::Command,
    storage::{self, Directory, Identity},
};
use raftdeck_shared::{
    groups::group_of_queue,
    ids::{GroupId, NodeId},
    wire::MemberRole,
};
use raftdeck_test_support::{
    cluster::Cluster,
    wait::{wait_for, wanted},
};
use serde_json::Value;

use super::{TIMEOUT, groups::settled};

fn json(cluster: &Cluster, line: &str) -> Value {
    cluster.call(&Vec::from_iter(line.split(' ').chain(["--json"]))).json()
}

fn submit(cluster: &Cluster, group: u64, payload: &str) -> u64 {
    let mut queues = (0..).map(|number| format!("q{number}"));
    let queue = queues.find(|queue| group_of_queue(queue, cluster.file.groups.count) == GroupId(group)).unwrap();
    cluster.run(&format!("submit echo {payload} --queue {queue} --delay 1h")).trim().parse().unwrap()
}

#[track_caller]
fn has(cluster: &Cluster, job: u64, payload: &str) {
    assert_eq!(json(cluster, &format!("job {job}"))["payload"], payload);
}

async fn holders(cluster: &Cluster, group: usize) -> Vec<String> {
    settled(cluster, |_| true).await[group - 1].replicas.iter().map(NodeId::to_string).collect()
}

/// Kills a node, and removes everything that it had on its disk.
fn lose_disk(cluster: &Cluster, node: &str) {
    cluster.run(&format!("kill {node} --hard"));
    fs::remove_dir_all(cluster.path(node)).unwrap();
    for beside in ["id", "generation"] {
        fs::remove_file(cluster.path(&format!("{node}.{beside}"))).unwrap();
    }
}

async fn states(cluster: &Cluster, is_done: impl Fn(&[State]) -> bool) -> Vec<State> {
    cluster
        .wait_on_statuses("the states of the groups", TIMEOUT, |statuses| {
            let states = Vec::from_iter(Health::of_statuses(&statuses).groups().iter().map(|group| group.state));
            wanted(states, |states| !states.is_empty() && is_done(states))
        })
        .await
}

#[tokio::test]
async fn new_disks_of_drained_founders_begin_no_second_copy() {
    let cluster = Cluster::with_options("--nodes 4 --groups 2 --replicas 2");
    let founders = holders(&cluster, 2).await;
    let job = submit(&cluster, 2, "old");
    founders.iter().for_each(|node| drop(cluster.run(&format!("drain {node}"))));
    // Wait for the deletion. Before that, the leader would still send its log, with the removal, to a new disk.
    cluster.all_until("the deletion of the replicas", |s| !founders.contains(&s.name) || s.groups[1].last == 0).await;
    founders.iter().for_each(|node| lose_disk(&cluster, node));
    cluster.up();
    let statuses =
        cluster.all_until("several election timeouts", |s| s.uptime_ms > 4 * cluster.file.timing.election_max_ms);
    for status in statuses.await.iter().filter(|status| founders.contains(&status.name)) {
        assert_eq!((status.groups[1].voters.len(), status.groups[1].last), (0, 0), "{status:?}");
    }
    has(&cluster, job, "old");
}

#[tokio::test]
async fn the_only_founder_with_a_new_disk_waits_for_later_nodes() {
    let mut cluster = Cluster::start(1, "");
    cluster.run("add n2");
    cluster.run("add n3");
    cluster.reload();
    let job = submit(&cluster, 1, "old");
    cluster.run("kill n2 --hard");
    cluster.run("kill n3 --hard");
    lose_disk(&cluster, "n1");
    cluster.run("restart n1");
    assert_eq!(
        cluster
            .node_until(1, "several election timeouts", |status| status.uptime_ms
                > 3 * cluster.file.timing.election_max_ms)
            .await
            .last,
        0
    );
    cluster.up();
    cluster.wait_until_equal().await;
    has(&cluster, job, "old");
}

#[tokio::test]
async fn a_lost_group_waits_for_the_operator_and_gives_no_id_again() {
    let cluster = Cluster::with_options("--nodes 2 --groups 2 --replicas 1");
    let holder = holders(&cluster, 2).await.remove(0);
    let old = submit(&cluster, 2, "old");
    lose_disk(&cluster, &holder);
    cluster.run(&format!("restart {holder}"));
    states(&cluster, |states| states == [State::Ok, State::Lost]).await;
    let output = cluster.call(&["status"]);
    assert!(output.code == 1 && output.err.contains("all replicas of 1 group are lost"), "{output:?}");
    let output = cluster.call(&["recover", "--group", "1", "--accept-data-loss"]);
    assert!(output.code == 1 && output.err.contains("needs no recovery"), "{output:?}");
    let output = cluster.call(&["recover", &holder, "--set-aside", "--group", "2", "--accept-data-loss"]);
    assert!(output.code == 1 && output.err.contains("has set aside nothing of group 2"), "{output:?}");
    let backup = cluster.path("backup").display().to_string();
    fs::write(&backup, "complete").unwrap();
    let output = cluster.call(&["backup", &backup, "--force"]);
    assert!(output.code == 1 && fs::read(&backup).unwrap() == b"complete", "{output:?}");
    let output = cluster.call(&["recover", "--group", "2"]);
    assert!(output.code == 1 && output.out.contains("everything that the group had"), "{output:?}");
    assert_eq!(json(&cluster, "recover --group 2 --accept-data-loss")["source"], "empty");
    let new = submit(&cluster, 2, "new");
    assert!(new > old + 1_000_000_000, "{new}");

    // Without its mark, the node sets everything aside. The group continues from that.
    cluster.run(&format!("kill {holder} --hard"));
    fs::remove_file(cluster.path(&holder).join(storage::MARK)).unwrap();
    cluster.run(&format!("restart {holder}"));
    states(&cluster, |states| states == [State::Ok, State::Lost]).await;
    assert_eq!(json(&cluster, &format!("recover {holder} --set-aside"))["set_aside"][1]["live_jobs"], 1);
    assert_eq!(json(&cluster, &format!("recover {holder} --set-aside --group 2 --accept-data-loss"))["generation"], 2);
    has(&cluster, new, "new");
    assert!(submit(&cluster, 2, "newer") > new + 1);
}

#[tokio::test]
async fn emptying_a_group_without_a_survivor_spares_the_other_listed_groups() {
    let cluster = Cluster::with_options("--nodes 4 --groups 4 --replicas 2");
    let groups = settled(&cluster, |groups| groups.iter().all(|group| group.behind == Some(0))).await;
    let lost = &groups[1].replicas;
    let has_one_survivor = |group: &&Group| group.id.0 > 1 && group.replicas.difference(lost).count() == 1;
    let spared = groups.iter().find(has_one_survivor).unwrap().id.0;
    let job = submit(&cluster, spared, "old");
    lost.iter().for_each(|node| drop(cluster.run(&format!("kill {node} --hard"))));
    let down =
        states(&cluster, |states| states[1] == State::NoQuorum && states[spared as usize - 1] == State::NoQuorum);
    if down.await[0] == State::NoQuorum {
        cluster.run("recover --group 1 --accept-data-loss");
    }

    let output = cluster.call(&["recover", "--group", &format!("2,{spared}"), "--empty", "--accept-data-loss"]);
    assert!(output.code == 1 && output.err.contains("`raftdeck recover --group 2 --empty`"), "{output:?}");
    cluster.run(&format!("recover --group {spared} --accept-data-loss"));
    cluster.run("recover --group 2 --empty --accept-data-loss");
    has(&cluster, job, "old");
}

#[tokio::test]
async fn all_groups_continue_from_one_survivor_and_grow_again() {
    let mut cluster = Cluster::with_options("--nodes 3 --groups 3 --tls");
    let jobs = [2, 3].map(|group| submit(&cluster, group, "old"));
    cluster.run("keys put k kept");
    settled(&cluster, |groups| groups.iter().all(|group| group.behind == Some(0))).await;
    cluster.run("kill n1 --hard");
    cluster.run("kill n2 --hard");
    states(&cluster, |states| states == [State::NoQuorum; 3]).await;
    let output = cluster.call(&["recover", "--group", "2", "--accept-data-loss"]);
    assert!(output.code == 1 && output.err.contains("group 1 cannot commit"), "{output:?}");
    let output = cluster.run("recover --group 1,2,3 --accept-data-loss");
    assert!(output.contains("group 3 continues on n3") && output.contains("what only n1, n2 had"), "{output}");
    jobs.iter().for_each(|job| has(&cluster, *job, "old"));
    assert!(cluster.run("keys get k").contains("kept"));
    let new = submit(&cluster, 2, "new");

    cluster.run("add n4");
    cluster.run("remove n1 --force");
    cluster.reload();
    cluster.run("restart n2");
    settled(&cluster, |groups| groups.iter().all(|group| !group.uses(NodeId(1)))).await;
    cluster.run("kill n3 --hard");
    has(&cluster, new, "new");

    // As in a directory that comes from 0.2.0.
    std::fs::write(cluster.path("n2/keep-finished-per-group"), "").unwrap();
    let file = cluster.path("aside.backup").display().to_string();
    assert_eq!(json(&cluster, &format!("recover n2 --set-aside --to {file}"))["set_aside"][2]["jobs"], 1);
    let mut restored = Cluster::empty();
    assert!(restored.run(&format!("restore {file}")).contains("finished jobs in each group"));
    restored.reload();
    restored.up();
    has(&restored, jobs[1], "old");
}

#[tokio::test]
async fn the_only_group_continues_and_takes_its_old_voters_back() {
    let cluster = Cluster::start(3, "");
    let old = submit(&cluster, 1, "old");
    cluster.wait_until_equal().await;
    cluster.run("kill n1 --hard");
    cluster.run("kill n2 --hard");
    cluster.until("recover --group 1 --accept-data-loss", "continues on n3").await;
    let new = submit(&cluster, 1, "new");
    cluster.up();
    cluster.all_until("three voters", |s| s.generation == 1 && s.voters.len() == 3).await;
    has(&cluster, old, "old");
    has(&cluster, new, "new");
}

#[tokio::test]
async fn a_recovery_from_older_data_names_the_replica_that_has_more() {
    let cluster = Cluster::start(3, "");
    submit(&cluster, 1, "old");
    cluster.wait_until_equal().await;
    cluster.run("kill n3 --hard");
    fs::remove_file(cluster.path("n3").join(storage::MARK)).unwrap();
    cluster.run("restart n3");
    submit(&cluster, 1, "new");
    cluster.node_until(3, "a refill", |status| status.live_jobs == 2 && !status.damaged).await;
    cluster.run("kill n1 --hard");
    cluster.run("kill n2 --hard");
    let plan = async |line: &str| {
        let arguments = Vec::from_iter(line.split(' '));
        wait_for("a plan", TIMEOUT, async || wanted(cluster.call(&arguments), |output| !output.out.is_empty()))
            .await
            .out
    };
    let older = plan("recover n3 --set-aside --group 1").await;
    assert!(older.contains("not used: the log of n3") && older.contains("2 unfinished jobs"), "{older}");
    assert!(older.contains("the replica of n3 is set aside, and replaces"), "{older}");
    let newest = plan("recover --group 1").await;
    assert!(!newest.contains("not used") && !newest.contains("and replaces"), "{newest}");
}

#[tokio::test]
async fn corruption_is_reported_with_the_file_of_its_group() {
    let cluster = Cluster::with_options("--nodes 1 --groups 2 --replicas 1");
    settled(&cluster, |_| true).await;
    let job = submit(&cluster, 2, &"a".repeat(600));
    // A backup waits until the state databases have the job.
    cluster.run(&format!("backup {}", cluster.path("earlier").display()));
    cluster.run("down");
    let state = tokio_rusqlite::rusqlite::Connection::open(cluster.path("n1").join("g2.state.db")).unwrap();
    assert_eq!(state.execute("update payloads set bytes = zeroblob(length(bytes))", []), Ok(1));
    drop(state);
    cluster.up();
    let output = cluster.call(&["job", &job.to_string()]);
    assert!(output.code == 1 && output.err.contains("damaged: g2.state.db: the payload of job"), "{output:?}");
    let output = cluster.call(&["backup", &cluster.path("backup").display().to_string(), "--accept-data-loss"]);
    assert!(output.err.contains("damaged: g2.state.db: the payload of job"), "{output:?}");
    // The log still has the payload.
    assert!(output.code == 0 && output.out.contains(": 1 job of 2 groups"), "{output:?}");
}

#[tokio::test]
async fn a_replica_with_another_origin_keeps_its_data_and_halts() {
    let cluster = Cluster::start(3, "");
    let stop = async || {
        let last = cluster.wait_until_equal().await[2].last;
        cluster.all_until("the state databases", |status| status.remembered >= last).await;
        cluster.run("down");
    };
    let job = submit(&cluster, 1, "first");
    stop().await;
    // The same cluster file is used for a second cluster, whose n3 then meets the first.
    let swap = |node: &str, from: &str, to: &str| {
        for file in ["", ".id", ".generation"] {
            let path = |prefix| cluster.path(&format!("{prefix}{node}{file}"));
            fs::rename(path(from), path(to)).unwrap();
        }
    };
    ["n1", "n2", "n3"].iter().for_each(|node| swap(node, "", "first-"));
    cluster.up();
    submit(&cluster, 1, "second");
    submit(&cluster, 1, "third");
    stop().await;
    for node in ["n1", "n2"] {
        swap(node, "", "second-");
        swap(node, "first-", "");
    }
    cluster.up();
    assert_eq!(cluster.node_until(3, "a halt", |status| status.second_copy).await.live_jobs, 2);
    let output = cluster.call(&["status"]);
    assert!(output.code == 1 && output.err.contains("n3 has a second copy"), "{output:?}");
    has(&cluster, job, "first");
}

#[tokio::test]
async fn a_wrong_state_of_one_group_costs_no_other() {
    let cluster = Cluster::with_options("--nodes 3 --groups 3");
    let jobs = [2, 3].map(|group| submit(&cluster, group, "old"));
    let groups = settled(&cluster, |groups| groups.iter().all(|group| group.behind == Some(0))).await;
    let node = (1..=3).map(NodeId).find(|node| Some(*node) != groups[1].leader).unwrap();
    let storage_id = cluster.node_until(node.0, "its status", |_| true).await.storage_id;
    cluster.run(&format!("kill {node} --hard"));
    submit(&cluster, 2, "missed");
    {
        // Apply a different entry to its state database in place of the one it missed.
        let directory = Directory::open(&cluster.path(&node.to_string())).unwrap();
        let identity = Identity { cluster_id: cluster.file.cluster_id.clone(), node };
        let own = &mut storage::open_groups(&directory, 3, &identity).unwrap().groups[1];
        let last = own.found.entries.last().unwrap().clone();
        let membership = own.found.entries.iter().rev().find_map(|entry| match &entry.kind {
            raftdeck_raft::EntryKind::Membership(membership) => Some(*membership.clone()),
            _ => None,
        });
        for entry in &own.found.entries[own.machine.applied() as usize..] {
            match &entry.kind {
                raftdeck_raft::EntryKind::Command(bytes) => {
                    _ = own.machine.apply(entry.index.0, &Command::decode(bytes).unwrap());
                }
                _ => own.machine.apply_nothing(entry.index.0),
            }
        }
        own.machine.apply_nothing(last.index.0 + 1);
        let start = LogStart { index: Index(last.index.0 + 1), term: last.term, membership: membership.unwrap() };
        own.state_store.write(&mut own.state, &own.machine.take_changes(), &start).unwrap();
    }
    cluster.run(&format!("restart {node}"));
    let is_aside = |prefix| cluster.path(&node.to_string()).join(format!("{prefix}state.db.damaged")).exists();
    wait_for("the wrong state to be set aside", TIMEOUT, async || wanted(is_aside("g2."), |is| *is)).await;
    let resynced = cluster.node_until(node.0, "a refill", |status| status.groups[1].live_jobs == 2).await;
    assert_eq!(resynced.storage_id, storage_id);
    assert_eq!(["", "g2.", "g3."].map(is_aside), [false, true, false]);
    jobs.iter().for_each(|job| has(&cluster, *job, "old"));
}

#[tokio::test]
async fn a_volume_gets_its_vote_back_from_the_stand_in() {
    let cluster = Cluster::with_options("--nodes 3 --groups 2");
    let mut jobs = vec![submit(&cluster, 2, "kept")];
    settled(&cluster, |_| true).await;
    fs::create_dir(cluster.path("hidden")).unwrap();
    // Unmount and remount the volume of n3 twice. The files written meanwhile stay hidden under the mount point.
    for _ in 0..4 {
        cluster.run("kill n3 --hard");
        for (from, to) in [("n3", "moving"), ("hidden", "n3"), ("moving", "hidden")] {
            fs::rename(cluster.path(from), cluster.path(to)).unwrap();
        }
        cluster.run("restart n3");
        jobs.push(submit(&cluster, 2, "kept"));
        let storage_id = cluster.node_until(3, "its status", |_| true).await.storage_id;
        let client = cluster.client(None);
        for group in GroupId::all(2) {
            wait_for("n3 to vote with this directory", TIMEOUT, async || {
                let reply = client.in_group(group).members(TIMEOUT).await.map_err(|error| error.to_string())?;
                wanted(reply, |reply| {
                    reply
                        .members
                        .iter()
                        .any(|member| member.storage_id == storage_id && member.role() == MemberRole::Voter)
                })
            })
            .await;
        }
        settled(&cluster, |_| true).await;
    }
    cluster.run("kill n1 --hard");
    jobs.push(submit(&cluster, 2, "kept"));
    jobs.into_iter().for_each(|job| has(&cluster, job, "kept"));
}
