//! What the commands of an operator say and do while nodes or quorums are missing.

use std::fs;

use raftdeck_shared::{
    groups::group_of_queue,
    ids::GroupId,
    wire::{LinkState, NewJob},
};
use raftdeck_test_support::{
    cluster::Cluster,
    wait::{wait_for, wanted},
};
use serde_json::{Value, json};

use super::{TIMEOUT, groups::settled};

fn restore(backup: &str, options: &[&str]) -> (Cluster, Value) {
    let mut new = Cluster::empty();
    let output = new.call(&[&["restore", backup, "--json"], options].concat()).json();
    new.reload();
    new.up();
    (new, output)
}

#[tokio::test]
async fn status_fails_without_a_quorum_and_new_disks_are_no_voters() {
    let cluster = Cluster::start(3, "");
    cluster.run("submit echo x --wait");
    cluster.wait_until_equal().await;
    cluster.run("kill n2 --hard");
    cluster.run("kill n3 --hard");
    let fails = || {
        let output = cluster.call(&["status", "--json"]);
        assert_eq!((output.code, output.err.as_str()), (1, "error: no quorum: nothing can be committed\n"));
        assert!(output.out.contains(r#""up":1,"ok":false},"can_commit":false"#), "{output:?}");
    };
    fails();
    // A leader that has not stepped down yet would begin to change the voters for a new disk.
    cluster.node_until(1, "no leader", |status| status.leader == 0).await;
    for node in ["n2", "n3"] {
        fs::remove_dir_all(cluster.path(node)).unwrap();
        cluster.run(&format!("restart {node}"));
    }
    fails();
    let pid = cluster.status(0).await.unwrap().pid;
    let output = cluster.call(&["restart", "--rolling", "--within", "200ms"]);
    assert!(output.code == 1 && output.err.contains("n1 cannot be stopped: without it, 0 of 3"), "{output:?}");
    assert_eq!(cluster.status(0).await.unwrap().pid, pid);

    cluster.run("kill n1 --hard");
    fs::remove_dir_all(cluster.path("n1")).unwrap();
    cluster.run("restart n1");
    let status = cluster.call(&["status", "--json"]).out;
    assert!(status.contains("group_lost") && status.contains(r#""up":0,"ok":false"#), "{status}");
}

#[tokio::test]
async fn a_rolling_restart_begins_with_the_node_that_is_down() {
    let cluster = Cluster::with_options("--nodes 3 --groups 2");
    cluster.run("kill n3 --hard");
    let output = cluster.run("restart --rolling");
    assert!(output.starts_with("n3 restarted") && output.lines().count() == 3, "{output}");
}

#[test]
fn a_rolling_restart_of_two_voters_warns_of_the_pause() {
    let cluster = Cluster::start(2, "");
    let output = cluster.call(&["restart", "--rolling"]);
    assert!(output.code == 0 && output.err.starts_with("warning: with fewer than 3 voters"), "{output:?}");
    assert_eq!(output.out.matches(" restarted").count(), 2, "{output:?}");
    let warning = "stopping n1 leaves the cluster without a quorum";
    assert!(cluster.run("restart n1 --dry-run").contains(warning));
    let output = cluster.call(&["restart", "n1"]);
    assert!(output.code == 0 && output.err.starts_with(&format!("warning: {warning}")), "{output:?}");
}

#[tokio::test]
async fn a_started_node_counts_towards_the_quorum_when_its_command_returns() {
    let cluster = Cluster::start(3, "");
    for start in ["up --bg", "restart n1"].repeat(3) {
        cluster.run("kill n1 --hard");
        cluster.wait_for_leader().await;
        cluster.run(start);
        for place in 0..3 {
            let peers = cluster.status(place).await.unwrap().peers;
            assert!(peers.iter().all(|peer| peer.link() == LinkState::Up), "after `{start}`: {peers:?}");
        }
    }
}

/// The survivor has the job in its log, and has never learnt whether it was committed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_without_a_quorum_has_the_whole_log_of_the_best_replica() {
    let old = Cluster::start(3, "");
    let kept = old.run("submit echo kept --delay 1h");
    let leader = old.wait_for_leader().await;
    let others: Vec<String> = old.file.nodes.iter().map(|n| n.name.clone()).filter(|n| *n != leader.name).collect();
    for node in &others {
        old.run(&format!("kill {node} --hard"));
    }
    let job = NewJob { handler: "echo".into(), payload: "last".into(), delay_ms: 3_600_000, ..NewJob::default() };
    let request = raftdeck_shared::wire::SubmitRequest { job: Some(job), session: None };
    let mut jobs = old.jobs(&leader.name);
    let submit = tokio::spawn(async move { jobs.submit(request).await });
    let survivor = old.node_until(leader.node, "an entry that is not committed", |own| own.last > own.commit).await;
    submit.abort();

    let backup = old.path("backup").display().to_string();
    let output = old.call(&["backup", &backup, "--accept-data-loss", "--json"]).json();
    let gaps = json!([{ "group": 1, "left_out": false, "node": leader.name, "index": survivor.last }]);
    assert_eq!((&output["complete"], &output["incomplete_groups"], &output["jobs"]), (&json!(false), &gaps, &json!(2)));
    let (new, restored) = restore(&backup, &["--nodes", "1"]);
    assert_eq!(restored["incomplete_groups"], gaps);
    assert!(new.run(&format!("job {}", kept.trim())).contains("kept"));
    assert!(new.run("job 2").contains("last"));
}

#[tokio::test]
async fn a_group_without_a_replica_is_left_out_and_its_ids_are_not_used_again() {
    let old = Cluster::with_options("--nodes 3 --groups 3 --replicas 1");
    let groups = settled(&old, |_| true).await;
    let queue = |group| (0..).map(|n| format!("q{n}")).find(|name| group_of_queue(name, 3) == GroupId(group)).unwrap();
    let submit = |cluster: &Cluster, group| {
        cluster.run(&format!("submit echo x --delay 1h --queue {}", queue(group))).trim().parse::<u64>().unwrap()
    };
    let [lost, kept] = [2, 3].map(|group| submit(&old, group));
    for group in &groups[..2] {
        old.run(&format!("kill {} --hard", group.leader.unwrap()));
    }
    let backup = old.path("backup").display().to_string();
    let text = old.run(&format!("backup {backup} --accept-data-loss"));
    assert!(text.contains("1 job of 3 groups") && text.contains("\ngroup 2 had no healthy replica to copy"), "{text}");

    let (new, restored) = restore(&backup, &[]);
    // The node that is left is a learner of group 1.
    let gaps = &restored["incomplete_groups"];
    assert_eq!((&gaps[0]["group"], &gaps[0]["left_out"]), (&json!(1), &json!(false)));
    assert_eq!(gaps[1], json!({ "group": 2, "left_out": true, "node": null, "index": null }));
    new.run(&format!("job {kept}"));
    new.run("keys put k v");
    assert_eq!(new.call(&["job", &lost.to_string()]).code, 1);
    let next = submit(&new, 2);
    assert!((lost + 1_000_000_000_000..kept).contains(&next), "{next}");
}

#[tokio::test]
async fn a_restore_keeps_tls_retention_and_handlers() {
    let mut old = Cluster::with_tls(1);
    old.run("user set shop --role submitter");
    let settings = fs::read_to_string(old.path("cluster.toml")).unwrap().replace("days = 7", "days = 365");
    fs::write(old.path("cluster.toml"), settings + "\n[handlers.count]\ncommand = [\"wc\", \"-w\"]\n").unwrap();
    old.reload();
    old.run("restart n1");
    let backup = old.path("backup").display().to_string();
    wait_for("a leader", TIMEOUT, async || wanted(old.call(&["status"]).code, |code| *code == 0)).await;
    old.run(&format!("backup {backup}"));

    let (new, restored) = restore(&backup, &[]);
    assert!(new.file.tls.is_some() && new.run("user list").contains("shop"));
    assert_eq!((new.file.jobs.keep_finished_days, &new.file.handlers), (365, &old.file.handlers));
    assert_eq!(restored["settings"][2], "handler count: runs wc with 1 argument (see the cluster file)");

    let plain = Cluster::of_file(|ports| {
        format!("cluster_id = \"c\"\n[[nodes]]\nid = 1\napi = \"{}\"\npeer = \"{}\"\n", ports.api(1), ports.peer(1))
    });
    let refusal = plain.call(&["restore", &backup]);
    let is_named = ["had TLS", "was 365 and would be 7", "no handler count"].map(|loss| refusal.err.contains(loss));
    assert_eq!((refusal.code, is_named), (1, [true; 3]), "{refusal:?}");
    assert!(plain.run(&format!("restore {backup} --drop-settings")).contains("\ndropped: the old cluster had TLS"));

    // The same backup as release 0.2.0 wrote it.
    let bytes = fs::read(&backup).unwrap();
    let mut header = raftdeck_replica::storage::snapshot::backup::read(&bytes[..], |_, _, _| Ok(())).unwrap().remove(0);
    header.cluster_file.clear();
    let mut of_format_1 = raftdeck_replica::storage::snapshot::backup::preface(&header);
    of_format_1[15] = 1;
    of_format_1.extend(&bytes[bytes.len() - usize::try_from(header.bytes).unwrap()..]);
    fs::write(&backup, of_format_1).unwrap();
    let refusal = Cluster::empty().call(&["restore", &backup]);
    assert!(refusal.code == 1 && refusal.err.starts_with("error: the backup has 1 user, and"), "{refusal:?}");
    assert!(restore(&backup, &["--tls"]).0.run("user list").contains("shop"));
}

#[test]
fn chaos_replaces_the_disk_of_a_drained_node_and_checks_all_its_load() {
    let directory = raftdeck_test_support::directory::TestDirectory::in_memory();
    let (dir, report) = (directory.path().display(), directory.path().join("report.html"));
    let options = "--nodes 4 --groups 3 --seed 1 --for 3s --leader-within 30s --json";
    let line = format!("chaos {options} --dir {dir} --report {}", report.display());
    let verdict = Cluster::call_elsewhere(&Vec::from_iter(line.split(' '))).json();
    assert_eq!((&verdict["passed"], &verdict["faults"]["drained disks"]), (&json!(true), &json!(1)), "{verdict}");
    assert!(verdict["checked"].as_object().unwrap().values().all(|count| count.as_u64() > Some(0)), "{verdict}");
}

#[test]
fn chaos_checks_that_the_majority_serves_beside_a_broken_minority() {
    for (groups, kind, fault) in [(1, "hanging-disk", "hanging disk"), (3, "one-way-link", "one-way cut")] {
        let directory = raftdeck_test_support::directory::TestDirectory::in_memory();
        let report = directory.path().join("report.html");
        let minority = format!("--broken-minority {kind} --max-outage 1m");
        let options = format!("--nodes 3 --groups {groups} --seed 1 --for 3s --leader-within 30s {minority} --json");
        let line = format!("chaos {options} --dir {} --report {}", directory.path().display(), report.display());
        let verdict = Cluster::call_elsewhere(&Vec::from_iter(line.split(' '))).json();
        assert_eq!(
            (&verdict["passed"], &verdict["faults"]),
            (&json!(true), &json!({ fault: 1, "cut": 1 })),
            "{verdict}"
        );
        assert!(verdict["longest_outage_ms"].is_u64() && verdict["jobs"]["completed"].as_u64() > Some(0), "{verdict}");
        assert!(fs::read_to_string(report).unwrap().contains(&minority));
    }
}

#[tokio::test]
async fn the_only_link_between_two_followers_is_neither_restarted_nor_removed() {
    let cluster = Cluster::with_options("--nodes 3 --enable-faults");
    let leads = async || {
        cluster.call(&["transfer", "n1"]);
        wanted(cluster.wait_for_leader().await.node, |node| *node == 1)
    };
    wait_for("n1 as the leader", TIMEOUT, leads).await;
    cluster.wait_until_equal().await;
    cluster.run("link n2 n3 --loss 100% --for 10m");
    let refusal = async || {
        wanted(cluster.call(&["restart", "--rolling", "--within", "200ms"]).err, |error| {
            error.contains("the others no quorum")
        })
    };
    wait_for("a refusal", TIMEOUT, refusal).await;
    let output = cluster.call(&["remove", "n1"]);
    assert!(output.err.contains("--force removes it anyway"), "{output:?}");
    let refused = cluster.client(None).remove_member(1, TIMEOUT).await.unwrap_err();
    assert!(refused.to_string().contains("would leave 1 of 2 voters"), "{refused}");
}

#[tokio::test]
async fn a_frozen_follower_is_removed_with_and_without_force() {
    for option in ["", " --force"] {
        let cluster = Cluster::start(3, "");
        let leader = cluster.wait_for_leader().await;
        let frozen = if leader.name == "n1" { "n2" } else { "n1" };
        cluster.run(&format!("freeze {frozen} --for 10m"));
        cluster.run(&format!("remove {frozen}{option}"));
        let members = cluster.call(&["members", "--json"]).json();
        assert_eq!(members["members"].as_array().unwrap().len(), 2, "{members}");
        cluster.run("submit echo x --wait");
    }
}
