//! Decides which settings and handlers are in effect on a node, and whether its file differs from the rest of the cluster.
//!
//! Settings come from the node's file until the log of group 1 has some. Handlers never enter the log: nodes tell each other only
//! their names.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftdeck_placement::StoredConfig;
use raftdeck_raft::NodeId;
use raftdeck_shared::{
    cluster::{ClusterFile, ClusterSettings, JobSettings, QueueSettings, RetentionScope, SettingDifference},
    wire::NodeConfig,
};

use crate::group::Guard;

/// All that a node knows about the configuration of its cluster.
#[derive(Clone, Debug)]
pub struct ConfigSources {
    file: Arc<ClusterFile>,
    /// It applies if the file names none.
    default_scope: RetentionScope,
    stored: Option<ClusterSettings>,
    version: u64,
    /// The file, with the settings of the log.
    effective: Arc<ClusterFile>,
    peers: BTreeMap<NodeId, Peer>,
}

#[derive(Clone, Debug)]
struct Peer {
    report: NodeConfig,
    /// `None` if this release cannot read them.
    settings: Option<ClusterSettings>,
    presence: Presence,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    Connected,
    /// Its handlers still exist, but its file may have been edited since.
    Disconnected,
    NoMember,
}

/// What the file of this node differs from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reference {
    Log,
    FileOf(NodeId),
}

impl ConfigSources {
    #[must_use]
    pub fn new(file: Arc<ClusterFile>, default_scope: RetentionScope) -> ConfigSources {
        let effective = Arc::clone(&file);
        ConfigSources { file, default_scope, stored: None, version: 0, effective, peers: BTreeMap::new() }
    }

    pub fn set_file(&mut self, file: Arc<ClusterFile>) {
        self.file = file;
        self.combine();
    }

    pub fn set_stored(&mut self, stored: &StoredConfig) {
        self.version = stored.version;
        self.stored = ClusterSettings::parse(&stored.settings).ok();
        self.combine();
    }

    fn combine(&mut self) {
        self.effective = match &self.stored {
            Some(stored) => Arc::new(stored.laid_over(&self.file)),
            None => Arc::clone(&self.file),
        };
    }

    /// Takes the report of a peer. One of an older release sends none.
    pub fn heard(&mut self, node: NodeId, report: Option<NodeConfig>) {
        self.peers.remove(&node);
        if let Some(report) = report {
            let settings = ClusterSettings::parse(&report.settings).ok();
            self.peers.insert(node, Peer { report, settings, presence: Presence::Connected });
        }
    }

    /// Returns whether the presence of any peer has changed.
    pub fn set_presence(&mut self, presence_of: impl Fn(NodeId) -> Presence) -> bool {
        let mut has_changed = false;
        for (node, peer) in &mut self.peers {
            let presence = presence_of(*node);
            has_changed |= peer.presence != presence;
            peer.presence = presence;
        }
        has_changed
    }

    /// What this node tells its peers.
    #[must_use]
    pub fn report(&self) -> NodeConfig {
        NodeConfig {
            settings: self.file_settings().to_toml(),
            handlers: self.file.handlers.keys().cloned().collect(),
            version: self.version,
        }
    }

    #[must_use]
    pub fn report_of(&self, peer: NodeId) -> Option<NodeConfig> {
        self.peers.get(&peer).map(|peer| peer.report.clone())
    }

    /// This node's file, with the settings of the log if there are any.
    #[must_use]
    pub fn effective(&self) -> Arc<ClusterFile> {
        Arc::clone(&self.effective)
    }

    #[must_use]
    pub fn settings(&self) -> ClusterSettings {
        ClusterSettings::of(&self.effective, self.default_scope)
    }

    fn file_settings(&self) -> ClusterSettings {
        ClusterSettings::of(&self.file, self.default_scope)
    }

    fn connected(&self) -> impl Iterator<Item = (&NodeId, &Peer)> {
        self.peers.iter().filter(|(_, peer)| peer.presence == Presence::Connected)
    }

    fn members(&self) -> impl Iterator<Item = &Peer> {
        self.peers.values().filter(|peer| peer.presence != Presence::NoMember)
    }

    /// Whether the log has settings that this node has not received yet, or cannot read.
    fn lacks_settings(&self) -> bool {
        let is_unreadable = self.version > 0 && self.stored.is_none();
        is_unreadable || self.members().any(|peer| peer.report.version > self.version)
    }

    /// The rules by which this node deletes finished jobs. It deletes none while it lacks the newest settings: an emptied node may
    /// get the jobs of other groups before it gets group 1, and its file may keep fewer than the log does.
    #[must_use]
    pub fn retention(&self) -> JobSettings {
        let mut jobs = self.effective.jobs.clone();
        if self.lacks_settings() {
            jobs.keep_finished = u64::MAX;
            jobs.keep_finished_days = u32::MAX;
            // The queues keep their rules, because another set of them would make storage count all jobs again.
            jobs.queues.values_mut().for_each(|queue| *queue = QueueSettings::default());
        }
        jobs
    }

    /// Returns a guard that accepts the handlers of all members' files.
    #[must_use]
    pub fn guard(&self) -> Guard {
        let handlers = self.members().flat_map(|peer| &peer.report.handlers).chain(self.file.handlers.keys());
        Guard::new(handlers.cloned(), &self.effective.keys)
    }

    /// The handlers that connected members have, and this node's file lacks.
    #[must_use]
    pub fn missing_handlers(&self) -> BTreeSet<&str> {
        let of_peers = self.connected().flat_map(|(_, peer)| &peer.report.handlers).map(String::as_str);
        of_peers.filter(|name| !self.file.handlers.contains_key(*name)).collect()
    }

    /// Compares this node's file with the log. Without settings there, it is at fault unless its settings are the most common ones.
    #[must_use]
    pub fn deviation(&self) -> Option<(Reference, Vec<SettingDifference>)> {
        let own = self.file_settings();
        let (reference, settings) = match &self.stored {
            Some(stored) => (Reference::Log, stored),
            None => self.rival(&own)?,
        };
        let differences = settings.differences(&own);
        (!differences.is_empty()).then_some((reference, differences))
    }

    /// Finds other settings that at least as many nodes have as `own`.
    fn rival(&self, own: &ClusterSettings) -> Option<(Reference, &ClusterSettings)> {
        let files = Vec::from_iter(self.connected().filter_map(|(node, peer)| Some((*node, peer.settings.as_ref()?))));
        let peers_with = |wanted: &ClusterSettings| files.iter().filter(|(_, settings)| *settings == wanted).count();
        let agreeing = peers_with(own);
        let (node, settings) = files.iter().copied().find(|&(_, settings)| peers_with(settings) > agreeing)?;
        Some((Reference::FileOf(node), settings))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keeping(jobs: u64) -> ConfigSources {
        let mut file = ClusterFile::default();
        file.jobs.keep_finished = jobs;
        ConfigSources::new(Arc::new(file), RetentionScope::Cluster)
    }

    #[test]
    fn only_a_file_outside_the_majority_is_reported() {
        let mut node = keeping(5);
        node.heard(NodeId(2), Some(keeping(9).report()));
        assert_eq!(node.deviation().unwrap().0, Reference::FileOf(NodeId(2)));
        node.heard(NodeId(3), Some(keeping(5).report()));
        assert_eq!(node.deviation(), None);
    }

    #[test]
    fn a_node_deletes_nothing_until_it_has_the_settings_that_a_peer_has() {
        let mut node = keeping(5);
        node.heard(NodeId(2), Some(NodeConfig { version: 1, ..keeping(5).report() }));
        assert_eq!(node.retention().keep_finished, u64::MAX);
        node.set_presence(|_| Presence::Disconnected);
        assert_eq!(node.retention().keep_finished, u64::MAX);
        node.set_stored(&StoredConfig { version: 1, settings: "unknown = 1".into(), ..Default::default() });
        assert_eq!(node.retention().keep_finished, u64::MAX);
        node.set_stored(&StoredConfig { version: 1, settings: keeping(9).report().settings, ..Default::default() });
        assert_eq!(node.retention().keep_finished, 9);
        assert_eq!(node.deviation().unwrap().0, Reference::Log);
    }

    #[test]
    fn a_handler_exists_while_any_member_has_it() {
        let mut node = keeping(5);
        node.heard(NodeId(2), Some(NodeConfig { handlers: vec!["mail".into()], ..keeping(5).report() }));
        assert_eq!(node.missing_handlers(), BTreeSet::from(["mail"]));
        node.set_presence(|_| Presence::Disconnected);
        assert!(node.missing_handlers().is_empty() && node.guard().declares("mail"));
        node.set_presence(|_| Presence::NoMember);
        assert!(!node.guard().declares("mail"));
    }
}
