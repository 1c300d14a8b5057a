//! The service behind the log: jobs, keys for coordination, users, and placement. All share the log, its time, its sessions and a snapshot.
//!
//! An operation on jobs has the bytes in the log that it had before there were keys, and a cluster that uses no keys has the same
//! state hash. So older data can be read, and an older release can read what a cluster without keys writes.

use std::fmt;

use bytes::Bytes;
use raftdeck_access::{
    Users,
    audit::{self, AuditLog, Note},
};
use raftdeck_jobs::{
    JobEvent, JobRecords, Jobs, Meta, RestoreError, ScheduleChange, SubmitChecked, SubmitRefusal, WaitingClaims,
};
use raftdeck_keys::Keys;
use raftdeck_machine::{
    Admission, At, DecodeError, Feature, LogFormat, Operation, Persisted, Service, SessionId, SessionOwner,
    SessionReply, Skipped, Waitlist, decode, encode,
};
use raftdeck_placement::Placement;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{
        DeserializeSeed, EnumAccess, IntoDeserializer as _, VariantAccess as _, Visitor, value::EnumAccessDeserializer,
    },
};

use super::{
    Applied,
    audited::{self, Audited},
};

/// The number of key operations in the log, where the numbers of job operations count up from 0. Also the first byte of a reply to
/// one in a session, where those to job operations begin with their format version.
const KEYS: u8 = 127;

/// The number of operations on users in the log.
const USERS: u8 = 126;

/// The number of operations on placement in the log.
const PLACEMENT: u8 = 125;

/// The number in the log of the operation that raises its format.
const UPGRADE: u8 = 124;

/// The numbers in the log of an operation with an entry for the audit log, and of such an entry alone.
const AUDITED: u8 = 123;
const RECORD: u8 = 122;

/// Jobs and keys can each have one part in so many of the memory limit, whatever the other takes. So a full queue stops no lock.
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

/// An operation. Boxed, so that operations on jobs do not become larger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    Jobs(raftdeck_jobs::Op),
    Keys(Box<raftdeck_keys::Op>),
    Users(Box<raftdeck_access::Op>),
    Placement(Box<raftdeck_placement::Op>),
    /// Raises the format of the log. Only a leader proposes it.
    Upgrade(LogFormat),
    Audited(Box<Audited>),
    /// Adds an entry to the audit log for what is no single operation, such as a bulk action.
    Record(Box<(Note, audit::Outcome)>),
}

/// The reply to an operation. What the machine itself replies is in `Jobs`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Jobs(raftdeck_jobs::Reply),
    Keys(Box<raftdeck_keys::Reply>),
    Users(Box<raftdeck_access::Reply>),
    Placement(Box<Result<(), raftdeck_placement::Refusal>>),
    Upgraded,
    Recorded,
}

impl Op {
    /// The format that a node must read to apply this operation. The leader refuses it while a member reads only older ones.
    #[must_use]
    pub fn format(&self) -> LogFormat {
        match self {
            Self::Jobs(op) => LogFormat(op.format()),
            Self::Keys(op) => LogFormat(op.format()),
            Self::Users(op) => op.change.format(),
            Self::Audited(_) | Self::Record(_) => Feature::Audit.since(),
            Self::Placement(op) => LogFormat(op.format()),
            Self::Upgrade(format) => *format,
        }
    }

    /// The leader adds such an operation to the first one of a client.
    pub fn is_added_by_leader(&self) -> bool {
        match self {
            Self::Placement(op) => matches!(**op, raftdeck_placement::Op::Found(_)),
            Self::Upgrade(_) => true,
            Self::Jobs(_) | Self::Keys(_) | Self::Users(_) | Self::Audited(_) | Self::Record(_) => false,
        }
    }

    /// The operation without its entry for the audit log.
    #[must_use]
    pub fn bare(&self) -> &Op {
        if let Self::Audited(audited) = self { &audited.op } else { self }
    }

    pub(crate) fn as_jobs(&self) -> Option<&raftdeck_jobs::Op> {
        if let Self::Jobs(op) = self.bare() { Some(op) } else { None }
    }
}

impl From<raftdeck_jobs::Op> for Op {
    fn from(op: raftdeck_jobs::Op) -> Self {
        Self::Jobs(op)
    }
}

impl From<raftdeck_keys::Op> for Op {
    fn from(op: raftdeck_keys::Op) -> Self {
        Self::Keys(Box::new(op))
    }
}

impl From<raftdeck_placement::Op> for Op {
    fn from(op: raftdeck_placement::Op) -> Self {
        Self::Placement(Box::new(op))
    }
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Jobs(op) => op.fmt(f),
            Self::Keys(op) => op.fmt(f),
            Self::Users(op) => op.fmt(f),
            Self::Placement(op) => op.fmt(f),
            Self::Upgrade(format) => write!(f, "begin log format {}", format.0),
            Self::Audited(audited) => audited.op.fmt(f),
            Self::Record(_) => f.write_str("add to the audit log"),
        }
    }
}

impl Operation for Op {
    const TICK: Self = Self::Jobs(raftdeck_jobs::Op::TICK);

    fn opens_session(&self) -> Option<SessionOwner> {
        self.as_jobs().and_then(Operation::opens_session)
    }

    fn joins_session(&self) -> Option<SessionId> {
        self.as_jobs().and_then(Operation::joins_session)
    }

    fn raises_format(&self) -> Option<LogFormat> {
        if let Self::Upgrade(format) = self { Some(*format) } else { None }
    }

    fn request_digest(&self) -> u64 {
        match self {
            Self::Jobs(op) => op.request_digest(),
            Self::Keys(op) => raftdeck_machine::digest(op),
            Self::Users(op) => raftdeck_machine::digest(op),
            Self::Placement(op) => raftdeck_machine::digest(op),
            Self::Upgrade(format) => raftdeck_machine::digest(format),
            Self::Audited(audited) => audited.op.request_digest(),
            Self::Record(record) => raftdeck_machine::digest(record),
        }
    }

    fn weight_bytes(&self) -> usize {
        match self {
            Self::Jobs(op) => op.weight_bytes(),
            Self::Keys(op) => op.weight_bytes(),
            Self::Users(op) => encode(op, 64).len(),
            Self::Placement(op) => encode(op, 64).len(),
            Self::Upgrade(_) => 0,
            Self::Audited(audited) => audited.op.weight_bytes() + audited.note.request.len(),
            Self::Record(record) => record.0.request.len(),
        }
    }

    fn free_space_percent(&self) -> u64 {
        match self {
            Self::Jobs(op) => op.free_space_percent(),
            Self::Keys(op) if op.adds() => 100,
            Self::Keys(_) | Self::Users(_) | Self::Placement(_) | Self::Upgrade(_) | Self::Record(_) => 0,
            Self::Audited(audited) => audited.op.free_space_percent(),
        }
    }

    fn may_follow(&self, earlier: &Self) -> bool {
        match (self.bare(), earlier.bare()) {
            (Self::Jobs(op), Self::Jobs(earlier)) => op.may_follow(earlier),
            _ => true,
        }
    }
}

impl Serialize for Op {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Jobs(op) => op.serialize(serializer),
            Self::Keys(op) => serializer.serialize_newtype_variant("Op", KEYS.into(), "Keys", op),
            Self::Users(op) => serializer.serialize_newtype_variant("Op", USERS.into(), "Users", op),
            Self::Placement(op) => serializer.serialize_newtype_variant("Op", PLACEMENT.into(), "Placement", op),
            Self::Upgrade(format) => serializer.serialize_newtype_variant("Op", UPGRADE.into(), "Upgrade", format),
            Self::Audited(op) => serializer.serialize_newtype_variant("Op", AUDITED.into(), "Audited", op),
            Self::Record(record) => serializer.serialize_newtype_variant("Op", RECORD.into(), "Record", record),
        }
    }
}

impl<'de> Deserialize<'de> for Op {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_enum("Op", &[], AnyOp)
    }
}

struct AnyOp;

impl<'de> Visitor<'de> for AnyOp {
    type Value = Op;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an operation")
    }

    fn visit_enum<A: EnumAccess<'de>>(self, data: A) -> Result<Op, A::Error> {
        let (number, content): (u32, _) = data.variant()?;
        if number == u32::from(KEYS) {
            return Ok(Op::Keys(content.newtype_variant()?));
        }
        if number == u32::from(USERS) {
            return Ok(Op::Users(content.newtype_variant()?));
        }
        if number == u32::from(PLACEMENT) {
            return Ok(Op::Placement(content.newtype_variant()?));
        }
        if number == u32::from(AUDITED) {
            return Ok(Op::Audited(content.newtype_variant()?));
        }
        if number == u32::from(RECORD) {
            return Ok(Op::Record(content.newtype_variant()?));
        }
        if number == u32::from(UPGRADE) {
            let format: LogFormat = content.newtype_variant()?;
            if format > LogFormat::NEWEST {
                return Err(serde::de::Error::custom("a log format of a newer release"));
            }
            return Ok(Op::Upgrade(format));
        }
        raftdeck_jobs::Op::deserialize(EnumAccessDeserializer::new(Numbered { number, content })).map(Op::Jobs)
    }
}

/// A variant of an enum whose number was read already.
struct Numbered<V> {
    number: u32,
    content: V,
}

impl<'de, V: serde::de::VariantAccess<'de>> EnumAccess<'de> for Numbered<V> {
    type Error = V::Error;
    type Variant = V;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, V), V::Error> {
        Ok((seed.deserialize(self.number.into_deserializer())?, self.content))
    }
}

impl From<SessionReply> for Reply {
    fn from(reply: SessionReply) -> Self {
        Self::Jobs(reply.into())
    }
}

impl Applied<Reply> {
    /// The reply to an operation on jobs.
    ///
    /// # Panics
    /// It is the reply of another service.
    #[must_use]
    pub fn of_jobs(self) -> Applied {
        match self.reply {
            Reply::Jobs(reply) => Applied { index: self.index, reply },
            reply => panic!("not the reply to an operation on jobs: {reply:?}"),
        }
    }
}

impl State {
    /// Refuses a submit whose sender has lost its lock.
    pub fn fenced(&self, op: &raftdeck_jobs::Op, at: At) -> Option<SubmitRefusal> {
        let (lock, token) = self.fence(op, at)?;
        (!self.keys.holds_lock(&lock, token)).then(|| SubmitRefusal::Fenced { lock: lock.as_str().into(), token })
    }

    /// The lock that the sender of a submit must hold, and its token.
    fn fence(&self, op: &raftdeck_jobs::Op, at: At) -> Option<(String, i64)> {
        let (raftdeck_jobs::Op::SubmitWith(submit)
        | raftdeck_jobs::Op::SubmitChecked(SubmitChecked { submit, lock: None, .. })) = op.unowned()
        else {
            return None;
        };
        let (lock, token) = submit.fences().pop_first().filter(|_| !submit.is_repeat(&self.jobs, at.now_ms))?;
        Some((lock.as_str().to_owned(), token))
    }
}

impl Waitlist<Op> for WaitingClaims {
    fn insert(&mut self, number: u64, op: &Op, has_session: bool) {
        if let Op::Jobs(op) = op {
            self.insert(number, op, has_session);
        }
    }

    fn remove(&mut self, number: u64) {
        Waitlist::<raftdeck_jobs::Op>::remove(self, number);
    }
}

impl Service for State {
    type Op = Op;
    type Reply = Reply;
    type Event = JobEvent;
    type Meta = Meta;
    type Records = JobRecords;
    type RestoreError = RestoreError;
    type Waiting = WaitingClaims;

    fn apply(&mut self, op: &Op, at: At, events: &mut Vec<JobEvent>) -> Reply {
        match op {
            Op::Jobs(op) => {
                if matches!(op, raftdeck_jobs::Op::Tick) {
                    self.keys.tick(at);
                }
                let lost = self.fence(op, at).filter(|(lock, token)| !self.keys.passes_fence(lock, *token));
                Reply::Jobs(match lost {
                    Some((lock, token)) => raftdeck_jobs::Reply::Submitted(Err(SubmitRefusal::Fenced {
                        lock: lock.as_str().into(),
                        token,
                    })),
                    None => self.jobs.apply(op, at, events),
                })
            }
            Op::Keys(op) => Reply::Keys(Box::new(self.keys.apply(op, at))),
            Op::Users(op) => Reply::Users(Box::new(self.users.apply(op, at))),
            Op::Placement(op) => Reply::Placement(Box::new(self.placement.apply(op))),
            Op::Upgrade(_) => Reply::Upgraded,
            Op::Audited(audited) => {
                let reply = self.apply(&audited.op, at, events);
                if let Some(outcome) = audited::outcome(&reply) {
                    self.audit.add(&audited.note, outcome, at);
                }
                reply
            }
            Op::Record(record) => {
                let (note, outcome) = &**record;
                self.audit.add(note, outcome.clone(), at);
                Reply::Recorded
            }
        }
    }

    fn next_due_ms(&self) -> Option<u64> {
        self.jobs.next_due_ms().into_iter().chain(self.keys.next_due_ms()).min()
    }

    fn pieces_done(&self) -> u64 {
        self.keys.pieces_done()
    }

    fn keep_reply(reply: &Reply) -> Option<Vec<u8>> {
        match reply {
            Reply::Jobs(reply) => Jobs::keep_reply(reply),
            Reply::Keys(reply) => Some([&[KEYS], &encode(reply, 64)[..]].concat()),
            Reply::Users(_) | Reply::Placement(_) | Reply::Upgraded | Reply::Recorded => None, // These calls have no session.
        }
    }

    fn repeat_reply(&self, kept: &[u8], index: u64) -> Result<Reply, DecodeError> {
        match kept {
            [KEYS, reply @ ..] => decode(reply).map(Reply::Keys),
            _ => self.jobs.repeat_reply(kept, index).map(Reply::Jobs),
        }
    }

    fn admit<'a>(&self, op: &Op, in_flight: impl Iterator<Item = &'a Op>) -> Admission {
        match op {
            Op::Jobs(op) => self.jobs.admit(op, in_flight.filter_map(Op::as_jobs)),
            Op::Keys(_) | Op::Users(_) | Op::Placement(_) | Op::Upgrade(_) | Op::Record(_) => Admission::Propose,
            Op::Audited(audited) => self.admit(&audited.op, in_flight),
        }
    }

    fn memory_bytes(&self) -> u64 {
        self.jobs.live_bytes() + self.keys.memory_bytes()
    }

    fn overhead_bytes(&self) -> u64 {
        // The placement table has one short row for each group.
        // Entries of the audit log leave memory with the next write.
        let Self { jobs, keys, users, placement: _, audit: _ } = self;
        jobs.bounded_bytes() + keys.overhead_bytes() + users.memory_bytes()
    }

    fn largest_holder(&self) -> Option<String> {
        let of_keys = self.keys.memory_bytes();
        if of_keys > self.jobs.live_bytes() {
            return Some(format!("keys and their history hold {:.1} MB", of_keys as f64 / 1e6));
        }
        self.jobs.largest_holder()
    }

    fn unfair_use(&self, op: &Op, limit: u64) -> Option<String> {
        self.jobs.unfair_use(op.as_jobs()?, limit)
    }

    fn memory_before(&self, op: &Op, limit: u64) -> Option<u64> {
        let jobs = || self.jobs.live_bytes();
        let keys = self.keys.memory_bytes();
        let reserve = limit / RESERVE_SHARE;
        let with = |own: u64, other: u64| own + other.min(limit - reserve);
        match op.bare() {
            // The jobs of a full cluster must still be able to finish.
            Op::Jobs(raftdeck_jobs::Op::Report(report)) if !report.progress.steps.is_empty() => {
                Some(with(jobs(), keys).saturating_sub(reserve))
            }
            Op::Jobs(op) if self.jobs.held_by_workers(op).is_some_and(|held| held > reserve) => {
                Some(with(jobs(), keys).saturating_sub(reserve))
            }
            Op::Jobs(op) if op.adds_data() => Some(with(jobs(), keys)),
            Op::Jobs(raftdeck_jobs::Op::ChangeSchedule(change)) => {
                matches!(change.change, ScheduleChange::Backfill { .. }).then(|| with(jobs(), keys))
            }
            Op::Keys(op) if op.adds() && !self.keys.awaits_next_revision() => {
                // Celery's results must not use up the reserve of locks.
                let results = if op.adds_to_celery() { 0 } else { self.keys.celery_use().memory_bytes.min(keys) };
                Some(with(keys - results, jobs() + results))
            }
            _ => None,
        }
    }

    fn nothing(op: &Op) -> Option<Reply> {
        op.as_jobs().and_then(Jobs::nothing).map(Reply::Jobs)
    }

    fn has_more<'a>(&self, in_flight: impl Iterator<Item = &'a Op>) -> bool {
        self.jobs.has_more(in_flight.filter_map(Op::as_jobs))
    }

    fn choose_waiting<'a>(
        &self,
        waiting: &WaitingClaims,
        proposed: impl Iterator<Item = &'a Op>,
        in_flight: impl Iterator<Item = &'a Op>,
    ) -> Vec<(u64, Op)> {
        let (proposed, in_flight) = (proposed.filter_map(Op::as_jobs), in_flight.filter_map(Op::as_jobs));
        let chosen = self.jobs.choose_waiting(waiting, proposed, in_flight);
        chosen.into_iter().map(|(number, op)| (number, op.into())).collect()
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

    fn leave_to_disk(&mut self, records: &JobRecords, warm_bytes: u64) {
        self.jobs.leave_to_disk(records, warm_bytes);
    }

    fn absent(&self, op: &Op) -> Vec<u64> {
        if let Op::Keys(op) = op.bare() { self.keys.absent_for(op) } else { Vec::new() }
    }

    fn take_back(&mut self, values: &[(u64, Bytes)], warm_bytes: u64) {
        self.keys.take_back(values, warm_bytes);
    }

    fn meta(&self, now_ms: u64, state_hash: u64) -> Meta {
        self.jobs.meta(now_ms, state_hash)
    }

    fn restore(&mut self, meta: &Meta, live: JobRecords) -> Result<(), RestoreError> {
        self.keys.restore();
        self.jobs.restore(meta, live)
    }

    fn take_settings(&mut self, from: &Self) {
        self.jobs.take_settings(&from.jobs);
    }

    fn leader_changed(&mut self) {
        self.keys.leader_changed();
    }

    fn set_skipped(&mut self, skipped: Skipped) {
        self.jobs.set_skipped(skipped);
        self.keys.set_skipped(skipped);
    }

    fn set_format(&mut self, format: LogFormat) {
        self.jobs.set_format(format);
        self.keys.set_format(format);
    }

    fn begin_new_cluster(&mut self, count: u64) {
        self.jobs.begin_new_cluster(count);
        self.keys.skip_revisions(count, self.placement.origin().generation > 0);
    }

    fn state_hash(&self, now_ms: u64, sessions_digest: u64) -> u64 {
        let others = [self.keys.digest(), self.users.digest(), self.placement.digest(), self.audit.digest()];
        self.jobs.state_hash(now_ms, others.into_iter().fold(sessions_digest, u64::wrapping_add))
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_jobs::{NewJob, Submit};
    use raftdeck_keys::{Action, Done, Outcome, Put};
    use raftdeck_machine::{Call, SessionCall, TableChanges};

    use super::*;
    use crate::group::{Command, Machine};

    fn put(key: &'static str) -> Op {
        let put = Put { key: key.into(), value: "v".into(), returns_previous: true, ..Put::default() };
        raftdeck_keys::Op::Do(Action::Put(put)).into()
    }

    #[test]
    fn operations_on_jobs_have_the_bytes_that_they_always_had() {
        let submit = || raftdeck_jobs::Op::Submit(Submit { jobs: vec![NewJob::default()] });
        for op in [submit(), raftdeck_jobs::Op::Tick, raftdeck_jobs::Op::OpenSession] {
            let command = Command::of(7, op.clone(), None);
            assert_eq!(command.encode(), raftdeck_jobs::Command::of(7, op, None).encode());
            assert_eq!(Command::decode(&command.encode()), Ok(command));
        }
        assert_eq!(size_of::<Op>(), size_of::<raftdeck_jobs::Op>(), "operations on jobs are not larger");
        let calls = [submit().into(), put("a"), submit().into()].map(|op| Call { op, session: None });
        let mixed = Command { stamp_ms: 7, elapsed_ms: None, calls: calls.to_vec() };
        assert_eq!(Command::decode(&mixed.encode()), Ok(mixed));
    }

    #[test]
    fn the_format_only_rises_and_only_to_one_that_this_release_reads() {
        let mut machine = Machine::new();
        let upgrade = |format| Command::of(1, Op::Upgrade(LogFormat(format)), None);
        let steady = Command { elapsed_ms: Some(1), ..Command::of(1, Op::TICK, None) };
        for (command, format) in
            [(Command::of(1, put("a"), None), 0), (steady.clone(), 4), (upgrade(5), 5), (upgrade(4), 5), (steady, 5)]
        {
            machine.apply(machine.applied() + 1, &Command::decode(&command.encode()).unwrap());
            assert_eq!(
                (machine.format(), machine.take_changes().records.format),
                (LogFormat(format), LogFormat(format))
            );
        }
        assert!(Command::decode(&upgrade(LogFormat::NEWEST.0 + 1).encode()).is_err());
    }

    #[test]
    fn keys_share_sessions_and_storage_with_jobs() {
        let mut machine = Machine::new();
        machine.apply(1, &Command::of(1, raftdeck_jobs::Op::OpenSession, None));
        let hash = machine.state_hash();
        let call = Some(SessionCall { session: SessionId(1), seq: 1 });
        let first = machine.apply(2, &Command::of(1, put("a"), call)).answers;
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
        assert_eq!(read.apply(3, &Command::of(1, put("a"), call)).answers, first, "a repeated call takes effect once");
        let [again] = &read.apply(4, &Command::of(1, put("a"), None)).answers[..] else { panic!() };
        let Reply::Keys(reply) = &again.reply else { panic!("{again:?}") };
        assert!(matches!(&reply.outcome, Ok(Outcome::Done(Done::Put { previous: Some(_) }))), "{reply:?}");
    }
}
