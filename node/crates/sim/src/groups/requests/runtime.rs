//! An async executor that runs in virtual time. A task can belong to a node, and then pauses and dies with that node.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    task::{Context, Waker},
};

use futures_util::future::BoxFuture;
use raftdeck_raft::NodeId;
use tokio::{sync::oneshot, task::coop::unconstrained};

use super::world::World;

type Task = (Option<NodeId>, BoxFuture<'static, ()>);
/// A closure that a task has queued to run on the [`World`].
type Access = Box<dyn FnOnce(&mut World) + Send>;

/// The handle that tasks use to sleep, to spawn other tasks, and to access the [`World`].
#[derive(Clone, Default)]
pub(super) struct Runtime(Arc<Mutex<Queues>>);

#[derive(Default)]
struct Queues {
    now_ms: u64,
    timers: Vec<(u64, oneshot::Sender<()>)>,
    accesses: Vec<Access>,
    spawned: Vec<Task>,
}

impl Runtime {
    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.0.lock().expect("no holder panics")
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.queues().now_ms
    }

    /// Sleeps for `ms`. Even with 0, this waits until the next step.
    pub(super) async fn sleep(&self, ms: u64) {
        let (waker, woken) = oneshot::channel();
        let due_ms = self.now_ms() + ms;
        self.queues().timers.push((due_ms, waker));
        woken.await.expect("timers outlast tasks");
    }

    /// Spawns a task, which keeps running if the receiver is dropped. The receiver fails if the node crashes first.
    pub(super) fn spawn<T: Send + 'static>(
        &self,
        node: Option<NodeId>,
        work: impl Future<Output = T> + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (send, outcome) = oneshot::channel();
        // The simulation may run inside Tokio, whose cooperative scheduling must not make our channels yield.
        self.queues().spawned.push((node, Box::pin(unconstrained(async { drop(send.send(work.await)) }))));
        outcome
    }

    /// Runs `access` on the world. No virtual time passes.
    pub(super) async fn with_world<T: Send + 'static>(
        &self,
        access: impl FnOnce(&mut World) -> T + Send + 'static,
    ) -> T {
        let (send, outcome) = oneshot::channel();
        self.queues().accesses.push(Box::new(|world| drop(send.send(access(world)))));
        outcome.await.expect("accesses outlast tasks")
    }

    /// Calls `condition` once per step until it returns a result.
    pub(super) async fn until<T: Send + 'static>(
        &self,
        condition: impl FnOnce(&mut World) -> Option<T> + Clone + Send + 'static,
    ) -> T {
        loop {
            if let Some(found) = self.with_world(condition.clone()).await {
                return found;
            }
            self.sleep(0).await;
        }
    }
}

#[derive(Default)]
pub(super) struct Executor {
    pub(super) runtime: Runtime,
    tasks: Vec<Task>,
}

impl Executor {
    /// Polls all tasks until each of them is waiting for a later step.
    pub(super) fn run(&mut self, world: &mut World) {
        let now_ms = world.nodes.now_ms();
        self.runtime.queues().now_ms = now_ms;
        let due = Vec::from_iter(self.runtime.queues().timers.extract_if(.., |(due_ms, _)| *due_ms <= now_ms));
        for (_, waker) in due {
            let _ = waker.send(()); // Fails if the task is no longer waiting.
        }
        let mut context = Context::from_waker(Waker::noop());
        loop {
            self.tasks.append(&mut self.runtime.queues().spawned);
            let count = self.tasks.len();
            let first = world.nodes.first();
            // Keep the tasks of a paused node without polling them, and drop those of a crashed node.
            self.tasks.retain_mut(|(node, task)| match node {
                Some(node) if !first.is_running(*node) => first.is_up(*node),
                _ => task.as_mut().poll(&mut context).is_pending(),
            });
            let accesses = std::mem::take(&mut self.runtime.queues().accesses);
            // Stop once a pass makes no progress: no task has finished, been spawned, or asked to access the world.
            if accesses.is_empty() && self.tasks.len() == count && self.runtime.queues().spawned.is_empty() {
                return;
            }
            accesses.into_iter().for_each(|access| access(world));
        }
    }
}

/// Clears the queues last: dropping a task may spawn another one, which would keep the runtime alive.
impl Drop for Executor {
    fn drop(&mut self) {
        self.tasks.clear();
        let left = std::mem::take(&mut *self.runtime.queues());
        drop(left);
    }
}
