//! Accepts a connection, and reads the certificate of its other end.

use std::sync::Arc;

use raftdeck_host::{address_book::AddressBook, telemetry::refusals::RecentRefusals};
use tokio::{io, net::TcpStream, sync::watch};

use super::{
    caller::{Caller, Checks},
    principal::Principal,
    stream::Stream,
    tls::Tls,
};
use crate::handle::Handle;

/// Establishes the principal of each connection to a listener.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gate {
    tls: Option<(Arc<Tls>, Arc<Checks>)>,
    /// Only nodes may connect.
    is_for_nodes: bool,
    /// Users of etcd may connect, too.
    is_for_etcd: bool,
    /// While this is true, the listener serves no connection.
    is_closed: watch::Sender<bool>,
    /// Where the listener records the calls that it refuses at a limit.
    pub(crate) refusals: Arc<RecentRefusals>,
}

impl Gate {
    /// The gate of the api listener.
    pub(crate) fn for_clients(
        tls: Option<Arc<Tls>>,
        handles: &[Handle],
        book: Arc<AddressBook>,
        is_removed: watch::Sender<bool>,
    ) -> Gate {
        Gate { tls: tls.map(|tls| (tls, Arc::new(Checks::new(handles, book, is_removed)))), ..Gate::default() }
    }

    /// The gate of the peer listener.
    pub(crate) fn for_nodes(tls: Option<Arc<Tls>>, handles: &[Handle], book: Arc<AddressBook>) -> Gate {
        Gate { is_for_nodes: true, ..Gate::for_clients(tls, handles, book, watch::Sender::default()) }
    }

    /// The gate of the port for clients of etcd. Users have the same quotas at both.
    pub(crate) fn for_etcd(&self) -> Gate {
        Gate { is_for_etcd: true, ..self.clone() }
    }

    pub(crate) fn closed_while(&self, is_closed: &watch::Sender<bool>) -> Gate {
        Gate { is_closed: is_closed.clone(), ..self.clone() }
    }

    /// Waits until the gate is closed.
    pub(crate) async fn closed(&self) {
        let mut is_closed = self.is_closed.subscribe();
        drop(is_closed.wait_for(|is_closed| *is_closed).await);
    }

    pub(crate) fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Authenticates the caller of a connection. `None` if that caller is refused.
    pub(crate) async fn admit(&self, stream: TcpStream) -> Option<(Stream, Caller)> {
        if *self.is_closed.borrow() {
            return None;
        }
        let address = stream.peer_addr().ok();
        let Some((tls, checks)) = &self.tls else {
            let mut caller = Caller::new(Principal::Anybody, address, None);
            caller.is_at_etcd_port = self.is_for_etcd;
            return Some((Stream::Plain(stream), caller));
        };
        let admitted = async {
            let (stream, principal) = tls.accept(stream, self.is_for_etcd).await.map_err(|error| reason(&error))?;
            let principal = principal?;
            match principal {
                Principal::Node(_) => {}
                _ if self.is_for_nodes => return Err(format!("{principal} is not a node")),
                _ => {}
            }
            Ok((stream, principal))
        };
        match admitted.await {
            Ok((stream, principal)) => {
                let mut caller = Caller::new(principal, address, Some(Arc::clone(checks)));
                caller.is_at_etcd_port = self.is_for_etcd;
                Some((Stream::Tls(Box::new(stream)), caller))
            }
            Err(why) => {
                checks.refusals.log(address, &why);
                None
            }
        }
    }
}

/// Why a handshake failed.
fn reason(error: &io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidMessage(_)) => "it does not speak TLS".into(),
        Some(other) => other.to_string(),
        None => format!("the handshake failed: {error}"),
    }
}
