//! Implements the HTTP endpoints. A shard is a range of ids stored as keys in one Raft group, and a server is a node.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures_util::future::try_join_all;
use raftdeck_shared::etcd::etcdserverpb::{
    Compare, DeleteRangeRequest, KeyValue, PutRequest, RangeRequest, RequestOp, TxnRequest, compare::CompareResult,
    request_op::Request, response_op::Response,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::{Mutex, watch};

use crate::cluster::Cluster;

/// The key of the [`Layout`] in group 1.
const LAYOUT: &str = "sharded-store/layout";

/// Maximum number of rows in one write transaction, and in one read from a group.
const WRITE_ROWS: usize = 128;
const READ_ROWS: u64 = 10_000;

/// How soon a dead node is replaced. The default of five minutes is too long for a demonstration.
const REPLACE_AFTER: &str = "5s";

#[derive(Serialize, Deserialize)]
struct Student {
    stud_id: u32,
    stud_name: String,
    stud_marks: u32,
}

#[derive(Clone, Serialize, Deserialize)]
struct Shard {
    shard_id: String,
    stud_id_low: u32,
    shard_size: u32,
}

impl Shard {
    fn ids(&self) -> std::ops::Range<u64> {
        self.stud_id_low.into()..u64::from(self.stud_id_low) + u64::from(self.shard_size)
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Layout {
    shards: Vec<Shard>,
    /// The number of groups that hold rows. It is fixed by `/init`, so shards that are added later share them.
    groups: u64,
    /// The node name for each server name.
    servers: BTreeMap<String, String>,
    last_node: usize,
}

impl Layout {
    /// Returns each shard with its group. Group 1 holds the layout, so rows start at group 2.
    fn placed(&self) -> impl Iterator<Item = (&Shard, u64)> {
        self.shards.iter().zip((2..2 + self.groups).cycle())
    }

    fn group_of(&self, id: u32) -> Result<u64> {
        let found = self.placed().find(|(shard, _)| shard.ids().contains(&id.into()));
        Ok(found.with_context(|| format!("no shard has the id {id}"))?.1)
    }

    /// Adds shards and servers, and returns the names of the new nodes.
    fn grow(&mut self, Grow { n, shards, servers }: Grow) -> Result<Vec<String>> {
        ensure!(n == servers.len(), "expected {n} servers, got {}", servers.len());
        for new in shards {
            let overlaps = |old: &Shard| old.ids().start < new.ids().end && new.ids().start < old.ids().end;
            let clash = self.shards.iter().any(|old| old.shard_id == new.shard_id || overlaps(old));
            ensure!(!clash, "shard {} overlaps another one", new.shard_id);
            self.shards.push(new);
        }
        let add = |server: String| {
            ensure!(!self.servers.contains_key(&server), "server {server} exists already");
            self.last_node += 1;
            Ok(self.servers.entry(server).or_insert(format!("n{}", self.last_node)).clone())
        };
        servers.into_keys().map(add).collect()
    }
}

/// The body of `/init` and `/add`.
#[derive(Deserialize)]
pub(crate) struct Grow {
    #[serde(alias = "N")]
    n: usize,
    #[serde(default, alias = "new_shards")]
    shards: Vec<Shard>,
    /// The shards of each server. We only derive the number of replicas from this. The controller chooses the nodes.
    servers: BTreeMap<String, Vec<String>>,
}

#[derive(Deserialize)]
pub(crate) struct Shrink {
    n: usize,
    servers: Vec<String>,
}

#[derive(Deserialize)]
pub(crate) struct Write {
    data: Vec<Student>,
}

#[derive(Deserialize)]
pub(crate) struct Update {
    stud_id: u32,
    data: Student,
}

#[derive(Deserialize)]
pub(crate) struct Select<Id> {
    stud_id: Id,
}

#[derive(Deserialize)]
pub(crate) struct Between {
    low: u32,
    high: u32,
}

pub(crate) struct Store {
    cluster: Cluster,
    layout: watch::Sender<Layout>,
    /// Held while the layout changes. Reads and writes continue meanwhile.
    changing: Mutex<()>,
}

impl Store {
    pub(crate) async fn open(cluster: Cluster) -> Result<Store> {
        let store = Store { cluster, layout: watch::Sender::default(), changing: Mutex::default() };
        if store.cluster.exists() {
            store.cluster.run("up --bg").await?;
            let stored = store.range(1, LAYOUT.into(), Bytes::new()).await?;
            store
                .layout
                .send_replace(serde_json::from_slice(&stored.first().context("the cluster has no store")?.value)?);
        }
        Ok(store)
    }

    pub(crate) async fn init(&self, request: Grow) -> Result<Value> {
        let _changing = self.changing.lock().await;
        ensure!(!self.cluster.exists(), "the store is configured already");
        ensure!(!request.shards.is_empty(), "expected at least one shard");
        let replicas = request.servers.values().flatten().count() / request.shards.len();
        let mut layout = Layout { groups: request.shards.len() as u64, ..Layout::default() };
        let (nodes, groups) = (layout.grow(request)?.len(), layout.groups + 1);
        self.cluster
            .run(&format!(
                "up --bg --nodes {nodes} --groups {groups} --replicas {replicas} --replace-after {REPLACE_AFTER}"
            ))
            .await?;
        self.save(layout).await
    }

    pub(crate) async fn add(&self, request: Grow) -> Result<Value> {
        let _changing = self.changing.lock().await;
        ensure!(self.cluster.exists(), "the store is not configured yet");
        let mut layout = self.layout.borrow().clone();
        for node in layout.grow(request)? {
            self.cluster.run(&format!("add {node}")).await?;
        }
        self.save(layout).await
    }

    /// Removes `n` servers: first the named ones, and then others as needed.
    pub(crate) async fn remove(&self, Shrink { n, mut servers }: Shrink) -> Result<Value> {
        let _changing = self.changing.lock().await;
        let mut layout = self.layout.borrow().clone();
        ensure!(servers.len() <= n, "expected at most {n} servers, got {}", servers.len());
        ensure!(n < layout.servers.len(), "cannot remove {n} of {} servers", layout.servers.len());
        let others = Vec::from_iter(layout.servers.keys().rev().filter(|server| !servers.contains(server)).cloned());
        servers.extend(others);
        for server in &servers[..n] {
            let node = layout.servers.remove(server).with_context(|| format!("there is no server {server}"))?;
            self.cluster.run(&format!("remove {node}")).await?;
            self.save(layout.clone()).await?;
        }
        Ok(json!({ "N": layout.servers.len(), "servers": servers[..n] }))
    }

    async fn save(&self, layout: Layout) -> Result<Value> {
        self.cluster.transact(1, txn([put(LAYOUT.into(), &layout)])).await?;
        let reply = json!({ "N": layout.servers.len() });
        self.layout.send_replace(layout);
        Ok(reply)
    }

    pub(crate) async fn status(&self) -> Result<Value> {
        let groups = self.cluster.run("groups").await?;
        let layout = self.layout.borrow();
        let server_of =
            |node: &Value| layout.servers.iter().find(|(_, known)| node == *known).map(|(server, _)| server);
        let mut servers: BTreeMap<_, _> = layout.servers.keys().map(|server| (server, Vec::new())).collect();
        let mut shards = Vec::new();
        for (shard, group) in layout.placed() {
            let (group, mut row) = (&groups[group as usize - 1], json!(shard));
            for server in group["replicas"].as_array().into_iter().flatten().filter_map(server_of) {
                servers.entry(server).or_default().push(&shard.shard_id);
            }
            row["primary_server"] = json!(server_of(&group["leader"]));
            shards.push(row);
        }
        Ok(json!({ "N": servers.len(), "shards": shards, "servers": servers, "nodes": layout.servers }))
    }

    /// Stores rows. Different shards are written concurrently, so the write as a whole is not atomic.
    pub(crate) async fn write(&self, Write { data }: Write) -> Result<Value> {
        let mut by_group: BTreeMap<u64, Vec<Request>> = BTreeMap::new();
        for (id, row) in BTreeMap::from_iter(data.iter().map(|row| (row.stud_id, row))) {
            by_group.entry(self.layout.borrow().group_of(id)?).or_default().push(put(key(id.into()), row));
        }
        let mut writes = Vec::new();
        for (group, puts) in by_group {
            writes.extend(puts.chunks(WRITE_ROWS).map(|puts| self.cluster.transact(group, txn(puts.to_vec()))));
        }
        try_join_all(writes).await?;
        Ok(json!({ "message": format!("{} rows written", data.len()) }))
    }

    pub(crate) async fn update(&self, Update { stud_id, data }: Update) -> Result<Value> {
        ensure!(data.stud_id == stud_id, "expected the id {stud_id} in the row, got {}", data.stud_id);
        self.change(stud_id, put(key(stud_id.into()), &data)).await
    }

    pub(crate) async fn delete(&self, Select { stud_id }: Select<u32>) -> Result<Value> {
        let delete = DeleteRangeRequest { key: key(stud_id.into()), ..Default::default() };
        self.change(stud_id, Request::RequestDeleteRange(delete)).await
    }

    /// Changes a row if it exists, that is, if its key has a version greater than 0.
    async fn change(&self, id: u32, change: Request) -> Result<Value> {
        let group = self.layout.borrow().group_of(id)?;
        let exists = Compare { key: key(id.into()), result: CompareResult::Greater.into(), ..Default::default() };
        let reply = self.cluster.transact(group, TxnRequest { compare: vec![exists], ..txn([change]) }).await?;
        ensure!(reply.succeeded, "there is no student {id}");
        Ok(json!({ "stud_id": id }))
    }

    /// Reads a range of rows. They are stored as JSON, so we build the reply as text without parsing them.
    pub(crate) async fn read(&self, Select { stud_id: Between { low, high } }: Select<Between>) -> Result<String> {
        ensure!(low <= high, "expected low up to {high}, got {low}");
        let (mut queried, mut parts, mut rows) = (Vec::new(), Vec::new(), Vec::new());
        for (shard, group) in self.layout.borrow().placed() {
            let (start, end) = (shard.ids().start.max(low.into()), shard.ids().end.min(u64::from(high) + 1));
            queried.extend((start < end).then(|| shard.shard_id.clone()));
            parts.extend((start..end).step_by(READ_ROWS as usize).map(|from| (group, from, end.min(from + READ_ROWS))));
        }
        for (group, from, until) in parts {
            rows.extend(self.range(group, key(from), key(until)).await?.into_iter().map(|row| row.value));
        }
        let rows = String::from_utf8(rows.join(&b','))?;
        Ok(format!(r#"{{"shards_queried":{},"data":[{rows}],"status":"success"}}"#, json!(queried)))
    }

    async fn range(&self, group: u64, key: Bytes, range_end: Bytes) -> Result<Vec<KeyValue>> {
        let range = Request::RequestRange(RangeRequest { key, range_end, ..Default::default() });
        match self.cluster.transact(group, txn([range])).await?.responses.pop().and_then(|op| op.response) {
            Some(Response::ResponseRange(found)) => Ok(found.kvs),
            other => anyhow::bail!("expected the reply to a read, got {other:?}"),
        }
    }
}

/// Returns the key for an id, zero-padded so that keys sort in id order.
fn key(id: u64) -> Bytes {
    format!("{id:010}").into()
}

fn put(key: Bytes, value: &impl Serialize) -> Request {
    Request::RequestPut(PutRequest { key, value: json!(value).to_string().into(), ..Default::default() })
}

fn txn(requests: impl IntoIterator<Item = Request>) -> TxnRequest {
    TxnRequest {
        success: requests.into_iter().map(|request| RequestOp { request: Some(request) }).collect(),
        ..Default::default()
    }
}
