//! Accepts connections, and hands each over once the client has sent its first bytes or completed the TLS handshake.
//!
//! A silent connection is closed after [`SILENT_TIMEOUT`], or sooner if new connections need the room. We pause after a
//! failed accept (usually from running out of file descriptors), since retrying immediately would spin the CPU.

use std::{collections::VecDeque, time::Duration};

use raftdeck_shared::task;
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::mpsc,
    task::AbortHandle,
    time::{sleep, timeout},
};
use tracing::warn;

use super::turns::AcceptBudget;
use crate::access::{Caller, Gate, Stream};

/// Maximum number of connections that have not sent anything yet. A new connection evicts the oldest.
pub(super) const SILENT_CONNECTIONS_MAX: usize = 128;

/// How long a client has to send its first bytes.
pub(super) const SILENT_TIMEOUT: Duration = Duration::from_secs(5);

/// The first bytes of every HTTP/2 connection.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Delay after a failed accept, and between checks on a partially received preface.
const PAUSE: Duration = Duration::from_millis(50);

/// HTTP/1.1 has no pings, so TCP keepalive frees the slot and quota of a vanished client, after about a minute.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(30)).with_interval(Duration::from_secs(10)).with_retries(3);

/// Accepts connections and sends each to `ready` once the client has sent something. Returns when `ready` is closed.
pub(super) async fn accept_all(
    listener: TcpListener,
    gate: Gate,
    accepts_http1: bool,
    ready: mpsc::Sender<(Stream, Caller)>,
) {
    let mut silent: VecDeque<AbortHandle> = VecDeque::new();
    let mut budget = AcceptBudget::default();
    loop {
        let stream = tokio::select! {
            stream = accept(&listener) => stream,
            () = ready.closed() => return,
        };
        silent.retain(|waiting| !waiting.is_finished());
        if silent.len() >= SILENT_CONNECTIONS_MAX
            && let Some(oldest) = silent.pop_front()
        {
            oldest.abort();
        }
        let (ready, gate) = (ready.clone(), gate.clone());
        let waiting = task::spawn(async move {
            let admitted = async {
                // Wait for data first, so that a load balancer's empty probe does not count as a failed handshake.
                let has_data = if gate.has_tls() || accepts_http1 {
                    wait_for_data(&stream).await
                } else {
                    wait_for_preface(&stream).await
                };
                if has_data { gate.admit(stream).await } else { None }
            };
            // Only warn if the channel is full. A closed channel just means that the node is stopping.
            if let Ok(Some(accepted)) = timeout(SILENT_TIMEOUT, admitted).await
                && matches!(ready.try_send(accepted), Err(mpsc::error::TrySendError::Full(_)))
            {
                warn!("a connection is refused: too many come at the same time");
            }
        });
        silent.push_back(waiting.abort_handle());
        budget.spend().await;
    }
}

/// Waits for the first byte, without consuming it.
async fn wait_for_data(stream: &TcpStream) -> bool {
    stream.peek(&mut [0]).await.is_ok_and(|length| length > 0)
}

/// Waits for the HTTP/2 preface, without consuming it.
async fn wait_for_preface(stream: &TcpStream) -> bool {
    let mut bytes = [0; PREFACE.len()];
    loop {
        match stream.peek(&mut bytes).await {
            Ok(len) if len > 0 && PREFACE.starts_with(&bytes[..len]) => {
                if len == PREFACE.len() {
                    return true;
                }
                sleep(PAUSE).await;
            }
            Ok(_) | Err(_) => return false,
        }
    }
}

/// Accepts the next connection, retrying after errors. Only the first error is logged.
async fn accept(listener: &TcpListener) -> TcpStream {
    let mut failed = false;
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                let _ = stream.set_nodelay(true); // Fails only if the connection is closed already.
                let _ = SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE); // Likewise.
                return stream;
            }
            Err(error) => {
                if !failed {
                    failed = true;
                    warn!("no connection is accepted for now: {error}");
                }
                sleep(PAUSE).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_accepted_connection_is_probed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        assert!(SockRef::from(&accept(&listener).await).keepalive().unwrap());
    }
}
