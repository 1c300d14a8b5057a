//! Operations that replace a replica's state: deleting the replica, recovering the group from one surviving replica,
//! and restoring a backup into a new cluster.
//!
//! A recovery starts a new *generation* of the group, whose log begins far beyond the end of the old log.
//!
//! Invariant: the new state has every acknowledged job that its source had, and never reuses a job id.

use std::collections::BTreeSet;

use raftdeck_jobs::JobId;
use raftdeck_placement::Lineage;
use raftdeck_raft::{Index, LogStart, Membership, NodeId};
use raftdeck_replica::{
    group::{
        Machine, Ticket,
        recovery::{RecoveryRequest, Source},
    },
    scheduler::Request,
    storage::Tail,
};
use raftdeck_shared::groups::job_id_offset;

use super::Cluster;
use crate::violation::Violation;

/// One group's part of a backup.
pub(crate) struct GroupBackup {
    database: Vec<u8>,
    pub(crate) index: u64,
}

/// The jobs that a recovered or restored state must contain.
pub(crate) struct ExpectedJobs {
    ids: BTreeSet<JobId>,
    /// The number of jobs that the generation or the restored cluster started with.
    initial_count: u64,
    /// Whether the group has never been recovered or restored, so that its job ids still start at the beginning.
    is_first_epoch: bool,
}

impl Cluster {
    pub(crate) fn generation(&self) -> u32 {
        self.generation
    }

    /// Returns the last index that belongs to an earlier generation or cluster.
    pub(crate) fn base(&self) -> Index {
        self.checks.base().index
    }

    /// Called when a replica starts. The first replica of a new generation or restored cluster resets the checked
    /// history.
    pub(super) fn note_generation(&mut self, generation: u32, start: &LogStart, jobs: u64) {
        let is_restored = self.is_restored && self.base() == Index(0);
        if generation > self.generation || is_restored {
            self.generation = generation;
            self.checks.begin_at(start.clone());
            self.damaged_at = Index(0);
            self.jobs_at_base = jobs;
        }
    }

    /// Checks a node that is about to delete its log. A voter must never do so.
    pub(super) fn check_deletion(&mut self, id: NodeId) -> Result<(), Violation> {
        if self.membership_if_voter(id).is_some() {
            return Err(Violation::VoterDeleted { node: id });
        }
        self.checks.note_damage(id);
        Ok(())
    }

    /// Checks a node that is about to delete its state. A voter may only do so if the other nodes that have its
    /// compacted entries form a majority.
    pub(super) fn check_dropped_state(&self, id: NodeId) -> Result<(), Violation> {
        let start = self.replica(id).expect("the node is up").raft().log().start();
        let Some(members) = self.membership_if_voter(id) else { return Ok(()) };
        let has_history = |node| node != id && self.nodes[&node].disk.has(start.index, start.term);
        if members.majority_of(has_history) { Ok(()) } else { Err(Violation::VoterDeleted { node: id }) }
    }

    /// Returns the committed membership if the node votes in it. Returns `None` if the node has no vote, or belongs to
    /// an old generation.
    fn membership_if_voter(&self, id: NodeId) -> Option<&Membership> {
        let raft = self.replica(id)?.raft();
        self.committed_membership().filter(|members| !raft.is_superseded() && members.counts(id, raft.storage()))
    }

    /// Asks a node to recover the group. Returns whether the recovery happened.
    pub(crate) fn recover(&mut self, recovery_request: &RecoveryRequest, lineage: &Lineage) -> Result<bool, Violation> {
        let id = recovery_request.recovery.node;
        let expected = self.expected_jobs(self.committed_on(id));
        let node = self.nodes.get_mut(&id).expect("the node exists");
        let Some(up) = node.up.as_mut().filter(|up| up.paused.is_none()) else { return Ok(false) };
        let is_idle = up.scheduler.is_disk_idle() && !up.scheduler.is_replacing() && !node.disk_held;
        let before = up.scheduler.replica().raft().origin().generation;
        if !is_idle {
            return Ok(false);
        }
        let request = Request::Recover(Box::new((recovery_request.clone(), lineage.clone())));
        if up.scheduler.request(Ticket::OWN, request).is_err() {
            return Ok(false);
        }
        up.is_recovering = true;
        self.handle(id, Vec::new())?;
        // The simulated disk sometimes kills the process in the middle of a recovery.
        if self.nodes[&id].disk.drive().is_dead() {
            self.crash(id);
        }
        let Some(up) = self.up_mut(id) else { return Ok(false) };
        up.is_recovering = false;
        let replica = self.replica(id).expect("the node is up");
        let is_recovered = replica.raft().origin().generation > before;
        if is_recovered && recovery_request.source == Source::Replica {
            self.check_has_jobs(id, replica.machine(), &expected)?;
        }
        Ok(is_recovered)
    }

    /// Returns the index of the last committed entry in a replica's log.
    fn committed_on(&self, id: NodeId) -> Index {
        let Some(log) = self.replica(id).map(|replica| replica.raft().log()) else { return Index(0) };
        let shared = self.committed_entries().iter().rev().find(|entry| log.term_at(entry.index) == Some(entry.term));
        shared.map_or(Index(0), |entry| entry.index)
    }

    /// Checks that a state has the jobs that were acknowledged.
    pub(crate) fn check_has_jobs(
        &self,
        node: NodeId,
        machine: &Machine,
        expected: &ExpectedJobs,
    ) -> Result<(), Violation> {
        let jobs = &machine.service().jobs;
        // Ids have no gaps within an epoch, so the last id tells us how many jobs there must be.
        let (Some(first), Some(last)) = (expected.ids.first(), expected.ids.last()) else { return Ok(()) };
        let first = if expected.is_first_epoch { job_id_offset(self.group) + 1 } else { first.0 };
        let is_counted = jobs.total_counts().total() > expected.initial_count + (last.0 - first);
        if is_counted && jobs.was_submitted(*last) { Ok(()) } else { Err(Violation::Lost { job: *last, node }) }
    }

    /// Returns the acknowledged jobs that this generation created up to the given index.
    pub(crate) fn expected_jobs(&self, up_to: Index) -> ExpectedJobs {
        let own = self.submitted_at.iter().filter(|(_, index)| self.base() < **index && **index <= up_to);
        let mut ids = own.map(|(job, _)| *job).collect::<BTreeSet<_>>();
        let is_first_epoch = self.base() == Index(0);
        if is_first_epoch && up_to >= self.committed() {
            ids.extend(self.acknowledged());
        }
        ExpectedJobs { ids, initial_count: self.jobs_at_base, is_first_epoch }
    }

    /// Backs up the group from a replica that has all committed entries and a working disk, if there is one.
    pub(crate) fn back_up(&self) -> Option<GroupBackup> {
        let is_complete = |id: &NodeId| {
            self.is_running(*id)
                && self.scheduler(*id).is_some_and(|scheduler| !scheduler.is_replacing())
                && self.committed_on(*id) == self.committed()
        };
        let id = self.ids().into_iter().filter(|id| self.corrupt != Some(*id)).find(is_complete)?;
        let node = &self.nodes[&id];
        let up = self.nodes[&id].up.as_ref()?;
        let (database, index) = node.disk.back_up(self.group, Tail::of(up.scheduler.replica().raft())).ok()?;
        (index > self.base().0).then_some(GroupBackup { database, index })
    }

    /// Restores a backup of `old` into this new cluster, whose nodes must be off. `indexes` has the last index of each
    /// group in the backup.
    pub(crate) fn restore(
        &mut self,
        (old, backup): (&Cluster, &GroupBackup),
        indexes: &[u64],
        members: impl Fn(NodeId) -> Membership,
    ) -> Result<(), Violation> {
        self.now_us = old.now_us;
        self.is_restored = true;
        self.queue.clear();
        self.submitted_at.clone_from(&old.submitted_at);
        for id in self.ids().into_iter().filter(|id| !members(*id).voters.is_empty()) {
            let failed = |error: String| Violation::Storage { node: id, error };
            let disk = &mut self.nodes.get_mut(&id).expect("the node exists").disk;
            disk.restore(&backup.database, (self.group, indexes), members(id)).map_err(|e| failed(e.to_string()))?;
            let started = disk.start().map_err(|error| failed(error.to_string()))?;
            old.check_has_jobs(id, &started.machine, &old.expected_jobs(old.committed()))?;
            let state = started.machine.service();
            self.note_generation(
                state.placement.origin().generation,
                &started.restart.start,
                state.jobs.total_counts().total(),
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_placement::Recovery;
    use raftdeck_types::WallTime;

    use super::*;
    use crate::{cluster::Options, load::Workload};

    /// Seeds rarely cover this case, because the state database is written long before their operator starts a
    /// recovery.
    #[test]
    fn a_recovery_keeps_a_job_that_only_the_log_has() {
        let mut cluster = Cluster::new(Options::fault_free(3, 1)).unwrap();
        cluster.run_for(2_000_000).unwrap();
        let leader = cluster.leader().unwrap();
        Workload::submit(&mut cluster, leader).unwrap();
        while cluster.acknowledged().is_empty() {
            cluster.run_for(100).unwrap();
        }
        // The survivor never learns that the job is committed.
        let node = NodeId(leader.0 % 3 + 1);
        cluster.cut(leader, node);
        cluster.ids().into_iter().filter(|id| *id != node).for_each(|id| cluster.crash(id));
        cluster.run_for(2_000_000).unwrap();
        let jobs = |cluster: &Cluster| cluster.replica(node).unwrap().machine().service().jobs.live().count();
        assert_eq!(jobs(&cluster), 0);

        let recovery = Recovery { group: cluster.group, node, generation: 1, silent: [].into() };
        let recovery_request = RecoveryRequest {
            other_log: None,
            recovery,
            source: Source::Replica,
            unix_ms: WallTime(1),
            is_dry_run: false,
            unchecked_user: None,
            file_settings: None,
            row: None,
        };
        assert_eq!(cluster.recover(&recovery_request, &Lineage::default()), Ok(true));
        assert_eq!(jobs(&cluster), 1);
    }
}
