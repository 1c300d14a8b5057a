//! A master and its workers. Workers register under `services/`. The elected master assigns each task to a worker under
//! `tasks/`.

use bytes::Bytes;
use raftdeck_keys::{KeyValue, LeaseId, Span};

use super::{Changes, Host, Process};

const WORKERS: &str = "services/worker/";
const TASKS: &str = "tasks/";
const TASK_COUNT: usize = 4;

impl<H: Host> Process<H> {
    /// Waits to be elected, then keeps all tasks assigned. Each write is conditional on our election key (`fence`), so
    /// a deposed master cannot change anything.
    pub(super) async fn master(&self, lease: LeaseId) {
        let fence = self.acquire(lease).await;
        loop {
            let (revision, workers) = self.list(&Span::prefix(WORKERS)).await;
            let (_, tasks) = self.list(&Span::prefix(TASKS)).await;
            match next_assignment(&workers, &tasks) {
                // Use no lease, so that the assignment outlives this master.
                Some((task, worker)) => self.retry(|| self.host.put(&task, &worker, LeaseId::NONE, Some(&fence))).await,
                None => self.wait(vec![Span::prefix(WORKERS)], revision, Changes::All).await,
            }
        }
    }

    /// Registers as a worker, then keeps count of the tasks assigned to it.
    pub(super) async fn worker(&self, lease: LeaseId) {
        let key = format!("{WORKERS}{}", self.program.name);
        let address = self.program.node.to_string();
        self.retry(|| self.host.put(&key, &address, lease, None)).await;
        loop {
            let (revision, tasks) = self.list(&Span::prefix(TASKS)).await;
            let own = tasks.iter().filter(|task| task.value == self.program.name).count();
            self.update_belief(|belief| {
                belief.is_ready = true;
                belief.tasks = own as u64;
            });
            self.wait(vec![Span::prefix(TASKS)], revision, Changes::All).await;
        }
    }
}

/// Returns a task that has no registered worker, and the worker with the fewest tasks.
fn next_assignment(workers: &[KeyValue], tasks: &[KeyValue]) -> Option<(String, String)> {
    let names: Vec<Bytes> = workers.iter().map(|worker| worker.key.slice(WORKERS.len()..)).collect();
    let is_assigned = |key: &String| tasks.iter().any(|task| task.key == *key && names.contains(&task.value));
    let task = (1..=TASK_COUNT).map(|number| format!("{TASKS}{number}")).find(|key| !is_assigned(key))?;
    let names = names.iter().filter_map(|name| str::from_utf8(name).ok());
    let worker = names.min_by_key(|name| tasks.iter().filter(|task| task.value == *name).count())?;
    Some((task, worker.to_owned()))
}
