//! A benchmark case: the load and the cluster that produce one result. The workloads w1 to w4 are described in the
//! [crate documentation](crate).

use std::time::Duration;

use crate::args::{Growth, Workload};

/// The default number of clients for w1.
pub(crate) const CLIENTS_DEFAULT: u16 = 64;

pub(crate) const BULK_AND_KILL_CLIENTS: u16 = 16;

/// The number of producers for w3, and also the number of workers.
pub(crate) const PRODUCERS: u16 = 64;

/// The default maximum number of unfinished jobs in w3.
pub(crate) const DEPTH_DEFAULT: u32 = 64;
pub(crate) const NODES_DEFAULT: u8 = 3;

/// The handler for background jobs that no worker claims, so that they stay queued during the load. A temporary cluster
/// must declare it with `external = true`.
pub const WAITING_HANDLER: &str = "bench-waiting";

/// One measurement, which produces one result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Case {
    /// The number of nodes in the temporary cluster.
    pub nodes: u8,
    /// The number of Raft groups in the temporary cluster.
    pub groups: u8,
    pub(crate) queues: Option<u16>,
    /// If the case is a row of a `--grow` table: the quantity that grows, and its value.
    pub(crate) row: Option<(Growth, u64)>,
    pub(crate) workload: Workload,
    pub(crate) load: Load,
    pub(crate) clients: u16,
    pub(crate) repeat: u16,
    pub(crate) handler: String,
    pub(crate) payload_bytes: usize,
    pub(crate) keys: Option<std::num::NonZeroUsize>,
    pub(crate) window: Duration,
    /// Requests per second for an open loop, or `None` for a closed loop.
    pub(crate) rate: Option<u32>,
    /// Whether to also measure the latency of an fdatasync and of a round trip.
    pub(crate) limits: bool,
    pub(crate) existing: Existing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Load {
    /// w1 and w2: submit this many jobs per request.
    Submit { batch: u16 },
    /// w3: run jobs to completion, with at most `depth` unfinished at a time.
    EndToEnd { depth: u32 },
    /// w4: submit jobs while the leader is killed.
    Kill,
}

/// Jobs in the cluster before the load starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Existing {
    Waiting(u64),
    Finished(u64),
}

impl Case {
    /// Names the case in progress messages.
    pub(crate) fn name(&self) -> String {
        let plural = if self.clients == 1 { "" } else { "s" };
        format!("{}, {} client{plural}", self.workload.name(), self.clients)
    }
}
