//! The standard Prometheus process metrics.

use prometheus_client::metrics::MetricType::{self, Counter, Gauge};
use raftdeck_shared::system;

/// Returns each metric's name, help text, type and value. Omits metrics that the OS does not provide.
pub(super) fn statistics() -> Vec<(&'static str, &'static str, MetricType, f64)> {
    let pid = std::process::id();
    let memory = system::resident_bytes(pid).map(|bytes| bytes as f64);
    let files = system::open_files().map(|files| files as f64);
    let files_max = system::open_files_limit().map(|files| files as f64);
    let all = [
        ("process_cpu_seconds", "CPU time", Counter, system::cpu_seconds(pid)),
        ("process_resident_memory_bytes", "Memory of the process", Gauge, memory),
        ("process_open_fds", "Open files and connections", Gauge, files),
        ("process_max_fds", "Maximum number of open files and connections", Gauge, files_max),
    ];
    all.into_iter().filter_map(|(name, help, kind, value)| Some((name, help, kind, value?))).collect()
}
