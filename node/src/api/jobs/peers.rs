//! How a node reaches the leaders of other groups, and which of them are silent.

use std::{
    collections::BTreeMap,
    iter,
    sync::{Mutex, MutexGuard},
    time::{Duration, Instant},
};

use raftdeck_jobs::Name;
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
    /// The groups that did not answer their last request: since when, and when they were last probed.
    silent: Mutex<BTreeMap<GroupId, (Instant, Instant)>>,
    /// The schedules that this node is adding, see `schedule_names`.
    pub(super) naming: Mutex<Vec<(GroupId, Name)>>,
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
            silent: Mutex::default(),
            naming: Mutex::default(),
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

    fn silent(&self) -> MutexGuard<'_, BTreeMap<GroupId, (Instant, Instant)>> {
        self.silent.lock().expect("no holder panics")
    }

    pub(super) fn silent_for(&self, group: GroupId) -> Option<Duration> {
        self.silent().get(&group).map(|(since, _)| since.elapsed())
    }

    /// Whether a silent group is to be probed now.
    pub(super) fn takes_probe(&self, group: GroupId, every: Duration) -> bool {
        let mut silent = self.silent();
        let due = silent.get_mut(&group).filter(|(_, probed)| probed.elapsed() >= every);
        due.map(|(_, probed)| *probed = Instant::now()).is_some()
    }

    pub(super) fn set_silent(&self, group: GroupId, is_silent: bool) {
        if is_silent {
            self.silent().entry(group).or_insert((Instant::now(), Instant::now()));
        } else {
            self.silent().remove(&group);
        }
    }
}
