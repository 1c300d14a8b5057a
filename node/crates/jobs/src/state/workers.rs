//! The workers that have registered: their handlers, their labels, and whether they take jobs.
//!
//! A worker need not register. It then gets no jobs that need labels, and its handlers must be in the cluster file.
//!
//! A label may have a capacity: the worker runs at most so many jobs that need it. What is in use follows from the leases, so
//! no capacity can leak.

use std::collections::BTreeMap;

use raftdeck_state_machine::{Footprint as _, Map, Set, Table, Tracked, footprint, tree_bytes};
use raftdeck_types::{Name, scoped};
use serde::{Deserialize, Serialize};

use super::activity::{LastStart, NEW_MS, Presence};
use super::statistics::Statistics;
use super::{
    Jobs,
    ledger::{Holding, Ledger, user_of_worker},
};
use crate::{job::Job, limits::WORKER_TTL_MS};

/// A registered worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Worker {
    pub handlers: Vec<Name>,
    /// Each with its capacity; 0 is no limit.
    pub labels: BTreeMap<Name, u32>,
    /// An operator has asked it to take no new jobs.
    pub quiet: bool,
    /// It is shutting down, and takes no new jobs.
    pub stopping: bool,
    /// When it registered last, in steady time.
    pub seen_ms: u64,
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

/// When each handler was registered last. A handler outlives its workers, so that submits continue while they restart.
#[derive(Clone, Debug)]
pub(crate) struct HandlerTable;

impl Table for HandlerTable {
    const NAME: &'static str = "handlers";
    type Key = Name;
    type Value = u64;
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Workers {
    pub(crate) table: Tracked<WorkerTable>,
    pub(crate) handlers: Tracked<HandlerTable>,
    /// The workers by the time of their last registration.
    by_age: Set<(u64, Name)>,
    /// Numbers of running jobs. The key is a worker for its total, or `scoped(worker, label)`.
    running: Map<Name, u32>,
}

footprint!(Workers { table, handlers, by_age, running });

/// What a registration is charged for its lists.
pub(crate) fn list_bytes(handlers: &[Name], labels: &BTreeMap<Name, u32>) -> usize {
    const NAME_BYTES: usize = 40;
    handlers.iter().chain(labels.keys()).map(|name| NAME_BYTES + name.len()).sum()
}

impl Worker {
    fn presence(&self) -> Presence {
        if self.stopping { Presence::Left } else { Presence::Registered }
    }

    fn count(&self, name: &str, change: i64, ledger: &mut Ledger) {
        if let Some(user) = user_of_worker(name) {
            ledger.count(user, Holding::Workers, 2 * name.len() + list_bytes(&self.handlers, &self.labels), change);
        }
    }
}

impl Workers {
    /// Counts a job if it runs: `change` is 1 when it enters the indexes, and -1 when it leaves them.
    pub(crate) fn count(&mut self, job: &Job, change: i32) {
        let Some(lease) = &job.lease else { return };
        for name in job.options.needs().map(|label| scoped(&lease.worker, label)).chain([lease.worker.clone()]) {
            match self.running.get(&name).copied().unwrap_or(0).saturating_add_signed(change) {
                0 => self.running.remove(&name),
                running => self.running.insert(name, running),
            };
        }
    }

    /// Whether a worker may start a job that needs these labels.
    pub(crate) fn can_run<'a>(&self, name: &str, mut needs: impl Iterator<Item = &'a str>) -> bool {
        let takes_jobs = self.table.get(name).is_none_or(|worker| !worker.quiet && !worker.stopping);
        takes_jobs && needs.all(|label| self.free(name, label) > 0)
    }

    /// How many more jobs that need a label a worker may start.
    pub(crate) fn free(&self, name: &str, label: &str) -> u32 {
        match self.table.get(name).and_then(|worker| worker.labels.get(label)) {
            None => 0,
            Some(0) => u32::MAX,
            Some(capacity) => capacity.saturating_sub(self.running.get(&scoped(name, label)).copied().unwrap_or(0)),
        }
    }

    /// Completes a table that has been loaded.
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

    /// When the oldest registration ends.
    pub(crate) fn due_ms(&self) -> Option<u64> {
        self.by_age.first().map(|(seen_ms, _)| seen_ms.saturating_add(WORKER_TTL_MS))
    }

    pub(crate) fn drop_silent(&mut self, now_ms: u64, ledger: &mut Ledger, statistics: &mut Statistics) {
        while self.due_ms().is_some_and(|due_ms| due_ms <= now_ms)
            && let Some((_, name)) = self.by_age.pop_first()
        {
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
    /// The registered workers by name, each with the number of its running jobs.
    pub fn workers(&self) -> impl Iterator<Item = (&str, &Worker, u32)> {
        let running = |name| self.workers.running.get(name).copied().unwrap_or(0);
        self.workers.table.iter().map(move |(name, worker)| (name.as_str(), worker, running(name)))
    }

    /// Whether a worker, registered or not, runs a job or has started one since a time.
    pub fn has_worked_since(&self, worker: &str, since_ms: u64) -> bool {
        self.workers.running.contains_key(worker)
            || self.statistics.overall.starts.get(worker).is_some_and(|start| start.at_ms > since_ms)
    }

    /// Whether the last job that a worker has started since a time was new, and not more urgent than this priority. The worker would
    /// have preferred an older job of this priority from any of its queues.
    pub fn has_kept_up_since(&self, worker: &str, priority: u8, since_ms: u64) -> bool {
        let start = self.statistics.overall.starts.get(worker);
        start.is_some_and(|start| start.at_ms > since_ms && start.waited_ms < NEW_MS && start.priority >= priority)
    }

    pub fn last_start_of(&self, worker: &str) -> Option<&LastStart> {
        self.statistics.overall.starts.get(worker)
    }

    /// The workers that run a job or have started one since a time. A name may come twice.
    pub fn workers_at_work(&self, since_ms: u64) -> impl Iterator<Item = &Name> {
        let recent = self.statistics.overall.starts.iter().filter(move |(_, start)| start.at_ms > since_ms);
        self.workers.running.iter().map(|(name, _)| name).chain(recent.map(|(name, _)| name))
    }

    pub fn presence_of(&self, worker: &str) -> Presence {
        let remembered = || self.last_start_of(worker).map_or(Presence::Unregistered, |start| start.presence);
        self.workers.table.get(worker).map_or_else(remembered, Worker::presence)
    }

    pub fn is_worker_quiet(&self, worker: &str) -> bool {
        self.workers.table.get(worker).is_some_and(|worker| worker.quiet)
    }

    /// The handlers that workers have registered, by name.
    pub fn handlers(&self) -> impl Iterator<Item = &str> {
        self.workers.handlers.iter().map(|(name, _)| name.as_str())
    }

    pub fn has_handler(&self, name: &str) -> bool {
        self.workers.handlers.get(name).is_some()
    }
}
