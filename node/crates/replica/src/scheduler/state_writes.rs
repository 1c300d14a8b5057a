//! Decides when to write the state database: at an interval, sooner under load, and continuously while it is behind.
//!
//! Each write stores some jobs that are still in flight, and the next write has to store them again as finished. This
//! *churn* adds to the cost of every write, so we write less often when churn is high.

use std::sync::Arc;

use raftdeck_raft::Index;
use raftdeck_types::{Millis, Uptime};

use super::{
    Pacing,
    context::Context,
    retention::{REPEAT_AFTER_MS, finished_bytes_max},
};
use crate::{
    group::{Changes, Input},
    storage::tasks::StateTask,
};

/// The pause between two steps of a large deletion, which lets client reads use the database.
const DELETION_PAUSE_MS: Millis = Millis(30);

/// Changes of this size are written at the next tick, because a larger flush would delay commits on the same disk.
const EARLY_WRITE_BYTES: usize = 256 << 10;

/// Each job of churn raises that threshold by about the changes of three small jobs, up to the maximum.
const CHURN_JOB_BYTES: usize = 2 << 10;
const EARLY_WRITE_BYTES_MAX: usize = 2 << 20;

/// With at least this many jobs of churn, the write interval is multiplied by the factor below.
const CHURN_JOBS_MIN: usize = 16;
const CHURN_INTERVAL_FACTOR: u64 = 4;

/// The timing of state database writes.
#[derive(Debug, Default)]
pub(super) struct StateWrites {
    /// When the last write began.
    last_write_ms: Uptime,
    /// The [`churn_jobs`] of the last write.
    churn_jobs: usize,
    /// When to continue a deletion that has not fitted into the last write.
    continue_at_ms: Option<Uptime>,
    /// A backup waits until this entry is written.
    awaited: Index,
    /// Whether a write has been due since startup. The first write resumes deletions left over from the last process.
    has_written: bool,
    /// Whether the disk was low at the last write.
    was_disk_low: bool,
    /// True if the most recent state database task was a write.
    was_last_task: bool,
    pub(super) has_stuck_follower: bool,
    /// True if the last write left jobs to delete, or free pages to return to the file system.
    pub(super) is_shrinking: bool,
}

impl StateWrites {
    /// The end of the pause after the last write.
    fn due_ms(&self, cx: &Context) -> Uptime {
        if cx.persisted < self.awaited && self.awaited <= Index(cx.replica.machine().applied()) {
            return self.last_write_ms;
        }
        let factor = if self.churn_jobs >= CHURN_JOBS_MIN { CHURN_INTERVAL_FACTOR } else { 1 };
        let pause_ms = (factor * cx.settings.pacing.write_every_ms).min(Pacing::WRITE_EVERY_MS_MAX);
        (self.last_write_ms + pause_ms).min(self.continue_at_ms.unwrap_or(Uptime::MAX))
    }

    /// Whether the changes are so large that the next tick writes them, without waiting for the end of the pause.
    fn has_large_changes(&self, cx: &Context) -> bool {
        let early_bytes = (EARLY_WRITE_BYTES + self.churn_jobs * CHURN_JOB_BYTES).min(EARLY_WRITE_BYTES_MAX);
        cx.replica.next_write_bytes() >= early_bytes
    }

    /// When the next write is due; `None` if there is nothing to write or delete.
    pub(super) fn next_due_ms(&self, cx: &Context) -> Option<Uptime> {
        let has_changes = Index(cx.replica.machine().applied()) > cx.persisted;
        if !cx.condition().can_use_database() || (!has_changes && self.continue_at_ms.is_none()) {
            return None;
        }
        Some(if self.has_large_changes(cx) { cx.now } else { self.due_ms(cx) })
    }

    /// Returns the next write, if one is due and there is something to write or delete.
    pub(super) fn next_task(&mut self, cx: &mut Context, has_ticked: bool) -> Option<StateTask> {
        let due_ms = self.due_ms(cx);
        // A write is due at a tick. If the database was busy at that tick, it is due as soon as the database is free.
        let delay_ms = if has_ticked { Millis::ZERO } else { 2 * cx.settings.tick_ms };
        let is_due = cx.now >= due_ms + delay_ms;
        let is_large = has_ticked && self.has_large_changes(cx);
        if !cx.condition().can_use_database() || !(is_due || is_large || cx.replica.is_state_behind()) {
            return None;
        }
        let changes = cx.replica.take_changes(cx.persisted).map(Box::new);
        if changes.is_none() && !is_due {
            return None;
        }
        self.last_write_ms = cx.now;
        self.churn_jobs = changes.as_deref().map_or(0, |(changes, _)| churn_jobs(changes));
        // Retention uses log time, so no more jobs expire without a new entry. If the disk is low, we return all free
        // pages. We also do so for a stuck follower, which may lack room for a snapshot that includes free pages.
        let is_disk_low = cx.disk.is_low() || self.has_stuck_follower;
        let may_delete = !self.has_written || self.was_disk_low != is_disk_low || self.continue_at_ms.is_some();
        self.has_written = true;
        self.was_disk_low = is_disk_low;
        if changes.is_none() && !may_delete {
            return None;
        }
        Some(StateTask::Write {
            sources: if changes.is_some() { cx.replica.take_sources() } else { Vec::new() },
            changes,
            is_disk_low,
            deleted_bytes_max: cx.settings.compaction.deleted_bytes_max,
            rules: Arc::clone(&cx.retention_rules),
            finished_bytes_max: finished_bytes_max(cx),
            finds_expired: cx.leads_with_all_entries(),
        })
    }

    /// Handles a finished write. `has_more` means that the write left jobs to delete or pages to return.
    pub(super) fn written(
        &mut self,
        cx: &mut Context,
        changes: Option<&Changes>,
        has_more: bool,
        has_expired_jobs: bool,
    ) {
        self.is_shrinking = has_more;
        // Check again later: the entry that deletes expired jobs may be lost, and an idle group would not notice.
        let pause_ms = if has_more { DELETION_PAUSE_MS } else { REPEAT_AFTER_MS };
        self.continue_at_ms = (has_more || has_expired_jobs).then_some(cx.now + pause_ms);
        if let Some(changes) = changes {
            assert!(Index(changes.applied) > cx.persisted, "a write has moved the state database to an older index");
            cx.replica.persisted(changes);
            cx.persisted = Index(changes.applied);
            cx.inputs.push(Input::StatePersisted(cx.persisted));
        }
    }

    pub(super) fn write_through(&mut self, index: Index) {
        self.awaited = index;
    }

    /// Forces the next write even if nothing has changed, as after startup.
    pub(super) fn force_next_write(&mut self) {
        self.has_written = false;
    }

    pub(super) fn note_task(&mut self, task: &StateTask) {
        self.was_last_task = matches!(task, StateTask::Write { .. });
    }

    /// Returns whether the most recent task was a write. If so, other tasks go first.
    pub(super) fn was_last_task_a_write(&self) -> bool {
        self.was_last_task
    }
}

/// Estimates how many jobs of this write the next write will store again: the unfinished jobs, capped at the number
/// that just finished. A backlog that only grows or only shrinks has no churn.
fn churn_jobs(changes: &Changes) -> usize {
    let jobs = &changes.records.jobs;
    let finished = jobs.iter().filter(|job| job.state.is_final()).count();
    finished.min(jobs.len() - finished)
}
