//! A load generator for comparing Raftdeck with other systems. `compare.py` starts a cluster, and then calls this
//! program to run one workload against it.
//!
//! A run consists of a warm-up and several *windows*, which are the periods that we measure. The program prints one
//! line of JSON after the warm-up, and one after each window. It exits with an error if a request fails, so that
//! refused requests never count as throughput. All clients share one thread, which leaves the other cores to the nodes.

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

/// Maximum number of connections. Additional clients share them.
const CONNECTIONS_MAX: usize = 16;

struct Options {
    protocol: String,
    workload: String,
    endpoints: Vec<String>,
    /// The queue names, or the key prefix. Only Raftdeck's job workloads use more than the first name.
    names: Vec<String>,
    clients: usize,
    /// Maximum number of jobs that are submitted but not yet completed.
    in_flight: usize,
    /// Submits per second, for the `rate` workload.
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
