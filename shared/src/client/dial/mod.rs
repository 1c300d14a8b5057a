//! Opens a single connection to a node.
//!
//! Invariants:
//! - A name's addresses are tried concurrently with staggered starts, and the first that works is used.
//! - The timeout applies to each address and step, but not to the DNS lookup. It grows with the measured round trip.
//! - While DNS is slow, the last known addresses are tried as well.

use std::{
    collections::VecDeque,
    future::poll_fn,
    io,
    net::SocketAddr,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, future::Fuse, stream::FuturesUnordered};
use rustls::{ClientConfig, client::verify_server_name, pki_types::ServerName, server::ParsedCertificate};
use tokio::{
    io::{AsyncBufRead as _, AsyncRead, AsyncWrite},
    net::TcpStream,
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_rustls::TlsConnector;

use super::{names, not_connected::NotConnected};
use crate::{
    cluster::ALLOWS_REMOTE,
    identity::{Identity, Owner},
    ids::NodeId,
    wire::ProblemCause,
};

/// How long to wait before trying the next address (RFC 8305), or the last known addresses if the lookup is slow.
const HEAD_START: Duration = Duration::from_millis(250);

/// The number of round trips added to the timeout of a handshake or a first call.
const ROUND_TRIPS: u32 = 4;

/// How many times we connect through a load balancer in the hope of reaching the right node.
const BALANCER_TRIES: usize = 16;

/// Options for opening a connection.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Dial {
    /// The expected node. With TLS, no other node is accepted. Without TLS, the caller must check this itself.
    pub node: Option<NodeId>,
    /// Whether addresses other than loopback may be used.
    pub is_remote_allowed: bool,
    /// The timeout for each step of connecting.
    pub within: Duration,
    /// The connection is pinged after being silent this long, and closed if the ping goes unanswered for as long again.
    pub silent_max: Duration,
}

impl Default for Dial {
    fn default() -> Dial {
        Dial::within(Duration::from_secs(2))
    }
}

impl Dial {
    #[must_use]
    pub fn within(within: Duration) -> Dial {
        Dial { node: None, is_remote_allowed: true, within, silent_max: within.max(Duration::from_secs(2)) }
    }

    /// Returns these options for a connection that must reach `node`.
    #[must_use]
    pub fn to(self, node: NodeId, is_remote_allowed: bool) -> Dial {
        Dial { node: Some(node), is_remote_allowed, ..self }
    }

    /// Returns the timeout for one step on a connection with the given round-trip time.
    #[must_use]
    pub fn limit(&self, round_trip: Duration) -> Duration {
        self.within + ROUND_TRIPS * round_trip
    }
}

/// The bytes of a connection, with or without TLS.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

pub(super) struct Connection {
    pub(super) stream: Box<dyn Io>,
    /// `None` on loopback.
    pub(super) round_trip: Option<Duration>,
}

#[derive(Clone, Debug)]
pub(super) struct Dialer {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) dial: Dial,
    pub(super) tls: Option<Arc<ClientConfig>>,
    /// A host that may forward to the node, as a fallback for the node's own name.
    pub(super) forwarded_by: Option<Arc<str>>,
}

/// Where an address comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Lookup,
    LastKnown,
    /// An address of the `forwarded_by` host, which may lead to any node. A sole address may be a load balancer.
    Forwarded {
        is_only: bool,
    },
}

impl Dialer {
    /// Resolves the host and tries its addresses. Returns the first connection that succeeds.
    pub(super) async fn connect(&self) -> Result<Connection, NotConnected> {
        // `lookup` resolves the host. If it fails or is slow, `fallbacks` fetches fallback addresses, at most once.
        // Addresses from both sources queue in `waiting`, and `tries` holds the connection attempts in flight.
        let mut lookup = pin!(names::look_up(&self.host, self.port).fuse());
        let mut fallbacks = pin!(Fuse::terminated());
        let mut is_slow = pin!(sleep(HEAD_START));
        let mut is_resolving = true;
        let mut has_started_fallbacks = false;
        let mut awaits_fallbacks = false;
        let mut waiting = VecDeque::new();
        let mut seen = Vec::new();
        let mut tries = FuturesUnordered::new();
        let mut next_at = Instant::now();
        let mut failures = Vec::new();
        let mut resolved = Vec::new();
        while is_resolving || awaits_fallbacks || !waiting.is_empty() || !tries.is_empty() {
            // Start on the next address if nothing is being tried, or if the previous address has had its head start.
            if (tries.is_empty() || next_at <= Instant::now())
                && let Some((address, source)) = waiting.pop_front()
            {
                if !seen.contains(&address) {
                    seen.push(address);
                    tries.push(self.try_address(address, source).map(move |tried| (Some((address, source)), tried)));
                    next_at = Instant::now() + HEAD_START;
                }
                continue;
            }
            tokio::select! {
                biased;
                Some((source, tried)) = tries.next() => match tried {
                    Ok(connection) => return Ok(connection),
                    Err(failure) => {
                        failures.push((source, failure));
                        next_at = Instant::now();
                    }
                },
                found = &mut lookup => {
                    is_resolving = false;
                    match found {
                        Ok(found) => {
                            self.check_remote(&found)?;
                            waiting.extend(found.iter().map(|address| (*address, Source::Lookup)));
                            resolved = found;
                        }
                        Err(why) => {
                            let detail = format!("{} cannot be looked up: {why}", self.host);
                            failures.push((None, NotConnected::new(ProblemCause::UnknownName, detail)));
                            if !has_started_fallbacks {
                                has_started_fallbacks = true;
                                // The last known address may now belong to another cluster, so use it only if we can
                                // check which node answers.
                                fallbacks.set(self.fallback_addresses(self.dial.node.is_some()).fuse());
                                awaits_fallbacks = true;
                            }
                        }
                    }
                }
                () = &mut is_slow, if is_resolving && !has_started_fallbacks => {
                    fallbacks.set(self.fallback_addresses(true).fuse());
                    has_started_fallbacks = true;
                    awaits_fallbacks = true;
                }
                found = &mut fallbacks => {
                    awaits_fallbacks = false;
                    waiting.extend(found);
                }
                () = sleep_until(next_at), if !waiting.is_empty() => {}
            }
        }
        // Every address failed. A fallback address that the lookup also returned counts as coming from the lookup.
        let source = |tried: Option<(SocketAddr, Source)>| {
            tried.filter(|(address, _)| !resolved.contains(address)).map_or(Source::Lookup, |(_, source)| source)
        };
        Err(self.failure_to_report(failures.into_iter().map(|(tried, failure)| (source(tried), failure)).collect()))
    }

    /// Returns the fallback addresses: the host's last known addresses, or else those of the `forwarded_by` host.
    async fn fallback_addresses(&self, with_last_known: bool) -> Vec<(SocketAddr, Source)> {
        let last = if with_last_known { names::last_known(&self.host, self.port) } else { Vec::new() };
        if !last.is_empty() && self.check_remote(&last).is_ok() {
            return last.into_iter().map(|address| (address, Source::LastKnown)).collect();
        }
        let Some(forwarder) =
            self.forwarded_by.as_deref().filter(|forwarder| !forwarder.is_empty() && *forwarder != self.host)
        else {
            return Vec::new();
        };
        let found = names::look_up(forwarder, self.port).await.unwrap_or_default();
        let is_only = found.iter().filter(|address| address.is_ipv4()).count() <= 1;
        found.into_iter().map(|address| (address, Source::Forwarded { is_only })).collect()
    }

    /// Fails if an address is not loopback and remote addresses are not allowed.
    fn check_remote(&self, addresses: &[SocketAddr]) -> Result<(), NotConnected> {
        match addresses.iter().find(|address| !self.dial.is_remote_allowed && !address.ip().is_loopback()) {
            Some(remote) => Err(NotConnected::new(
                ProblemCause::NotLoopback,
                format!("{} is not loopback; {ALLOWS_REMOTE}", remote.ip()),
            )),
            None => Ok(()),
        }
    }

    /// Picks the failure to report, preferring those at the addresses that the name currently resolves to.
    fn failure_to_report(&self, failures: Vec<(Source, NotConnected)>) -> NotConnected {
        let (at_resolved, fallbacks): (Vec<_>, Vec<_>) =
            failures.into_iter().partition(|(source, _)| *source == Source::Lookup);
        let worst = |failures: Vec<(Source, NotConnected)>| failures.into_iter().max_by_key(|(_, why)| why.rank());
        let none = || NotConnected::new(ProblemCause::UnknownName, format!("{} has no address", self.host));
        let mut failure = worst(at_resolved).map_or_else(none, |(_, failure)| failure);
        // If the name did not resolve, also report what went wrong at the forwarding host.
        if let (ProblemCause::UnknownName, Some((Source::Forwarded { .. }, other)), Some(forwarder)) =
            (failure.cause, worst(fallbacks), &self.forwarded_by)
        {
            failure.detail += &format!("; at {forwarder}:{}: {other}", self.port);
        }
        failure
    }

    /// Connects to one address. If the address may be a load balancer, retries while the wrong node answers.
    async fn try_address(&self, address: SocketAddr, source: Source) -> Result<Connection, NotConnected> {
        let mut tries = if source == (Source::Forwarded { is_only: true }) { BALANCER_TRIES } else { 1 };
        loop {
            tries -= 1;
            match self.try_once(address, matches!(source, Source::Forwarded { .. })).await {
                Err(failure) if failure.cause == ProblemCause::OtherCluster && tries > 0 => {}
                tried => return tried,
            }
        }
    }

    /// Opens a TCP connection and, with TLS, performs the handshake.
    async fn try_once(&self, address: SocketAddr, checks_name: bool) -> Result<Connection, NotConnected> {
        #[cfg(feature = "_test-pipes")]
        if let Some(pipe) = super::pipes::connect(address) {
            return Ok(Connection { stream: Box::new(pipe.map_err(|error| tcp_failure(&error))?), round_trip: None });
        }
        let started = Instant::now();
        let stream = timeout(self.dial.within, TcpStream::connect(address)).await;
        let stream = stream.map_err(|_| NotConnected::silent(self.dial.within))?;
        let stream =
            stream.and_then(|stream| stream.set_nodelay(true).map(|()| stream)).map_err(|error| tcp_failure(&error))?;
        let round_trip = (!address.ip().is_loopback()).then(|| started.elapsed());
        let Some(config) = &self.tls else { return Ok(Connection { stream: Box::new(stream), round_trip }) };
        let limit = self.dial.limit(round_trip.unwrap_or_default());
        let secured = timeout(limit, self.secure(Arc::clone(config), stream, checks_name)).await;
        Ok(Connection { stream: secured.map_err(|_| NotConnected::silent(limit))??, round_trip })
    }

    /// Performs the TLS handshake and checks that the expected node answers. With `checks_name`, the node's certificate
    /// must also be valid for the host name that we dialled.
    async fn secure(
        &self,
        config: Arc<ClientConfig>,
        stream: TcpStream,
        checks_name: bool,
    ) -> Result<Box<dyn Io>, NotConnected> {
        let host = ServerName::try_from(self.host.clone());
        let host = host.map_err(|why| NotConnected::new(ProblemCause::UnknownName, format!("{}: {why}", self.host)))?;
        let connecting = TlsConnector::from(config).connect(host.clone(), stream);
        let mut stream = connecting.await.map_err(|error| NotConnected::of_tls(&error, ProblemCause::TlsMismatch))?;
        let certificate = stream
            .get_ref()
            .1
            .peer_certificates()
            .and_then(|certificate| certificate.first())
            .expect("it was verified");
        let identity =
            Identity::of(certificate).map_err(|why| NotConnected::insecure(ProblemCause::Certificate, why))?;
        if checks_name
            && ParsedCertificate::try_from(certificate)
                .and_then(|certificate| verify_server_name(&certificate, &host))
                .is_err()
        {
            return Err(NotConnected::insecure(
                ProblemCause::OtherCluster,
                format!("{identity} answers, not {}", self.host),
            ));
        }
        if let Some(node) = self.dial.node.filter(|node| identity.owner != Owner::Node(*node)) {
            return Err(NotConnected::insecure(ProblemCause::OtherCluster, format!("{identity} answers, not {node}")));
        }
        // The node checks our certificate only after our side of the handshake is done. The node also sends first, so
        // waiting for data tells us whether it accepted the certificate.
        match poll_fn(|cx| Pin::new(&mut stream).poll_fill_buf(cx).map_ok(|bytes| !bytes.is_empty())).await {
            Ok(true) => Ok(Box::new(stream)),
            Ok(false) => Err(NotConnected::insecure(ProblemCause::Certificate, "the node closed the connection")),
            Err(error) => Err(NotConnected::of_tls(&error, ProblemCause::Certificate)),
        }
    }
}

/// Classifies a failure to open a TCP connection.
fn tcp_failure(error: &io::Error) -> NotConnected {
    match error.kind() {
        io::ErrorKind::ConnectionRefused | io::ErrorKind::AddrNotAvailable => {
            NotConnected::new(ProblemCause::ClosedPort, "connection refused")
        }
        _ => NotConnected::new(ProblemCause::NoAnswer, error.to_string()),
    }
}

#[cfg(test)]
pub(super) mod tests;
