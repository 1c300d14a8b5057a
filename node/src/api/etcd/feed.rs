//! Shares this node's [`Watches`] between the client streams and the task that feeds them changes.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use raftdeck_keys::{Events, Interest, Keys, Span, WatchId, WatchPoll, Watches};
use tokio::{sync::Notify, time::sleep};
use tonic::Status;

use crate::handle::Handle;

/// The size of the buffer of recent changes.
const BUFFER_BYTES: u64 = 16 << 20;

/// Maximum number of changes to read at a time.
const CHANGES_MAX: usize = 1_000;

const WATCHES_MAX: usize = 1_000_000;

/// After waking many watches, the feed pauses for 1 ms per `WATCHES_PER_MS` watches woken. That is a few times as long
/// as sending their responses takes. The pause batches the next changes, and keeps a key's watchers from slowing down
/// its writers.
const WATCHES_PER_MS: u64 = 16;
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// How long the feed pauses between rounds when there are no watches.
const UNWATCHED_PAUSE: Duration = Duration::from_millis(5);

#[derive(Debug)]
pub(crate) struct Feed(Mutex<Watches<Arc<Notify>>>);

/// A handle to a watch. Dropping it cancels the watch.
#[derive(Debug)]
pub(super) struct Watcher {
    feed: Arc<Feed>,
    id: WatchId,
}

impl Default for Feed {
    fn default() -> Feed {
        Feed(Mutex::new(Watches::new(BUFFER_BYTES)))
    }
}

impl Feed {
    fn lock(&self) -> MutexGuard<'_, Watches<Arc<Notify>>> {
        self.0.lock().expect("no holder panics")
    }

    /// Adds a watch that starts at a revision.
    pub(super) fn watch(
        self: &Arc<Self>,
        interest: Interest,
        start: i64,
        wake: &Arc<Notify>,
    ) -> Result<Watcher, Status> {
        let mut watches = self.lock();
        if watches.spans().len() >= WATCHES_MAX {
            return Err(Status::resource_exhausted(format!(
                "this node has reached its limit of {WATCHES_MAX} watches"
            )));
        }
        Ok(Watcher { feed: Arc::clone(self), id: watches.add(interest, start, Arc::clone(wake)) })
    }

    /// Returns the ranges of up to `maximum` watches, and the total number of watches.
    pub(super) fn watched(&self, maximum: usize) -> (Vec<Span>, usize) {
        let watches = self.lock();
        (watches.spans().take(maximum).cloned().collect(), watches.spans().len())
    }

    /// Passes new changes to the watches (see [`Watches::advance`]). Returns the first revision that the feed has not
    /// read yet, and how long to pause before the next call.
    pub(super) fn advance(&self, keys: &Keys) -> (i64, Duration) {
        let mut watches = self.lock();
        let mut woken = 0;
        let unread = watches.advance(keys, CHANGES_MAX, |wake| {
            woken += 1;
            wake.notify_one();
        });
        // Do not pause while there are watches and unread changes.
        let pause = match watches.spans().len() {
            0 => UNWATCHED_PAUSE,
            _ if unread <= keys.revision() => Duration::ZERO,
            _ => Duration::from_millis(woken / WATCHES_PER_MS).min(PAUSE_MAX),
        };
        (unread, pause)
    }
}

impl Watcher {
    pub(super) fn take(&self) -> WatchPoll {
        self.feed.lock().take(self.id, CHANGES_MAX)
    }

    /// Returns a closure that calls [`Watches::take_from_history`], to be run on the task that owns the keys.
    pub(super) fn history_reader(&self) -> impl FnOnce(&Keys) -> Result<Events, i64> + use<> {
        let (feed, id) = (Arc::clone(&self.feed), self.id);
        move |keys| feed.lock().take_from_history(id, keys, CHANGES_MAX)
    }

    pub(super) fn progress(&self) -> Option<i64> {
        self.feed.lock().progress(self.id)
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.feed.lock().remove(self.id);
    }
}

/// Feeds changes to the watches as they are applied. Runs until the node stops.
pub(super) async fn run(feed: Arc<Feed>, handle: Handle) {
    let (mut revisions, mut next) = (handle.revision(), 1);
    while revisions.wait_for(|revision| *revision >= next).await.is_ok() {
        let feed = Arc::clone(&feed);
        let advanced = handle.query(move |replica, _| feed.advance(&replica.machine().service().keys));
        let Ok((unread, pause)) = advanced.await else { return };
        next = unread;
        if !pause.is_zero() {
            sleep(pause).await;
        }
    }
}
