//! Blocked jobs, which wait for other jobs to finish or for events.
//!
//! When an awaited job finishes or an event is sent, we record a *signal*. A million jobs may wait for the same signal,
//! so the same log entry only delivers it to a limited number of them, and later ticks do the rest. A job that a signal
//! cancels may cause a signal of its own.
//!
//! It does not matter here which queue a job is in. Signals from other Raft groups arrive as operations (`outbox.rs`).

use std::{
    ops::Bound::{Excluded, Unbounded},
    sync::Arc,
};

use raftdeck_state_machine::{At, Feature, Set, Table, Tracked, digest, footprint};
use raftdeck_types::{JobId, JobState, Name};
use serde::{Deserialize, Serialize};

use super::Jobs;
use crate::job::{
    Job,
    event::{JobEvent, JobSpan},
    options::{Condition, JobOption},
};

/// Records that a condition has been met.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Signal {
    /// The parent's final state. `None` for an event, or if the parent's group does not know the job.
    state: Option<JobState>,
    /// The signal only applies to jobs with a smaller id. Later jobs wait for the next signal.
    before: JobId,
}

/// The pending signals, keyed by [`Condition::key`].
#[derive(Clone, Debug)]
pub(crate) struct SignalTable;

impl Table for SignalTable {
    const NAME: &'static str = "signals";
    type Key = Name;
    type Value = Signal;

    fn digest(condition: &Name, signal: &Signal) -> u64 {
        digest(&("signal", condition, signal))
    }
}

/// Which dependencies of a job a change must index again. If each of a hundred signals indexed all of them, a job
/// would cost the square of its parents.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Affected<'a> {
    All,
    /// The change meets this condition, and the job stays blocked by others.
    Only(&'a Condition),
}

impl Affected<'_> {
    pub(super) fn options(self, job: &Job) -> impl Iterator<Item = &JobOption> {
        job.options.iter().filter(move |option| match self {
            Affected::All => true,
            // This includes the record of the parent's outcome, which replaces the condition.
            Affected::Only(Condition::Finished(parent)) => option.parent() == Some(*parent),
            Affected::Only(condition) => option.policy_for(condition, &job.queue).is_some(),
        })
    }
}

/// The blocked jobs, and the signals that have not been delivered to all of their jobs yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct Blocked {
    pub(crate) waiting: Set<(Condition, JobId)>,
    /// Jobs that were cancelled by a parent and have not been written yet. Some may since have been retried or deleted.
    pub(crate) cancelled: Set<(Condition, JobId)>,
    pub(crate) signals: Tracked<SignalTable>,
}

footprint!(Blocked { waiting, cancelled, signals });

impl Blocked {
    /// Records that a job has finished, and signals any jobs that wait for it.
    pub(crate) fn finished(&mut self, job: &Job, next_id: JobId) {
        if job.cancelled_by().is_some() {
            self.cancelled.extend(job.conditions().map(|condition| (condition, job.id)));
        }
        if !self.waiting.is_empty() {
            self.signal(&Condition::Finished(job.id), Some(job.state_for_dependents()), next_id);
        }
    }

    /// Records a signal for the jobs with an id below `before` that wait for a condition, if there are any.
    pub(crate) fn signal(&mut self, condition: &Condition, state: Option<JobState>, before: JobId) {
        if self.waiting_for(condition, before).next().is_some() {
            let key = Name::from(condition.key());
            // A late signal from another group must not replace a signal that covers more jobs.
            if self.signals.get(&key).is_none_or(|pending| pending.before <= before) {
                self.signals.insert(key, Signal { state, before });
            }
        }
    }

    /// Returns whether a signal for this condition is still pending.
    pub(crate) fn is_signalled(&self, condition: &Condition) -> bool {
        self.signals.get(condition.key().as_str()).is_some()
    }

    /// Returns the signal after `last`, wrapping around to the first.
    fn next_signal(&self, last: &Name) -> Option<(Name, Signal)> {
        self.signals.after(last).chain(self.signals.iter()).next().map(|(key, signal)| (key.clone(), *signal))
    }

    /// Returns the jobs with an id below `before` that wait for a condition, in id order.
    pub(crate) fn waiting_for<'a>(
        &'a self,
        condition: &Condition,
        before: JobId,
    ) -> impl DoubleEndedIterator<Item = JobId> + use<'a> {
        let jobs = self.waiting.range((condition.clone(), JobId(0))..(condition.clone(), before));
        jobs.map(|(_, job)| *job)
    }
}

impl Jobs {
    pub(super) fn index_dependencies(&mut self, job: &Job, affected: Affected<'_>) {
        for option in affected.options(job) {
            if let Some((condition, _)) = option.condition(&job.queue)
                && job.state == JobState::Blocked
            {
                self.blocked.waiting.insert((condition, job.id));
            }
            match option {
                JobOption::After { job: parent, .. } => self.ledger.count_awaited(job, *parent, 1),
                JobOption::Parent { job: parent, .. } => drop(self.results.readers.insert((*parent, job.id))),
                _ => {}
            }
        }
    }

    pub(super) fn unindex_dependencies(&mut self, job: &Job, affected: Affected<'_>) {
        for option in affected.options(job) {
            if let Some((condition, _)) = option.condition(&job.queue) {
                self.blocked.waiting.remove(&(condition, job.id));
            }
            match option {
                JobOption::After { job: parent, .. } => self.ledger.count_awaited(job, *parent, -1),
                JobOption::Parent { job: parent, .. } => drop(self.results.readers.remove(&(*parent, job.id))),
                _ => {}
            }
        }
    }

    /// Delivers a signal to one job, and returns the job's new state.
    fn deliver_signal(&mut self, id: JobId, condition: &Condition, signal: Signal, at: At) -> JobState {
        let format = self.format;
        // Unpacking a cold job costs as much as indexing it, so only a warm job takes the short way.
        let stays_blocked = self.live.unpacked(id).is_some_and(|job| job.stays_blocked(condition, signal.state));
        let affected = if stays_blocked { Affected::Only(condition) } else { Affected::All };
        self.change_in_tick(id, affected, at, |job| job.meet(condition, signal.state, format, at)).state
    }

    /// Returns the blocked jobs that wait for a job or for its batch.
    pub fn dependents(&self, job: &Job) -> impl Iterator<Item = Arc<Job>> {
        let waiting =
            job.awaited_as().into_iter().flat_map(|condition| self.blocked.waiting_for(&condition, self.next_id));
        waiting.filter_map(|id| self.job(id))
    }

    /// Returns the blocked jobs that wait for `parent`, which may be in another group.
    pub fn children(&self, parent: JobId) -> impl Iterator<Item = Arc<Job>> {
        self.blocked.waiting_for(&Condition::Finished(parent), self.next_id).filter_map(|id| self.job(id))
    }

    /// Returns in-memory jobs after `after` that depend on a condition: up to `limit` that still wait for it, then up
    /// to `limit` that were waiting for it when a parent cancelled them.
    pub fn held_dependents(&self, condition: &Condition, after: JobId, limit: usize) -> Vec<JobId> {
        let later = (Excluded((condition.clone(), after)), Unbounded);
        let jobs_in = |index: &Set<(Condition, JobId)>| {
            let entries = index.range(later.clone()).take_while(|(awaited, _)| awaited == condition);
            Vec::from_iter(entries.take(limit).map(|(_, job)| *job))
        };
        [jobs_in(&self.blocked.waiting), jobs_in(&self.blocked.cancelled)].concat()
    }

    /// Signals an event, and returns the number of jobs that were waiting for it.
    pub(crate) fn signal_event(&mut self, event: &Name) -> usize {
        let event = Condition::Event(event.clone());
        self.blocked.signal(&event, None, self.next_id);
        self.blocked.waiting_for(&event, self.next_id).count()
    }

    /// Delivers pending signals to at most `maximum` jobs, and returns the number of deliveries.
    pub(crate) fn deliver_signals(&mut self, maximum: u32, at: At, events: &mut Vec<JobEvent>) -> u32 {
        let mut moved = 0;
        let mut unblocked = Vec::new();
        let mut cancelled = Vec::new();
        let mut last = Name::default();
        while moved < maximum
            && self.tick_has_budget()
            && let Some((key, signal)) = self.blocked.next_signal(&last)
        {
            let condition = Condition::from_key(&key);
            let Some(job) = self.blocked.waiting_for(&condition, signal.before).next() else {
                self.blocked.signals.remove(&key);
                continue;
            };
            match self.deliver_signal(job, &condition, signal, at) {
                JobState::Blocked => {}
                JobState::Cancelled => cancelled.push(job),
                _ => unblocked.push(job),
            }
            moved += 1;
            // Let the signals take turns, so that one with many jobs does not delay the others.
            if self.format.has(Feature::FairSteps) {
                // Remove the signal if it has reached all its jobs, unless a newer signal has replaced it.
                if self.blocked.waiting_for(&condition, signal.before).next().is_none()
                    && self.blocked.signals.get(&key) == Some(&signal)
                {
                    self.blocked.signals.remove(&key);
                }
                last = key;
            }
        }
        events.extend(JobSpan::of(unblocked).map(|jobs| JobEvent::Unblocked { jobs }));
        events.extend(JobSpan::of(cancelled).map(|jobs| JobEvent::ParentFailed { jobs }));
        moved
    }
}
