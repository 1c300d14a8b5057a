//! The cluster that the stories run against: its nodes, their cluster files, and their faults.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftdeck_placement::RecordedFiles;
use raftdeck_raft::{GroupId, NodeId};
use raftdeck_replica::{config::ConfigSources, group::Ticket};
use raftdeck_shared::cluster::{ClusterFile, JobSettings, RetentionScope};
use rand::{RngExt as _, rngs::StdRng, seq::IteratorRandom as _};

use crate::{cluster::Cluster, groups::nodes::Nodes, violation::Violation};

pub(super) struct World {
    pub(super) nodes: Nodes,
    pub(super) rng: StdRng,
    /// For each finished read, whether the leader confirmed it.
    pub(super) reads: BTreeMap<(GroupId, Ticket), bool>,
    /// A group that forwarded requests cannot reach, and until when.
    pub(super) silence: Option<(GroupId, u64)>,
    /// Whether faults are enabled: nodes crash, pause and are cut off, and requests and replies are delayed or lost.
    pub(super) has_faults: bool,
    /// The first violation that a task has found.
    pub(super) violation: Option<Violation>,
    /// The names of the situations of interest that this run has reached.
    pub(super) reached: Vec<&'static str>,
    /// The node that currently has a fault, and until when.
    faulty: Option<(NodeId, u64)>,
    /// The node that is cut off, for forwarded requests as well as for Raft.
    unreachable: Option<NodeId>,
    files: BTreeMap<NodeId, Arc<ClusterFile>>,
    /// The default size bound for finished jobs, which a real node derives from its disk. 0 means no bound.
    finished_bytes_max: u64,
    /// The inputs from which each node's configuration was last built.
    configured: Vec<ConfigInputs>,
}

/// The inputs to one node's configuration. We only rebuild the configurations when these change.
#[derive(PartialEq)]
struct ConfigInputs {
    run_numbers: Vec<u64>,
    agreed_version: Option<u64>,
    recorded_files: Option<RecordedFiles>,
    is_reachable: bool,
}

impl World {
    pub(super) fn new(nodes: Nodes, rng: StdRng) -> World {
        World {
            files: nodes.first().ids().into_iter().map(|node| (node, Arc::default())).collect(),
            finished_bytes_max: 0,
            nodes,
            rng,
            reads: BTreeMap::new(),
            silence: None,
            has_faults: false,
            violation: None,
            reached: Vec::new(),
            faulty: None,
            unreachable: None,
            configured: Vec::new(),
        }
    }

    pub(super) fn group(&mut self, group: GroupId) -> &mut Cluster {
        &mut self.nodes.groups[group.position()]
    }

    pub(super) fn any_node(&mut self) -> NodeId {
        self.nodes.first().ids().into_iter().choose(&mut self.rng).expect("there are nodes")
    }

    /// Unwraps a result. A violation is saved, and ends the run after this step.
    pub(super) fn ok_or_record<T>(&mut self, outcome: Result<T, Violation>) -> Option<T> {
        match outcome {
            Ok(value) => Some(value),
            Err(violation) => {
                self.violation.get_or_insert(violation);
                None
            }
        }
    }

    /// Returns a random node that believes it leads the group and that `from` can reach.
    pub(super) fn leader_for(&mut self, from: NodeId, group: GroupId) -> Option<NodeId> {
        if self.silence.is_some_and(|(silent, until_ms)| silent == group && self.nodes.now_ms() < until_ms) {
            return None;
        }
        let mut leaders = self.group(group).leaders();
        leaders.retain(|leader| *leader == from || (self.is_reachable(from) && self.is_reachable(*leader)));
        leaders.into_iter().choose(&mut self.rng)
    }

    fn is_reachable(&self, node: NodeId) -> bool {
        self.nodes.first().is_up(node) && self.unreachable != Some(node)
    }

    /// Chooses the network delay of a request or reply. Returns `None` if it is lost.
    pub(super) fn network_delay_ms(&mut self) -> Option<u64> {
        match self.rng.random_range(0..30) {
            0 if self.has_faults => None,
            1..8 if self.has_faults => Some(self.rng.random_range(0..400)),
            _ => Some(0),
        }
    }

    /// Cuts a node off from the Raft traffic of these groups. Its forwarded requests still get through.
    pub(super) fn cut_off_raft(&mut self, node: NodeId, groups: impl IntoIterator<Item = GroupId>) {
        for group in groups {
            let group = self.group(group);
            group.ids().into_iter().filter(|peer| *peer != node).for_each(|peer| group.cut(node, peer));
        }
    }

    pub(super) fn heal(&mut self) {
        self.unreachable = None;
        self.nodes.groups.iter_mut().for_each(Cluster::heal);
    }

    /// Randomly starts a fault, or ends one that is due. Only one node has a fault at a time. A node's other
    /// replicas crash and start together with its replica of group 1 (see [`Nodes`]).
    pub(super) fn step_faults(&mut self) -> Result<(), Violation> {
        let now_ms = self.nodes.now_ms();
        if let Some((node, _)) = self.faulty.take_if(|(_, until_ms)| now_ms >= *until_ms || !self.has_faults) {
            self.heal();
            self.nodes.groups.iter_mut().try_for_each(|group| group.resume(node))?;
            return self.nodes.groups[0].start(node);
        }
        if self.has_faults && self.faulty.is_none() && self.rng.random_bool(0.04) {
            let node = self.any_node();
            self.faulty = Some((node, now_ms + self.rng.random_range(100..2_000)));
            match self.rng.random_range(0..3) {
                0 => self.nodes.groups[0].crash(node),
                1 => self.nodes.groups.iter_mut().for_each(|group| group.pause(node)),
                _ => {
                    self.unreachable = Some(node);
                    self.cut_off_raft(node, GroupId::all(self.nodes.groups.len()));
                }
            }
        }
        Ok(())
    }

    pub(super) fn edit_files(&mut self, nodes: impl IntoIterator<Item = NodeId>, jobs: &JobSettings) {
        let file = Arc::new(ClusterFile { jobs: jobs.clone(), ..ClusterFile::default() });
        self.files.extend(nodes.into_iter().map(|node| (node, Arc::clone(&file))));
        self.configured.clear();
    }

    pub(super) fn set_finished_bytes_max(&mut self, bytes: u64) {
        self.finished_bytes_max = bytes;
        self.configured.clear();
    }

    /// Updates each replica's configuration from its node's cluster file, the settings in the log, and its peers'
    /// reports.
    pub(super) fn update_configs(&mut self) {
        let placement = |node| Some(&self.nodes.first().replica(node)?.machine().service().placement);
        let inputs = Vec::from_iter(self.files.keys().map(|&node| ConfigInputs {
            run_numbers: self.nodes.groups.iter().map(|group| group.run_number(node)).collect(),
            agreed_version: placement(node).map(|placement| placement.agreed().version),
            recorded_files: placement(node).and_then(|placement| placement.recorded_files().cloned()),
            is_reachable: self.is_reachable(node),
        }));
        if inputs == self.configured {
            return;
        }
        let mut configs = BTreeMap::new();
        for (&node, file) in &self.files {
            let Some(placement) = placement(node) else { continue };
            let mut config = ConfigSources::new(Arc::clone(file), RetentionScope::Group);
            config.set_finished_bytes_max(self.finished_bytes_max);
            config.set_stored(placement);
            configs.insert(node, config);
        }
        let reachable = configs.keys().copied().filter(|node| self.is_reachable(*node)).collect::<BTreeSet<_>>();
        let reports = Vec::from_iter(reachable.iter().map(|node| (*node, configs[node].report())));
        for (node, mut config) in configs {
            if reachable.contains(&node) {
                for (peer, report) in reports.iter().filter(|(peer, _)| *peer != node) {
                    config.record_report(*peer, Some(report.clone()));
                }
            }
            self.nodes.groups.iter_mut().for_each(|group| group.set_config(node, config.clone()));
        }
        self.configured = inputs;
    }
}
