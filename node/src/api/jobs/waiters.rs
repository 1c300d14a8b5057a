//! Tracks calls that wait for a job to finish. A single task polls the replica for all of them.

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

/// Maximum number of waiting calls per node. Each occupies an HTTP/2 stream, and other calls need streams too. Beyond
/// this limit, a call returns immediately and its client asks again.
const WAITERS_MAX: usize = 512;

/// Minimum interval between checks of the replica.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Debug, Default)]
pub(super) struct Waiters {
    waiting: Mutex<Waiting>,
    added: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    /// The waiting calls. Dropping a sender wakes its call.
    calls: Vec<(JobId, oneshot::Sender<()>)>,
    /// This group's share of [`WAITERS_MAX`], or 0 while the polling task is not running.
    calls_max: usize,
}

impl Waiters {
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().expect("no holder panics")
    }

    /// Waits until the job finishes, this node loses leadership, or `time` runs out.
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
        let _ = timeout(time.min(CLAIM_WAIT_MAX), woken).await; // The caller rereads the job either way.
    }
}

/// Wakes a group's waiting calls as their jobs finish. Wakes all of them when the node stops.
pub(super) async fn wake_until_stop(group: Arc<Group>, mut stop: watch::Receiver<bool>) {
    group.waiters.lock().calls_max = WAITERS_MAX / group.group_count();
    tokio::select! {
        _ = stop.wait_for(|stop| *stop) => {}
        () = wake(&group) => {}
    }
    *group.waiters.lock() = Waiting::default();
}

/// Checks the awaited jobs whenever a call is added or the replica changes. Wakes the calls whose jobs have finished,
/// or all calls if we are no longer the leader.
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
        sleep(POLL_INTERVAL).await;
    }
}
