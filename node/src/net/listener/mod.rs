//! Serves the connections of a listener, a bounded number at a time.
//!
//! Invariants:
//! - idle connections keep no client out. If all slots are taken, a new connection gets the slot of the one that has been
//!   without a call for longest. The client of that one is told with GOAWAY, and connects again for its next call;
//! - at most [`CONNECTIONS_MAX`] connections have calls at a time. [`RESERVED`] more are for a kind of calls, so that operators
//!   can reach a node whose clients take all slots;
//! - new connections and all other tasks take turns. Thousands may come at once, and each takes
//!   a fraction of a millisecond of the thread that also sends heartbeats;
//! - an address other than this machine has at most a quarter of the slots.

mod body;
mod calls;
mod connection;
mod silent;
mod slots;
mod turns;

use std::{convert::Infallible, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream};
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
    calls::Counted,
    connection::Connection,
    silent::accept_all,
    slots::{Slot, Slots},
    turns::Turns,
};
use crate::access::{Caller, Gate, Stream};

pub(crate) use self::calls::no_group;

/// Most connections with calls.
const CONNECTIONS_MAX: usize = 1024;

/// Slots beyond that.
const RESERVED: usize = 64;

/// Most concurrent requests on one connection. After a stall of the node, the client may have given up as many of them.
/// By default, 20 of these close the connection, and the other requests lose their answers.
const STREAMS_MAX: u32 = 1024;

/// The window of a connection. A burst of small messages that are not read yet counts against half of it, with 240 bytes for each, and
/// beyond that the connection is closed. The window of a stream, 1 MiB, allows 150,000 of them.
const WINDOW_BYTES: u32 = 256 << 20;

/// Larger frames need fewer system calls, but each connection may keep a buffer of this size.
const HTTP2_FRAME_BYTES_MAX: u32 = 64 << 10;

/// Time for a client to close a connection that has lost its slot.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// The services of a listener, and how they are served.
#[derive(Clone, Debug)]
pub(crate) struct Services {
    pub(crate) server: Server,
    /// For each group. A header of the call selects one.
    pub(crate) routes: Vec<Routes>,
    /// The paths of the calls that may use the reserved slots begin with this.
    pub(crate) reserved_for: &'static str,
    /// Authenticates the callers of connections.
    pub(crate) gate: Gate,
    /// Also serves HTTP/1.1.
    pub(crate) takes_http1: bool,
}

/// Returns a server with the limits of connections to clients.
pub(crate) fn for_clients() -> Server {
    Server::builder()
        .http2_keepalive_interval(Some(Duration::from_secs(5)))
        .http2_keepalive_timeout(Some(Duration::from_secs(5)))
        .initial_connection_window_size(WINDOW_BYTES)
        .max_frame_size(HTTP2_FRAME_BYTES_MAX)
        .max_concurrent_streams(STREAMS_MAX)
        .http2_max_pending_accept_reset_streams(Some(STREAMS_MAX as usize))
}

/// Serves a listener. When `stop` is true, accepts nothing more, and ends with the last call.
pub(crate) async fn serve(listener: TcpListener, services: Services, stop: watch::Receiver<bool>) {
    serve_up_to(CONNECTIONS_MAX, listener, services, stop).await;
}

/// As [`serve`], with another limit of connections. They leave half of the files that the process may open to others.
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

async fn serve_in(slots: Slots, listener: TcpListener, services: Services, stop: watch::Receiver<bool>) {
    let room = Arc::new(slots.waiting_room());
    let (slots, mut stops) = (Arc::new(slots), stop.clone());
    let (ready, mut accepted) = mpsc::channel(CONNECTIONS_MAX);
    task::spawn(accept_all(listener, services.gate.clone(), services.takes_http1, ready));
    let (mut served, mut turns) = (JoinSet::new(), Turns::default());
    loop {
        let next = tokio::select! {
            _ = stops.wait_for(|stop| *stop) => None,
            Some(_) = served.join_next() => continue,
            next = accepted.recv() => next,
        };
        let Some((stream, caller)) = next else { break };
        let caller = caller.waiting_in(&room);
        let slot = caller.address.and_then(|address| slots.take(address.ip()));
        match slot {
            Some(slot) => drop(served.spawn(serve_one((stream, caller), slot, services.clone(), stop.clone()))),
            None => {
                debug!("connection refused: the limit of connections is reached");
                services.gate.refusals.limit_reached("the limit of connections is reached");
            }
        }
        turns.share().await;
    }
    drop(accepted);
    while served.join_next().await.is_some() {}
}

/// Serves a connection until it is closed. It has a server of its own, because only a whole server can be asked to end its
/// connections in order.
async fn serve_one(
    (stream, caller): (Stream, Caller),
    slot: Slot,
    services: Services,
    mut stop: watch::Receiver<bool>,
) {
    let (is_open, closed) = oneshot::channel();
    let (stays, cut) = oneshot::channel();
    let connection = Connection::new(stream, cut, is_open);
    let incoming = stream::once(async { Ok::<_, Infallible>(connection) }).chain(stream::pending());
    let slot = Arc::new(slot);
    let ends = async {
        tokio::select! {
            _ = closed => {}
            () = slot.lost() => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    };
    let Services { server, routes, reserved_for, gate, takes_http1 } = services;
    let server = server.accept_http1(takes_http1);
    let calls = Counted { routes, slot: Arc::clone(&slot), caller, reserved_for, gate: Arc::new(gate.clone()) };
    let evicted = async {
        slot.lost().await;
        sleep(CLOSE_TIMEOUT).await;
        while slot.has_calls() {
            sleep(CLOSE_TIMEOUT).await;
        }
    };
    let cuts = async {
        tokio::select! {
            () = evicted => {}
            () = gate.closed() => {}
        }
        drop(stays);
        std::future::pending::<()>().await;
    };
    tokio::select! {
        ended = server.serve_with_incoming_shutdown(calls, incoming, ends) => {
            if let Err(error) = ended {
                debug!("a connection ended: {error}");
            }
        }
        () = cuts => {}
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

    /// A listener with two slots, and one more for streams.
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
            let services = Services { server, routes, reserved_for, gate, takes_http1: false };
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

    /// Opens many connections at once, while each turn of the other tasks takes some time. Returns the number of turns until all
    /// are served, and the most tasks that were begun in one.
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
        // No silent connection can time out, so the client is served only if it takes the place of one.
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
