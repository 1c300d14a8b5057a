//! Admits tests by their weight, so that many can wait side by side while only a few keep the processor busy.
//!
//! The unit of weight is one node that is mostly idle. A test is admitted once, in the order of arrival, and stays so until its
//! thread ends. It never waits while it holds a share, so tests with several clusters cannot deadlock.

use std::{
    cell::OnceCell,
    sync::{Condvar, Mutex},
    thread,
    time::Instant,
};

use crate::report;

const WEIGHT_PER_CORE: usize = 14;

/// Two tests under load fit on two cores, beside a few light ones.
const WEIGHT_UNDER_LOAD: usize = 10;

/// The first of the waiting tests holds this, so that light ones cannot overtake a heavy one forever.
static QUEUE: Mutex<()> = Mutex::new(());
static WEIGHT_RUNNING: Mutex<usize> = Mutex::new(0);
static TEST_ENDED: Condvar = Condvar::new();

thread_local! {
    static SHARE: OnceCell<Share> = const { OnceCell::new() };
}

struct Share {
    test: String,
    weight: usize,
    since: Instant,
}

/// Waits for room for a test that keeps its nodes busy. Call it before the test starts a cluster.
pub fn under_load() {
    admit(WEIGHT_UNDER_LOAD);
}

/// Waits until no other cluster runs, for a test that measures rates.
pub fn alone() {
    admit(capacity());
}

/// Waits for room for a cluster. [`crate::cluster::Cluster`] does that by itself.
pub fn with_nodes(nodes: usize, groups: usize) {
    admit(if groups > 1 { nodes + nodes.div_ceil(2) } else { nodes });
}

fn capacity() -> usize {
    WEIGHT_PER_CORE * thread::available_parallelism().map_or(1, usize::from)
}

fn admit(weight: usize) {
    let Some(test) = report::test_name() else { return };
    SHARE.with(|share| {
        share.get_or_init(|| {
            let is_full = |running: &mut usize| *running > 0 && *running + weight > capacity();
            let _first = QUEUE.lock().expect("no holder panics");
            let running = WEIGHT_RUNNING.lock().expect("no holder panics");
            *TEST_ENDED.wait_while(running, is_full).expect("no holder panics") += weight;
            Share { test, weight, since: Instant::now() }
        });
    });
}

impl Drop for Share {
    fn drop(&mut self) {
        *WEIGHT_RUNNING.lock().expect("no holder panics") -= self.weight;
        TEST_ENDED.notify_all();
        report::time(&self.test, self.since.elapsed());
    }
}
