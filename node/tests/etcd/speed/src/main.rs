//! Puts one kind of load on an empty cluster that speaks etcd's API, and prints a line of JSON for each measurement.
//!
//! As in etcd's own benchmark, a client is a task that waits for each reply, and clients share a few connections. Any
//! error ends the program.

use std::{
    env, fs, process,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use etcd_client::{Client, GetOptions, LeaseGrantOptions};
use tokio::{task::JoinSet, time::timeout};

const KEY: &str = "key";
const VALUE: [u8; 256] = [b'v'; 256];
const LEASES: usize = 100_000;
const LEASE_TTL_S: i64 = 3600;
const WATCHED_PUTS: usize = 200;
const WARM_UP: Duration = Duration::from_millis(500);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [kind, clients, connections, seconds, target, addresses, pids] = arguments.as_slice() else {
        bail!("usage: etcd-speed KIND CLIENTS CONNECTIONS SECONDS leader|spread ADDRESS,.. PID,..");
    };
    let mut addresses = leader_first(addresses.split(',').collect()).await?;
    if target == "leader" {
        addresses.truncate(1);
    }
    let load = Load {
        clients: connect(&addresses, clients.parse()?, connections.parse()?).await?,
        servers: pids.split(',').map(str::parse).collect::<Result<_, _>>()?,
        window: Duration::try_from_secs_f64(seconds.parse()?)?,
    };
    load.clients[0].clone().put(KEY, VALUE, None).await?;
    for mut client in load.clients.iter().take(addresses.len()).cloned() {
        // After a linearizable read, the node has the key for serializable reads, too.
        Call::Read.send(&mut client, 0).await?;
    }
    match kind.as_str() {
        "put" => load.timed("puts", Call::Put).await,
        "linearizable" => load.timed("reads", Call::Read).await,
        "serializable" => load.timed("reads", Call::SerializableRead).await,
        "watch" => load.watch().await,
        "leases" => {
            load.measure("grants", load.repeat(Call::Grant, LEASES, Duration::MAX)).await?;
            load.timed("renewals", Call::Renew).await
        }
        _ => bail!("unknown kind of load: {kind}"),
    }
}

async fn leader_first(mut addresses: Vec<&str>) -> Result<Vec<&str>> {
    for _ in 0..addresses.len() {
        let status = Client::connect([addresses[0]], None).await?.status().await?;
        if status.header().is_some_and(|header| header.member_id() == status.leader()) {
            return Ok(addresses);
        }
        addresses.rotate_left(1);
    }
    bail!("the cluster has no leader")
}

async fn connect(addresses: &[&str], clients: usize, connections: usize) -> Result<Vec<Client>> {
    ensure!(clients > 0 && connections > 0, "at least one client and one connection are needed");
    let mut opened = Vec::new();
    for address in addresses.iter().cycle().take(connections.min(clients)) {
        opened.push(Client::connect([address], None).await?);
    }
    Ok(opened.into_iter().cycle().take(clients).collect())
}

#[derive(Clone, Copy)]
enum Call {
    Put,
    Read,
    SerializableRead,
    Grant,
    Renew,
}

impl Call {
    /// `number` selects the key of a put, or the lease.
    async fn send(self, client: &mut Client, number: usize) -> Result<()> {
        let lease = (number % LEASES + 1) as i64;
        match self {
            Call::Put => _ = client.put(format!("{number:08}"), VALUE, None).await?,
            Call::Read | Call::SerializableRead => {
                let options = matches!(self, Call::SerializableRead).then(|| GetOptions::new().with_serializable());
                let reply = client.get(KEY, options).await?;
                ensure!(matches!(reply.kvs(), [found] if found.value() == VALUE), "wrong reply: {reply:?}");
            }
            Call::Grant => _ = client.lease_grant(LEASE_TTL_S, Some(LeaseGrantOptions::new().with_id(lease))).await?,
            Call::Renew => {
                // etcd-client ties a stream to one lease. Opening it renews the lease, and fails if that is gone.
                let (requests, mut replies) = client.lease_keep_alive(lease).await?;
                drop(requests);
                // A stream that is dropped before its end is reset, and HTTP/2 libraries limit resets.
                while replies.message().await?.is_some() {}
            }
        }
        Ok(())
    }
}

struct Load {
    clients: Vec<Client>,
    /// The process ids of all nodes.
    servers: Vec<u32>,
    window: Duration,
}

impl Load {
    async fn timed(&self, unit: &str, call: Call) -> Result<()> {
        self.repeat(call, usize::MAX, WARM_UP).await?;
        self.measure(unit, self.repeat(call, usize::MAX, self.window)).await
    }

    /// Sends calls from all clients until `count` are done or `time` is up. Returns how many were done.
    async fn repeat(&self, call: Call, count: usize, time: Duration) -> Result<usize> {
        let begun = Instant::now();
        let mut tasks = JoinSet::new();
        for (first, mut client) in self.clients.iter().cloned().enumerate() {
            let numbers = (first..count).step_by(self.clients.len());
            tasks.spawn(async move {
                let mut done = 0;
                for number in numbers.take_while(|_| begun.elapsed() < time) {
                    call.send(&mut client, number).await?;
                    done += 1;
                }
                Ok(done)
            });
        }
        tasks.join_all().await.into_iter().sum()
    }

    /// Each client watches the key on a stream of its own, and must get every put of one writer, in order.
    async fn watch(&self) -> Result<()> {
        let mut tasks = JoinSet::new();
        for mut client in self.clients.iter().cloned() {
            let mut stream = client.watch(KEY, None).await?;
            ensure!(stream.message().await?.is_some_and(|reply| reply.created()), "a watch was not created");
            tasks.spawn(async move {
                let mut seen = 0;
                while seen < WATCHED_PUTS {
                    for event in stream.message().await?.context("a watch has ended")?.events() {
                        seen += 1;
                        // The key had version 1 when the watch began.
                        ensure!(event.kv().is_some_and(|kv| kv.version() == 1 + seen as i64), "wrong event: {event:?}");
                    }
                }
                // The stream stays open until the measurement is over.
                Ok(stream)
            });
        }
        let (mut writer, mut streams) = (self.clients[0].clone(), Vec::new());
        self.measure("events", async {
            for _ in 0..WATCHED_PUTS {
                writer.put(KEY, VALUE, None).await?;
            }
            let ends = timeout(Duration::from_secs(60), tasks.join_all()).await.context("events are missing")?;
            streams = ends.into_iter().collect::<Result<_>>()?;
            Ok(streams.len() * WATCHED_PUTS)
        })
        .await
    }

    /// Prints the time and the CPU time of `work`, which returns its number of operations.
    async fn measure(&self, unit: &str, work: impl Future<Output = Result<usize>>) -> Result<()> {
        let (client, servers, begun) = (cpu_ticks(&[process::id()])?, cpu_ticks(&self.servers)?, Instant::now());
        let count = work.await?;
        println!(
            r#"{{"unit":"{unit}","count":{count},"seconds":{},"client_ticks":{},"server_ticks":{}}}"#,
            begun.elapsed().as_secs_f64(),
            cpu_ticks(&[process::id()])? - client,
            cpu_ticks(&self.servers)? - servers,
        );
        Ok(())
    }
}

/// The sum of `utime` and `stime` of these processes; see proc(5).
fn cpu_ticks(pids: &[u32]) -> Result<u64> {
    let mut ticks = 0;
    for pid in pids {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
        let (_, fields) = stat.rsplit_once(')').context("unknown format of /proc/PID/stat")?;
        for field in fields.split_whitespace().skip(11).take(2) {
            ticks += field.parse::<u64>()?;
        }
    }
    Ok(ticks)
}
