//! Keeps operations out of the log that a member cannot read, that use the lease of another user, that name
//! an unknown handler, or that add to a full store.

use std::collections::BTreeSet;

use raftdeck_keys::CeleryUse;
use raftdeck_machine::Feature;
use raftdeck_raft::{Index, RoleKind};
use raftdeck_shared::cluster::{BENCH_HANDLER, BUILT_IN_HANDLERS, KeySettings};

use super::{Op, Refused, Replica};

/// Most registered handlers that an error lists.
const LISTED_MAX: usize = 20;

/// Decides which requests of clients a replica gets.
#[derive(Clone, Debug)]
pub struct Guard {
    /// The handlers that need no registered worker.
    declared: BTreeSet<String>,
    /// Selects further ones, which no error lists.
    pub is_unlisted: fn(&str) -> bool,
    store_bytes: u64,
    celery_percent: u64,
}

impl Guard {
    /// For a cluster whose file declares these handlers, and has these settings of keys.
    pub fn new(declared: impl IntoIterator<Item = String>, keys: &KeySettings) -> Guard {
        Guard {
            declared: declared.into_iter().chain(BUILT_IN_HANDLERS.map(String::from)).collect(),
            is_unlisted: |name| name == BENCH_HANDLER,
            store_bytes: keys.store_bytes(),
            celery_percent: keys.celery_percent.into(),
        }
    }

    /// Whether a handler needs no registered worker.
    #[must_use]
    pub fn declares(&self, handler: &str) -> bool {
        self.declared.contains(handler) || (self.is_unlisted)(handler)
    }

    /// Checks an operation before the replica gets it.
    ///
    /// # Errors
    /// The answer to its caller.
    pub fn check(&self, replica: &Replica, op: &Op, user: Option<&str>) -> Result<(), Refused> {
        // Nodes write these operations on jobs by themselves.
        let is_unasked = op.as_jobs().is_some() && op.format() >= Feature::SteadyTime.since();
        let awaited = if is_unasked { replica.awaited_upgrade() } else { None };
        // A node that is down and older could neither catch up nor enforce such a grant.
        let needs_all = matches!(op, Op::Users(_) | Op::Placement(_) | Op::Audited(_) | Op::Record(_))
            && op.format() >= Feature::Grants.since();
        let awaited = if needs_all { replica.unconfirmed_reader(op.format()) } else { awaited };
        let older = awaited.or_else(|| replica.older_member(op.format()));
        let checked = older.map_or(Ok(()), |node| Err(Refused::OlderRelease(node)));
        let checked = checked.and_then(|()| check_leases(replica, op, user));
        let checked = checked.and_then(|()| self.check_handlers(replica, op));
        let adds_keys = matches!(op.bare(), Op::Keys(op) if op.adds());
        let full = adds_keys.then(|| replica.machine().service().keys.full(self.store_bytes)).flatten();
        let full = full.or_else(|| self.beyond_celery_quota(replica, op));
        let checked = checked.and(full.map_or(Ok(()), |why| Err(Refused::Full(why))));
        // A follower may be behind, so the leader has the last word.
        let raft = replica.raft();
        checked.map_err(|why| {
            if raft.role() == RoleKind::Leader { why } else { Refused::NotLeader { leader: raft.leader() } }
        })
    }

    fn beyond_celery_quota(&self, replica: &Replica, op: &Op) -> Option<String> {
        let Op::Keys(op) = op.bare() else { return None };
        if !op.adds_to_celery() {
            return None;
        }
        let part = |whole: u64| whole / 100 * self.celery_percent;
        let quota = CeleryUse { store_bytes: part(self.store_bytes), memory_bytes: part(replica.memory_use().limit) };
        replica.machine().service().keys.celery_refusal(op, quota)
    }

    /// A job with a mistyped handler would wait forever.
    fn check_handlers(&self, replica: &Replica, op: &Op) -> Result<(), Refused> {
        let (raft, machine) = (replica.raft(), replica.machine());
        let jobs = &machine.service().jobs;
        let is_known = |name: &str| self.declares(name) || jobs.has_handler(name);
        let mut handlers = op.as_jobs().into_iter().flat_map(|op| op.required_handlers());
        let Some(name) = handlers.find(|name| !is_known(name)) else { return Ok(()) };
        if raft.log().term_at(Index(machine.applied())) != Some(raft.term()) {
            return Err(Refused::AskAgain("the new leader does not know all handlers yet".into()));
        }
        let declared = self.declared.iter().map(String::as_str);
        let known = Vec::from_iter(BTreeSet::from_iter(declared.chain(jobs.handlers().take(LISTED_MAX)))).join(", ");
        Err(Refused::UnknownHandler(format!(
            "there is no handler {name:?}; the cluster file and the workers have {known}"
        )))
    }
}

/// A token is the log index of its claim. Once that entry is applied, the lease is either live, with a known owner, or over for
/// good. Before that its owner is unknown, and a user could have guessed the token.
fn check_leases(replica: &Replica, op: &Op, user: Option<&str>) -> Result<(), Refused> {
    let (Some(op), Some(user)) = (op.as_jobs(), user) else { return Ok(()) };
    let machine = replica.machine();
    for lease in op.leases() {
        if lease.token.0 > machine.applied() {
            return Err(Refused::AskAgain(format!("no lease has the token {} yet", lease.token.0)));
        }
        if machine.service().jobs.is_foreign(lease, user) {
            return Err(Refused::ForeignLease { job: lease.job.0 });
        }
    }
    Ok(())
}
