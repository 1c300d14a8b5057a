//! Reserves ports that no other test will use, in this process or any other.
//!
//! A port from `bind(0)` is not safe: another test or an outgoing connection can take it before the node listens, or
//! while the node is down. So we use fixed blocks below the ephemeral range, and below the ports that `raftdeck up`
//! chooses.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    sync::atomic::{AtomicU32, Ordering},
};

use raftdeck_shared::cluster::NodeEntry;
use tokio::net::TcpSocket;

/// The first port of the first block.
const FIRST: u16 = 10_000;
const BLOCKS: u16 = 70;

/// A block consists of two ranges of this many ports. The second range starts [`PEER`] above the first.
const RUN: u16 = 50;

/// The offset of each kind of port in a block. `--base-port` puts peer ports 100 higher, and etcd ports are 10 apart.
const ETCD: u16 = 10;
const HTTP: u16 = 135;
const PEER: u16 = 100;
const METRICS: u16 = 120;

/// A block of ports, reserved until it is dropped. It has room for ten nodes, or for four if they serve the etcd API.
#[derive(Debug)]
pub struct Ports {
    base: u16,
    /// Holds the reservation by listening on the last port of the first range.
    _reservation: TcpListener,
}

impl Ports {
    /// Reserves a block.
    ///
    /// # Panics
    /// If all blocks are in use.
    #[must_use]
    pub fn reserve() -> Ports {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        // Start at a block that depends on the process id, so that concurrent test processes rarely compete.
        let next = || (std::process::id() + NEXT.fetch_add(1, Ordering::Relaxed)) % u32::from(BLOCKS);
        (0..BLOCKS).find_map(|_| Ports::of_block(next() as u16)).expect("a free block of ports")
    }

    /// Tries to reserve a block. Returns `None` if it is reserved or any of its ports is in use.
    fn of_block(block: u16) -> Option<Ports> {
        // Two blocks interleave within each 200 ports: the odd block's ranges fill the gaps after those of the even
        // block.
        let base = FIRST + block / 2 * 2 * PEER + block % 2 * RUN;
        let reserved = base + RUN - 1;
        let reservation = TcpListener::bind(loopback(reserved)).ok()?;
        let mut ports = (base..reserved).chain(base + PEER..base + PEER + RUN);
        ports.all(is_free).then_some(Ports { base, _reservation: reservation })
    }

    /// Returns the value for `--base-port`.
    #[must_use]
    pub fn base(&self) -> u16 {
        self.base
    }

    /// Returns the value for `--etcd-port`.
    #[must_use]
    pub fn etcd(&self) -> u16 {
        self.base + ETCD
    }

    /// Returns the value for `--http-port`.
    #[must_use]
    pub fn http(&self) -> u16 {
        self.base + HTTP
    }

    /// Returns the API address of a node. Ids start at 1.
    #[must_use]
    pub fn api(&self, id: u16) -> SocketAddr {
        loopback(self.base + id - 1)
    }

    /// Returns the peer address of a node.
    #[must_use]
    pub fn peer(&self, id: u16) -> SocketAddr {
        loopback(self.base + PEER + id - 1)
    }

    /// Returns the metrics address of a node.
    #[must_use]
    pub fn metrics(&self, id: u16) -> SocketAddr {
        loopback(self.base + METRICS + id - 1)
    }

    /// Returns a node's entry for a cluster file.
    #[must_use]
    pub fn node(&self, id: u16) -> NodeEntry {
        NodeEntry::new(id.into(), self.api(id), self.peer(id))
    }
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Whether a port is free. A killed test may have left a node listening on it.
///
/// We only bind and never listen. If another thread spawns a process right now, that process briefly inherits the
/// socket, and a listening copy would stop a node from using the port.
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
