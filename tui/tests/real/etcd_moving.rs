//! Moving from etcd: its snapshots, its passwords and its certificates.

use std::{fs, path::Path, process::Command};

use futures_util::{StreamExt as _, stream};
use raftdeck_shared::{
    client::channel,
    etcd::etcdserverpb::{
        Event, WatchCreateRequest, WatchRequest, event::EventType, watch_client::WatchClient,
        watch_request::RequestUnion,
    },
};
use raftdeck_test_support::report::lacks;
use raftdeck_test_support::{
    cluster::{CallOutput, Cluster},
    wait::{TIMEOUT, wait_for, wanted},
};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::etcd::{address, etcdctl};

/// See `node/crates/etcd-snapshot/src/tests.rs` for what it holds.
const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../node/crates/etcd-snapshot/etcd-3.5.db.gz");

fn sample() -> Vec<u8> {
    Command::new("gzip").args(["-dc", SAMPLE]).output().unwrap().stdout
}

fn restored(snapshot: &Path, options: &str) -> (Cluster, Value) {
    let mut cluster = Cluster::empty();
    let (base, etcd) = (cluster.ports.base(), cluster.ports.etcd());
    let said =
        cluster.run(&format!("restore {} --base-port {base} --etcd-port {etcd} --json {options}", snapshot.display()));
    cluster.reload();
    cluster.up();
    (cluster, serde_json::from_str(&said).unwrap())
}

fn say(cluster: &Cluster, line: &str) -> CallOutput {
    etcdctl(
        cluster,
        &Vec::from_iter(["--dial-timeout=30s", "--command-timeout=30s"].into_iter().chain(line.split(' '))),
    )
}

#[test]
fn a_snapshot_of_etcd_and_one_of_ours_keep_revisions_leases_and_users() {
    if lacks(&["etcdctl"]) {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let (theirs, ours) = (directory.path().join("etcd.db"), directory.path().join("raftdeck.db"));
    fs::write(&theirs, sample()).unwrap();
    let (first, said) = restored(&theirs, "--groups 3");
    assert_eq!(said["etcd"], json!({ "keys": 309, "revision": 22, "leases": 1, "users": 3 }));
    assert_eq!(say(&first, "--user root:rootpw get versions/a --rev 7").out, "versions/a\na3\n");
    assert!(first.run("submit echo hi --wait").contains("hi"), "jobs run beside the keys");
    let save = ["--endpoints", &address(&first, 0), "--user=root:rootpw", "--dial-timeout=30s", "snapshot", "save"];
    assert!(Command::new("etcdctl").args(save).arg(&ours).output().unwrap().status.success());
    let second = restored(&ours, "--nodes 1").0;

    let all = |cluster| say(cluster, "--user root:rootpw get --from-key a -w json").json()["kvs"].take();
    assert_eq!(all(&first), all(&second));
    for cluster in [&first, &second] {
        assert_eq!(say(cluster, "--user root:rootpw put new 1 -w json").json()["header"]["revision"], 23);
        assert!(say(cluster, "--user root:rootpw lease list").out.starts_with("found 1 leases"));
        assert_eq!(say(cluster, "--user alice:alicepw get --prefix small/ -w json").json()["count"], 300);
        assert!(say(cluster, "--user alice:alicepw get large").err.contains("permission denied"));
    }
}

#[tokio::test]
async fn a_watch_learns_of_the_last_deletion_before_a_snapshot() {
    if lacks(&["etcdctl"]) {
        return;
    }
    let first = Cluster::with_etcd(1);
    for line in ["put a 1", "put b 1", "del a", &format!("snapshot save {}", first.path("saved.db").display())] {
        assert_eq!(say(&first, line).code, 0, "{line}");
    }
    let second = restored(&first.path("saved.db"), "--nodes 1").0;
    let create = WatchCreateRequest { key: "a".into(), start_revision: 4, ..WatchCreateRequest::default() };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut watches = WatchClient::new(channel(&address(&second, 0)).unwrap());
    let mut replies = watches.watch(stream::iter([request]).chain(stream::pending())).await.unwrap().into_inner();
    assert!(replies.message().await.unwrap().unwrap().created);
    let events = timeout(TIMEOUT, replies.message()).await.unwrap().unwrap().unwrap().events;
    assert_eq!(Vec::from_iter(events.iter().map(Event::r#type)), [EventType::Delete]);
}

#[test]
fn a_corrupt_snapshot_is_refused_and_nothing_is_written() {
    let (cluster, directory, mut file) = (Cluster::empty(), tempfile::tempdir().unwrap(), sample());
    file[20_000] ^= 1;
    fs::write(directory.path().join("etcd.db"), file).unwrap();
    let refusal = cluster.call(&["restore", directory.path().join("etcd.db").to_str().unwrap()]);
    assert!(refusal.code == 1 && refusal.err.contains("does not match its checksum"), "{refusal:?}");
    assert_eq!(fs::read_dir(cluster.path("")).map_or(0, Iterator::count), 0);
}

#[tokio::test]
async fn tls_takes_a_password_alone_and_a_certificate_with_only_a_name() {
    if lacks(&["etcdctl", "openssl", "curl"]) {
        return;
    }
    let mut cluster = Cluster::empty();
    let (base, etcd) = (cluster.ports.base(), cluster.ports.etcd());
    cluster.run(&format!("up --bg --tls --nodes 1 --base-port {base} --etcd-port {etcd}"));
    cluster.reload();
    let (directory, url) = (cluster.path("certs"), format!("https://{}", address(&cluster, 0)));
    let run = |line: &str| {
        let mut words = line.split(' ');
        CallOutput::of(&Command::new(words.next().unwrap()).args(words).current_dir(&directory).output().unwrap())
    };
    let new_key = "openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
    for line in [
        format!("{new_key} -x509 -subj /CN=theirs -keyout theirs.key -out theirs.crt"),
        format!("{new_key} -subj /CN=root -keyout root.key -out root.csr"),
        "openssl x509 -req -in root.csr -CA theirs.crt -CAkey theirs.key -set_serial 1 -out root.crt".into(),
    ] {
        assert_eq!(run(&line).code, 0, "{line}");
    }
    let ctl = |line: &str| run(&format!("etcdctl --endpoints {url} --cacert ca.crt --dial-timeout 10s {line}"));
    let certified = |line: &str| ctl(&format!("--cert root.crt --key root.key {line}"));
    let speaks_1_2 = || run(&format!("curl --cacert ca.crt --tls-max 1.2 {url}/livez")).code == 0;
    assert!(certified("--command-timeout 1s put k v").code != 0 && !speaks_1_2());

    cluster.run("down");
    let file = fs::read_to_string(cluster.path("cluster.toml")).unwrap();
    let settings = "[tls]\netcd_authorities = \"theirs.crt\"\netcd_allow_1_2 = true\n";
    fs::write(cluster.path("cluster.toml"), file.replace("[tls]\n", settings)).unwrap();
    cluster.up();
    assert!(speaks_1_2());
    assert_ne!(ctl("put k v").code, 0, "nobody is let in without a credential");
    for line in ["put k v", "user add root:pw", "auth enable", "put k w"] {
        assert_eq!(certified(line).code, 0, "{line}");
    }
    assert_eq!(ctl("--user root:pw get k").out, "k\nw\n");
    assert!(ctl("get k").code != 0 && ctl("--user root:wrong get k").code != 0);

    let seen = cluster.path("seen");
    let mut watcher = tokio::process::Command::new("etcdctl");
    watcher.args([
        "--endpoints",
        &url,
        "--cacert=ca.crt",
        "--dial-timeout=10s",
        "--user=root:pw",
        "watch",
        "k",
        "--rev=1",
    ]);
    watcher.current_dir(&directory).stdout(fs::File::create(&seen).unwrap()).kill_on_drop(true);
    let mut watcher = watcher.spawn().unwrap();
    wait_for("the watch runs", TIMEOUT, async || wanted(fs::read_to_string(&seen)?, |seen| seen.contains('w'))).await;
    for line in ["auth disable", "put k secret"] {
        assert_eq!(certified(line).code, 0, "{line}");
    }
    timeout(TIMEOUT, watcher.wait()).await.expect("a password alone lets nobody in now").unwrap();
    assert!(!fs::read_to_string(&seen).unwrap().contains("secret"));
}
