//! In-memory connections for Raftdeck's own tests. Tokio's paused clock can jump ahead while bytes are still in a
//! socket, but not while they are in a pipe.

use std::{
    collections::BTreeMap,
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Mutex,
};

use tokio::{
    io::{DuplexStream, duplex},
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
};

const BUFFER_BYTES: usize = 1 << 20;

/// A fake host for the listeners. No real socket is bound to it.
const HOST: Ipv4Addr = Ipv4Addr::new(127, 255, 255, 254);

static LISTENERS: Mutex<BTreeMap<SocketAddr, UnboundedSender<DuplexStream>>> = Mutex::new(BTreeMap::new());

/// Returns a new address, and a receiver for the connections that clients in this process make to it.
#[must_use]
pub fn listen() -> (SocketAddr, UnboundedReceiver<DuplexStream>) {
    let mut listeners = LISTENERS.lock().expect("no holder panics");
    let port = u16::try_from(listeners.len() + 1).expect("fewer listeners than ports");
    let address = SocketAddr::from((HOST, port));
    let (sender, connections) = unbounded_channel();
    listeners.insert(address, sender);
    (address, connections)
}

/// Returns `None` unless the address is from [`listen`].
pub(super) fn connect(address: SocketAddr) -> Option<io::Result<DuplexStream>> {
    let listener = LISTENERS.lock().expect("no holder panics").get(&address)?.clone();
    let (own, other) = duplex(BUFFER_BYTES);
    Some(listener.send(other).map(|()| own).map_err(|_| io::ErrorKind::ConnectionRefused.into()))
}
