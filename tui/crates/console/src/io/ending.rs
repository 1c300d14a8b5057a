//! The end of the console, once the terminal is restored: it finishes what must not stop halfway, and says what is left.

use raftdeck_admin::failure::print_to_stderr;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::mpsc,
};

use crate::{
    model::{Model, msg::Msg},
    update::{leaving, update},
};

/// Why the event loop has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The operator has waited for all commands, or has abandoned them.
    Quit,
    /// A signal came, or the terminal was closed, so nobody could be asked.
    Forced,
}

pub(crate) async fn finish(mut model: Model, mut inbox: mpsc::Receiver<Msg>, end: End) {
    leaving::begin(&mut model);
    // A restart that outlived a throwaway cluster would leave a node behind.
    if (end == End::Forced || model.is_throwaway)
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
