//! How a node reaches the leaders of other groups.

use std::iter;

use raftdeck_cross_group::VolatileState;
use raftdeck_raft::GroupId;
use raftdeck_shared::{calls::CALLS_MAX, client::Client};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::search::position::PageEnds;

/// The number of further streams to a node for calls that wait. Each has its own connection, which is opened on first use.
const EXTRA_LANES: usize = 16;

/// A stream to each node, and how many calls may wait on these streams.
#[derive(Debug)]
struct Lane {
    client: Client,
    places: Semaphore,
}

impl Lane {
    fn place(&self) -> Option<Place<'_>> {
        Some(Place { client: &self.client, _permit: self.places.try_acquire().ok()? })
    }
}

/// The right of one call to wait on the streams of a client.
pub(super) struct Place<'a> {
    pub(super) client: &'a Client,
    _permit: SemaphorePermit<'a>,
}

/// What the job services of all groups of a node share.
#[derive(Debug)]
pub(super) struct Peers {
    pub(super) client: Client,
    /// For requests that wait for jobs, each with an RPC of its own. They have connections of their own, so that they cannot take all streams.
    pub(super) waiting: Client,
    /// The first has the streams of `client`, where calls that wait must leave room for the others.
    lanes: Vec<Lane>,
    /// For reads that do not wait, on the streams of `client`.
    reads: Lane,
    pub(super) volatile_state: VolatileState,
    pub(super) page_ends: PageEnds,
}

impl Peers {
    pub(super) fn new(client: &Client, groups: usize) -> Peers {
        let (client, waiting) = (client.for_node(groups), client.for_node(groups));
        let shared = Lane { client: client.in_group(GroupId::FIRST), places: Semaphore::new(CALLS_MAX / 4) };
        let reads = Lane { client: client.in_group(GroupId::FIRST), places: Semaphore::new(CALLS_MAX / 2) };
        // A cancelled call returns its place at once, but stays on the stream until it is answered.
        let extra = || Lane { client: client.for_node(groups), places: Semaphore::new(CALLS_MAX * 7 / 8) };
        let lanes = iter::once(shared).chain(iter::repeat_with(extra).take(EXTRA_LANES)).collect();
        Peers {
            client,
            waiting,
            lanes,
            reads,
            volatile_state: VolatileState::default(),
            page_ends: PageEnds::default(),
        }
    }

    /// Takes a place on the first lane that has one, so that calls share as few frames as possible.
    pub(super) fn place_to_wait(&self) -> Option<Place<'_>> {
        self.lanes.iter().find_map(Lane::place)
    }

    /// Takes a place for a read that does not wait. It needs no further connection, which a busy peer might refuse.
    pub(super) fn place_to_read(&self) -> Option<Place<'_>> {
        self.reads.place()
    }
}
