//! Snapshots for tests.

use raftdeck_cluster::snapshot::{Node, Reach, Snapshot};
use raftdeck_shared::{
    ids::{GroupId, NodeId},
    wire::NodeStatus,
};

/// A local cluster of n1, n2 and so on. The nodes with a status answer and take faults.
pub(crate) fn snapshot(nodes: u64, statuses: &[NodeStatus]) -> Snapshot {
    let node = |id| {
        let status = statuses.iter().find(|status| status.node == id);
        Node {
            id: Some(NodeId(id)),
            name: format!("n{id}"),
            api: format!("127.0.0.1:710{id}"),
            peer: Some(format!("127.0.0.1:720{id}")),
            reach: if status.is_some() { Reach::Up } else { Reach::Unreachable },
            last_status: status
                .map(|status| std::sync::Arc::new(NodeStatus { faults_enabled: true, ..status.clone() }.into())),
            ..Node::default()
        }
    };
    Snapshot { is_local: true, ..Snapshot::new((1..=nodes).map(node).collect(), GroupId::FIRST) }
}
