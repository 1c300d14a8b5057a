//! Client sessions, which make retries safe: a call that arrives twice runs only once.
//!
//! A client that gets no answer retries the call, perhaps on another node, although the first attempt may have run or
//! may still run. To deduplicate, the client opens a session and numbers its calls, and a retry reuses the number. The
//! first copy in the log runs, and later copies get the same answer (Ongaro's thesis, section 6.3). The sessions are
//! part of the replicated state, so they survive restarts and leader changes.
//!
//! A session has one call in flight at a time. Using the next number tells us that the client is done with all earlier
//! calls, so we store only one answer per session. A client with concurrent calls uses several sessions. (If a session
//! allowed concurrent calls, a 30-second long poll would force us to store every answer since it began.)
//!
//! # Invariants
//!
//! - Of all entries with the same session and number, at most one takes effect.
//! - The others get that entry's answer and log index, or are refused.
//! - Expiry depends only on the log. A session expires when it has been idle for too long in steady time (log time
//!   without clock jumps). Also, the least recently used sessions are evicted when there are too many, or when their
//!   answers are too large.
//! - Calls in an expired session are refused and never run, because we can no longer tell whether they ran before.
//! - A number below the last one is refused, since the client has moved on. So is a number reused for another request.
//! - A long poll that returned nothing has changed nothing, so its answer is not stored and a retry runs it again.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftdeck_types::{Millis, SteadyTime};
use serde::{Deserialize, Serialize};

use crate::{Key, KeyKind, Table, TableKey, Tracked, digest, footprint};

/// Maximum number of sessions. Beyond this, the least recently used session expires.
pub const SESSIONS_MAX: usize = 100_000;
/// How long a session may be idle.
pub const SESSION_TTL_MS: Millis = Millis(60 * 60 * 1000);
/// Maximum total size of the stored answers. Beyond this, the sessions of the owner with the most bytes expire first.
pub const SESSION_BYTES_MAX: usize = 64 << 20;

/// One owner may have at most 1/`OWNER_SHARE` of the maximum number of sessions. Beyond that, its own sessions expire.
const OWNER_SHARE: usize = 10;

/// The number of low bits of a session id that hold the log index.
const INDEX_BITS: u32 = 40;

/// The bit that marks a session shared by all groups.
const SHARED: u64 = 1 << 63;

/// The user that a session belongs to, as a short hash of its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionOwner(u64);

impl SessionOwner {
    /// For nodes, and for clients of a cluster without TLS.
    pub const NONE: Self = Self(0);

    /// Hashes a user name. The chance that two collide is one in eight million, and only administrators choose names.
    pub fn named(name: &str) -> Self {
        // Keep the 23 bits that fit between the index and the `SHARED` bit of a session id. 0 is reserved for `NONE`.
        Self((digest(&name) >> (INDEX_BITS + 1)).max(1))
    }
}

/// A session id. The high bits hold the owner, and the low bits the index of the entry that opened the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SessionId(pub u64);

impl SessionId {
    pub(crate) fn new(owner: SessionOwner, index: u64) -> Self {
        Self((owner.0 << INDEX_BITS) | (index % (1 << INDEX_BITS)))
    }

    /// Creates the id of a session shared by all groups of a cluster. It uses a random number instead of an index.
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

/// Identifies a call by its session and sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionCall {
    pub session: SessionId,
    /// Must be greater than that of all earlier calls in the session.
    pub seq: u64,
}

/// A session as it is persisted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionEntry {
    /// When the session was opened or last used, in steady time.
    pub active_ms: SteadyTime,
    pub last: Option<LastCall>,
}

/// The most recent call that a session has run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastCall {
    pub seq: u64,
    pub request_digest: u64,
    /// The index of the entry that ran the call.
    pub index: u64,
    /// The part of the reply that the service chose to store.
    pub reply: Bytes,
}

/// Why a call did not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum SessionRefusal {
    /// The session has expired or never existed, so we cannot tell whether the call has already run.
    #[error("session {session} has expired")]
    Expired { session: SessionId },
    /// A later call of the session has run.
    #[error("call {seq} of session {session} arrived after call {last}")]
    Overtaken { session: SessionId, seq: u64, last: u64 },
    /// The number was used for another request.
    #[error("call {seq} of session {session} was used for another request")]
    Reused { session: SessionId, seq: u64 },
}

/// The limits at which sessions expire. All replicas must agree on them, so changing them changes the log format.
#[derive(Clone, Copy, Debug)]
pub struct SessionLimits {
    pub sessions_max: usize,
    pub ttl_ms: Millis,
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

#[derive(Clone, Debug, Default)]
pub(crate) struct Sessions {
    pub(crate) table: Tracked<SessionTable>,
    limits: SessionLimits,
    /// The sessions, ordered by time of last use and then by id.
    by_age: BTreeSet<(SteadyTime, SessionId)>,
    /// The total size of all stored answers.
    reply_bytes: usize,
    reply_bytes_by_owner: BTreeMap<SessionOwner, usize>,
    count_by_owner: BTreeMap<SessionOwner, usize>,
}

footprint!(Sessions { table, by_age, reply_bytes_by_owner, count_by_owner }, fixed { limits, reply_bytes });

/// Whether a call is new or has already run.
pub(crate) enum CallState<'a> {
    New,
    Done(&'a LastCall),
}

impl Sessions {
    pub(crate) fn new(limits: SessionLimits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Rebuilds the indexes after the table has been loaded.
    pub(crate) fn restore(&mut self) {
        self.by_age = self.table.iter().map(|(id, entry)| (entry.active_ms, *id)).collect();
        for (session, entry) in self.table.iter() {
            *self.reply_bytes_by_owner.entry(session.owner()).or_default() += entry.reply_bytes();
            *self.count_by_owner.entry(session.owner()).or_default() += 1;
        }
        self.reply_bytes = self.reply_bytes_by_owner.values().sum();
    }

    pub(crate) fn open(&mut self, session: SessionId, now: SteadyTime) {
        self.expire_idle(now);
        if session.owner() != SessionOwner::NONE {
            self.enforce_owner_limit(session.owner());
        }
        self.by_age.insert((now, session));
        *self.count_by_owner.entry(session.owner()).or_default() += 1;
        self.table.insert(session, SessionEntry { active_ms: now, last: None });
        self.enforce_limits();
    }

    /// Decides whether a call should run, repeat its stored answer, or be refused.
    pub(crate) fn check(
        &mut self,
        call: SessionCall,
        request_digest: u64,
        now: SteadyTime,
    ) -> Result<CallState<'_>, SessionRefusal> {
        self.expire_idle(now);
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

    /// Returns whether a call would run as the next log entry, assuming that its session has not expired by then.
    pub(crate) fn is_new(&self, call: SessionCall) -> bool {
        let entry = self.table.get(&call.session);
        entry.is_some_and(|entry| entry.last.as_ref().is_none_or(|last| last.seq < call.seq))
    }

    /// Marks a session as used. If a call ran, stores it in place of the previous one.
    pub(crate) fn touch(&mut self, session: SessionId, now: SteadyTime, new_call: Option<LastCall>) {
        let Some(entry) = self.table.get_mut(&session) else { return };
        if entry.active_ms != now {
            self.by_age.remove(&(entry.active_ms, session));
            self.by_age.insert((now, session));
            entry.active_ms = now;
        }
        if let Some(new_call) = new_call {
            let old_bytes = entry.reply_bytes();
            let new_bytes = new_call.reply.len();
            entry.last = Some(new_call);
            self.resize_reply(session, old_bytes, new_bytes);
        }
        self.enforce_limits();
    }

    fn expire_idle(&mut self, now: SteadyTime) {
        while let Some(&(active_ms, session)) = self.by_age.first()
            && active_ms + self.limits.ttl_ms <= now
        {
            self.remove(active_ms, session);
        }
    }

    /// If the owner has reached its share of the sessions, expires its least recently used session. This keeps one
    /// owner from pushing out the sessions of others.
    fn enforce_owner_limit(&mut self, owner: SessionOwner) {
        // An owner's sessions form two ranges of ids, one with the `SHARED` bit and one without.
        let from = |first: SessionId| {
            let is_own = move |id: &SessionId| id.0 >> INDEX_BITS == first.0 >> INDEX_BITS;
            self.table.after(&first).take_while(move |(id, _)| is_own(id))
        };
        let owned_sessions = || from(SessionId::new(owner, 0)).chain(from(SessionId::shared(owner, 0)));
        let share = self.limits.sessions_max.div_ceil(OWNER_SHARE);
        // Check the cached count first, so that we only scan the ranges when the owner may be at its limit.
        if self.count_by_owner.get(&owner).is_some_and(|count| *count >= share)
            && owned_sessions().count() >= share
            && let Some((active_ms, session)) = owned_sessions().map(|(id, entry)| (entry.active_ms, *id)).min()
        {
            self.remove(active_ms, session);
        }
    }

    /// Expires sessions until both their number and the size of their stored answers are within the limits.
    fn enforce_limits(&mut self) {
        while self.table.len() > self.limits.sessions_max
            && let Some(&(active_ms, session)) = self.by_age.first()
        {
            self.remove(active_ms, session);
        }
        // If the answers are too large, evict from the owner that uses the most space.
        while self.reply_bytes > self.limits.bytes_max
            && let Some((&owner, _)) = self.reply_bytes_by_owner.iter().max_by_key(|(_, bytes)| **bytes)
            && let Some(&(active_ms, session)) = self.by_age.iter().find(|(_, id)| id.owner() == owner)
        {
            self.remove(active_ms, session);
        }
    }

    fn remove(&mut self, active_ms: SteadyTime, session: SessionId) {
        self.by_age.remove(&(active_ms, session));
        let bytes = self.table.remove(&session).map_or(0, |entry| entry.reply_bytes());
        self.count_by_owner.entry(session.owner()).and_modify(|count| *count -= 1);
        self.resize_reply(session, bytes, 0);
    }

    /// Updates the totals after a session's stored answer has changed size.
    fn resize_reply(&mut self, session: SessionId, old_bytes: usize, new_bytes: usize) {
        for sum in [&mut self.reply_bytes, self.reply_bytes_by_owner.entry(session.owner()).or_default()] {
            *sum = *sum - old_bytes + new_bytes;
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
        sessions.open(id("alice", 1), SteadyTime(1));
        (2..=100).for_each(|index| sessions.open(id("eve", index), SteadyTime(index)));
        let left: BTreeSet<_> = sessions.table.iter().map(|(id, _)| *id).collect();
        assert_eq!(left, [id("alice", 1), id("eve", 99), id("eve", 100)].into());
        let large = LastCall { seq: 1, request_digest: 0, index: 101, reply: vec![0; 11].into() };
        sessions.touch(id("eve", 100), SteadyTime(101), Some(large));
        assert!(sessions.table.iter().map(|(id, _)| *id).eq([id("alice", 1)]));
    }
}
