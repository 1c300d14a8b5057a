//! The calls that wait for the end of a job. One task looks at the replica for all of them.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use raftdeck_cross_group::LocalGroup as _;
use raftdeck_jobs::JobId;
use raftdeck_shared::client::CLAIM_WAIT_MAX;
use tokio::{
    sync::{Notify, oneshot, watch},
    time::{sleep, timeout},
};

use super::group::Group;

/// Maximum of the calls that wait on a node. Each takes a stream of its connection, and they must leave streams for other calls.
/// A further call is answered at once, and its client asks again.
const WAITERS_MAX: usize = 512;

/// Minimum time between two looks at the replica.
const LOOK_EVERY: Duration = Duration::from_millis(2);

#[derive(Debug, Default)]
pub(super) struct Waiters {
    waiting: Mutex<Waiting>,
    added: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    /// A call continues when its sender is dropped.
    calls: Vec<(JobId, oneshot::Sender<()>)>,
    /// The share of this group in [`WAITERS_MAX`]; 0 while no task looks at the replica.
    calls_max: usize,
}

impl Waiters {
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().expect("no holder panics")
    }

    /// Returns when the job has finished, this node no longer leads, or the time is up.
    pub(super) async fn wait(&self, job: JobId, time: Duration) {
        let (waker, woken) = oneshot::channel();
        {
            let mut waiting = self.lock();
            waiting.calls.retain(|(_, waker)| !waker.is_closed());
            if waiting.calls.len() >= waiting.calls_max {
                return;
            }
            waiting.calls.push((job, waker));
        }
        self.added.notify_one();
        let _ = timeout(time.min(CLAIM_WAIT_MAX), woken).await; // The caller reads the job in any case.
    }
}

/// Wakes the calls that wait in a group, and all of them when the node stops.
pub(super) async fn wake_until_stop(group: Arc<Group>, mut stop: watch::Receiver<bool>) {
    group.waiters.lock().calls_max = WAITERS_MAX / group.group_count();
    tokio::select! {
        _ = stop.wait_for(|stop| *stop) => {}
        () = wake(&group) => {}
    }
    *group.waiters.lock() = Waiting::default();
}

async fn wake(group: &Group) {
    let waiters = &group.waiters;
    let mut replica_state = group.handle().replica_state();
    loop {
        let has_calls = !waiters.lock().calls.is_empty();
        tokio::select! {
            () = waiters.added.notified() => {}
            changed = replica_state.changed(), if has_calls => if changed.is_err() {
                return;
            },
        }
        let leads = replica_state.borrow_and_update().leads;
        let mut ids = waiters.lock().calls.iter().map(|(job, _)| *job).collect::<BTreeSet<_>>();
        let finished = group.read_jobs(move |jobs, _| {
            ids.retain(|id| !jobs.is_live(*id));
            ids
        });
        let Ok(finished) = finished.await else { return };
        waiters.lock().calls.retain(|(job, waker)| leads && !finished.contains(job) && !waker.is_closed());
        sleep(LOOK_EVERY).await;
    }
}
