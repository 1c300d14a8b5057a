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
    let seed = uuid::Uuid::new_v4().as_u128() % u128::from(RANGE.end - RANGE.start);
    let start = RANGE.start + u16::try_from(seed).unwrap_or(0);
    // All listeners stay open until the end, so that no port is found twice.
    let listeners: Vec<(SocketAddr, TcpListener)> = (start..RANGE.end)
        .chain(RANGE.start..start)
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

/// Distance between the ports of two nodes for clients of etcd: as etcd's own documentation has them.
const ETCD_STEP: u16 = 10;

/// Gives the nodes ports for clients of etcd, from `first` on.
pub fn add_etcd(nodes: &mut [NodeEntry], first: u16) -> Result<(), String> {
    for (node, place) in nodes.iter_mut().zip(0_u16..) {
        let port = place.checked_mul(ETCD_STEP).and_then(|above| first.checked_add(above));
        let port =
            port.ok_or_else(|| format!("--etcd-port {first}: the port of {} would be above 65535", node.name))?;
        TcpListener::bind(loopback(port)).map_err(|e| format!("port {port} (--etcd-port {first}): {e}"))?;
        node.etcd = Some(loopback(port).into());
    }
    Ok(())
}

/// The port of one more node for clients of etcd, if the others have such ports.
pub fn next_etcd(nodes: &[NodeEntry]) -> Option<Address> {
    let last = nodes.iter().filter_map(|node| node.etcd.as_ref()).map(Address::port).max()?;
    last.checked_add(ETCD_STEP).map(|port| loopback(port).into())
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
    fn an_error_names_the_port_in_use() {
        let (api, _) = free(1).unwrap()[0];
        let _taken = TcpListener::bind(api).unwrap();
        let error = from_base(api.port(), 1).unwrap_err();
        assert!(error.starts_with(&format!("port {0} (--base-port {0}): ", api.port())), "{error}");
    }
}
