//! The time index: which job is due next.
//!
//! Each job appears at most once, under the time when it becomes available, expires, or loses its lease.

use raftdeck_state_machine::{Map, Set, Skipped, footprint};
use raftdeck_types::{JobId, LogTime, Name, SteadyTime};

use super::sorted::Sorted;
use crate::job::Job;

#[derive(Clone, Debug, Default)]
pub(crate) struct Due {
    /// Jobs that are not running, by queue and then by time. No set is empty.
    waiting: Map<Name, Sorted<(LogTime, JobId)>>,
    /// The first job of each queue in `waiting`.
    heads: Set<(LogTime, JobId)>,
    running: Sorted<(SteadyTime, JobId)>,
}

footprint!(Due { waiting, heads, running });

impl Due {
    pub(crate) fn insert(&mut self, job: &Job) {
        if let Some(lease) = &job.lease {
            self.running.insert((lease.ends_at_ms(), job.id));
        } else if let Some(due_ms) = job.due_ms() {
            self.edit(&job.queue, |waiting| waiting.insert((due_ms, job.id)));
        }
    }

    /// Adds several scheduled jobs of one queue, given as due time and id. The jobs must have no options.
    pub(crate) fn insert_all(&mut self, queue: &Name, jobs: impl Iterator<Item = (LogTime, JobId)>) {
        self.edit(queue, |waiting| jobs.for_each(|job| waiting.insert(job)));
    }

    pub(crate) fn remove(&mut self, job: &Job) {
        if let Some(lease) = &job.lease {
            self.running.remove((lease.ends_at_ms(), job.id));
        } else if let Some(due_ms) = job.due_ms() {
            self.edit(&job.queue, |waiting| waiting.remove((due_ms, job.id)));
        }
    }

    /// Changes the waiting jobs of a queue, and keeps `heads` up to date.
    fn edit(&mut self, queue: &Name, edit: impl FnOnce(&mut Sorted<(LogTime, JobId)>)) {
        let mut waiting = self.waiting.or_default(queue.clone());
        let old_head = waiting.first();
        edit(&mut waiting);
        let new_head = waiting.first();
        drop(waiting);
        if old_head != new_head {
            if let Some(old_head) = old_head {
                self.heads.remove(&old_head);
            }
            self.heads.extend(new_head);
        }
        if new_head.is_none() {
            self.waiting.remove(queue);
        }
    }

    fn first_running(&self, skipped: Skipped) -> Option<(LogTime, JobId)> {
        self.running.first().map(|(due_ms, id)| (skipped.to_log(due_ms), id))
    }

    /// Returns the job that is due first, with its due time.
    pub(crate) fn first(&self, skipped: Skipped) -> Option<(LogTime, JobId)> {
        self.heads.first().copied().into_iter().chain(self.first_running(skipped)).min()
    }

    /// Returns the next due jobs to process: at most one running job, and the first job of each queue. Taking one job
    /// per queue keeps a large queue from delaying the others.
    pub(crate) fn round(&self, skipped: Skipped, now: LogTime) -> impl Iterator<Item = JobId> {
        let is_due = move |(due_ms, _): &(LogTime, JobId)| *due_ms <= now;
        let running = self.first_running(skipped).filter(is_due);
        running.into_iter().chain(self.heads.iter().copied().take_while(is_due)).map(|(_, id)| id)
    }
}
