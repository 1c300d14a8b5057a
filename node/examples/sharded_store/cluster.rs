//! All that the store needs of Raftdeck: its command line, and transactions on the keys of a group.

use std::{
    collections::HashMap,
    path::PathBuf,
    sync::Mutex,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use raftdeck_shared::{
    client::{Channel, channel},
    cluster::ClusterFile,
    etcd::etcdserverpb::{TxnRequest, TxnResponse, kv_client::KvClient},
    groups::GROUP_HEADER,
};
use serde_json::Value;
use tokio::{process::Command, time::sleep};
use tonic::{Code, Request};

/// Time for a group to elect a leader, and for this client to find a replica.
const RETRY_FOR: Duration = Duration::from_secs(15);

pub(crate) struct Cluster {
    raftdeck: PathBuf,
    dir: PathBuf,
    nodes: Mutex<Vec<Channel>>,
    /// For each group, the position of the node that answered last.
    chosen: Mutex<HashMap<u64, usize>>,
}

impl Cluster {
    pub(crate) fn new(raftdeck: PathBuf, dir: PathBuf) -> Cluster {
        Cluster { raftdeck, dir, nodes: Mutex::default(), chosen: Mutex::default() }
    }

    pub(crate) fn exists(&self) -> bool {
        self.dir.join("cluster.toml").exists()
    }

    /// Runs `raftdeck` with these words, and returns its JSON. Afterwards, the store uses the nodes that the cluster has then.
    pub(crate) async fn run(&self, words: &str) -> Result<Value> {
        let output = Command::new(&self.raftdeck)
            .arg("--dir")
            .arg(&self.dir)
            .args(words.split(' '))
            .arg("--json")
            .output()
            .await?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
        let file = ClusterFile::load(&self.dir.join("cluster.toml"))?;
        *self.nodes.lock().unwrap() =
            file.nodes.iter().map(|node| channel(&node.api.to_string())).collect::<Result<_, _>>()?;
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    /// Runs a transaction in a group. It may run twice if a node fails meanwhile.
    pub(crate) async fn transact(&self, group: u64, txn: TxnRequest) -> Result<TxnResponse> {
        let started = Instant::now();
        let mut at = self.chosen.lock().unwrap().get(&group).copied().unwrap_or(group as usize);
        loop {
            let node = self.nodes.lock().map(|nodes| nodes[at % nodes.len()].clone()).unwrap();
            let mut request = Request::new(txn.clone());
            request.metadata_mut().insert(GROUP_HEADER, group.into());
            match KvClient::new(node).max_decoding_message_size(usize::MAX).txn(request).await {
                Ok(reply) => {
                    self.chosen.lock().unwrap().insert(group, at);
                    return Ok(reply.into_inner());
                }
                Err(status) if status.code() == Code::InvalidArgument || started.elapsed() > RETRY_FOR => {
                    return Err(status.into());
                }
                // The node is down, or has no replica of the group.
                Err(_) => at += 1,
            }
            sleep(Duration::from_millis(10)).await;
        }
    }
}
