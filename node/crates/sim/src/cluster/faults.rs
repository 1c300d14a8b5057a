//! Injects faults into the network, clocks, processes and disks. A fault lasts until the caller ends it.
//!
//! Disks are only damaged when the group can recover from it ([`Cluster::may_damage`]). More damage would destroy
//! acknowledged data for good, and the resulting failure would not point to a bug.

use std::collections::BTreeSet;

use raftdeck_jobs::JobId;
use raftdeck_raft::{Envelope, Index, Membership, NodeId};
use raftdeck_replica::{
    group::Input,
    storage::tasks::{StateTask, Task},
};
use raftdeck_scenario::messages::{Arrival, Forgery, Traffic};
use raftdeck_shared::{
    faults::LateVoters,
    wire::{DiskSpace, MB},
};
use raftdeck_state_machine::LogFormat;
use rand::RngExt as _;
use tokio_rusqlite::rusqlite::Connection;

use super::{Clock, Cluster, Node, Scheduled, network::NetworkConditions};
use crate::{disk::vfs::Drive, violation::Violation};

impl Cluster {
    /// Cuts a link in one direction, for one kind of message.
    pub fn cut_one_way(&mut self, from: NodeId, to: NodeId, traffic: Traffic) {
        self.network.cut(from, to, traffic);
    }

    pub fn stop_truncation_crashes(&mut self) {
        self.options.crash_truncating = 0.0;
    }

    /// Cuts the link between two nodes.
    pub fn cut(&mut self, one: NodeId, other: NodeId) {
        self.network.cut(one, other, Traffic::All);
        self.network.cut(other, one, Traffic::All);
    }

    /// Restores all cut links.
    pub fn heal(&mut self) {
        self.network.heal();
    }

    /// Undoes a cut of all traffic from one node to another.
    pub(crate) fn heal_one_way(&mut self, from: NodeId, to: NodeId) {
        self.network.heal_one_way(from, to);
    }

    /// Overrides the network conditions for one direction of a link. `None` removes the override.
    pub(crate) fn set_link(&mut self, from: NodeId, to: NodeId, conditions: Option<super::network::NetworkConditions>) {
        match conditions {
            Some(conditions) => self.network.links.insert((from, to), conditions),
            None => self.network.links.remove(&(from, to)),
        };
    }

    /// Whether a node is running and can exchange messages with a majority of the voters.
    pub(crate) fn reaches_majority(&self, node: NodeId) -> bool {
        let runs =
            |id: NodeId| self.nodes.get(&id).and_then(|node| node.up.as_ref()).is_some_and(|up| up.paused.is_none());
        let is_cut = |from, to| self.network.is_cut(from, to, Traffic::All);
        if !runs(node) {
            return false;
        }
        let Some(replica) = self.replica(node) else { return false };
        let voters = &replica.raft().membership().voters;
        let reached = voters.iter().filter(|voter| runs(**voter) && !is_cut(node, **voter) && !is_cut(**voter, node));
        2 * reached.count() > voters.len()
    }

    /// Restores the links between these nodes.
    pub fn heal_among(&mut self, nodes: &BTreeSet<NodeId>) {
        self.network.heal_among(nodes);
    }

    /// Holds back one kind of message from one node to another. The messages stay in flight even if the nodes crash.
    pub fn clog(&mut self, from: NodeId, to: NodeId, traffic: Traffic) {
        self.network.clog(from, to, traffic);
    }

    /// Unclogs a link, and delivers the held messages as `arrival` specifies. Returns them in the order they were sent.
    pub fn unclog(&mut self, from: NodeId, to: NodeId, arrival: Arrival) -> Vec<Envelope> {
        let queued = self.network.unclog(from, to);
        let arriving: Vec<&Envelope> = match arrival {
            Arrival::Once => queued.iter().collect(),
            Arrival::Twice => queued.iter().chain(&queued).collect(),
            Arrival::Backwards => queued.iter().rev().collect(),
            Arrival::Never => Vec::new(),
        };
        for envelope in arriving {
            let delay_us = self.rng.random_range(self.network.conditions.delay_us.clone());
            self.schedule(delay_us, to, Scheduled::Arrive(Box::new(envelope.clone())));
        }
        queued
    }

    #[must_use]
    pub fn conditions(&self) -> &NetworkConditions {
        &self.network.conditions
    }

    pub fn set_conditions(&mut self, conditions: NetworkConditions) {
        self.network.conditions = conditions;
    }

    /// Sets a node's clock: the length of its ticks in percent, and how far its wall clock is ahead.
    pub fn set_clock(&mut self, id: NodeId, tick_percent: u64, ahead_ms: i64) {
        if let Some(node) = self.nodes.get_mut(&id) {
            node.clock = Clock { tick_percent: tick_percent.max(1), ahead_ms };
        }
    }

    /// Makes a node announce that it reads log entries up to this format, as another release would.
    pub fn set_format(&mut self, id: NodeId, format: u32) {
        self.formats.insert(id, format);
        self.exchange_formats(id);
    }

    /// Simulates the handshake between a node and its peers, in which both sides announce the log format they read.
    pub(super) fn exchange_formats(&mut self, id: NodeId) {
        let state_bytes = self.budget().state_bytes;
        for (from, to) in self.ids().into_iter().filter(|peer| *peer != id).flat_map(|peer| [(id, peer), (peer, id)]) {
            let format = self.formats.get(&from).copied().map_or(LogFormat::NEWEST, LogFormat);
            if let Some(up) = self.nodes.get_mut(&to).and_then(|node| node.up.as_mut()) {
                up.scheduler.hello(from, format, state_bytes);
            }
        }
    }

    /// Tells a node that it failed to forward a request to its leader's API port.
    pub fn fail_forward(&mut self, from: NodeId, leader: NodeId) {
        if let Some(up) = self.nodes.get_mut(&from).and_then(|node| node.up.as_mut()) {
            up.scheduler.forward_failed(leader);
        }
    }

    pub fn set_certificate_expired(&mut self, id: NodeId, is_expired: bool) {
        if let Some(node) = self.nodes.get_mut(&id) {
            node.has_expired_certificate = is_expired;
        }
    }

    /// Resets all wall clocks to virtual time, without changing their speed.
    pub fn correct_clocks(&mut self) {
        self.nodes.values_mut().for_each(|node| node.clock.ahead_ms = 0);
        self.queue.retain(|_, (_, event)| !matches!(event, Scheduled::FlashEnds { .. }));
    }

    /// Pauses a node's process. Its inputs are queued until it resumes.
    pub fn pause(&mut self, id: NodeId) {
        let now = self.now_us;
        if let Some(up) = self.nodes.get_mut(&id).and_then(|n| n.up.as_mut()).filter(|up| up.paused.is_none()) {
            up.paused = Some(Vec::new());
            up.paused_at = now;
        }
    }

    /// Resumes a paused node, which then handles its queued inputs.
    pub fn resume(&mut self, id: NodeId) -> Result<(), Violation> {
        let now = self.now_us;
        let Some(up) = self.nodes.get_mut(&id).and_then(|n| n.up.as_mut()) else { return Ok(()) };
        let Some(queued) = up.paused.take() else { return Ok(()) };
        let shortest_us = 1000 * self.options.timing.election_min_ms;
        // If the pause lasted at least an election timeout, first tell the node that it has been asleep.
        let slept = (now - up.paused_at >= shortest_us).then_some(Input::Slept);
        self.release_tasks(id);
        self.handle(id, slept.into_iter().chain(queued).collect())
    }

    /// Whether the group could recover from damage to this node's disk. That requires all of the following:
    /// - every node is up and knows the data directories of all voters, of which there are at least three;
    /// - no membership change is in progress, since the next leader might need the damaged node to finish it;
    /// - the previously damaged node has caught up, since this disk might otherwise hold the last copy of an entry;
    /// - no other disk was ever corrupted, since corruption can go unnoticed for a long time.
    #[must_use]
    pub fn may_damage(&self, id: NodeId) -> bool {
        let Some(leader) = self.leader().and_then(|leader| self.replica(leader)) else { return false };
        let membership = leader.raft().membership();
        let is_settled = !membership.is_joint() && leader.raft().log().membership_index() <= leader.raft().commit();
        let is_healthy = |(id, node): (&NodeId, &Node)| {
            let Some(replica) = node.up.as_ref().map(|up| up.scheduler.replica()) else { return false };
            let raft = replica.raft();
            let is_bound = |m: &Membership| m.voters.iter().all(|n| m.storages.contains_key(n));
            let is_member = !membership.contains(*id) || membership.admits(*id, raft.storage());
            raft.is_intact() && is_member && is_bound(raft.membership())
        };
        let caught_up = |id: &NodeId| self.replica(*id).is_some_and(|r| r.raft().commit() >= self.damaged_at);
        self.nodes.iter().all(is_healthy)
            && membership.voters.len() >= 3
            && is_settled
            && self.damaged.iter().all(caught_up)
            && self.corrupt.is_none_or(|corrupt| corrupt == id)
            && self.nodes.contains_key(&id)
    }

    /// Crashes a node and returns its drive for the caller to damage.
    ///
    /// The mark is a file that records how far the log has been written. We sync it first, because a node cannot detect
    /// that both its log and its mark have lost the last few milliseconds. That limitation is documented in
    /// `node/crates/replica/src/storage/log/mark.rs`.
    pub fn damage(&mut self, id: NodeId, by_corruption: bool) -> Option<&Drive> {
        self.sync_mark(id);
        self.crash(id);
        self.note_damage(id, by_corruption);
        self.drive(id)
    }

    /// Crashes a node, and corrupts the checksum of the last log entry that was applied to its state database.
    pub(crate) fn crash_with_corrupt_old_entry(&mut self, id: NodeId) {
        if let Some(scheduler) = self.scheduler(id) {
            self.nodes[&id].disk.corrupt_entry(scheduler.persisted());
        }
        self.sync_mark(id);
        self.crash(id);
    }

    /// Crashes a node, and makes its table of finished jobs unreadable.
    pub fn break_finished_jobs(&mut self, id: NodeId) {
        self.damage(id, true).into_iter().for_each(crate::disk::corruption::break_finished_jobs);
    }

    /// Flips a bit in a stored job. Returns false if the node is down or has not stored the job.
    pub fn flip_job(&self, id: NodeId, job: JobId) -> bool {
        self.nodes[&id].disk.flip_job(job)
    }

    /// Lets `corrupt` damage the state database of a running node. Returns `None` if the node is down.
    pub(crate) fn corrupt_state<T>(&self, id: NodeId, corrupt: impl FnOnce(&Drive, &Connection) -> T) -> Option<T> {
        self.nodes[&id].disk.corrupt_state(corrupt)
    }

    /// Crashes a node, and replaces its data directory with an old copy.
    pub(crate) fn restore_old_copy(&mut self, id: NodeId) {
        if self.damage(id, false).is_some() {
            self.nodes[&id].disk.restore_old_copy();
        }
    }

    /// Records that a node's disk is damaged. The node counts as recovered once it reaches the current commit index.
    pub(super) fn note_damage(&mut self, id: NodeId, by_corruption: bool) {
        self.damaged = Some(id);
        self.checks.note_damage(id);
        if by_corruption && self.corrupt.is_none() {
            self.corrupt = Some(id);
        }
        self.damaged_at = self.committed();
        if let Some(node) = self.nodes.get_mut(&id) {
            node.disk.note_damage(by_corruption);
        }
    }

    /// Makes the node with the corrupt disk check its whole state database. If it finds corruption, it restarts without
    /// the corrupt data.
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

    /// Resets the connections to a node, as its host would after the process exits. The process may in fact keep
    /// running.
    pub fn reset(&mut self, id: NodeId) {
        for at in self.ids().into_iter().filter(|at| *at != id) {
            self.schedule(1_000, at, Scheduled::Reset { at, peer: id });
        }
    }

    /// Halts a replica as a second copy of its group, by a message from `peer` that seems to be of an older log.
    pub fn halt(&mut self, id: NodeId, peer: NodeId) -> Result<(), Violation> {
        let forged = self.replica(id).and_then(|replica| super::forgery::forge(Forgery::Term, peer, replica.raft()));
        let Some(mut envelope) = forged else { return Ok(()) };
        envelope.origin.id = 1;
        self.handle(id, vec![Input::Message(envelope)])
    }

    /// Delivers an invalid message that appears to come from a peer.
    pub fn forge(&mut self, from: NodeId, to: NodeId, forgery: Forgery) -> Result<(), Violation> {
        let forged = self.replica(to).and_then(|replica| super::forgery::forge(forgery, from, replica.raft()));
        forged.map_or(Ok(()), |envelope| self.handle(to, vec![Input::Message(envelope)]))
    }

    /// Restores an old entry on the disk of a node that is down, as if the write that replaced it had been lost.
    /// Returns whether the entry was ever replaced.
    pub fn restore_replaced_entry(&mut self, id: NodeId, index: Index) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.up.is_none() && node.disk.restore_replaced_entry(index))
    }

    /// Sets whether a node is low on disk space.
    pub fn set_low_disk(&mut self, id: NodeId, is_low: bool) {
        if let Some(node) = self.nodes.get_mut(&id) {
            node.low_disk = is_low.then_some(DiskSpace { free_bytes: 100 * MB, limit_bytes: 200 * MB });
        }
    }

    /// Stalls a disk, so that it accepts log writes but never completes them.
    pub fn hold_disk(&mut self, id: NodeId) {
        if let Some(node) = self.nodes.get_mut(&id) {
            node.disk_held = true;
        }
    }

    /// Makes each write to a node's log take `write_us` microseconds.
    pub fn slow_disk(&mut self, id: NodeId, write_us: u64) {
        if let Some(node) = self.nodes.get_mut(&id) {
            node.disk_us = Some(write_us);
        }
    }

    /// Returns a stalled, hanging or slow disk to normal.
    pub fn release_disk(&mut self, id: NodeId) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        node.disk_held = false;
        node.disk_hangs = false;
        node.disk_us = None;
        self.release_tasks(id);
    }

    /// Hangs a disk. Unlike a stall, this also blocks tasks on the state database and on snapshots.
    pub fn hang_disk(&mut self, id: NodeId) {
        if let Some(node) = self.nodes.get_mut(&id) {
            node.disk_hangs = true;
        }
    }

    /// Makes these nodes begin an election now, without a pre-vote.
    pub fn campaign(&mut self, candidates: &[NodeId]) -> Result<(), Violation> {
        let running = Vec::from_iter(self.ids().into_iter().filter(|id| self.is_up(*id)));
        for candidate in candidates {
            self.handle(*candidate, vec![Input::Campaign(LateVoters::of(*candidate, candidates, &running))])?;
        }
        Ok(())
    }

    /// Makes a node's election timeout expire now.
    pub fn time_out(&mut self, id: NodeId) -> Result<(), Violation> {
        let left = self.replica(id).and_then(|r| r.raft().election_clock()).map_or(0, |(left, _)| left);
        for _ in 0..left {
            self.handle(id, vec![Input::Tick])?;
        }
        Ok(())
    }
}
