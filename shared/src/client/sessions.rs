//! The client's sessions: each pending call has one to itself, and later calls use it again.
//!
//! A session takes one call at a time. When a call with the next number arrives, the cluster drops the reply to the one
//! before (`node/crates/state-machine/src/sessions.rs`). So a call keeps its session until it ends. A call whose caller stopped
//! waiting gives its session back too: an attempt of it that is still on its way is refused once the next call was
//! done.
//!
//! The session that was used last is used first. After many concurrent calls, the sessions that a few calls do not need
//! are left to expire.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
};

use crate::{ids::GroupId, wire::SessionCall};

/// Most sessions kept for later calls.
const FREE_MAX: usize = 256;

/// Sessions that outlast their client. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct SessionPool(Arc<Mutex<BTreeMap<Option<GroupId>, Arc<Sessions>>>>);

impl SessionPool {
    /// The sessions for clients of one group, or with `None` for clients that route.
    pub(super) fn of(&self, group: Option<GroupId>) -> Arc<Sessions> {
        Arc::clone(self.0.lock().expect("no holder panics").entry(group).or_default())
    }
}

/// The last call of each session that is free, the session used last at the end.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    free: Mutex<Vec<SessionCall>>,
}

/// The session of a pending call. It is free again when this is dropped, unless it has expired.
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

    /// Adds a session that was opened for a call.
    pub(super) fn opened(&self, id: u64) -> Session<'_> {
        Session { sessions: self, call: SessionCall { id, seq: 1 }, is_new: true, has_expired: false }
    }

    /// Adds a session that has had no call.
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

    /// Drops the session because the cluster no longer knows it, and with it all free sessions: they were idle for
    /// longer. Returns true if it was opened for this call, so that another new one is not likely to last either.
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
