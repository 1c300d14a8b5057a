//! A minimal init process. PID 1 in a container inherits all orphaned processes and must reap them.
//!
//! The node cannot do this itself: waiting for any child would steal the exit statuses of the executor's children.
//! Instead, PID 1 starts this program again as a child, and does nothing but reap orphans and forward signals.

use std::{env, io, process::Command};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use tokio::signal::unix::{SignalKind, signal};

/// Shells report death by signal as this value plus the signal number.
const SIGNALLED: i32 = 128;

/// Runs this program as a child process and returns its exit status. On error, no child was started.
pub(super) async fn supervise() -> io::Result<i32> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let mut child_ended = signal(SignalKind::child())?;
    let child = Pid::from_child(&Command::new(env::current_exe()?).args(env::args_os().skip(1)).spawn()?);
    loop {
        // Reap every process that has exited. If our own child is among them, we are done.
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            if pid == child {
                return Ok(status.exit_status().unwrap_or(SIGNALLED + status.terminating_signal().unwrap_or(0)));
            }
        }
        let received = tokio::select! {
            _ = terminate.recv() => Signal::TERM,
            _ = interrupt.recv() => Signal::INT,
            _ = hangup.recv() => Signal::HUP,
            _ = child_ended.recv() => continue,
        };
        let _ = kill_process(child, received); // The child may have just exited.
    }
}
