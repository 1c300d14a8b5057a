//! What a node records about itself as it runs: observations, counters, latencies, problems and traces.

pub mod calls;
pub(crate) mod counters;
pub mod latency;
pub mod observer;
pub mod problems;
pub mod recent_log;
pub mod refusals;
#[cfg(feature = "otel")]
pub mod traces;
