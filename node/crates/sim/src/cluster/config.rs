//! Checks that a replica's configuration reflects the last change that it applied, even after a restart or a snapshot.

use std::collections::BTreeMap;

use raftdeck_placement::ConfigChange;
use raftdeck_raft::{Entry, EntryKind, NodeId};
use raftdeck_replica::group::{Command, GroupOp, Replica};

use crate::Violation;

/// The last configuration change in each committed entry that contains any, by log index.
#[derive(Debug, Default)]
pub(super) struct Expected(BTreeMap<u64, ConfigChange>);

impl Expected {
    /// Records the configuration changes in a committed entry.
    pub(super) fn committed(&mut self, entry: &Entry) {
        let EntryKind::Command(bytes) = &entry.kind else { return };
        for call in Command::decode(bytes).into_iter().flat_map(|command| command.calls) {
            if let GroupOp::Placement(op) = &call.op
                && let raftdeck_placement::Op::Configure(change) = &**op
            {
                self.0.insert(entry.index.0, change.clone());
            }
        }
    }

    /// Checks that a replica's configuration reflects the last change that the replica has applied.
    pub(super) fn check(&self, node: NodeId, replica: &Replica) -> Result<(), Violation> {
        let machine = replica.machine();
        let Some((&index, change)) = self.0.range(..=machine.applied()).next_back() else { return Ok(()) };
        let config = machine.service().placement.config();
        let holds = match change {
            ConfigChange::Settings(settings) => config.settings == *settings,
            ConfigChange::Addresses(member, addresses) => config.addresses.get(member) == Some(addresses),
            ConfigChange::ForgetAddresses => config.addresses.is_empty(),
            ConfigChange::ForgetAll => config.addresses.is_empty() && config.settings.is_empty(),
        };
        if holds { Ok(()) } else { Err(Violation::ConfigLost { node, index }) }
    }
}
