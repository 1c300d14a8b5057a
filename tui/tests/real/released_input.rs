//! Tests that input which a past release handled correctly is still accepted, with a warning if it is questionable.

use std::fs;

use raftdeck_shared::{
    certificate::Files,
    cluster::{ClusterFile, Given, NodeEntry},
    groups::GROUPS_HEADER,
    ids::NodeId,
    wire::{EventRequest, OpenSessionRequest},
};
use raftdeck_test_support::{
    cluster::{CallOutput, Cluster, node_binary},
    process,
    wait::TIMEOUT,
};

#[track_caller]
fn assert_warns(output: &CallOutput, warning: &str) {
    let is_warning = |line: &str| line.starts_with("warning: ") && line.contains(warning);
    assert!(output.code == 0 && output.err.lines().any(is_warning), "{output:?}");
}

fn check(cluster: &Cluster, options: &[&str]) -> CallOutput {
    let mut check = process::command(node_binary());
    check.arg("check").arg(cluster.path("cluster.toml")).args(options);
    CallOutput::of(&check.output().unwrap())
}

fn file_with(settings: &str) -> Cluster {
    Cluster::of_file(|ports| {
        format!("cluster_id = 'c'\n[[nodes]]\nid = 1\napi = '{}'\npeer = '{}'\n{settings}", ports.api(1), ports.peer(1))
    })
}

#[test]
fn a_small_number_is_a_time_long_ago() {
    let cluster = Cluster::start(1, "");
    let submitted = cluster.call(&["submit", "echo", "--at", "1", "--wait", "--json"]);
    assert_warns(&submitted, "--at 1 is read as unix milliseconds: 1970-01-01T00:00:00Z");
    assert_eq!(submitted.json()["state"], "completed");
    assert_warns(&cluster.call(&["schedule", "add", "s", "echo", "--cron", "@yearly", "--start", "1"]), "--start 1");
    let filled = cluster.call(&["schedule", "backfill", "s", "--from", "1", "--to", "1972-06-01T00:00:00Z"]);
    assert_warns(&filled, "--from 1");
    assert!(filled.out.contains("submitted 2 jobs") && !filled.err.contains("--to"), "{filled:?}");
}

#[test]
fn hidden_files_of_a_directory_are_named_or_submitted() {
    let cluster = Cluster::start(1, "");
    let directory = cluster.path("in");
    fs::create_dir_all(directory.join(".git")).unwrap();
    fs::write(directory.join(".a"), "a").unwrap();
    let bulk = ["submit", "echo", "--bulk", directory.to_str().unwrap()];
    let nothing = cluster.call(&bulk);
    assert!(nothing.code == 1 && nothing.err.contains("--hidden"), "{nothing:?}");

    fs::write(directory.join("b"), "b").unwrap();
    let visible = cluster.call(&bulk);
    assert_warns(&visible, "skipped 1 hidden file");
    assert_eq!(visible.out.lines().count(), 1);
    let by_option = cluster.command(&bulk).arg("--hidden").output();
    let by_variable = cluster.command(&bulk).env("RAFTDECK_BULK_HIDDEN", "1").output();
    for all in [by_option, by_variable].map(|output| CallOutput::of(&output.unwrap())) {
        assert!(all.out.lines().count() == 2 && !all.err.contains("warning"), "{all:?}");
    }
}

#[test]
fn a_cluster_file_passes_its_check_on_a_machine_without_certificates() {
    let cluster = file_with("[tls]\ncertificates = 'certs'\n");
    assert_warns(&check(&cluster, &[]), "ca.crt");
    for strict in [&["--machine"][..], &["--node", "n1"]] {
        assert_eq!(check(&cluster, strict).code, 1, "{strict:?}");
    }
}

#[test]
fn the_url_of_a_handler_may_have_an_empty_port_or_a_short_address() {
    for (url, warning) in [("http://localhost:/a", "its port is empty"), ("http://127.1:81/", "its host \"127.1\"")] {
        assert_warns(&check(&file_with(&format!("[handlers.hook]\nurl = '{url}'\n")), &["--machine"]), warning);
    }
}

#[test]
fn a_backup_is_restored_into_a_cluster_without_one_of_its_handlers() {
    let old = Cluster::start(1, "[handlers.later]\nexternal = true\n");
    let backup = old.path("backup").display().to_string();
    old.run(&format!("backup {backup}"));
    assert_warns(&file_with("").call(&["restore", &backup]), "no handler later");
}

/// The libraries of 0.2.0 learn the number of groups from this refusal.
#[tokio::test]
async fn a_setting_refuses_sessions_without_a_group_but_not_those_of_todays_library() {
    let cluster = Cluster::start(1, "[groups]\ncount = 3\nreplicas = 1\nsessions_need_group = true\n");
    let refusal = cluster.jobs("n1").open_session(OpenSessionRequest {}).await.unwrap_err();
    assert_eq!(refusal.metadata().get(GROUPS_HEADER).unwrap(), "3");
    cluster.run("submit echo --after-event go");
    let event = EventRequest { name: "go".into(), ..EventRequest::default() };
    assert_eq!(cluster.client(None).call(event, TIMEOUT).await.unwrap().waiting, 1);
}

#[test]
fn settings_are_built_from_their_defaults() {
    let node = NodeEntry { id: NodeId(1), zone: "a".into(), ..Default::default() };
    let file = ClusterFile { cluster_id: "c".into(), nodes: vec![node], ..Default::default() };
    assert_eq!(Cluster::of_file(|_| file.to_toml()).file, file);
    assert_eq!(Given { option: "metrics", ..Default::default() }.value, "");
    assert!(Files { key: "k".into(), ..Default::default() }.certificate.as_os_str().is_empty());
}
