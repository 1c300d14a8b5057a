//! Runs a scenario's programs on a simulated cluster. A program is an async client of the key-value store that runs on
//! a node's machine. We poll the programs at fixed times and in a fixed order, so that runs are repeatable.

use std::{
    fmt,
    future::poll_fn,
    mem::take,
    sync::{Arc, Mutex},
    task::Poll,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use raftdeck_keys::{Action, Compare, Done, KeyValue, LeaseId, Op, Outcome, Put, Range, Relation, Span, Target, Txn};
use raftdeck_raft::NodeId;
use raftdeck_scenario::programs::{Changes, Host, locked};

use crate::{cluster::Cluster, violation::Violation};

const POLL_EVERY_US: u64 = 5_000;

/// The timeout for a request.
const REQUEST_US: u64 = 500_000;

/// A condition that a task is waiting for. Returns true while the task must keep waiting.
type Wait = Box<dyn FnMut(&mut Cluster) -> Result<bool, Violation> + Send>;

#[derive(Default)]
struct Shared {
    now_us: u64,
    spawned: Vec<BoxFuture<'static, ()>>,
    waits: Vec<Wait>,
}

#[derive(Default)]
pub(crate) struct Executor {
    shared: Arc<Mutex<Shared>>,
    tasks: Vec<BoxFuture<'static, ()>>,
    /// When to poll next; `None` until the first program starts.
    pub(crate) due_us: Option<u64>,
}

impl fmt::Debug for Executor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Executor").field("due_us", &self.due_us).finish_non_exhaustive()
    }
}

impl Executor {
    /// Returns the host for a program on this node, and starts polling if it is the first program.
    pub(crate) fn host(&mut self, node: NodeId, now_us: u64) -> SimulatedHost {
        self.due_us.get_or_insert(now_us);
        SimulatedHost { node, shared: Arc::clone(&self.shared) }
    }

    /// Polls each task, and then checks the conditions that the tasks are waiting for.
    pub(crate) fn poll(&mut self, cluster: &mut Cluster) -> Result<(), Violation> {
        self.due_us = Some(cluster.now_us() + POLL_EVERY_US);
        locked(&self.shared).now_us = cluster.now_us();
        self.tasks.append(&mut locked(&self.shared).spawned);
        self.tasks.retain_mut(|task| task.now_or_never().is_none());
        cluster.watched.clear();
        let waits = &mut locked(&self.shared).waits;
        for mut wait in take(waits) {
            if wait(cluster)? {
                waits.push(wait);
            }
        }
        Ok(())
    }
}

#[derive(Clone)]
pub(crate) struct SimulatedHost {
    node: NodeId,
    shared: Arc<Mutex<Shared>>,
}

impl SimulatedHost {
    /// Calls `check` on each poll, until it is ready or the returned future is dropped.
    async fn poll_until<T: Send + 'static>(
        &self,
        mut check: impl FnMut(&mut Cluster, NodeId) -> Result<Poll<T>, Violation> + Send + 'static,
    ) -> T {
        let result = Arc::new(Mutex::new(Poll::Pending));
        let node = self.node;
        let caller = Arc::downgrade(&result);
        locked(&self.shared).waits.push(Box::new(move |cluster| {
            // Hold the result weakly, so that we stop checking when the caller drops the future.
            let Some(result) = caller.upgrade() else { return Ok(false) };
            *locked(&result) = check(cluster, node)?;
            Ok(locked(&result).is_pending())
        }));
        poll_fn(|_| std::mem::replace(&mut *locked(&result), Poll::Pending)).await
    }

    /// Runs an operation, and returns the revision and the outcome. Returns `None` if it fails or times out.
    async fn run(&self, op: Op) -> Option<(i64, Outcome)> {
        let until_us = self.now_us() + REQUEST_US;
        let ticket =
            self.poll_until(move |cluster, node| cluster.forward_to_leader(node, op.clone()).map(Poll::Ready)).await?;
        let reply = self.poll_until(move |cluster, _| {
            Ok(if cluster.now_us() < until_us { cluster.poll_forwarded_reply(ticket) } else { Poll::Ready(None) })
        });
        let reply = reply.await?;
        Some((reply.revision, reply.outcome.ok()?))
    }
}

impl Host for SimulatedHost {
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        locked(&self.shared).spawned.push(task.boxed());
    }

    fn now_us(&self) -> u64 {
        locked(&self.shared).now_us
    }

    async fn sleep_until(&self, at_us: u64) {
        poll_fn(|_| if self.now_us() < at_us { Poll::Pending } else { Poll::Ready(()) }).await;
    }

    async fn neighbours(&self) -> Vec<NodeId> {
        self.poll_until(|cluster, node| Ok(Poll::Ready(cluster.reachable_from(node)))).await
    }

    async fn grant(&self, lease: LeaseId, ttl_s: i64) -> Option<()> {
        self.run(Op::Grant { lease, ttl_s }).await.map(drop)
    }

    async fn renew(&self, lease: LeaseId) -> Option<()> {
        matches!(self.run(Op::Renew { lease }).await?, (_, Outcome::Renewed { ttl_s: 1.. })).then_some(())
    }

    async fn revoke(&self, lease: LeaseId) -> Option<()> {
        self.run(Op::Revoke { lease }).await.map(drop)
    }

    async fn put(&self, key: &str, value: &str, lease: LeaseId, fence: Option<&KeyValue>) -> Option<()> {
        let exists = fence.map(|fence| Compare {
            span: Span::one(fence.key.clone()),
            relation: Relation::Equal,
            target: Target::Created(fence.created),
        });
        let put = Put { key: key.to_owned().into(), value: value.to_owned().into(), lease, ..Put::default() };
        let txn = Txn { compares: Vec::from_iter(exists), success: vec![Action::Put(put)], failure: Vec::new() };
        let (_, outcome) = self.run(Op::Do(Action::Txn(txn))).await?;
        matches!(outcome, Outcome::Done(Done::Txn { succeeded: true, .. })).then_some(())
    }

    async fn list(&self, span: Span) -> Option<(i64, Vec<KeyValue>)> {
        match self.run(Op::Do(Action::Range(Range::of(span)))).await? {
            (revision, Outcome::Done(Done::Range(found))) => Some((revision, found.keys)),
            _ => None,
        }
    }

    async fn watch(&self, span: Span, after: i64, changes: Changes) -> Option<()> {
        let mut next = after + 1;
        let changed = self.poll_until(move |cluster, node| {
            let read =
                cluster.replica(node).map(|replica| replica.machine().service().keys.events(&span, next, usize::MAX));
            let Some(Ok(read)) = read else { return Ok(Poll::Ready(None)) };
            next = read.next;
            cluster.watched.entry(node).or_default().push(span.clone());
            let wakes = read.events.iter().any(|event| changes == Changes::All || event.change.is_deleted());
            Ok(if wakes { Poll::Ready(Some(())) } else { Poll::Pending })
        });
        changed.await
    }
}
