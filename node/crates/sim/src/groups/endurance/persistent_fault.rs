//! Lasting faults, which leave a node running but impaired.

use raftdeck_raft::NodeId;
use raftdeck_scenario::messages::{Arrival, Traffic};
use rand::{RngExt as _, rngs::StdRng};

use crate::{cluster::Cluster, groups::nodes::STEP_MS, violation::Violation};

/// How often the service manager restarts a node that is down.
pub(super) const RESTART_EVERY_MS: u64 = 1_000;

/// How often a corrupt disk is corrupted again.
const CORRUPT_EVERY_MS: u64 = 4_000;

#[derive(Clone, Copy, Debug)]
pub(super) enum PersistentFault {
    FullDisk {
        free_bytes: usize,
    },
    HangingDisk,
    SlowDisk {
        write_us: u64,
    },
    CorruptDisk,
    /// Messages to and from the node are only delivered at this interval.
    SlowLink {
        every_ms: u64,
    },
    OneWayLink {
        can_send: bool,
    },
}

impl PersistentFault {
    pub(super) fn draw(rng: &mut StdRng) -> PersistentFault {
        match rng.random_range(0..6) {
            0 => PersistentFault::FullDisk { free_bytes: rng.random_range(0..2 << 20) },
            1 => PersistentFault::HangingDisk,
            2 => PersistentFault::SlowDisk { write_us: rng.random_range(50_000..2_000_000) },
            3 => PersistentFault::CorruptDisk,
            4 => PersistentFault::SlowLink { every_ms: STEP_MS * rng.random_range(2..40) },
            _ => PersistentFault::OneWayLink { can_send: rng.random() },
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            PersistentFault::FullDisk { .. } => "lasting-full-disk",
            PersistentFault::HangingDisk => "lasting-hanging-disk",
            PersistentFault::SlowDisk { .. } => "lasting-slow-disk",
            PersistentFault::CorruptDisk => "lasting-corrupt-disk",
            PersistentFault::SlowLink { .. } => "lasting-slow-link",
            PersistentFault::OneWayLink { .. } => "lasting-one-way-link",
        }
    }

    pub(super) fn begin(self, group: &mut Cluster, node: NodeId) {
        match self {
            PersistentFault::FullDisk { free_bytes } => {
                let drive = group.drive(node).expect("the node exists");
                drive.limit(Some(drive.used_bytes() + free_bytes));
            }
            PersistentFault::HangingDisk => group.hang_disk(node),
            PersistentFault::SlowDisk { write_us } => group.slow_disk(node, write_us),
            PersistentFault::OneWayLink { can_send } => {
                // A node that can send loses its incoming links. Otherwise it loses its outgoing ones.
                for (from, to) in links(group, node).into_iter().filter(|(_, to)| (*to == node) == can_send) {
                    group.cut_one_way(from, to, Traffic::All);
                }
            }
            PersistentFault::CorruptDisk | PersistentFault::SlowLink { .. } => {}
        }
    }

    /// Ends the fault. For a full disk, the caller must raise the capacity instead.
    pub(super) fn end(self, group: &mut Cluster, node: NodeId) {
        match self {
            PersistentFault::HangingDisk | PersistentFault::SlowDisk { .. } => group.release_disk(node),
            PersistentFault::OneWayLink { .. } => group.heal(),
            PersistentFault::SlowLink { .. } => {
                for (from, to) in links(group, node) {
                    group.unclog(from, to, Arrival::Once);
                }
            }
            PersistentFault::FullDisk { .. } | PersistentFault::CorruptDisk => {}
        }
    }

    /// Keeps the fault going, and restarts the node if it is down. Called after each step.
    pub(super) fn sustain(self, group: &mut Cluster, node: NodeId) -> Result<(), Violation> {
        let now_ms = group.now_us() / 1000;
        match self {
            PersistentFault::SlowLink { every_ms } if now_ms.is_multiple_of(every_ms) => {
                for (from, to) in links(group, node) {
                    group.unclog(from, to, Arrival::Once);
                    group.clog(from, to, Traffic::All);
                }
            }
            PersistentFault::CorruptDisk if now_ms.is_multiple_of(CORRUPT_EVERY_MS) => {
                group.break_finished_jobs(node);
            }
            _ => {}
        }
        if now_ms.is_multiple_of(RESTART_EVERY_MS) { group.start(node) } else { Ok(()) }
    }
}

/// Returns a node's links in both directions, as (sender, receiver).
fn links(group: &Cluster, node: NodeId) -> Vec<(NodeId, NodeId)> {
    group.ids().into_iter().filter(|peer| *peer != node).flat_map(|peer| [(node, peer), (peer, node)]).collect()
}
