//! Repairs a state that has lost rows, by making its tables match the remaining jobs. This happens outside the log.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_types::{JobId, JobState, Name};

use crate::{
    index::counts::QueueCounts,
    job::{Job, options::Condition},
    persist::Meta,
    state::{Jobs, withdrawn::FinishedCounters},
};

/// The pause note for a schedule whose state row was lost.
const LOST_STATE: &str = "its state was corrupt; check its last job, and resume it";

/// Counts of the remaining unfinished jobs, by queue and by batch.
#[derive(Clone, Debug, Default)]
pub struct Census {
    queues: BTreeMap<Name, QueueCounts>,
    batches: BTreeMap<Name, u64>,
}

impl FromIterator<Job> for Census {
    fn from_iter<I: IntoIterator<Item = Job>>(jobs: I) -> Census {
        let mut census = Census::default();
        for job in jobs {
            *census.queues.entry(job.queue.clone()).or_default().get_mut(job.state) += 1;
            if let Some(batch) = job.scoped_batch() {
                *census.batches.entry(batch).or_default() += 1;
            }
        }
        census
    }
}

impl Jobs {
    /// Repairs the tables that are not part of the state hash, and returns the number of missing unfinished jobs. Call
    /// this before [`Jobs::complete`].
    pub fn repair_counts(&mut self, meta: &Meta, census: &Census) -> u64 {
        self.recents.fill_gaps(meta.finish_seq, self.bounds.recent_max);
        let counters = self.withdrawals.counters();
        let requeued = counters.requeued.min(meta.finish_seq);
        if requeued != counters.requeued {
            self.withdrawals.set_counters(FinishedCounters { requeued, ..counters });
        }
        self.counts.set_finished(meta.finish_seq - requeued);
        self.counts.set_live(&census.queues)
    }

    /// Treats lost jobs as cancelled for everything that waits for them, and keeps every schedule whose definition
    /// survived. Call this after [`Jobs::complete`].
    pub fn forget_lost(&mut self, census: &Census) {
        self.batches.set_live(&census.batches);
        // Signal the awaited parents and batches that are no longer live, or their jobs would wait forever.
        let awaited: BTreeSet<Condition> =
            self.blocked.waiting.iter().map(|(condition, _)| condition.clone()).collect();
        for condition in awaited {
            match &condition {
                _ if self.blocked.is_signalled(&condition) => {}
                Condition::Finished(parent) if self.is_remote(*parent) || self.is_live(*parent) => {}
                Condition::Finished(parent) => {
                    self.blocked.signal(&condition, Some(self.final_state_of(*parent)), self.next_id);
                }
                Condition::Batch(name) => self.signal_batch(name),
                Condition::Event(_) => {}
            }
        }
        // Do the same for children in other groups, and ask those groups again about our own jobs' parents.
        let watched = self.outbox.watched.iter().map(|(parent, _)| JobId(*parent));
        for parent in Vec::from_iter(watched.filter(|parent| !self.is_live(*parent))) {
            self.outbox.finished(parent, self.final_state_of(parent));
        }
        self.watch_parents_again();

        // Remove the schedules that have a state but have lost their definition.
        let defined = self.schedules.table.iter().map(|(name, _)| name.clone()).collect::<BTreeSet<_>>();
        let running = self.schedules.states.iter().map(|(name, _)| name.clone()).collect::<BTreeSet<_>>();
        for name in running.difference(&defined) {
            self.schedules.remove(name);
        }
        // If a schedule's state is lost, we don't know whether it was paused or whether its last job is still running.
        // Pause it and let the operator decide.
        for name in defined.difference(&running) {
            self.schedules.add_paused_state(name, LOST_STATE);
        }
    }

    /// Returns a job's final state, or `Cancelled` if unknown. The job may be intact, with only its signal lost.
    fn final_state_of(&self, job: JobId) -> JobState {
        self.recents.get(job).map_or(JobState::Cancelled, |recent| recent.state)
    }
}
