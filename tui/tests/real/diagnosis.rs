//! The log of a node, `status` and `doctor` say why a cluster does not form.

use std::fs;

use raftdeck_shared::{
    client::{Client, ClientError, Credentials, Keys},
    groups::GroupSet,
    wire::PauseQueueRequest,
};
use raftdeck_test_support::{
    cluster::{CallOutput, Cluster},
    ports::Ports,
    process,
    wait::{wait_for, wanted},
};
use serde_json::Value;

use super::TIMEOUT;

const TLS: &str = "[tls]\ncertificates = 'certs'\n";

fn two_nodes(ports: &Ports) -> String {
    [1, 2].map(|id| format!("[[nodes]]\nid = {id}\napi = '{}'\npeer = '{}'\n", ports.api(id), ports.peer(id))).concat()
}

/// Starts n1 of two nodes. n2 gets a file of its own, with `head` instead of the first lines, or does not start.
fn with_other(own_head: &str, head: Option<&str>) -> Cluster {
    let mut nodes = String::new();
    let mut cluster = Cluster::of_file(|ports| {
        nodes = two_nodes(ports);
        format!("cluster_id = 'test'\n{own_head}{nodes}")
    });
    cluster.run("cert all");
    cluster.spawn(0);
    if let Some(head) = head {
        let file = cluster.path("other/cluster.toml");
        fs::create_dir(cluster.path("other")).unwrap();
        fs::write(&file, format!("{head}{nodes}")).unwrap();
        assert_eq!(Cluster::call_elsewhere(&["--cluster", file.to_str().unwrap(), "cert", "all"]).code, 0);
        let mut command = std::process::Command::new(raftdeck_test_support::cluster::node_binary());
        cluster.spawn_as(1, command.args(["--node", "n2", "--cluster"]).arg(file).arg("--data").arg(cluster.data(1)));
    }
    cluster
}

/// Waits until n1 has seen a problem of n2, and has logged it. Returns all problems.
async fn seen_by_n1(cluster: &Cluster, cause: &str) -> Vec<Value> {
    let problems = async || {
        let status: Value = serde_json::from_str(&cluster.call(&["status", "--json"]).out)?;
        let is_it = |problem: &Value| {
            (&problem["node"], &problem["cause"]) == (&"n2".into(), &cause.into())
                && problem["seen_from"].as_array().unwrap().contains(&"n1".into())
        };
        wanted(status["problems"].as_array().cloned().unwrap_or_default(), |all| all.iter().any(is_it))
    };
    let problems = wait_for(cause, TIMEOUT, problems).await;
    assert!(cluster.log_of(0).contains("WARN n2 is unreachable for"), "{}", cluster.log_of(0));
    problems
}

#[tokio::test]
async fn a_first_election_that_waits_for_a_node_with_a_closed_port() {
    let cluster = with_other("", None);
    let problems = seen_by_n1(&cluster, "closed_port").await;
    assert_eq!(
        (problems.len(), &problems[1]["cause"], &problems[1]["node"]),
        (2, &"awaits_founder".into(), &"n2".into())
    );
    assert!(cluster.call(&["status"]).out.contains("NO QUORUM: the first election has not been held"));
    let node = &cluster.file.nodes[0];
    assert!(cluster.log_of(0).contains(&format!("it listens on api {}, peer {}", node.api, node.peer)));
    let doctor = cluster.run(&format!("doctor --output {}", cluster.path("report").display()));
    for text in [cluster.call(&["status"]).out, doctor] {
        assert!(
            text.contains("connection refused (seen from n1, here)\n  its process has ended; `raftdeck restart n2`"),
            "{text}"
        );
        assert!(text.contains("n2: the first election waits for all first members\n  start it;"), "{text}");
    }
}

#[tokio::test]
async fn a_node_of_another_cluster() {
    let cluster = with_other("", Some("cluster_id = 'other'\n"));
    seen_by_n1(&cluster, "other_cluster").await;
    let status: Value = serde_json::from_str(&cluster.call(&["status", "--json"]).out).unwrap();
    assert_eq!(status["nodes"][1]["up"], false);
}

#[tokio::test]
async fn a_certificate_of_another_ca() {
    let problems = seen_by_n1(&with_other(TLS, Some(&format!("cluster_id = 'test'\n{TLS}"))), "certificate").await;
    assert!(problems[0]["detail"].as_str().unwrap().contains("no authority that this end trusts"), "{problems:?}");
}

#[tokio::test]
async fn tls_at_one_end_only() {
    let (with, without) =
        (with_other(TLS, Some("cluster_id = 'test'\n")), with_other("", Some(&format!("cluster_id = 'test'\n{TLS}"))));
    seen_by_n1(&with, "tls_mismatch").await;
    seen_by_n1(&without, "tls_mismatch").await;
}

#[tokio::test]
async fn a_follower_that_stores_nothing_makes_no_quorum() {
    let cluster = Cluster::with_options("--nodes 3 --enable-faults");
    let leader = cluster.wait_for_leader().await;
    let [deaf, other] = [0, 1].map(|place| leader.peers[place].node);
    cluster.run(&format!("disk n{deaf} --stall 5m --for 5m"));
    cluster.run("submit echo");
    cluster.leader_until("the stalled follower", |leader| leader.stalled_nodes == [deaf]).await;
    assert!(cluster.run(&format!("kill n{other} --dry-run")).contains("NO QUORUM"));
    cluster.run(&format!("kill n{other} --hard"));
    wait_for("the exit code", TIMEOUT, async || wanted(cluster.call(&["status"]), |status| status.code == 1)).await;
}

#[tokio::test]
async fn a_problem_and_the_maximum_wait_outlast_a_restart_and_the_remedy_ends_the_incident() {
    let cluster = Cluster::start(3, "");
    cluster.run("limit reports --max-wait 2h --waiting 1");
    cluster.run("submit echo --queue reports --delay 1h");
    let problem = async |line: &[&str], has_ended: bool| {
        let find = async || {
            let listed: Value = serde_json::from_str(&cluster.call(line).out)?;
            let mut all = listed["problems"].as_array().cloned().unwrap_or_default();
            all.retain(|problem| problem["cause"] == "queue_full");
            wanted(all, |all| all.len() == 1 && all[0]["until_ms"].is_u64() == has_ended)
        };
        wait_for("the problem", TIMEOUT, find).await.remove(0)
    };
    let before = problem(&["problems", "--json"], false).await;
    for node in ["n1", "n2", "n3"] {
        wait_for("its copy", TIMEOUT, async || {
            wanted(fs::read_to_string(cluster.path(node).join("node.log"))?, |log| log.contains("submits are refused"))
        })
        .await;
    }
    cluster.run("down");
    cluster.up();
    assert_eq!(problem(&["problems", "--json"], false).await["since_ms"], before["since_ms"]);
    assert!(cluster.run("limits").contains("2h"));
    let command = Vec::from_iter(before["command"].as_array().unwrap().iter().map(|word| word.as_str().unwrap()));
    assert_eq!(cluster.call(&command).code, 0);
    assert_eq!(problem(&["problems", "--since", "1h", "--json"], true).await["since_ms"], before["since_ms"]);
}

#[tokio::test]
async fn a_leader_that_only_this_client_cannot_reach_is_reported_as_such() {
    let cluster = Cluster::start(3, "");
    let seen_without_leader = async || {
        let leader = cluster.wait_for_leader().await;
        let api = cluster.file.node(&leader.name).unwrap().api.to_string();
        let path = cluster.path("wrong.toml");
        fs::write(&path, fs::read_to_string(cluster.path("cluster.toml"))?.replace(&api, "127.0.0.1:2"))?;
        let output = Cluster::call_elsewhere(&["--cluster", path.to_str().unwrap(), "status", "--json"]);
        let status: Value = serde_json::from_str(&output.out)?;
        let has_failed = output.code == 1 && output.err.contains("leads, but does not answer at 127.0.0.1:2");
        wanted(status, |status| has_failed && status["leader"] == leader.name && status["can_commit"] == true)
    };
    wait_for("the leader that its followers name", TIMEOUT, seen_without_leader).await;
}

#[tokio::test]
#[ignore = "`test_config.py` and the seeds cover files that differ"]
async fn a_file_that_differs_does_not_take_effect_through_a_recovery() {
    for source in [&["--group", "1"][..], &["n1"]] {
        let cluster = Cluster::start(2, "[jobs]\nkeep_finished = 777\n");
        cluster.run("submit echo a --wait");
        let path = cluster.path("cluster.toml");
        fs::write(&path, fs::read_to_string(&path).unwrap().replace("keep_finished = 777", "keep_finished = 5"))
            .unwrap();
        cluster.run("reload n1");
        cluster.run("kill --hard n2");
        if source == ["n1"] {
            cluster.run("down");
        }
        let recover = async || {
            wanted(cluster.call(&[&["recover", "--accept-data-loss"], source].concat()).code, |code| *code == 0)
        };
        wait_for("the recovery", TIMEOUT, recover).await;
        cluster.run("restart n1");
        cluster.run("submit echo b --wait");
        let settings = cluster.run("config show");
        assert!(settings.contains("keep_finished = 777"), "{settings}");
    }
}

#[tokio::test]
#[ignore = "`test_config.py` and the seeds cover files that differ"]
async fn a_file_that_differs_does_not_take_effect_through_a_change_of_members() {
    let cluster = Cluster::start(2, "[jobs]\nkeep_finished = 777\n");
    cluster.run("submit echo a --wait");
    let path = cluster.path("cluster.toml");
    fs::write(&path, fs::read_to_string(&path).unwrap().replace("keep_finished = 777", "keep_finished = 5")).unwrap();
    cluster.run("reload n1");
    let reported = async || {
        let config = cluster.client(None).config(TIMEOUT).await?;
        let mut files = config.members.into_iter().filter_map(|member| member.file);
        wanted(files.any(|file| file.settings.contains("keep_finished = 5\n")), |differs| *differs)
    };
    wait_for("the leader to know the new file", TIMEOUT, reported).await;
    for change in ["remove n2", "restart n1", "add n3"] {
        cluster.run(change);
        cluster.run("submit echo b --wait");
        let settings = cluster.run("config show");
        assert!(settings.contains("keep_finished = 777"), "after {change}: {settings}");
    }
}

#[tokio::test]
async fn the_leader_refuses_a_removal_that_could_not_commit() {
    let cluster = Cluster::start(3, "");
    cluster.run("kill n3 --hard");
    let refusal = cluster.client(None).remove_member(2, TIMEOUT).await.unwrap_err();
    assert!(refusal.to_string().contains("would leave 1 of 2 voters"), "{refusal}");
    cluster.run("submit echo a --wait");
}

#[tokio::test]
async fn changes_pass_by_a_first_node_that_accepts_connections_but_does_not_answer() {
    let cluster = Cluster::start(1, "");
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let nodes = [silent.local_addr().unwrap().to_string(), cluster.file.nodes[0].api.to_string()];
    let keys = Keys::new(&Credentials::None, nodes.clone()).unwrap();
    keys.put("colour", "blue").await.unwrap();
    let removal = Client::new(nodes).unwrap().remove_member(1, TIMEOUT).await;
    assert!(matches!(removal, Err(ClientError::Refused { .. })), "{removal:?}");
}

#[test]
fn the_file_of_another_cluster_with_the_same_addresses_changes_nothing() {
    let cluster = Cluster::start(1, "");
    let mut other = cluster.file.clone();
    other.cluster_id = "last-week".into();
    let path = cluster.path("other.toml").display().to_string();
    fs::write(&path, other.to_toml()).unwrap();
    for command in ["submit echo a", "keys put a b", "pause mail", "pause mail --dry-run", "jobs", "members", "kill n1"]
    {
        let words = Vec::from_iter(["--cluster", &path].into_iter().chain(command.split(' ')));
        let output = Cluster::call_elsewhere(&words);
        assert!(output.code == 1 && output.err.contains("not to cluster last-week"), "{command}: {}", output.err);
    }
}

#[tokio::test]
async fn a_client_passes_over_a_node_of_another_cluster() {
    let start = |id: &str| {
        let mut cluster = Cluster::of_file(|ports| {
            format!("cluster_id = '{id}'\n[[nodes]]\nid = 1\napi = '{}'\npeer = '{}'\n", ports.api(1), ports.peer(1))
        });
        cluster.spawn(0);
        cluster
    };
    let clusters = [start("foreign"), start("own")];
    for cluster in &clusters {
        cluster.client(None).members(TIMEOUT).await.unwrap();
    }
    let addresses = clusters.each_ref().map(|cluster| cluster.file.nodes[0].api.to_string());
    let credentials = Credentials::None.for_cluster("own");
    credentials.keys(addresses.clone()).unwrap().put("colour", "blue").await.unwrap();
    credentials.client(addresses.clone()).unwrap().pause_queue("mail", TIMEOUT).await.unwrap();
    // Clients that name no cluster are served by both.
    for (address, is_own) in addresses.into_iter().zip([false, true]) {
        let colour = Keys::new(&Credentials::None, [address.clone()]).unwrap().get("colour").await.unwrap();
        assert_eq!(colour.is_some(), is_own);
        let resumed = Client::new([address]).unwrap().resume_queue("mail", TIMEOUT).await.unwrap();
        assert_eq!(resumed.changed, is_own);
    }
}

#[cfg(target_os = "linux")]
#[test]
fn commands_on_the_copy_of_a_directory_leave_the_nodes_of_the_original_alone() {
    let cluster = Cluster::start(1, "");
    let copy = cluster.path("copy");
    fs::create_dir_all(copy.join("n1")).unwrap();
    for file in ["cluster.toml", "n1/pid", "n1/log.db"] {
        fs::copy(cluster.path(file), copy.join(file)).unwrap();
    }
    let down = Cluster::call_elsewhere(&["--dir", copy.to_str().unwrap(), "down"]);
    assert!(down.out.contains("n1 was not running"), "{down:?}");
    cluster.run("submit echo a --wait");
}

#[tokio::test]
async fn a_queue_counts_as_paused_only_if_all_its_partitions_are() {
    let cluster = Cluster::with_options("--nodes 1 --groups 3");
    let group = GroupSet::of_queue("mail@2", 3).iter().next().unwrap();
    let pause = PauseQueueRequest { queue: "mail@2".into(), paused: true, ..Default::default() };
    cluster.client(None).in_group(group).call(pause, TIMEOUT).await.unwrap();
    let queues = cluster.run("queues");
    assert!(queues.contains("partly"), "{queues}");
    cluster.run("pause mail@2");
    assert!(cluster.run("queues").contains("yes"));
}

#[tokio::test]
async fn a_node_that_was_restored_from_another_backup_is_refused_until_it_has_the_same() {
    let old = Cluster::start(1, "");
    for backup in ["earlier", "later"] {
        old.run("submit echo kept --delay 1h");
        old.run(&format!("backup {}", old.path(backup).display()));
    }
    let mut cluster = Cluster::of_file(|ports| format!("cluster_id = 'restored'\n{}", two_nodes(ports)));
    let restore_and_start = |cluster: &mut Cluster, place: usize, backup: &str| {
        let mut command = process::command(env!("CARGO_BIN_EXE_raftdeck"));
        command.arg("restore").arg(old.path(backup)).args(["--json", "--node", &cluster.file.nodes[place].name]);
        command.arg("--cluster").arg(cluster.path("cluster.toml")).arg("--data").arg(cluster.data(place));
        CallOutput::of(&command.output().unwrap()).json();
        cluster.spawn(place);
    };
    restore_and_start(&mut cluster, 0, "earlier");
    restore_and_start(&mut cluster, 1, "later");
    seen_by_n1(&cluster, "other_cluster").await;
    let status = cluster.call(&["status"]).out;
    assert!(status.contains("restored from different backups"), "{status}");

    cluster.kill(1);
    fs::remove_dir_all(cluster.data(1)).unwrap();
    for beside in ["n2.id", "n2.generation"] {
        fs::remove_file(cluster.path(beside)).unwrap();
    }
    restore_and_start(&mut cluster, 1, "earlier");
    assert_eq!(cluster.wait_for_leader().await.live_jobs, 1);
}
