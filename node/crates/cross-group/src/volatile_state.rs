//! In-memory state that a node keeps between requests. It is neither replicated nor persisted.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use raftdeck_jobs::Name;
use raftdeck_raft::GroupId;

/// All times are relative to [`Host::now`](crate::Host::now).
#[derive(Debug, Default)]
pub struct VolatileState {
    /// The groups that did not answer their last request.
    silent: Mutex<BTreeMap<GroupId, Silence>>,
    /// The schedule names that this node is adding, each with its group.
    marked_names: Mutex<Vec<(GroupId, Name)>>,
}

/// When a group stopped answering, and when we last probed it to see if it is back.
#[derive(Clone, Copy, Debug)]
struct Silence {
    since: Duration,
    probed_at: Duration,
}

impl VolatileState {
    fn silent(&self) -> MutexGuard<'_, BTreeMap<GroupId, Silence>> {
        self.silent.lock().expect("no holder panics")
    }

    pub fn silent_since(&self, group: GroupId) -> Option<Duration> {
        self.silent().get(&group).map(|silence| silence.since)
    }

    pub fn set_silent(&self, group: GroupId, is_silent: bool, now: Duration) {
        if is_silent {
            self.silent().entry(group).or_insert(Silence { since: now, probed_at: now });
        } else {
            self.silent().remove(&group);
        }
    }

    /// Returns whether a silent group is due for a probe. If so, records that it is being probed now.
    pub(crate) fn start_probe_if_due(&self, group: GroupId, every: Duration, now: Duration) -> bool {
        let mut silent = self.silent();
        match silent.get_mut(&group) {
            Some(silence) if now >= silence.probed_at + every => {
                silence.probed_at = now;
                true
            }
            _ => false,
        }
    }

    /// Returns the names of the schedules that this node is currently adding.
    pub(crate) fn marked_names(&self) -> MutexGuard<'_, Vec<(GroupId, Name)>> {
        self.marked_names.lock().expect("no holder panics")
    }
}
