//! Key-value workloads, for etcd and for Raftdeck's etcd port. Connections are spread over all endpoints.

use std::{cell::Cell, rc::Rc, time::Instant};

use anyhow::{Context, Result, bail, ensure};
use prost::bytes::Bytes;
use tokio::sync::Semaphore;
use tokio_stream::StreamExt;
use tonic::transport::{Channel, Endpoint};

use self::wire::{kv_client::KvClient, watch_client::WatchClient, watch_request::RequestUnion};
use crate::{
    Options,
    meter::{Clients, Meter},
    workloads::{Producer, closed_loop},
};

#[allow(dead_code, clippy::all)]
mod wire {
    tonic::include_proto!("etcdserverpb");
}

/// The number of keys that the `reads` workload reads from.
const READ_KEYS: usize = 1000;

/// Maximum number of puts by which the writer of a watched key may be ahead of the average watcher.
const PUTS_AHEAD_MAX: usize = 100;

#[derive(Clone)]
struct Client {
    channel: Channel,
    prefix: Rc<str>,
    /// The number of the next new key. All clients share this counter.
    next_key: Rc<Cell<usize>>,
}

impl Client {
    fn key(&self, number: usize) -> Bytes {
        format!("{}/{number:012}", self.prefix).into()
    }

    async fn put(&self, number: usize, value: Vec<u8>) -> Result<()> {
        let request = wire::PutRequest { key: self.key(number), value: value.into(), ..Default::default() };
        KvClient::new(self.channel.clone()).put(request).await?;
        Ok(())
    }
}

impl Producer for Client {
    async fn submit(&mut self, payload: Vec<u8>) -> Result<()> {
        self.put(self.next_key.replace(self.next_key.get() + 1), payload).await
    }
}

pub async fn run(options: &Options) -> Result<()> {
    let next_key = Rc::new(Cell::new(0));
    let mut connected = Vec::new();
    for endpoint in options.endpoints.iter().cycle().take(options.connections()) {
        let channel = Endpoint::new(format!("http://{endpoint}"))?.connect().await?;
        connected.push(Client { channel, prefix: options.names[0].as_str().into(), next_key: next_key.clone() });
    }
    let clients = connected.into_iter().cycle().take(options.clients).collect();
    match options.workload.as_str() {
        "puts" => closed_loop(clients, options).await,
        "reads" => reads(clients, options).await,
        "watch" => watch(clients, options).await,
        other => bail!("expected puts, reads or watch for --workload, got {other}"),
    }
}

/// Writes a fixed set of keys, and then measures linearisable reads. Each client reads one key at a time.
async fn reads(readers: Vec<Client>, options: &Options) -> Result<()> {
    let meter = Meter::new(options);
    let mut clients = Clients::new();
    for mut writer in readers.iter().cloned() {
        let meter = meter.clone();
        clients.spawn_local(async move {
            while writer.next_key.get() < READ_KEYS {
                writer.submit(meter.payload()).await?;
            }
            Ok(())
        });
    }
    while let Some(written) = clients.join_next().await {
        written??;
    }
    for (index, reader) in readers.into_iter().enumerate() {
        let meter = meter.clone();
        // Start each client at a different key.
        let mut number = index * READ_KEYS / options.clients;
        let mut keys = KvClient::new(reader.channel.clone());
        clients.spawn_local(async move {
            loop {
                number = (number + 1) % READ_KEYS;
                let started = Instant::now();
                let reply = keys.range(wire::RangeRequest { key: reader.key(number), ..Default::default() }).await?;
                ensure!(reply.get_ref().kvs.len() == 1, "key {number} is missing");
                meter.record(started);
            }
        });
    }
    meter.measure(clients, options).await
}

/// Measures watches. Each client watches the same key on its own stream, while one writer changes it. Each delivered
/// event counts as one operation.
async fn watch(watchers: Vec<Client>, options: &Options) -> Result<()> {
    let meter = Meter::new(options);
    // A put takes one permit per watcher, and each delivered event returns one. This keeps the writer from running far
    // ahead of the watchers.
    let room = Rc::new(Semaphore::new(PUTS_AHEAD_MAX * watchers.len()));
    let mut clients = Clients::new();
    for watcher in &watchers {
        let create = wire::WatchCreateRequest { key: watcher.key(0), ..Default::default() };
        let request = wire::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let requests = tokio_stream::once(request).chain(tokio_stream::pending());
        let mut replies = WatchClient::new(watcher.channel.clone()).watch(requests).await?.into_inner();
        ensure!(replies.message().await?.is_some_and(|reply| reply.created && !reply.canceled), "a watch was refused");
        let meter = meter.clone();
        let room = room.clone();
        clients.spawn_local(async move {
            let mut version = 0;
            loop {
                let reply = replies.message().await?.context("a watch has ended")?;
                ensure!(!reply.canceled, "a watch was canceled: {}", reply.cancel_reason);
                room.add_permits(reply.events.len());
                for event in reply.events {
                    let pair = event.kv.context("an event has no key")?;
                    version += 1;
                    ensure!(pair.version == version, "expected version {version}, got {}", pair.version);
                    meter.record_payload(&pair.value)?;
                }
            }
        });
    }
    let payloads = meter.clone();
    clients.spawn_local(async move {
        loop {
            room.acquire_many(watchers.len().try_into()?).await?.forget();
            watchers[0].put(0, payloads.payload()).await?;
        }
    });
    meter.measure(clients, options).await
}
