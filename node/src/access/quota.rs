//! Per-user limits on concurrent use of a node, so that one user cannot crowd out the others.
//!
//! Sessions and idempotency keys are replicated state, so their limits are enforced by the state machine instead.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Resource {
    Connections,
    Calls,
    Observers,
    Watches,
    RequestBytes,
    WaitingConnections,
    WaitingClaims,
}

/// The limit and description of each [`Resource`], in declaration order.
const LIMITS: [(usize, &str); 7] = [
    (512, "connections with calls"),
    (8_192, "open calls and streams"),
    (64, "streams of observations"),
    (50_000, "watches of keys"),
    (128 << 20, "bytes of unanswered requests"),
    (448, "connections that wait for jobs"),
    (7_168, "claims that wait"),
];

/// A share of a resource, released on drop.
pub(crate) type Permit = OwnedSemaphorePermit;

#[derive(Debug)]
pub(super) struct Quota {
    user: Arc<str>,
    remaining: [Arc<Semaphore>; LIMITS.len()],
}

/// The quotas of the users that have called this node.
#[derive(Debug, Default)]
pub(super) struct Quotas(Mutex<HashMap<Arc<str>, Arc<Quota>>>);

impl Quotas {
    pub(super) fn for_user(&self, user: &Arc<str>) -> Arc<Quota> {
        let new = || {
            Arc::new(Quota {
                user: Arc::clone(user),
                remaining: LIMITS.map(|(limit, _)| Arc::new(Semaphore::new(limit))),
            })
        };
        Arc::clone(self.0.lock().expect("no holder panics").entry(Arc::clone(user)).or_insert_with(new))
    }
}

impl Quota {
    pub(super) fn take(&self, resource: Resource, amount: usize) -> Result<Permit, Status> {
        let remaining = &self.remaining[resource as usize];
        let (limit, what) = LIMITS[resource as usize];
        Arc::clone(remaining).try_acquire_many_owned(u32::try_from(amount).unwrap_or(u32::MAX)).map_err(|_| {
            let used = limit - remaining.available_permits();
            Status::resource_exhausted(format!(
                "user {} has {used} {what} on this node, the limit is {limit}",
                self.user
            ))
        })
    }
}
