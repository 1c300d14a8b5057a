//! `link`: delays, drops, duplicates or reorders the messages between two nodes, or makes their link flap.

use std::time::Duration;

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    faults,
    ids::NodeId,
    wire::{LinkFault, fault_spec::Fault},
};
use raftdeck_text::{parse_delay_ms, percent_ppm};

use super::timed::{FaultArgs, Faults, parse_duration};
use crate::failure::Failure;

#[derive(Clone, Debug, PartialEq, Args)]
#[command(group = clap::ArgGroup::new("link fault").required(true).multiple(true))]
pub struct Link {
    /// Name of one node
    a: String,
    /// Name of the other node
    b: String,
    /// Delay each message by this much (max 10s)
    #[arg(long, value_name = "DURATION", group = "link fault", value_parser = parse_delay_ms)]
    delay: Option<u32>,
    /// Random extra delay, up to this much
    #[arg(long, value_name = "DURATION", group = "link fault", value_parser = parse_delay_ms)]
    jitter: Option<u32>,
    /// Share of messages lost
    #[arg(long, value_name = "PERCENT", group = "link fault", value_parser = percent_ppm)]
    loss: Option<u32>,
    /// Share of messages delivered twice
    #[arg(long, value_name = "PERCENT", group = "link fault", value_parser = percent_ppm)]
    duplicate: Option<u32>,
    /// Share of messages delivered out of order
    #[arg(long, value_name = "PERCENT", group = "link fault", value_parser = percent_ppm)]
    reorder: Option<u32>,
    /// Take the link down and up again once per period [default: 2s]
    #[arg(long, value_name = "PERIOD", group = "link fault", num_args = 0..=1, default_missing_value = "2s", value_parser = parse_duration)]
    flap: Option<Duration>,
    /// Affect only messages from the first node to the second
    #[arg(long)]
    one_way: bool,
}

impl Link {
    /// Returns the fault for messages sent to `peer`.
    fn towards(&self, peer: NodeId) -> Fault {
        Fault::Link(LinkFault {
            peer: peer.0,
            delay_ms: self.delay.unwrap_or_default(),
            jitter_ms: self.jitter.unwrap_or_default(),
            loss_ppm: self.loss.unwrap_or_default(),
            duplicate_ppm: self.duplicate.unwrap_or_default(),
            reorder_ppm: self.reorder.unwrap_or_default(),
            flap_ms: self.flap.map_or(0, |period| u32::try_from(period.as_millis()).unwrap_or(u32::MAX)),
        })
    }
}

impl FaultArgs for Link {
    fn confirmation_prompt(&self, _: &Snapshot) -> Result<String, Failure> {
        // The description does not mention the peer, so any node id will do.
        let what = faults::words(&self.towards(NodeId(0)));
        Ok(if self.one_way {
            format!("Disturb messages from {} to {}: {what}?", self.a, self.b)
        } else {
            format!("Disturb messages between {} and {}: {what}?", self.a, self.b)
        })
    }

    fn faults(&self, cluster: &Snapshot) -> Result<Faults, Failure> {
        let a = cluster.id(&self.a)?;
        let b = cluster.id(&self.b)?;
        if a == b {
            return Err(Failure::Usage(format!("{} has no link to itself", self.a)));
        }
        let mut faults = vec![(a, self.towards(b))];
        // Each node disturbs only the messages that it sends, so the reverse direction needs a second fault on `b`.
        if !self.one_way {
            faults.push((b, self.towards(a)));
        }
        Ok(faults)
    }

    fn nodes_mut(&mut self) -> Vec<&mut String> {
        vec![&mut self.a, &mut self.b]
    }
}
