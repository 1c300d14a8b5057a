//! Stops waiting claims (long polls) from exhausting any limit, so that submits and acks still get through.
//!
//! A claim with no room to wait still gets a job if one is available. If not, it is refused and the worker retries.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, Mutex, Weak},
};

use raftdeck_shared::{calls::CALLS_MAX, wire::answer::Outcome};
use tonic::Status;

use super::quota::Permit;

/// Returns how much of a limit waiting claims may use: all but an eighth.
const fn long_poll_share(limit: usize) -> usize {
    limit - limit / 8
}

/// Counts a port's connections that have waiting claims.
#[derive(Debug)]
pub(crate) struct LongPollLimits {
    connections_max: usize,
    address_max: usize,
    counts: Mutex<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    all: usize,
    by_address: HashMap<IpAddr, usize>,
}

/// Tracks the waiting claims of one connection.
#[derive(Debug)]
pub(super) struct ConnectionPolls {
    limits: Arc<LongPollLimits>,
    address: IpAddr,
    slot: Mutex<Weak<ConnectionSlot>>,
}

/// A connection's slot among those that may wait. It is shared by all of its waiting claims.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    limits: Arc<LongPollLimits>,
    address: IpAddr,
    _user_permit: Option<Permit>,
}

/// Whether a claim may wait. The claim counts as waiting until this is dropped.
#[derive(Debug)]
pub(crate) enum Wait {
    /// The claim does not want to wait, or another node has already counted it.
    Uncounted,
    Allowed {
        _slot: Arc<ConnectionSlot>,
        _user_permit: Option<Permit>,
    },
    OverLimit(Status),
}

impl LongPollLimits {
    /// Creates the limits for a port that allows `connections` in total, and `from_address` per remote address.
    pub(crate) fn new(connections: usize, from_address: usize) -> LongPollLimits {
        LongPollLimits {
            connections_max: long_poll_share(connections),
            address_max: long_poll_share(from_address),
            counts: Mutex::default(),
        }
    }
}

impl ConnectionPolls {
    pub(super) fn new(limits: Arc<LongPollLimits>, address: IpAddr) -> ConnectionPolls {
        ConnectionPolls { limits, address, slot: Mutex::default() }
    }

    /// Takes or shares this connection's slot. For a new slot, `take_user_permit` is called to charge the user's quota.
    pub(super) fn take_slot(
        &self,
        take_user_permit: impl FnOnce() -> Result<Option<Permit>, Status>,
    ) -> Result<Arc<ConnectionSlot>, Status> {
        // Each waiting claim holds a reference to the slot, so the reference count is the number of waiting claims.
        let mut shared = self.slot.lock().expect("no holder panics");
        check_limit(shared.strong_count(), long_poll_share(CALLS_MAX), "claims wait on this connection")?;
        if let Some(slot) = shared.upgrade() {
            return Ok(slot);
        }
        let user_permit = take_user_permit()?;
        let mut counts = self.limits.counts.lock().expect("no holder panics");
        check_limit(counts.all, self.limits.connections_max, "connections wait for jobs")?;
        let from_address = counts.by_address.entry(self.address).or_default();
        if !self.address.is_loopback() {
            check_limit(*from_address, self.limits.address_max, "connections of this machine wait for jobs")?;
        }
        *from_address += 1;
        counts.all += 1;
        let slot = Arc::new(ConnectionSlot {
            limits: Arc::clone(&self.limits),
            address: self.address,
            _user_permit: user_permit,
        });
        *shared = Arc::downgrade(&slot);
        Ok(slot)
    }
}

fn check_limit(count: usize, limit: usize, what: &str) -> Result<(), Status> {
    if count < limit {
        Ok(())
    } else {
        Err(Status::resource_exhausted(format!("{count} {what}, the limit is {limit}")))
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut counts = self.limits.counts.lock().expect("no holder panics");
        counts.all -= 1;
        // Decrement the address's count, leaving no entry if it reaches zero.
        if let Some(count @ 2..) = counts.by_address.remove(&self.address) {
            counts.by_address.insert(self.address, count - 1);
        }
    }
}

impl Wait {
    /// Refuses a claim that got no job and had no room to wait. An empty reply would make its worker retry immediately.
    pub(crate) fn end(self, has_jobs: bool) -> Result<(), Status> {
        match self {
            Wait::OverLimit(status) if !has_jobs => Err(status),
            _ => Ok(()),
        }
    }

    /// Like [`Wait::end`], but takes the outcome of any call.
    pub(crate) fn end_with(self, outcome: Outcome) -> Result<Outcome, Status> {
        self.end(!matches!(&outcome, Outcome::Claim(reply) if reply.jobs.is_empty())).map(|()| outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_eighth_of_each_limit_stays_free() {
        let limits = Arc::new(LongPollLimits::new(32, 8));
        let connect = |address: [u8; 4]| ConnectionPolls::new(Arc::clone(&limits), address.into());
        let fill = |address| Vec::from_iter((0..99).filter_map(|_| connect(address).take_slot(|| Ok(None)).ok()));
        let seats = [[10, 0, 0, 1], [127, 0, 0, 1], [10, 0, 0, 2]].map(fill);
        assert_eq!(seats.each_ref().map(Vec::len), [7, 21, 0]);
        drop(seats);
        let connection = connect([10, 0, 0, 1]);
        let claims = Vec::from_iter((0..CALLS_MAX).filter_map(|_| connection.take_slot(|| Ok(None)).ok()));
        assert_eq!(claims.len(), 896);
        assert_eq!(fill([10, 0, 0, 1]).len(), 6);
    }
}
