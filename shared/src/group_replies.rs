//! Combines the replies of several groups. The result has no log index, because each group has its own log.

use crate::wire::{LimitsReply, SchedulesReply, WorkersReply};

#[doc(hidden)]
impl LimitsReply {
    pub fn append(&mut self, next: LimitsReply) {
        self.queues.extend(next.queues);
        self.queues.sort_by(|a, b| a.queue.cmp(&b.queue));
        self.queues.dedup_by(|a, b| a.queue == b.queue); // Every partition reports the limits of its queue.
        self.waits.extend(next.waits);
        self.applied = 0;
    }
}

#[doc(hidden)]
impl WorkersReply {
    pub fn append(&mut self, next: WorkersReply) {
        for worker in next.workers {
            // A worker may be registered in several groups. It only counts as quiet if it is quiet in all of them.
            match self.workers.binary_search_by(|known| known.name.cmp(&worker.name)) {
                Ok(index) => {
                    self.workers[index].running += worker.running;
                    self.workers[index].quiet &= worker.quiet;
                }
                Err(index) => self.workers.insert(index, worker),
            }
        }
        self.applied = 0;
    }
}

#[doc(hidden)]
impl SchedulesReply {
    pub fn append(&mut self, next: SchedulesReply) {
        self.schedules.extend(next.schedules);
        self.schedules.sort_by_cached_key(|status| status.schedule.as_ref().map(|schedule| schedule.name.clone()));
        self.applied = 0;
    }
}
