//! Runs futures in virtual time. A task belongs to a node, and pauses and ends with it, or to no node.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    task::{Context, Waker},
};

use futures_util::future::BoxFuture;
use raftdeck_raft::NodeId;
use tokio::{sync::oneshot, task::coop::unconstrained};

use super::world::World;

type Task = (Option<NodeId>, BoxFuture<'static, ()>);
type Access = Box<dyn FnOnce(&mut World) + Send>;

/// How a task waits, starts another, and reaches the world.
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

    /// Returns in a later step.
    pub(super) async fn sleep(&self, ms: u64) {
        let (ring, rung) = oneshot::channel();
        let due_ms = self.now_ms() + ms;
        self.queues().timers.push((due_ms, ring));
        rung.await.expect("timers outlast tasks");
    }

    /// The work goes on if its caller leaves. The receiver fails if the node ends first.
    pub(super) fn spawn<T: Send + 'static>(
        &self,
        node: Option<NodeId>,
        work: impl Future<Output = T> + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (send, outcome) = oneshot::channel();
        // A Tokio runtime around the simulation must not interrupt its channels.
        self.queues().spawned.push((node, Box::pin(unconstrained(async { drop(send.send(work.await)) }))));
        outcome
    }

    /// Takes no time.
    pub(super) async fn with<T: Send + 'static>(&self, access: impl FnOnce(&mut World) -> T + Send + 'static) -> T {
        let (send, outcome) = oneshot::channel();
        self.queues().accesses.push(Box::new(|world| drop(send.send(access(world)))));
        outcome.await.expect("accesses outlast tasks")
    }

    /// Looks in each step, until there is a result.
    pub(super) async fn until<T: Send + 'static>(
        &self,
        look: impl FnOnce(&mut World) -> Option<T> + Clone + Send + 'static,
    ) -> T {
        loop {
            if let Some(found) = self.with(look.clone()).await {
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
    /// Runs all tasks until they wait for a later step.
    pub(super) fn run(&mut self, world: &mut World) {
        let now_ms = world.nodes.now_ms();
        self.runtime.queues().now_ms = now_ms;
        let due = Vec::from_iter(self.runtime.queues().timers.extract_if(.., |(due_ms, _)| *due_ms <= now_ms));
        for (_, ring) in due {
            let _ = ring.send(()); // Fails if the task waits no longer.
        }
        let mut context = Context::from_waker(Waker::noop());
        loop {
            self.tasks.append(&mut self.runtime.queues().spawned);
            let count = self.tasks.len();
            let first = world.nodes.first();
            self.tasks.retain_mut(|(node, task)| match node {
                Some(node) if !first.is_running(*node) => first.is_up(*node),
                _ => task.as_mut().poll(&mut context).is_pending(),
            });
            let accesses = std::mem::take(&mut self.runtime.queues().accesses);
            if accesses.is_empty() && self.tasks.len() == count && self.runtime.queues().spawned.is_empty() {
                return;
            }
            accesses.into_iter().for_each(|access| access(world));
        }
    }
}

/// A task that is dropped may start another, which would keep the runtime alive.
impl Drop for Executor {
    fn drop(&mut self) {
        self.tasks.clear();
        let left = std::mem::take(&mut *self.runtime.queues());
        drop(left);
    }
}
