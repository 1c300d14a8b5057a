//! What administrators have set for the whole cluster: its settings, and the addresses of members. Only group 1 has them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use raftdeck_raft::NodeId;
use serde::{Deserialize, Serialize};

/// The leader checks the values before it proposes them. They are opaque here, so that they replay under any later limits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredConfig {
    /// How often settings were applied.
    pub version: u64,
    /// The settings as TOML; empty in version 0.
    pub settings: String,
    /// Each is encoded like an address in a membership.
    pub addresses: BTreeMap<NodeId, Vec<u8>>,
}

impl raftdeck_state_machine::Table for StoredConfig {
    const NAME: &'static str = "cluster_config";
    type Key = u64;
    type Value = StoredConfig;
}

/// The settings on which the files of a majority of the voters have agreed last. They apply until [`StoredConfig`] has some.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgreedSettings {
    /// How often they have changed.
    pub version: u64,
    pub settings: String,
}

impl raftdeck_state_machine::Table for AgreedSettings {
    const NAME: &'static str = "agreed_settings";
    type Key = u64;
    type Value = AgreedSettings;
}

/// The cluster files as of the last change of members. Their values are no edits, so they start no change of a setting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedFiles {
    pub voters: BTreeSet<NodeId>,
    pub members: BTreeSet<NodeId>,
    /// The members that have not reported their files since the change.
    pub unseen: BTreeSet<NodeId>,
    /// The files that differ from the log, as TOML. A setting that was edited since has the value of the log here.
    pub unedited: BTreeMap<NodeId, String>,
}

impl raftdeck_state_machine::Table for RecordedFiles {
    const NAME: &'static str = "recorded_files";
    type Key = u64;
    type Value = RecordedFiles;
}

/// The position of a variant is its number in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigChange {
    Settings(String),
    Addresses(NodeId, Vec<u8>),
    /// A cluster that is recovered from one node keeps the settings, but has other machines.
    ForgetAddresses,
    /// A cluster that is restored from a backup follows its own files.
    ForgetAll,
}

impl StoredConfig {
    pub(crate) fn apply(&mut self, change: ConfigChange) {
        match change {
            ConfigChange::Settings(settings) => {
                self.version += 1;
                self.settings = settings;
            }
            ConfigChange::Addresses(node, addresses) => {
                self.addresses.insert(node, addresses);
            }
            ConfigChange::ForgetAddresses => self.addresses.clear(),
            ConfigChange::ForgetAll => *self = StoredConfig::default(),
        }
    }
}

impl fmt::Display for ConfigChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConfigChange::Settings(_) => f.write_str("apply settings"),
            ConfigChange::Addresses(node, _) => write!(f, "change the addresses of {node}"),
            ConfigChange::ForgetAddresses => f.write_str("forget the addresses"),
            ConfigChange::ForgetAll => f.write_str("forget the settings and the addresses"),
        }
    }
}
