//! A node as the console knows it: its connection and its last status.

use std::sync::Arc;

use raftdeck_shared::ids::{Index, NodeId, Term};

use super::fact::{KeysRead, Time};
use crate::snapshot::{log_tail::Tail, status::Status};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Conn {
    #[default]
    Connecting,
    Live,
    /// The connection is open, but silent: the process or the network hangs.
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

/// The reasons for a lack of connection that the console shows in a way of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Disconnect {
    NoProcess,
    /// The node runs, and does not accept the credentials, or their absence.
    AccessRefused,
    /// A node of another cluster has refused the stream.
    OtherCluster,
    /// The node runs, and its own certificate has expired.
    CertificateExpired,
}

#[derive(Clone, Debug, Default)]
pub struct Node {
    /// From the cluster file, or from its first status.
    pub id: Option<NodeId>,
    pub name: String,
    pub api: String,
    /// These two are from the first status of its stream.
    pub peer: String,
    pub version: String,
    pub conn: Conn,
    /// It has not been reachable since it was last live.
    pub failed: bool,
    /// Its last status, updated by later observations, and when it came.
    pub status: Option<(Arc<Status>, Time)>,
    /// What is known of its log: more than the end of it that a status has.
    pub log: Tail,
    /// A status that includes observations which have not arrived yet. It is shown together with them.
    pub(super) ahead: Option<(Arc<Status>, Time)>,
    /// The newest observation of the run in `status`.
    pub seen_seq: u64,
    /// Its hybrid time.
    pub(super) seen_at_ms: u64,
    /// The process restarted, and has not sent a status yet.
    pub(super) reborn: bool,
    /// Observations that never arrived.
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
        self.old_log.term_at(index).filter(|_| index >= self.from)
    }
}

impl Node {
    /// A node of which only the address is known.
    pub fn new(id: Option<NodeId>, name: String, api: String) -> Node {
        Node { id, name, api, ..Node::default() }
    }

    /// Its last status is current.
    pub fn live(&self) -> bool {
        self.conn == Conn::Live
    }

    /// The stream is open.
    pub fn connected(&self) -> bool {
        matches!(self.conn, Conn::Live | Conn::Silent { .. })
    }

    pub fn last_status(&self) -> Option<&Status> {
        self.status.as_ref().map(|(status, _)| &**status)
    }

    /// Its last status, if that is current.
    pub fn live_status(&self) -> Option<&Status> {
        self.last_status().filter(|_| self.live())
    }

    /// Takes the end of the log in its present status. Entries up to `committed` were committed before.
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

    /// Call this before the log loses the entries.
    pub(super) fn note_discard(&mut self, from: Index, now: Time) {
        self.last_discard = Some(Discard { at: now, from, old_log: self.log.clone() });
    }

    /// The age of its last status; none for a live node.
    pub fn age_ms(&self, now: Time) -> u64 {
        match (&self.conn, &self.status) {
            (Conn::Live, _) | (_, None) => 0,
            (Conn::Silent { since_run_ms }, _) => now.run_ms.saturating_sub(*since_run_ms),
            (_, Some((_, at))) => now.run_ms.saturating_sub(at.run_ms),
        }
    }
}
