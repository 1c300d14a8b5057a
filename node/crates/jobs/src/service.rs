//! Connects the job service to the replicated log. The logic of the individual operations is in `ops`.

use std::sync::Arc;

use raftdeck_state_machine::{
    At, Call, DecodeError, EpochStart, Feature, LogFormat, Persisted, Rewind, Service, SessionRefusal, SessionReply,
    Skipped, decode, encode,
};
use raftdeck_types::{JobId, LogTime, Millis};
use serde::{Deserialize, Serialize};

use crate::{
    job::{event::JobEvent, options::JobOption},
    leader::waiting::{self, WaitingClaims},
    ops::{Claim, Op, Reply, SubmitRefusal},
    persist::{JobRecords, Meta, RestoreError},
    state::Jobs,
};

/// The part of a reply that a session stores in order to answer a repeated call.
#[derive(Serialize, Deserialize)]
enum StoredReply {
    /// For a claim we only store the job ids, because the payloads may be megabytes.
    Claim(Vec<JobId>),
    Whole(Reply),
}

impl Jobs {
    /// Applies an operation. Any jobs or schedule that it adds are charged to `user`.
    pub fn execute(&mut self, op: &Op, user: Option<&str>, at: At, events: &mut Vec<JobEvent>) -> Reply {
        self.backpressure.begin_operation();
        // After the operation, we deliver signals to blocked jobs. If older signals are still pending, we only make a
        // few deliveries and leave the backlog to ticks.
        let maximum = if self.blocked.signals.is_empty() { self.moves_max() } else { self.extra_moves() };
        let reply = match user {
            Some(user) if op.new_jobs().next().is_some() => self.apply_for(user, op, at, events),
            _ => op.apply(self, at, events),
        };
        if !self.blocked.signals.is_empty() && !matches!(op, Op::Tick) {
            self.deliver_signals(maximum, at, events);
        }
        reply
    }

    /// Applies an operation that adds jobs on behalf of a user, subject to the user's quota ("share").
    fn apply_for(&mut self, user: &str, op: &Op, at: At, events: &mut Vec<JobEvent>) -> Reply {
        // The leader has already checked the user's share, but could not account for submits in flight.
        if matches!(op, Op::Submit(_))
            && let Some(limit) = self.new_jobs_refusal(user, op)
        {
            events.push(JobEvent::Refused { reason: limit.to_string() });
            return Reply::Submitted(Err(SubmitRefusal::BeyondShare(limit.to_string())));
        }
        self.ledger.caller = Some(user.into());
        let reply = op.apply(self, at, events);
        self.ledger.caller = None;
        reply
    }

    /// Returns whether a job may be left for a waiting claim after the claims in flight have been applied.
    pub fn has_more<'a>(&self, in_flight: impl Iterator<Item = &'a Claim>) -> bool {
        waiting::unclaimed(self, in_flight) > 0
    }

    /// Chooses the `waiting` claims that are worth proposing now, and returns them in order with their numbers. A claim
    /// without a session may be reduced to fewer jobs, so that other workers get some too. `proposed` are the
    /// operations that will precede the claims in the log.
    pub fn choose_waiting<'a>(
        &self,
        waiting: &WaitingClaims,
        proposed: impl Iterator<Item = &'a Op>,
        in_flight: impl Iterator<Item = &'a Claim>,
    ) -> Vec<(u64, Claim)> {
        // A new job with options other than a key probably cannot start yet, so don't propose claims for it now.
        let allows_start = |option: &JobOption| matches!(option, JobOption::Key(_) | JobOption::UnknownHandler);
        let is_plain = |op: &&Op| matches!(op, Op::Submit(submit) if submit.options().all(allows_start));
        waiting::choose(self, waiting, proposed.filter(is_plain).flat_map(Op::new_jobs), in_flight)
    }
}

impl Service for Jobs {
    type Op = Op;
    type Reply = Reply;
    type Event = JobEvent;
    type Meta = Meta;
    type Records = JobRecords;
    type RestoreError = RestoreError;

    fn apply(&mut self, call: &Call<Op>, at: At, events: &mut Vec<JobEvent>) -> Reply {
        self.execute(&call.op, call.user.as_deref(), at, events)
    }

    fn next_due_ms(&self) -> Option<LogTime> {
        // A signal that has not reached all its jobs is due immediately.
        let signals = (!self.blocked.signals.is_empty()).then_some(LogTime::ZERO);
        let others = [
            self.keys.due_ms(&self.bounds, &self.ledger).map(|due_ms| self.skipped.to_log(due_ms)),
            self.schedules.due_ms(),
            self.rewinds.has_unplanned_schedules().then_some(LogTime::ZERO),
            self.limited.due_ms().map(|due_ms| self.rewinds.to_log(due_ms)),
            (!self.limited.sweeps.is_empty()).then_some(LogTime::ZERO),
            self.uniques
                .due_ms()
                .filter(|_| self.format.has(Feature::FairSteps))
                .map(|due_ms| self.rewinds.to_log(due_ms)),
            self.workers.due_ms().map(|due_ms| self.skipped.to_log(due_ms)),
        ];
        // While storage is behind, don't ask for ticks that would change more jobs.
        let job = self.due.first(self.skipped).map(|(due_ms, _)| due_ms);
        let sweep = self.rewinds.has_unadjusted_jobs().then_some(LogTime::ZERO);
        let job_times = if self.backpressure.is_behind() { [None; 3] } else { [job, signals, sweep] };
        others.into_iter().chain(job_times).flatten().min()
    }

    /// Encodes what the session must store to answer a repeat of the call. `None` means that a repeat runs again.
    fn keep_reply(reply: &Reply) -> Option<Vec<u8>> {
        let kept = match reply {
            Reply::Claimed(jobs) if jobs.is_empty() => return None,
            // The leader will propose the call again with a newer record, so it must not count as answered.
            reply if reply.is_outdated() => return None,
            // The client will retry the same call once there may be room.
            Reply::Submitted(Err(SubmitRefusal::QueueFull { .. } | SubmitRefusal::BeyondShare(_))) => return None,
            Reply::Claimed(jobs) => StoredReply::Claim(jobs.iter().map(|job| job.id).collect()),
            reply => StoredReply::Whole(reply.clone()),
        };
        Some(encode(&kept, 32))
    }

    /// A repeated claim returns the jobs that it still holds a lease on, with their current deadlines. The other jobs
    /// are omitted, since the token would be refused for them anyway.
    fn repeat_reply(&self, kept: &[u8], index: u64) -> Result<Reply, DecodeError> {
        Ok(match decode(kept)? {
            StoredReply::Claim(ids) => Reply::Claimed(self.still_leased(&ids, self.token_at(index))),
            StoredReply::Whole(reply) => reply,
        })
    }

    fn tables(&mut self) -> Vec<&mut dyn Persisted> {
        self.tables()
    }

    fn take_records(&mut self) -> JobRecords {
        self.take_changed()
    }

    fn records_persisted(&mut self, records: &JobRecords) {
        self.persisted(records);
    }

    fn evict(&mut self, records: &JobRecords, warm_bytes: u64) {
        self.cool(records, warm_bytes);
    }

    fn meta(&self, now: LogTime, state_hash: u64) -> Meta {
        let Self { next_id, finish_seq, finished_digest, .. } = *self;
        Meta { next_id, now, finish_seq, finished_digest, state_hash }
    }

    fn restore(&mut self, meta: &Meta, live: JobRecords) -> Result<(), RestoreError> {
        self.complete(meta, live.jobs.into_iter().map(Arc::unwrap_or_clone).map(crate::Stored::Job))
    }

    fn copy_local_state(&mut self, from: &Self) {
        self.statistics = from.statistics.clone();
    }

    fn set_skipped(&mut self, skipped: Skipped) {
        self.skipped = skipped;
    }

    fn rewind(&mut self, rewind: Rewind) {
        self.begin_rewind(rewind);
    }

    fn jump(&mut self, at: At, by_ms: Millis) {
        self.follow_jump(at, by_ms);
    }

    fn set_format(&mut self, format: LogFormat) {
        self.format = format;
        self.ledger.format = format;
    }

    fn changed_bytes(&self) -> u64 {
        self.changed_bytes
    }

    fn begin_new_cluster(&mut self, count: u64) {
        self.next_id.0 += count;
        self.watch_parents_again();
    }

    fn begin_epoch(&mut self, start: EpochStart) {
        self.next_id.0 += start.distance_from(self.next_id.0 % JobId::PER_GROUP);
    }

    fn set_token_offset(&mut self, offset: u64) {
        self.token_offset = offset;
    }

    fn state_hash(&self, now: LogTime, sessions_digest: u64) -> u64 {
        self.hash(now, sessions_digest)
    }
}

impl From<SessionReply> for Reply {
    fn from(reply: SessionReply) -> Self {
        match reply {
            SessionReply::Opened(session) => Self::SessionOpened { session },
            SessionReply::Refused(refusal) => Self::SessionRefused(refusal),
        }
    }
}

impl From<SessionRefusal> for JobEvent {
    fn from(refusal: SessionRefusal) -> Self {
        Self::Refused { reason: refusal.to_string() }
    }
}
