//! The busiest queues of all groups.

use std::cmp::Reverse;

use raftdeck_shared::wire::QueueStatus;
use raftdeck_types::{JobState, ordered::Order as _};

use super::World;

impl World {
    /// The queues that the leaders report, the deepest first. The partitions of a queue are summed up.
    pub fn busiest_queues(&self) -> Vec<QueueStatus> {
        let mut parts: Vec<&QueueStatus> = self.live_statuses().flat_map(|status| &status.led_queues).collect();
        if parts.is_empty() {
            parts.extend(self.queues());
        }
        parts.order_by(|a, b| a.name.cmp(&b.name));
        let mut queues: Vec<QueueStatus> = parts.chunk_by(|a, b| a.name == b.name).map(sum).collect();
        queues.order_by_key(|queue| Reverse(queue.count(JobState::Available)));
        queues
    }
}

fn sum(parts: &[&QueueStatus]) -> QueueStatus {
    let count = |state| parts.iter().fold(0, |sum: u64, part| sum.saturating_add(part.count(state)));
    let handlers = parts.iter().flat_map(|part| part.handlers.clone()).collect();
    QueueStatus { handlers, ..QueueStatus::new(parts[0].name.clone(), parts.iter().all(|part| part.paused), count) }
}
