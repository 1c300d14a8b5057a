//! Trim: enforces retention by deleting a group's oldest finished jobs.
//!
//! The *surplus* is the number of finished jobs, over all Raft groups, beyond the number to keep. Each group samples
//! the finish times of its oldest jobs, and we choose a common cutoff time from those samples.

use std::collections::BTreeSet;

use raftdeck_state_machine::{At, Footprint, tree_bytes};
use raftdeck_types::Name;
use serde::{Deserialize, Serialize};

use super::job_op::JobOp;
use crate::{
    job::{FinishedJobs, event::JobEvent},
    state::Jobs,
};

/// Maximum number of jobs to delete in one round.
pub const TRIM_MAX: u64 = 50_000;

/// Maximum number of finish times that a group samples.
const SAMPLES_MAX: u64 = 1_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trim {
    /// Used while some members run an older release. Jobs that finished before this log time are deleted, unless a
    /// replica's settings have a separate rule for their queue.
    pub before_ms: u64,
    pub expiries: Vec<Expiry>,
}

/// The finished jobs that one retention rule deletes. Every replica deletes the same jobs, regardless of its settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    pub queues: Queues,
    /// Deletes the jobs up to and including this `finish_seq`.
    pub through_seq: u64,
    /// Also deletes the jobs that finished before this log time.
    pub before_ms: u64,
}

impl Footprint for Expiry {
    fn heap_bytes(&self) -> u64 {
        self.queues.heap_bytes()
    }
}

impl Footprint for Queues {
    fn heap_bytes(&self) -> u64 {
        match self {
            Queues::CompletedIn(queues) => size_of::<Queues>() as u64 + queues.heap_bytes(),
            Queues::Only(name) => name.heap_bytes(),
            Queues::AllBut(names) => tree_bytes::<Name>(names.len()) + names.iter().map(Name::heap_bytes).sum::<u64>(),
        }
    }
}

/// The queues that a retention rule applies to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Queues {
    Only(Name),
    AllBut(BTreeSet<Name>),
    /// Only the completed jobs in these queues.
    CompletedIn(Box<Queues>),
}

impl Queues {
    pub fn contains(&self, queue: &str, is_completed: bool) -> bool {
        match self {
            Queues::Only(name) => name == queue,
            Queues::AllBut(names) => !names.contains(queue),
            Queues::CompletedIn(queues) => is_completed && queues.contains(queue, is_completed),
        }
    }
}

/// A group's report on the finished jobs that it retains.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionSample {
    pub jobs: u64,
    /// The finish times of the oldest job and of one in every [`Trim::stride`] after it, up to the surplus.
    pub oldest_ms: Vec<u64>,
}

impl Trim {
    pub fn before(before_ms: u64) -> Trim {
        Trim { before_ms, ..Trim::default() }
    }

    /// Returns the sampling interval for finish times, in jobs.
    pub fn stride(surplus: u64) -> u64 {
        surplus.div_ceil(SAMPLES_MAX).max(1)
    }

    /// Returns how many jobs the next round should delete.
    pub fn surplus(groups: &[RetentionSample], keep: u64) -> u64 {
        groups.iter().map(|group| group.jobs).sum::<u64>().saturating_sub(keep).min(TRIM_MAX)
    }

    /// Chooses a cutoff time that deletes no more than the surplus. Each group has sampled its oldest `sampled` jobs.
    pub fn choose(groups: &[RetentionSample], keep: u64, sampled: u64) -> Option<Trim> {
        let surplus = Trim::surplus(groups, keep).min(sampled);
        if surplus == 0 {
            return None;
        }
        let mut times = Vec::from_iter(groups.iter().flat_map(|group| &group.oldest_ms).copied());
        times.sort_unstable();
        // Each sample stands for one stride of jobs, so this is the first sampled job to keep. If the samples do not
        // reach that far, delete up to and including the last one.
        let first_kept = times.get((surplus / Trim::stride(sampled)) as usize).copied();
        Some(Trim::before(first_kept.or(times.last().map(|last| last + 1))?))
    }
}

impl JobOp for Trim {
    type Reply = ();

    fn describe(&self) -> String {
        "delete the oldest finished jobs".into()
    }

    fn apply(&self, jobs: &mut Jobs, at: At, _: &mut Vec<JobEvent>) {
        for expiry in &self.expiries {
            // Cap the bounds, so that jobs that finish from now on are kept however late storage applies the deletion.
            jobs.expiries.push(Expiry {
                queues: expiry.queues.clone(),
                through_seq: expiry.through_seq.min(jobs.finish_seq),
                before_ms: expiry.before_ms.min(at.now_ms),
            });
        }
        if self.before_ms == 0 {
            return;
        }
        // No real queue has an empty name. Storage treats it as "all queues without a rule of their own".
        let before_ms = self.before_ms.min(at.now_ms);
        jobs.deleted.push(FinishedJobs { queue: Some(Name::default()), state: None, before_ms });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_delete_the_oldest_jobs_of_all_groups_and_never_too_many() {
        for keep in [0, 10, 7_000, 20_000] {
            let mut groups = [
                Vec::from_iter(0..300),
                Vec::from_iter((300..9_000).step_by(2)),
                Vec::from_iter((301..9_000).step_by(2)),
            ];
            for _ in 0..3 {
                let report = |asked: u64| {
                    let oldest = |times: &[u64]| {
                        times.iter().copied().take(asked as usize + 1).step_by(Trim::stride(asked) as usize).collect()
                    };
                    Vec::from_iter(
                        groups
                            .iter()
                            .map(|times| RetentionSample { jobs: times.len() as u64, oldest_ms: oldest(times) }),
                    )
                };
                let asked = Trim::surplus(&report(0), keep);
                let Some(trim) = Trim::choose(&report(asked), keep, asked) else { break };
                groups.iter_mut().for_each(|times| times.retain(|time| *time >= trim.before_ms));
            }
            let mut left = groups.concat();
            left.sort_unstable();
            assert_eq!(left, Vec::from_iter(9_000_u64.saturating_sub(keep)..9_000), "keep {keep}");
        }
    }
}
