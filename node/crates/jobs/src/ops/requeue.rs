//! Requeue: puts a finished job back into its queue, keeping its id and history.
//!
//! A finished job's record may only be in the state database, which `apply` never reads. The leader therefore reads the
//! record and proposes it, along with the point in the log at which it was read. The state machine accepts the record
//! if the job cannot have changed since then:
//!
//! - The job is not live.
//! - The job has not finished again. We check this in [`Recents`](crate::index::recent), so we also refuse a read that
//!   is older than that table reaches back.
//! - No finished jobs have been deleted on request.
//!
//! Otherwise the record is outdated, and the leader reads it again.

use raftdeck_state_machine::At;
use raftdeck_types::JobState;
use serde::{Deserialize, Serialize};

use crate::{
    RetryOutcome, RetryRefusal,
    job::{Job, options::JobOption},
    state::Jobs,
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requeue {
    /// The record that the leader read.
    #[serde(with = "crate::job::as_bytes")]
    pub job: Box<Job>,
    pub read: ReadAt,
}

/// The point in the log at which a finished job was read. The record itself may be newer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadAt {
    /// The index of the last applied entry.
    pub index: u64,
    /// How many jobs had finished.
    pub finished: u64,
}

impl Jobs {
    /// Returns the current point in the log. Call this before reading the record.
    pub fn read_at(&self, applied: u64) -> ReadAt {
        ReadAt { index: applied, finished: self.finish_seq }
    }

    /// Makes a finished job available again, and drops any conditions that it waited for.
    pub(super) fn requeue(&mut self, record: &Job, read: ReadAt, at: At) -> Result<RetryOutcome, RetryRefusal> {
        if self.live.contains_key(&record.id) || !self.was_submitted(record.id) {
            return self.retry(record.id, at);
        }
        self.check_requeueable(record, read)?;
        self.make_live(record, record.options.iter().filter(|option| !option.is_condition()).cloned().collect(), at);
        Ok(RetryOutcome::Available)
    }

    /// Refuses a record that is outdated, or whose job has completed.
    pub(super) fn check_requeueable(&self, record: &Job, read: ReadAt) -> Result<(), RetryRefusal> {
        if !self.is_current(record, read) {
            return Err(RetryRefusal::Outdated { job: record.id });
        }
        if record.state == JobState::Completed {
            return Err(RetryRefusal::Finished { job: record.id, state: Some(record.state) });
        }
        Ok(())
    }

    /// Makes a finished job live again with the given options, and returns its new state.
    pub(super) fn make_live(&mut self, record: &Job, options: Vec<JobOption>, at: At) -> JobState {
        // Remove the finished record, and count the job as live again in its queue and batch.
        self.withdraw(record.id);
        self.counts.requeued(record);
        self.counts.wake(&record.queue);
        self.batches.join(record);
        let mut counters = self.withdrawals.counters();
        counters.requeued += 1;
        self.withdrawals.set_counters(counters);
        let mut job = record.clone();
        job.requeue(options, self.format, at);
        job.forget_ended_wait();
        // A blocked job keeps its run-at time, which no sweep has adjusted while the job was finished.
        if job.state == JobState::Blocked {
            job.follow_reversals(self.rewinds.reversals());
            self.rewinds().for_each(|rewind| job.rewind(&rewind));
        }
        self.put(job.into(), at).state
    }

    /// Returns whether every job that has finished since `read` is still in `recents`.
    pub(super) fn remembers_ends_since(&self, read: ReadAt) -> bool {
        self.finish_seq.saturating_sub(read.finished) <= self.bounds.recent_max as u64
    }

    /// Returns whether this is still the current record of a finished job.
    fn is_current(&self, record: &Job, read: ReadAt) -> bool {
        // `is_last`: the job has not finished again. `is_kept`: no jobs were deleted on request since the read.
        let is_last = self.recents.get(record.id).is_none_or(|last| Some(last.finish_seq) == record.end.finish_seq);
        let is_kept = self.withdrawals.counters().deleted_at <= read.index;
        record.state.is_final() && self.remembers_ends_since(read) && is_last && is_kept
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_types::Millis;

    use super::*;
    use crate::{ops::Op, tests::*};

    /// Reads a finished job as a leader does.
    fn read(log: &TestLog, id: JobId) -> Requeue {
        Requeue { job: Box::new(log.job(id).clone()), read: log.jobs().read_at(log.machine.applied()) }
    }

    fn requeue(log: &mut TestLog, requeue: &Requeue) -> Result<RetryOutcome, RetryRefusal> {
        let Reply::Retried(reply) = log.apply(Op::Retry(requeue.clone().into())) else {
            panic!("not the reply to a retry")
        };
        reply
    }

    /// Submits a job that is discarded at its first failure.
    fn discarded(log: &mut TestLog) -> Lease {
        let lease = log.running(NewJob { max_attempts: 1, ..job() });
        assert_eq!(log.fail(lease), settled(JobState::Discarded, false));
        lease
    }

    #[test]
    fn a_discarded_job_goes_back_to_its_queue_with_its_history_and_one_more_attempt() {
        let mut log = TestLog::new();
        let first = discarded(&mut log);
        let reading = read(&log, first.job);
        log.write_all();
        assert_eq!(requeue(log.wait(5), &reading), Ok(RetryOutcome::Available));
        assert_eq!(log.jobs().total_counts().get(JobState::Discarded), 0);
        assert_eq!(log.jobs().total_counts().get(JobState::Available), 1);
        assert_eq!(log.jobs().withdrawn().len(), 1, "the state database still has the old record");
        let again = log.claim();
        assert_eq!((again.job, log.job(again.job).attempt, log.job(again.job).max_attempts), (first.job, 2, 1));
        assert_eq!(log.fail(first), settled(JobState::Discarded, REPEATED), "the old lease holds nothing");
        log.ack(again, "").unwrap();
        let expected = ["submitted", "claimed", "failed", "discarded", "retried", "claimed", "completed"];
        assert_eq!(log.history_of(first.job), expected);
        log.write_all();
        assert!(log.jobs().withdrawn().is_empty());
    }

    #[test]
    fn an_outdated_record_is_refused() {
        let mut log = TestLog::with_bounds(|bounds| bounds.recent_max = 2);
        let job = discarded(&mut log).job;
        let reading = read(&log, job);
        assert_eq!(requeue(&mut log, &reading), Ok(RetryOutcome::Available));
        assert_eq!(requeue(&mut log, &reading), Ok(RetryOutcome::AlreadyAvailable), "a second retry changes nothing");
        let lease = log.claim();
        log.fail_with(lease, None, true).unwrap();
        let outdated = Err(RetryRefusal::Outdated { job });
        assert_eq!(requeue(&mut log, &reading), outdated, "it finished again since");

        let reading = read(&log, job);
        log.apply(Op::Purge(Purge { queue: None, state: None, older_than_ms: Millis::ZERO }));
        assert_eq!(requeue(&mut log, &reading), outdated, "it may have been deleted");

        let reading = read(&log, job);
        for _ in 0..3 {
            discarded(&mut log);
        }
        assert_eq!(requeue(&mut log, &reading), outdated, "more jobs finished than are remembered");
    }

    #[test]
    fn a_completed_job_stays_completed() {
        let mut log = TestLog::new();
        let lease = log.running(job());
        log.ack(lease, "").unwrap();
        let reading = read(&log, lease.job);
        assert_eq!(requeue(&mut log, &reading).unwrap_err().to_string(), "job 1 is completed");
    }

    #[test]
    fn a_repeated_call_is_recognized_whatever_the_leader_has_read() {
        let mut log = TestLog::new();
        let job = discarded(&mut log).job;
        let (session, reading) = (log.open_session(), read(&log, job));
        let first = log.call(session, 1, Op::Retry(reading.clone().into()));
        let later = Requeue { read: ReadAt { index: 99, ..reading.read }, ..reading };
        assert_eq!(log.call(session, 1, Op::Retry(later.into())), first);
        assert_eq!(log.call(session, 1, Op::Retry(Retry::of(job))), first);
    }
}
