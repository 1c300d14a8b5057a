//! The signals that end a command which has to clean up first.

use std::{
    io,
    sync::atomic::{AtomicBool, Ordering},
};

use raftdeck_shared::system::ignores_hangup;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::{caller::Caller, failure::Failure};

static IGNORES_INTERRUPT: AtomicBool = AtomicBool::new(false);

/// While another program has the terminal, Ctrl-C reaches this process too, but is meant only for that program.
pub fn ignore_interrupt(ignores: bool) {
    IGNORES_INTERRUPT.store(ignores, Ordering::Relaxed);
}

/// SIGINT, SIGTERM and SIGHUP. Created before the command starts anything that it has to clean up.
#[derive(Debug)]
pub struct Signals(Option<Handlers>);

#[derive(Debug)]
struct Handlers {
    interrupt: Signal,
    terminate: Signal,
    /// `None` under `nohup`: a handler would end its protection, also for child processes.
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

    /// Listens only on the command line. Any other caller owns the signals itself, and stops a command by dropping it.
    pub fn of(caller: &Caller) -> io::Result<Signals> {
        if caller.is_command_line() { Signals::listen() } else { Ok(Signals(None)) }
    }

    /// Waits for one of them, and says what it means.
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

    /// Runs the `work` of a command until a signal arrives.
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
