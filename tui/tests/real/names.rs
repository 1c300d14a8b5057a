//! One name is enough to find a cluster. The test needs the right to mount a hosts file; without it, it is skipped.

use std::{fs, process::Command};

use raftdeck_test_support::cluster::Cluster;

#[test]
fn a_name_with_several_addresses_leads_to_a_node_that_answers() {
    let cluster = Cluster::start(3, "");
    let hosts = cluster.path("hosts");
    // Nothing listens on the first two addresses.
    fs::write(&hosts, "127.0.0.8 all\n127.0.0.9 all\n127.0.0.1 all\n").unwrap();
    let port = cluster.file.nodes[1].api.port();
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", "mount --bind \"$0\" /etc/hosts || exit 9; exec \"$@\""]).arg(&hosts);
    command.arg(env!("CARGO_BIN_EXE_raftdeck")).args(["status", "--json", "--connect", &format!("all:{port}")]);
    let output = command.output().unwrap();
    if output.status.code() == Some(9) || output.stderr.starts_with(b"unshare: ") {
        return raftdeck_test_support::report::skip("no file can be mounted here");
    }
    let status: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let is_up = |node: &&serde_json::Value| node["up"] == true;
    assert_eq!(status["nodes"].as_array().unwrap().iter().filter(is_up).count(), 3, "{status}");
}
