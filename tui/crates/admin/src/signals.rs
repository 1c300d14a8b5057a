//! Signal handling for commands that must clean up before they exit.

use std::{
    io,
    sync::atomic::{AtomicBool, Ordering},
};

use raftdeck_shared::system::ignores_hangup;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::{caller::Caller, failure::Failure};

static IGNORES_INTERRUPT: AtomicBool = AtomicBool::new(false);

/// Sets whether to ignore SIGINT. While another program uses the terminal, its Ctrl-C also reaches this process.
pub fn ignore_interrupt(ignores: bool) {
    IGNORES_INTERRUPT.store(ignores, Ordering::Relaxed);
}

/// Listens for SIGINT, SIGTERM and SIGHUP. Create it before starting anything that will need cleaning up.
#[derive(Debug)]
pub struct Signals(Option<Handlers>);

#[derive(Debug)]
struct Handlers {
    interrupt: Signal,
    terminate: Signal,
    /// `None` under `nohup`. Installing a handler would undo its protection, for child processes too.
    hangup: Option<Signal>,
}

impl Signals {
    pub fn listen() -> io::Result<Signals> {
        Ok(Signals(Some(Handlers {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: if ignores_hangup() == Some(true) { None } else { Some(signal(SignalKind::hangup())?) },
        })))
    }

    /// Listens only if the caller is the command line. Other callers handle signals themselves, and stop a command by
    /// dropping its future.
    pub fn of(caller: &Caller) -> io::Result<Signals> {
        if caller.is_command_line() { Signals::listen() } else { Ok(Signals(None)) }
    }

    /// Waits for a signal, and returns a description of it.
    pub async fn next(&mut self) -> &'static str {
        let Some(handlers) = &mut self.0 else { return std::future::pending().await };
        loop {
            tokio::select! {
                _ = handlers.interrupt.recv() => if !IGNORES_INTERRUPT.load(Ordering::Relaxed) {
                    return "interrupted";
                },
                _ = handlers.terminate.recv() => return "terminated",
                Some(()) = async { handlers.hangup.as_mut()?.recv().await } => return "the terminal was closed",
            }
        }
    }

    /// Runs `work` to completion, or fails if a signal arrives first.
    pub async fn or<T, E: Into<Failure>>(
        &mut self,
        command: &str,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            done = work => done.map_err(Into::into),
            why = self.next() => Err(format!("{command}: {why}").into()),
        }
    }
}
