//! Applies commands to a service, and takes care of log time, client sessions and persistence.
//!
//! Each entry has a *token*: its index plus an offset that changes with each restore or recovery (see `epoch`). Session
//! ids and lease tokens are derived from it, so that they are never issued twice.

use std::fmt;

use bytes::Bytes;
use raftdeck_types::{LogTime, Millis, Stamp, SteadyTime};

use crate::{
    At, Call, Command, DecodeError, Feature, Footprint as _, LastCall, LogFormat, Meta as _, Operation as _, Persisted,
    Rewind, Service, SessionCall, SessionId, SessionLimits, SessionRefusal, SessionReply, Skipped, TableChanges,
    Tracked,
    epoch::{self, Epoch, EpochStart},
    format::{FIRST_FORMAT_ROW, FormatTable},
    sessions::{CallState, Sessions},
    skipped::{OFFSET_ROW, ROW, SkippedTable},
};

/// A replicated state machine that wraps a service. Each log entry must be applied exactly once, in order.
#[derive(Clone, Debug, Default)]
pub struct Machine<S: Service> {
    applied: u64,
    /// The log time: the highest stamp applied so far, minus the stamp offset.
    now: LogTime,
    skipped: Tracked<SkippedTable>,
    format: Tracked<FormatTable>,
    epoch: Tracked<Epoch>,
    sessions: Sessions,
    service: S,
}

/// The result of applying a log entry.
#[derive(Clone, Debug)]
pub struct Applied<S: Service> {
    /// One answer per call, in order.
    pub answers: Vec<Answer<S::Reply>>,
    pub events: Vec<S::Event>,
}

/// The reply to a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer<R> {
    /// The index of the entry that ran the call. For a retried call, this is an earlier entry.
    pub index: u64,
    pub reply: R,
}

/// The changes that bring the state database up to entry `applied`. They must be written in one transaction.
#[derive(Clone, Debug)]
pub struct Changes<S: Service> {
    pub applied: u64,
    pub meta: S::Meta,
    pub tables: Vec<TableChanges>,
    pub records: S::Records,
}

/// Why the state in the database differs from what was written.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum RestoreError<E: fmt::Display> {
    #[error("{0}")]
    Service(E),
    #[error("the answer kept for session {session}: {error}")]
    Session { session: SessionId, error: DecodeError },
    #[error("state hash is {found:016x}, expected {written:016x}")]
    Hash { written: u64, found: u64 },
}

impl<S: Service> Machine<S> {
    /// Creates a machine that has applied no entries.
    pub fn new() -> Self {
        Self::default()
    }

    /// Like [`Machine::new`], but the service's ids begin after `offset`.
    pub fn with_id_offset(offset: u64) -> Self {
        let mut machine = Self::default();
        machine.service.begin_new_cluster(offset);
        machine
    }

    /// Like [`Machine::new`], but with a given service and session limits, for tests.
    pub fn with_limits(service: S, limits: SessionLimits) -> Self {
        Self { service, sessions: Sessions::new(limits), ..Self::default() }
    }

    /// Applies the entry at `index`, which must be the next one.
    pub fn apply(&mut self, index: u64, command: &Command<S::Op>) -> Applied<S> {
        self.advance(index);
        self.set_time(command);
        // A pending epoch starts with the first timestamped entry. Entries made by a restore or recovery have none.
        if let Some(skipped) = self.epoch().pending_indexes
            && command.stamp_ms > Stamp::ZERO
        {
            self.begin_epoch(EpochStart::at(self.now, skipped));
        }
        let at = At { index, now: self.now };
        let mut events = Vec::new();
        let run = |request: &Call<S::Op>| match request.session {
            None => Answer { index, reply: self.run(request, at, &mut events) },
            Some(call) => self.run_once(call, request, at, &mut events),
        };
        let answers = command.calls.iter().map(run).collect();
        Applied { answers, events }
    }

    /// Skips the entry at `index`, which has no command: it is a leader's first entry or a membership change.
    pub fn apply_nothing(&mut self, index: u64) {
        self.advance(index);
        self.service.leader_changed();
    }

    /// Skips `count` log indexes, and as many of the service's ids. Use this to continue an old state without an
    /// [epoch](Machine::await_epoch): tokens and session ids derive from indexes, and may already have been issued.
    pub fn skip(&mut self, count: u64) {
        self.applied += count;
        self.service.begin_new_cluster(count);
    }

    /// Skips `count` log indexes. The next entry from a leader then starts a new epoch of ids and tokens.
    pub fn await_epoch(&mut self, count: u64) {
        self.applied += count;
        self.service.begin_new_cluster(0);
        // Cancel out the skipped indexes, so that tokens only jump once the epoch begins.
        self.set_epoch(Epoch {
            token_offset: self.epoch().token_offset.wrapping_sub(count),
            pending_indexes: Some(count),
        });
    }

    pub fn awaits_epoch(&self) -> bool {
        self.epoch().pending_indexes.is_some()
    }

    /// Returns the token of the last applied entry.
    pub fn last_token(&self) -> u64 {
        self.applied.wrapping_add(self.epoch().token_offset)
    }

    /// Moves the tokens, and the service's ids, forward to the start of the new epoch.
    fn begin_epoch(&mut self, start: EpochStart) {
        let token_offset = self.epoch().token_offset.wrapping_add(start.distance_from(self.last_token()));
        self.set_epoch(Epoch { token_offset, pending_indexes: None });
        self.service.begin_epoch(start);
    }

    fn epoch(&self) -> Epoch {
        self.epoch.get(&epoch::ROW).copied().unwrap_or_default()
    }

    fn set_epoch(&mut self, epoch: Epoch) {
        self.epoch.insert(epoch::ROW, epoch);
        self.service.set_token_offset(epoch.token_offset);
    }

    /// Moves log time to that of a command, and tells the service if it has gone back.
    fn set_time(&mut self, command: &Command<S::Op>) {
        let log_ms = command.stamp_ms.to_log(self.stamp_offset_ms());
        let offset_ms = command.calls.iter().find_map(|call| call.op.raises_stamp_offset());
        let skipped_before = self.skipped().unwrap_or_default();
        if let Some(elapsed_ms) = command.elapsed_ms {
            self.skip_time(log_ms, elapsed_ms);
        }
        self.now = self.now.max(log_ms);
        if let Some(offset_ms) = offset_ms {
            self.raise_stamp_offset(offset_ms);
        }
        // If the log was idle while the clocks were ahead, this entry has both jumps. Only their sum matters.
        let skipped = self.skipped().unwrap_or_default();
        let by_ms = skipped_before.ahead_of(skipped);
        if by_ms > Millis::ZERO {
            self.service.rewind(Rewind { index: self.applied, to_ms: self.now, by_ms, skipped });
        } else if skipped != skipped_before {
            self.service.jump(At { index: self.applied, now: self.now }, skipped.ahead_of(skipped_before));
        }
    }

    /// Records any advance of log time beyond `elapsed_ms` as skipped time.
    fn skip_time(&mut self, log_ms: LogTime, elapsed_ms: Millis) {
        // Nothing can be running before the first timestamp, so there is nothing to skip.
        let step_ms = if self.now == LogTime::ZERO { Millis::ZERO } else { log_ms - self.now };
        let forwards_ms = self.skipped.get(&ROW).copied().unwrap_or(Millis::ZERO);
        self.skipped.insert(ROW, forwards_ms + (step_ms - elapsed_ms));
        self.service.set_format(self.format());
        self.service.set_skipped(self.skipped().unwrap_or_default());
    }

    /// Raises the stamp offset, which sets log time back by as much. A lower offset comes from an outdated entry.
    fn raise_stamp_offset(&mut self, offset_ms: Millis) {
        let by_ms = (offset_ms - self.stamp_offset_ms()).min(self.now - LogTime::ZERO);
        self.now -= by_ms;
        self.skipped.insert(OFFSET_ROW, self.stamp_offset_ms() + by_ms);
        self.service.set_skipped(self.skipped().unwrap_or_default());
    }

    /// Returns the steady time: the log time without clock jumps (see `skipped`).
    fn steady_ms(&self) -> SteadyTime {
        self.skipped().unwrap_or_default().to_steady(self.now)
    }

    fn advance(&mut self, index: u64) {
        let next = self.applied + 1;
        assert!(index == next, "entries are applied in order, each once: entry {next} is next, not {index}");
        self.applied = index;
    }

    /// Runs a call without deduplicating it. The machine opens sessions itself, and passes all else to the service.
    fn run(&mut self, request: &Call<S::Op>, at: At, events: &mut Vec<S::Event>) -> S::Reply {
        let op = &request.op;
        if let Some(owner) = op.opens_session() {
            let session = SessionId::new(owner, self.last_token());
            self.sessions.open(session, self.steady_ms());
            return SessionReply::Opened(session).into();
        }
        if let Some(session) = op.joins_session() {
            // Reopening an existing session would forget its last call.
            if self.sessions.table.get(&session).is_some() {
                return SessionReply::Refused(SessionRefusal::Reused { session, seq: 0 }).into();
            }
            self.sessions.open(session, self.steady_ms());
            return SessionReply::Opened(session).into();
        }
        if let Some(format) = op.raises_format().filter(|format| *format > self.format()) {
            // If the log is still unused, record this as its first format, for `began_with`.
            if format.has(Feature::RetentionBytes) && self.is_unused() {
                self.format.insert(FIRST_FORMAT_ROW, format);
            }
            self.format.insert(ROW, format);
            self.service.set_format(format);
        }
        self.service.apply(request, at, events)
    }

    /// Runs a session's call, or repeats the stored answer if the call has already run.
    fn run_once(
        &mut self,
        call: SessionCall,
        request: &Call<S::Op>,
        at: At,
        events: &mut Vec<S::Event>,
    ) -> Answer<S::Reply> {
        let request_digest = request.op.request_digest();
        let steady_ms = self.steady_ms();
        let (answer, new_call) = match self.sessions.check(call, request_digest, steady_ms) {
            Err(refusal) => {
                events.push(refusal.into());
                return Answer { index: at.index, reply: SessionReply::Refused(refusal).into() };
            }
            Ok(CallState::Done(last)) => (Self::stored_answer(&self.service, last), None),
            Ok(CallState::New) => {
                let reply = self.run(request, at, events);
                let new_call = S::keep_reply(&reply).map(|kept| LastCall {
                    seq: call.seq,
                    request_digest,
                    index: at.index,
                    reply: kept.into(),
                });
                (Answer { index: at.index, reply }, new_call)
            }
        };
        self.sessions.touch(call.session, steady_ms, new_call);
        answer
    }

    /// Returns the answer to a call that has already run, if its session still has it.
    pub fn cached_answer(&self, call: SessionCall, op: &S::Op) -> Option<Answer<S::Reply>> {
        let last = self.sessions.table.get(&call.session)?.last.as_ref()?;
        (last.seq == call.seq && last.request_digest == op.request_digest())
            .then(|| Self::stored_answer(&self.service, last))
    }

    /// Rebuilds the answer to a session's last call from its stored reply.
    fn stored_answer(service: &S, last: &LastCall) -> Answer<S::Reply> {
        let reply = service.repeat_reply(&last.reply, last.index);
        Answer { index: last.index, reply: reply.expect("written by this machine, or checked when it was restored") }
    }

    pub fn service(&self) -> &S {
        &self.service
    }

    /// Like [`Service::overhead_bytes`], but including the machine's own tables.
    pub fn overhead_bytes(&self) -> u64 {
        let Self { applied: _, now: _, skipped, format, epoch, sessions, service } = self;
        skipped.heap_bytes()
            + format.heap_bytes()
            + epoch.heap_bytes()
            + sessions.heap_bytes()
            + service.overhead_bytes()
    }

    /// See [`Service::copy_local_state`].
    pub fn copy_local_state(&mut self, from: &S) {
        self.service.copy_local_state(from);
    }

    /// Returns the index of the last applied entry.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Returns the log time.
    pub fn now(&self) -> LogTime {
        self.now
    }

    /// Returns the skipped time, or `None` if no command has had [`Command::elapsed_ms`] yet.
    pub fn skipped(&self) -> Option<Skipped> {
        let forwards = Skipped::default().plus(*self.skipped.get(&ROW)?);
        Some(Skipped(forwards.0.saturating_sub_unsigned(self.stamp_offset_ms().0)))
    }

    /// Returns by how much the stamps of entries are ahead of log time: the sum of all steps back.
    pub fn stamp_offset_ms(&self) -> Millis {
        self.skipped.get(&OFFSET_ROW).copied().unwrap_or(Millis::ZERO)
    }

    /// Returns the highest stamp applied so far.
    pub fn stamp_ms(&self) -> Stamp {
        self.now.to_stamp(self.stamp_offset_ms())
    }

    /// Returns the log format as of the last applied entry.
    pub fn format(&self) -> LogFormat {
        match (self.format.get(&ROW), self.skipped()) {
            (Some(format), _) => *format,
            (None, Some(_)) => Feature::SteadyTime.since(),
            (None, None) => LogFormat::default(),
        }
    }

    /// Returns whether the log has no recorded format and no data yet.
    pub fn is_unused(&self) -> bool {
        self.format.is_empty() && !self.service.has_history()
    }

    /// Returns whether the log has had a feature from its beginning, rather than through an upgrade.
    pub fn began_with(&self, feature: Feature) -> bool {
        self.format.get(&FIRST_FORMAT_ROW).is_some_and(|first| first.has(feature))
    }

    /// Returns whether this call would run if applied now: neither it nor a later call of its session has run.
    pub fn is_new_call(&self, call: SessionCall) -> bool {
        self.sessions.is_new(call)
    }

    /// Returns whether this is the most recent call that its session has run.
    pub fn has_run(&self, call: SessionCall) -> bool {
        let last = self.sessions.table.get(&call.session).and_then(|entry| entry.last.as_ref());
        last.is_some_and(|last| last.seq == call.seq)
    }

    /// Returns how long a session had been idle as of the last entry.
    pub fn idle_ms(&self, session: SessionId) -> Option<Millis> {
        Some(self.steady_ms() - self.sessions.table.get(&session)?.active_ms)
    }

    /// Returns a hash of all state that replicas must agree on.
    pub fn state_hash(&self) -> u64 {
        let machine_digest =
            self.sessions.table.digest().wrapping_add(self.skipped.digest()).wrapping_add(self.epoch.digest());
        self.service.state_hash(self.now, machine_digest)
    }

    /// Takes the changes since the last call, to be written to the state database.
    pub fn take_changes(&mut self) -> Changes<S> {
        let records = self.service.take_records();
        let tables = self.tables().into_iter().map(Persisted::take_changes).filter(|table| !table.is_empty()).collect();
        Changes { applied: self.applied, meta: self.service.meta(self.now, self.state_hash()), tables, records }
    }

    /// Records that these changes are durable.
    pub fn persisted(&mut self, changes: &Changes<S>) {
        self.service.records_persisted(&changes.records);
    }

    /// See [`Service::evict`]. The changes must be durable.
    pub fn evict(&mut self, changes: &Changes<S>, warm_bytes: u64) {
        self.service.evict(&changes.records, warm_bytes);
    }

    /// See [`Service::absent`].
    pub fn absent(&self, command: &Command<S::Op>) -> Vec<u64> {
        command.calls.iter().flat_map(|call| self.service.absent(&call.op)).collect()
    }

    /// See [`Service::load_values`].
    pub fn load_values(&mut self, values: &[(u64, Bytes)], warm_bytes: u64) {
        self.service.load_values(values, warm_bytes);
    }

    /// Returns all persisted tables.
    pub fn tables(&mut self) -> Vec<&mut dyn Persisted> {
        let mut tables = self.service.tables();
        tables.push(&mut self.sessions.table);
        tables.push(&mut self.skipped);
        tables.push(&mut self.format);
        tables.push(&mut self.epoch);
        tables
    }

    /// Finishes restoring a new machine to its state after entry `applied`, and verifies the state hash. The caller
    /// must first load the [`Machine::tables`].
    pub fn restore(
        self,
        applied: u64,
        meta: &S::Meta,
        records: S::Records,
    ) -> Result<Self, RestoreError<S::RestoreError>> {
        self.restore_with(applied, meta, |service| service.restore(meta, records))
    }

    /// Like [`Machine::restore`], for records too large to load at once. `complete` feeds them to the service.
    pub fn restore_with(
        self,
        applied: u64,
        meta: &S::Meta,
        complete: impl FnOnce(&mut S) -> Result<(), S::RestoreError>,
    ) -> Result<Self, RestoreError<S::RestoreError>> {
        let machine = self.restore_unverified(applied, meta, complete)?;
        machine.compare_hash(meta).map(|()| machine)
    }

    /// Like [`Machine::restore_with`], but ignores the state hash. Used to salvage a database that has lost rows.
    pub fn restore_unverified(
        mut self,
        applied: u64,
        meta: &S::Meta,
        complete: impl FnOnce(&mut S) -> Result<(), S::RestoreError>,
    ) -> Result<Self, RestoreError<S::RestoreError>> {
        self.applied = applied;
        self.now = meta.now();
        self.service.set_format(self.format());
        self.service.set_token_offset(self.epoch().token_offset);
        if let Some(skipped) = self.skipped() {
            self.service.set_skipped(skipped);
        }
        complete(&mut self.service).map_err(RestoreError::Service)?;
        self.sessions.restore();
        // Check that the stored replies decode, because `stored_answer` panics if one does not.
        for (&session, entry) in self.sessions.table.iter() {
            if let Some(last) = &entry.last {
                let reply = self.service.repeat_reply(&last.reply, last.index);
                reply.map_err(|error| RestoreError::Session { session, error })?;
            }
        }
        Ok(self)
    }

    /// Reopens a session that a salvaged database may have lost.
    pub fn revive_session(&mut self, session: SessionId) {
        if self.sessions.table.get(&session).is_some() {
            self.sessions.touch(session, self.steady_ms(), None);
        } else {
            self.sessions.open(session, self.steady_ms());
        }
    }

    /// Verifies a database like [`Machine::restore`] does, once its rows have been passed to [`Persisted::check`].
    /// `complete` verifies the service's part.
    pub fn check(
        &mut self,
        meta: &S::Meta,
        complete: impl FnOnce(&mut S) -> Result<(), S::RestoreError>,
    ) -> Result<(), RestoreError<S::RestoreError>> {
        self.now = meta.now();
        complete(&mut self.service).map_err(RestoreError::Service)?;
        self.compare_hash(meta)
    }

    fn compare_hash(&self, meta: &S::Meta) -> Result<(), RestoreError<S::RestoreError>> {
        let written = meta.state_hash();
        let found = self.state_hash();
        if found == written { Ok(()) } else { Err(RestoreError::Hash { written, found }) }
    }
}
