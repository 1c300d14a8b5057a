//! A real node, and a peer that cannot read the log format that every node must read.

use raftdeck_shared::{
    client::channel,
    cluster::ClusterFile,
    wire::{Hello, NodeStatus, PeerFrame, peer_client::PeerClient, peer_frame::Frame},
};
use raftdeck_test_support::{
    cluster::Cluster,
    wait::{TIMEOUT, wait_for, wanted},
};
use tonic::{Code, Status};

const REFUSAL: &str = "n2 reads log formats up to 8, but n1 needs 9; upgrade all older nodes to 0.8.0 first, or stop \
                       all nodes and start them with the new release";

/// Greets n1 in the name of n2, which reads formats up to `log_format`.
async fn greet(cluster: &Cluster, storage_id: &str, log_format: u32) -> Result<(), Status> {
    let hello = Hello {
        cluster_id: cluster.file.cluster_id.clone(),
        from: 2,
        to: 1,
        storage_id: storage_id.to_owned(),
        protocol: 1,
        groups: 1,
        log_format,
        ..Hello::default()
    };
    let frames = tokio_stream::iter([PeerFrame { frame: Some(Frame::Hello(hello)) }]);
    let mut peer = PeerClient::new(channel(&cluster.file.nodes[0].peer.to_string()).unwrap());
    peer.exchange(frames).await.map(drop)
}

/// Returns the node and the text of the problem about an older release.
fn older_release(status: &NodeStatus) -> Option<(u64, &str)> {
    let problem = status.problems.iter().find(|problem| problem.kind == "older_release")?;
    Some((problem.node, &problem.detail))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_of_format_8_is_refused_with_both_ways_forward_and_one_warning() {
    let mut cluster = Cluster::of_file(|ports| {
        let nodes = Vec::from_iter((1..=3).map(|id| ports.node(id)));
        ClusterFile { cluster_id: "test".into(), nodes, ..ClusterFile::default() }.to_toml()
    });
    (0..3).for_each(|place| cluster.spawn(place));
    cluster.wait_for_leader().await;
    let storage_id = cluster.node_until(2, "an answer", |_| true).await.storage_id;
    cluster.kill(1);

    for _ in 0..20 {
        let refusal = greet(&cluster, &storage_id, 8).await.unwrap_err();
        assert_eq!((refusal.code(), refusal.message()), (Code::Unavailable, REFUSAL));
    }
    wait_for("the problem", TIMEOUT, async || {
        greet(&cluster, &storage_id, 8).await.unwrap_err();
        wanted(cluster.status(0).await?, |status| older_release(status) == Some((2, REFUSAL)))
    })
    .await;
    let warning = format!("refused a peer: {REFUSAL}");
    let log = wait_for("the warning", TIMEOUT, async || wanted(cluster.log_of(0), |log| log.contains(&warning))).await;
    assert_eq!(log.matches(&warning).count(), 1, "{log}");

    greet(&cluster, &storage_id, 9).await.unwrap();
    cluster.spawn(1);
    cluster.wait_until_equal().await;
}
