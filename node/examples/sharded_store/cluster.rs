//! The store's interface to Raftdeck: it runs `raftdeck` commands, and transactions on the keys of a group.

use std::{
    path::PathBuf,
    sync::Mutex,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use raftdeck_shared::{
    client::{ClientError, Credentials, Keys},
    cluster::ClusterFile,
    etcd::etcdserverpb::{TxnRequest, TxnResponse},
    ids::GroupId,
};
use serde_json::Value;
use tokio::process::Command;

/// How long to retry a transaction: enough for a group to elect a leader, and for this client to find a replica.
const RETRY_FOR: Duration = Duration::from_secs(15);

pub(crate) struct Cluster {
    raftdeck: PathBuf,
    dir: PathBuf,
    /// A client for each group.
    groups: Mutex<Vec<Keys>>,
}

impl Cluster {
    pub(crate) fn new(raftdeck: PathBuf, dir: PathBuf) -> Cluster {
        Cluster { raftdeck, dir, groups: Mutex::default() }
    }

    pub(crate) fn exists(&self) -> bool {
        self.dir.join("cluster.toml").exists()
    }

    /// Runs `raftdeck` with these arguments, and returns its JSON output. Then rebuilds the clients, in case the
    /// command has changed the nodes.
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
        let keys =
            Credentials::None.for_cluster(&file.cluster_id).keys(file.nodes.iter().map(|node| node.api.to_string()))?;
        *self.groups.lock().unwrap() = GroupId::all(file.groups.count).map(|group| keys.in_group(group)).collect();
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    /// Runs a transaction in a group. If a node fails, the transaction is retried and may run twice.
    pub(crate) async fn transact(&self, group: u64, txn: TxnRequest) -> Result<TxnResponse> {
        let (keys, started) = (self.groups.lock().unwrap()[GroupId(group).position()].clone(), Instant::now());
        loop {
            match keys.txn(txn.clone()).await {
                Err(ClientError::Unknown(_) | ClientError::NotDone(_)) if started.elapsed() < RETRY_FOR => {}
                reply => return Ok(reply?),
            }
        }
    }
}
