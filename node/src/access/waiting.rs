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
const fn share(limit: usize) -> usize {
    limit - limit / 8
}

/// Counts a port's connections that have waiting claims.
#[derive(Debug)]
pub(crate) struct WaitingRoom {
    connections_max: usize,
    address_max: usize,
    counts: Mutex<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    all: usize,
    by_address: HashMap<IpAddr, usize>,
}

/// One connection's access to the waiting room.
#[derive(Debug)]
pub(super) struct Entrance {
    room: Arc<WaitingRoom>,
    address: IpAddr,
    seat: Mutex<Weak<Seat>>,
}

/// A connection's place in the waiting room, shared by all of its waiting claims.
#[derive(Debug)]
pub(crate) struct Seat {
    room: Arc<WaitingRoom>,
    address: IpAddr,
    _of_user: Option<Permit>,
}

/// Whether a claim may wait. The claim counts as waiting until this is dropped.
#[derive(Debug)]
pub(crate) enum Wait {
    /// The claim does not want to wait, or another node has already counted it.
    Uncounted,
    Allowed {
        _seat: Arc<Seat>,
        _of_user: Option<Permit>,
    },
    NoRoom(Status),
}

impl WaitingRoom {
    /// Creates the room for a port that allows `connections` in total, and `from_address` per remote address.
    pub(crate) fn new(connections: usize, from_address: usize) -> WaitingRoom {
        WaitingRoom { connections_max: share(connections), address_max: share(from_address), counts: Mutex::default() }
    }
}

impl Entrance {
    pub(super) fn new(room: Arc<WaitingRoom>, address: IpAddr) -> Entrance {
        Entrance { room, address, seat: Mutex::default() }
    }

    /// Takes or shares this connection's seat. For a new seat, `of_user` is called to charge the user's quota.
    pub(super) fn take_seat(
        &self,
        of_user: impl FnOnce() -> Result<Option<Permit>, Status>,
    ) -> Result<Arc<Seat>, Status> {
        // Each waiting claim holds a reference to the seat, so the reference count is the number of waiting claims.
        let mut shared = self.seat.lock().expect("no holder panics");
        check_room(shared.strong_count(), share(CALLS_MAX), "claims wait on this connection")?;
        if let Some(seat) = shared.upgrade() {
            return Ok(seat);
        }
        let of_user = of_user()?;
        let mut counts = self.room.counts.lock().expect("no holder panics");
        check_room(counts.all, self.room.connections_max, "connections wait for jobs")?;
        let from_address = counts.by_address.entry(self.address).or_default();
        if !self.address.is_loopback() {
            check_room(*from_address, self.room.address_max, "connections of this machine wait for jobs")?;
        }
        *from_address += 1;
        counts.all += 1;
        let seat = Arc::new(Seat { room: Arc::clone(&self.room), address: self.address, _of_user: of_user });
        *shared = Arc::downgrade(&seat);
        Ok(seat)
    }
}

fn check_room(count: usize, limit: usize, what: &str) -> Result<(), Status> {
    if count < limit {
        Ok(())
    } else {
        Err(Status::resource_exhausted(format!("{count} {what}, the limit is {limit}")))
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut counts = self.room.counts.lock().expect("no holder panics");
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
            Wait::NoRoom(status) if !has_jobs => Err(status),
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
        let room = Arc::new(WaitingRoom::new(32, 8));
        let connect = |address: [u8; 4]| Entrance::new(Arc::clone(&room), address.into());
        let fill = |address| Vec::from_iter((0..99).filter_map(|_| connect(address).take_seat(|| Ok(None)).ok()));
        let seats = [[10, 0, 0, 1], [127, 0, 0, 1], [10, 0, 0, 2]].map(fill);
        assert_eq!(seats.each_ref().map(Vec::len), [7, 21, 0]);
        drop(seats);
        let connection = connect([10, 0, 0, 1]);
        let claims = Vec::from_iter((0..CALLS_MAX).filter_map(|_| connection.take_seat(|| Ok(None)).ok()));
        assert_eq!(claims.len(), 896);
        assert_eq!(fill([10, 0, 0, 1]).len(), 6);
    }
}
