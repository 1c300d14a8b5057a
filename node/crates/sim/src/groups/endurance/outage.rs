//! Breaks any number of nodes under load, and checks the stall diagnosis against what is really committed.
//!
//! Invariants:
//! - a group that has committed nothing for ten seconds is diagnosed as stalled, and a group that commits is not;
//! - after the faults have ended, no member is reported as stalled.

use raftdeck_diagnosis::commits;
use raftdeck_raft::NodeId;
use raftdeck_replica::status::group_status;
use raftdeck_scenario::messages::Traffic;
use raftdeck_shared::wire::GroupStatus;
use rand::{RngExt as _, seq::IteratorRandom as _};

use super::EnduranceRun;
use crate::{cluster::Cluster, violation::Violation};

/// How long a group may go without a commit before it must be diagnosed as stalled.
const DETECTION_MS: u64 = 10_000;
const OUTAGE_MS: u64 = 14_000;
const CHECK_INTERVAL_MS: u64 = 1_000;

impl EnduranceRun<'_> {
    pub(super) fn diagnose_outage(&mut self) -> Result<(), Violation> {
        let ids = self.nodes.first().ids();
        let count = self.rng.random_range(1..=ids.len());
        let broken = ids.iter().copied().sample(&mut self.rng, count);
        for &node in &broken {
            self.break_node(node, &ids)?;
        }
        // Watch the last group, which always has load.
        let mut commit = self.loaded_group().committed();
        let mut stalled_for_ms = 0;
        let mut committing_for_ms = 0;
        for _ in 0..OUTAGE_MS / CHECK_INTERVAL_MS {
            self.load_for(CHECK_INTERVAL_MS)?;
            let group = self.loaded_group();
            let has_committed = group.committed() != commit;
            commit = group.committed();
            stalled_for_ms = if has_committed { 0 } else { stalled_for_ms + CHECK_INTERVAL_MS };
            committing_for_ms = if has_committed { committing_for_ms + CHECK_INTERVAL_MS } else { 0 };
            let is_diagnosed = commits::stalled_ms(&Vec::from_iter(&statuses(group))).is_some();
            if stalled_for_ms >= DETECTION_MS && !is_diagnosed {
                return Err(wrong_diagnosis("nothing commits, but no stall is reported", group));
            }
            if committing_for_ms > CHECK_INTERVAL_MS && is_diagnosed {
                return Err(wrong_diagnosis("a group that commits counts as stalled", group));
            }
        }
        if stalled_for_ms >= DETECTION_MS {
            *self.outcome.counts.faults.entry("diagnosed-outage").or_default() += 1;
        }

        // End the faults, and check that the diagnosis clears.
        for node in broken {
            for group in &mut self.nodes.groups {
                group.release_disk(node);
                group.heal();
            }
            self.start(node)?;
        }
        self.until_all_have_entry_after(commit)?;
        self.load_for(2 * CHECK_INTERVAL_MS)?;
        let reports_no_stall = |status: &GroupStatus| status.commit_stalled_ms == 0 && status.stalled_nodes.is_empty();
        match self.nodes.groups.iter().find(|group| !statuses(group).iter().all(reports_no_stall)) {
            Some(group) => Err(wrong_diagnosis("a stall remains after the recovery", group)),
            None => Ok(()),
        }
    }

    /// Crashes a node, hangs its disk, or cuts its links in one direction.
    fn break_node(&mut self, node: NodeId, ids: &[NodeId]) -> Result<(), Violation> {
        // Leave at least one node running to report its status.
        if self.rng.random_ratio(1, 4) && self.down.len() + 1 < ids.len() {
            return self.crash(node);
        }
        if self.rng.random_ratio(1, 3) {
            self.log_line(&format!("hang the disk of {node}"));
            self.nodes.groups.iter_mut().for_each(|group| group.hang_disk(node));
            return Ok(());
        }
        let traffic = if self.rng.random() { Traffic::All } else { Traffic::Entries };
        let is_deaf: bool = self.rng.random();
        self.log_line(&format!("lose {traffic:?} {} {node}", if is_deaf { "to" } else { "from" }));
        for group in &mut self.nodes.groups {
            for &peer in ids.iter().filter(|peer| **peer != node) {
                if is_deaf { group.cut_one_way(peer, node, traffic) } else { group.cut_one_way(node, peer, traffic) }
            }
        }
        Ok(())
    }

    fn loaded_group(&self) -> &Cluster {
        self.nodes.groups.last().expect("there are groups")
    }
}

fn statuses(group: &Cluster) -> Vec<GroupStatus> {
    group.ids().into_iter().filter_map(|node| group.replica(node)).map(group_status).collect()
}

fn wrong_diagnosis(what: &str, group: &Cluster) -> Violation {
    Violation::NotServed(format!("wrong diagnosis: {what}; {}", group.describe()))
}
