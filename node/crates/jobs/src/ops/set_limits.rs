//! Set the limits of a queue, see `state/queue_limits.rs`.

use raftdeck_state_machine::At;
use raftdeck_types::{Name, Subject, queue_name, validation::Invalid};
use serde::{Deserialize, Serialize};

use super::job_op::JobOp;
use crate::{
    job::event::JobEvent,
    state::{Jobs, queue_limits::QueueLimits},
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetLimits {
    /// May be a queue that never had a job.
    pub queue: Name,
    /// Replaces all of the queue's limits. The default value removes them.
    pub limits: QueueLimits,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitsOutcome {
    /// False if the queue already had these limits.
    pub changed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum LimitsRefusal {
    #[error("number of queues with limits would be {}, the limit is {limit}", limit + 1)]
    TooMany { limit: u64 },
}

impl JobOp for SetLimits {
    type Reply = Result<LimitsOutcome, LimitsRefusal>;

    fn describe(&self) -> String {
        format!("set the limits of queue {}", self.queue)
    }

    fn validate(&self) -> Result<(), Invalid> {
        queue_name(Subject::QueueName, &self.queue)?;
        self.limits.validate()
    }

    fn weight_bytes(&self) -> usize {
        self.queue.len() + 32
    }

    fn apply(&self, jobs: &mut Jobs, at: At, events: &mut Vec<JobEvent>) -> Self::Reply {
        let known = jobs.queue_limits(&self.queue);
        let limit = jobs.bounds.limited_max;
        if known == self.limits {
            return Ok(LimitsOutcome { changed: false });
        }
        // Only a queue that has no limits yet needs a new row in the table.
        if known == QueueLimits::default() && jobs.limited.table.len() >= limit {
            let refusal = LimitsRefusal::TooMany { limit: limit as u64 };
            events.push(JobEvent::Refused { reason: refusal.to_string() });
            return Err(refusal);
        }
        jobs.set_limits(&self.queue, self.limits, jobs.rewinds.to_forward(at.now));
        Ok(LimitsOutcome { changed: true })
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_types::Millis;

    use crate::tests::*;

    fn limit(log: &mut TestLog, limits: QueueLimits) {
        let set = Op::SetLimits(SetLimits { queue: "default".into(), limits });
        assert_eq!(log.apply(set), Reply::LimitsSet(Ok(LimitsOutcome { changed: true })));
    }

    fn key(key: &str) -> Vec<JobOption> {
        vec![JobOption::Key(key.into())]
    }

    fn claimed(log: &mut TestLog) -> Vec<u64> {
        log.claim_from(&[], &["h", "g"], 9).into_iter().map(|job| job.id.0).collect()
    }

    #[test]
    fn a_limited_queue_runs_so_many_jobs_at_a_time_whatever_their_handlers() {
        let mut log = TestLog::new();
        limit(&mut log, QueueLimits { running: Some(2), ..QueueLimits::default() });
        for handler in ["h", "g", "h", "g"] {
            log.submit(NewJob { handler: handler.into(), ..job() });
        }
        log.submit(in_queue("other"));
        assert_eq!(log.jobs().claimable_count(), 3);
        assert_eq!(claimed(&mut log), [1, 2, 5]);
        assert_eq!((claimed(&mut log), log.jobs().claimable_count()), (vec![], 0));
        log.cancel(JobId(3)).unwrap();
        log.ack(Lease { job: JobId(1), token: log.job(JobId(1)).lease.as_ref().unwrap().token }, "").unwrap();
        assert_eq!(claimed(&mut log), [4]);
    }

    #[test]
    fn a_rate_holds_for_any_period() {
        let mut log = TestLog::new();
        limit(
            &mut log,
            QueueLimits { rate: Some(Rate { jobs: 3, period_ms: Millis(1000) }), ..QueueLimits::default() },
        );
        let mut starts: Vec<u64> = Vec::new();
        for _ in 0..400 {
            log.submit(job());
            log.wait(7).tick();
            for id in claimed(&mut log) {
                starts.push(log.machine.now().0);
                let token = log.job(JobId(id)).lease.as_ref().unwrap().token;
                log.ack(Lease { job: JobId(id), token }, "").unwrap();
            }
        }
        assert!(starts.windows(4).all(|four| four[3] - four[0] >= 1000), "{starts:?}");
        assert_eq!(starts.len(), 9, "in 2.8 s");
    }

    /// Uses up the rates of a queue and of a key, changes the limits, and returns how many jobs start then.
    fn starts_after_change(mut log: TestLog, before: QueueLimits, after: QueueLimits) -> usize {
        limit(&mut log, before);
        for _ in 0..6 {
            log.submit_with(job(), key("x")).unwrap();
        }
        assert_eq!(claimed(&mut log).len(), 2);
        limit(&mut log, after);
        claimed(&mut log).len()
    }

    #[test]
    fn no_change_of_the_limits_refills_a_rate() {
        let hourly = |jobs| Some(Rate { jobs, period_ms: Millis(3_600_000) });
        let parallel = QueueLimits { running_per_key: Some(9), ..QueueLimits::default() };
        let of_queue = |jobs| QueueLimits { rate: hourly(jobs), ..parallel };
        let of_key = |jobs| QueueLimits { rate_per_key: hourly(jobs), ..parallel };
        for (before, raised) in [(of_queue(2), of_queue(3)), (of_key(2), of_key(3))] {
            for unrelated in [
                QueueLimits { max_wait_ms: Some(Millis(1)), ..before },
                QueueLimits { running: Some(50), ..before },
                QueueLimits { running_per_key: Some(8), ..before },
            ] {
                assert_eq!(starts_after_change(TestLog::new(), before, unrelated), 0, "{unrelated:?}");
                assert_eq!(
                    starts_after_change(TestLog::of_format(LogFormat(7)), before, unrelated),
                    2,
                    "older logs replay unchanged"
                );
            }
            assert_eq!(starts_after_change(TestLog::new(), before, raised), 1);
            assert_eq!(starts_after_change(TestLog::of_format(LogFormat(8)), before, raised), 3);
        }
        assert_eq!(starts_after_change(TestLog::new(), of_queue(2), of_queue(1)), 0);
        assert_eq!(starts_after_change(TestLog::new(), of_key(2), of_key(1)), 0);
    }

    #[test]
    fn counted_starts_last_for_the_period_of_the_new_rate() {
        for (old_ms, new_ms) in [(3_600_000, 60_000), (60_000, 3_600_000)] {
            let per = |period_ms| QueueLimits { rate: Some(Rate { jobs: 2, period_ms }), ..QueueLimits::default() };
            let mut log = TestLog::new();
            limit(&mut log, per(Millis(old_ms)));
            log.try_submit(vec![job(); 4]).unwrap();
            for lease in [log.claim(), log.claim()] {
                log.ack(lease, "").unwrap();
            }
            limit(&mut log, per(Millis(new_ms)));
            log.wait(new_ms - 1).tick();
            assert_eq!(claimed(&mut log), []);
            log.wait(new_ms / 10).tick();
            assert_eq!(claimed(&mut log), [3, 4]);
        }
    }

    #[test]
    fn jobs_with_one_key_run_one_at_a_time_in_their_order() {
        let mut log = TestLog::new();
        for (priority, name) in [(5, "x"), (0, "x"), (5, "y")] {
            log.submit_with(NewJob { priority, ..job() }, key(name)).unwrap();
        }
        log.submit(job());
        assert_eq!(log.jobs().claimable_count(), 3);
        assert_eq!(claimed(&mut log), [1, 3, 4]);
        let lease = Lease { job: JobId(1), token: LeaseToken(5) };
        log.fail(lease).unwrap();
        assert_eq!(claimed(&mut log), [], "job 2 does not overtake the next attempt of job 1");
        log.wait(5000).tick();
        assert_eq!(claimed(&mut log), [1]);
        let token = log.job(JobId(1)).lease.as_ref().unwrap().token;
        log.ack(Lease { job: JobId(1), token }, "").unwrap();
        assert_eq!(claimed(&mut log), [2]);

        limit(&mut log, QueueLimits { running_per_key: Some(2), ..QueueLimits::default() });
        for _ in 0..2 {
            log.submit_with(job(), key("x")).unwrap();
        }
        assert_eq!(claimed(&mut log), [5]);
    }

    #[test]
    fn a_full_queue_refuses_submits_until_a_job_has_started() {
        let mut log = TestLog::new();
        limit(&mut log, QueueLimits { waiting: Some(2), ..QueueLimits::default() });
        assert_eq!(
            log.try_submit(vec![job(), job(), job()]).unwrap_err().to_string(),
            "3 jobs would wait in queue default, the limit is 2"
        );
        log.try_submit(vec![job(), job()]).unwrap();
        let session = log.open_session();
        let submit = || Op::Submit(Submit::of(vec![job()]));
        let refused = log.call(session, 1, submit()).reply;
        assert!(matches!(refused, Reply::Submitted(Err(SubmitRefusal::QueueFull { .. }))));
        assert!(matches!(log.jobs().limit_reached(&submit(), None, u64::MAX), Some(crate::Limit::WaitingJobs { .. })));
        log.claim();
        assert!(matches!(log.call(session, 1, submit()).reply, Reply::Submitted(Ok(_))), "the same call runs now");
    }
}
