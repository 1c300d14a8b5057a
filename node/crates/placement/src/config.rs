//! Cluster-wide configuration: the settings and the members' addresses. Only group 1 stores it.
//!
//! Each node also has its own *cluster file* with settings. The cluster uses the settings that a majority of these
//! files agree on, until an administrator applies settings explicitly.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use raftdeck_raft::NodeId;
use serde::{Deserialize, Serialize};

/// The configuration that administrators have applied. The leader validates it before proposing. We treat it as opaque,
/// so that old entries still replay if the limits change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredConfig {
    /// The number of times settings have been applied.
    pub version: u64,
    /// The settings as TOML; empty in version 0.
    pub settings: String,
    /// The members' addresses, encoded as in a Raft membership.
    pub addresses: BTreeMap<NodeId, Vec<u8>>,
}

impl raftdeck_state_machine::Table for StoredConfig {
    const NAME: &'static str = "cluster_config";
    type Key = u64;
    type Value = StoredConfig;
}

/// The settings that a majority of the voters' files last agreed on. They apply until [`StoredConfig`] has settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgreedSettings {
    /// The number of times these settings have changed.
    pub version: u64,
    pub settings: String,
}

impl raftdeck_state_machine::Table for AgreedSettings {
    const NAME: &'static str = "agreed_settings";
    type Key = u64;
    type Value = AgreedSettings;
}

/// The members' cluster files as of the last membership change. We record them so that only later edits to a file count
/// as a change of settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedFiles {
    pub voters: BTreeSet<NodeId>,
    pub members: BTreeSet<NodeId>,
    /// The members that have not reported their files since the change.
    pub unseen: BTreeSet<NodeId>,
    /// The settings (as TOML) of each member whose file differs from the settings in the log. If a setting has since
    /// been edited in the file, we store the log's value for it instead.
    pub unedited: BTreeMap<NodeId, String>,
}

impl raftdeck_state_machine::Table for RecordedFiles {
    const NAME: &'static str = "recorded_files";
    type Key = u64;
    type Value = RecordedFiles;
}

/// A change to [`StoredConfig`]. Add new variants at the end, because the log stores a variant by its position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigChange {
    Settings(String),
    Addresses(NodeId, Vec<u8>),
    /// Used when a cluster is recovered from one node. It keeps its settings, but runs on other machines.
    ForgetAddresses,
    /// Used when a cluster is restored from a backup. It then follows its own cluster files.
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
