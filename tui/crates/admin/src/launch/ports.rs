//! Finds addresses for a new cluster.
//!
//! A node keeps its ports, also while it is down. They must not be ephemeral ports: the kernel gives those to outgoing
//! connections, and the peers of a stopped node dial it all the time. Sooner or later such a connection takes the port (it may
//! even connect to itself), and the node cannot start again. Port 0 gives only ephemeral ports. So free ports are searched
//! below that range, from a random one on, to keep clusters that start at the same time apart.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener};

use raftdeck_shared::cluster::{Address, NodeEntry};

/// Below the ephemeral ports of Linux (from 32768), macOS and Windows (from 49152), and above well-known services.
const RANGE: std::ops::Range<u16> = 17_000..32_000;

/// Distance between the API port and the peer port of a node, with `--base-port`.
const PEER_STEP: u16 = 100;

pub type Pair = (SocketAddr, SocketAddr);

fn loopback(port: u16) -> SocketAddr {
    SocketAddrV4::new(Ipv4Addr::LOCALHOST, port).into()
}

/// Finds free addresses for a number of nodes.
pub fn free(nodes: usize) -> Result<Vec<Pair>, String> {
    free_except(nodes, &[])
}

/// As [`free`], without the ports that the nodes will get for other purposes.
pub fn free_except(nodes: usize, reserved: &[u16]) -> Result<Vec<Pair>, String> {
    let seed = uuid::Uuid::new_v4().as_u128() % u128::from(RANGE.end - RANGE.start);
    let start = RANGE.start + u16::try_from(seed).unwrap_or(0);
    // All listeners stay open until the end, so that no port is found twice.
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

/// Returns addresses from port `base` on: API ports `base`, `base + 1`, ..; peer ports 100 above.
pub fn from_base(base: u16, nodes: u8) -> Result<Vec<Pair>, String> {
    let pairs = (0..u16::from(nodes)).map(|place| (loopback(base + place), loopback(base + PEER_STEP + place)));
    let pairs: Vec<Pair> = pairs.collect();
    for address in pairs.iter().flat_map(|(api, peer)| [api, peer]) {
        TcpListener::bind(address).map_err(|e| format!("port {} (--base-port {base}): {e}", address.port()))?;
    }
    Ok(pairs)
}

/// A port that the nodes of a cluster have only on request.
#[derive(Clone, Copy, Debug)]
pub struct Extra {
    /// Whom it serves.
    pub serves: &'static str,
    pub option: &'static str,
    /// The distance between the ports of two nodes.
    pub step: u16,
    pub of: fn(&NodeEntry) -> Option<&Address>,
    pub set: fn(&mut NodeEntry, Option<Address>),
}

/// Its ports are as far apart as etcd's own documentation has them.
pub const ETCD: Extra = Extra {
    serves: "clients of etcd",
    option: "--etcd-port",
    step: 10,
    of: |node| node.etcd.as_ref(),
    set: |node, address| node.etcd = address,
};

pub const HTTP: Extra = Extra {
    serves: "jobs over HTTP",
    option: "--http-port",
    step: 1,
    of: |node| node.http.as_ref(),
    set: |node, address| node.http = address,
};

impl Extra {
    /// Gives the nodes such ports, from `first` on.
    pub fn add(&self, nodes: &mut [NodeEntry], first: u16) -> Result<(), String> {
        let given = format!("{} {first}", self.option);
        for (place, steps) in (0..nodes.len()).zip(0_u16..) {
            let port = steps.checked_mul(self.step).and_then(|above| first.checked_add(above));
            let port =
                port.ok_or_else(|| format!("{given}: the port of {} would be above 65535", nodes[place].name))?;
            if let Some(other) = nodes.iter().find(|node| node.addresses().any(|address| address.port() == port)) {
                return Err(format!("port {port} ({given}) is another port of {}", other.name));
            }
            TcpListener::bind(loopback(port)).map_err(|e| format!("port {port} ({given}): {e}"))?;
            (self.set)(&mut nodes[place], Some(loopback(port).into()));
        }
        Ok(())
    }

    /// The port of one more node, if the others have such ports.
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
