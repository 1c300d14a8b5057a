//! In a *resync*, a follower discards a state database that is corrupt beyond single records, and gets a snapshot.
//! Meanwhile it votes, but stores no entries. If the leader does not consent, the follower rewrites the database
//! instead, which may leave only single records to repair.
//!
//! Invariant: a node never discards a state that the quorum needs. A follower cannot decide this alone, because two
//! followers might decide at the same time. It asks the leader, which counts the follower as lost as soon as it grants
//! the request. A grant is valid only briefly and in its term, and a follower that uses a grant stops responding
//! immediately.

use std::collections::BTreeMap;

use raftdeck_raft::{Database, Index, NodeId, Term};
use raftdeck_types::{Millis, Uptime};
use tracing::{debug, info, warn};

use super::{context::Context, message::Message, replacement::Reason, sending::Sending};
use crate::storage::{Record, StorageError, tasks::StateTask};

/// How often a follower repeats its request, in election timeouts. A new request voids any grant for the previous one.
const ASK_EVERY_TIMEOUTS: u64 = 2;

/// How long the leader counts a follower as lost after a grant, in election timeouts. By then the follower is silent,
/// is asking for a snapshot, or has not used the grant.
const LOST_FOR_TIMEOUTS: u64 = 4 * ASK_EVERY_TIMEOUTS;

/// How long a node waits for consent before it rewrites its database, in election timeouts.
const REWRITE_AFTER_TIMEOUTS: u64 = 4 * ASK_EVERY_TIMEOUTS;

/// Maximum pause between two attempts to rewrite. The pause starts short and grows with the age of the corruption, so
/// that a node soon notices when a transient read error has ended.
const REWRITE_PAUSE_MS_MAX: Millis = Millis(600_000);

/// How long a read error must last before a rewrite gives up the rows that cannot be read.
const READ_ERROR_TIMEOUT_MS: Millis = Millis(120_000);

/// The follower's side of a resync.
#[derive(Debug, Default)]
pub(super) struct Resync {
    /// The first error that has shown the state database to be corrupt.
    corruption: Option<StorageError>,
    /// A record that the peers could not repair so far.
    overdue: Option<Record>,
    /// When we last asked the leader. The time also identifies the request in the leader's grant.
    asked_ms: Option<Uptime>,
    /// The term of the leader that has granted the last request.
    granted_in: Option<Term>,
    rewrite_at_ms: Option<Uptime>,
    first_rewrite_ms: Option<Uptime>,
}

impl Resync {
    pub(super) fn note_corruption(&mut self, cx: &mut Context, error: StorageError) {
        if self.corruption.is_none() {
            warn!("{error}; this state database must be replaced");
            self.corruption = Some(error);
        }
        self.report(cx);
    }

    pub(super) fn set_overdue(&mut self, cx: &mut Context, record: Option<Record>) {
        self.overdue = record;
        self.report(cx);
    }

    pub(super) fn database_replaced(&mut self, cx: &mut Context) {
        *self = Resync::default();
        self.report(cx);
    }

    /// Updates the replica's condition.
    fn report(&self, cx: &mut Context) {
        let is_corrupt = self.corruption.is_some() || self.overdue.is_some();
        cx.replica.set_database(if is_corrupt { Database::Corrupt } else { Database::Sound });
    }

    /// Returns a reason to rebuild the state locally, if the state is blocking progress and the log is complete.
    pub(super) fn reason_to_rebuild(&mut self, cx: &Context) -> Option<Reason> {
        if cx.raft().log().start().index > Index(0) {
            return None;
        }
        if let Some(record) = &self.overdue
            && !cx.replica.awaited().is_empty()
        {
            return Some(Reason::Rebuild(StorageError::Corrupt(format!("no other replica has {record}"))));
        }
        if cx.condition().can_use_database() { None } else { self.corruption.take().map(Reason::Rebuild) }
    }

    /// Returns the task that rewrites the corrupt database, once we have waited long enough for the leader's consent.
    pub(super) fn next_task(&mut self, cx: &Context) -> Option<StateTask> {
        self.corruption.as_ref()?;
        let rewrite_at_ms = *self.rewrite_at_ms.get_or_insert(cx.now + REWRITE_AFTER_TIMEOUTS * cx.election_ms());
        if cx.now < rewrite_at_ms {
            return None;
        }
        let mut live = Vec::new();
        let age_ms = cx.now - self.first_rewrite_ms.unwrap_or(cx.now);
        if self.first_rewrite_ms.is_none() {
            self.first_rewrite_ms = Some(cx.now);
        } else {
            // The digests of the live jobs let a rewrite get past their unreadable rows. Listing all jobs is slow, so
            // the first attempt skips it.
            if cx.condition().can_use_database() {
                live.extend(cx.replica.machine().service().jobs.live().map(|job| (job.id, job.digest())));
            }
            let pause_ms = (age_ms / 2).max(REWRITE_AFTER_TIMEOUTS * cx.election_ms()).min(REWRITE_PAUSE_MS_MAX);
            self.rewrite_at_ms = Some(cx.now + pause_ms);
        }
        let accepts_read_errors = age_ms >= READ_ERROR_TIMEOUT_MS;
        Some(StateTask::Rewrite { bytes_max: cx.spare_disk_bytes(), live, accepts_read_errors })
    }

    pub(super) fn rewritten(&mut self, cx: &mut Context) {
        info!("rewrote the corrupt state database; records that it has lost are repaired from the peers");
        self.corruption = None;
        self.first_rewrite_ms = None;
        self.report(cx);
    }

    /// Records the leader's grant, unless it answers an outdated request.
    pub(super) fn granted(&mut self, term: Term, asked_ms: Uptime) {
        if self.asked_ms == Some(asked_ms) {
            self.granted_in = Some(term);
        }
    }

    /// Asks the leader for a resync if we need one. Returns the reason for the replacement once the leader agrees.
    pub(super) fn ask_leader(&mut self, cx: &mut Context) -> Option<Reason> {
        let granted_in = self.granted_in.take();
        let condition = cx.condition();
        if !condition.needs_new_database() || condition.predates_recovery() || cx.leads() {
            return None;
        }
        let leader = cx.raft().leader()?;
        if self.asked_ms.is_none_or(|asked_ms| cx.now - asked_ms >= ASK_EVERY_TIMEOUTS * cx.election_ms()) {
            self.asked_ms = Some(cx.now);
            cx.send(leader, &Message::ResyncWanted { asked_ms: cx.now });
            return None;
        }
        (granted_in == Some(cx.raft().term())).then_some(Reason::Corrupt)
    }
}

/// The leader's side of a resync.
#[derive(Debug, Default)]
pub(super) struct Grants {
    /// The time of each follower's last request, and the commit index at that time.
    last_requests: BTreeMap<NodeId, (Uptime, Index)>,
    granted_ms: BTreeMap<NodeId, Uptime>,
}

impl Grants {
    /// Handles a follower's request for a resync. We only grant a repeated request, and only if a majority without this
    /// follower has stored everything that was committed at the previous request. This excludes nodes that answer
    /// heartbeats while their disk hangs.
    pub(super) fn request_received(
        &mut self,
        cx: &mut Context,
        sending: &mut Sending,
        follower: NodeId,
        asked_ms: Uptime,
    ) {
        let raft = cx.raft();
        // Only decide once we have committed an entry in our term, and no membership change is in progress.
        let is_settled = raft.log().term_at(raft.commit()) == Some(raft.term())
            && raft.log().membership_index() <= raft.commit()
            && !raft.membership().is_joint();
        if !cx.leads() || !is_settled {
            return;
        }
        let is_recent = |at_ms: Uptime| cx.now - at_ms < LOST_FOR_TIMEOUTS * cx.election_ms();
        let previous = self.last_requests.insert(follower, (cx.now, raft.commit()));
        let Some((_, committed)) = previous.filter(|(at_ms, _)| is_recent(*at_ms)) else { return };
        // A node counts towards the majority if it has stored everything up to `committed`, and has not recently been
        // allowed to resync itself.
        let has_history = |node: NodeId| {
            if node == raft.id() {
                return raft.log().durable() >= committed;
            }
            cx.live_followers().any(|(other, view)| other == node && view.holds(committed))
        };
        let is_lost =
            |node: NodeId| node == follower || self.granted_ms.get(&node).is_some_and(|at_ms| is_recent(*at_ms));
        if !raft.membership().majority_of(|node| !is_lost(node) && has_history(node)) {
            return debug!("{follower} must keep its replica: there is no healthy majority without it");
        }
        // Our own database must be intact, or the follower may hold the only good copy of a record.
        if !sending.check_database(cx, LOST_FOR_TIMEOUTS * cx.election_ms()) {
            return;
        }
        info!("{follower} may give up its replica and resync");
        self.granted_ms.insert(follower, cx.now);
        cx.send(follower, &Message::ResyncGranted { asked_ms });
    }
}
