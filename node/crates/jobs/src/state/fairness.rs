//! Fairness between the keys of a queue: a key with a million jobs does not keep the others waiting.
//!
//! This is stride scheduling. A job with a weight gets a turn when it becomes available, one stride after the job before it
//! with the same key. The stride is shorter the greater the weight is, and the queue hands out the job with the earliest turn.
//! A key without waiting jobs continues from the latest turn that has started, so it cannot save up turns.
//!
//! Each priority has turns of its own. Jobs without a weight come before those with one.

use std::{collections::BTreeMap, sync::Arc};

use raftdeck_state_machine::{Table, tree_bytes};
use raftdeck_types::{JobState, Name};

use super::Jobs;
use crate::job::{Job, options::JobOption};

/// The stride of weight 1. Small weights divide it without a remainder.
const STRIDE: u64 = 720_720;

/// The latest turn that has started in each queue, by priority, while the queue has live jobs.
#[derive(Clone, Debug)]
pub(crate) struct TurnTable;

impl Table for TurnTable {
    const NAME: &'static str = "turns";
    type Key = Name;
    type Value = BTreeMap<u8, u64>;

    fn heap_bytes(turns: &Self::Value) -> u64 {
        tree_bytes::<[u8; 9]>(turns.len())
    }
}

impl Job {
    /// Its turn; 0 without a weight.
    pub(crate) fn turn(&self) -> u64 {
        self.options.weight().map_or(0, |(_, turn)| turn)
    }
}

impl Jobs {
    /// Gives a changed job its turn if it is available, and advances its queue if it runs.
    pub(crate) fn update_turn(&mut self, job: &mut Arc<Job>) {
        if job.state.is_final() && !self.turns.is_empty() && self.queue_counts(&job.queue).live() == 0 {
            self.turns.remove(&job.queue);
        }
        let Some((weight, turn)) = job.options.weight() else { return };
        let started = self.turns.get(&job.queue).and_then(|turns| turns.get(&job.priority)).copied().unwrap_or(0);
        if job.state == JobState::Available {
            let before = self.lines.before(job).map(|id| self.live.of(id));
            let before = before.filter(|before| before.priority == job.priority).map_or(0, |before| before.turn());
            let turn = started.max(before) + STRIDE / u64::from(weight.max(1));
            Arc::make_mut(job).options.set(JobOption::Weight { weight, turn });
        } else if job.state == JobState::Running && turn > started {
            let mut turns = self.turns.get(&job.queue).cloned().unwrap_or_default();
            turns.insert(job.priority, turn);
            self.turns.insert(job.queue.clone(), turns);
        }
    }
}
