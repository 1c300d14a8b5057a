use std::{
    collections::BTreeMap,
    sync::{Barrier, Mutex},
};

use raftdeck_test_support::wait::{TIMEOUT, with_stopped_clock};
use tokio::{net::TcpListener, time::advance};

use super::*;

#[derive(Clone)]
struct Record {
    addresses: Vec<SocketAddr>,
    /// If set, the lookup blocks until the test also reaches this barrier.
    barrier: Option<Arc<Barrier>>,
}

static RECORDS: Mutex<BTreeMap<&str, Record>> = Mutex::new(BTreeMap::new());

/// A fake name server for these tests.
pub(in crate::client) fn resolve(host: &str) -> Option<Result<Vec<SocketAddr>, String>> {
    let Record { addresses, barrier } = RECORDS.lock().unwrap().get(host)?.clone();
    if let Some(barrier) = barrier {
        barrier.wait();
    }
    Some(if addresses.is_empty() { Err("no such name".into()) } else { Ok(addresses) })
}

fn publish(host: &'static str, addresses: &[SocketAddr]) {
    RECORDS.lock().unwrap().insert(host, Record { addresses: addresses.to_vec(), barrier: None });
}

fn publish_behind_barrier(host: &'static str, addresses: &[SocketAddr]) -> Arc<Barrier> {
    let barrier = Arc::new(Barrier::new(2));
    RECORDS.lock().unwrap().insert(host, Record { addresses: addresses.to_vec(), barrier: Some(Arc::clone(&barrier)) });
    barrier
}

/// Options with a long timeout, for tests that are not about timeouts.
fn patient() -> Dial {
    Dial::within(2 * TIMEOUT)
}

async fn connect(host: &str, port: u16, dial: Dial) -> Result<(), NotConnected> {
    let dialer = Dialer { host: host.into(), port, dial, tls: None, forwarded_by: None };
    timeout(TIMEOUT, dialer.connect()).await.expect("an end").map(drop)
}

async fn listening() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

#[tokio::test]
async fn a_lookup_may_take_longer_than_the_time_limit() {
    let (_listener, address) = listening().await;
    let barrier = publish_behind_barrier("slow.test", &[address]);
    let limit = Duration::from_secs(1);
    with_stopped_clock(async {
        let mut connecting = pin!(connect("slow.test", address.port(), Dial::within(limit)));
        assert!(connecting.as_mut().now_or_never().is_none());
        advance(2 * limit).await;
        assert!(connecting.as_mut().now_or_never().is_none());
        barrier.wait();
        connecting.await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn the_last_known_address_is_used_while_the_name_server_is_silent() {
    let (_listener, address) = listening().await;
    publish("silent.test", &[address]);
    connect("silent.test", address.port(), patient()).await.unwrap();
    publish_behind_barrier("silent.test", &[]);
    connect("silent.test", address.port(), patient()).await.unwrap();
}

#[tokio::test]
async fn a_node_is_found_at_its_last_address_when_its_name_is_gone() {
    let (_listener, address) = listening().await;
    publish("gone.test", &[address]);
    connect("gone.test", address.port(), patient()).await.unwrap();
    publish("gone.test", &[]);
    connect("gone.test", address.port(), patient().to(NodeId(1), true)).await.unwrap();
    publish("never.test", &[]);
    let failure = connect("never.test", address.port(), patient()).await.unwrap_err();
    assert_eq!(failure.cause, ProblemCause::UnknownName, "{failure}");
}

/// A listener with a full backlog drops packets, which simulates a machine that is powered off.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_silent_address_does_not_keep_the_next_one_waiting() {
    let (_listener, address) = listening().await;
    let silent = SocketAddr::from(([127, 0, 0, 2], address.port()));
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(silent).unwrap();
    let (_full, mut backlog) = (socket.listen(0).unwrap(), Vec::new());
    while let Ok(stream) = timeout(Duration::from_millis(200), TcpStream::connect(silent)).await {
        backlog.push(stream.unwrap());
    }
    publish("two.test", &[silent, address]);
    connect("two.test", address.port(), patient()).await.unwrap();
    let failure = connect("127.0.0.2", address.port(), Dial::within(Duration::from_millis(50))).await.unwrap_err();
    assert_eq!((failure.cause, &*failure.detail), (ProblemCause::NoAnswer, "no answer within 50 ms"));
}

#[tokio::test]
async fn no_packet_goes_to_an_address_that_is_not_allowed() {
    // This address is not loopback, but the kernel leads a connection to it to our own listener.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let port = listener.local_addr().unwrap().port();
    publish("remote.test", &[SocketAddr::from(([0, 0, 0, 0], port))]);
    let dial = |is_remote_allowed| Dial { is_remote_allowed, ..patient() };
    assert_eq!(connect("remote.test", port, dial(false)).await.unwrap_err().cause, ProblemCause::NotLoopback);
    assert_eq!(listener.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
    connect("remote.test", port, dial(true)).await.unwrap();

    // The lookup has made this the last known address, which must not be tried either.
    let dialer = Dialer {
        host: "remote.test".into(),
        port,
        dial: Dial::default().to(NodeId(1), false),
        tls: None,
        forwarded_by: None,
    };
    assert_eq!(dialer.fallback_addresses(true).await, []);
}
