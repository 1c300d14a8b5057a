//! Reports the node's state to systemd, when running as a `Type=notify` service.
//!
//! The node reports ready as soon as it is listening. If it waited for a leader, the first node of a cluster would
//! never finish starting. `systemctl status` shows the current leader.

use std::{
    env, io,
    os::unix::net::{SocketAddr, UnixDatagram},
    sync::Arc,
    time::Duration,
};

use raftdeck_platform::address_book::AddressBook;
use raftdeck_shared::system;
use tokio::sync::watch;
use tracing::warn;

use crate::handle::{Handle, Leadership};

/// Reports that the node is ready, and then reports every change of leader.
pub(crate) async fn report(mut leadership: watch::Receiver<Leadership>, book: Arc<AddressBook>) {
    notify("READY=1");
    loop {
        let Leadership { leads, leader, .. } = *leadership.borrow_and_update();
        let status = match leader {
            _ if leads => "Leads".to_owned(),
            Some(leader) => format!("Follows {}", book.name_of(leader)),
            None => "Knows no leader".to_owned(),
        };
        notify(&format!("STATUS={status}"));
        if leadership.wait_for(|now| (now.leads, now.leader) != (leads, leader)).await.is_err() {
            return;
        }
    }
}

/// Reports that the process is stopping, and asks systemd to wait up to `timeout` for it.
pub(crate) fn stopping(timeout: Duration) {
    notify(&format!("STOPPING=1\nEXTEND_TIMEOUT_USEC={}", timeout.as_micros()));
}

/// Pings the systemd watchdog, if `WatchdogSec` is set, for as long as the runtime is alive and every replica makes
/// [progress](Handle::progress). Losing quorum does not stop the pings, because a restart would not fix it.
pub(crate) async fn feed_watchdog(replicas: Arc<[Handle]>) {
    const PINGS_PER_TIMEOUT: u32 = 4;
    let number = |name: &str| env::var(name).ok()?.parse::<u64>().ok();
    let Some(timeout_us @ 1..) = number("WATCHDOG_USEC") else { return };
    if number("WATCHDOG_PID").is_some_and(|pid| pid != u64::from(std::process::id())) {
        return;
    }
    let interval = Duration::from_micros(timeout_us) / PINGS_PER_TIMEOUT;
    loop {
        notify("WATCHDOG=1");
        // Hold back the next ping until every replica has made progress since this one.
        let before = Vec::from_iter(replicas.iter().map(Handle::progress));
        loop {
            replicas.iter().for_each(Handle::wake);
            tokio::time::sleep(interval).await;
            let stalled = replicas.iter().zip(&before).position(|(replica, before)| replica.progress() == *before);
            let Some(position) = stalled else { break };
            warn!(
                "the replica of group {} makes no progress; if that lasts, the watchdog restarts this node",
                position + 1
            );
        }
    }
}

/// Sends a notification to the service manager, if there is one.
pub(crate) fn notify(state: &str) {
    if let Some(socket) = env::var_os("NOTIFY_SOCKET")
        && let Err(error) = send(socket.as_encoded_bytes(), state)
    {
        warn!("the service manager was not told {state:?}: {error}");
    }
}

/// Sends a datagram to the notification socket. A leading `@` denotes an abstract socket.
fn send(socket: &[u8], state: &str) -> io::Result<()> {
    let address = match socket {
        [b'@', name @ ..] => system::abstract_socket(name)?,
        path => SocketAddr::from_pathname(<std::ffi::OsStr as std::os::unix::ffi::OsStrExt>::from_bytes(path))?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address).map(drop)
}
