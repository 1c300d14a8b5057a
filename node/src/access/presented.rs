//! Client certificates that this node has accepted but that are not recorded in the Raft log yet.
//!
//! The handshake only adds an entry here, so it never has to wait for a leader. If a restart loses an entry, the
//! client's next connection adds it again.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
};

use raftdeck_types::WallTime;
use raftdeck_users::{CERTIFICATE_NAMES_MAX, Certificate, CertificateKind};
use tokio::sync::Notify;

/// The latest expiry for each name and kind.
type Expiries = BTreeMap<(Arc<str>, CertificateKind), WallTime>;

#[derive(Debug, Default)]
pub(crate) struct Presented {
    pending: Mutex<Expiries>,
    added: Notify,
}

impl Presented {
    /// Adds a certificate, keeping the later expiry if its name and kind are already pending. Does nothing if full.
    pub(super) fn add(&self, name: Arc<str>, certificate: Certificate) {
        let mut pending = self.lock();
        if pending.len() < CERTIFICATE_NAMES_MAX {
            let expires_ms = pending.entry((name, certificate.kind)).or_default();
            *expires_ms = certificate.expires_ms.max(*expires_ms);
            self.added.notify_one();
        }
    }

    pub(crate) fn pending(&self) -> Vec<(Arc<str>, Certificate)> {
        let mut all = Vec::new();
        for ((name, kind), expires_ms) in &*self.lock() {
            all.push((Arc::clone(name), Certificate { kind: *kind, expires_ms: *expires_ms }));
        }
        all
    }

    /// Removes a certificate, unless one with a later expiry has been presented in the meantime.
    pub(crate) fn remove(&self, name: Arc<str>, certificate: Certificate) {
        let mut pending = self.lock();
        let key = (name, certificate.kind);
        if pending.get(&key) == Some(&certificate.expires_ms) {
            pending.remove(&key);
        }
    }

    pub(crate) async fn until_pending(&self) {
        while self.lock().is_empty() {
            self.added.notified().await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Expiries> {
        self.pending.lock().expect("no holder panics")
    }
}
