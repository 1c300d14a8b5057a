//! Process 1 of a container inherits all orphans, and must reap them.
//!
//! The executor waits for its own children, and a wait for any child would take their exit statuses. So process 1 runs this program
//! again as a child, and only reaps and forwards signals.

use std::{env, io, process::Command};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use tokio::signal::unix::{SignalKind, signal};

/// A shell reports the end by a signal as this plus its number.
const SIGNALLED: i32 = 128;

/// Returns the exit status of the child. After an error, no child runs.
pub(super) async fn supervise() -> io::Result<i32> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let mut child_ended = signal(SignalKind::child())?;
    let child = Pid::from_child(&Command::new(env::current_exe()?).args(env::args_os().skip(1)).spawn()?);
    loop {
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
        let _ = kill_process(child, received); // The child may just have ended.
    }
}
