//! The settings by which a leader admits requests: the handlers that exist, and the limits of the key store.

use std::collections::BTreeSet;

use raftdeck_jobs::Jobs;
use raftdeck_keys::{CeleryUse, Keys};
use raftdeck_shared::cluster::{BENCH_HANDLER, BUILT_IN_HANDLERS, KeySettings};

use super::{Full, Refused};

/// Most registered handlers that an error lists.
const LISTED_MAX: usize = 20;

#[derive(Clone, Debug)]
pub struct Guard {
    /// The handlers that need no registered worker.
    declared: BTreeSet<String>,
    /// Selects further ones, which no error lists.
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
    /// For a cluster whose file declares these handlers, and has these settings of keys.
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

    /// What has no room for the keys that an operation adds. `memory_bytes` is the limit of the group.
    pub(super) fn full_for(&self, keys: &Keys, op: &raftdeck_keys::Op, memory_bytes: u64) -> Option<Full> {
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

    pub(super) fn celery_quota(&self, memory_bytes: u64) -> CeleryUse {
        let part = |whole: u64| whole / 100 * self.celery_percent;
        CeleryUse { store_bytes: part(self.store_bytes), memory_bytes: part(memory_bytes) }
    }

    /// A job with a mistyped handler would wait forever.
    pub(super) fn check_handlers(&self, jobs: &Jobs, op: &raftdeck_jobs::Op) -> Result<(), Refused> {
        let is_known = |name: &str| self.declares(name) || jobs.has_handler(name);
        let Some(name) = op.required_handlers().find(|name| !is_known(name)) else { return Ok(()) };
        let declared = self.declared.iter().map(String::as_str);
        let known =
            Vec::from_iter(declared.chain(jobs.handlers().take(LISTED_MAX)).collect::<BTreeSet<_>>()).join(", ");
        Err(Refused::UnknownHandler(format!(
            "there is no handler {name:?}; the cluster file and the workers have {known}"
        )))
    }
}
