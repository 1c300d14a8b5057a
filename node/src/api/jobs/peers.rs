//! The connections that a node uses to reach the leaders of other groups.

use std::iter;

use raftdeck_cross_group::VolatileState;
use raftdeck_raft::GroupId;
use raftdeck_shared::{calls::CALLS_MAX, client::Client};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::search::position::PageEnds;

/// The number of extra streams per node for long polls. Each has its own connection, opened on first use.
const EXTRA_LANES: usize = 16;

/// One stream to each node, with a limit on the number of calls outstanding on those streams.
#[derive(Debug)]
struct Lane {
    client: Client,
    permits: Semaphore,
}

impl Lane {
    fn try_acquire(&self) -> Option<LanePermit<'_>> {
        Some(LanePermit { client: &self.client, _permit: self.permits.try_acquire().ok()? })
    }
}

/// A permit for one call on a lane's streams.
pub(super) struct LanePermit<'a> {
    pub(super) client: &'a Client,
    _permit: SemaphorePermit<'a>,
}

/// State shared by the job services of all of a node's groups.
#[derive(Debug)]
pub(super) struct Peers {
    pub(super) client: Client,
    /// For long polls with their own RPC. It uses separate connections, so they cannot use up all HTTP/2 streams.
    pub(super) long_poll_client: Client,
    /// Lanes for long polls. The first shares `client`'s streams, so it must leave room for other calls.
    lanes: Vec<Lane>,
    /// The lane for reads that do not wait. It also shares `client`'s streams.
    reads: Lane,
    pub(super) volatile_state: VolatileState,
    pub(super) page_ends: PageEnds,
}

impl Peers {
    pub(super) fn new(client: &Client, groups: usize) -> Peers {
        let (client, long_poll_client) = (client.for_node(groups), client.for_node(groups));
        let shared = Lane { client: client.in_group(GroupId::FIRST), permits: Semaphore::new(CALLS_MAX / 4) };
        let reads = Lane { client: client.in_group(GroupId::FIRST), permits: Semaphore::new(CALLS_MAX / 2) };
        // Leave headroom: a cancelled call frees its permit immediately, but stays on the stream until it is answered.
        let extra = || Lane { client: client.for_node(groups), permits: Semaphore::new(CALLS_MAX * 7 / 8) };
        let lanes = iter::once(shared).chain(iter::repeat_with(extra).take(EXTRA_LANES)).collect();
        Peers {
            client,
            long_poll_client,
            lanes,
            reads,
            volatile_state: VolatileState::default(),
            page_ends: PageEnds::default(),
        }
    }

    /// Takes a permit from the first lane with room, so that calls are batched into as few frames as possible.
    pub(super) fn long_poll_permit(&self) -> Option<LanePermit<'_>> {
        self.lanes.iter().find_map(Lane::try_acquire)
    }

    /// Takes a permit for a read that does not wait. This needs no new connection, which a busy peer might refuse.
    pub(super) fn read_permit(&self) -> Option<LanePermit<'_>> {
        self.reads.try_acquire()
    }
}
