//! The interface between a program and its cluster, simulated or real.

use raftdeck_keys::{KeyValue, LeaseId, Span};
use raftdeck_types::NodeId;

/// The changes of keys that wake a watcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Changes {
    All,
    Deletions,
}

/// A node's machine, as seen by a program running on it. The program sends all its requests to that node.
///
/// A request returns `None` if it failed, although it may still have taken effect.
pub trait Host: Clone + Send + Sync + 'static {
    /// Runs a task in the background.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static);

    /// The time since the start of the scenario.
    fn now_us(&self) -> u64;

    fn sleep_until(&self, at_us: u64) -> impl Future<Output = ()> + Send;

    /// Returns the nodes to which this node has a working link.
    fn neighbours(&self) -> impl Future<Output = Vec<NodeId>> + Send;

    fn grant(&self, lease: LeaseId, ttl_s: i64) -> impl Future<Output = Option<()>> + Send;

    /// Renews a lease. Fails if the lease has expired or was revoked.
    fn renew(&self, lease: LeaseId) -> impl Future<Output = Option<()>> + Send;

    fn revoke(&self, lease: LeaseId) -> impl Future<Output = Option<()>> + Send;

    /// Writes a key. Fails if the key `fence` has been deleted.
    fn put(
        &self,
        key: &str,
        value: &str,
        lease: LeaseId,
        fence: Option<&KeyValue>,
    ) -> impl Future<Output = Option<()>> + Send;

    /// Returns the revision of the store, and the keys of a range.
    fn list(&self, span: Span) -> impl Future<Output = Option<(i64, Vec<KeyValue>)>> + Send;

    /// Waits for a change after a revision.
    fn watch(&self, span: Span, after: i64, changes: Changes) -> impl Future<Output = Option<()>> + Send;
}
