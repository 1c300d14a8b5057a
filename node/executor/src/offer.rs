//! Decides which handlers the executor claims jobs for: those of the current file that can run on this machine.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use raftdeck_shared::{
    cluster::{ClusterFile, Handler},
    worker::{Handlers, Job, JobError, Stop},
};
use tokio::{
    sync::{Notify, OnceCell, watch},
    task::spawn_blocking,
    time::sleep,
};
use tracing::info;

use crate::{
    Unavailable, builtin, http,
    output::Tail,
    process::{self, Host},
    readiness,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Offer {
    pub(super) file: watch::Receiver<Arc<ClusterFile>>,
    pub(super) may_claim: watch::Receiver<bool>,
    pub(super) host: Arc<Host>,
    /// An executor without slots needs no programs.
    pub(super) runs_jobs: bool,
    pub(super) handlers: watch::Sender<Handlers>,
    pub(super) unavailable: watch::Sender<Unavailable>,
}

impl Offer {
    pub(super) async fn keep_current(mut self) -> Infallible {
        let check_now = Arc::new(Notify::new());
        let mut offered = None;
        loop {
            let runnable = self.runnable().await;
            let wanted = self.may_claim.borrow_and_update().then_some(runnable);
            if wanted != offered {
                let handlers = wanted.clone().map_or_else(Handlers::paused, |all| self.assemble(all, &check_now));
                self.handlers.send_replace(handlers);
                offered = wanted;
            }
            tokio::select! {
                Ok(()) = self.file.changed() => {}
                Ok(()) = self.may_claim.changed() => {}
                () = check_now.notified() => {}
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
                if let Ok(Some(why)) = spawn_blocking(move || readiness::lack(&handler)).await {
                    handlers.remove(&name);
                    unavailable.insert(name, why);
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

    fn assemble(&self, runnable: BTreeMap<String, Handler>, check_now: &Arc<Notify>) -> Handlers {
        let output_bytes_max = self.host.output_bytes_max;
        let mut handlers = Handlers::default();
        handlers.add("echo", move |job: Job| async move { Ok(Tail::of(&job.payload, output_bytes_max)) });
        handlers.add("fail", builtin::fail);
        handlers.add("sleep", builtin::sleep);
        for (name, handler) in runnable {
            let shared = Arc::new((handler, Arc::clone(&self.host), OnceCell::new(), Arc::clone(check_now)));
            handlers.add_with_cleanup(&name, move |job| {
                let shared = Arc::clone(&shared);
                async move {
                    let (handler, host, client, check_now) = &*shared;
                    // A file may have vanished since the last check. The job is then given back, and loses no attempt.
                    if readiness::check_files(handler).is_err() {
                        check_now.notify_one();
                        return Err(JobError::Stopped(Stop::Shutdown));
                    }
                    match &handler.url {
                        Some(url) => http::run((handler, url), client, &job, output_bytes_max).await,
                        None => process::run(handler, host, &job).await,
                    }
                }
            });
        }
        handlers
    }
}
