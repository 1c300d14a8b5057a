//! Determines which settings and handlers are in effect on a node, and whether its file differs from the rest of the
//! cluster.
//!
//! Settings take effect through the log of group 1. Until the first `config apply`, that group's leader logs the
//! settings on which the files agree. This needs a majority of the voters and a majority of all members (see `vote`).
//! Handlers never enter the log: nodes only tell each other the handlers' names.

mod vote;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftdeck_placement::{Placement, RecordedFiles};
use raftdeck_raft::{Membership, NodeId};
use raftdeck_shared::{
    cluster::{ClusterFile, ClusterSettings, JobSettings, NodeEntry, QueueSettings, RetentionScope, SettingDifference},
    wire::{MB, NodeConfig},
};

use self::vote::{Agreement, FileVote};
use crate::group::{Guard, Machine};

/// Finished jobs get 1/`FINISHED_JOBS_SHARE` of the usable disk. The rest is for a backlog, and for a second state
/// during a snapshot.
const FINISHED_JOBS_SHARE: u64 = 4;

/// Everything that a node knows about its cluster's configuration.
#[derive(Clone, Debug)]
pub struct ConfigSources {
    file: Arc<ClusterFile>,
    /// The retention scope to use if the file does not set one.
    default_scope: RetentionScope,
    /// The settings in the log, if it has any that this release can parse.
    stored: Option<ClusterSettings>,
    recorded: Option<RecordedFiles>,
    version: Version,
    /// The file, overlaid with the settings from the log.
    effective: Arc<ClusterFile>,
    peers: BTreeMap<NodeId, Peer>,
    /// The share of this node's disk for finished jobs; 0 if it is unknown.
    finished_bytes_max: u64,
}

/// How often the settings in the log have changed: by `config apply` (`applied`), and by agreement of the files
/// (`agreed`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    applied: u64,
    agreed: u64,
}

/// What a peer has reported about its configuration.
#[derive(Clone, Debug)]
struct Peer {
    report: NodeConfig,
    /// The settings in the peer's file. `None` if this release cannot parse them.
    settings: Option<ClusterSettings>,
    presence: Presence,
}

/// Whether a peer is connected, and whether it is still a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    Connected,
    /// The peer's handlers still count, but its file may have been edited since it reported.
    Disconnected,
    NoMember,
}

/// What this node's file was compared with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reference {
    Log,
    FileOf(NodeId),
}

impl ConfigSources {
    #[must_use]
    pub fn new(file: Arc<ClusterFile>, default_scope: RetentionScope) -> ConfigSources {
        let effective = Arc::clone(&file);
        ConfigSources {
            file,
            default_scope,
            stored: None,
            recorded: None,
            version: Version::default(),
            effective,
            peers: BTreeMap::new(),
            finished_bytes_max: 0,
        }
    }

    /// Sets this node's result of [`ConfigSources::finished_bytes_of_disk`].
    pub fn set_finished_bytes_max(&mut self, bytes: u64) {
        self.finished_bytes_max = bytes;
    }

    /// Returns the size limit for finished jobs that fits a node's disk. Nodes on one host are assumed to share a disk.
    #[must_use]
    pub fn finished_bytes_of_disk(file: &ClusterFile, own: &NodeEntry, usable_bytes: u64, log_bytes: u64) -> u64 {
        let nodes_on_host = file.nodes.iter().filter(|node| node.api.host() == own.api.host()).count().max(1) as u64;
        ((usable_bytes / nodes_on_host).saturating_sub(log_bytes) / FINISHED_JOBS_SHARE).max(MB)
    }

    /// Returns the default size limit for completed jobs. We use the median over all nodes, so that one node with the
    /// wrong volume cannot cause deletions.
    #[must_use]
    pub fn default_finished_bytes(&self) -> Option<u64> {
        let from_peers = self.members().map(|peer| peer.report.finished_bytes_max);
        let mut shares = Vec::from_iter(from_peers.chain([self.finished_bytes_max]).filter(|bytes| *bytes > 0));
        shares.sort_unstable();
        shares.get(shares.len() / 2).copied()
    }

    pub fn set_file(&mut self, file: Arc<ClusterFile>) {
        self.file = file;
        self.update_effective();
    }

    /// Updates the stored settings from this node's replica of group 1.
    pub fn set_stored(&mut self, placement: &Placement) {
        self.version = Version { applied: placement.config().version, agreed: placement.agreed().version };
        let settings = if self.is_applied() { &placement.config().settings } else { &placement.agreed().settings };
        self.stored = ClusterSettings::parse(settings).ok();
        self.recorded = placement.recorded_files().cloned();
        self.update_effective();
    }

    /// Returns whether `config apply` has been used. If so, files no longer change cluster-wide settings.
    #[must_use]
    pub fn is_applied(&self) -> bool {
        self.version.applied > 0
    }

    /// Returns what this node, as `leader`, must write to the log of group 1.
    pub(crate) fn agreement(&self, leader: NodeId, membership: &Membership) -> Agreement {
        if self.is_applied() || self.lacks_settings() || membership.is_joint() {
            return Agreement::default();
        }
        let own = self.file_settings();
        let vote = FileVote {
            files: self.files_of_peers().chain([(leader, &own)]).collect(),
            voters: &membership.voters,
            members: &membership.members(),
            stored: self.stored.as_ref(),
            recorded: self.recorded.as_ref(),
        };
        vote.decide()
    }

    fn update_effective(&mut self) {
        self.effective = match &self.stored {
            Some(stored) => Arc::new(stored.laid_over(&self.file)),
            None => Arc::clone(&self.file),
        };
    }

    /// Records a peer's report.
    pub fn record_report(&mut self, node: NodeId, report: Option<NodeConfig>) {
        self.peers.remove(&node);
        if let Some(report) = report {
            let settings = ClusterSettings::parse(&report.settings).ok();
            self.peers.insert(node, Peer { report, settings, presence: Presence::Connected });
        }
    }

    /// Updates the presence of all peers. Returns whether any has changed.
    pub fn set_presence(&mut self, presence_of: impl Fn(NodeId) -> Presence) -> bool {
        let mut has_changed = false;
        for (node, peer) in &mut self.peers {
            let presence = presence_of(*node);
            has_changed |= peer.presence != presence;
            peer.presence = presence;
        }
        has_changed
    }

    /// Returns the report that this node sends to its peers.
    #[must_use]
    pub fn report(&self) -> NodeConfig {
        NodeConfig {
            settings: self.file_settings().to_toml(),
            handlers: self.file.handlers.keys().cloned().collect(),
            version: self.version.applied,
            agreed_version: self.version.agreed,
            finished_bytes_max: self.finished_bytes_max,
        }
    }

    #[must_use]
    pub fn report_of(&self, peer: NodeId) -> Option<NodeConfig> {
        self.peers.get(&peer).map(|peer| peer.report.clone())
    }

    /// Returns this node's file, overlaid with the settings from the log, if any.
    #[must_use]
    pub fn effective(&self) -> Arc<ClusterFile> {
        Arc::clone(&self.effective)
    }

    /// Returns the cluster-wide settings in effect.
    #[must_use]
    pub fn settings(&self) -> ClusterSettings {
        ClusterSettings::of(&self.effective, self.default_scope)
    }

    /// Returns the cluster-wide settings in this node's file.
    #[must_use]
    pub fn file_settings(&self) -> ClusterSettings {
        ClusterSettings::of(&self.file, self.default_scope)
    }

    fn connected(&self) -> impl Iterator<Item = (&NodeId, &Peer)> {
        self.peers.iter().filter(|(_, peer)| peer.presence == Presence::Connected)
    }

    fn files_of_peers(&self) -> impl Iterator<Item = (NodeId, &ClusterSettings)> {
        self.connected().filter_map(|(node, peer)| Some((*node, peer.settings.as_ref()?)))
    }

    fn members(&self) -> impl Iterator<Item = &Peer> {
        self.peers.values().filter(|peer| peer.presence != Presence::NoMember)
    }

    /// Whether the log has settings that this node has not received yet, or cannot read.
    fn lacks_settings(&self) -> bool {
        let is_unreadable = self.version != Version::default() && self.stored.is_none();
        let version_of = |peer: &Peer| Version { applied: peer.report.version, agreed: peer.report.agreed_version };
        is_unreadable || self.members().any(|peer| version_of(peer) > self.version)
    }

    /// Returns whether the retention rules in the log are about to change. That is the case if our file and those of
    /// all connected peers have the same new rules, and at least one file was edited to them.
    fn awaits_agreement(&self) -> bool {
        let own = self.file_settings().jobs;
        !self.is_applied()
            && self.stored.as_ref().is_some_and(|stored| stored.jobs != own)
            && self.files_of_peers().all(|(_, file)| file.jobs == own)
            // With our own file, there is one more file than peers, so at least one file was edited.
&& self.unedited_files_with(&own) <= self.files_of_peers().count()
    }

    /// Counts the files that have had these rules since the last membership change. If all files have, no new agreement
    /// will follow.
    fn unedited_files_with(&self, jobs: &JobSettings) -> usize {
        let files = self.recorded.iter().flat_map(|recorded| recorded.unedited.values());
        files.filter(|file| ClusterSettings::parse(file).is_ok_and(|file| file.jobs == *jobs)).count()
    }

    /// Returns the retention rules. While this node is unsure that it has the newest settings, the rules keep all jobs.
    #[must_use]
    pub fn retention(&self) -> JobSettings {
        let mut jobs = self.settings().jobs;
        let is_unlogged = self.stored.is_none();
        if is_unlogged || self.lacks_settings() || self.awaits_agreement() {
            keep_all(&mut jobs);
        }
        jobs
    }

    /// Like [`ConfigSources::retention`], but keeps all jobs while the group is on hold after a restore.
    pub(crate) fn retention_of(&self, machine: &Machine) -> JobSettings {
        let mut jobs = self.retention();
        if machine.service().placement.is_held() {
            keep_all(&mut jobs);
        }
        jobs
    }

    /// Returns a guard that accepts the handlers of all members' files.
    #[must_use]
    pub fn guard(&self) -> Guard {
        let handlers = self.members().flat_map(|peer| &peer.report.handlers).chain(self.file.handlers.keys());
        Guard::new(handlers.cloned(), &self.effective.keys)
    }

    /// Returns the handlers that connected members have but this node's file lacks.
    #[must_use]
    pub fn missing_handlers(&self) -> BTreeSet<&str> {
        let from_peers = self.connected().flat_map(|(_, peer)| &peer.report.handlers).map(String::as_str);
        from_peers.filter(|name| !self.file.handlers.contains_key(*name)).collect()
    }

    /// Returns how this node's file differs from the settings in the log. If the log has none, we compare with the
    /// peers' files, and report a difference unless our settings are the most common.
    #[must_use]
    pub fn deviation(&self) -> Option<(Reference, Vec<SettingDifference>)> {
        let own = self.file_settings();
        let (reference, settings) = match &self.stored {
            Some(stored) => (Reference::Log, stored),
            None => self.competing_settings(&own)?,
        };
        let differences = settings.differences(&own);
        (!differences.is_empty()).then_some((reference, differences))
    }

    /// Finds other settings that at least as many nodes have as `own`.
    fn competing_settings(&self, own: &ClusterSettings) -> Option<(Reference, &ClusterSettings)> {
        let files = Vec::from_iter(self.files_of_peers());
        let peers_with = |wanted: &ClusterSettings| files.iter().filter(|(_, settings)| *settings == wanted).count();
        // `agreeing` does not count this node, so a strictly larger count of peers is at least a tie.
        let agreeing = peers_with(own);
        let (node, settings) = files.iter().copied().find(|&(_, settings)| peers_with(settings) > agreeing)?;
        Some((Reference::FileOf(node), settings))
    }
}

/// Changes the retention rules so that they delete nothing.
fn keep_all(jobs: &mut JobSettings) {
    jobs.keep_finished = u64::MAX;
    jobs.keep_finished_days = u32::MAX;
    jobs.keep_finished_mb = Some(u64::MAX);
    jobs.keep_failed_days = None;
    // Keep the same set of queue rules, because changing it would make storage recount all jobs.
    jobs.queues.values_mut().for_each(|queue| *queue = QueueSettings::default());
}

#[cfg(test)]
mod tests {
    use raftdeck_placement::{ConfigChange, Op};

    use super::*;

    fn logged(op: &Op) -> Placement {
        let mut placement = Placement::default();
        placement.apply(op).unwrap();
        placement
    }

    /// Returns the `keep_finished` that node 1 of three voters logs, given that setting in each connected node's file.
    fn agreed(files: &[u64], stored: Option<Op>) -> Option<u64> {
        agreed_among(files.len() as u64, files, stored)
    }

    fn agreed_among(members: u64, files: &[u64], stored: Option<Op>) -> Option<u64> {
        let mut node = keeping(files[0]);
        (2..).zip(&files[1..]).for_each(|(id, jobs)| node.record_report(NodeId(id), Some(keeping(*jobs).report())));
        node.set_stored(&stored.map(|op| logged(&op)).unwrap_or_default());
        let mut membership = Membership::from_voters([1, 2, 3].map(NodeId));
        let learner = |id| (NodeId(id), raftdeck_raft::Learner { promote: false, storage: None });
        membership.learners = (4..=members).map(learner).collect();
        Some(node.agreement(NodeId(1), &membership).settings?.jobs.keep_finished)
    }

    #[test]
    fn only_a_majority_of_the_voters_changes_a_setting() {
        let stored = || Some(Op::Agree(keeping(9).report().settings));
        assert_eq!(agreed(&[5], None), None);
        assert_eq!(agreed(&[5, 9], None), Some(9));
        assert_eq!(agreed(&[5, 9, 9], stored()), None);
        assert_eq!(agreed(&[5, 6, 7, 5, 5], stored()), None, "nodes 4 and 5 have no vote");
        assert_eq!(agreed(&[9, 5, 5], stored()), Some(5));
        assert_eq!(agreed(&[9, 5, 5, 9, 9], stored()), None, "most nodes have another file");
        assert_eq!(agreed_among(5, &[9, 5, 5], stored()), None, "nodes that are down count too");
        assert_eq!(agreed(&[5, 5, 5], Some(Op::Configure(ConfigChange::Settings(keeping(9).report().settings)))), None);
    }

    #[test]
    fn nothing_is_deleted_by_a_file_or_by_settings_that_all_files_have_left() {
        let mut node = keeping(9);
        assert_eq!(node.retention().keep_finished, u64::MAX);
        node.set_stored(&logged(&Op::Agree(keeping(5).report().settings)));
        assert_eq!(node.retention().keep_finished, u64::MAX);
        node.record_report(NodeId(2), Some(keeping(5).report()));
        assert_eq!(node.retention().keep_finished, 5);
    }

    /// Runs a freshly started n1 as leader of `voters` nodes, the first of which have `files`. Returns how many jobs it
    /// then keeps.
    fn lead(log: &mut Placement, voters: u64, files: &[u64]) -> u64 {
        let mut node = keeping(files[0]);
        for (id, jobs) in (2..).zip(&files[1..]) {
            node.record_report(NodeId(id), Some(keeping(*jobs).report()));
        }
        for _ in 0..3 {
            node.set_stored(log);
            let agreement = node.agreement(NodeId(1), &Membership::from_voters((1..=voters).map(NodeId)));
            let settings = agreement.settings.map(|settings| Op::Agree(settings.to_toml()));
            let ops = Vec::from_iter(settings.into_iter().chain(agreement.files.map(Op::RecordFiles)));
            if ops.is_empty() {
                return node.retention().keep_finished;
            }
            for op in &ops {
                log.apply(op).unwrap();
            }
        }
        panic!("the leader does not stop writing");
    }

    #[test]
    fn after_a_removal_only_an_edit_changes_a_setting() {
        let log = &mut Placement::default();
        assert_eq!(lead(log, 5, &[5, 5, 9, 9, 9]), 9);
        assert_eq!(lead(log, 3, &[5, 5, 9]), 9);
        assert_eq!(lead(log, 3, &[5, 5, 7]), 9, "the edit is to another value");
        assert_eq!(lead(log, 2, &[5, 5]), 9, "retention goes on although all files differ");
        assert_eq!(lead(log, 2, &[5, 9]), 9);
        assert_eq!(lead(log, 2, &[5, 5]), 5);
    }

    #[test]
    fn the_file_of_a_new_member_is_no_edit() {
        let log = &mut Placement::default();
        assert_eq!(lead(log, 2, &[9, 5]), 9);
        assert_eq!(lead(log, 3, &[9, 5]), 9);
        assert_eq!(lead(log, 3, &[9, 5, 5]), 9);
        assert_eq!(lead(log, 4, &[9, 5, 5, 5]), 9);
        assert_eq!(lead(log, 5, &[7, 7, 7, 7, 7]), 7, "the former members would have agreed, too");
    }

    fn keeping(jobs: u64) -> ConfigSources {
        let mut file = ClusterFile::default();
        file.jobs.keep_finished = jobs;
        ConfigSources::new(Arc::new(file), RetentionScope::Cluster)
    }

    #[test]
    fn one_small_disk_does_not_lower_the_bound_for_finished_jobs() {
        let mut node = ConfigSources { finished_bytes_max: 1, ..keeping(5) };
        for (peer, bytes) in [(2, 100), (3, 900)] {
            node.record_report(NodeId(peer), Some(NodeConfig { finished_bytes_max: bytes, ..keeping(5).report() }));
            assert_eq!(node.default_finished_bytes(), Some(100));
        }
        assert_eq!(keeping(5).default_finished_bytes(), None);
    }

    #[test]
    fn only_a_file_outside_the_majority_is_reported() {
        let mut node = keeping(5);
        node.record_report(NodeId(2), Some(keeping(9).report()));
        assert_eq!(node.deviation().unwrap().0, Reference::FileOf(NodeId(2)));
        node.record_report(NodeId(3), Some(keeping(5).report()));
        assert_eq!(node.deviation(), None);
    }

    #[test]
    fn a_node_deletes_nothing_until_it_has_the_settings_that_a_peer_has() {
        let mut node = keeping(5);
        node.record_report(NodeId(2), Some(NodeConfig { version: 1, ..keeping(5).report() }));
        assert_eq!(node.retention().keep_finished, u64::MAX);
        node.set_presence(|_| Presence::Disconnected);
        assert_eq!(node.retention().keep_finished, u64::MAX);
        node.set_stored(&logged(&Op::Configure(ConfigChange::Settings("unknown = 1".into()))));
        assert_eq!(node.retention().keep_finished, u64::MAX);
        node.set_stored(&logged(&Op::Configure(ConfigChange::Settings(keeping(9).report().settings))));
        assert_eq!(node.retention().keep_finished, 9);
        assert_eq!(node.deviation().unwrap().0, Reference::Log);
    }

    #[test]
    fn a_handler_exists_while_any_member_has_it() {
        let mut node = keeping(5);
        node.record_report(NodeId(2), Some(NodeConfig { handlers: vec!["mail".into()], ..keeping(5).report() }));
        assert_eq!(node.missing_handlers(), BTreeSet::from(["mail"]));
        node.set_presence(|_| Presence::Disconnected);
        assert!(node.missing_handlers().is_empty() && node.guard().declares("mail"));
        node.set_presence(|_| Presence::NoMember);
        assert!(!node.guard().declares("mail"));
    }
}
