//! The program as administrators and their tools use it: settings, health, logs, and the service manager.

use std::{
    fs,
    os::unix::net::UnixDatagram,
    path::Path,
    process::{Child, Command, Output, Stdio},
};

use raftdeck_test_support::{
    cluster::Cluster,
    process,
    wait::{TIMEOUT, wait_for, wanted},
};
use rustix::process::{Pid, Signal, kill_process};

const BINARY: &str = env!("CARGO_BIN_EXE_raftdeck-node");

/// A folder with the cluster file of one node.
fn home() -> Cluster {
    Cluster::of_file(|ports| {
        let (api, peer) = (ports.api(1), ports.peer(1));
        format!("cluster_id = \"one\"\n[[nodes]]\nid = 1\napi = \"{api}\"\npeer = \"{peer}\"\n")
    })
}

fn call(arguments: &[&str], file: &Path) -> (i32, String, String) {
    let Output { status, stdout, stderr } = process::command(BINARY).args(arguments).arg(file).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (status.code().unwrap(), text(stdout), text(stderr))
}

fn stop(mut node: Child) {
    kill_process(Pid::from_child(&node), Signal::TERM).unwrap();
    assert_eq!(node.wait().unwrap().code(), Some(0));
}

#[test]
fn a_cluster_file_is_checked_without_a_start() {
    let home = home();
    let file = home.path("cluster.toml");
    let name = file.display();
    assert_eq!(call(&["check"], &file), (0, format!("{name}: no mistakes\n"), String::new()));
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, format!("{text}port = 1\njoins = 2\n")).unwrap();
    let (code, _, mistakes) = call(&["check"], &file);
    let lines: Vec<&str> = mistakes.lines().map(|line| line.split(',').next().unwrap()).collect();
    let expected = [format!("{name}:11: unknown field `port`"), format!("{name}:12: invalid type: integer `2`")];
    assert_eq!((code, lines), (1, expected.iter().map(String::as_str).collect()), "{mistakes}");
    assert_eq!(call(&["check"], &home.path("missing")).0, 2);
    assert_eq!(call(&["check", "one", "two"], &file).0, 2);
}

#[test]
fn a_wrong_setting_is_reported_with_its_origin() {
    let home = home();
    let error = |change: &dyn Fn(&mut Command)| {
        let mut command = home.node_command(0);
        change(&mut command);
        let Output { status, stderr, .. } = command.output().unwrap();
        assert_eq!(status.code(), Some(1));
        String::from_utf8(stderr).unwrap()
    };
    let by_variable = error(&|command| {
        command.env("RAFTDECK_TIMING_TICK_MS", "0");
    });
    assert!(by_variable.starts_with("error: RAFTDECK_TIMING_TICK_MS: timing: tick 0 ms must be"), "{by_variable}");
    let by_option = error(&|command| {
        command.env("RAFTDECK_TIMING_TICK_MS", "0").args(["--timing-tick-ms", "soon"]);
    });
    assert!(by_option.starts_with("error: --timing-tick-ms: invalid value: string \"soon\""), "{by_option}");
    let in_json = error(&|command| {
        command.env("RAFTDECK_METRICS", "0.0.0.0:1").args(["--log-format", "json"]);
    });
    let line: serde_json::Value = serde_json::from_str(&in_json).unwrap();
    let message = line["fields"]["message"].as_str().unwrap();
    assert!(line["level"] == "ERROR" && message.starts_with("RAFTDECK_METRICS: address 0.0.0.0:1 is not"), "{line}");
}

#[tokio::test]
async fn a_service_manager_learns_when_the_node_is_ready_and_whether_it_leads() {
    let mut home = home();
    let file = home.path("cluster.toml");
    let path = home.path("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_read_timeout(Some(TIMEOUT)).unwrap();
    let health = || {
        let mut command = process::command(BINARY);
        command.args(["health", "--node", "n1", "--cluster"]).arg(&file);
        command.stderr(Stdio::null()).status().unwrap().code()
    };
    assert_eq!(health(), Some(1));
    let mut command = home.node_command(0);
    home.spawn_as(0, command.env("NOTIFY_SOCKET", &path));
    let heard = || {
        let mut bytes = [0; 100];
        let length = manager.recv(&mut bytes).unwrap();
        String::from_utf8_lossy(&bytes[..length]).into_owned()
    };
    assert_eq!(heard(), "READY=1");
    while heard() != "STATUS=Leads" {}
    wait_for("the node to be healthy", TIMEOUT, async || wanted(health(), |code| *code == Some(0))).await;
    stop(home.take_child(0));
    while !heard().starts_with("STOPPING=1\nEXTEND_TIMEOUT_USEC=") {}
}
