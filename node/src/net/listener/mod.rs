//! Serves a listener's connections, with a limit on how many are served at once.
//!
//! Invariants:
//! - Idle connections never lock a client out. If all slots are taken, a new connection evicts the one that has been
//!   idle longest. The evicted client gets a GOAWAY and reconnects for its next call.
//! - At most [`CONNECTIONS_MAX`] connections can have calls in flight. Another [`RESERVED`] slots are set aside for
//!   particular calls, so that operators can still reach a node that is saturated by clients.
//! - Accepting connections does not starve other tasks. Thousands may arrive at once, and each takes a fraction of a
//!   millisecond on the thread that also sends heartbeats.
//! - A single remote address can take at most a quarter of the slots.

mod body;
mod calls;
mod connection;
mod party;
mod silent;
mod slots;
mod turns;

use std::{convert::Infallible, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream};
use raftdeck_platform::faults::FarEnd;
use raftdeck_shared::task;
use rustix::process::{Resource, getrlimit};
use tokio::{
    net::TcpListener,
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::sleep,
};
use tonic::{service::Routes, transport::Server};
use tracing::debug;

use self::{
    calls::ConnectionService,
    connection::Connection,
    silent::accept_all,
    slots::{Slot, Slots},
    turns::AcceptBudget,
};
use crate::access::{Caller, Gate, Stream};

pub(crate) use self::calls::no_group;

/// Maximum number of connections with calls in flight.
const CONNECTIONS_MAX: usize = 1024;

/// Additional slots for reserved calls.
const RESERVED: usize = 64;

/// Maximum number of concurrent requests per connection. We also allow this many pending stream resets, since a client
/// may cancel all its requests while the node is stalled. By default, 20 resets would close the connection and lose the
/// responses to the remaining requests.
const STREAMS_MAX: u32 = 1024;

/// The HTTP/2 flow-control window per connection. Each small unread message is charged 240 bytes against half of this
/// window, and exceeding that closes the connection. A stream's 1 MiB window can hold 150,000 such messages.
const WINDOW_BYTES: u32 = 256 << 20;

/// Larger frames need fewer system calls, but each connection may keep a buffer of this size.
const HTTP2_FRAME_BYTES_MAX: u32 = 64 << 10;

/// How long an evicted client has to close its connection before we cut it off.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Clone, Debug)]
pub(crate) struct Services {
    pub(crate) server: Server,
    /// The routes for each group. A request header selects the group.
    pub(crate) routes: Vec<Routes>,
    /// The path prefix of the calls that may use the reserved slots.
    pub(crate) reserved_for: &'static str,
    /// Authenticates incoming connections.
    pub(crate) gate: Gate,
    /// Whether to serve HTTP/1.1 as well as HTTP/2.
    pub(crate) accepts_http1: bool,
}

/// Returns a server configured with the limits for client connections.
pub(crate) fn for_clients() -> Server {
    Server::builder()
        .http2_keepalive_interval(Some(Duration::from_secs(5)))
        .http2_keepalive_timeout(Some(Duration::from_secs(5)))
        .initial_connection_window_size(WINDOW_BYTES)
        .max_frame_size(HTTP2_FRAME_BYTES_MAX)
        .max_concurrent_streams(STREAMS_MAX)
        .http2_max_pending_accept_reset_streams(Some(STREAMS_MAX as usize))
}

/// Serves a listener. Once `stop` is true, stops accepting connections and returns after the last call completes.
pub(crate) async fn serve(listener: TcpListener, services: Services, stop: watch::Receiver<bool>) {
    serve_up_to(CONNECTIONS_MAX, listener, services, stop).await;
}

/// Like [`serve`], with a custom connection limit. A limit above [`CONNECTIONS_MAX`] is capped so that connections use
/// at most half of the process's file descriptors.
pub(crate) async fn serve_up_to(
    connections: usize,
    listener: TcpListener,
    services: Services,
    stop: watch::Receiver<bool>,
) {
    let files = getrlimit(Resource::Nofile)
        .current
        .map_or(usize::MAX, |files| usize::try_from(files / 2).unwrap_or(usize::MAX));
    serve_in(Slots::new(connections.min(files.max(CONNECTIONS_MAX)), RESERVED), listener, services, stop).await;
}

/// Gives each accepted connection a slot and serves it. After `stop`, waits for the open connections to end.
async fn serve_in(slots: Slots, listener: TcpListener, services: Services, stop: watch::Receiver<bool>) {
    let long_polls = Arc::new(slots.long_poll_limits());
    let slots = Arc::new(slots);
    let mut stops = stop.clone();
    let (ready, mut accepted) = mpsc::channel(CONNECTIONS_MAX);
    task::spawn(accept_all(listener, services.gate.clone(), services.accepts_http1, ready));
    let mut served = JoinSet::new();
    let mut budget = AcceptBudget::default();
    loop {
        let next = tokio::select! {
            _ = stops.wait_for(|stop| *stop) => None,
            Some(_) = served.join_next() => continue,
            next = accepted.recv() => next,
        };
        let Some((stream, caller)) = next else { break };
        let caller = caller.with_long_poll_limits(&long_polls);
        let slot = caller.address.and_then(|address| slots.take(address.ip()));
        match slot {
            Some(slot) => drop(served.spawn(serve_one((stream, caller), slot, services.clone(), stop.clone()))),
            None => {
                debug!("connection refused: the limit of connections is reached");
                services.gate.refusals.limit_reached("the limit of connections is reached");
            }
        }
        budget.spend().await;
    }
    drop(accepted);
    while served.join_next().await.is_some() {}
}

/// Serves a connection until it closes. Each connection gets its own server, because tonic can only shut down a whole
/// server gracefully, not a single connection.
async fn serve_one(
    (stream, caller): (Stream, Caller),
    slot: Slot,
    services: Services,
    mut stop: watch::Receiver<bool>,
) {
    // `closed` completes when the connection is dropped. Dropping `keep_open` cuts the connection off.
    let (is_open, closed) = oneshot::channel();
    let (keep_open, cut) = oneshot::channel();
    let far_end = services.gate.faults.clone().map(FarEnd::new);
    let connection = Connection::new(stream, far_end.as_ref(), cut, is_open);
    // The server gets only this connection. The stream then stays pending, or the server would shut down at once.
    let incoming = stream::once(async { Ok::<_, Infallible>(connection) }).chain(stream::pending());
    let slot = Arc::new(slot);
    let shutdown = async {
        tokio::select! {
            _ = closed => {}
            () = slot.evicted() => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    };
    let Services { server, routes, reserved_for, gate, accepts_http1 } = services;
    let server = server.accept_http1(accepts_http1);
    let calls = ConnectionService {
        routes,
        slot: Arc::clone(&slot),
        caller,
        reserved_for,
        gate: Arc::new(gate.clone()),
        far_end,
    };
    // An evicted client may ignore the GOAWAY. Cut it off after a grace period, once its calls have finished.
    let evicted = async {
        slot.evicted().await;
        sleep(CLOSE_TIMEOUT).await;
        while slot.has_calls() {
            sleep(CLOSE_TIMEOUT).await;
        }
    };
    let cut_off = async {
        tokio::select! {
            () = evicted => {}
            () = gate.closed() => {}
        }
        drop(keep_open);
        std::future::pending::<()>().await;
    };
    tokio::select! {
        ended = server.serve_with_incoming_shutdown(calls, incoming, shutdown) => {
            if let Err(error) = ended {
                debug!("a connection ended: {error}");
            }
        }
        () = cut_off => {}
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::client::{Channel, channel};
    use raftdeck_test_support::wait::{TIMEOUT, wait_for, with_stopped_clock};
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpStream,
        task::yield_now,
        time::{advance, timeout},
    };
    use tonic::Code;
    use tonic_health::{
        pb::{HealthCheckRequest, health_client::HealthClient},
        server::HealthReporter,
    };

    use super::{silent::SILENT_CONNECTIONS_MAX, *};

    /// A listener with two ordinary slots and one reserved for `Watch` streams.
    struct Listener {
        address: String,
        _reporter: HealthReporter,
        _stop: watch::Sender<bool>,
    }

    impl Listener {
        async fn start() -> Listener {
            Listener::with_places(Slots::new(2, 1)).await
        }

        async fn with_places(slots: Slots) -> Listener {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let (reporter, health) = tonic_health::server::health_reporter();
            let reserved_for = "/grpc.health.v1.Health/Watch";
            let (server, routes, gate) = (Server::builder(), vec![Routes::new(health)], Gate::default());
            let services = Services { server, routes, reserved_for, gate, accepts_http1: false };
            let (stop, stops) = watch::channel(false);
            tokio::spawn(serve_in(slots, listener, services, stops));
            Listener { address, _reporter: reporter, _stop: stop }
        }

        /// A client with a connection of its own.
        fn client(&self) -> HealthClient<Channel> {
            HealthClient::new(channel(&self.address).unwrap())
        }
    }

    async fn check(client: &mut HealthClient<Channel>) -> Result<(), Code> {
        let answer = timeout(TIMEOUT, client.check(HealthCheckRequest::default())).await.expect("an answer");
        answer.map(drop).map_err(|status| status.code())
    }

    #[tokio::test]
    async fn idle_connections_keep_no_client_out() {
        let listener = Listener::start().await;
        let mut clients: Vec<_> = (0..20).map(|_| listener.client()).collect();
        for _ in 0..2 {
            for client in &mut clients {
                assert_eq!(check(client).await, Ok(()), "those that have lost their place connect again");
            }
        }
    }

    #[tokio::test]
    async fn a_connection_that_does_not_answer_is_cut() {
        let listener = Listener::start().await;
        let mut deaf = TcpStream::connect(&listener.address).await.unwrap();
        deaf.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
        deaf.read_u8().await.expect("it is served");
        let mut others: Vec<_> = (0..3).map(|_| listener.client()).collect();
        for client in &mut others {
            check(client).await.unwrap();
        }
        timeout(TIMEOUT, deaf.read_to_end(&mut Vec::new())).await.expect("the end of the connection").unwrap();
    }

    #[tokio::test]
    async fn the_last_places_are_kept_for_reserved_calls() {
        let listener = Listener::start().await;
        let mut streams = Vec::new();
        for _ in 0..2 {
            streams.push(listener.client().watch(HealthCheckRequest::default()).await.unwrap());
        }
        let mut third = listener.client();
        assert_eq!(check(&mut third).await, Err(Code::ResourceExhausted));
        let reserved = third.watch(HealthCheckRequest::default()).await.unwrap();
        drop(reserved);
        drop(streams.pop());
        wait_for("the place of the stream that has ended", TIMEOUT, async || {
            Ok(check(&mut third).await.inspect_err(|code| assert_eq!(*code, Code::ResourceExhausted))?)
        })
        .await;
    }

    /// Opens many connections at once, while each turn of the other tasks takes `turn`. Returns the number of turns
    /// until all connections are served, and the highest number of tasks spawned in a single turn.
    async fn connect_at_once(turn: Duration) -> (usize, usize) {
        const CONNECTIONS: usize = 100;
        let listener = Listener::with_places(Slots::new(CONNECTIONS, 0)).await;
        let tasks = tokio::runtime::Handle::current().metrics();
        let connect = |_| {
            let mut stream = std::net::TcpStream::connect(&listener.address).unwrap();
            std::io::Write::write_all(&mut stream, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").unwrap();
            stream.set_nonblocking(true).unwrap();
            stream
        };
        let connections: Vec<_> = (0..CONNECTIONS).map(connect).collect();
        let (mut alive, mut turns, mut maximum) = (tasks.num_alive_tasks(), 0, 0);
        let began = std::time::Instant::now();
        while connections.iter().any(|stream| stream.peek(&mut [0]).is_err()) {
            assert!(began.elapsed() < TIMEOUT, "some connections are not served after {turns} turns");
            if turn.is_zero() {
                yield_now().await;
            } else {
                advance(turn).await;
            }
            let now = tasks.num_alive_tasks();
            (alive, turns, maximum) = (now, turns + 1, maximum.max(now.saturating_sub(alive)));
        }
        (turns, maximum)
    }

    #[tokio::test(start_paused = true)]
    async fn other_tasks_have_their_turn_between_connections_that_come_at_once() {
        let (_, maximum) = connect_at_once(Duration::ZERO).await;
        assert!(maximum <= 4, "{maximum} tasks were begun without a turn for this one");
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_node_takes_many_connections_in_a_turn() {
        let (turns, _) = connect_at_once(Duration::from_millis(40)).await;
        assert!(turns < 40, "100 connections took {turns} turns");
    }

    #[tokio::test]
    async fn silent_connections_keep_no_client_out() {
        let listener = Listener::start().await;
        // With the clock stopped, silent connections never time out, so the client is only served if it evicts one.
        with_stopped_clock(async {
            let mut silent = Vec::new();
            for _ in 0..2 * SILENT_CONNECTIONS_MAX {
                silent.push(TcpStream::connect(&listener.address).await.unwrap());
            }
            check(&mut listener.client()).await.unwrap();
        })
        .await;
    }
}
