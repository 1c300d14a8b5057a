//! The busiest queues of all groups, and the recent past of their depths.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use raftdeck_shared::wire::QueueStatus;
use raftdeck_types::JobState;

use super::World;

const SAMPLE_INTERVAL_MS: u64 = 5_000;
const SAMPLES_MAX: usize = 120;
const QUEUES_MAX: usize = 40;

#[derive(Clone, Debug, Default)]
pub struct QueueTrends {
    /// The waiting jobs by queue. The history keeps many copies of a world, which share these.
    samples: VecDeque<Arc<BTreeMap<String, u64>>>,
    next_run_ms: u64,
}

impl World {
    /// The queues that the leaders report, the deepest first. The partitions of a queue are summed up.
    pub fn busiest_queues(&self) -> Vec<QueueStatus> {
        let mut parts: Vec<&QueueStatus> = self.live_statuses().flat_map(|status| &status.led_queues).collect();
        if parts.is_empty() {
            parts.extend(self.queues());
        }
        parts.sort_by(|a, b| a.name.cmp(&b.name));
        let mut queues: Vec<QueueStatus> = parts.chunk_by(|a, b| a.name == b.name).map(sum).collect();
        queues.sort_by_key(|queue| Reverse(queue.count(JobState::Available)));
        queues
    }

    /// The number of waiting jobs of a queue at even intervals, the oldest first.
    pub fn queue_trend(&self, name: &str) -> Vec<u64> {
        self.queue_trends.samples.iter().map(|sample| sample.get(name).copied().unwrap_or(0)).collect()
    }

    pub(super) fn sample_queue_trends(&mut self) {
        if self.now.run_ms < self.queue_trends.next_run_ms || self.live() == 0 {
            return;
        }
        let queues = self.busiest_queues().into_iter().take(QUEUES_MAX);
        let sample = queues.map(|queue| (queue.name.clone(), queue.count(JobState::Available))).collect();
        let trends = &mut self.queue_trends;
        trends.next_run_ms = self.now.run_ms.saturating_add(SAMPLE_INTERVAL_MS);
        trends.samples.push_back(Arc::new(sample));
        if trends.samples.len() > SAMPLES_MAX {
            trends.samples.pop_front();
        }
    }
}

fn sum(parts: &[&QueueStatus]) -> QueueStatus {
    let count = |state| parts.iter().fold(0, |sum: u64, part| sum.saturating_add(part.count(state)));
    let handlers = parts.iter().flat_map(|part| part.handlers.clone()).collect();
    QueueStatus { handlers, ..QueueStatus::new(parts[0].name.clone(), parts.iter().any(|part| part.paused), count) }
}
