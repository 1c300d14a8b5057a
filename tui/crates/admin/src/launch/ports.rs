//! Finds free ports for a new cluster.
//!
//! A node keeps its ports even while it is down, so they must not be ephemeral ports. The kernel assigns those to
//! outgoing connections, and a stopped node's peers keep dialling it. Sooner or later such a connection would take the
//! port (it may even connect to itself), and the node couldn't restart. Binding port 0 only yields ephemeral ports, so
//! we search below that range instead. We start at a random port, so that clusters starting together don't collide.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener};

use raftdeck_shared::cluster::{Address, NodeEntry};

/// Below the ephemeral ports of Linux (from 32768), macOS and Windows (from 49152), and above well-known services.
const RANGE: std::ops::Range<u16> = 17_000..32_000;

/// Distance between the API port and the peer port of a node, with `--base-port`.
const PEER_STEP: u16 = 100;

/// A node's API address and peer address.
pub type Pair = (SocketAddr, SocketAddr);

fn loopback(port: u16) -> SocketAddr {
    SocketAddrV4::new(Ipv4Addr::LOCALHOST, port).into()
}

pub fn free(nodes: usize) -> Result<Vec<Pair>, String> {
    free_except(nodes, &[])
}

/// Like [`free`], but avoids the `reserved` ports, which the nodes will use for other purposes.
pub fn free_except(nodes: usize, reserved: &[u16]) -> Result<Vec<Pair>, String> {
    let seed = uuid::Uuid::new_v4().as_u128() % u128::from(RANGE.end - RANGE.start);
    let start = RANGE.start + u16::try_from(seed).unwrap_or(0);
    // Keep all listeners open until the end, so that no port is picked twice.
    let listeners: Vec<(SocketAddr, TcpListener)> = (start..RANGE.end)
        .chain(RANGE.start..start)
        .filter(|port| !reserved.contains(port))
        .map(loopback)
        .filter_map(|address| TcpListener::bind(address).ok().map(|listener| (address, listener)))
        .take(2 * nodes)
        .collect();
    if listeners.len() < 2 * nodes {
        let found = listeners.len();
        return Err(format!("{found} free ports in {}..{}, {} are needed", RANGE.start, RANGE.end, 2 * nodes));
    }
    Ok(listeners.chunks_exact(2).map(|pair| (pair[0].0, pair[1].0)).collect())
}

/// Returns consecutive API ports starting at `base`, each with a peer port 100 higher. Fails if any is in use.
pub fn from_base(base: u16, nodes: u8) -> Result<Vec<Pair>, String> {
    let pairs = (0..u16::from(nodes)).map(|index| (loopback(base + index), loopback(base + PEER_STEP + index)));
    let pairs: Vec<Pair> = pairs.collect();
    for address in pairs.iter().flat_map(|(api, peer)| [api, peer]) {
        TcpListener::bind(address).map_err(|e| format!("port {} (--base-port {base}): {e}", address.port()))?;
    }
    Ok(pairs)
}

/// An optional port, which nodes only get on request.
#[derive(Clone, Copy, Debug)]
pub struct OptionalPort {
    /// What the port serves, for use in messages.
    pub serves: &'static str,
    pub option: &'static str,
    /// The distance between the ports of two nodes.
    pub step: u16,
    /// Reads this port from a node's entry.
    pub of: fn(&NodeEntry) -> Option<&Address>,
    pub set: fn(&mut NodeEntry, Option<Address>),
}

/// The etcd ports are 10 apart, as in etcd's own documentation.
pub const ETCD: OptionalPort = OptionalPort {
    serves: "clients of etcd",
    option: "--etcd-port",
    step: 10,
    of: |node| node.etcd.as_ref(),
    set: |node, address| node.etcd = address,
};

pub const HTTP: OptionalPort = OptionalPort {
    serves: "jobs over HTTP",
    option: "--http-port",
    step: 1,
    of: |node| node.http.as_ref(),
    set: |node, address| node.http = address,
};

impl OptionalPort {
    /// Assigns this kind of port to each node, starting at `first`.
    pub fn add(&self, nodes: &mut [NodeEntry], first: u16) -> Result<(), String> {
        let given = format!("{} {first}", self.option);
        for (index, steps) in (0..nodes.len()).zip(0_u16..) {
            let port = steps.checked_mul(self.step).and_then(|above| first.checked_add(above));
            let port =
                port.ok_or_else(|| format!("{given}: the port of {} would be above 65535", nodes[index].name))?;
            if let Some(other) = nodes.iter().find(|node| node.addresses().any(|address| address.port() == port)) {
                return Err(format!("port {port} ({given}) is already used by {}", other.name));
            }
            TcpListener::bind(loopback(port)).map_err(|e| format!("port {port} ({given}): {e}"))?;
            (self.set)(&mut nodes[index], Some(loopback(port).into()));
        }
        Ok(())
    }

    /// Returns the address for an additional node, if the existing nodes have this kind of port.
    pub fn next(&self, nodes: &[NodeEntry]) -> Option<Address> {
        let last = nodes.iter().filter_map(self.of).map(Address::port).max()?;
        last.checked_add(self.step).map(|port| loopback(port).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_ports_differ_and_are_not_ephemeral() {
        let pairs = free(3).unwrap();
        let mut ports: Vec<u16> = pairs.iter().flat_map(|(api, peer)| [api.port(), peer.port()]).collect();
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 6);
        assert!(ports.iter().all(|port| RANGE.contains(port)));
    }

    #[test]
    fn reserved_ports_are_not_found() {
        let even = Vec::from_iter(RANGE.step_by(2));
        assert!(free_except(3, &even).unwrap().iter().all(|(api, peer)| api.port() % 2 == 1 && peer.port() % 2 == 1));
    }

    #[test]
    fn an_error_names_the_port_in_use() {
        let (api, _) = free(1).unwrap()[0];
        let _taken = TcpListener::bind(api).unwrap();
        let error = from_base(api.port(), 1).unwrap_err();
        assert!(error.starts_with(&format!("port {0} (--base-port {0}): ", api.port())), "{error}");
    }
}
