//! A worker's set of handlers, which can change while the worker runs.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::{FutureExt as _, future::BoxFuture};

use super::{Job, Outcome};

type Handler = Arc<dyn Fn(Job) -> BoxFuture<'static, Outcome> + Send + Sync>;

/// Handlers by name. Used by Raftdeck's own programs; not part of the public API.
#[doc(hidden)]
#[derive(Clone, Default)]
pub struct Handlers {
    by_name: BTreeMap<String, Handler>,
    pub(super) is_paused: bool,
}

impl Handlers {
    /// Returns an empty set that makes the worker stop claiming and registering.
    #[must_use]
    pub fn paused() -> Handlers {
        Handlers { by_name: BTreeMap::new(), is_paused: true }
    }

    /// See [`super::Worker::handle`].
    pub fn add<F>(&mut self, name: &str, handler: impl Fn(Job) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        self.add_with_cleanup(name, move |job| {
            let work = handler(job.clone());
            async move {
                tokio::select! {
                    biased;
                    outcome = work => outcome,
                    error = job.interrupted(None) => Err(error),
                }
            }
        });
    }

    /// See [`super::Worker::handle_with_cleanup`].
    pub fn add_with_cleanup<F>(&mut self, name: &str, handler: impl Fn(Job) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        self.by_name.insert(name.to_owned(), Arc::new(move |job| handler(job).boxed()));
    }

    pub(super) fn get(&self, name: &str) -> Option<Handler> {
        self.by_name.get(name).cloned()
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.by_name.keys().cloned().collect()
    }
}
