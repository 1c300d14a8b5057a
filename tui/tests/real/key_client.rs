//! The library's client for keys and locks on a real cluster.

use std::time::Duration;

use raftdeck_shared::{
    client::{ClientError, Keys, Lock, LockError},
    etcd::etcdserverpb::{
        AuthRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, CompactionRequest, auth_client::AuthClient,
        kv_client::KvClient,
    },
    ids::GroupId,
};
use raftdeck_test_support::cluster::Cluster;
use tokio::{io::AsyncReadExt as _, net::TcpListener, sync::oneshot};

const TTL: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_acquire_keeps_its_place_and_can_be_called_again() {
    let cluster = Cluster::with_options("--nodes 1");
    let keys = Keys::new(&cluster.credentials(), [cluster.file.nodes[0].api.to_string()]).unwrap();
    let (mut first, mut second) = (Lock::new(&keys, TTL).await.unwrap(), Lock::new(&keys, TTL).await.unwrap());
    let held = first.acquire("nightly", "first", 1, |_| {}).await.unwrap();
    let (waits, has_waited) = oneshot::channel();
    tokio::select! {
        token = second.acquire("nightly", "second", 1, |_| waits.send(()).unwrap()) => panic!("two holders: {token:?}"),
        _ = has_waited => {}
    }
    first.hold_key("service/web", "a").await.unwrap();
    assert!(matches!(second.hold_key("service/web", "a").await, Err(LockError::Exists(_))));
    first.release().await.unwrap();
    assert_eq!(second.acquire("nightly", "second", 1, |_| {}).await.unwrap(), held + 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_goes_to_the_next_node_when_its_node_dies() {
    let cluster = Cluster::with_options("--nodes 1");
    cluster.run("keys put colour blue");
    let dying = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addresses = [dying.local_addr().unwrap().to_string(), cluster.file.nodes[0].api.to_string()];
    tokio::spawn(async move {
        let (mut connection, mut received) = (dying.accept().await.unwrap().0, Vec::new());
        while !received.windows(6).any(|bytes| bytes == b"colour") {
            assert_ne!(connection.read_buf(&mut received).await.unwrap(), 0);
        }
    });
    let keys = Keys::new(&cluster.credentials(), addresses).unwrap();
    assert_eq!(keys.get("colour").await.unwrap().unwrap().value, "blue");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_password_counts_beside_a_certificate() {
    let cluster = Cluster::with_tls(1);
    let address = cluster.file.nodes[0].api.to_string();
    let keys = Keys::new(&cluster.credentials(), [address.clone()]).unwrap();
    let revision = keys.clone().with_user("root", "r").put("before", "any user exists").await.unwrap();
    let node = cluster.credentials().channel(&address).unwrap();
    KvClient::new(node.clone()).compact(CompactionRequest { revision, ..Default::default() }).await.unwrap();
    cluster.until("audit", &format!("Compact({revision})")).await;

    let (mut auth, root) = (AuthClient::new(node), "root".to_owned());
    auth.user_add(AuthUserAddRequest { name: root.clone(), password: "r".into(), options: None }).await.unwrap();
    auth.user_grant_role(AuthUserGrantRoleRequest { user: root.clone(), role: root }).await.unwrap();
    auth.auth_enable(AuthRequest {}).await.unwrap();
    assert!(matches!(keys.put("a", "1").await, Err(ClientError::Refused { .. })));
    keys.with_user("root", "r").put("a", "1").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_write_in_each_group_avoids_a_silent_node() {
    let cluster = Cluster::with_options("--nodes 1 --groups 2");
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    // The client of the second group begins with the second address.
    let addresses = [cluster.file.nodes[0].api.to_string(), silent.local_addr().unwrap().to_string()];
    let keys = Keys::new(&cluster.credentials(), addresses).unwrap();
    for keys in [keys.clone(), keys.in_group(GroupId(2))] {
        keys.put("colour", "blue").await.unwrap();
        assert_eq!(keys.get("colour").await.unwrap().unwrap().value, "blue");
    }
}
