//! The options of `raftdeck bench`.

use clap::{Args as ClapArgs, ValueEnum};
use raftdeck_shared::{cluster::NODES_MAX, groups::GROUPS_MAX};
use raftdeck_types::limits::{BULK_JOBS_MAX, PAYLOAD_BYTES_MAX};
use serde::Serialize;

/// The options of `raftdeck bench`. [`plan`](crate::plan) checks which of them go together.
#[derive(Clone, Debug, ClapArgs)]
pub struct Args {
    /// Workloads, measured in turn
    #[arg(long, value_name = "W,..", value_delimiter = ',', default_value = "w1")]
    pub workload: Vec<Workload>,
    /// Numbers of clients for w1, measured in turn [default: 64]
    #[arg(long, value_name = "N,..", value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub clients: Vec<u16>,
    /// Payload size in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 200, value_parser = clap::value_parser!(u32).range(0..=PAYLOAD_BYTES_MAX as i64))]
    pub payload: u32,
    /// w3: spread the jobs over this many keys, each of which runs one job at a time
    #[arg(long, value_name = "N")]
    pub keys: Option<std::num::NonZeroUsize>,
    /// Length of the measured window, after one second of warm-up
    #[arg(long, value_name = "S", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=3600))]
    pub seconds: u32,
    /// Repetitions; the one with the median rate is reported [default: 1]
    #[arg(long, value_name = "K", value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub repeat: Option<u16>,
    /// Open loop: send this many requests per second and count latency from when each was due
    #[arg(long, value_name = "R", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub rate: Option<u32>,
    /// Jobs per bulk request in w2 [default: 100]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=BULK_JOBS_MAX as i64))]
    pub batch: Option<u16>,
    /// Maximum number of unfinished jobs in w3 [default: 64]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub depth: Option<u32>,
    /// Number of leader kills in w4 [default: 1]
    #[arg(long, value_name = "K", value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub kills: Option<u16>,
    /// Nodes of the temporary cluster [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=NODES_MAX as i64))]
    pub nodes: Option<u8>,
    /// Raft groups of the temporary cluster [default: 1]
    #[arg(long, value_name = "G", value_parser = clap::value_parser!(u8).range(1..=GROUPS_MAX as i64))]
    pub groups: Option<u8>,
    /// Spread the clients over this many queues [default: one for each group that holds queues]
    #[arg(long, value_name = "Q", value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub queues: Option<u16>,
    /// On a running cluster: submit jobs for this external handler of its file [default: bench, which needs none]
    #[arg(long, value_name = "NAME")]
    pub handler: Option<String>,
    /// Also measure an fdatasync and a round trip to a node, which bound the results
    #[arg(long)]
    pub limits: bool,
    /// Print a table of how the cost grows with each of these; every row uses a new cluster
    #[arg(
        long,
        value_name = "WHAT,..",
        value_delimiter = ',',
        conflicts_with_all = [
            "workload", "clients", "payload", "rate", "batch", "depth", "kills", "nodes", "handler", "limits", "cluster",
            "connect", "groups", "queues",
        ]
    )]
    pub grow: Vec<Growth>,
    /// Values to measure in the table of --grow, instead of the default ones
    #[arg(long, value_name = "N,..", value_delimiter = ',', requires = "grow")]
    pub points: Vec<u64>,
}

/// What grows from row to row in a table of `--grow`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, strum::IntoStaticStr)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum Growth {
    /// Payload size in bytes
    Payload,
    /// Nodes of the cluster
    Nodes,
    /// Clients that submit
    Clients,
    /// Waiting jobs
    Depth,
    /// Finished jobs
    History,
    /// Memory of a node: idle, for each waiting job, for each connection
    Memory,
}

impl Growth {
    pub(crate) fn name(self) -> &'static str {
        self.into()
    }
}

/// The load of one measurement; see the table in the [crate documentation](crate).
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Workload {
    /// Single submits
    W1,
    /// Bulk submits
    W2,
    /// Jobs from submit to completion
    W3,
    /// Submits while the leader is killed
    W4,
}

impl Workload {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Workload::W1 => "w1",
            Workload::W2 => "w2",
            Workload::W3 => "w3",
            Workload::W4 => "w4",
        }
    }
}
