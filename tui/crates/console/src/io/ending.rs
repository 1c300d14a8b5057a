//! Shutdown, once the terminal is restored: waits for uninterruptible commands, and reports any unfinished work.

use raftdeck_admin::failure::print_to_stderr;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::mpsc,
};

use crate::{
    model::{Model, msg::Msg},
    update::{leaving, update},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The operator quit, after waiting for the running commands or abandoning them.
    Quit,
    /// A signal arrived or the terminal was closed, so we could not ask the operator.
    Forced,
}

/// Waits for uninterruptible commands if necessary, and prints the outcome of each change that was still running.
pub(crate) async fn finish(mut model: Model, mut inbox: mpsc::Receiver<Msg>, end: End) {
    leaving::begin(&mut model);
    // After a normal quit, the operator has already waited or chosen not to. But always wait on a throwaway
    // cluster: a restart that finished after the cluster was deleted would leave a node running.
    if (end == End::Forced || model.live.is_throwaway())
        && leaving::has_uninterruptible(&model)
        && let Ok(mut interrupt) = signal(SignalKind::interrupt())
    {
        print_to_stderr("waiting, a command must not stop halfway; Ctrl-C abandons it");
        while leaving::has_uninterruptible(&model) {
            tokio::select! {
                Some(msg) = inbox.recv() => drop(update(&mut model, msg)),
                _ = interrupt.recv() => break,
            }
        }
    }
    for line in leaving::report(&model) {
        print_to_stderr(&line);
    }
}
