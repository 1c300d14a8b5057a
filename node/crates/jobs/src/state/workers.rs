//! The registered workers: their handlers, their labels, and whether they take jobs.
//!
//! Registration is optional. An unregistered worker gets no jobs that need labels, and its handlers must be listed in
//! the cluster file.
//!
//! A label may have a capacity, which limits how many jobs with that label the worker runs at once. The usage is
//! derived from the leases, so capacity cannot leak.

use std::collections::BTreeMap;

use raftdeck_state_machine::{Footprint as _, Map, Set, Table, Tracked, footprint, tree_bytes};
use raftdeck_types::{LogTime, Name, SteadyTime, scoped};
use serde::{Deserialize, Serialize};

use super::activity::{LastStart, Presence, SHORT_WAIT_MS};
use super::statistics::Statistics;
use super::{
    Jobs,
    ledger::{Ledger, ResourceKind, user_of_worker},
};
use crate::{Claim, job::Job, limits::WORKER_TTL_MS};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Worker {
    pub handlers: Vec<Name>,
    /// The worker's labels, each with its capacity. A capacity of 0 means unlimited.
    pub labels: BTreeMap<Name, u32>,
    /// An operator has asked the worker to take no new jobs.
    pub quiet: bool,
    /// The worker is shutting down, and takes no new jobs.
    pub stopping: bool,
    /// When the worker last registered, in steady time.
    pub seen_ms: SteadyTime,
}

#[derive(Clone, Debug)]
pub(crate) struct WorkerTable;

impl Table for WorkerTable {
    const NAME: &'static str = "workers";
    type Key = Name;
    type Value = Worker;

    fn heap_bytes(worker: &Worker) -> u64 {
        let labels: u64 = worker.labels.keys().map(Name::heap_bytes).sum();
        worker.handlers.heap_bytes() + tree_bytes::<(Name, u32)>(worker.labels.len()) + labels
    }
}

/// When each handler was last registered. A handler outlives its workers, so that submits work while they restart.
#[derive(Clone, Debug)]
pub(crate) struct HandlerTable;

impl Table for HandlerTable {
    const NAME: &'static str = "handlers";
    type Key = Name;
    type Value = SteadyTime;
}

/// For each registered worker that has tasks, the queue that it has declared for each of them.
#[derive(Clone, Debug)]
pub(crate) struct TaskQueueTable;

impl Table for TaskQueueTable {
    const NAME: &'static str = "task_queues";
    type Key = Name;
    type Value = BTreeMap<Name, Name>;

    fn heap_bytes(queues: &BTreeMap<Name, Name>) -> u64 {
        let names: u64 = queues.iter().map(|(handler, queue)| handler.heap_bytes() + queue.heap_bytes()).sum();
        tree_bytes::<(Name, Name)>(queues.len()) + names
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Workers {
    pub(crate) table: Tracked<WorkerTable>,
    pub(crate) task_queues: Tracked<TaskQueueTable>,
    pub(crate) handlers: Tracked<HandlerTable>,
    /// The workers by the time of their last registration.
    by_age: Set<(SteadyTime, Name)>,
    /// Counts of running jobs, keyed by worker for its total, and by `scoped(worker, label)` for each label.
    running: Map<Name, u32>,
}

footprint!(Workers { table, task_queues, handlers, by_age, running });

/// Returns the bytes that a registration is charged for its handlers and labels.
pub(crate) fn list_bytes(handlers: &[Name], labels: &BTreeMap<Name, u32>) -> usize {
    const NAME_BYTES: usize = 40;
    handlers.iter().chain(labels.keys()).map(|name| NAME_BYTES + name.len()).sum()
}

impl Worker {
    fn presence(&self) -> Presence {
        if self.stopping { Presence::Left } else { Presence::Registered }
    }

    /// Charges the registration to the worker's user, if it has one. A negative `change` refunds it.
    fn count(&self, name: &str, change: i64, ledger: &mut Ledger) {
        if let Some(user) = user_of_worker(name) {
            ledger.count(
                user,
                ResourceKind::Workers,
                2 * name.len() + list_bytes(&self.handlers, &self.labels),
                change,
            );
        }
    }
}

impl Workers {
    /// Updates the counts for a running job. `change` is 1 when the job enters the indexes, and -1 when it leaves them.
    pub(crate) fn count(&mut self, job: &Job, change: i32) {
        let Some(lease) = &job.lease else { return };
        for name in job.options.needs().map(|label| scoped(&lease.worker, label)).chain([lease.worker.clone()]) {
            match self.running.get(&name).copied().unwrap_or(0).saturating_add_signed(change) {
                0 => self.running.remove(&name),
                running => self.running.insert(name, running),
            };
        }
    }

    /// Returns whether a worker may start a job that needs these labels.
    pub(crate) fn can_run<'a>(&self, name: &str, mut needs: impl Iterator<Item = &'a str>) -> bool {
        let takes_jobs = self.table.get(name).is_none_or(|worker| !worker.quiet && !worker.stopping);
        takes_jobs && needs.all(|label| self.free(name, label) > 0)
    }

    /// Returns the only queue from which a claim takes the jobs of a handler, if there is one.
    pub(crate) fn only_queue(&self, claim: &Claim, handler: &str) -> Option<&Name> {
        if !claim.queues.is_empty() && !claim.terms.as_declared {
            return None;
        }
        self.task_queues.get(&claim.worker)?.get(handler)
    }

    /// Returns a worker's remaining capacity for a label.
    pub(crate) fn free(&self, name: &str, label: &str) -> u32 {
        match self.table.get(name).and_then(|worker| worker.labels.get(label)) {
            None => 0,
            Some(0) => u32::MAX,
            Some(capacity) => capacity.saturating_sub(self.running.get(&scoped(name, label)).copied().unwrap_or(0)),
        }
    }

    /// Rebuilds the index and the users' charges after the table has been loaded.
    pub(crate) fn restore(&mut self, ledger: &mut Ledger) {
        self.table.iter().for_each(|(name, worker)| worker.count(name, 1, ledger));
        self.by_age = self.table.iter().map(|(name, worker)| (worker.seen_ms, name.clone())).collect();
    }

    pub(crate) fn insert(&mut self, name: Name, worker: Worker, ledger: &mut Ledger) {
        worker.count(&name, 1, ledger);
        if let Some(before) = self.table.get(&name) {
            before.count(&name, -1, ledger);
            self.by_age.remove(&(before.seen_ms, name.clone()));
        }
        self.by_age.insert((worker.seen_ms, name.clone()));
        self.table.insert(name, worker);
    }

    /// Returns when the oldest registration expires.
    pub(crate) fn due_ms(&self) -> Option<SteadyTime> {
        self.by_age.first().map(|(seen_ms, _)| *seen_ms + WORKER_TTL_MS)
    }

    /// Removes the workers whose registration has expired. The statistics remember whether each had announced its stop.
    pub(crate) fn drop_expired(&mut self, now: SteadyTime, ledger: &mut Ledger, statistics: &mut Statistics) {
        while self.due_ms().is_some_and(|due_ms| due_ms <= now)
            && let Some((_, name)) = self.by_age.pop_first()
        {
            self.task_queues.remove(&name);
            if let Some(worker) = self.table.remove(&name) {
                worker.count(&name, -1, ledger);
                if let Some(mut start) = statistics.overall.starts.get_mut(&name) {
                    start.presence = worker.presence();
                }
            }
        }
    }
}

impl Jobs {
    /// Returns the registered workers in name order, each with its number of running jobs.
    pub fn workers(&self) -> impl Iterator<Item = (&str, &Worker, u32)> {
        let running = |name| self.workers.running.get(name).copied().unwrap_or(0);
        self.workers.table.iter().map(move |(name, worker)| (name.as_str(), worker, running(name)))
    }

    /// Returns whether a worker, registered or not, is running a job or has started one since `since_ms`.
    pub fn has_worked_since(&self, worker: &str, since_ms: LogTime) -> bool {
        self.workers.running.contains_key(worker)
            || self.statistics.overall.starts.get(worker).is_some_and(|start| start.at_ms > since_ms)
    }

    /// Returns whether a worker is keeping up with its queues at this priority. That is the case if its last job
    /// started after `since_ms`, had barely waited, and was no more urgent than `priority`. The worker would have taken
    /// an older job of this priority first, had any of its queues contained one.
    pub fn has_kept_up_since(&self, worker: &str, priority: u8, since_ms: LogTime) -> bool {
        let start = self.statistics.overall.starts.get(worker);
        start.is_some_and(|start| {
            start.at_ms > since_ms && start.waited_ms < SHORT_WAIT_MS && start.priority >= priority
        })
    }

    pub fn last_start_of(&self, worker: &str) -> Option<&LastStart> {
        self.statistics.overall.starts.get(worker)
    }

    /// Returns the workers that are running a job or have started one since `since_ms`. A name may appear twice.
    pub fn workers_at_work(&self, since_ms: LogTime) -> impl Iterator<Item = &Name> {
        let recent = self.statistics.overall.starts.iter().filter(move |(_, start)| start.at_ms > since_ms);
        self.workers.running.iter().map(|(name, _)| name).chain(recent.map(|(name, _)| name))
    }

    /// Returns whether a worker is registered or has left. After its registration expires, we use the last known value.
    pub fn presence_of(&self, worker: &str) -> Presence {
        let remembered = || self.last_start_of(worker).map_or(Presence::Unregistered, |start| start.presence);
        self.workers.table.get(worker).map_or_else(remembered, Worker::presence)
    }

    /// Returns the queue for which a registered worker has declared a task.
    pub fn queue_of_task(&self, worker: &str, handler: &str) -> Option<&Name> {
        self.workers.task_queues.get(worker)?.get(handler)
    }

    pub fn is_worker_quiet(&self, worker: &str) -> bool {
        self.workers.table.get(worker).is_some_and(|worker| worker.quiet)
    }

    /// Returns the handlers that workers have registered, in name order.
    pub fn handlers(&self) -> impl Iterator<Item = &str> {
        self.workers.handlers.iter().map(|(name, _)| name.as_str())
    }

    pub fn has_handler(&self, name: &str) -> bool {
        self.workers.handlers.get(name).is_some()
    }
}
