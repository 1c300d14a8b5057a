//! A case: the load and the cluster of one result.

use std::time::Duration;

use crate::args::{Growth, Workload};

/// Clients of w1, unless set.
pub(crate) const CLIENTS_DEFAULT: u16 = 64;

/// Clients of w2 and w4.
pub(crate) const CLIENTS_OF_BULKS_AND_KILLS: u16 = 16;

/// Producers of w3, and as many workers.
pub(crate) const PRODUCERS: u16 = 64;

pub(crate) const DEPTH_DEFAULT: u32 = 64;
pub(crate) const NODES_DEFAULT: u8 = 3;

/// Handler of the jobs that stay in the queue beside the load: no worker claims them. A temporary cluster must have it, with
/// `external = true`.
pub const WAITING_HANDLER: &str = "bench-waiting";

/// A measurement with one result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Case {
    /// Nodes of the temporary cluster.
    pub nodes: u8,
    /// Its Raft groups.
    pub groups: u8,
    pub(crate) queues: Option<u16>,
    /// The row of a `--grow` table.
    pub(crate) row: Option<(Growth, u64)>,
    pub(crate) workload: Workload,
    pub(crate) load: Load,
    pub(crate) clients: u16,
    pub(crate) repeat: u16,
    pub(crate) handler: String,
    pub(crate) payload_bytes: usize,
    pub(crate) keys: Option<std::num::NonZeroUsize>,
    pub(crate) window: Duration,
    /// Requests per second in an open loop.
    pub(crate) rate: Option<u32>,
    pub(crate) limits: bool,
    pub(crate) existing: Existing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Load {
    /// w1 and w2: submit this many jobs per request.
    Submit { batch: u16 },
    /// w3: at most this many unfinished jobs at a time.
    Life { depth: u32 },
    /// w4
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
