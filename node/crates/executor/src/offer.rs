//! Decides which handlers to claim jobs for: those in the current cluster file that can run on this machine.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use raftdeck_shared::{
    cluster::{ClusterFile, Handler},
    task,
    worker::{Handlers, Job, JobError},
};
use tokio::{
    sync::{OnceCell, watch},
    time::{Instant, sleep},
};
use tracing::info;

use crate::{
    Unavailable, builtin,
    failed_starts::FailedStarts,
    http, parents,
    process::{self, Host, NotStarted},
    readiness,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Keeps the worker's set of handlers up to date.
pub(super) struct HandlerUpdater {
    pub(super) file: watch::Receiver<Arc<ClusterFile>>,
    pub(super) may_claim: watch::Receiver<bool>,
    pub(super) host: Arc<Host>,
    /// False if the executor has no slots, in which case we need not check for the handlers' programs.
    pub(super) runs_jobs: bool,
    pub(super) handlers: watch::Sender<Handlers>,
    pub(super) unavailable: watch::Sender<Unavailable>,
    pub(super) failed_starts: Arc<FailedStarts>,
}

impl HandlerUpdater {
    /// Runs forever, updating the handlers whenever their inputs change and at least every `CHECK_INTERVAL`.
    pub(super) async fn keep_current(mut self) -> Infallible {
        let mut current = None;
        loop {
            let runnable = self.runnable().await;
            let may_claim = *self.may_claim.borrow_and_update();
            let wanted = if may_claim { Some(runnable) } else { None };
            if wanted != current {
                let handlers = wanted.clone().map_or_else(Handlers::paused, |all| self.build_handlers(all));
                self.handlers.send_replace(handlers);
                current = wanted;
            }
            tokio::select! {
                Ok(()) = self.file.changed() => self.failed_starts.clear(),
                Ok(()) = self.may_claim.changed() => {}
                () = self.failed_starts.changed() => {}
                () = sleep(CHECK_INTERVAL) => {}
            }
        }
    }

    /// Returns the handlers that can run, and publishes why the others cannot.
    async fn runnable(&mut self) -> BTreeMap<String, Handler> {
        let mut handlers = self.file.borrow_and_update().handlers.clone();
        handlers.retain(|_, handler| !handler.external);
        let mut unavailable = Unavailable::new();
        if self.runs_jobs {
            for (name, handler) in handlers.clone() {
                if let Ok(Some(why)) = task::spawn_blocking(move || readiness::missing_requirement(&handler)).await {
                    // The readiness check explains the failure and will notice when it is fixed, so stop tracking it.
                    self.failed_starts.forget_before(&name, Instant::now());
                    handlers.remove(&name);
                    unavailable.insert(name, why);
                } else if let Some(failed) = self.failed_starts.get(&name) {
                    if failed.suspends_handler() {
                        handlers.remove(&name);
                    }
                    unavailable.insert(name, format!("its last start failed: {}", failed.why));
                } else if self.unavailable.borrow().contains_key(&name) {
                    info!("handler {name} can run now");
                }
            }
        }
        if *self.unavailable.borrow() != unavailable {
            self.unavailable.send_replace(unavailable);
        }
        handlers
    }

    /// Builds the worker's handlers: the built-in ones, plus one for each runnable handler in the cluster file.
    fn build_handlers(&self, runnable: BTreeMap<String, Handler>) -> Handlers {
        let mut handlers = Handlers::default();
        handlers.add("echo", |job: Job| async move { Ok(job.payload.clone()) });
        handlers.add("fail", builtin::fail);
        handlers.add("sleep", builtin::sleep);
        for (name, handler) in runnable {
            let shared = Arc::new((handler, Arc::clone(&self.host), OnceCell::new(), Arc::clone(&self.failed_starts)));
            handlers.add_with_cleanup(&name, move |job| {
                let shared = Arc::clone(&shared);
                async move {
                    let (handler, host, client, failed_starts) = &*shared;
                    parents::check(&job, handler)?;
                    let started_at = Instant::now();
                    // Check again, since a file may have disappeared after the last periodic check.
                    let started = match (readiness::check_files(handler), &handler.url) {
                        (Err(why), _) => Err(NotStarted(why)),
                        (Ok(()), Some(url)) => Ok(http::run((handler, url), client, &job).await),
                        (Ok(()), None) => process::run(handler, host, &job).await,
                    };
                    match started {
                        Ok(outcome) => {
                            failed_starts.forget_before(&job.handler, started_at);
                            outcome
                        }
                        Err(NotStarted(why)) => {
                            failed_starts.record(&job.handler, why);
                            // The program never ran, so return the job without using up an attempt.
                            Err(JobError::Snooze(Duration::ZERO))
                        }
                    }
                }
            });
        }
        handlers
    }
}
