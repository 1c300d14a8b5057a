//! Measures the job service's memory, which the leader uses for admission control.
//!
//! Sessions, statistics, idle queues, finished batches and schedule histories count toward the memory limit, but never
//! for more than a quarter of it.

use raftdeck_state_machine::{Footprint as _, footprint};
use raftdeck_types::{JobState, size};

use super::Jobs;
use crate::{Op, limits::JOB_BYTES};

footprint!(
    Jobs {
        live,
        finished,
        ready,
        due,
        counts,
        keys,
        paused,
        recents,
        schedules,
        begun,
        setbacks,
        withdrawals,
        statistics,
        uniques,
        blocked,
        results,
        failed_inputs,
        lines,
        limited,
        batches,
        turns,
        workers,
        outbox,
        locks,
        rotations,
        rewinds,
        imports,
        tasks,
        ledger,
        changed,
        deleted,
        expiries,
    },
    fixed { bounds, next_id, finish_seq, skipped, format, token_offset, changed_bytes, finished_digest, backpressure }
);

impl Jobs {
    /// Returns all memory except [`Jobs::bounded_bytes`]. A new table is counted here unless it is listed there.
    pub fn live_bytes(&self) -> u64 {
        self.heap_bytes() - self.bounded_bytes()
    }

    /// Returns the memory of bounded tables about past activity, and of data that is only waiting to be written.
    pub fn bounded_bytes(&self) -> u64 {
        let unwritten = self.finished.heap_bytes() + self.changed.heap_bytes() + self.withdrawals.heap_bytes();
        unwritten
            + self.failed_inputs.heap_bytes()
            + self.blocked.cancelled.heap_bytes()
            + self.recents.heap_bytes()
            + self.statistics.heap_bytes()
            + self.counts.idle_bytes()
            + self.batches.finished_bytes()
            + self.schedules.fires.heap_bytes()
            + self.workers.handlers.heap_bytes()
            + self.lines.spare.heap_bytes()
            + self.locks.heap_bytes()
            + self.rotations.heap_bytes()
            + self.rewinds.heap_bytes()
    }

    /// For a claim or a growing registration, estimates the memory that running jobs or registrations already use.
    pub fn held_by_workers(&self, op: &Op) -> Option<u64> {
        match op {
            Op::Claim(_) => Some(self.counts.total.get(JobState::Running) * JOB_BYTES),
            Op::Register(register) if register.grows(self) => {
                Some(self.workers.table.heap_bytes() + self.tasks.heap_bytes())
            }
            _ => None,
        }
    }

    /// Describes the user who holds the most memory, or the largest table if no user holds at least 5 %.
    pub fn largest_holder(&self) -> Option<String> {
        let in_use = self.ledger.users().map(|user| (user, self.usage(user).without_reserved()));
        let largest = in_use.max_by_key(|(_, usage)| usage.bytes());
        if let Some((user, usage)) = largest.filter(|(_, usage)| usage.bytes() >= self.live_bytes() / 20) {
            return Some(usage.describe(user));
        }
        let parts = [
            (
                "unfinished jobs and their queues",
                self.live.heap_bytes() + self.ready.heap_bytes() + self.due.heap_bytes() + self.counts.heap_bytes(),
            ),
            ("idempotency keys", self.keys.heap_bytes()),
            ("unique keys", self.uniques.heap_bytes()),
            ("ordering keys", self.lines.heap_bytes() + self.limited.heap_bytes()),
            ("conditions of blocked jobs", self.blocked.heap_bytes()),
            ("results of parents", self.results.heap_bytes()),
            ("schedules", self.schedules.heap_bytes()),
            ("workers and their tasks", self.workers.heap_bytes() + self.tasks.heap_bytes()),
        ];
        let (what, bytes) = parts.into_iter().max_by_key(|(_, bytes)| *bytes)?;
        Some(format!("{what} hold {}", size::format(bytes)))
    }
}
