//! Signal handling. SIGTERM and SIGINT stop the process. SIGHUP reloads it, or stops it if its terminal was closed.

use std::{
    fs::File,
    io::{self, IsTerminal as _},
    sync::Arc,
    time::{Duration, Instant},
};

use raftdeck_shared::task;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{Notify, watch},
};

/// Signals this close together count as one, since a wrapper may forward a signal that we also received directly.
const SAME_SIGNAL_WINDOW: Duration = Duration::from_millis(100);

/// Installs the signal handlers. Returns a channel that is set to true on every stop request.
pub(super) fn listen(reload: Arc<Notify>) -> io::Result<watch::Receiver<bool>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let had_terminal = has_terminal();
    let (stop, stops) = watch::channel(false);
    task::spawn(async move {
        // When the first stop request arrived. From then on, we ignore SIGHUP.
        let mut first: Option<Instant> = None;
        loop {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
                _ = hangup.recv(), if first.is_none() => {
                    // SIGHUP means reload, unless we had a terminal and have now lost it.
                    if !had_terminal || has_terminal() {
                        reload.notify_one();
                        continue;
                    }
                }
            }
            if first.is_none_or(|first| first.elapsed() >= SAME_SIGNAL_WINDOW) {
                stop.send_replace(true);
            }
            first.get_or_insert_with(Instant::now);
        }
    });
    Ok(stops)
}

/// Returns whether the process is attached to a controlling terminal. It is not under `nohup` or `up --bg`.
fn has_terminal() -> bool {
    (io::stdin().is_terminal() || io::stderr().is_terminal()) && File::open("/dev/tty").is_ok()
}
