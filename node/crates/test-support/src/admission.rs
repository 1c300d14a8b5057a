//! Limits how many tests run clusters at the same time, however many threads the test harness uses.
//!
//! There is a fixed number of *slots*. An ordinary test takes one slot, and a test that must run alone takes them all.
//! Tests are admitted in order of arrival, and keep their permit until their thread ends. A test never waits while it
//! holds a permit, so tests with several clusters cannot deadlock.

use std::{
    cell::OnceCell,
    env,
    sync::{Condvar, Mutex},
    thread,
    time::Instant,
};

use crate::report;

/// Maximum number of concurrent clusters. Beyond this, the disk is the bottleneck regardless of the number of cores.
const SLOTS_MAX: usize = 8;

/// Held by the first waiting test, so that later tests cannot overtake one that is waiting to run alone.
static QUEUE: Mutex<()> = Mutex::new(());
static SLOTS_TAKEN: Mutex<usize> = Mutex::new(0);
static TEST_ENDED: Condvar = Condvar::new();

thread_local! {
    static PERMIT: OnceCell<Permit> = const { OnceCell::new() };
}

struct Permit {
    test: String,
    slots: usize,
    since: Instant,
}

/// Waits until no other test runs a cluster, and keeps others out. Call this before the test starts its own cluster.
pub fn alone() {
    admit(all_slots());
}

/// Waits for a free slot to run a cluster.
pub(crate) fn beside_others() {
    admit(1);
}

/// Returns how many clusters may run at the same time. The default suits unoptimised nodes.
pub(crate) fn all_slots() -> usize {
    if let Ok(slots) = env::var("RAFTDECK_TEST_CLUSTERS") {
        return slots.parse().expect("a number in RAFTDECK_TEST_CLUSTERS");
    }
    let cores = thread::available_parallelism().map_or(1, usize::from);
    SLOTS_MAX.min(cores + 1)
}

/// Waits until this many slots are free, and takes them. Does nothing if this thread already has a permit, or is not a
/// test's thread.
fn admit(slots: usize) {
    let Some(test) = report::test_name() else { return };
    PERMIT.with(|permit| {
        permit.get_or_init(|| {
            let _first = QUEUE.lock().expect("no holder panics");
            let taken = SLOTS_TAKEN.lock().expect("no holder panics");
            *TEST_ENDED.wait_while(taken, |taken| *taken + slots > all_slots()).expect("no holder panics") += slots;
            Permit { test, slots, since: Instant::now() }
        });
    });
}

impl Drop for Permit {
    fn drop(&mut self) {
        *SLOTS_TAKEN.lock().expect("no holder panics") -= self.slots;
        TEST_ENDED.notify_all();
        report::time(&self.test, self.since.elapsed());
    }
}
