//! Puts one workload on a running cluster. `compare.py` starts the cluster and calls this program.
//!
//! It prints one line of JSON after the warm-up, and one after each window. A failed request ends it with an error, so that
//! no figure counts refusals. It has one thread for all clients, and leaves the other cores to the nodes.

mod etcd;
mod meter;
mod nats;
mod payloads;
mod rabbitmq;
mod raftdeck;
mod workloads;

use std::{iter, time::Duration};

use anyhow::{Result, bail, ensure};
use tokio::task::LocalSet;

use crate::payloads::Content;

/// Clients share at most so many connections.
const CONNECTIONS_MAX: usize = 16;

struct Options {
    protocol: String,
    workload: String,
    endpoints: Vec<String>,
    /// The queues, or the prefix of the keys. Only Raftdeck's jobs use more than the first.
    names: Vec<String>,
    clients: usize,
    /// The maximum number of jobs between submit and completion.
    in_flight: usize,
    /// Submits a second, for the workload `rate`.
    rate: u32,
    payload_bytes: usize,
    content: Content,
    warm_up: Duration,
    window: Duration,
    windows: usize,
}

impl Options {
    fn parse() -> Result<Options> {
        let list = |text: &str| anyhow::Ok(text.split(',').map(String::from).collect());
        let seconds = |text: &str| anyhow::Ok(Duration::try_from_secs_f64(text.parse()?)?);
        let mut arguments = pico_args::Arguments::from_env();
        let options = Options {
            protocol: arguments.value_from_str("--protocol")?,
            workload: arguments.value_from_str("--workload")?,
            endpoints: arguments.value_from_fn("--endpoints", list)?,
            names: arguments.value_from_fn("--names", list)?,
            clients: arguments.value_from_str("--clients")?,
            in_flight: arguments.value_from_str("--in-flight")?,
            rate: arguments.value_from_str("--rate")?,
            payload_bytes: arguments.value_from_str("--payload")?,
            content: arguments.value_from_str("--content")?,
            warm_up: arguments.value_from_fn("--warm-up", seconds)?,
            window: arguments.value_from_fn("--seconds", seconds)?,
            windows: arguments.value_from_str("--windows")?,
        };
        let rest = arguments.finish();
        ensure!(rest.is_empty(), "unexpected arguments: {rest:?}");
        ensure!(options.clients > 0, "expected at least 1 for --clients, got 0");
        let sizes = options.content.sizes();
        let bytes = options.payload_bytes;
        ensure!(
            sizes.contains(&bytes),
            "expected {} to {} bytes for --payload, got {bytes}",
            sizes.start(),
            sizes.end()
        );
        Ok(options)
    }

    /// Returns the lengths of the warm-up and of each window.
    fn lengths(&self) -> impl Iterator<Item = Duration> {
        iter::once(self.warm_up).chain(iter::repeat_n(self.window, self.windows))
    }

    fn connections(&self) -> usize {
        self.clients.min(CONNECTIONS_MAX)
    }
}

async fn run(options: &Options) -> Result<()> {
    match options.protocol.as_str() {
        "raftdeck" => workloads::run(raftdeck::Raftdeck::open(options).await?, options).await,
        "rabbitmq" => workloads::run(rabbitmq::RabbitMq::open(options).await?, options).await,
        "nats" => workloads::run(nats::Nats::open(options).await?, options).await,
        "etcd" => etcd::run(options).await,
        other => bail!("expected raftdeck, rabbitmq, nats or etcd for --protocol, got {other}"),
    }
}

fn main() -> Result<()> {
    let options = Options::parse()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async { LocalSet::new().run_until(run(&options)).await })
}
