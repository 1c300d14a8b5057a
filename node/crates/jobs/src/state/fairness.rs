//! Fairness between the keys of a queue, so that a key with a million jobs does not starve the others.
//!
//! We use stride scheduling. When a weighted job becomes available, it is assigned a *turn* one stride after the
//! previous job with the same key. A greater weight means a shorter stride, and the queue hands out the job with the
//! lowest turn. A key without waiting jobs continues from the latest turn that has started, so it cannot save up turns
//! while idle.
//!
//! Each priority has its own turns. Jobs without a weight run before weighted jobs.

use std::{collections::BTreeMap, sync::Arc};

use raftdeck_state_machine::{Table, tree_bytes};
use raftdeck_types::{JobState, Name};

use super::Jobs;
use crate::job::{Job, options::JobOption};

/// The stride for weight 1. It is evenly divisible by all small weights.
const STRIDE: u64 = 720_720;

/// The latest turn that has started, by queue and priority. A queue's row is removed when it has no live jobs.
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
    /// Returns the job's turn, or 0 if it has no weight.
    pub(crate) fn turn(&self) -> u64 {
        self.options.weight().map_or(0, |(_, turn)| turn)
    }
}

impl Jobs {
    /// Assigns a turn to a job that has become available, or advances the queue's turn if the job has started.
    pub(crate) fn update_turn(&mut self, job: &mut Arc<Job>) {
        if job.state.is_final() && !self.turns.is_empty() && self.queue_counts(&job.queue).live() == 0 {
            self.turns.remove(&job.queue);
        }
        let Some((weight, turn)) = job.options.weight() else { return };
        let started = self.turns.get(&job.queue).and_then(|turns| turns.get(&job.priority)).copied().unwrap_or(0);
        if job.state == JobState::Available {
            // The new turn is one stride after the key's previous job, or after the latest started turn if that is
            // later.
            let before = self.lines.before(job).map(|id| self.live.expect(id));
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
