//! Tests that thousands of idle but responsive connections do not lock out other clients or nodes.

use futures_util::{StreamExt as _, stream};
use raftdeck_shared::{
    client::{Channel, channel},
    wire::{GetRequest, NewJob, ObserveRequest, admin_client::AdminClient, jobs_client::JobsClient},
};
use raftdeck_test_support::cluster::{Cluster, kill_9};

use super::TIMEOUT;

/// More connections than a listener will serve at once.
const IDLE: usize = 1200;

/// Opens connections that each make one call and then stay idle.
async fn idle(address: &str) -> Vec<JobsClient<Channel>> {
    let clients = (0..IDLE).map(|_| JobsClient::new(channel(address).unwrap()));
    let connected = stream::iter(clients).map(async |mut client| {
        // The peer listener refuses it, but stays connected.
        let _ = client.get(GetRequest::default()).await;
        client
    });
    connected.buffer_unordered(64).collect().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs 2,400 connections to reach the limits of the listeners"]
async fn idle_connections_keep_no_client_no_console_and_no_node_out() {
    let all = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    let _ = rustix::process::setrlimit(
        rustix::process::Resource::Nofile,
        rustix::process::Rlimit { current: all.maximum, ..all },
    );
    let cluster = Cluster::start(3, "");
    let leader = cluster.wait_for_leader().await;
    let node = cluster.file.node(&leader.name).unwrap();
    let (api, peer) = (node.api.to_string(), node.peer.to_string());
    let _idle = (idle(&api).await, idle(&peer).await);

    let job = NewJob { handler: "echo".into(), ..Default::default() };
    cluster.client(Some(&leader.name)).submit(job, TIMEOUT).await.expect("a new client is served");
    let mut console = AdminClient::new(channel(&api).unwrap());
    let mut events = console.observe(ObserveRequest::default()).await.expect("a console is served").into_inner();
    assert!(events.message().await.unwrap().is_some());

    let follower = cluster.all_statuses().await.into_iter().find(|status| status.node != leader.node).unwrap();
    kill_9([follower.pid]);
    cluster.statuses_until("its end", |up| up.len() == 2).await;
    cluster.up();
    cluster.wait_until_equal().await;
}
