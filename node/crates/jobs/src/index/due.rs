//! The time index: which job is due next.
//!
//! Each job appears at most once, under its [`Job::due_ms`]: when it becomes available, expires, or loses its lease.
//!
//! Waiting jobs are due in *log time*, the timestamp of the log entries. Leases end in *steady time*, which leaves out
//! clock jumps. `Skipped` converts between the two.

use raftdeck_state_machine::{Map, Set, Skipped, footprint};
use raftdeck_types::{JobId, JobState, Name};

use super::sorted::Sorted;
use crate::job::Job;

#[derive(Clone, Debug, Default)]
pub(crate) struct Due {
    /// Jobs that are not running, by queue and then by log time. No set is empty.
    waiting: Map<Name, Sorted<(u64, JobId)>>,
    /// The first job of each queue in `waiting`.
    heads: Set<(u64, JobId)>,
    /// Running jobs, by steady time.
    running: Sorted<(u64, JobId)>,
}

footprint!(Due { waiting, heads, running });

impl Due {
    pub(crate) fn insert(&mut self, job: &Job) {
        let Some(due_ms) = job.due_ms() else { return };
        if job.state == JobState::Running {
            self.running.insert((due_ms, job.id));
        } else {
            self.edit(&job.queue, |waiting| waiting.insert((due_ms, job.id)));
        }
    }

    /// Adds several scheduled jobs of one queue, given as due time and id. The jobs must have no options.
    pub(crate) fn insert_all(&mut self, queue: &Name, jobs: impl Iterator<Item = (u64, JobId)>) {
        self.edit(queue, |waiting| jobs.for_each(|job| waiting.insert(job)));
    }

    pub(crate) fn remove(&mut self, job: &Job) {
        let Some(due_ms) = job.due_ms() else { return };
        if job.state == JobState::Running {
            self.running.remove((due_ms, job.id));
        } else {
            self.edit(&job.queue, |waiting| waiting.remove((due_ms, job.id)));
        }
    }

    /// Changes the waiting jobs of a queue, and keeps `heads` up to date.
    fn edit(&mut self, queue: &Name, edit: impl FnOnce(&mut Sorted<(u64, JobId)>)) {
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

    fn first_running(&self, skipped: Skipped) -> Option<(u64, JobId)> {
        self.running.first().map(|(due_ms, id)| (skipped.to_log(due_ms), id))
    }

    /// Returns the job that is due first, with its due time in log time.
    pub(crate) fn first(&self, skipped: Skipped) -> Option<(u64, JobId)> {
        self.heads.first().copied().into_iter().chain(self.first_running(skipped)).min()
    }

    /// Returns the next due jobs to process: at most one running job, and the first job of each queue. Taking one job
    /// per queue keeps a large queue from delaying the others.
    pub(crate) fn round(&self, skipped: Skipped, now_ms: u64) -> impl Iterator<Item = JobId> {
        let is_due = move |(due_ms, _): &(u64, JobId)| *due_ms <= now_ms;
        let running = self.first_running(skipped).filter(is_due);
        running.into_iter().chain(self.heads.iter().copied().take_while(is_due)).map(|(_, id)| id)
    }
}
