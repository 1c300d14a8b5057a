//! Applies commands to a service: the log time, client sessions, and what is persisted.

use std::fmt;

use bytes::Bytes;

use crate::{
    At, Call, Command, DecodeError, Feature, Footprint as _, LastCall, LogFormat, Meta as _, Operation as _, Persisted,
    Service, SessionCall, SessionId, SessionLimits, SessionRefusal, SessionReply, Skipped, TableChanges, Tracked,
    epoch::{self, Epoch, EpochStart},
    format::{FIRST_FORMAT_ROW, FormatTable},
    sessions::{CallState, Sessions},
    skipped::{ROW, SkippedTable},
};

/// A service behind the log. The entries are applied in order, each once.
#[derive(Clone, Debug, Default)]
pub struct Machine<S: Service> {
    applied: u64,
    /// The log time: the greatest stamp so far.
    now_ms: u64,
    skipped: Tracked<SkippedTable>,
    format: Tracked<FormatTable>,
    epoch: Tracked<Epoch>,
    sessions: Sessions,
    service: S,
}

/// What a log entry did.
#[derive(Clone, Debug)]
pub struct Applied<S: Service> {
    /// One for each call, in their order.
    pub answers: Vec<Answer<S::Reply>>,
    pub events: Vec<S::Event>,
}

/// The reply to a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer<R> {
    /// The entry that ran the call: an earlier one, if this call was sent again.
    pub index: u64,
    pub reply: R,
}

/// What must be written, in one transaction, for the state database to hold the state as of `applied`.
#[derive(Clone, Debug)]
pub struct Changes<S: Service> {
    pub applied: u64,
    pub meta: S::Meta,
    pub tables: Vec<TableChanges>,
    pub records: S::Records,
}

/// Why the state in the database is not one that was written.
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
    /// A machine before the first entry.
    pub fn new() -> Self {
        Self::default()
    }

    /// As [`Machine::new`]. The ids of its service begin after `offset`.
    pub fn with_id_offset(offset: u64) -> Self {
        let mut machine = Self::default();
        machine.service.begin_new_cluster(offset);
        machine
    }

    /// As [`Machine::new`], with the service and the limits of a test.
    pub fn with_limits(service: S, limits: SessionLimits) -> Self {
        Self { service, sessions: Sessions::new(limits), ..Self::default() }
    }

    /// Applies the entry at `index`, which must be the next one.
    pub fn apply(&mut self, index: u64, command: &Command<S::Op>) -> Applied<S> {
        self.advance(index);
        if let Some(elapsed_ms) = command.elapsed_ms {
            self.skip_time(command.stamp_ms, elapsed_ms);
        }
        self.now_ms = self.now_ms.max(command.stamp_ms);
        // The entries that a restore or a recovery makes itself have no stamp.
        if let Some(skipped) = self.epoch().pending_indexes
            && command.stamp_ms > 0
        {
            self.begin_epoch(EpochStart::at(self.now_ms, skipped));
        }
        let at = At { index, now_ms: self.now_ms };
        let mut events = Vec::new();
        let run = |request: &Call<S::Op>| match request.session {
            None => Answer { index, reply: self.run(request, at, &mut events) },
            Some(call) => self.run_once(call, request, at, &mut events),
        };
        let answers = command.calls.iter().map(run).collect();
        Applied { answers, events }
    }

    /// Passes over the entry at `index`, which is not for this machine: the first entry of a leader, a new membership.
    pub fn apply_nothing(&mut self, index: u64) {
        self.advance(index);
        self.service.leader_changed();
    }

    /// Leaves out the next `count` indexes, and as many ids of the service. For a state that continues another one
    /// without an [epoch](Machine::await_epoch): indexes are also tokens and the ids of sessions, which may have been given out.
    pub fn skip(&mut self, count: u64) {
        self.applied += count;
        self.service.begin_new_cluster(count);
    }

    /// Leaves out the next `count` indexes, and lets the next entry of a leader begin a new epoch of ids and tokens.
    pub fn await_epoch(&mut self, count: u64) {
        self.applied += count;
        self.service.begin_new_cluster(0);
        self.set_epoch(Epoch {
            token_offset: self.epoch().token_offset.wrapping_sub(count),
            pending_indexes: Some(count),
        });
    }

    pub fn awaits_epoch(&self) -> bool {
        self.epoch().pending_indexes.is_some()
    }

    /// The token of the last entry.
    pub fn last_token(&self) -> u64 {
        self.applied.wrapping_add(self.epoch().token_offset)
    }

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

    /// Skips the time up to a stamp that is more than `elapsed_ms` away.
    fn skip_time(&mut self, stamp_ms: u64, elapsed_ms: u64) {
        // Before the first stamp, nothing has begun to last.
        let step_ms = if self.now_ms == 0 { 0 } else { stamp_ms.saturating_sub(self.now_ms) };
        let skipped = Skipped(self.skipped().unwrap_or_default().0 + step_ms.saturating_sub(elapsed_ms));
        self.skipped.insert(ROW, skipped);
        self.service.set_format(self.format());
        self.service.set_skipped(skipped);
    }

    fn steady_ms(&self) -> u64 {
        self.skipped().unwrap_or_default().to_steady(self.now_ms)
    }

    fn advance(&mut self, index: u64) {
        let next = self.applied + 1;
        assert!(index == next, "entries are applied in order, each once: entry {next} is next, not {index}");
        self.applied = index;
    }

    fn run(&mut self, request: &Call<S::Op>, at: At, events: &mut Vec<S::Event>) -> S::Reply {
        let op = &request.op;
        if let Some(owner) = op.opens_session() {
            let session = SessionId::new(owner, self.last_token());
            self.sessions.open(session, self.steady_ms());
            return SessionReply::Opened(session).into();
        }
        if let Some(session) = op.joins_session() {
            // To open it again would forget its last call.
            if self.sessions.table.get(&session).is_some() {
                return SessionReply::Refused(SessionRefusal::Reused { session, seq: 0 }).into();
            }
            self.sessions.open(session, self.steady_ms());
            return SessionReply::Opened(session).into();
        }
        if let Some(format) = op.raises_format().filter(|format| *format > self.format()) {
            if format.has(Feature::RetentionBytes) && self.is_unused() {
                self.format.insert(FIRST_FORMAT_ROW, format);
            }
            self.format.insert(ROW, format);
            self.service.set_format(format);
        }
        self.service.apply(request, at, events)
    }

    fn run_once(
        &mut self,
        call: SessionCall,
        request: &Call<S::Op>,
        at: At,
        events: &mut Vec<S::Event>,
    ) -> Answer<S::Reply> {
        let (request_digest, steady_ms) = (request.op.request_digest(), self.steady_ms());
        let (answer, ran) = match self.sessions.check(call, request_digest, steady_ms) {
            Err(refusal) => {
                events.push(refusal.into());
                return Answer { index: at.index, reply: SessionReply::Refused(refusal).into() };
            }
            Ok(CallState::Done(last)) => (Self::repeat(&self.service, last), None),
            Ok(CallState::New) => {
                let reply = self.run(request, at, events);
                let ran = S::keep_reply(&reply).map(|kept| LastCall {
                    seq: call.seq,
                    request_digest,
                    index: at.index,
                    reply: kept.into(),
                });
                (Answer { index: at.index, reply }, ran)
            }
        };
        self.sessions.touch(call.session, steady_ms, ran);
        answer
    }

    /// The answer to a call that has run, if its session still keeps it.
    pub fn kept_answer(&self, call: SessionCall, op: &S::Op) -> Option<Answer<S::Reply>> {
        let last = self.sessions.table.get(&call.session)?.last.as_ref()?;
        (last.seq == call.seq && last.request_digest == op.request_digest()).then(|| Self::repeat(&self.service, last))
    }

    fn repeat(service: &S, last: &LastCall) -> Answer<S::Reply> {
        let reply = service.repeat_reply(&last.reply, last.index);
        Answer { index: last.index, reply: reply.expect("written by this machine, or checked when it was restored") }
    }

    /// The state of the service.
    pub fn service(&self) -> &S {
        &self.service
    }

    /// As [`Service::overhead_bytes`], with the tables of the machine.
    pub fn overhead_bytes(&self) -> u64 {
        let Self { applied: _, now_ms: _, skipped, format, epoch, sessions, service } = self;
        skipped.heap_bytes()
            + format.heap_bytes()
            + epoch.heap_bytes()
            + sessions.heap_bytes()
            + service.overhead_bytes()
    }

    /// See [`Service::take_settings`].
    pub fn take_settings(&mut self, from: &S) {
        self.service.take_settings(from);
    }

    /// The index of the last entry applied.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// The log time.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// The time that was skipped; `None` if no command has had [`Command::elapsed_ms`].
    pub fn skipped(&self) -> Option<Skipped> {
        self.skipped.get(&ROW).copied()
    }

    /// The format that the log has reached with the last entry.
    pub fn format(&self) -> LogFormat {
        match (self.format.get(&ROW), self.skipped()) {
            (Some(format), _) => *format,
            (None, Some(_)) => Feature::SteadyTime.since(),
            (None, None) => LogFormat::default(),
        }
    }

    /// Whether the log has neither a format nor any data yet.
    pub fn is_unused(&self) -> bool {
        self.format.is_empty() && !self.service.has_history()
    }

    /// Whether the log was new when it got a feature, and not upgraded to it.
    pub fn began_with(&self, feature: Feature) -> bool {
        self.format.get(&FIRST_FORMAT_ROW).is_some_and(|first| first.has(feature))
    }

    /// Whether this call would run if it were applied now, because neither it nor a later call of its session has run.
    pub fn is_new_call(&self, call: SessionCall) -> bool {
        self.sessions.is_new(call)
    }

    /// Whether this is the last call of its session that has run.
    pub fn has_run(&self, call: SessionCall) -> bool {
        self.sessions
            .table
            .get(&call.session)
            .and_then(|entry| entry.last.as_ref())
            .is_some_and(|last| last.seq == call.seq)
    }

    /// For how long a session had not been used at the last entry.
    pub fn idle_ms(&self, session: SessionId) -> Option<u64> {
        Some(self.steady_ms().saturating_sub(self.sessions.table.get(&session)?.active_ms))
    }

    /// A hash of everything that replicas must agree on.
    pub fn state_hash(&self) -> u64 {
        let own = self.sessions.table.digest().wrapping_add(self.skipped.digest()).wrapping_add(self.epoch.digest());
        self.service.state_hash(self.now_ms, own)
    }

    /// Takes the changes since the last call, to be written to the state database.
    pub fn take_changes(&mut self) -> Changes<S> {
        let records = self.service.take_records();
        let tables = self.tables().into_iter().map(Persisted::take_changes).filter(|table| !table.is_empty()).collect();
        Changes { applied: self.applied, meta: self.service.meta(self.now_ms, self.state_hash()), tables, records }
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

    /// Every persisted table.
    pub fn tables(&mut self) -> Vec<&mut dyn Persisted> {
        let mut tables = self.service.tables();
        tables.push(&mut self.sessions.table);
        tables.push(&mut self.skipped);
        tables.push(&mut self.format);
        tables.push(&mut self.epoch);
        tables
    }

    /// Completes a new machine whose [`Machine::tables`] have been loaded. It is then the machine that wrote them,
    /// after entry `applied`.
    pub fn restore(
        self,
        applied: u64,
        meta: &S::Meta,
        records: S::Records,
    ) -> Result<Self, RestoreError<S::RestoreError>> {
        self.restore_with(applied, meta, |service| service.restore(meta, records))
    }

    /// As [`Machine::restore`], for records that do not fit into memory at once: `complete` gives them to the service.
    pub fn restore_with(
        self,
        applied: u64,
        meta: &S::Meta,
        complete: impl FnOnce(&mut S) -> Result<(), S::RestoreError>,
    ) -> Result<Self, RestoreError<S::RestoreError>> {
        let machine = self.restore_unverified(applied, meta, complete)?;
        machine.compare_hash(meta).map(|()| machine)
    }

    /// As [`Machine::restore_with`], with any state hash. For the salvage of a database that has lost rows.
    pub fn restore_unverified(
        mut self,
        applied: u64,
        meta: &S::Meta,
        complete: impl FnOnce(&mut S) -> Result<(), S::RestoreError>,
    ) -> Result<Self, RestoreError<S::RestoreError>> {
        self.applied = applied;
        self.now_ms = meta.now_ms();
        self.service.set_format(self.format());
        self.service.set_token_offset(self.epoch().token_offset);
        if let Some(skipped) = self.skipped() {
            self.service.set_skipped(skipped);
        }
        complete(&mut self.service).map_err(RestoreError::Service)?;
        self.sessions.restore();
        for (&session, entry) in self.sessions.table.iter() {
            if let Some(last) = &entry.last {
                let reply = self.service.repeat_reply(&last.reply, last.index);
                reply.map_err(|error| RestoreError::Session { session, error })?;
            }
        }
        Ok(self)
    }

    /// Opens a session again that such a database has lost.
    pub fn revive_session(&mut self, session: SessionId) {
        if self.sessions.table.get(&session).is_some() {
            self.sessions.touch(session, self.steady_ms(), None);
        } else {
            self.sessions.open(session, self.steady_ms());
        }
    }

    /// Checks what [`Machine::restore`] checks, after the rows were given to [`Persisted::check`]. `complete` does that for the
    /// service.
    pub fn check(
        &mut self,
        meta: &S::Meta,
        complete: impl FnOnce(&mut S) -> Result<(), S::RestoreError>,
    ) -> Result<(), RestoreError<S::RestoreError>> {
        self.now_ms = meta.now_ms();
        complete(&mut self.service).map_err(RestoreError::Service)?;
        self.compare_hash(meta)
    }

    fn compare_hash(&self, meta: &S::Meta) -> Result<(), RestoreError<S::RestoreError>> {
        let (written, found) = (meta.state_hash(), self.state_hash());
        if found == written { Ok(()) } else { Err(RestoreError::Hash { written, found }) }
    }
}
