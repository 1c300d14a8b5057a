//! Authentication for simulated requests: a caller with a token, and the users that a node checks it against.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard},
};

use raftdeck_cross_group::{Cause, PeerError, Refusal};
use raftdeck_jobs::Name;
use raftdeck_replica::group::Machine;
use raftdeck_shared::query::Query;
use raftdeck_types::WallTime;
use raftdeck_users::{Denial, Forwarded, Grant, Proof, Users};

/// Tokens never expire in these runs, so any time will do.
const NOW_MS: u64 = 0;

/// Returns the hash of a user's token.
pub(super) fn token_of(user: &str) -> [u8; 32] {
    let mut hash = [0; 32];
    hash[..user.len()].copy_from_slice(user.as_bytes());
    hash
}

/// The users in one node's replica of group 1, with that replica's applied index.
#[derive(Clone, Default)]
pub(super) struct KnownUsers(Arc<Mutex<(Users, u64)>>);

#[derive(Clone)]
pub(super) struct Caller {
    known: KnownUsers,
    name: &'static str,
    grant: Grant,
    users_index: u64,
    /// Whether the receiving node found different permissions than the forwarding node did.
    is_outdated: bool,
}

impl KnownUsers {
    fn lock(&self) -> MutexGuard<'_, (Users, u64)> {
        self.0.lock().expect("no holder panics")
    }

    /// Updates the users from the node's replica of group 1.
    pub(super) fn publish(&self, machine: &Machine) {
        *self.lock() = (machine.service().users.clone(), machine.applied());
    }

    pub(super) fn authenticate(&self, name: &'static str) -> Result<Caller, PeerError> {
        let (users, index) = &*self.lock();
        let grant = users.authenticate(name, Proof::Token(token_of(name)), WallTime(NOW_MS)).map_err(denied)?;
        Ok(Caller { known: self.clone(), name, grant, users_index: *index, is_outdated: false })
    }

    /// Rechecks a caller that another node has forwarded.
    pub(super) fn review(&self, Caller { name, grant, users_index, .. }: Caller) -> Result<Caller, PeerError> {
        let (users, index) = &*self.lock();
        let forwarded = Forwarded { user: name.into(), proof: Proof::Token(token_of(name)), grant, users_index };
        let grant = users.review(&forwarded, *index, WallTime(NOW_MS)).map_err(denied)?;
        Ok(Caller { known: self.clone(), name, is_outdated: grant != forwarded.grant, grant, users_index: *index })
    }
}

fn denied(denial: Denial) -> PeerError {
    match denial {
        Denial::Behind => PeerError::not_done("the leader has older users"),
        Denial::Disabled | Denial::InvalidToken => {
            PeerError::new(Cause::Refused(Refusal::Unauthenticated), format!("{denial:?}"))
        }
    }
}

impl raftdeck_cross_group::Caller for Caller {
    fn check_current(&self) -> Result<(), PeerError> {
        let (users, _) = &*self.known.lock();
        if self.is_outdated
            || !users.confirms(self.name, Proof::Token(token_of(self.name)), &self.grant, WallTime(NOW_MS))
        {
            return Err(PeerError::new(Cause::Refused(Refusal::Denied), "the permissions have changed"));
        }
        Ok(())
    }

    fn queues(&self) -> Option<&BTreeSet<Name>> {
        (!self.grant.queues.is_empty()).then_some(&self.grant.queues)
    }

    fn confine(&self, query: Query) -> Result<Query, PeerError> {
        let named = query.queues();
        if let Some(queue) = named.iter().find(|queue| !self.may_use(queue)) {
            return Err(PeerError::new(Cause::Refused(Refusal::Denied), format!("{} may not use {queue}", self.name)));
        }
        Ok(match self.queues() {
            Some(own) if named.is_empty() => query.in_queues(own.iter().map(Name::as_str)),
            _ => query,
        })
    }
}
