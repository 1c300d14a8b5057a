//! Blocked jobs: those that wait for other jobs to finish, or for events.
//!
//! When a job finishes for which others wait, or an event happens, that is noted as a signal. The signal reaches a limited
//! number of jobs in the same log entry and the others with the next ticks, because a million may wait for one. A job that
//! is cancelled because of a signal may give a signal itself.
//!
//! Nothing here asks which queue a job is in: a signal from another Raft group arrives as an operation (`outbox.rs`).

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
    options::Condition,
};

/// A condition that has come true.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Signal {
    /// How the job finished; `None` for an event, and for a job that its group does not know.
    state: Option<JobState>,
    /// Only for jobs before this one: a later job waits for the next event.
    before: JobId,
}

/// The key is [`Condition::key`].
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

/// The jobs that wait, and the signals that have not reached all of them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Blocked {
    pub(crate) waiting: Set<(Condition, JobId)>,
    /// The jobs that a parent has cancelled, until the state database has them. Some may have been retried or deleted since.
    pub(crate) cancelled: Set<(Condition, JobId)>,
    pub(crate) signals: Tracked<SignalTable>,
}

footprint!(Blocked { waiting, cancelled, signals });

impl Blocked {
    pub(crate) fn insert(&mut self, job: &Job) {
        if job.state != JobState::Blocked {
            return;
        }
        self.waiting.extend(job.conditions().map(|condition| (condition, job.id)));
    }

    pub(crate) fn remove(&mut self, job: &Job) {
        if job.state == JobState::Blocked {
            for condition in job.conditions() {
                self.waiting.remove(&(condition, job.id));
            }
        }
    }

    /// Notes that a job has finished, if others wait for it.
    pub(crate) fn finished(&mut self, job: &Job, next_id: JobId) {
        if job.cancelled_by().is_some() {
            self.cancelled.extend(job.conditions().map(|condition| (condition, job.id)));
        }
        if !self.waiting.is_empty() {
            self.signal(&Condition::Finished(job.id), Some(job.state), next_id);
        }
    }

    pub(crate) fn signal(&mut self, condition: &Condition, state: Option<JobState>, before: JobId) {
        if self.waiting_for(condition, before).next().is_some() {
            let key = Name::from(condition.key());
            // A late signal of another group must not replace one for more jobs.
            if self.signals.get(&key).is_none_or(|pending| pending.before <= before) {
                self.signals.insert(key, Signal { state, before });
            }
        }
    }

    /// Whether the signal of a condition has not reached all its jobs.
    pub(crate) fn is_signalled(&self, condition: &Condition) -> bool {
        self.signals.get(condition.key().as_str()).is_some()
    }

    /// The signal after this one, or else the first.
    fn next_signal(&self, last: &Name) -> Option<(Name, Signal)> {
        self.signals.after(last).chain(self.signals.iter()).next().map(|(key, signal)| (key.clone(), *signal))
    }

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
    /// The blocked jobs that wait for a job, or for its batch.
    pub fn dependents(&self, job: &Job) -> impl Iterator<Item = Arc<Job>> {
        let waiting =
            job.awaited_as().into_iter().flat_map(|condition| self.blocked.waiting_for(&condition, self.next_id));
        waiting.filter_map(|id| self.job(id))
    }

    /// The blocked jobs that wait for a job, which may be in another group.
    pub fn children(&self, parent: JobId) -> impl Iterator<Item = Arc<Job>> {
        self.blocked.waiting_for(&Condition::Finished(parent), self.next_id).filter_map(|id| self.job(id))
    }

    /// The first jobs in memory after `after` that wait for a condition, or waited for it when a parent cancelled them.
    pub fn held_dependents(&self, condition: &Condition, after: JobId, limit: usize) -> Vec<JobId> {
        let later = (Excluded((condition.clone(), after)), Unbounded);
        let of = |index: &Set<(Condition, JobId)>| {
            let own = index.range(later.clone()).take_while(|(awaited, _)| awaited == condition);
            Vec::from_iter(own.take(limit).map(|(_, job)| *job))
        };
        [of(&self.blocked.waiting), of(&self.blocked.cancelled)].concat()
    }

    /// An event happens. Returns how many jobs waited for it.
    pub(crate) fn happen(&mut self, event: &Name) -> usize {
        let event = Condition::Event(event.clone());
        self.blocked.signal(&event, None, self.next_id);
        self.blocked.waiting_for(&event, self.next_id).count()
    }

    /// Lets signals reach at most `maximum` jobs. Returns how many it were.
    pub(crate) fn spread_signals(&mut self, maximum: u32, at: At, events: &mut Vec<JobEvent>) -> u32 {
        let (mut moved, mut unblocked, mut cancelled) = (0, Vec::new(), Vec::new());
        let mut last = Name::default();
        while moved < maximum
            && self.tick_has_room()
            && let Some((key, signal)) = self.blocked.next_signal(&last)
        {
            let condition = Condition::from_key(&key);
            let Some(job) = self.blocked.waiting_for(&condition, signal.before).next() else {
                self.blocked.signals.remove(&key);
                continue;
            };
            let format = self.format;
            match self.change_in_tick(job, at, |job| job.meet(&condition, signal.state, format, at)).state {
                JobState::Blocked => {}
                JobState::Cancelled => cancelled.push(job),
                _ => unblocked.push(job),
            }
            moved += 1;
            if self.format.has(Feature::FairSteps) {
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
