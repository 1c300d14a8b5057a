//! Asks Linux which user owns a TCP socket. The kernel looks up a single socket, so the number of connections on the
//! machine does not matter.

use std::{io, net::SocketAddr};

/// Returns the user whose socket is bound to `local` and connected to `remote`, or `None` if no process has one open.
///
/// # Errors
/// The kernel cannot be asked.
#[cfg(target_os = "linux")]
pub fn find(local: SocketAddr, remote: SocketAddr) -> io::Result<Option<u32>> {
    use netlink_packet_core::{NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload};
    use netlink_packet_sock_diag::{
        SockDiagMessage,
        constants::{AF_INET, AF_INET6, IPPROTO_TCP},
        inet::{ExtensionFlags, InetRequest, SocketId, StateFlags},
    };
    use netlink_sys::{Socket, protocols::NETLINK_SOCK_DIAG};

    /// The cookie that matches any socket.
    const ANY_COOKIE: [u8; 8] = [0xff; 8];

    let socket_id = SocketId {
        source_address: local.ip().to_canonical(),
        source_port: local.port(),
        destination_address: remote.ip().to_canonical(),
        destination_port: remote.port(),
        interface_id: 0,
        cookie: ANY_COOKIE,
    };
    let query = InetRequest {
        family: if socket_id.source_address.is_ipv4() { AF_INET } else { AF_INET6 },
        protocol: IPPROTO_TCP,
        extensions: ExtensionFlags::empty(),
        states: StateFlags::all(),
        socket_id,
    };
    let mut request = NetlinkMessage::new(NetlinkHeader::default(), SockDiagMessage::InetRequest(query).into());
    request.header.flags = NLM_F_REQUEST;
    request.finalize();
    let mut bytes = vec![0; request.buffer_len()];
    request.serialize(&mut bytes);

    // The kernel answers during `send`, so receiving does not block.
    let kernel = Socket::new(NETLINK_SOCK_DIAG)?;
    kernel.send(&bytes, 0)?;
    let (reply, _) = kernel.recv_from_full()?;
    match NetlinkMessage::deserialize(&reply).map_err(io::Error::other)?.payload {
        NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(found)) => {
            // Without such a connection, the kernel returns a listener on that port. A closed socket has no inode, and
            // appears to belong to root.
            let is_open = found.header.socket_id.destination_port == remote.port() && found.header.inode != 0;
            Ok(is_open.then_some(found.header.uid))
        }
        NetlinkPayload::Error(error) if error.to_io().kind() == io::ErrorKind::NotFound => Ok(None),
        NetlinkPayload::Error(error) => Err(error.to_io()),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

/// # Errors
/// Always: only Linux can tell.
#[cfg(not(target_os = "linux"))]
pub fn find(_: SocketAddr, _: SocketAddr) -> io::Result<Option<u32>> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns whether this system can tell who owns a connection on loopback.
#[must_use]
pub fn is_available() -> bool {
    let listener = std::net::TcpListener::bind((std::net::Ipv4Addr::LOCALHOST, 0));
    // A port that cannot be bound says nothing about the kernel, and must not change a cluster's settings.
    !listener.is_ok_and(|listener| listener.local_addr().is_ok_and(|address| check(address).is_err()))
}

/// Checks that the kernel answers for a `listener` of this process.
///
/// # Errors
/// It does not. The error says why.
pub fn check(listener: SocketAddr) -> Result<(), String> {
    /// What a service gets if systemd restricts its address families.
    const EAFNOSUPPORT: i32 = 97;
    match find(listener, SocketAddr::new(listener.ip(), 0)) {
        Ok(Some(_)) => Ok(()),
        Ok(None) => Err("it lacks CONFIG_INET_DIAG".to_owned()),
        Err(error) if error.raw_os_error() == Some(EAFNOSUPPORT) => Err(format!("{error}; allow AF_NETLINK")),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn linux_can_tell() {
        assert!(is_available());
    }

    #[test]
    fn only_an_open_connection_has_an_owner() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let stream = TcpStream::connect(server).unwrap();
        let (_accepted, client) = listener.accept().unwrap();
        assert_eq!(find(client, server).unwrap(), Some(rustix::process::geteuid().as_raw()));
        assert_eq!(find(server, "127.0.0.1:1".parse().unwrap()).unwrap(), None, "the listener is no connection");
        drop(stream);
        assert_eq!(find(client, server).unwrap(), None);
    }
}
