//! Trim: enforces retention by deleting a group's oldest finished jobs.
//!
//! The *surplus* is the number of finished jobs, over all Raft groups, beyond the number to keep. Each group samples
//! the finish times of its oldest jobs, and we choose from those samples how far each group deletes.

use std::collections::BTreeSet;

use raftdeck_state_machine::{At, Footprint, tree_bytes};
use raftdeck_types::{LogTime, Name};
use serde::{Deserialize, Serialize};

use super::job_op::JobOp;
use crate::{
    job::{ending::Ending, event::JobEvent},
    state::Jobs,
};

/// Maximum number of jobs to delete in one round.
pub const TRIM_MAX: u64 = 50_000;

/// Maximum number of finish times that a group samples.
const SAMPLES_MAX: u64 = 1_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trim {
    /// Only set in logs before format 6, in which each replica deleted jobs by its own settings. It has no effect.
    pub before_ms: LogTime,
    pub expiries: Vec<Expiry>,
}

/// The finished jobs that one retention rule deletes. Every replica deletes the same jobs, regardless of its settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    pub queues: Queues,
    /// Deletes the jobs up to and including this `finish_seq`.
    pub through_seq: u64,
    /// Also deletes the jobs that finished before this log time. Only set in logs before format 9.
    pub before_ms: LogTime,
}

impl Footprint for Expiry {
    fn heap_bytes(&self) -> u64 {
        self.queues.heap_bytes()
    }
}

impl Footprint for Queues {
    fn heap_bytes(&self) -> u64 {
        match self {
            Queues::CompletedIn(queues) | Queues::NotFailedIn(queues) | Queues::FailedIn(queues) => {
                size_of::<Queues>() as u64 + queues.heap_bytes()
            }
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
    /// Only the completed jobs in these queues. Only in logs before format 9.
    CompletedIn(Box<Queues>),
    /// The jobs in these queues that completed, or were cancelled on purpose.
    NotFailedIn(Box<Queues>),
    /// Only the jobs in these queues that have [failed](Ending::Failed).
    FailedIn(Box<Queues>),
}

impl Queues {
    pub fn contains(&self, queue: &str, ending: Ending) -> bool {
        match self {
            Queues::Only(name) => name == queue,
            Queues::AllBut(names) => !names.contains(queue),
            Queues::CompletedIn(queues) => ending == Ending::Completed && queues.contains(queue, ending),
            Queues::NotFailedIn(queues) => ending != Ending::Failed && queues.contains(queue, ending),
            Queues::FailedIn(queues) => ending == Ending::Failed && queues.contains(queue, ending),
        }
    }

    /// Returns whether it matters why a job was cancelled.
    pub fn depends_on_failure(&self) -> bool {
        matches!(self, Queues::NotFailedIn(_) | Queues::FailedIn(_))
    }

    /// Narrows these queues to the jobs that the limits on count, age and size cover.
    #[must_use]
    pub fn without_failed(self) -> Queues {
        Queues::NotFailedIn(Box::new(self))
    }
}

/// A group's report on the finished jobs that count towards the limit of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionSample {
    pub jobs: u64,
    /// The oldest jobs up to the surplus, in the order in which they finished.
    pub oldest: Vec<Stride>,
}

/// Up to [`Trim::stride`] jobs that finished one after the other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stride {
    pub jobs: u64,
    /// The `finish_seq` of the last job.
    pub through_seq: u64,
    /// When the last job finished. It never decreases within a sample.
    pub finished_ms: LogTime,
}

impl Trim {
    pub fn before(before_ms: LogTime) -> Trim {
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

    /// Chooses the oldest jobs of all groups, but no more than the surplus. Each group has sampled its oldest `sampled`
    /// jobs. Returns the `finish_seq` through which each group deletes, or 0 if it deletes nothing.
    pub fn choose(groups: &[RetentionSample], keep: u64, sampled: u64) -> Vec<u64> {
        let mut strides = Vec::new();
        for (position, group) in groups.iter().enumerate() {
            strides.extend(group.oldest.iter().map(|stride| (position, stride)));
        }
        strides.sort_by_key(|(_, stride)| stride.finished_ms);
        // A stride that we leave may begin with older jobs than one that we take. Leave as many jobs to the next round,
        // so that we delete no job that should stay.
        let unsorted = (Trim::stride(sampled) - 1) * groups.len() as u64;
        let mut surplus = Trim::surplus(groups, keep).min(sampled).saturating_sub(unsorted);
        let mut through_seqs = vec![0; groups.len()];
        for (position, stride) in strides {
            if stride.jobs > surplus {
                break;
            }
            surplus -= stride.jobs;
            through_seqs[position] = stride.through_seq;
        }
        through_seqs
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
                before_ms: expiry.before_ms.min(at.now),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples the oldest of the jobs with these finish times, which are numbered from 1.
    fn sample(times: &[u64], asked: u64) -> RetentionSample {
        let mut oldest = Vec::new();
        let mut through_seq = 0;
        for chunk in times[..times.len().min(asked as usize)].chunks(Trim::stride(asked) as usize) {
            let jobs = chunk.len() as u64;
            through_seq += jobs;
            oldest.push(Stride { jobs, through_seq, finished_ms: LogTime(chunk[chunk.len() - 1]) });
        }
        RetentionSample { jobs: times.len() as u64, oldest }
    }

    #[test]
    fn rounds_delete_the_oldest_jobs_of_all_groups_and_never_too_many() {
        for keep in [0, 10, 7_000, 20_000] {
            let mut groups = [
                Vec::from_iter(0..300),
                Vec::from_iter((300..9_000).step_by(2)),
                Vec::from_iter((301..9_000).step_by(2)),
            ];
            for _ in 0..3 {
                let report = |asked: u64| Vec::from_iter(groups.iter().map(|times| sample(times, asked)));
                let asked = Trim::surplus(&report(0), keep);
                let through_seqs = Trim::choose(&report(asked), keep, asked);
                for (times, through_seq) in groups.iter_mut().zip(through_seqs) {
                    times.drain(..through_seq as usize);
                }
                assert!(groups.concat().len() as u64 >= keep.min(9_000), "keep {keep}");
            }
            let mut left = groups.concat();
            left.sort_unstable();
            assert_eq!(left, Vec::from_iter(9_000_u64.saturating_sub(keep)..9_000), "keep {keep}");
        }
    }
}
