//! Accepts connections, and passes each on when its client has sent the first bytes of HTTP, or has completed the TLS
//! handshake.
//!
//! A connection that stays silent is closed after [`SILENT_MAX`], or earlier if others come. After an accept has failed, most
//! often because no file descriptor is left, there is a pause before the next. Without it, the accepts would keep failing at
//! once and keep a core busy.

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

use super::turns::Turns;
use crate::access::{Caller, Gate, Stream};

/// Most connections whose client has not said anything yet. The oldest makes room for a new one.
pub(super) const SILENT_CONNECTIONS_MAX: usize = 128;

/// Time for a client to send the first bytes.
pub(super) const SILENT_MAX: Duration = Duration::from_secs(5);

/// The first bytes of every HTTP/2 connection.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Pause after an accept has failed, and between two looks at a preface that has come in part.
const PAUSE: Duration = Duration::from_millis(50);

/// HTTP/1.1 has no pings. These probes free the slot and the quota of a machine that has vanished, after about a minute.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(30)).with_interval(Duration::from_secs(10)).with_retries(3);

/// Accepts connections, and passes each on when its client has spoken. Ends when the receiver is gone.
pub(super) async fn accept_all(
    listener: TcpListener,
    gate: Gate,
    takes_http1: bool,
    ready: mpsc::Sender<(Stream, Caller)>,
) {
    let mut silent: VecDeque<AbortHandle> = VecDeque::new();
    let mut turns = Turns::default();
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
            let speaks = async {
                // The probe of a load balancer sends nothing, and is no failed handshake.
                let speaks =
                    if gate.has_tls() || takes_http1 { speaks(&stream).await } else { speaks_http2(&stream).await };
                if speaks { gate.admit(stream).await } else { None }
            };
            // The channel is closed when the node stops, which is no overload.
            if let Ok(Some(accepted)) = timeout(SILENT_MAX, speaks).await
                && matches!(ready.try_send(accepted), Err(mpsc::error::TrySendError::Full(_)))
            {
                warn!("a connection is refused: too many come at the same time");
            }
        });
        silent.push_back(waiting.abort_handle());
        turns.share().await;
    }
}

/// Waits for the first byte, and leaves it to be read.
async fn speaks(stream: &TcpStream) -> bool {
    stream.peek(&mut [0]).await.is_ok_and(|length| length > 0)
}

/// Waits for the preface, and leaves it to be read.
async fn speaks_http2(stream: &TcpStream) -> bool {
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
                if !std::mem::replace(&mut failed, true) {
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
