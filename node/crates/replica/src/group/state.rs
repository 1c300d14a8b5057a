//! The replicated state: jobs, coordination keys, users and placement. They share one log, with its time, sessions and
//! snapshots.
//!
//! Job operations are encoded exactly as they were before keys existed, and a cluster that uses no keys has the same
//! state hash as before. We can therefore read older data.

use std::fmt;

use bytes::Bytes;
use raftdeck_jobs::{JobEvent, JobRecords, Jobs, Meta, RestoreError, SubmitRefusal};
use raftdeck_keys::Keys;
use raftdeck_placement::Placement;
use raftdeck_state_machine::{
    At, Call, DecodeError, EpochStart, LogFormat, Operation, Persisted, Rewind, Service, SessionId, SessionOwner,
    SessionReply, Skipped, decode, encode,
};
use raftdeck_types::{LogTime, Millis};
use raftdeck_users::{
    Users,
    audit::{self, AuditLog, Note},
};
use serde::{Deserializer, Serializer};

use super::{
    Applied, audited,
    log_codec::{self, KEYS},
};

/// Jobs and keys are each guaranteed 1/`RESERVE_SHARE` of the memory limit, so that a full queue cannot block locks.
const RESERVE_SHARE: u64 = 16;

/// What the replicas of a group agree on.
#[derive(Clone, Debug, Default)]
pub struct State {
    pub jobs: Jobs,
    pub keys: Keys,
    pub users: Users,
    pub placement: Placement,
    pub audit: AuditLog,
}

/// An operation. The other variants are boxed so that they don't make job operations larger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupOp {
    Jobs(raftdeck_jobs::Op),
    Keys(Box<raftdeck_keys::Op>),
    Users(Box<raftdeck_users::Op>),
    Placement(Box<raftdeck_placement::Op>),
    /// Raises the format of the log. Only a leader proposes it.
    Upgrade(LogFormat),
    /// Adds an audit log entry for something that is not a single operation, such as a bulk action.
    Record(Box<(Note, audit::Outcome)>),
    /// Sets log time back, by raising the stamp offset to this many milliseconds. Only a leader proposes it.
    Rewind(Millis),
}

/// The reply to an operation. Replies from the machine itself, such as those about sessions, are in `Jobs`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Jobs(raftdeck_jobs::Reply),
    Keys(Box<raftdeck_keys::Reply>),
    Users(Box<raftdeck_users::Reply>),
    Placement(Box<Result<(), raftdeck_placement::Refusal>>),
    Upgraded,
    Recorded,
    Rewound,
}

impl GroupOp {
    /// Returns whether this is an operation that the leader attaches to a client's operation on its own initiative.
    pub fn is_added_by_leader(&self) -> bool {
        match self {
            Self::Placement(op) => matches!(
                **op,
                raftdeck_placement::Op::Found(_)
                    | raftdeck_placement::Op::Agree(_)
                    | raftdeck_placement::Op::RecordFiles(_)
            ),
            Self::Upgrade(_) => true,
            Self::Jobs(_) | Self::Keys(_) | Self::Users(_) | Self::Record(_) | Self::Rewind(_) => false,
        }
    }

    pub(crate) fn as_claim(&self) -> Option<&raftdeck_jobs::Claim> {
        self.as_jobs()?.as_claim()
    }

    pub(crate) fn as_jobs(&self) -> Option<&raftdeck_jobs::Op> {
        if let Self::Jobs(op) = self { Some(op) } else { None }
    }
}

impl From<raftdeck_jobs::Op> for GroupOp {
    fn from(op: raftdeck_jobs::Op) -> Self {
        Self::Jobs(op)
    }
}

impl From<raftdeck_keys::Op> for GroupOp {
    fn from(op: raftdeck_keys::Op) -> Self {
        Self::Keys(Box::new(op))
    }
}

impl From<raftdeck_placement::Op> for GroupOp {
    fn from(op: raftdeck_placement::Op) -> Self {
        Self::Placement(Box::new(op))
    }
}

impl fmt::Display for GroupOp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Jobs(op) => op.fmt(f),
            Self::Keys(op) => op.fmt(f),
            Self::Users(op) => op.fmt(f),
            Self::Placement(op) => op.fmt(f),
            Self::Upgrade(format) => write!(f, "begin log format {}", format.0),
            Self::Record(_) => f.write_str("add to the audit log"),
            Self::Rewind(_) => f.write_str("time goes back with the clocks"),
        }
    }
}

impl Operation for GroupOp {
    type Note = Note;

    const TICK: Self = Self::Jobs(raftdeck_jobs::Op::TICK);

    fn write<S: Serializer>(call: &Call<Self>, serializer: S) -> Result<S::Ok, S::Error> {
        log_codec::write(call, serializer)
    }

    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Call<Self>, D::Error> {
        log_codec::read(deserializer)
    }

    fn opens_session(&self) -> Option<SessionOwner> {
        self.as_jobs().and_then(Operation::opens_session)
    }

    fn joins_session(&self) -> Option<SessionId> {
        self.as_jobs().and_then(Operation::joins_session)
    }

    fn raises_format(&self) -> Option<LogFormat> {
        if let Self::Upgrade(format) = self { Some(*format) } else { None }
    }

    fn raises_stamp_offset(&self) -> Option<Millis> {
        if let Self::Rewind(offset_ms) = self { Some(*offset_ms) } else { None }
    }

    fn request_digest(&self) -> u64 {
        match self {
            Self::Jobs(op) => op.request_digest(),
            Self::Keys(op) => raftdeck_state_machine::digest(op),
            Self::Users(op) => raftdeck_state_machine::digest(op),
            Self::Placement(op) => raftdeck_state_machine::digest(op),
            Self::Upgrade(format) => raftdeck_state_machine::digest(format),
            Self::Record(record) => raftdeck_state_machine::digest(record),
            Self::Rewind(offset_ms) => raftdeck_state_machine::digest(offset_ms),
        }
    }

    fn weight_bytes(&self) -> usize {
        match self {
            Self::Jobs(op) => op.weight_bytes(),
            Self::Keys(op) => op.weight_bytes(),
            Self::Users(op) => encode(op, 64).len(),
            Self::Placement(op) => encode(op, 64).len(),
            Self::Upgrade(_) | Self::Rewind(_) => 0,
            Self::Record(record) => record.0.request.len(),
        }
    }

    fn free_space_percent(&self) -> u64 {
        match self {
            Self::Jobs(op) => op.free_space_percent(),
            Self::Keys(op) if op.adds() => 100,
            Self::Keys(_)
            | Self::Users(_)
            | Self::Placement(_)
            | Self::Upgrade(_)
            | Self::Record(_)
            | Self::Rewind(_) => 0,
        }
    }

    fn may_follow(&self, earlier: &Self) -> bool {
        match (self, earlier) {
            (Self::Jobs(op), Self::Jobs(earlier)) => op.may_follow(earlier),
            _ => true,
        }
    }
}

impl Reply {
    /// The reply to a claim that got no jobs and changed nothing.
    pub(super) const NO_JOBS: Reply = Reply::Jobs(raftdeck_jobs::Reply::Claimed(Vec::new()));
}

impl From<SessionReply> for Reply {
    fn from(reply: SessionReply) -> Self {
        Self::Jobs(reply.into())
    }
}

impl Applied<Reply> {
    /// Unwraps the reply to an operation on jobs.
    ///
    /// # Panics
    /// Panics if the reply is from another service.
    #[must_use]
    pub fn of_jobs(self) -> Applied {
        match self.reply {
            Reply::Jobs(reply) => Applied { index: self.index, reply },
            reply => panic!("not the reply to an operation on jobs: {reply:?}"),
        }
    }
}

impl State {
    /// Runs a call on the service that it belongs to.
    fn execute(&mut self, call: &Call<GroupOp>, at: At, events: &mut Vec<JobEvent>) -> Reply {
        match &call.op {
            // While a restored cluster is on hold, no job moves and no claim gets a job. A tick only continues a large
            // key operation that has already begun.
            GroupOp::Jobs(raftdeck_jobs::Op::Tick) if self.placement.is_held() => {
                if self.keys.in_flight().is_some() {
                    self.keys.tick(at);
                }
                Reply::Jobs(raftdeck_jobs::Reply::Ticked { moved: 0 })
            }
            GroupOp::Jobs(raftdeck_jobs::Op::Claim(_)) if self.placement.is_held() => Reply::NO_JOBS,
            GroupOp::Jobs(op) => {
                if matches!(op, raftdeck_jobs::Op::Tick) {
                    self.keys.tick(at);
                }
                // Refuse a fenced submit if its sender has lost the lock.
                let lost_lock = self.fence(op, at).filter(|(lock, token)| !self.keys.passes_fence(lock, *token));
                Reply::Jobs(match lost_lock {
                    Some((lock, token)) => raftdeck_jobs::Reply::Submitted(Err(SubmitRefusal::Fenced {
                        lock: lock.as_str().into(),
                        token,
                    })),
                    None => self.jobs.execute(op, call.user.as_deref(), at, events),
                })
            }
            GroupOp::Keys(op) => Reply::Keys(Box::new(self.keys.apply(op, at))),
            GroupOp::Users(op) => Reply::Users(Box::new(self.users.apply(op, at))),
            GroupOp::Placement(op) => Reply::Placement(Box::new(self.placement.apply(op))),
            GroupOp::Upgrade(_) => Reply::Upgraded,
            GroupOp::Rewind(_) => Reply::Rewound,
            GroupOp::Record(record) => {
                let (note, outcome) = &**record;
                self.audit.add(note, outcome.clone(), at);
                Reply::Recorded
            }
        }
    }

    /// Returns the memory used by data that users have added and can remove.
    pub fn memory_bytes(&self) -> u64 {
        self.jobs.live_bytes() + self.keys.memory_bytes()
    }

    /// Describes the largest consumer of memory.
    pub fn largest_holder(&self) -> Option<String> {
        let keys_bytes = self.keys.memory_bytes();
        if keys_bytes > self.jobs.live_bytes() {
            return Some(format!("keys and their history hold {:.1} MB", keys_bytes as f64 / 1e6));
        }
        self.jobs.largest_holder()
    }

    /// Returns how much of [`State::memory_bytes`] counts against `limit` for `op`. `None` if it adds no lasting data.
    pub fn memory_before(&self, op: &GroupOp, limit: u64) -> Option<u64> {
        let jobs = || self.jobs.live_bytes();
        let keys = self.keys.memory_bytes();
        let reserve = limit / RESERVE_SHARE;
        // The other service's use only counts up to `limit - reserve`, so each service can always use its reserve.
        let counted_bytes = |own: u64, other: u64| own + other.min(limit - reserve);
        match op {
            // The jobs of a full cluster must still be able to finish.
            GroupOp::Jobs(raftdeck_jobs::Op::Report(report)) if report.progress.bytes() > 0 => {
                Some(counted_bytes(jobs(), keys).saturating_sub(reserve))
            }
            GroupOp::Jobs(op) if self.jobs.held_by_workers(op).is_some_and(|held| held > reserve) => {
                Some(counted_bytes(jobs(), keys).saturating_sub(reserve))
            }
            // A client that repeats a submit must learn its outcome, even while keys fill the memory.
            GroupOp::Jobs(op) if self.jobs.is_repeated_submit(op) => None,
            GroupOp::Jobs(op) if op.adds_data() => Some(counted_bytes(jobs(), keys)),
            GroupOp::Keys(op) if op.adds() && !self.keys.awaits_next_revision() => {
                // Celery's results must not use up the reserve of locks.
                let results = if op.adds_to_celery() { 0 } else { self.keys.celery_use().memory_bytes.min(keys) };
                Some(counted_bytes(keys - results, jobs() + results))
            }
            _ => None,
        }
    }

    /// Returns the refusal for a submit whose sender has lost its lock.
    pub fn fenced(&self, op: &raftdeck_jobs::Op, at: At) -> Option<SubmitRefusal> {
        let (lock, token) = self.fence(op, at)?;
        (!self.keys.holds_lock(&lock, token)).then(|| SubmitRefusal::Fenced { lock: lock.as_str().into(), token })
    }

    /// Returns the lock that the sender of a submit must hold, and its token.
    fn fence(&self, op: &raftdeck_jobs::Op, at: At) -> Option<(String, i64)> {
        let raftdeck_jobs::Op::Submit(submit) = op else { return None };
        // The leader has already checked the lock in group 1.
        if submit.read.as_ref().is_some_and(|read| read.lock.is_some()) {
            return None;
        }
        let (lock, token) = submit.fences().pop_first()?;
        if submit.is_repeat(&self.jobs, at.now) {
            return None;
        }
        Some((lock.as_str().to_owned(), token))
    }
}

impl Service for State {
    type Op = GroupOp;
    type Reply = Reply;
    type Event = JobEvent;
    type Meta = Meta;
    type Records = JobRecords;
    type RestoreError = RestoreError;

    fn apply(&mut self, call: &Call<GroupOp>, at: At, events: &mut Vec<JobEvent>) -> Reply {
        let reply = self.execute(call, at, events);
        if let Some(note) = &call.audit
            && let Some(outcome) = audited::outcome(&reply)
        {
            self.audit.add(note, outcome, at);
        }
        reply
    }

    fn next_due_ms(&self) -> Option<LogTime> {
        // While the cluster is on hold, we only tick to finish a large key operation that a client has started.
        if self.placement.is_held() {
            return self.keys.in_flight().is_some().then_some(LogTime::ZERO);
        }
        self.jobs.next_due_ms().into_iter().chain(self.keys.next_due_ms()).min()
    }

    fn pieces_done(&self) -> u64 {
        self.keys.pieces_done()
    }

    fn keep_reply(reply: &Reply) -> Option<Vec<u8>> {
        match reply {
            Reply::Jobs(reply) => Jobs::keep_reply(reply),
            Reply::Keys(reply) => Some([&[KEYS], &encode(reply, 64)[..]].concat()),
            // These calls have no session.
            Reply::Users(_) | Reply::Placement(_) | Reply::Upgraded | Reply::Recorded | Reply::Rewound => None,
        }
    }

    fn repeat_reply(&self, kept: &[u8], index: u64) -> Result<Reply, DecodeError> {
        match kept {
            [KEYS, reply @ ..] => decode(reply).map(Reply::Keys),
            _ => self.jobs.repeat_reply(kept, index).map(Reply::Jobs),
        }
    }

    fn overhead_bytes(&self) -> u64 {
        // The placement table has one short row for each group.
        // Entries of the audit log leave memory with the next write.
        let Self { jobs, keys, users, placement: _, audit: _ } = self;
        jobs.bounded_bytes() + keys.overhead_bytes() + users.memory_bytes()
    }

    fn tables(&mut self) -> Vec<&mut dyn Persisted> {
        let mut tables = Service::tables(&mut self.jobs);
        tables.extend(self.keys.tables());
        tables.extend(self.users.tables());
        tables.extend(self.audit.tables());
        tables.extend(self.placement.persisted());
        tables
    }

    fn take_records(&mut self) -> JobRecords {
        self.jobs.take_records()
    }

    fn changed_bytes(&self) -> u64 {
        self.jobs.changed_bytes()
    }

    fn records_persisted(&mut self, records: &JobRecords) {
        self.jobs.records_persisted(records);
        self.keys.persisted();
        self.audit.persisted();
    }

    fn evict(&mut self, records: &JobRecords, warm_bytes: u64) {
        self.jobs.evict(records, warm_bytes);
    }

    fn absent(&self, op: &GroupOp) -> Vec<u64> {
        if let GroupOp::Keys(op) = op { self.keys.absent_for(op) } else { Vec::new() }
    }

    fn load_values(&mut self, values: &[(u64, Bytes)], warm_bytes: u64) {
        self.keys.load_values(values, warm_bytes);
    }

    fn meta(&self, now: LogTime, state_hash: u64) -> Meta {
        self.jobs.meta(now, state_hash)
    }

    fn restore(&mut self, meta: &Meta, live: JobRecords) -> Result<(), RestoreError> {
        self.keys.restore();
        self.jobs.restore(meta, live)
    }

    fn copy_local_state(&mut self, from: &Self) {
        self.jobs.copy_local_state(&from.jobs);
    }

    fn leader_changed(&mut self) {
        self.keys.leader_changed();
    }

    fn set_skipped(&mut self, skipped: Skipped) {
        self.jobs.set_skipped(skipped);
        self.keys.set_skipped(skipped);
    }

    fn rewind(&mut self, rewind: Rewind) {
        self.jobs.rewind(rewind);
    }

    fn jump(&mut self, at: At, by_ms: Millis) {
        self.jobs.jump(at, by_ms);
    }

    fn set_format(&mut self, format: LogFormat) {
        self.jobs.set_format(format);
        self.keys.set_format(format);
    }

    fn has_history(&self) -> bool {
        self.jobs.total_counts().finished() > 0
    }

    fn begin_new_cluster(&mut self, count: u64) {
        self.jobs.begin_new_cluster(count);
        self.keys.skip_revisions(count, self.placement.origin().generation > 0);
    }

    fn begin_epoch(&mut self, start: EpochStart) {
        self.jobs.begin_epoch(start);
        self.keys.skip_revisions(start.distance_from(self.keys.revision().cast_unsigned()), true);
    }

    fn set_token_offset(&mut self, offset: u64) {
        self.jobs.set_token_offset(offset);
    }

    fn state_hash(&self, now: LogTime, sessions_digest: u64) -> u64 {
        let others = [self.keys.digest(), self.users.digest(), self.placement.digest(), self.audit.digest()];
        self.jobs.state_hash(now, others.into_iter().fold(sessions_digest, u64::wrapping_add))
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_jobs::{NewJob, Submit};
    use raftdeck_keys::{Action, Done, Outcome, Put};
    use raftdeck_state_machine::{Call, SessionCall, TableChanges};
    use raftdeck_types::Stamp;

    use super::*;
    use crate::group::{Command, Machine};

    fn put(key: &'static str) -> GroupOp {
        let put = Put { key: key.into(), value: "v".into(), returns_previous: true, ..Put::default() };
        raftdeck_keys::Op::Do(Action::Put(put)).into()
    }

    #[test]
    fn operations_on_jobs_have_the_bytes_that_they_always_had() {
        let submit = || raftdeck_jobs::Op::Submit(Submit::of(vec![NewJob::default()]));
        for op in [submit(), raftdeck_jobs::Op::Tick, raftdeck_jobs::Op::OPEN_SESSION] {
            let command = Command::of(Stamp(7), op.clone(), None);
            assert_eq!(command.encode(), raftdeck_jobs::Command::of(Stamp(7), op, None).encode());
            assert_eq!(Command::decode(&command.encode()), Ok(command));
        }
        assert_eq!(size_of::<GroupOp>(), size_of::<raftdeck_jobs::Op>(), "operations on jobs are not larger");
        let calls = [submit().into(), put("a"), submit().into()].map(Call::of);
        let mixed = Command { stamp_ms: Stamp(7), elapsed_ms: None, calls: calls.to_vec() };
        assert_eq!(Command::decode(&mixed.encode()), Ok(mixed));
    }

    #[test]
    fn the_format_only_rises_and_only_to_one_that_this_release_reads() {
        let mut machine = Machine::new();
        let upgrade = |format| Command::of(Stamp(1), GroupOp::Upgrade(LogFormat(format)), None);
        let steady = Command { elapsed_ms: Some(Millis(1)), ..Command::of(Stamp(1), GroupOp::TICK, None) };
        for (command, format) in [
            (Command::of(Stamp(1), put("a"), None), 0),
            (steady.clone(), 4),
            (upgrade(5), 5),
            (upgrade(4), 5),
            (steady, 5),
        ] {
            machine.apply(machine.applied() + 1, &Command::decode(&command.encode()).unwrap());
            assert_eq!(
                (machine.format(), machine.take_changes().records.format),
                (LogFormat(format), LogFormat(format))
            );
        }
        assert!(Command::decode(&upgrade(LogFormat::NEWEST.0 + 1).encode()).is_err());
    }

    #[test]
    fn new_jobs_and_log_lines_need_memory_but_repeats_and_counts_do_not() {
        use raftdeck_jobs::{JobId, Lease, LeaseToken, Op, Progress, Report};

        let submit = |keys: &[&str]| {
            let job = |key: &&str| NewJob { idempotency_key: Some((*key).into()), ..NewJob::default() };
            Op::Submit(Submit::of(keys.iter().map(job).collect()))
        };
        let lease = Lease { job: JobId(1), token: LeaseToken(1) };
        let report = |log| Op::Report(Report { lease, progress: Box::new(Progress { log, ..Progress::default() }) });
        let mut machine = Machine::new();
        machine.apply(1, &Command::of(Stamp(1), submit(&["a"]), None));
        let needs_memory = |op: Op| machine.service().memory_before(&op.into(), 1000).is_some();
        assert_eq!([submit(&["a"]), submit(&["a", "b"])].map(needs_memory), [false, true]);
        assert_eq!([report(Vec::new()), report(vec!["line".into()])].map(needs_memory), [false, true]);
    }

    #[test]
    fn keys_share_sessions_and_storage_with_jobs() {
        let mut machine = Machine::new();
        machine.apply(1, &Command::of(Stamp(1), raftdeck_jobs::Op::OPEN_SESSION, None));
        let hash = machine.state_hash();
        let call = Some(SessionCall { session: SessionId(1), seq: 1 });
        let first = machine.apply(2, &Command::of(Stamp(1), put("a"), call)).answers;
        assert_ne!(machine.state_hash(), hash);
        let changes = machine.take_changes();
        let mut read = Machine::new();
        for table in read.tables() {
            let schema = table.schema();
            let changed = |changes: &&TableChanges| changes.schema == schema;
            for (key, record) in changes.tables.iter().filter(changed).flat_map(|changes| &changes.put) {
                table.load(key.clone(), record).unwrap();
            }
        }
        let mut read = read.restore(2, &changes.meta, JobRecords::default()).unwrap();
        assert_eq!(
            read.apply(3, &Command::of(Stamp(1), put("a"), call)).answers,
            first,
            "a repeated call takes effect once"
        );
        let [again] = &read.apply(4, &Command::of(Stamp(1), put("a"), None)).answers[..] else { panic!() };
        let Reply::Keys(reply) = &again.reply else { panic!("{again:?}") };
        assert!(matches!(&reply.outcome, Ok(Outcome::Done(Done::Put { previous: Some(_) }))), "{reply:?}");
    }
}
