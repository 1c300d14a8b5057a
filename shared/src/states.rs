//! Job states on the wire, derived from the table of states in `raftdeck_types`.

use raftdeck_types::JobState;

use crate::wire::{HandlerFigures, QueueStatus};

/// Returns the state with this number, or `None` if it is unknown to this release.
#[must_use]
pub fn from_number(number: i32) -> Option<JobState> {
    JobState::from_number(u8::try_from(number).ok()?)
}

impl QueueStatus {
    /// Creates a queue's status. `count` gives the number of jobs in each state.
    #[must_use]
    pub fn new(name: String, paused: bool, count: impl Fn(JobState) -> u64) -> QueueStatus {
        QueueStatus {
            name,
            paused,
            counts: JobState::ALL.into_iter().map(&count).collect(),
            scheduled: count(JobState::Scheduled),
            available: count(JobState::Available),
            running: count(JobState::Running),
            retryable: count(JobState::Retryable),
            completed: count(JobState::Completed),
            cancelled: count(JobState::Cancelled),
            discarded: count(JobState::Discarded),
            handlers: Vec::new(),
        }
    }

    /// Returns the number of jobs in a state. Recordings of release 0.1 have a field per state instead of the list.
    #[must_use]
    pub fn count(&self, state: JobState) -> u64 {
        let fields = [
            self.scheduled,
            self.available,
            self.running,
            self.retryable,
            self.completed,
            self.cancelled,
            self.discarded,
        ];
        let counts = if self.counts.is_empty() { &fields[..] } else { &self.counts };
        counts.get(state as usize).copied().unwrap_or_default()
    }

    /// Returns the number of jobs waiting for their first or next attempt.
    #[must_use]
    pub fn waiting(&self) -> u64 {
        self.sum(|state| !state.is_final() && state != JobState::Running)
    }

    /// Returns the number of jobs in a final state.
    #[must_use]
    pub fn ended(&self) -> u64 {
        self.sum(JobState::is_final)
    }

    fn sum(&self, includes: impl Fn(JobState) -> bool) -> u64 {
        JobState::ALL
            .into_iter()
            .filter(|state| includes(*state))
            .fold(0, |sum, state| sum.saturating_add(self.count(state)))
    }
}

impl HandlerFigures {
    /// Returns the number of jobs completed per second, rounded to one decimal place.
    #[must_use]
    pub fn completed_per_s(&self, now_ms: u64) -> f64 {
        let span_ms = now_ms.saturating_sub(self.since_ms).max(1);
        (self.completed as f64 * 10_000.0 / span_ms as f64).round() / 10.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire;

    #[test]
    fn job_states_have_the_numbers_of_the_protocol() {
        for state in JobState::ALL {
            let name = format!("JOB_STATE_{}", state.as_str().to_uppercase());
            let number = i32::from(state.number());
            assert_eq!(wire::JobState::from_str_name(&name).map(i32::from), Some(number), "{name}");
            assert_eq!(from_number(number), Some(state));
        }
        let unknown = 1 + JobState::ALL.len() as i32;
        assert!([-1, 0, unknown].into_iter().all(|number| from_number(number).is_none()));
        assert!(wire::JobState::try_from(unknown).is_err());
    }

    #[test]
    fn counts_of_older_nodes_are_read() {
        let queue = QueueStatus::new("mail".into(), false, |state| 10 + state as u64);
        let older = QueueStatus { counts: Vec::new(), ..queue.clone() };
        for state in JobState::ALL.into_iter().filter(|state| *state < JobState::Blocked) {
            assert_eq!((queue.count(state), older.count(state)), (10 + state as u64, 10 + state as u64));
        }
    }
}
