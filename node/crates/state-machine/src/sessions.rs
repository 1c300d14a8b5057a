//! Client sessions: a call that arrives twice runs once.
//!
//! A client that gets no answer to a call sends it again, perhaps to another node, although the first one may have run
//! or may still run. So the client opens a session and numbers its calls. A call that is sent again keeps its number:
//! the first one in the log runs, and the others get its answer (Ongaro's thesis, section 6.3). The table of sessions
//! is part of the replicated state, so every leader has it, also after a restart.
//!
//! A session has one call at a time: the next number says that the client has received the answers to all calls before
//! it, or has given them up. So only one answer has to be kept for each session. A client with concurrent calls uses
//! several sessions. (If a session allowed several calls at a time, a long poll of half a minute would make it keep the
//! answers to all calls since.)
//!
//! # Invariants
//!
//! - Of all entries with the same session and number, at most one has an effect.
//! - The others are answered with its answer and its log index, or are refused.
//! - The log alone decides when a session expires: when it was idle for too long in steady time, or when there are too
//!   many sessions, or their answers are too large, and it was idle the longest. Calls of an expired session are
//!   refused and never run: only their client can know whether they ran before.
//! - A number below the last is refused: the client has moved on. A number that comes again with another request is an
//!   error of the client, and refused.
//! - A long poll that got nothing changed nothing, and is not kept: sent again, it may get something.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Key, KeyKind, Table, TableKey, Tracked, digest, footprint};

/// Most sessions; beyond them the one that was idle the longest expires.
pub const SESSIONS_MAX: usize = 100_000;
/// How long a session may be idle.
pub const SESSION_TTL_MS: u64 = 60 * 60 * 1000;
/// Most bytes of answers that sessions keep; beyond them the session that was idle the longest expires.
pub const SESSION_BYTES_MAX: usize = 64 << 20;

/// One owner has at most one in so many of all sessions; beyond that, its own sessions expire.
const OWNER_SHARE: usize = 10;

/// The bits of a session id that hold the log index.
const INDEX_BITS: u32 = 40;

/// The bit above the owner marks a session of all groups.
const SHARED: u64 = 1 << 63;

/// The user that a session belongs to, as a short hash of its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionOwner(u64);

impl SessionOwner {
    /// For nodes, and for clients of a cluster without TLS.
    pub const NONE: Self = Self(0);

    /// Two names have the same hash with a probability of one in eight million. Only administrators choose names.
    pub fn named(name: &str) -> Self {
        Self((digest(&name) >> (INDEX_BITS + 1)).max(1))
    }
}

/// A client session: its owner in the upper bits, and the log index of the entry that opened it in the lower ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SessionId(pub u64);

impl SessionId {
    pub(crate) fn new(owner: SessionOwner, index: u64) -> Self {
        Self((owner.0 << INDEX_BITS) | (index % (1 << INDEX_BITS)))
    }

    /// The id of a session that all groups of a cluster open. It has a random number instead of an index.
    pub fn shared(owner: SessionOwner, random: u64) -> Self {
        Self(Self::new(owner, random).0 | SHARED)
    }

    pub fn is_shared(self) -> bool {
        self.0 & SHARED != 0
    }

    pub fn owner(self) -> SessionOwner {
        SessionOwner((self.0 & !SHARED) >> INDEX_BITS)
    }
}

/// A session, and the number of a call in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionCall {
    pub session: SessionId,
    /// Greater than the numbers of all calls before it.
    pub seq: u64,
}

/// A session as it is persisted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionEntry {
    /// When it was opened or last used, in steady time.
    pub active_ms: u64,
    pub last: Option<LastCall>,
}

/// The last call of a session that ran.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastCall {
    pub seq: u64,
    pub request_digest: u64,
    /// The entry that ran it.
    pub index: u64,
    /// What the service kept of its reply.
    pub reply: Bytes,
}

/// Why a call did not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum SessionRefusal {
    /// The session has expired, or never existed. So it is unknown whether the call ran before.
    #[error("session {session} has expired")]
    Expired { session: SessionId },
    /// A later call of the session has run.
    #[error("call {seq} of session {session} arrived after call {last}")]
    Overtaken { session: SessionId, seq: u64, last: u64 },
    /// The number was used for another request.
    #[error("call {seq} of session {session} was used for another request")]
    Reused { session: SessionId, seq: u64 },
}

/// When sessions expire. All replicas must use the same values, so a change of them is a change of the log format.
#[derive(Clone, Copy, Debug)]
pub struct SessionLimits {
    pub sessions_max: usize,
    pub ttl_ms: u64,
    pub bytes_max: usize,
}

impl Default for SessionLimits {
    fn default() -> Self {
        Self { sessions_max: SESSIONS_MAX, ttl_ms: SESSION_TTL_MS, bytes_max: SESSION_BYTES_MAX }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct SessionTable;

impl Table for SessionTable {
    const NAME: &'static str = "sessions";
    const IS_LARGE: bool = true;
    type Key = SessionId;
    type Value = SessionEntry;

    fn heap_bytes(entry: &SessionEntry) -> u64 {
        entry.reply_bytes() as u64
    }
}

/// The open sessions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sessions {
    pub(crate) table: Tracked<SessionTable>,
    limits: SessionLimits,
    /// The sessions by the time of their last use; among those of one time, the one that was opened first goes first.
    by_age: BTreeSet<(u64, SessionId)>,
    /// Sum of the sizes of all kept answers.
    reply_bytes: usize,
    reply_bytes_of: BTreeMap<SessionOwner, usize>,
    count_of: BTreeMap<SessionOwner, usize>,
}

footprint!(Sessions { table, by_age, reply_bytes_of, count_of }, fixed { limits, reply_bytes });

/// Whether a call is to run.
pub(crate) enum CallState<'a> {
    New,
    Done(&'a LastCall),
}

impl Sessions {
    pub(crate) fn new(limits: SessionLimits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Completes a table that has been loaded.
    pub(crate) fn restore(&mut self) {
        self.by_age = self.table.iter().map(|(id, entry)| (entry.active_ms, *id)).collect();
        for (session, entry) in self.table.iter() {
            *self.reply_bytes_of.entry(session.owner()).or_default() += entry.reply_bytes();
            *self.count_of.entry(session.owner()).or_default() += 1;
        }
        self.reply_bytes = self.reply_bytes_of.values().sum();
    }

    pub(crate) fn open(&mut self, session: SessionId, now_ms: u64) {
        self.expire_idle(now_ms);
        if session.owner() != SessionOwner::NONE {
            self.make_room_for(session.owner());
        }
        self.by_age.insert((now_ms, session));
        *self.count_of.entry(session.owner()).or_default() += 1;
        self.table.insert(session, SessionEntry { active_ms: now_ms, last: None });
        self.expire_surplus();
    }

    /// Whether a call with this request is to run.
    pub(crate) fn check(
        &mut self,
        call: SessionCall,
        request_digest: u64,
        now_ms: u64,
    ) -> Result<CallState<'_>, SessionRefusal> {
        self.expire_idle(now_ms);
        let SessionCall { session, seq } = call;
        let Some(entry) = self.table.get(&session) else {
            return Err(SessionRefusal::Expired { session });
        };
        match &entry.last {
            Some(last) if last.seq > seq => Err(SessionRefusal::Overtaken { session, seq, last: last.seq }),
            Some(last) if last.seq == seq && last.request_digest != request_digest => {
                Err(SessionRefusal::Reused { session, seq })
            }
            Some(last) if last.seq == seq => Ok(CallState::Done(last)),
            Some(_) | None => Ok(CallState::New),
        }
    }

    /// Whether a call would run, were it the next entry of the log and its session not expired by then.
    pub(crate) fn is_new(&self, call: SessionCall) -> bool {
        let entry = self.table.get(&call.session);
        entry.is_some_and(|entry| entry.last.as_ref().is_none_or(|last| last.seq < call.seq))
    }

    /// Notes that a session is in use; a call that ran replaces the one before.
    pub(crate) fn touch(&mut self, session: SessionId, now_ms: u64, ran: Option<LastCall>) {
        let Some(entry) = self.table.get_mut(&session) else { return };
        if entry.active_ms != now_ms {
            self.by_age.remove(&(entry.active_ms, session));
            self.by_age.insert((now_ms, session));
            entry.active_ms = now_ms;
        }
        if let Some(ran) = ran {
            let (before, now) = (entry.reply_bytes(), ran.reply.len());
            entry.last = Some(ran);
            self.count_reply(session, before, now);
        }
        self.expire_surplus();
    }

    fn expire_idle(&mut self, now_ms: u64) {
        while let Some(&(active_ms, session)) = self.by_age.first()
            && active_ms.saturating_add(self.limits.ttl_ms) <= now_ms
        {
            self.remove(active_ms, session);
        }
    }

    /// Expires the longest idle session of an owner that has its full share, so that it cannot push out those of others.
    fn make_room_for(&mut self, owner: SessionOwner) {
        let from = |first: SessionId| {
            let is_own = move |id: &SessionId| id.0 >> INDEX_BITS == first.0 >> INDEX_BITS;
            self.table.after(&first).take_while(move |(id, _)| is_own(id))
        };
        let own = || from(SessionId::new(owner, 0)).chain(from(SessionId::shared(owner, 0)));
        let share = self.limits.sessions_max.div_ceil(OWNER_SHARE);
        if self.count_of.get(&owner).is_some_and(|count| *count >= share)
            && own().count() >= share
            && let Some((active_ms, session)) = own().map(|(id, entry)| (entry.active_ms, *id)).min()
        {
            self.remove(active_ms, session);
        }
    }

    fn expire_surplus(&mut self) {
        while self.table.len() > self.limits.sessions_max
            && let Some(&(active_ms, session)) = self.by_age.first()
        {
            self.remove(active_ms, session);
        }
        // The owner with the largest answers pays for them.
        while self.reply_bytes > self.limits.bytes_max
            && let Some((&owner, _)) = self.reply_bytes_of.iter().max_by_key(|(_, bytes)| **bytes)
            && let Some(&(active_ms, session)) = self.by_age.iter().find(|(_, id)| id.owner() == owner)
        {
            self.remove(active_ms, session);
        }
    }

    fn remove(&mut self, active_ms: u64, session: SessionId) {
        self.by_age.remove(&(active_ms, session));
        let bytes = self.table.remove(&session).map_or(0, |entry| entry.reply_bytes());
        self.count_of.entry(session.owner()).and_modify(|count| *count -= 1);
        self.count_reply(session, bytes, 0);
    }

    /// Records that the kept answer of a session has changed its size.
    fn count_reply(&mut self, session: SessionId, before: usize, now: usize) {
        for sum in [&mut self.reply_bytes, self.reply_bytes_of.entry(session.owner()).or_default()] {
            *sum = *sum - before + now;
        }
    }
}

impl SessionEntry {
    fn reply_bytes(&self) -> usize {
        self.last.as_ref().map_or(0, |last| last.reply.len())
    }
}

impl TableKey for SessionId {
    const KIND: KeyKind = KeyKind::Number;

    fn to_key(&self) -> Key {
        Key::Number(self.0)
    }

    fn from_key(key: Key) -> Option<Self> {
        u64::from_key(key).map(Self)
    }
}

impl std::fmt::Display for SessionId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_index_looks_like_a_session_of_all_groups() {
        let owner = SessionOwner::named("alice");
        let (own, shared) = (SessionId::new(owner, u64::MAX), SessionId::shared(owner, u64::MAX));
        assert_eq!([own, shared].map(|id| (id.owner(), id.is_shared())), [(owner, false), (owner, true)]);
    }

    #[test]
    fn an_owner_pushes_out_only_its_own_sessions() {
        let mut sessions = Sessions::new(SessionLimits { sessions_max: 20, bytes_max: 10, ..SessionLimits::default() });
        let id = |name, index| SessionId::new(SessionOwner::named(name), index);
        sessions.open(id("alice", 1), 1);
        (2..=100).for_each(|index| sessions.open(id("eve", index), index));
        let left: BTreeSet<_> = sessions.table.iter().map(|(id, _)| *id).collect();
        assert_eq!(left, [id("alice", 1), id("eve", 99), id("eve", 100)].into());
        let large = LastCall { seq: 1, request_digest: 0, index: 101, reply: vec![0; 11].into() };
        sessions.touch(id("eve", 100), 101, Some(large));
        assert!(sessions.table.iter().map(|(id, _)| *id).eq([id("alice", 1)]));
    }
}
