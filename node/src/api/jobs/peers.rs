//! How a node reaches the leaders of other groups, and which of them are silent.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard},
    time::{Duration, Instant},
};

use raftdeck_jobs::Name;
use raftdeck_raft::GroupId;
use raftdeck_shared::{calls::CALLS_MAX, client::Client};
use tokio::sync::Semaphore;

use super::search::position::PageEnds;

/// What the job services of all groups of a node share.
#[derive(Debug)]
pub(super) struct Peers {
    pub(super) client: Client,
    /// For requests that wait for jobs, each with an RPC of its own. They have connections of their own, so that they cannot take all streams.
    pub(super) waiting: Client,
    /// Places for claims that wait on the streams of `client`, where they must leave room for other calls.
    pub(super) waiting_on_stream: Semaphore,
    /// The groups that did not answer their last request: since when, and when they were last probed.
    silent: Mutex<BTreeMap<GroupId, (Instant, Instant)>>,
    /// The schedules that this node is adding, see `schedule_names`.
    pub(super) naming: Mutex<Vec<(GroupId, Name)>>,
    pub(super) page_ends: PageEnds,
}

impl Peers {
    pub(super) fn new(client: &Client, groups: usize) -> Peers {
        let (client, waiting) = (client.for_node(groups), client.for_node(groups));
        let waiting_on_stream = Semaphore::new(CALLS_MAX / 4);
        Peers {
            client,
            waiting,
            waiting_on_stream,
            silent: Mutex::default(),
            naming: Mutex::default(),
            page_ends: PageEnds::default(),
        }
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
