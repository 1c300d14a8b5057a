//! Samples the CPU and memory use of the nodes and of this process.

use std::{collections::BTreeMap, time::Instant};

use raftdeck_shared::system;

/// The name under which this process is listed beside the nodes.
pub(crate) const BENCH_PROCESS: &str = "bench";

/// A sample of all processes.
#[derive(Debug)]
pub(crate) struct Usage {
    at: Instant,
    /// The user and system CPU time of each process since it started, in seconds.
    busy_s: BTreeMap<String, f64>,
    rss_bytes: BTreeMap<String, u64>,
}

impl Usage {
    /// Samples this process and the nodes.
    pub(crate) fn now(nodes: &BTreeMap<String, u32>) -> Usage {
        let own = (BENCH_PROCESS.to_owned(), std::process::id());
        let all = || nodes.iter().map(|(name, pid)| (name.clone(), *pid)).chain([own.clone()]);
        Usage {
            at: Instant::now(),
            busy_s: all().filter_map(|(name, pid)| Some((name, system::cpu_seconds(pid)?))).collect(),
            rss_bytes: all().filter_map(|(name, pid)| Some((name, system::resident_bytes(pid)?))).collect(),
        }
    }

    /// Returns the average number of cores that each process has used since an earlier sample.
    pub(crate) fn cores_since(&self, before: &Usage) -> BTreeMap<String, f64> {
        let seconds = (self.at - before.at).as_secs_f64();
        let each = self.busy_s.iter().filter_map(|(name, busy)| {
            let used = busy - before.busy_s.get(name)?;
            Some((name.clone(), (used / seconds * 100.0).round() / 100.0))
        });
        each.collect()
    }

    pub(crate) fn rss_bytes(self) -> BTreeMap<String, u64> {
        self.rss_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cores_are_counted_between_two_samples() {
        let at = Instant::now();
        let sample = |seconds: u64, busy: &[(&str, f64)]| Usage {
            at: at + std::time::Duration::from_secs(seconds),
            busy_s: busy.iter().map(|(name, busy)| ((*name).to_owned(), *busy)).collect(),
            rss_bytes: BTreeMap::new(),
        };
        let after = sample(4, &[("n1", 7.0), ("n2", 3.0)]);
        // n2 was started in between, so its cores are unknown.
        assert_eq!(after.cores_since(&sample(0, &[("n1", 1.0)])), BTreeMap::from([("n1".to_owned(), 1.5)]));
    }
}
