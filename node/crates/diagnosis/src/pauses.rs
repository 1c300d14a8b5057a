//! Detects that the node itself was not running, e.g. because it was stopped, swapped out or in a paused VM.
//!
//! Without this, the node would wake up to find silent peers, a stuck disk and idle queues, and report false problems.

use raftdeck_types::{LogTime, Millis};

/// Samples are a second apart, and a longer gap than this is a pause. Shorter gaps do not confuse any rule.
const GAP_MS_MAX: Millis = Millis(2_500);

#[derive(Debug, Default)]
pub struct Pauses {
    last_sample_ms: Option<LogTime>,
    dropped_last_sample: bool,
}

/// A gap between two samples during which the node was not running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pause {
    pub length_ms: Millis,
}

impl Pauses {
    /// Call this when a sample is complete. If it returns a pause, the caller must drop the sample.
    ///
    /// We never drop two samples in a row, so that a node that is always slow still reports its problems.
    pub fn before_sample(&mut self, now: LogTime) -> Option<Pause> {
        let length_ms = now - self.last_sample_ms.replace(now)?;
        let should_drop = length_ms > GAP_MS_MAX && !self.dropped_last_sample;
        self.dropped_last_sample = should_drop;
        should_drop.then_some(Pause { length_ms })
    }
}
