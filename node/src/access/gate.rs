//! Admits connections, reads the client's certificate, and refuses calls that are meant for another cluster.

use std::sync::Arc;

use raftdeck_platform::{address_book::AddressBook, faults::Faults, telemetry::refusals::RecentRefusals};
use raftdeck_shared::calls::{CLUSTER_HEADER, other_cluster};
use raftdeck_types::WallTime;
use tokio::{io, net::TcpStream, sync::watch};
use tonic::{Status, codegen::http::HeaderMap};

use super::{
    caller::{Caller, Checks},
    own_user::{self, OtherUser},
    principal::Principal,
    refusals::Refusals,
    stream::Stream,
    tls::{self, Tls},
};
use crate::handle::Handle;

/// Determines the principal of each connection to a listener.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gate {
    tls: Option<(Arc<Tls>, Arc<Checks>)>,
    /// `None` for the peer listener, which checks the cluster ID in `Hello` instead.
    cluster_id: Option<Arc<str>>,
    /// Set if only the node's own user and root are served. Logs the others.
    other_users: Option<Arc<Refusals>>,
    /// Only nodes may connect.
    is_for_nodes: bool,
    /// etcd users may connect too.
    is_for_etcd: bool,
    /// While this is true, the listener refuses all connections.
    is_closed: watch::Sender<bool>,
    /// Records the calls that the listener refuses because a limit was reached.
    pub(crate) refusals: Arc<RecentRefusals>,
    /// The faults to apply to each connection. `None` if faults are not enabled, and for the peer listener.
    pub(crate) faults: Option<Arc<Faults>>,
}

impl Gate {
    pub(crate) fn for_clients(
        tls: Option<Arc<Tls>>,
        handles: &[Handle],
        book: Arc<AddressBook>,
        is_removed: watch::Sender<bool>,
        refusals: Arc<RecentRefusals>,
    ) -> Gate {
        let tls = tls.map(|tls| (tls, Arc::new(Checks::new(handles, book, is_removed, Arc::clone(&refusals)))));
        Gate { tls, refusals, ..Gate::default() }
    }

    pub(crate) fn for_nodes(tls: Option<Arc<Tls>>, handles: &[Handle], book: Arc<AddressBook>) -> Gate {
        Gate { is_for_nodes: true, ..Gate::for_clients(tls, handles, book, watch::Sender::default(), Arc::default()) }
    }

    /// Returns the gate for the etcd client port. It shares this gate's user quotas.
    pub(crate) fn for_etcd(&self) -> Gate {
        Gate { is_for_etcd: true, ..self.clone() }
    }

    /// Returns a gate that refuses calls meant for any other cluster.
    pub(crate) fn for_cluster(self, cluster_id: &str) -> Gate {
        Gate { cluster_id: Some(cluster_id.into()), ..self }
    }

    /// Returns a gate that refuses the calls of other users of the machine, if `is_checked`.
    pub(crate) fn for_own_user(self, is_checked: bool) -> Gate {
        Gate { other_users: is_checked.then(Arc::default), ..self }
    }

    /// Returns a gate whose connections are subject to this node's faults.
    pub(crate) fn with_faults(self, faults: &Arc<Faults>) -> Gate {
        Gate { faults: faults.enabled().then(|| Arc::clone(faults)), ..self }
    }

    /// Refuses a call whose header names another cluster. Calls without the header are allowed.
    pub(crate) fn check_cluster(&self, headers: &HeaderMap) -> Result<(), Status> {
        let (Some(own), Some(expected)) = (&self.cluster_id, headers.get(CLUSTER_HEADER)) else { return Ok(()) };
        if expected.as_bytes() == own.as_bytes() {
            return Ok(());
        }
        Err(other_cluster(own, &String::from_utf8_lossy(expected.as_bytes())))
    }

    /// Returns a gate that refuses all connections while `is_closed` is true.
    pub(crate) fn closed_while(&self, is_closed: &watch::Sender<bool>) -> Gate {
        Gate { is_closed: is_closed.clone(), ..self.clone() }
    }

    pub(crate) async fn closed(&self) {
        let mut is_closed = self.is_closed.subscribe();
        drop(is_closed.wait_for(|is_closed| *is_closed).await);
    }

    pub(crate) fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Authenticates a new connection. Returns `None` if it is refused.
    pub(crate) async fn admit(&self, stream: TcpStream) -> Option<(Stream, Caller)> {
        if *self.is_closed.borrow() {
            return None;
        }
        let address = stream.peer_addr().ok();
        let Some((tls, checks)) = &self.tls else {
            let mut caller = Caller::new(Principal::Anybody, address, None);
            caller.is_at_etcd_port = self.is_for_etcd;
            if let Some(log) = &self.other_users
                && let Some(why) = own_user::refusal(stream.local_addr().ok()?, address?)
            {
                caller.other_user = Some(Arc::new(OtherUser { why, log: Arc::clone(log) }));
            }
            return Some((Stream::Plain(stream), caller));
        };
        let admitted = async {
            let (stream, principal) = tls.accept(stream, self.is_for_etcd).await.map_err(|error| {
                if let Some(expires_ms) = expired_at_ms(&error) {
                    checks.record_expired_certificate(expires_ms);
                }
                reason(&error)
            })?;
            let principal = principal?;
            if self.is_for_nodes && !matches!(principal, Principal::Node(_)) {
                return Err(format!("{principal} is not a node"));
            }
            Ok((stream, principal))
        };
        match admitted.await {
            Ok((stream, principal)) => {
                let mut caller = Caller::new(principal, address, Some(Arc::clone(checks)));
                caller.is_at_etcd_port = self.is_for_etcd;
                caller.certificate_expires_ms = stream.get_ref().1.peer_certificates().and_then(tls::expires_ms);
                Some((Stream::Tls(Box::new(stream)), caller))
            }
            Err(why) => {
                checks.refusals.log(address, &why);
                None
            }
        }
    }
}

/// Returns the certificate's expiry time, if the handshake failed because the caller's certificate has expired.
fn expired_at_ms(error: &io::Error) -> Option<WallTime> {
    match error.get_ref()?.downcast_ref()? {
        rustls::Error::InvalidCertificate(rustls::CertificateError::ExpiredContext { not_after, .. }) => {
            Some(WallTime(not_after.as_secs().saturating_mul(1000)))
        }
        _ => None,
    }
}

/// Describes why a handshake failed.
fn reason(error: &io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidMessage(_)) => "it does not speak TLS".into(),
        Some(other) => other.to_string(),
        None => format!("the handshake failed: {error}"),
    }
}
