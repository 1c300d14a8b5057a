//! Counts the table and index rows that a thread visits, so that tests can measure work without a clock. A replica's
//! decisions must never depend on this count.

use std::cell::Cell;

thread_local! {
    static VISITS: Cell<u64> = const { Cell::new(0) };
}

/// Returns the number of rows that this thread has iterated over.
pub fn visits() -> u64 {
    VISITS.get()
}

#[inline]
pub(crate) fn visit<T>(_row: &T) {
    VISITS.set(VISITS.get() + 1);
}
