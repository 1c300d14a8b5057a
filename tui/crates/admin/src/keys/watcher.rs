//! Ends the command of a `lock` or `elect` that was killed, so that it does not work beside the next holder.
//!
//! The watcher is a second process that reads a pipe from its parent. Each line names a process. The kernel closes the
//! pipe however the parent ends, and the watcher then kills those processes that still run.

use std::{
    io::{self, Write as _},
    os::unix::process::CommandExt as _,
    process::{Child, Command, Stdio},
};

use raftdeck_shared::system;

use crate::launch::process::{Process, kill_with_descendants};

/// The internal command that runs a watcher.
pub const COMMAND: &str = "watch-command";

/// The parent's handle. Dropping it kills the watched processes.
pub(super) struct Watcher(Child);

impl Watcher {
    pub(super) fn start() -> io::Result<Watcher> {
        // Its own process group keeps it from the signals that the terminal or a supervisor sends to ours.
        let mut command = Command::new(system::own_program()?);
        command.arg0(COMMAND).arg(COMMAND).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        command.process_group(0).spawn().map(Watcher)
    }

    pub(super) fn watch(&mut self, process: &Process) {
        if let Some(pipe) = &mut self.0.stdin {
            let _ = pipe.write_all(format!("{process}\n").as_bytes()); // Fails only if someone has killed the watcher.
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        let _ = self.0.wait(); // This closes the pipe first.
    }
}

/// The watcher's main function.
pub fn run() {
    let watched: Vec<Process> =
        io::stdin().lines().map_while(Result::ok).filter_map(|line| line.parse().ok()).collect();
    kill_with_descendants(&watched);
}
