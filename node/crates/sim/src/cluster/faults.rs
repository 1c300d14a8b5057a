//! Faults of the network, of clocks, processes and disks. Each lasts until it is ended.
//!
//! Invariant: disks are damaged only as far as the group can recover ([`Cluster::may_damage`]). Losing more would lose
//! acknowledged data for good, and prove nothing.

use std::collections::BTreeSet;

use raftdeck_jobs::JobId;
use raftdeck_raft::{Envelope, Index, Membership, NodeId};
use raftdeck_replica::{
    group::Input,
    storage::tasks::{StateTask, Task},
};
use raftdeck_scenario::messages::{Arrival, Forgery, Traffic};
use raftdeck_shared::wire::{DiskSpace, MB};
use raftdeck_state_machine::LogFormat;
use rand::RngExt as _;

use super::{Clock, Cluster, Node, Scheduled, network::NetworkConditions};
use crate::{disk::vfs::Drive, violation::Violation};

impl Cluster {
    /// Cuts a link in one direction, for messages of a kind.
    pub fn cut_one_way(&mut self, from: NodeId, to: NodeId, traffic: Traffic) {
        self.network.cut(from, to, traffic);
    }

    /// From now on no node crashes during a truncation.
    pub fn spare_truncations(&mut self) {
        self.options.crash_truncating = 0.0;
    }

    /// Cuts the link between two nodes.
    pub fn cut(&mut self, one: NodeId, other: NodeId) {
        self.network.cut(one, other, Traffic::All);
        self.network.cut(other, one, Traffic::All);
    }

    /// Ends all cuts.
    pub fn heal(&mut self) {
        self.network.heal();
    }

    /// Ends the cut of all messages from one node to another.
    pub(crate) fn heal_one_way(&mut self, from: NodeId, to: NodeId) {
        self.network.heal_one_way(from, to);
    }

    /// Gives the messages from one node to another conditions of their own, or those of the network again.
    pub(crate) fn set_link(&mut self, from: NodeId, to: NodeId, conditions: Option<super::network::NetworkConditions>) {
        match conditions {
            Some(conditions) => self.network.links.insert((from, to), conditions),
            None => self.network.links.remove(&(from, to)),
        };
    }

    /// Whether a node runs, and can exchange messages with a majority of its voters.
    pub(crate) fn reaches_majority(&self, node: NodeId) -> bool {
        let runs =
            |id: NodeId| self.nodes.get(&id).and_then(|node| node.up.as_ref()).is_some_and(|up| up.paused.is_none());
        let is_cut = |from, to| self.network.is_cut(from, to, Traffic::All);
        let Some(replica) = self.replica(node).filter(|_| runs(node)) else { return false };
        let voters = &replica.raft().membership().voters;
        let reached = voters.iter().filter(|voter| runs(**voter) && !is_cut(node, **voter) && !is_cut(**voter, node));
        2 * reached.count() > voters.len()
    }

    /// Ends the cuts between these nodes.
    pub fn heal_among(&mut self, nodes: &BTreeSet<NodeId>) {
        self.network.heal_among(nodes);
    }

    /// From now on, messages of a kind from one node to another wait on their way, even if the nodes crash.
    pub fn clog(&mut self, from: NodeId, to: NodeId, traffic: Traffic) {
        self.network.clog(from, to, traffic);
    }

    /// Ends a clog: the waiting messages arrive. Returns them in the order in which they were sent.
    pub fn unclog(&mut self, from: NodeId, to: NodeId, arrival: Arrival) -> Vec<Envelope> {
        let waited = self.network.unclog(from, to);
        let arriving: Vec<&Envelope> = match arrival {
            Arrival::Once => waited.iter().collect(),
            Arrival::Twice => waited.iter().chain(&waited).collect(),
            Arrival::Backwards => waited.iter().rev().collect(),
            Arrival::Never => Vec::new(),
        };
        for envelope in arriving {
            let delay_us = self.rng.random_range(self.network.conditions.delay_us.clone());
            self.schedule(delay_us, to, Scheduled::Arrive(Box::new(envelope.clone())));
        }
        waited
    }

    /// The conditions of the network.
    #[must_use]
    pub fn conditions(&self) -> &NetworkConditions {
        &self.network.conditions
    }

    /// Changes the conditions of the network.
    pub fn set_conditions(&mut self, conditions: NetworkConditions) {
        self.network.conditions = conditions;
    }

    /// Sets a node's clock: the length of its ticks in percent, and how far its wall clock is ahead.
    pub fn set_clock(&mut self, id: NodeId, tick_percent: u64, ahead_ms: i64) {
        if let Some(node) = self.nodes.get_mut(&id) {
            node.clock = Clock { tick_percent: tick_percent.max(1), ahead_ms };
        }
    }

    /// Lets a node say that it reads only this format of log entries, as an older release does.
    pub fn set_format(&mut self, id: NodeId, format: u32) {
        self.formats.insert(id, format);
        self.tell_formats(id);
    }

    /// A node connects to the others, and each says which format it reads.
    pub(super) fn tell_formats(&mut self, id: NodeId) {
        let state_bytes = self.budget().state_bytes;
        for (from, to) in self.ids().into_iter().filter(|peer| *peer != id).flat_map(|peer| [(id, peer), (peer, id)]) {
            let format = self.formats.get(&from).copied().map_or(LogFormat::NEWEST, LogFormat);
            if let Some(up) = self.nodes.get_mut(&to).and_then(|node| node.up.as_mut()) {
                up.scheduler.hello(from, format, state_bytes);
            }
        }
    }

    /// A node fails to reach the api port of its leader.
    pub fn fail_forward(&mut self, from: NodeId, leader: NodeId) {
        if let Some(up) = self.nodes.get_mut(&from).and_then(|node| node.up.as_mut()) {
            up.scheduler.forward_failed(leader);
        }
    }

    /// Sets all wall clocks to virtual time. Their speed stays as it is.
    pub fn set_clocks_right(&mut self) {
        self.nodes.values_mut().for_each(|node| node.clock.ahead_ms = 0);
        self.queue.retain(|_, (_, event)| !matches!(event, Scheduled::FlashEnds { .. }));
    }

    /// Pauses a node's process. Its inputs wait.
    pub fn pause(&mut self, id: NodeId) {
        let now = self.now_us;
        if let Some(up) = self.nodes.get_mut(&id).and_then(|n| n.up.as_mut()).filter(|up| up.paused.is_none()) {
            up.paused = Some(Vec::new());
            up.paused_at = now;
        }
    }

    /// Resumes a paused node, which then handles the inputs that waited.
    ///
    /// # Errors
    /// If an invariant is broken.
    pub fn resume(&mut self, id: NodeId) -> Result<(), Violation> {
        let now = self.now_us;
        let Some(up) = self.nodes.get_mut(&id).and_then(|n| n.up.as_mut()) else { return Ok(()) };
        let Some(waited) = up.paused.take() else { return Ok(()) };
        let shortest_us = 1000 * self.options.timing.election_min_ms;
        let slept = (now - up.paused_at >= shortest_us).then_some(Input::Slept);
        self.release_tasks(id);
        self.handle(id, slept.into_iter().chain(waited).collect())
    }

    /// Whether this node's disk may be damaged so that the group can still recover: only one disk at a time, and only
    /// while every node is up and knows the data directories of all voters, and no change of the members is half done: the
    /// next leader might need the lost node to end it. A second disk before the first has recovered might hold the last
    /// copy of an entry. Corruption may be found long after it happened, so after a disk was corrupted, no other one is
    /// damaged any more.
    #[must_use]
    pub fn may_damage(&self, id: NodeId) -> bool {
        let Some(leader) = self.leader().and_then(|leader| self.replica(leader)) else { return false };
        let membership = leader.raft().membership();
        let is_settled = !membership.is_joint() && leader.raft().log().membership_index() <= leader.raft().commit();
        let is_whole = |(node, up): (&NodeId, &Node)| {
            let Some(replica) = up.up.as_ref().map(|up| up.scheduler.replica()) else { return false };
            let raft = replica.raft();
            let is_bound = |m: &Membership| m.voters.iter().all(|n| m.storages.contains_key(n));
            let is_member = !membership.contains(*node) || membership.admits(*node, raft.storage());
            raft.is_whole() && is_member && is_bound(raft.membership())
        };
        let caught_up = |id: &NodeId| self.replica(*id).is_some_and(|r| r.raft().commit() >= self.damaged_at);
        self.nodes.iter().all(is_whole)
            && membership.voters.len() >= 3
            && is_settled
            && self.damaged.iter().all(caught_up)
            && self.corrupt.is_none_or(|corrupt| corrupt == id)
            && self.nodes.contains_key(&id)
    }

    /// Ends a node's process and returns its drive, to be damaged.
    ///
    /// The mark is synced before. A node whose log and mark both lose the last few milliseconds cannot notice it: the
    /// documentation says so (`node/crates/replica/src/storage/log/mark.rs`), and the simulator proves everything else.
    pub fn damage(&mut self, id: NodeId, by_corruption: bool) -> Option<&Drive> {
        self.sync_mark(id);
        self.crash(id);
        self.note_damage(id, by_corruption);
        self.drive(id)
    }

    /// Ends a node's process, with a wrong checksum on the last entry that its state database has.
    pub(crate) fn crash_with_corrupt_old_entry(&mut self, id: NodeId) {
        if let Some(scheduler) = self.scheduler(id) {
            self.nodes[&id].disk.corrupt_entry(scheduler.persisted());
        }
        self.sync_mark(id);
        self.crash(id);
    }

    /// Ends a node's process, and makes its table of finished jobs unreadable.
    pub fn break_finished_jobs(&mut self, id: NodeId) {
        self.damage(id, true).into_iter().for_each(crate::disk::corruption::break_finished_jobs);
    }

    /// Flips a bit of a job on a node. Returns false unless that node is up and has stored the job.
    pub fn flip_job(&self, id: NodeId, job: JobId) -> bool {
        self.nodes[&id].disk.flip_job(job)
    }

    /// Ends a node's process and replaces its data directory by an old copy.
    pub(crate) fn restore_old_copy(&mut self, id: NodeId) {
        if self.damage(id, false).is_some() {
            self.nodes[&id].disk.restore_old_copy();
        }
    }

    /// Records that a node's disk is damaged. It has recovered when it has everything that is committed now.
    pub(super) fn note_damage(&mut self, id: NodeId, by_corruption: bool) {
        self.damaged = Some(id);
        self.checks.note_damage(id);
        self.corrupt = self.corrupt.or(by_corruption.then_some(id));
        self.damaged_at = self.committed();
        if let Some(node) = self.nodes.get_mut(&id) {
            node.disk.note_damage();
        }
    }

    /// Lets a node find corruption that it has not read yet. Its process ends, and restarts without the corrupt data.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn find_corruption(&mut self) -> Result<(), Violation> {
        let Some(id) = self.corrupt else { return Ok(()) };
        self.crash(id); // The cache would hide the corruption.
        self.start(id)?;
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.up.is_some()) else { return Ok(()) };
        if let Err(error) = node.disk.check_all() {
            if error.is_corruption() {
                let _ = node.disk.perform(self.group, Task::State(StateTask::MoveAside { bytes_max: u64::MAX })); // The process ends either way.
                self.note_damage(id, true);
            }
            self.disk_failed(id, &error);
        }
        self.start(id)
    }

    /// Resets the connections to a node, as its host does when the process has ended. The process may still run.
    pub fn reset(&mut self, id: NodeId) {
        for at in self.ids().into_iter().filter(|at| *at != id) {
            self.schedule(1_000, at, Scheduled::Reset { at, peer: id });
        }
    }

    /// Delivers a message that no correct node sends, in the name of a peer.
    ///
    /// # Errors
    /// If an invariant is broken.
    pub fn forge(&mut self, from: NodeId, to: NodeId, forgery: Forgery) -> Result<(), Violation> {
        let forged = self.replica(to).and_then(|replica| super::forgery::forge(forgery, from, replica.raft()));
        forged.map_or(Ok(()), |envelope| self.handle(to, vec![Input::Message(envelope)]))
    }

    /// Restores an old entry on the disk of a node that is down, as if the write that replaced it had been lost.
    /// Returns whether the entry was ever replaced.
    pub fn age(&mut self, id: NodeId, index: Index) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.up.is_none() && node.disk.age(index))
    }

    /// Sets whether a node is low on disk space.
    pub fn set_low_disk(&mut self, id: NodeId, is_low: bool) {
        if let Some(node) = self.nodes.get_mut(&id) {
            node.low_disk = is_low.then_some(DiskSpace { free_bytes: 100 * MB, limit_bytes: 200 * MB });
        }
    }

    /// Stalls a disk: it accepts writes and completes none.
    pub fn hold_disk(&mut self, id: NodeId) {
        if let Some(node) = self.nodes.get_mut(&id) {
            node.disk_held = true;
        }
    }

    /// Lets each write of a node's log take so many microseconds.
    pub fn slow_disk(&mut self, id: NodeId, write_us: u64) {
        if let Some(node) = self.nodes.get_mut(&id) {
            node.disk_us = Some(write_us);
        }
    }

    /// Ends the stall of a disk, or its slowness.
    pub fn release_disk(&mut self, id: NodeId) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        (node.disk_held, node.disk_hangs, node.disk_us) = (false, false, None);
        self.release_tasks(id);
    }

    /// Lets a disk complete no task, also none on the state database or a snapshot.
    pub fn hang_disk(&mut self, id: NodeId) {
        if let Some(node) = self.nodes.get_mut(&id) {
            node.disk_hangs = true;
        }
    }

    /// Lets a node's election timeout expire now.
    ///
    /// # Errors
    /// If an invariant is broken.
    pub fn time_out(&mut self, id: NodeId) -> Result<(), Violation> {
        let left = self.replica(id).and_then(|r| r.raft().election_clock()).map_or(0, |(left, _)| left);
        for _ in 0..left {
            self.handle(id, vec![Input::Tick])?;
        }
        Ok(())
    }
}
