//! The tests of a node's start on its files. Those of running nodes are in `real`.

#[expect(dead_code, reason = "the tests of the replica use the rest")]
#[path = "../crates/replica/tests/replica/home.rs"]
mod home;

use std::fs;

use raftdeck_raft::{Entry, EntryKind, Index, Term};
use raftdeck_test_support::cluster::Cluster;

use self::home::{Home, append, write};

#[test]
fn an_entry_of_a_newer_release_stops_the_start_with_an_error() {
    let home = Home::in_memory(); // Beside the folder of the cluster.
    let newer = Entry { index: Index(1), term: Term(1), kind: EntryKind::Command(vec![99].into()) };
    append(&mut home.open(), &[write(1, vec![newer], 1)]);
    let cluster = Cluster::of_file(|ports| {
        let (api, peer) = (ports.api(1), ports.peer(1));
        format!("cluster_id = 'test'\n[[nodes]]\nid = 1\napi = '{api}'\npeer = '{peer}'\n")
    });
    for file in fs::read_dir(home.0.path()).unwrap().map(|file| file.unwrap()) {
        fs::rename(file.path(), cluster.path(file.file_name().to_str().unwrap())).unwrap();
    }
    let output = cluster.node_command(0).output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert!(error.contains("entry 1 of the log was written by a newer release"), "{error}");
}
