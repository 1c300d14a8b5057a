//! `disk`: makes a node's disk stall, fill up or fail.

use std::time::Duration;

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::wire::{DiskFullFault, DiskStallFault, FailedFsyncFault, LowDiskFault, fault_spec::Fault};
use raftdeck_text::format_duration;

use super::timed::{FaultArgs, Faults, parse_duration};
use crate::failure::Failure;

#[derive(Clone, Debug, PartialEq, Args)]
#[command(group = clap::ArgGroup::new("disk fault").required(true))]
pub struct Disk {
    /// Name of the node
    node: String,
    /// Delay every log write by this much (max 10m)
    #[arg(long, value_name = "DURATION", group = "disk fault", value_parser = parse_duration)]
    stall: Option<Duration>,
    /// Fail the next write as on a full disk; the node exits
    #[arg(long, group = "disk fault")]
    full: bool,
    /// Report that the disk has no free space
    #[arg(long, group = "disk fault")]
    low: bool,
    /// Fail the next fsync; the node exits
    #[arg(long, group = "disk fault")]
    fail_fsync: bool,
}

impl FaultArgs for Disk {
    fn confirmation_prompt(&self, _: &Snapshot) -> Result<String, Failure> {
        let node = &self.node;
        Ok(match self.stall {
            Some(stall) => format!("Delay every log write of {node} by {}?", format_duration(stall)),
            None if self.full => format!("Fail the next log write of {node} as on a full disk? Its process will exit."),
            None if self.low => format!("Let {node} report that its disk has no free space?"),
            None => format!("Fail the next fsync of {node}? Its process will exit, and that write is lost."),
        })
    }

    fn faults(&self, cluster: &Snapshot) -> Result<Faults, Failure> {
        let fault = match self.stall {
            Some(stall) => {
                let write_ms = u32::try_from(stall.as_millis()).unwrap_or(u32::MAX);
                Fault::DiskStall(DiskStallFault { write_ms })
            }
            None if self.full => Fault::DiskFull(DiskFullFault {}),
            None if self.low => Fault::LowDisk(LowDiskFault {}),
            None => Fault::FailedFsync(FailedFsyncFault {}),
        };
        Ok(vec![(cluster.id(&self.node)?, fault)])
    }

    fn nodes_mut(&mut self) -> Vec<&mut String> {
        vec![&mut self.node]
    }
}
