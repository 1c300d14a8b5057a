//! Notices that the addresses of a cluster file lead to another cluster. Without TLS, its nodes would accept any request.

use std::time::Duration;

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use raftdeck_shared::{client::Credentials, cluster::ClusterFile, plain::plain};
use tokio::time::timeout;

use super::one_node::{self, STATUS_TIMEOUT};

/// Once a node of the right cluster has answered, one that hangs delays a command only so long.
const FURTHER_ANSWER_TIMEOUT: Duration = Duration::from_millis(100);

/// Describes a node of another cluster, if one answers.
pub(crate) async fn find(file: &ClusterFile) -> Option<String> {
    if file.tls.is_some() {
        return None;
    }
    let mut answers = FuturesUnordered::new();
    for node in &file.nodes {
        answers.push(async move {
            (node, one_node::status(&Credentials::None, &node.api.to_string(), STATUS_TIMEOUT).await)
        });
    }
    let mut time_limit = STATUS_TIMEOUT;
    while let Ok(Some((node, answer))) = timeout(time_limit, answers.next()).await {
        let Ok(status) = answer else { continue };
        if status.cluster_id != file.cluster_id {
            return Some(plain(&format!(
                "{}: {} is taken by node {} of cluster {:?}, but this is the file of {:?}; name the right cluster with --dir, --cluster or --connect",
                node.name, node.api, status.name, status.cluster_id, file.cluster_id
            )));
        }
        time_limit = FURTHER_ANSWER_TIMEOUT;
    }
    None
}
