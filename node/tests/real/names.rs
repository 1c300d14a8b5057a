//! Tests real processes whose addresses are host names. Each sees a private hosts file. The test that needs this is
//! skipped if we lack permission to mount one.

use std::{
    fs,
    path::Path,
    process::{Command, Output, Stdio},
};

use raftdeck_shared::{
    client::channel,
    cluster::ALLOWS_REMOTE,
    wire::{Role, StatusRequest, admin_client::AdminClient},
};
use raftdeck_test_support::{
    cluster::Cluster,
    wait::{TIMEOUT, wait_for, wanted},
};

/// Two nodes, `one` and `two`, on any of this machine's loopback addresses.
fn named(settings: &str) -> Cluster {
    Cluster::of_file(|ports| {
        let [a, b, c, d] = [ports.api(1), ports.peer(1), ports.api(2), ports.peer(2)].map(|address| address.port());
        format!(
            "{settings}cluster_id = \"names\"\n[[nodes]]\nid = 1\napi = \"one:{a}\"\npeer = \"one:{b}\"\n\
             [[nodes]]\nid = 2\napi = \"two:{c}\"\npeer = \"two:{d}\"\n"
        )
    })
}

fn set_hosts(cluster: &Cluster, one: &str, two: &str) {
    fs::write(cluster.path("hosts"), format!("{one} one\n{two} two\n")).unwrap();
}

/// The command of a node that looks names up in the file `hosts`.
fn command(cluster: &Cluster, place: usize) -> Command {
    let node = cluster.node_command(place);
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", "mount --bind \"$0\" /etc/hosts && exec \"$@\""]);
    command.arg(cluster.path("hosts")).arg(node.get_program()).args(node.get_args());
    command
}

fn start(cluster: &mut Cluster, place: usize) {
    cluster.spawn_as(place, &mut command(cluster, place));
}

/// Waits until a node answers at this IP address, and leads or follows a leader.
async fn wait_for_node(cluster: &Cluster, place: usize, ip: &str) {
    let address = format!("{ip}:{}", cluster.file.nodes[place].api.port());
    wait_for(&address, TIMEOUT, async || {
        let status = AdminClient::new(channel(&address).unwrap()).status(StatusRequest::default()).await?.into_inner();
        wanted(status, |status| matches!(status.role(), Role::Leader | Role::Follower) && status.leader != 0)
    })
    .await;
}

fn can_mount() -> bool {
    let hosts = Path::new("/etc/hosts");
    let mut tried = Command::new("unshare");
    tried.args(["--mount", "mount", "--bind"]).args([hosts, hosts]).stderr(Stdio::null());
    let can = tried.status().is_ok_and(|status| status.success());
    if !can {
        raftdeck_test_support::report::skip("no file can be mounted here");
    }
    can
}

#[tokio::test]
async fn a_node_that_comes_back_with_another_address_is_found() {
    if !can_mount() {
        return;
    }
    let mut cluster = named("");
    set_hosts(&cluster, "127.0.0.1", "127.0.0.2");
    start(&mut cluster, 0);
    start(&mut cluster, 1);
    wait_for_node(&cluster, 0, "127.0.0.1").await;
    wait_for_node(&cluster, 1, "127.0.0.2").await;
    cluster.kill(1);
    set_hosts(&cluster, "127.0.0.1", "127.0.0.3");
    start(&mut cluster, 1);
    wait_for_node(&cluster, 1, "127.0.0.3").await;
}

#[test]
fn a_name_of_another_machine_is_refused_unless_it_is_allowed() {
    if !can_mount() {
        return;
    }
    let cluster = named("");
    set_hosts(&cluster, "192.0.2.1", "127.0.0.1");
    let Output { status, stderr, .. } = command(&cluster, 0).output().unwrap();
    let error = String::from_utf8(stderr).unwrap();
    let line =
        format!("error: api address one:{}: 192.0.2.1 is not loopback; {ALLOWS_REMOTE}", cluster.ports.api(1).port());
    assert!(status.code() == Some(1) && error.lines().any(|found| found == line), "{error}");
}

#[tokio::test]
async fn a_node_listens_on_another_address_than_it_tells() {
    if !can_mount() {
        return;
    }
    let mut cluster = named("allow_remote = true\nallow_plaintext = true\n");
    set_hosts(&cluster, "127.0.0.1", "127.0.0.2");
    let file = cluster.path("cluster.toml");
    let (api, peer) = (cluster.ports.api(2).port(), cluster.ports.peer(2).port());
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, format!("{text}listen_api = \"0.0.0.0:{api}\"\nlisten_peer = \"0.0.0.0:{peer}\"\n")).unwrap();
    start(&mut cluster, 0);
    start(&mut cluster, 1);
    wait_for_node(&cluster, 1, "127.0.0.9").await;
}
