//! `freeze`: temporarily stops a node from processing messages and requests.

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::wire::{PauseFault, fault_spec::Fault};

use super::timed::{FaultArgs, Faults};
use crate::failure::Failure;

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Freeze {
    /// Name of the node
    node: String,
}

impl FaultArgs for Freeze {
    fn confirmation_prompt(&self, _: &Snapshot) -> Result<String, Failure> {
        Ok(format!("Freeze {}? It will process no messages and no requests.", self.node))
    }

    fn faults(&self, cluster: &Snapshot) -> Result<Faults, Failure> {
        Ok(vec![(cluster.id(&self.node)?, Fault::Pause(PauseFault {}))])
    }

    fn nodes_mut(&mut self) -> Vec<&mut String> {
        vec![&mut self.node]
    }
}
