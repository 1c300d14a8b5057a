//! Without TLS, a node serves only its own user and root. The kernel knows who owns the other end of a connection on
//! loopback.

use std::{io, net::SocketAddr, sync::Arc};

use raftdeck_shared::cluster::ClusterFile;
use rustix::process::geteuid;
use tonic::Status;

use super::refusals::Refusals;

const REMEDY: &str = "use TLS (`raftdeck up --tls`, or [tls]), or set allow_plaintext = true in the cluster file";

const ROOT: u32 = 0;

/// The calls that any user may make, for probes and metrics.
const PUBLIC_CALLS: [&str; 7] = [
    "/livez",
    "/readyz",
    "/health",
    "/version",
    "/metrics",
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/Watch",
];

/// A caller that is neither the node's user nor root.
#[derive(Debug)]
pub(super) struct OtherUser {
    pub(super) why: String,
    pub(super) log: Arc<Refusals>,
}

impl OtherUser {
    pub(super) fn check(&self, path: &str, address: Option<SocketAddr>) -> Result<(), Status> {
        if PUBLIC_CALLS.contains(&path) {
            return Ok(());
        }
        self.log.log(address, &self.why);
        Err(Status::permission_denied(&self.why))
    }
}

/// Returns whether a node with this file checks which user connects. Only Linux can tell.
pub(crate) fn is_checked(cluster: &ClusterFile) -> bool {
    cfg!(target_os = "linux") && cluster.tls.is_none() && !cluster.allow_plaintext
}

/// Checks that the kernel answers for the node's own `listener`. Otherwise the node would refuse everybody.
pub(crate) fn check_kernel(listener: SocketAddr) -> io::Result<()> {
    raftdeck_socket_owner::check(listener).map_err(|why| {
        io::Error::other(format!("the kernel does not tell which user connects ({why}); otherwise {REMEDY}"))
    })
}

/// Returns why the caller at `remote` is refused, if it is.
pub(super) fn refusal(local: SocketAddr, remote: SocketAddr) -> Option<String> {
    let own = geteuid().as_raw();
    let caller = match raftdeck_socket_owner::find(remote, local) {
        Ok(Some(user)) if user == own || user == ROOT => return None,
        Ok(Some(user)) => format!("uid {user}"),
        Ok(None) => "a caller that is gone, or on another machine".to_owned(),
        Err(error) => format!("a caller that it cannot identify ({error})"),
    };
    let served = if own == ROOT { "root".to_owned() } else { format!("uid {own} and root") };
    Some(format!("without TLS, this node serves only {served}, not {caller}; to let others in, {REMEDY}"))
}
