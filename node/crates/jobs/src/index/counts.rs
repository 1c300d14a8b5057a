//! Job counts by queue and state. Finished jobs remain in the counts.
//!
//! A queue exists from its first job on. Some queue names are only used once (an order id, for example), so we forget a
//! queue without live jobs after a while, or when there are too many idle queues. The counts of all forgotten queues
//! are merged into one row.

use std::collections::BTreeMap;

use raftdeck_state_machine::{Footprint as _, Set, Table, Tracked, footprint};
use raftdeck_types::{JobState, LogTime, Name};
use serde::{Deserialize, Deserializer, Serialize};

use crate::{job::Job, limits::Bounds};

/// The key of the row that sums up all forgotten queues. No real queue can have this name.
const FORGOTTEN: &str = "";

/// Maximum number of queues to forget when a job finishes. It is more than one so that the table can shrink.
const FORGET_PER_JOB_MAX: usize = 2;

/// The number of a queue's jobs in each state. The counts of finished states are cumulative.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct QueueCounts([u64; JobState::ALL.len()]);

impl QueueCounts {
    pub fn get(&self, state: JobState) -> u64 {
        self.0[state as usize]
    }

    /// Returns the number of jobs that the queue has ever had.
    pub fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    pub fn live(&self) -> u64 {
        self.total() - self.finished()
    }

    /// Returns the number of jobs that count against the queue's limit of waiting jobs.
    pub fn waiting(&self) -> u64 {
        self.live() - self.get(JobState::Running)
    }

    pub fn finished(&self) -> u64 {
        JobState::ALL.into_iter().filter(|state| state.is_final()).map(|state| self.get(state)).sum()
    }

    pub(crate) fn get_mut(&mut self, state: JobState) -> &mut u64 {
        &mut self.0[state as usize]
    }
}

/// Counts written by an earlier release may lack the newest states, which come last. These default to 0.
impl<'de> Deserialize<'de> for QueueCounts {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Count(#[serde(deserialize_with = "raftdeck_state_machine::default_if_absent")] u64);

        let counts = <[Count; JobState::ALL.len()]>::deserialize(deserializer)?;
        Ok(QueueCounts(counts.map(|count| count.0)))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct QueueTable;

impl Table for QueueTable {
    const NAME: &'static str = "queues";
    type Key = Name;
    type Value = QueueCounts;

    /// The counts are derived from the jobs, which are already in the state hash.
    fn digest(_: &Name, _: &QueueCounts) -> u64 {
        0
    }
}

/// The log time at which each idle queue finished its last live job.
#[derive(Clone, Debug)]
pub(crate) struct IdleTable;

impl Table for IdleTable {
    const NAME: &'static str = "idle_queues";
    type Key = Name;
    type Value = LogTime;

    /// Like the counts, these times are not part of the state hash.
    fn digest(_: &Name, _: &LogTime) -> u64 {
        0
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) queues: Tracked<QueueTable>,
    pub(crate) idle: Tracked<IdleTable>,
    /// The idle queues, longest idle first.
    idle_by_age: Set<(LogTime, Name)>,
    /// The sum over all queues, including forgotten ones.
    pub(crate) total: QueueCounts,
}

footprint!(Counts { queues, idle, idle_by_age }, fixed { total });

impl Counts {
    /// Estimates the memory used by idle queues.
    pub(crate) fn idle_bytes(&self) -> u64 {
        // We only know the size of the whole counts table, so attribute it in proportion to the number of idle queues.
        let rows = self.queues.heap_bytes() * self.idle.len() as u64 / self.known().max(self.idle.len()).max(1) as u64;
        rows + self.idle.heap_bytes() + self.idle_by_age.heap_bytes()
    }

    pub(crate) fn add(&mut self, job: &Job) {
        *self.counts_mut(&job.queue).get_mut(job.state) += 1;
        *self.total.get_mut(job.state) += 1;
    }

    pub(crate) fn remove(&mut self, job: &Job) {
        *self.counts_mut(&job.queue).get_mut(job.state) -= 1;
        *self.total.get_mut(job.state) -= 1;
    }

    /// Uncounts a finished job that is being requeued. If its queue was forgotten, the count is in the `FORGOTTEN` row.
    pub(crate) fn requeued(&mut self, job: &Job) {
        let is_counted = self.queues.get(&job.queue).is_some_and(|counts| counts.get(job.state) > 0);
        let count = self.counts_mut(if is_counted { &job.queue } else { FORGOTTEN }).get_mut(job.state);
        *count = count.saturating_sub(1);
        let total = self.total.get_mut(job.state);
        *total = total.saturating_sub(1);
    }

    /// Returns a queue's counts for updating, and creates its row if necessary.
    fn counts_mut(&mut self, queue: &str) -> &mut QueueCounts {
        if self.queues.get(queue).is_none() {
            self.queues.insert(queue.into(), QueueCounts::default());
        }
        self.queues.get_mut(queue).expect("inserted above")
    }

    /// Marks a queue as no longer idle, because it is getting a job.
    pub(crate) fn wake(&mut self, queue: &Name) {
        if let Some(since_ms) = self.idle.remove(queue) {
            self.idle_by_age.remove(&(since_ms, queue.clone()));
        }
    }

    /// Marks the queue as idle if its last live job has finished, and forgets idle queues that are too old or too many.
    pub(crate) fn job_finished(&mut self, queue: &Name, now: LogTime, bounds: &Bounds) {
        if self.queues.get(queue).is_some_and(|counts| counts.live() == 0) {
            self.set_idle(queue, now);
        }
        for _ in 0..FORGET_PER_JOB_MAX {
            let Some((since_ms, _)) = self.idle_by_age.first() else { return };
            let is_kept = *since_ms + bounds.idle_queue_ttl_ms > now;
            if is_kept && self.idle.len() <= bounds.idle_queues_max {
                return;
            }
            self.forget_longest_idle();
        }
    }

    fn set_idle(&mut self, queue: &Name, now: LogTime) {
        self.idle.insert(queue.clone(), now);
        self.idle_by_age.insert((now, queue.clone()));
    }

    /// Removes the queue that has been idle longest, and adds its counts to the `FORGOTTEN` row.
    fn forget_longest_idle(&mut self) {
        let Some((_, queue)) = self.idle_by_age.pop_first() else { return };
        self.idle.remove(&queue);
        let Some(counts) = self.queues.remove(&queue) else { return };
        let sum = self.counts_mut(FORGOTTEN);
        for state in JobState::ALL {
            *sum.get_mut(state) += counts.get(state);
        }
    }

    /// Returns the queues after the given name, in name order.
    pub(crate) fn after(&self, name: &str) -> impl Iterator<Item = (&str, &QueueCounts)> {
        self.queues.after(name).map(|(queue, counts)| (queue.as_str(), counts))
    }

    /// Returns the number of queues that we remember, not counting the `FORGOTTEN` row.
    pub(crate) fn known(&self) -> usize {
        self.queues.len() - usize::from(self.queues.get(FORGOTTEN).is_some())
    }

    /// Replaces the live counts with those that a salvage found in a damaged database, and returns the number of
    /// missing jobs. Call this before [`Counts::restore`].
    pub(crate) fn set_live(&mut self, found: &BTreeMap<Name, QueueCounts>) -> u64 {
        let counted: u64 = self.queues.iter().map(|(_, counts)| counts.live()).sum();
        let queues = Vec::from_iter(self.queues.iter().map(|(queue, _)| queue).chain(found.keys()).cloned());
        for queue in queues {
            let live = found.get(&queue).copied().unwrap_or_default();
            let counts = self.counts_mut(&queue);
            for state in JobState::ALL.into_iter().filter(|state| !state.is_final()) {
                *counts.get_mut(state) = live.get(state);
            }
            if live.live() > 0 {
                self.idle.remove(&queue);
            }
        }
        counted.saturating_sub(found.values().map(QueueCounts::live).sum())
    }

    /// Adjusts the finished counts so that they add up to `finished`. Jobs that no queue accounts for count as
    /// completed. Call this before [`Counts::restore`].
    pub(crate) fn set_finished(&mut self, finished: u64) {
        let mut remaining = finished;
        for queue in Vec::from_iter(self.queues.iter().map(|(queue, _)| queue.clone())) {
            let counts = self.counts_mut(&queue);
            for state in JobState::ALL.into_iter().filter(|state| state.is_final()) {
                *counts.get_mut(state) = counts.get(state).min(remaining);
                remaining -= counts.get(state);
            }
        }
        if remaining > 0 {
            *self.counts_mut(FORGOTTEN).get_mut(JobState::Completed) += remaining;
        }
    }

    /// Rebuilds derived state after loading. Older releases stored no idle times, so their queues are idle as of now.
    pub(crate) fn restore(&mut self, now: LogTime) {
        for (_, counts) in self.queues.iter() {
            for state in JobState::ALL {
                *self.total.get_mut(state) += counts.get(state);
            }
        }
        self.idle_by_age = self.idle.iter().map(|(queue, since_ms)| (*since_ms, queue.clone())).collect();
        let is_new = |(queue, counts): &(&Name, &QueueCounts)| counts.live() == 0 && self.idle.get(*queue).is_none();
        let idle: Vec<Name> = self.queues.after(FORGOTTEN).filter(is_new).map(|(queue, _)| queue.clone()).collect();
        idle.iter().for_each(|queue| self.set_idle(queue, now));
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_types::Millis;

    use super::*;
    use crate::tests::*;

    /// Submits a job to a queue and completes it.
    fn complete(log: &mut TestLog, queue: &str) {
        let lease = log.running(in_queue(queue));
        log.ack(lease, "").unwrap();
    }

    fn names(log: &TestLog) -> Vec<&str> {
        log.jobs().queues().map(|(queue, _)| queue).collect()
    }

    #[test]
    fn an_idle_queue_is_forgotten_but_its_jobs_stay_in_the_total() {
        let mut log = TestLog::new();
        log.submit(NewJob { handler: "other".into(), ..in_queue("busy") });
        complete(&mut log, "old");
        complete(log.wait(5), "used-again");
        log.wait((IDLE_QUEUE_TTL_MS - Millis(6)).0);
        complete(&mut log, "used-again");
        assert_eq!(names(&log), ["busy", "old", "used-again"]);
        complete(log.wait(1), "new");
        assert_eq!(names(&log), ["busy", "new", "used-again"]);
        assert_eq!(log.jobs().queue_count(), 3);
        let total = log.jobs().total_counts();
        assert_eq!((total.get(JobState::Available), total.get(JobState::Completed)), (1, 4));
        complete(&mut log, "old");
        assert_eq!(log.jobs().queue_counts("old").total(), 1, "its counts start again");
    }

    #[test]
    fn the_number_of_idle_queues_is_limited() {
        let mut log = TestLog::with_bounds(|bounds| bounds.idle_queues_max = 2);
        for order in 0..9 {
            complete(&mut log, &format!("order-{order}"));
        }
        assert_eq!(names(&log), ["order-7", "order-8"]);
        let mut tables = tables::Tables::default();
        tables.write(&log.machine.take_changes());
        let restored = tables.restore().unwrap();
        assert!(restored.service().queues().eq(log.jobs().queues()));
        assert_eq!(restored.service().total_counts(), log.jobs().total_counts());
        assert!(restored.service().counts.idle_by_age.iter().eq(log.jobs().counts.idle_by_age.iter()));
    }
}
