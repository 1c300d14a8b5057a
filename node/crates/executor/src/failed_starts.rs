//! Tracks the handlers whose last job could not be started on this machine.
//!
//! [`crate::readiness`] cannot detect every such failure, so the only way to see if it has been fixed is to try another
//! job. We suspend the handler briefly and then retry. The handler is reported as unavailable until one of its jobs
//! starts or the cluster file is reloaded.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use tokio::{sync::Notify, time::Instant};

/// How long we claim no jobs for a handler after a failed start.
const SUSPENSION: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub(super) struct FailedStart {
    pub(super) why: String,
    at: Instant,
}

impl FailedStart {
    pub(super) fn suspends_handler(&self) -> bool {
        self.at.elapsed() < SUSPENSION
    }
}

#[derive(Debug, Default)]
pub(super) struct FailedStarts {
    by_handler: Mutex<BTreeMap<String, FailedStart>>,
    changed: Notify,
}

impl FailedStarts {
    pub(super) fn record(&self, handler: &str, why: String) {
        self.lock().insert(handler.to_owned(), FailedStart { why, at: Instant::now() });
        self.changed.notify_one();
    }

    /// Clears a failure recorded at or before `time`. A job that started earlier does not prove that it is fixed.
    pub(super) fn forget_before(&self, handler: &str, time: Instant) {
        let mut by_handler = self.lock();
        if by_handler.get(handler).is_some_and(|failed| failed.at <= time) {
            by_handler.remove(handler);
            self.changed.notify_one();
        }
    }

    pub(super) fn clear(&self) {
        self.lock().clear();
    }

    pub(super) fn get(&self, handler: &str) -> Option<FailedStart> {
        self.lock().get(handler).cloned()
    }

    /// Waits until a failure is recorded, or is cleared by `forget_before`.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, FailedStart>> {
        self.by_handler.lock().expect("no holder panics")
    }
}
