//! Connects the node to its [watcher](raftdeck_look::watcher), and starts one if the tab has no keeper.

use std::{
    env, io,
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::{net::UnixStream, process::CommandExt as _},
    },
    process::{Child, Command, Stdio},
};

use raftdeck_look::{
    banner::{OWN_TERMINAL_VARIABLE, Outage},
    watcher::{self, Reporter},
};
use raftdeck_shared::system;

/// The hidden `raftdeck-node` command that runs a watcher. Its stdin is the socket.
pub(in crate::process) const COMMAND: &str = "watch-tab";

#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) reporter: Reporter,
    /// `None` if the watcher is the tab's keeper.
    child: Option<Child>,
}

impl Watcher {
    pub(super) fn connect() -> io::Result<Watcher> {
        // A keeper passes its socket as stdin.
        if env::var_os(OWN_TERMINAL_VARIABLE).is_some()
            && let Ok(socket) = socket_on_stdin()
        {
            return Ok(Watcher { reporter: Reporter::new(socket)?, child: None });
        }
        let (own_end, watcher_end) = UnixStream::pair()?;
        let mut command = Command::new(system::own_program()?);
        command.arg0("tab-watcher").arg(COMMAND).stdin(OwnedFd::from(watcher_end)).stdout(Stdio::null());
        // In its own process group, the watcher gets none of the signals that the shell and its keys send the node.
        command.process_group(0);
        Ok(Watcher { reporter: Reporter::new(own_end)?, child: Some(command.spawn()?) })
    }

    /// Waits until our own watcher has drawn for the last time, so that it cannot draw over the next program.
    pub(super) fn close(self) {
        drop(self.reporter);
        if let Some(mut child) = self.child {
            let _ = child.wait(); // We are exiting anyway.
        }
    }
}

/// Runs the watcher of the node that has started this process. Returns the exit status.
pub(in crate::process) fn run() -> i32 {
    let Ok(socket) = socket_on_stdin() else {
        eprintln!("error: only a node can run {COMMAND}");
        return 2;
    };
    if let Some(last) = watcher::watch(&socket) {
        last.show(Outage::Down);
    }
    0
}

fn socket_on_stdin() -> io::Result<UnixStream> {
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    socket.local_addr()?; // Fails if this is no socket.
    Ok(socket)
}
