//! Tick: acts on the passing of time. Due jobs become available, leases and idempotency keys expire, and schedules
//! submit their jobs.
//!
//! Each kind of work is bounded, and the rest is left to the next tick. A *move* is one such change.

use raftdeck_state_machine::{At, Feature};
use raftdeck_types::JobId;

use super::job_op::JobOp;
use crate::{
    job::event::{JobEvent, JobSpan},
    state::{Jobs, dependencies::Affected},
};

pub(crate) struct Tick;

impl JobOp for Tick {
    /// The number of jobs that came due, schedules that fired, signals delivered and rate windows that expired.
    type Reply = u32;

    fn describe(&self) -> String {
        "time passes".into()
    }

    fn apply(&self, jobs: &mut Jobs, at: At, events: &mut Vec<JobEvent>) -> Self::Reply {
        // Drop expired idempotency keys, unique keys and worker registrations, and continue applying any changed queue
        // limits. Steady time is the log's time without the jumps of the leaders' clocks.
        let steady_ms = jobs.skipped.to_steady(at.now);
        jobs.keys.drop_expired(steady_ms, jobs.moves_max(), &jobs.bounds, &mut jobs.ledger);
        let forward_ms = jobs.rewinds.to_forward(at.now);
        if jobs.format.has(Feature::FairSteps) {
            jobs.uniques.drop_ended(forward_ms, jobs.moves_max(), &mut jobs.ledger);
            jobs.continue_limit_sweeps(forward_ms);
        }
        jobs.workers.drop_expired(steady_ms, &mut jobs.ledger, &mut jobs.statistics);
        jobs.continue_rewinds(at);
        // Move the due jobs, and then fire the due schedules.
        let moved = if jobs.format.has(Feature::FairSteps) { jobs.tick_round_robin(at) } else { jobs.tick(at) };
        if moved > 0 {
            events.push(JobEvent::TimePassed { moved });
        }
        let mut submitted = Vec::new();
        let moved = moved + jobs.fire_due_schedules(moved, at, &mut submitted);
        events.extend(JobSpan::of(submitted).map(|jobs| JobEvent::Submitted { jobs }));
        // Finally, unblock jobs whose conditions were met, and let rate-limited queues start more jobs.
        let moved = moved + jobs.deliver_signals(jobs.moves_left(moved), at, events);
        moved + jobs.expire_rate_windows(jobs.moves_left(moved), forward_ms)
    }
}

impl Jobs {
    /// Moves the jobs that are due, the longest overdue first. The next tick moves any that are left.
    fn tick(&mut self, at: At) -> u32 {
        let mut moved = 0;
        while moved < self.bounds.tick_moves_max
            && self.tick_has_budget()
            && let Some((_, id)) = self.due.first(self.skipped).filter(|(due_ms, _)| *due_ms <= at.now)
        {
            self.change_in_tick(id, Affected::All, at, |job| job.come_due(at));
            moved += 1;
        }
        moved
    }

    /// Like [`Jobs::tick`], but the queues take turns, so that a burst in one queue does not delay the others.
    fn tick_round_robin(&mut self, at: At) -> u32 {
        let mut moved = 0;
        loop {
            let budget = (self.moves_max() - moved) as usize;
            let round = Vec::from_iter(self.due.round(self.skipped, at.now).take(budget));
            if round.is_empty() {
                return moved;
            }
            for id in round {
                if !self.tick_has_budget() {
                    return moved;
                }
                self.change_in_tick(id, Affected::All, at, |job| job.come_due(at));
                moved += 1;
            }
        }
    }

    /// Fires due schedules, up to their budget. Before `FairSteps`, the `moved` earlier changes count against it.
    fn fire_due_schedules(&mut self, moved: u32, at: At, submitted: &mut Vec<JobId>) -> u32 {
        // A schedule that fired now would be planned back to the time of the step afterwards, and could fire again.
        if self.rewinds.has_unplanned_schedules() {
            return 0;
        }
        let budget = self.moves_left(moved);
        for fired in 0..budget {
            if !self.fire_due(at, submitted) {
                return fired;
            }
        }
        budget
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_types::{LogTime, Millis};

    use crate::tests::*;

    #[test]
    fn a_delayed_job_is_scheduled_until_a_tick_at_its_time() {
        let mut log = TestLog::new();
        let made = log.submit(NewJob { delay_ms: Millis(500), ..job() });
        assert_eq!(made.state, JobState::Scheduled);
        assert_eq!(log.jobs().next_due_ms(), Some(LogTime(1500)));
        assert!(!log.jobs().claimable(&claim_of(&[], &["h".into()])));
        assert_eq!(log.wait(499).tick(), 0);
        assert_eq!(log.wait(1).tick(), 1);
        assert_eq!(log.state(made.id), JobState::Available);
        assert!(log.jobs().claimable(&claim_of(&[], &["h".into()])));
        assert_eq!(log.jobs().next_due_ms(), None);
    }

    #[test]
    fn a_tick_moves_a_limited_number_of_jobs() {
        let mut log = TestLog::with_bounds(|bounds| bounds.tick_moves_max = 2);
        for _ in 0..3 {
            log.submit(NewJob { delay_ms: Millis(5), ..job() });
        }
        assert_eq!(log.wait(5).tick(), 2);
        assert_eq!(log.jobs().next_due_ms(), Some(LogTime(1005)));
        assert_eq!(log.tick(), 1);
        assert_eq!(log.tick(), 0);
    }

    #[test]
    fn ticks_wait_until_storage_has_written_the_cold_jobs_that_came_due() {
        // Format 4 has the same limit in bytes, but its queues do not take turns.
        for format in [LogFormat(4), LogFormat::NEWEST] {
            let mut log = TestLog::of_format(format);
            for _ in 0..20 {
                log.submit(NewJob { delay_ms: Millis(5), payload: vec![7; 1 << 20].into(), ..job() });
            }
            let changes = log.machine.take_changes();
            log.machine.persisted(&changes);
            log.machine.evict(&changes, 0);
            assert_eq!(log.wait(5).tick(), 16);
            let changes = log.machine.take_changes();
            assert_eq!(log.jobs().next_due_ms(), None);
            log.machine.persisted(&changes);
            assert!(log.jobs().next_due_ms().is_some());
            assert_eq!(log.tick(), 4);
        }
    }

    #[test]
    fn a_zero_backoff_ends_in_available_within_one_tick() {
        let mut log = TestLog::new();
        let lease = log.running(NewJob { backoff: Backoff::Fixed { delay_ms: Millis::ZERO }, ..job() });
        assert_eq!(log.wait(30_000).tick(), 2);
        assert_eq!(log.state(lease.job), JobState::Available);
    }

    #[test]
    fn only_a_tick_ends_a_lease() {
        let mut log = TestLog::new();
        let lease = log.running(job());
        assert_eq!(log.wait(90_000).ack(lease, ""), settled(JobState::Completed, false));
    }

    #[test]
    fn an_expired_lease_counts_as_an_attempt() {
        let mut log = TestLog::new();
        let lease = log.running(NewJob { max_attempts: 1, ..job() });
        log.wait(30_000).tick();
        assert_eq!(log.state(lease.job), JobState::Discarded);
        assert_eq!(log.job(lease.job).completed_token(), None);
        assert_eq!(log.job(lease.job).end.error.as_deref(), Some("lease expired: worker w1 fell silent"));
        assert_eq!(log.history_of(lease.job), ["submitted", "claimed", "lease_expired", "discarded"]);
    }

    #[test]
    fn an_attempt_that_takes_too_long_ends_although_its_worker_is_alive() {
        let mut log = TestLog::new();
        let lease = log.running(NewJob { timeout_ms: Some(Millis(40_000)), ..job() });
        log.wait(20_000).heartbeat(lease).unwrap();
        assert_eq!(log.jobs().next_due_ms(), Some(LogTime(41_000)));
        log.wait(20_000).tick();
        assert_eq!(log.state(lease.job), JobState::Retryable);
        assert_eq!(log.job(lease.job).end.error.as_deref(), Some("timed out: attempt 1 took over 40000 ms"));
        assert!(log.ack(lease, "").is_err());
        assert_eq!(log.history_of(lease.job), ["submitted", "claimed", "timed_out"]);
    }

    #[test]
    fn an_attempt_ends_by_timeout_or_expiry_whichever_comes_first() {
        for (timeout_ms, reason) in [(29_999, "timed_out"), (30_000, "timed_out"), (30_001, "lease_expired")] {
            let mut log = TestLog::new();
            let lease = log.running(NewJob { timeout_ms: Some(Millis(timeout_ms)), ..job() });
            log.wait(90_000).tick();
            assert_eq!(log.history_of(lease.job), ["submitted", "claimed", reason]);
        }
    }
}
