//! Arbitrates terminal input. The console must stop reading it while an editor runs or `kitty @` awaits a reply.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// The environment variable that marks a child process of the console. A child can't stop the console from reading.
pub(crate) const IN_CONSOLE_VARIABLE: &str = "RAFTDECK_IN_CONSOLE";

/// Held by the thread that is currently reading the terminal.
static INPUT: Mutex<()> = Mutex::new(());

/// Held while waiting for `INPUT`. Mutexes aren't fair, so the console would otherwise relock `INPUT` straight away.
static TURNSTILE: Mutex<()> = Mutex::new(());

/// Blocks until no other thread is reading the terminal, and keeps the others out until the guard is dropped.
pub fn lock() -> MutexGuard<'static, ()> {
    let _next = TURNSTILE.lock().unwrap_or_else(PoisonError::into_inner);
    INPUT.lock().unwrap_or_else(PoisonError::into_inner)
}
