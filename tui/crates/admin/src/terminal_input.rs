//! Decides who reads the terminal. The console must not, while an editor runs in it or `kitty @` waits for its reply.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// This variable is set for a child process of the console. Such a process cannot stop the console from reading.
pub(crate) const TAKEN_VARIABLE: &str = "RAFTDECK_IN_CONSOLE";

static INPUT: Mutex<()> = Mutex::new(());

/// The next reader holds this while it waits. A mutex is not fair, and the console locks the input again at once.
static TURNSTILE: Mutex<()> = Mutex::new(());

/// Blocks until no other thread reads the terminal. None does until the result is dropped.
pub fn lock() -> MutexGuard<'static, ()> {
    let _next = TURNSTILE.lock().unwrap_or_else(PoisonError::into_inner);
    INPUT.lock().unwrap_or_else(PoisonError::into_inner)
}
