//! Binds the node's ports.

use std::{fmt, io, net::SocketAddr};

use raftdeck_shared::cluster::{ALLOWS_REMOTE, Address, ClusterFile, NodeEntry};
use thiserror::Error;
use tokio::net::{TcpListener, lookup_host};

use crate::access::own_user;

/// A listener could not be bound, usually because its address is in use.
#[derive(Debug, Error)]
#[error("{port_name} address {address}: {source}{}", remedy(port_name, source))]
pub struct BindError {
    port_name: &'static str,
    address: String,
    source: io::Error,
}

/// Returns advice to append to the error if the address may belong to another machine, or else an empty string.
fn remedy(port_name: &str, error: &io::Error) -> String {
    let is_elsewhere = error.kind() == io::ErrorKind::AddrNotAvailable || error.kind() == io::ErrorKind::NotFound;
    let remedy = format!("; if that is not an address of this machine, set listen_{port_name} = \"0.0.0.0:PORT\"");
    if is_elsewhere && port_name != "metrics" { remedy } else { String::new() }
}

#[derive(Debug)]
pub(crate) struct Ports {
    pub(crate) api: TcpListener,
    pub(crate) peer: TcpListener,
    pub(crate) metrics: Option<TcpListener>,
    pub(crate) etcd: Option<TcpListener>,
    pub(crate) http: Option<TcpListener>,
}

impl Ports {
    pub(crate) async fn open(cluster: &ClusterFile, node: &NodeEntry) -> Result<Ports, BindError> {
        // A port binds to its `listen` address if it has one, and otherwise to the address that it advertises.
        let bind = async |port_name, address: &Address, listen: Option<SocketAddr>| {
            let address = listen.map_or_else(|| address.to_string(), |listen| listen.to_string());
            let bound = async { TcpListener::bind(&resolve(&address, cluster.is_remote_allowed()).await?[..]).await };
            bound.await.map_err(|source| BindError { port_name, address, source })
        };
        let bind_if = async |port_name, address: Option<Address>, listen| match address {
            Some(address) => bind(port_name, &address, listen).await.map(Some),
            None => Ok(None),
        };
        // Bind concurrently, since each DNS lookup may be slow.
        let (api, peer, metrics, etcd, http) = tokio::join!(
            bind("api", &node.api, node.listen_api),
            bind("peer", &node.peer, node.listen_peer),
            bind_if("metrics", node.metrics.map(Address::from), None),
            bind_if("etcd", node.etcd.clone(), node.listen_etcd),
            bind_if("http", node.http.clone(), node.listen_http),
        );
        let api = api?;
        if own_user::is_checked(cluster) {
            let checked = api.local_addr().and_then(own_user::check_kernel);
            checked.map_err(|source| BindError { port_name: "api", address: node.api.to_string(), source })?;
        }
        Ok(Ports { api, peer: peer?, metrics: metrics?, etcd: etcd?, http: http? })
    }

    /// If the peer or API port has a non-local name but was bound to loopback, returns that name and the bound address.
    pub(crate) fn loopback_name(&self, node: &NodeEntry) -> Option<(Address, SocketAddr)> {
        let ports = [(&node.peer, node.listen_peer, &self.peer), (&node.api, node.listen_api, &self.api)];
        ports.into_iter().find_map(|(address, listen, listener)| {
            let bound = listener.local_addr().ok()?;
            (listen.is_none() && !address.is_local() && bound.ip().is_loopback()).then(|| (address.clone(), bound))
        })
    }
}

/// Lists the bound addresses.
impl fmt::Display for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ports = [
            ("api", Some(&self.api)),
            ("peer", Some(&self.peer)),
            ("etcd", self.etcd.as_ref()),
            ("http", self.http.as_ref()),
            ("metrics", self.metrics.as_ref()),
        ];
        let bound =
            ports.into_iter().filter_map(|(port_name, port)| Some(format!("{port_name} {}", port?.local_addr().ok()?)));
        f.write_str(&Vec::from_iter(bound).join(", "))
    }
}

/// Resolves an address. Unless `allow_remote` is set, fails if it resolves to anything but loopback.
async fn resolve(address: &str, allow_remote: bool) -> io::Result<Vec<SocketAddr>> {
    let found = lookup_host(address).await.map_err(|error| io::Error::new(io::ErrorKind::NotFound, error))?;
    let found = Vec::from_iter(found);
    match found.iter().find(|address| !allow_remote && !address.ip().is_loopback()) {
        Some(remote) => {
            let error = format!("{} is not loopback; {ALLOWS_REMOTE}", remote.ip());
            Err(io::Error::new(io::ErrorKind::PermissionDenied, error))
        }
        None => Ok(found),
    }
}
