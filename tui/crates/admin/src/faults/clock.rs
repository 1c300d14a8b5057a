//! `clock`: temporarily skews a node's clock.

use std::time::Duration;

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::wire::{ClockFault, fault_spec::Fault};
use raftdeck_text::{format_duration, offset_ms};

use super::timed::{FaultArgs, Faults};
use crate::failure::Failure;

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Clock {
    /// Name of the node
    node: String,
    /// Set the clock ahead by this much, or back if negative (max 10m)
    #[arg(long, value_name = "[-]DURATION", allow_hyphen_values = true, value_parser = offset_ms)]
    offset: i64,
}

impl FaultArgs for Clock {
    fn confirmation_prompt(&self, _: &Snapshot) -> Result<String, Failure> {
        let way = if self.offset < 0 { "back" } else { "ahead" };
        let amount = format_duration(Duration::from_millis(self.offset.unsigned_abs()));
        Ok(format!("Set the clock of {} {way} by {amount}?", self.node))
    }

    fn faults(&self, cluster: &Snapshot) -> Result<Faults, Failure> {
        Ok(vec![(cluster.id(&self.node)?, Fault::Clock(ClockFault { offset_ms: self.offset }))])
    }

    fn nodes_mut(&mut self) -> Vec<&mut String> {
        vec![&mut self.node]
    }
}
