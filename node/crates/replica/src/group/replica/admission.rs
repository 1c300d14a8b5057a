//! Decides whether a request enters the log. Requests from every protocol go through this check, as do predictions.

use raftdeck_raft::{Entry, Index, NodeId, RoleKind};
use raftdeck_state_machine::{At, Feature, Operation as _, SESSION_TTL_MS, SessionCall};
use raftdeck_types::{LogTime, Millis, ReplicaTime};
use serde::{Deserialize, Serialize};

use super::{Replica, proposals::ProposedEntry, sharing::can_share};
use crate::group::{
    Applied, Call, Effects, Full, GroupOp, Guard, MemoryUse, Refused, Reply, Support, Ticket, log_codec,
};

/// What to do with a call that has passed all checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Admitted {
    ToLog,
    /// The call is a claim that would get no job, so it needs no entry.
    NoJobs,
}

/// What would happen to a call in a group. A call that spans several groups visits them in the order of these variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Prediction {
    /// The call has already run in this group under its session, or is running.
    Done,
    Refused,
    Ready,
    /// The call is a claim that would get no job.
    Idle,
}

impl Replica {
    pub fn set_guard(&mut self, guard: Guard) {
        self.guard = guard;
    }

    /// Proposes a request, answers it at once, or lets a claim wait for up to `wait_ticks`.
    pub(super) fn request(
        &mut self,
        ticket: Ticket,
        mut call: Call,
        wait_ticks: u64,
        proposals: &mut Vec<ProposedEntry>,
        now: ReplicaTime,
        effects: &mut Effects,
    ) {
        if let GroupOp::Jobs(op) = &mut call.op
            && !matches!(self.support(Feature::Tasks.since()), Support::All)
        {
            op.leave_out_tasks();
        }
        if self.handle_retry(ticket, &call, proposals, now, effects) {
            return;
        }
        let until_tick = self.ticks + wait_ticks;
        match self.admit(&call, proposals) {
            Err(refused) => effects.replies.push((ticket, Err(refused))),
            Ok(Admitted::NoJobs) if wait_ticks > 0 => self.long_polls.wait(ticket, call, until_tick),
            Ok(Admitted::NoJobs) => {
                let index = Index(self.machine.applied());
                effects.replies.push((ticket, Ok(Applied { index, reply: Reply::NO_JOBS })));
            }
            Ok(Admitted::ToLog) if wait_ticks > 0 && can_share(&call) => self.arrivals.add(ticket, call, until_tick),
            Ok(Admitted::ToLog) => {
                if wait_ticks > 0 {
                    self.long_polls.proposed(ticket, call.clone(), until_tick);
                }
                self.add_to_proposals(proposals, now, Some(ticket), call);
            }
        }
    }

    /// Predicts what would happen to a call if it were requested now. `unix_ms` is this node's estimate of the time.
    #[must_use]
    pub fn predict(&self, call: &Call, unix_ms: LogTime) -> Prediction {
        let machine = &self.machine;
        if let Some(session) = call.session {
            if machine.has_run(session) || self.long_polls.in_flight().any(|poll| poll.session == call.session) {
                return Prediction::Done;
            }
            if !machine.is_new_call(session) {
                return Prediction::Refused;
            }
        }
        let admitted = self.admit(call, &[]);
        if call.op.as_claim().is_some() {
            return if admitted == Ok(Admitted::ToLog) { Prediction::Ready } else { Prediction::Idle };
        }
        let would_expire = call.session.is_some_and(|call| self.is_idle_for(call, SESSION_TTL_MS, unix_ms));
        if admitted.is_err() || would_expire || self.has_conflict(&call.op) {
            Prediction::Refused
        } else {
            Prediction::Ready
        }
    }

    /// Returns whether the call's session has been idle for `duration_ms`. We add the time since the last entry,
    /// because sessions only expire through entries, and an idle group writes none.
    pub(super) fn is_idle_for(&self, call: SessionCall, duration_ms: Millis, unix_ms: LogTime) -> bool {
        let unlogged_ms = unix_ms - self.machine.now();
        self.machine.idle_ms(call.session).is_some_and(|idle_ms| idle_ms + unlogged_ms >= duration_ms)
    }

    /// Whether the state machine would refuse a submit.
    fn has_conflict(&self, op: &GroupOp) -> bool {
        let GroupOp::Jobs(op @ raftdeck_jobs::Op::Submit(submit)) = op else { return false };
        let state = self.machine.service();
        let at = At { index: self.machine.applied(), now: self.machine.now() };
        state.jobs.conflict(submit, at).or_else(|| state.fenced(op, at)).is_some()
    }

    /// Checks whether a call may enter the log. `proposals` will enter the log ahead of it.
    fn admit(&self, call: &Call, proposals: &[ProposedEntry]) -> Result<Admitted, Refused> {
        if self.raft.role() != RoleKind::Leader {
            return Err(Refused::NotLeader { leader: self.raft.leader() });
        }
        // We may have been replaced as leader. If we answered "no jobs", a worker would never look for the new leader.
        // In slow motion we lead on for an audience, which must see the write that will be overwritten.
        let is_for_audience = self.raft.is_slow_motion() && call.op.as_claim().is_none();
        if !self.raft.has_recent_contact() && !is_for_audience {
            return Err(Refused::NoMajority);
        }
        self.check_leases(call)?;
        self.check_format(call)?;
        // A retried call just gets its original answer, so it needs neither room nor a handler.
        if call.session.is_some_and(|session| !self.machine.is_new_call(session)) {
            return Ok(Admitted::ToLog);
        }
        self.check_handlers(&call.op)?;
        self.check_capacity(call, proposals)?;

        // Keep a claim out of the log if it would get no job, unless an earlier attempt may still be in flight.
        let Some(claim) = call.op.as_claim() else { return Ok(Admitted::ToLog) };
        let in_flight = self.long_polls.in_flight().chain(proposals.iter().flat_map(|proposal| &proposal.polls));
        let claims = in_flight.clone().filter_map(|poll| poll.op.as_claim());
        let state = self.machine.service();
        let gets_no_job = state.placement.is_held() || claim.would_get_nothing(&state.jobs, claims);
        let may_be_in_flight = || call.session.is_some_and(|session| self.may_be_in_flight(session, in_flight));
        Ok(if gets_no_job && !may_be_in_flight() { Admitted::NoJobs } else { Admitted::ToLog })
    }

    /// Checks that the user owns the leases in a call. A token is derived from its claim's log index, so a user could
    /// guess it. We refuse a token until that entry is applied. After that, the lease either has a known owner or has
    /// ended for good.
    fn check_leases(&self, call: &Call) -> Result<(), Refused> {
        let (Some(op), Some(user)) = (call.op.as_jobs(), &call.user) else { return Ok(()) };
        let machine = &self.machine;
        for lease in op.leases() {
            if lease.token.0 > machine.last_token() {
                return Err(Refused::AskAgain(format!("no lease has the token {} yet", lease.token.0)));
            }
            if machine.service().jobs.is_foreign(lease, user) {
                return Err(Refused::ForeignLease { job: lease.job.0 });
            }
        }
        Ok(())
    }

    /// Refuses a call that a member may be unable to read.
    fn check_format(&self, call: &Call) -> Result<(), Refused> {
        match self.support(log_codec::format(call)) {
            Support::All => Ok(()),
            Support::Older(node) | Support::Unconfirmed(node) => Err(Refused::OlderRelease(node)),
        }
    }

    /// Refuses a job operation that names an unknown handler. A new leader may not have applied all registrations yet,
    /// so it asks the caller to retry instead.
    fn check_handlers(&self, op: &GroupOp) -> Result<(), Refused> {
        let GroupOp::Jobs(op) = op else { return Ok(()) };
        if let raftdeck_jobs::Op::Submit(submit) = op
            && self.machine.service().jobs.has_missed_declaration(submit)
        {
            return Err(Refused::AskAgain("a worker has just declared the job's task".into()));
        }
        match self.unknown_handler(op) {
            Some(_) if !self.has_applied_own_term() => {
                Err(Refused::AskAgain("the new leader does not know all handlers yet".into()))
            }
            Some(refusal) => Err(refusal),
            None => Ok(()),
        }
    }

    /// Returns the refusal of an operation that names a handler which neither the cluster file nor a worker has.
    #[must_use]
    pub fn unknown_handler(&self, op: &raftdeck_jobs::Op) -> Option<Refused> {
        self.guard.check_handlers(&self.machine.service().jobs, op).err()
    }

    /// Returns the quota for Celery results.
    #[must_use]
    pub fn celery_limit(&self) -> raftdeck_keys::CeleryUse {
        let (memory_bytes, _) = self.memory_limits.smallest(&self.raft);
        self.guard.celery_quota(memory_bytes).for_results()
    }

    /// Refuses a call if disk space, memory, or a limit of the job queue or key-value store leaves no room for it.
    fn check_capacity(&self, call: &Call, proposals: &[ProposedEntry]) -> Result<(), Refused> {
        let state = self.machine.service();
        if let Some(refused) = self.disk_spaces.refusal(&self.raft, call.op.free_space_percent()) {
            return Err(refused);
        }
        if let Some(used) = self.lacks_memory(&call.op, || proposals.iter().map(|p| p.weight_bytes as u64).sum()) {
            return Err(Refused::NoMemory(used, state.largest_holder()));
        }
        let (memory_bytes, _) = self.memory_limits.smallest(&self.raft);
        let full = match &call.op {
            GroupOp::Jobs(op) => state.jobs.limit_reached(op, call.user.as_deref(), memory_bytes).map(Full::Jobs),
            GroupOp::Keys(op) => self.guard.limit_reached(&state.keys, op, memory_bytes),
            GroupOp::Users(_)
            | GroupOp::Placement(_)
            | GroupOp::Upgrade(_)
            | GroupOp::Record(_)
            | GroupOp::Rewind(_) => None,
        };
        full.map_or(Ok(()), |full| Err(Refused::Full(full)))
    }

    /// Returns the memory use if there is no memory left for `op`. `proposed` returns the bytes about to enter the log.
    #[must_use]
    pub fn lacks_memory(&self, op: &GroupOp, proposed: impl FnOnce() -> u64) -> Option<MemoryUse> {
        let (limit, node) = self.memory_limits.smallest(&self.raft);
        let overhead = self.overhead_bytes(limit);
        let state = overhead + self.machine.service().memory_before(op, limit - overhead)?;
        // Also count the entries that will reach the state before `op`: those that are unapplied, uncommitted or about
        // to be proposed.
        let unapplied = self.raft.log().range(Index(self.machine.applied()).next(), self.raft.commit());
        let pending_bytes = self.raft.uncommitted_bytes() + unapplied.iter().map(Entry::weight_bytes).sum::<usize>();
        let log = self.compaction.counted_bytes(&self.raft) + pending_bytes as u64 + proposed();
        (state + log >= limit).then(|| MemoryUse {
            bytes: self.machine.service().memory_bytes() + overhead + log,
            limit,
            node,
        })
    }

    /// Returns a voter that is low on disk space, if this leader refuses new work because no majority has room.
    #[must_use]
    pub fn lacks_disk_space(&self) -> Option<NodeId> {
        match self.disk_spaces.refusal(&self.raft, 100)? {
            Refused::LowDisks(disks) => disks.first().map(|(node, _)| *node),
            _ => None,
        }
    }

    /// Returns whether this long poll may already be in the log, unapplied. If so, it may still get jobs, and we must
    /// not answer "no jobs". A leader knows every long poll of its own term. Those of earlier terms are only known to
    /// be applied once an entry of the current term is.
    fn may_be_in_flight<'a>(&self, call: SessionCall, mut in_flight: impl Iterator<Item = &'a Call>) -> bool {
        !self.has_applied_own_term() || in_flight.any(|poll| poll.session == Some(call))
    }

    /// Returns whether an entry of the current term is applied, and with it everything that earlier leaders committed.
    pub(crate) fn has_applied_own_term(&self) -> bool {
        self.raft.log().term_at(Index(self.machine.applied())) == Some(self.raft.term())
    }
}
