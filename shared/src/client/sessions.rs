//! The client's pool of sessions. Each call in flight has a session to itself, and later calls reuse it.
//!
//! A session handles one call at a time: when the next sequence number arrives, the cluster discards the previous reply
//! (see `node/crates/state-machine/src/sessions.rs`). A call therefore keeps its session until it ends. A cancelled
//! call also returns its session to the pool. That is safe, because the cluster refuses a delayed attempt once the next
//! call has been executed.
//!
//! The most recently used session is reused first, so that surplus sessions expire after a burst of concurrent calls.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
};

use crate::{ids::GroupId, wire::SessionCall};

/// Maximum number of idle sessions to keep.
const FREE_MAX: usize = 256;

/// A pool of sessions that outlives any one client. Clones share the pool.
#[derive(Clone, Debug, Default)]
pub struct SessionPool(Arc<Mutex<BTreeMap<Option<GroupId>, Arc<Sessions>>>>);

impl SessionPool {
    /// Returns the sessions for clients bound to `group`, or for routing clients if `group` is `None`.
    pub(super) fn for_group(&self, group: Option<GroupId>) -> Arc<Sessions> {
        Arc::clone(self.0.lock().expect("no holder panics").entry(group).or_default())
    }
}

/// The idle sessions, each represented by its last call. The most recently used is last.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    free: Mutex<Vec<SessionCall>>,
}

/// A session in use by a call. Dropping it returns it to the pool, unless it has expired.
#[derive(Debug)]
pub(super) struct Session<'a> {
    sessions: &'a Sessions,
    call: SessionCall,
    is_new: bool,
    has_expired: bool,
}

impl Sessions {
    /// Takes a free session for a call.
    pub(super) fn take(&self) -> Option<Session<'_>> {
        let SessionCall { id, seq } = self.lock().pop()?;
        Some(Session { sessions: self, call: SessionCall { id, seq: seq + 1 }, is_new: false, has_expired: false })
    }

    /// Wraps a newly opened session for its first call.
    pub(super) fn opened(&self, id: u64) -> Session<'_> {
        Session { sessions: self, call: SessionCall { id, seq: 1 }, is_new: true, has_expired: false }
    }

    /// Adds an unused session to the pool.
    pub(super) fn keep(&self, id: u64) {
        self.lock().push(SessionCall { id, seq: 0 });
    }

    fn lock(&self) -> MutexGuard<'_, Vec<SessionCall>> {
        self.free.lock().expect("no holder panics")
    }
}

impl Session<'_> {
    pub(super) fn call(&self) -> SessionCall {
        self.call
    }

    /// Discards an expired session, along with all idle sessions, which have been unused for even longer. Returns true
    /// if the session was opened for this call, in which case another new session is unlikely to last either.
    pub(super) fn expired(mut self) -> bool {
        self.has_expired = true;
        self.sessions.lock().clear();
        self.is_new
    }
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        let mut free = self.sessions.lock();
        if !self.has_expired && free.len() < FREE_MAX {
            free.push(self.call);
        }
    }
}
