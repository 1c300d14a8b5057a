//! Performs the disk tasks that the schedulers issue. Each task takes some virtual time, and only affects the disk when
//! that time is up. A disk error crashes the node.

use std::collections::BTreeMap;

use raftdeck_raft::NodeId;
use raftdeck_replica::storage::{
    MARK_SYNCED_AFTER_MS, STATE, StorageError,
    tasks::{Done, FileDone, FileTask, LogTask, StateTask, Task},
};
use raftdeck_types::Uptime;
use rand::RngExt as _;

use super::{Cluster, Scheduled, event::ClusterEvent};
use crate::violation::Violation;

/// The kind of a task. A node has at most one task in flight per lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    Log,
    State,
    File,
}

impl Cluster {
    /// Starts a task. If the task takes no time, returns its lane for the caller to complete it.
    pub(super) fn begin_task(&mut self, id: NodeId, task: Task) -> Option<Lane> {
        let node = self.nodes.get_mut(&id)?;
        let up = node.up.as_mut()?;
        let mut usual_us = || self.rng.random_range(self.options.disk_us.clone());
        let (lane, time_us) = match task {
            Task::Log(_) => (Lane::Log, node.disk_us.unwrap_or_else(usual_us)),
            Task::State(_) if self.options.is_state_instant => (Lane::State, 0),
            Task::State(_) => (Lane::State, node.disk_us.unwrap_or_else(usual_us)),
            Task::File(_) => (Lane::File, usual_us()),
        };
        up.tasks.insert(lane, task);
        if time_us == 0 || up.is_recovering {
            return Some(lane);
        }
        self.schedule(time_us, id, Scheduled::TaskEnds(id, lane));
        None
    }

    /// Completes the task in a lane, unless a fault blocks it. The scheduler handles the result on its next run.
    pub(super) fn end_task(&mut self, id: NodeId, lane: Lane) -> Result<(), Violation> {
        let node = self.nodes.get_mut(&id).expect("the node exists");
        let Some(up) = node.up.as_mut() else { return Ok(()) };
        // State tasks also wait for a paused process, which could not replace its state database.
        if node.disk_hangs || (node.disk_held && lane == Lane::Log) || (up.paused.is_some() && lane == Lane::State) {
            up.stuck.push(lane);
            return Ok(());
        }
        // Sometimes crash in the middle of a write that truncates the log.
        if lane == Lane::Log
            && node.disk.truncates(up.writes_in_flight())
            && self.rng.random_bool(self.options.crash_truncating)
        {
            self.crash(id);
            return Ok(());
        }
        let task = up.tasks.remove(&lane).expect("the lane has a task");
        if lane == Lane::Log {
            up.mark_due_us.get_or_insert(self.now_us + 1_000 * MARK_SYNCED_AFTER_MS.0);
        }
        match &task {
            Task::Log(LogTask::Append(writes)) => {
                node.work.entries += writes.iter().map(|write| write.entries.len() as u64).sum::<u64>();
            }
            Task::Log(LogTask::Delete) => self.check_deletion(id)?,
            Task::State(StateTask::MoveAside { .. }) => self.note_damage(id, true),
            Task::State(StateTask::Clear) => self.check_dropped_state(id)?,
            Task::Log(LogTask::Read(_) | LogTask::MoveEntries) | Task::State(_) | Task::File(_) => {}
        }
        match self.perform(id, task) {
            Ok(done) => {
                self.check_segments(id, &done)?;
                let now_us = self.now_us;
                let up = self.up_mut(id).expect("the node is up");
                up.scheduler.finished(Uptime(up.ms_at(now_us)), done);
            }
            Err(error) => self.disk_failed(id, &error),
        }
        Ok(())
    }

    fn check_segments(&mut self, id: NodeId, done: &Done) -> Result<(), Violation> {
        let node = self.nodes.get_mut(&id).expect("the node exists");
        let scheduler = &node.up.as_ref().expect("the node is up").scheduler;
        let is_replaced = scheduler.is_replacing() || scheduler.health().is_held_up;
        let is_settled = !is_replaced && scheduler.replica().condition().has_state();
        node.disk.check_segments(done, is_settled)
    }

    /// Checks the segments of all nodes, which must have been at rest for a while.
    pub(crate) fn check_settled_segments(&self) -> Result<(), Violation> {
        self.nodes.values().try_for_each(|node| node.disk.check_settled_segments())
    }

    /// Adds the situations with segments that the nodes have reached to `reached`.
    pub(crate) fn count_segment_situations(&self, reached: &mut BTreeMap<&'static str, u64>) {
        for (situation, times) in self.nodes.values().flat_map(|node| node.disk.reached()) {
            *reached.entry(situation).or_default() += times;
        }
    }

    /// Performs a task on the node's disk, and simulates corrupt snapshots.
    fn perform(&mut self, id: NodeId, task: Task) -> Result<Done, StorageError> {
        let node = self.nodes.get_mut(&id).expect("the node exists");
        // To make a snapshot byte read back wrong, flip a bit before the read and flip it back afterwards.
        let is_chunk_read = matches!(task, Task::File(FileTask::ReadChunk { .. }));
        let misread = if is_chunk_read { node.misread_byte } else { None };
        if let Some(byte) = misread {
            node.disk.drive().flip(STATE, byte, 0);
        }
        let done = node.disk.perform(self.group, task);
        if let Some(byte) = misread {
            node.disk.drive().flip(STATE, byte, 0);
        }

        match &done {
            Ok(Done::File(FileDone::Sealed(sealed))) if self.options.corrupt_snapshots > 0.0 => {
                let is_misread = self.rng.random_bool(self.options.corrupt_snapshots);
                node.misread_byte = is_misread.then(|| self.rng.random_range(0..sealed.bytes) as usize);
            }
            Ok(Done::File(FileDone::ChunkRead { chunk: None, .. })) => self.snapshots_lost += 1,
            _ => {}
        }
        done
    }

    pub(crate) fn largest_state_write(&self, id: NodeId) -> usize {
        self.nodes[&id].disk.largest_state_write
    }

    /// Reschedules the tasks that were blocked by a fault.
    pub(super) fn release_tasks(&mut self, id: NodeId) {
        for lane in self.up_mut(id).map(|up| std::mem::take(&mut up.stuck)).unwrap_or_default() {
            self.schedule(0, id, Scheduled::TaskEnds(id, lane));
        }
    }

    /// Syncs the mark, the file that records how far the log has been written. Crashes the node if that fails.
    pub(crate) fn sync_mark(&mut self, id: NodeId) {
        if let Some(Err(error)) = self.nodes.get_mut(&id).map(|node| node.disk.sync_mark()) {
            self.disk_failed(id, &error);
        }
    }

    /// Crashes a node after a disk error, because the state of the disk is now unknown.
    pub(super) fn disk_failed(&mut self, id: NodeId, error: &StorageError) {
        self.record_event(ClusterEvent::DiskFailed(id, error.to_string()));
        self.crash(id);
    }
}
