//! Checks that every node recovers under load, first from the lasting faults and then from one further fault.
//!
//! Invariants:
//! - each node becomes an up-to-date voter, even if another node fails in the meantime. The cluster can then serve
//!   requests with that node in a bare majority;
//! - a node's disk holds little more than its state;
//! - a disk that is too small never crashes a process.

use raftdeck_raft::{Index, NodeId};
use raftdeck_replica::storage::{Files as _, STATE};
use rand::{RngExt as _, seq::IteratorRandom as _};

use super::{DISK_BYTES, EnduranceRun, FREE_BYTES_MIN, client::Client};
use crate::{
    cluster::{Cluster, network::NetworkConditions},
    disk::{corruption, segments, vfs::Drive},
    violation::Violation,
};

/// Maximum time for the nodes to recover.
const RECOVERY_MS_MAX: u64 = 90_000;

/// During recovery, each client submits one job at this interval. Jobs have `LIGHT_JOB_BYTES` unless stated otherwise.
const LOAD_EVERY_MS: u64 = 200;
const LIGHT_JOB_BYTES: usize = 100;

/// The space a replica needs besides its state database: the log and two write-ahead logs. The log's WAL takes 2 MiB.
const LOG_BYTES: usize = 6 << 20;

impl EnduranceRun<'_> {
    /// Ends the lasting faults and waits for all nodes to catch up. Then does the same for one more random fault.
    pub(super) fn run_recovery_phase(&mut self) -> Result<(), Violation> {
        self.is_recovering = true;
        let broken = Vec::from_iter(std::mem::take(&mut self.broken));
        for (node, fault) in &broken {
            self.nodes.groups.iter_mut().for_each(|group| fault.end(group, *node));
            self.set_disk(*node, DISK_BYTES * self.nodes.groups.len());
            self.start(*node)?;
        }
        let returning = broken[0].0;
        // Half of the time, another node fails while the first one is catching up.
        if self.rng.random() {
            let other = self.other_than(returning);
            let before_ms = self.rng.random_range(0..1_000);
            self.load_for(before_ms)?;
            self.crash(other)?;
            self.load_for(1_000)?;
            self.start(other)?;
        }
        self.wait_until_caught_up(LIGHT_JOB_BYTES)?;
        self.serve_with_bare_majority(returning)?;

        let node = self.nodes.first().ids().into_iter().choose(&mut self.rng).expect("there are nodes");
        let (name, inject_fault): (_, fn(&mut Self, NodeId) -> _) = match self.rng.random_range(0..6) {
            0 => ("half-full-disk", Self::half_full_disk),
            1 => ("outgrown-disk", Self::outgrown_disk),
            2 => ("long-transfer", Self::long_transfer),
            3 => ("room-for-one-snapshot", Self::room_for_one_snapshot),
            4 => ("corrupt-leader", Self::corrupt_leader),
            _ => ("corrupt-old-entries", Self::corrupt_old_entries),
        };
        *self.outcome.counts.faults.entry(name).or_default() += 1;
        self.log_line(&format!("{name} {node}"));
        inject_fault(self, node)?;
        self.wait_until_caught_up(LIGHT_JOB_BYTES)?;
        self.load_for(LOAD_EVERY_MS)?; // Segments are removed after the write that has freed them.
        self.check_disk_use()?;
        // Restore the full capacity. The next phase breaks other nodes, and this one may be needed for a majority.
        self.set_disk(node, DISK_BYTES * self.nodes.groups.len());
        Ok(())
    }

    /// The node falls behind, and its disk has no room for a snapshot beside its current state, although it
    /// has the recommended size. As soon as the node restarts, it is needed for a majority.
    fn half_full_disk(&mut self, node: NodeId) -> Result<(), Violation> {
        self.fall_behind(node, 700)?;
        // Otherwise the node would delete these files itself. The snapshot might then fit beside the state after all,
        // and take the disk below its limit during the transfer.
        self.delete_set_aside_files(node);
        self.leave_free(node, FREE_BYTES_MIN as usize + self.state_bytes(node) / 2);
        self.start(node)?;
        self.serve_with_bare_majority(node)
    }

    /// The data outgrows the node's disk. A purge must fix that.
    fn outgrown_disk(&mut self, node: NodeId) -> Result<(), Violation> {
        self.submit(200)?;
        self.leave_free(node, FREE_BYTES_MIN as usize);
        self.submit(700)?;
        self.load_for(3_000)?;
        self.until("the cancels", Client::cancel)?;
        self.until("the purge", Client::purge_again)
    }

    /// A slow snapshot transfer. The load takes a quarter of the link, and far more entries arrive during the
    /// transfer than the log retains.
    fn long_transfer(&mut self, node: NodeId) -> Result<(), Violation> {
        self.fall_behind(node, 250)?;
        let slow = NetworkConditions { delay_us: 50_000..=50_000, ..NetworkConditions::fault_free() };
        for group in &mut self.nodes.groups {
            for peer in group.ids() {
                group.set_link(node, peer, Some(slow.clone()));
                group.set_link(peer, node, Some(slow.clone()));
            }
        }
        self.start(node)?;
        self.wait_until_caught_up(10_000)
    }

    /// The disk has room for only one snapshot at a time, so the groups must take turns.
    fn room_for_one_snapshot(&mut self, node: NodeId) -> Result<(), Violation> {
        self.fall_behind(node, 500)?;
        // A snapshot has the size of its sender's state. If the sender keeps its payloads in segments, that state may
        // have free pages which this node has filled.
        let sizes = self.nodes.first().ids().into_iter().map(|sender| self.state_bytes(sender));
        let snapshot_bytes = sizes.max().expect("there are nodes");
        self.leave_free(node, FREE_BYTES_MIN as usize / 2 + snapshot_bytes + (3 << 19));
        self.start(node)?;
        self.load_until(LIGHT_JOB_BYTES, |groups, commits| {
            let drives = groups.iter().filter_map(|group| group.drive(node));
            let incoming = drives.filter(|drive| drive.size("incoming.db").is_ok_and(|size| size.is_some()));
            let mut replicas = groups.iter().filter_map(|group| group.replica(node));
            if incoming.count() > 1 || replicas.any(|replica| replica.raft().lacks_state()) {
                return Err(Violation::NotServed(format!("the snapshots of {node} have competed for its disk space")));
            }
            Ok(are_all_caught_up(groups, commits))
        })
    }

    /// The leader's state database is corrupt. After handing over, the node must not lead again while it is
    /// corrupt, even though the placement table prefers it.
    fn corrupt_leader(&mut self, _: NodeId) -> Result<(), Violation> {
        self.submit(30)?;
        self.until("the cancels", Client::cancel)?;
        self.submit(200)?;
        self.load_for(8_000)?;
        let group = self.nodes.groups.last_mut().expect("there are groups");
        let Some(node) = group.leader() else { return Ok(()) };
        let broken = group.corrupt_state(node, corruption::break_finished_jobs_in_use);
        assert_eq!(broken, Some(Ok(())), "the disk of the leader works");
        let until_ms = self.nodes.now_ms() + 25_000;
        let mut has_handed_over = false;
        self.load_until(LIGHT_JOB_BYTES, |groups, _| {
            let group = groups.last().expect("there are groups");
            let is_corrupt = group.scheduler(node).is_some_and(|own| own.replica().condition().needs_new_database());
            let leads = group.leader() == Some(node);
            if is_corrupt && leads && has_handed_over {
                return Err(Violation::NotServed(format!("{node} leads again while it is corrupt")));
            }
            has_handed_over |= is_corrupt && !leads;
            Ok(!is_corrupt && (has_handed_over || group.now_us() / 1000 >= until_ms))
        })
    }

    /// All nodes crash, each with a corrupt log entry that is already applied to its state database.
    fn corrupt_old_entries(&mut self, _: NodeId) -> Result<(), Violation> {
        self.load_for(3_000)?;
        self.submit(1)?;
        let ids = self.nodes.first().ids();
        for &node in &ids {
            self.nodes.groups.iter_mut().for_each(|group| group.crash_with_corrupt_old_entry(node));
        }
        self.down.extend(&ids);
        self.step()?;
        ids.into_iter().try_for_each(|node| self.start(node))?;
        self.submit(5)
    }

    /// Builds up a backlog on all nodes, then keeps `node` down until it has missed more entries than the log retains.
    fn fall_behind(&mut self, node: NodeId, backlog: usize) -> Result<(), Violation> {
        self.submit(backlog)?;
        self.load_for(1_500)?;
        self.crash(node)?;
        self.load_for(3_000)?;
        self.submit(20)
    }

    /// Stops enough other nodes that `node` is needed for a majority, and checks that submits still succeed.
    fn serve_with_bare_majority(&mut self, node: NodeId) -> Result<(), Violation> {
        let ids = self.nodes.first().ids();
        let others = ids.iter().copied().filter(|other| *other != node).sample(&mut self.rng, ids.len() / 2);
        others.iter().try_for_each(|other| self.crash(*other))?;
        self.submit(3)?;
        others.into_iter().try_for_each(|other| self.start(other))?;
        self.wait_until_caught_up(LIGHT_JOB_BYTES)
    }

    fn other_than(&mut self, node: NodeId) -> NodeId {
        self.nodes
            .first()
            .ids()
            .into_iter()
            .filter(|other| *other != node)
            .choose(&mut self.rng)
            .expect("there are several nodes")
    }

    pub(super) fn crash(&mut self, node: NodeId) -> Result<(), Violation> {
        self.log_line(&format!("crash {node}"));
        self.down.insert(node);
        self.nodes.groups[0].crash(node);
        self.step()
    }

    pub(super) fn start(&mut self, node: NodeId) -> Result<(), Violation> {
        self.log_line(&format!("start {node}"));
        self.down.remove(&node);
        self.nodes.groups[0].start(node)
    }

    /// Adds `count` jobs to the backlog of each group.
    fn submit(&mut self, count: usize) -> Result<(), Violation> {
        self.clients.iter_mut().flatten().for_each(Client::begin_backlog);
        self.until("the submits", |client, group| client.submit(group, count))
    }

    pub(super) fn load_for(&mut self, ms: u64) -> Result<(), Violation> {
        let until_ms = self.nodes.now_ms() + ms;
        self.load_until(LIGHT_JOB_BYTES, |groups, _| Ok(groups[0].now_us() / 1000 >= until_ms))
    }

    fn wait_until_caught_up(&mut self, job_bytes: usize) -> Result<(), Violation> {
        self.load_until(job_bytes, |groups, commits| Ok(are_all_caught_up(groups, commits)))
    }

    /// Waits until the last group has committed beyond `index` and all nodes have caught up. Without a new commit, a
    /// node that receives no entries would look as current as the others.
    pub(super) fn until_all_have_entry_after(&mut self, index: Index) -> Result<(), Violation> {
        self.load_until(LIGHT_JOB_BYTES, |groups, commits| {
            Ok(commits.last() > Some(&index) && are_all_caught_up(groups, commits))
        })
    }

    /// Runs under load until `is_done`, which also receives each group's commit index from a moment earlier.
    fn load_until(
        &mut self,
        job_bytes: usize,
        mut is_done: impl FnMut(&[Cluster], &[Index]) -> Result<bool, Violation>,
    ) -> Result<(), Violation> {
        let until_ms = self.nodes.now_ms() + RECOVERY_MS_MAX;
        while self.nodes.now_ms() < until_ms {
            let commits = Vec::from_iter(self.nodes.groups.iter().map(Cluster::committed));
            for (client, group) in self.clients.iter_mut().zip(&mut self.nodes.groups) {
                client.as_mut().map_or(Ok(()), |client| client.add_to_backlog(group, job_bytes))?;
            }
            let next_ms = self.nodes.now_ms() + LOAD_EVERY_MS;
            while self.nodes.now_ms() < next_ms {
                self.step()?;
                if is_done(&self.nodes.groups, &commits)? {
                    return Ok(());
                }
            }
        }
        let groups = Vec::from_iter(self.nodes.groups.iter().map(Cluster::describe)).join("\n");
        Err(Violation::NotServed(format!("a node has not caught up within {RECOVERY_MS_MAX} ms; {groups}")))
    }

    /// Returns the size of a node's largest state database.
    fn state_bytes(&self, node: NodeId) -> usize {
        self.nodes.drives(node).map(state_bytes).max().unwrap_or(0)
    }

    /// Deletes the damaged files that a node has set aside, as an operator would.
    fn delete_set_aside_files(&self, node: NodeId) {
        for drive in self.nodes.drives(node) {
            let mut files = drive.save();
            files.retain(|name, _| !is_set_aside(name));
            drive.restore(&files);
        }
    }

    /// Resizes a node's disk so that exactly `free_bytes` are free.
    fn leave_free(&mut self, node: NodeId, free_bytes: usize) {
        self.set_disk(node, self.nodes.drives(node).map(Drive::used_bytes).sum::<usize>() + free_bytes);
    }

    fn set_disk(&mut self, node: NodeId, bytes: usize) {
        self.disks.insert(node, bytes);
        self.nodes.share_disk(node, bytes);
    }

    fn check_disk_use(&self) -> Result<(), Violation> {
        for node in self.nodes.first().ids() {
            for drive in self.nodes.drives(node) {
                // Files that were set aside stay until an operator deletes them, or a snapshot needs their space.
                let pinned = segments::pinned(drive);
                let files = drive.save().into_iter().filter(|(name, _)| !is_set_aside(name) && !pinned.contains(name));
                let found = files.map(|(_, bytes)| bytes.len()).sum();
                let limit = state_bytes(drive) * 3 / 2 + LOG_BYTES;
                if found > limit {
                    return Err(Violation::Unbounded { node, what: "bytes on its disk", found, limit });
                }
            }
        }
        Ok(())
    }
}

fn is_set_aside(file_name: &str) -> bool {
    file_name.contains(".damaged")
}

/// Returns the size of a state database, with the payloads that it refers to.
fn state_bytes(drive: &Drive) -> usize {
    drive.file_bytes(STATE).unwrap_or(0) + segments::referred_by(drive, STATE).values().sum::<u64>() as usize
}

/// Whether every replica is in touch with its group, is able to lead, and has applied its group's index in `commits`.
fn are_all_caught_up(groups: &[Cluster], commits: &[Index]) -> bool {
    let is_caught_up = |group: &Cluster, node: NodeId, commit: Index| {
        group.scheduler(node).is_some_and(|scheduler| {
            let raft = scheduler.replica().raft();
            raft.has_recent_contact() && raft.may_lead(node) && scheduler.replica().machine().applied() >= commit.0
        })
    };
    groups
        .iter()
        .zip(commits)
        .all(|(group, commit)| group.ids().into_iter().all(|node| is_caught_up(group, node, *commit)))
}
