//! Ports that no other test gets, in this process or another.
//!
//! A port from `bind(0)` is not safe: until the node listens, and whenever it is down, another test or an outgoing connection
//! can take it. These are below the ephemeral ports, and below those that `raftdeck up` chooses.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    sync::atomic::{AtomicU32, Ordering},
};

use raftdeck_shared::cluster::NodeEntry;
use tokio::net::TcpSocket;

const FIRST: u16 = 10_000;
const BLOCKS: u16 = 70;

/// A block is two runs of this many ports. The second starts [`PEER`] above the first.
const RUN: u16 = 50;

/// Where the ports of each kind start in a block. `--base-port` puts the peer ports 100 above, and `--etcd-port` takes steps of 10.
const ETCD: u16 = 10;
const HTTP: u16 = 135;
const PEER: u16 = 100;
const METRICS: u16 = 120;

/// A block of ports for a cluster of up to ten nodes, or four with ports for clients of etcd. It is reserved until it is dropped.
#[derive(Debug)]
pub struct Ports {
    base: u16,
    /// Listens on the last port of the first run.
    _reservation: TcpListener,
}

impl Ports {
    /// Reserves a block.
    ///
    /// # Panics
    /// All are in use.
    #[must_use]
    pub fn reserve() -> Ports {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let next = || (std::process::id() + NEXT.fetch_add(1, Ordering::Relaxed)) % u32::from(BLOCKS);
        (0..BLOCKS).find_map(|_| Ports::of_block(next() as u16)).expect("a free block of ports")
    }

    fn of_block(block: u16) -> Option<Ports> {
        let base = FIRST + block / 2 * 2 * PEER + block % 2 * RUN;
        let reserved = base + RUN - 1;
        let reservation = TcpListener::bind(loopback(reserved)).ok()?;
        let mut ports = (base..reserved).chain(base + PEER..base + PEER + RUN);
        ports.all(is_free).then_some(Ports { base, _reservation: reservation })
    }

    /// The value for `--base-port`.
    #[must_use]
    pub fn base(&self) -> u16 {
        self.base
    }

    /// The value for `--etcd-port`.
    #[must_use]
    pub fn etcd(&self) -> u16 {
        self.base + ETCD
    }

    /// The value for `--http-port`.
    #[must_use]
    pub fn http(&self) -> u16 {
        self.base + HTTP
    }

    /// The API address of a node. Ids start at 1.
    #[must_use]
    pub fn api(&self, id: u16) -> SocketAddr {
        loopback(self.base + id - 1)
    }

    /// The peer address of a node.
    #[must_use]
    pub fn peer(&self, id: u16) -> SocketAddr {
        loopback(self.base + PEER + id - 1)
    }

    /// The metrics address of a node.
    #[must_use]
    pub fn metrics(&self, id: u16) -> SocketAddr {
        loopback(self.base + METRICS + id - 1)
    }

    /// A node for a cluster file.
    #[must_use]
    pub fn node(&self, id: u16) -> NodeEntry {
        NodeEntry::new(id.into(), self.api(id), self.peer(id))
    }
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Whether nothing listens on a port, such as a node that a killed test has left. This socket does not listen itself: a process that
/// another thread starts now has a copy of it for a moment, which would keep a node from listening.
fn is_free(port: u16) -> bool {
    TcpSocket::new_v4().and_then(|socket| socket.set_reuseaddr(true).and(socket.bind(loopback(port)))).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_skipped_while_it_is_reserved_or_a_port_is_in_use() {
        let ports = Ports::reserve();
        let offset = ports.base - FIRST;
        let block = offset / (2 * PEER) * 2 + offset % PEER / RUN;
        assert!(Ports::of_block(block).is_none());
        let _node = TcpListener::bind(ports.peer(3)).unwrap();
        drop(ports);
        assert!(Ports::of_block(block).is_none());
    }
}
