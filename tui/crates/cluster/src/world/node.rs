//! A node as the console knows it: its connection and its last status.

use std::sync::Arc;

use raftdeck_shared::ids::{Index, NodeId, Term};

use super::{
    fact::{KeysRead, Time},
    log::entries::EntryId,
};
use crate::snapshot::{log_tail::Tail, status::Status};

/// The state of the console's connection to a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Conn {
    #[default]
    Connecting,
    Live,
    /// The connection is open but silent, so either the process or the network hangs.
    Silent {
        since_run_ms: u64,
    },
    Retrying {
        at_run_ms: u64,
        why: String,
        cause: Option<Disconnect>,
    },
    /// The node belongs to another cluster.
    Foreign(String),
}

/// The causes of a failed connection that the console displays specially.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Disconnect {
    NoProcess,
    /// The node is running, but rejects our credentials or requires some.
    AccessRefused,
    /// A node of another cluster has refused the stream.
    OtherCluster,
    /// The node is running, but its own certificate has expired.
    CertificateExpired,
}

#[derive(Clone, Debug, Default)]
pub struct Node {
    /// The node's id, from the cluster file or from its first status. `None` until we have either.
    pub id: Option<NodeId>,
    pub name: String,
    pub api: String,
    /// The peer address and the version, from the first status of the node's stream.
    pub peer: String,
    pub version: String,
    pub conn: Conn,
    /// True if a connection has failed and the node has not come back since.
    pub failed: bool,
    /// The last status, updated by later observations, and when it arrived.
    pub status: Option<(Arc<Status>, Time)>,
    /// Everything we know of the node's log, which is more than the tail in a single status.
    pub log: Tail,
    /// A status that is held back until the observations it includes have arrived.
    pub(super) deferred_status: Option<(Arc<Status>, Time)>,
    /// The sequence number of the latest *observation* (a single event, such as a vote) from the node's current
    /// process.
    pub seen_seq: u64,
    /// That observation's timestamp, by the hybrid logical clock.
    pub(super) seen_at_ms: u64,
    /// True if the process has restarted but has not sent a status yet.
    pub(super) has_restarted: bool,
    /// The number of observations that never arrived.
    pub dropped: u64,
    pub keys: Option<KeysRead>,
    /// The commit index before its last advance, and when that advance was reported.
    pub last_commit: Option<(u64, Time)>,
    pub last_discard: Option<Discard>,
}

/// The entries that a node has just overwritten.
#[derive(Clone, Debug)]
pub struct Discard {
    pub at: Time,
    from: Index,
    old_log: Tail,
}

impl Discard {
    pub fn term_at(&self, index: Index) -> Option<Term> {
        if index >= self.from { self.old_log.term_at(index) } else { None }
    }
}

impl Node {
    pub fn new(id: Option<NodeId>, name: String, api: String) -> Node {
        Node { id, name, api, ..Node::default() }
    }

    /// Returns true if the node's last status is current.
    pub fn live(&self) -> bool {
        self.conn == Conn::Live
    }

    /// Returns true if the stream is open, even if it is silent.
    pub fn connected(&self) -> bool {
        matches!(self.conn, Conn::Live | Conn::Silent { .. })
    }

    pub fn last_status(&self) -> Option<&Status> {
        self.status.as_ref().map(|(status, _)| &**status)
    }

    pub fn live_status(&self) -> Option<&Status> {
        if self.live() { self.last_status() } else { None }
    }

    pub fn entry_at(&self, index: Index) -> Option<EntryId> {
        Some(EntryId { term: self.log.term_at(index)?, index })
    }

    /// Merges the current status's log tail into `log`. `committed` is the commit index that we knew before.
    pub(super) fn follow_log(&mut self, committed: Index) {
        if let Some((status, _)) = &self.status {
            self.log.follow(&status.tail, Index(status.last), committed);
            self.log.compact(Index(status.first));
        }
    }

    pub(super) fn note_commit(&mut self, before: Option<u64>, now: Time) {
        if let Some((before, status)) = before.zip(self.last_status())
            && status.commit > before
        {
            self.last_commit = Some((before, now));
        }
    }

    /// Remembers the entries that are about to be overwritten. Call this before removing them from the log.
    pub(super) fn note_discard(&mut self, from: Index, now: Time) {
        self.last_discard = Some(Discard { at: now, from, old_log: self.log.clone() });
    }

    /// Returns the age of the node's last status, or 0 if the node is live or has never reported.
    pub fn age_ms(&self, now: Time) -> u64 {
        match (&self.conn, &self.status) {
            (Conn::Live, _) | (_, None) => 0,
            (Conn::Silent { since_run_ms }, _) => now.run_ms.saturating_sub(*since_run_ms),
            (_, Some((_, at))) => now.run_ms.saturating_sub(at.run_ms),
        }
    }
}
