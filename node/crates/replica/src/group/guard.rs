//! The settings that a leader checks requests against: the known handlers and the limits of the key-value store.

use std::collections::BTreeSet;

use raftdeck_jobs::Jobs;
use raftdeck_keys::{CeleryUse, Keys};
use raftdeck_shared::cluster::{BENCH_HANDLER, BUILT_IN_HANDLERS, KeySettings};

use super::{Full, Refused};

/// Maximum number of registered handlers to list in an error.
const LISTED_MAX: usize = 20;

#[derive(Clone, Debug)]
pub struct Guard {
    /// The handlers that need no registered worker.
    declared: BTreeSet<String>,
    /// Matches further handlers that need no worker, but are not listed in errors.
    pub is_unlisted: fn(&str) -> bool,
    store_bytes: u64,
    celery_percent: u64,
}

impl Default for Guard {
    fn default() -> Guard {
        Guard::new([], &KeySettings::default())
    }
}

impl Guard {
    /// Creates a guard from the handlers and key settings in the cluster file.
    pub fn new(declared: impl IntoIterator<Item = String>, keys: &KeySettings) -> Guard {
        Guard {
            declared: declared.into_iter().chain(BUILT_IN_HANDLERS.map(String::from)).collect(),
            is_unlisted: |name| name == BENCH_HANDLER,
            store_bytes: keys.store_bytes(),
            celery_percent: keys.celery_percent.into(),
        }
    }

    /// Whether a handler needs no registered worker.
    #[must_use]
    pub fn declares(&self, handler: &str) -> bool {
        self.declared.contains(handler) || (self.is_unlisted)(handler)
    }

    /// Returns the limit that the keys added by `op` would run into, if any. `memory_bytes` is the group's limit.
    pub(super) fn limit_reached(&self, keys: &Keys, op: &raftdeck_keys::Op, memory_bytes: u64) -> Option<Full> {
        if op.adds()
            && let Some(why) = keys.full(self.store_bytes)
        {
            return Some(Full::KeyStore(why));
        }
        if !op.adds_to_celery() {
            return None;
        }
        keys.celery_refusal(op, self.celery_quota(memory_bytes)).map(Full::CeleryQuota)
    }

    /// Returns Celery's quota: `celery_percent` of the key-value store's size limit and of the group's memory limit.
    pub(super) fn celery_quota(&self, memory_bytes: u64) -> CeleryUse {
        let quota_of = |limit: u64| limit / 100 * self.celery_percent;
        CeleryUse { store_bytes: quota_of(self.store_bytes), memory_bytes: quota_of(memory_bytes) }
    }

    /// Refuses unknown handlers, because a job with a mistyped handler would wait forever.
    pub(super) fn check_handlers(&self, jobs: &Jobs, op: &raftdeck_jobs::Op) -> Result<(), Refused> {
        let is_known = |name: &str| self.declares(name) || jobs.has_handler(name);
        let Some(name) = op.required_handlers().find(|name| !is_known(name)) else { return Ok(()) };
        let declared = self.declared.iter().map(String::as_str);
        let known: BTreeSet<_> = declared.chain(jobs.handlers().take(LISTED_MAX)).collect();
        let known = Vec::from_iter(known).join(", ");
        Err(Refused::UnknownHandler(format!(
            "there is no handler {name:?}; the cluster file and the workers have {known}"
        )))
    }
}
