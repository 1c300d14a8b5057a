//! What a running node records about itself: observations, counters, latencies, problems and traces.

pub mod calls;
pub(crate) mod counters;
pub mod latency;
pub mod observer;
pub mod problems;
pub mod recent_log;
pub mod refusals;
#[cfg(feature = "otel")]
pub mod traces;
