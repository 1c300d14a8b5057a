//! Counts the rows that a thread has visited in tables and indexes, so that tests can measure work without a clock.
//! Nothing that a replica decides may depend on it.

use std::cell::Cell;

thread_local! {
    static VISITS: Cell<u64> = const { Cell::new(0) };
}

/// The rows that this thread has iterated over.
pub fn visits() -> u64 {
    VISITS.get()
}

#[inline]
pub(crate) fn visit<T>(_row: &T) {
    VISITS.set(VISITS.get() + 1);
}
