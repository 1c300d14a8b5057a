//! A *resync*: a follower gives up its replica, and is refilled by its leader. It cannot vote meanwhile.
//!
//! That is the last resort, for a state database that is corrupt beyond single records, or that takes the disk space which the
//! snapshot needs.
//!
//! Invariant: a node never gives up a replica that the quorum needs. It cannot judge that itself, because two nodes might decide
//! at the same time. So it asks its leader, which counts a follower as lost from the moment that it has agreed. A grant holds
//! only in its term and for a short time, and the follower stops answering at once when it uses one.

use std::collections::BTreeMap;

use raftdeck_raft::{Index, NodeId, Term};
use tracing::{debug, info, warn};

use super::{context::Context, message::Message, replacement::Reason};
use crate::storage::{Record, StorageError};

/// A follower asks again after so many election timeouts, and a grant for the earlier request is void then.
const ASK_EVERY: u64 = 2;

/// For so many election timeouts after a grant, the leader counts that follower as lost. By then it is silent or says that it is
/// damaged, or it has not used the grant.
const COUNTS_AS_LOST: u64 = 4 * ASK_EVERY;

/// The side of the follower.
#[derive(Debug, Default)]
pub(super) struct Resync {
    /// The first error that has shown the state database to be corrupt.
    corruption: Option<StorageError>,
    /// A record that the peers could not repair so far.
    overdue: Option<Record>,
    asked_ms: Option<u64>,
    /// The term of the leader that has granted the last request.
    granted_in: Option<Term>,
}

impl Resync {
    pub(super) fn note_corruption(&mut self, error: StorageError) {
        if self.corruption.is_none() {
            warn!("{error}; this state database must be replaced");
            self.corruption = Some(error);
        }
    }

    pub(super) fn is_corrupt(&self) -> bool {
        self.corruption.is_some() || self.overdue.is_some()
    }

    pub(super) fn set_overdue(&mut self, record: Option<&Record>) {
        self.overdue = record.cloned();
    }

    /// A replica that cannot go on with its state needs no other node if its log begins at the first entry.
    pub(super) fn rebuild(&mut self, cx: &Context) -> Option<Reason> {
        if cx.raft().log().start().index > Index(0) {
            return None;
        }
        if let Some(record) = &self.overdue
            && !cx.replica.awaited().is_empty()
        {
            return Some(Reason::Rebuild(StorageError::Damaged(format!("no other replica has {record}"))));
        }
        if cx.replica.is_state_usable() { None } else { self.corruption.take().map(Reason::Rebuild) }
    }

    pub(super) fn granted(&mut self, term: Term, asked_ms: u64) {
        if self.asked_ms == Some(asked_ms) {
            self.granted_in = Some(term);
        }
    }

    /// Asks the leader, if this replica needs a resync. Returns why it is to be replaced now, if the leader has agreed.
    pub(super) fn ask_leader(&mut self, cx: &mut Context, needs_own_space: bool) -> Option<Reason> {
        let granted_in = self.granted_in.take();
        if !self.is_corrupt() && !needs_own_space {
            return None;
        }
        if cx.leads() || cx.raft().is_superseded() {
            return None;
        }
        let leader = cx.raft().leader()?;
        if self.asked_ms.is_none_or(|asked_ms| cx.now_ms - asked_ms >= ASK_EVERY * cx.election_ms()) {
            self.asked_ms = Some(cx.now_ms);
            cx.send(leader, &Message::ResyncWanted { asked_ms: cx.now_ms });
            return None;
        }
        let reason = if needs_own_space { Reason::NoRoom } else { Reason::Corrupt };
        (granted_in == Some(cx.raft().term())).then_some(reason)
    }
}

/// The side of the leader.
#[derive(Debug, Default)]
pub(super) struct Grants {
    /// For each follower that has asked: when it last did, and the commit index at that time.
    asked: BTreeMap<NodeId, (u64, Index)>,
    granted_ms: BTreeMap<NodeId, u64>,
}

impl Grants {
    /// A request is granted when it is repeated, if a majority without this follower has stored what was committed at the request
    /// before. So a node that answers heartbeats with a disk that hangs does not count.
    pub(super) fn wanted(&mut self, cx: &mut Context, follower: NodeId, asked_ms: u64) {
        let raft = cx.raft();
        let is_settled = raft.log().term_at(raft.commit()) == Some(raft.term())
            && raft.log().membership_index() <= raft.commit()
            && !raft.membership().is_joint();
        if !cx.leads() || !is_settled {
            return;
        }
        let is_recent = |at_ms: u64| cx.now_ms - at_ms < COUNTS_AS_LOST * cx.election_ms();
        let before = self.asked.insert(follower, (cx.now_ms, raft.commit()));
        let Some((_, committed)) = before.filter(|(at_ms, _)| is_recent(*at_ms)) else { return };
        let has_history = |node: NodeId| {
            if node == raft.id() {
                return raft.log().durable() >= committed;
            }
            cx.live_followers().any(|(other, view)| other == node && !view.damaged && view.matched >= committed)
        };
        let is_lost =
            |node: NodeId| node == follower || self.granted_ms.get(&node).is_some_and(|at_ms| is_recent(*at_ms));
        if !raft.membership().majority_of(|node| !is_lost(node) && has_history(node)) {
            return debug!("{follower} must keep its replica: there is no healthy majority without it");
        }
        info!("{follower} may give up its replica and resync");
        self.granted_ms.insert(follower, cx.now_ms);
        cx.send(follower, &Message::ResyncGranted { asked_ms });
    }
}
