//! Notices that the node itself stood still, for example because it was stopped, swapped out or in a paused virtual machine.
//!
//! After a pause, peers look silent, the disk looks stuck and queues look idle, only because the node was not running.

/// Samples are a second apart. A longer gap than this is a pause; no rule misreads a shorter one.
const GAP_MS_MAX: u64 = 2_500;

#[derive(Debug, Default)]
pub struct Pauses {
    last_sample_ms: Option<u64>,
    has_dropped_last: bool,
}

/// The time between two samples in which the node stood still.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pause {
    pub length_ms: u64,
}

impl Pauses {
    /// Takes the time at which a sample is complete. If this returns a pause, the sample must be dropped.
    ///
    /// It never drops two samples in a row, so that a node which is always slow still reports its problems.
    pub fn before_sample(&mut self, now_ms: u64) -> Option<Pause> {
        let length_ms = now_ms.saturating_sub(self.last_sample_ms.replace(now_ms)?);
        self.has_dropped_last = length_ms > GAP_MS_MAX && !self.has_dropped_last;
        self.has_dropped_last.then_some(Pause { length_ms })
    }
}
