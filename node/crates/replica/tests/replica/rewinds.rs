//! What happens to jobs, schedules and limits when log time goes back.

use raftdeck_jobs::{
    Backoff, CatchUp, ChangeJob, Claim, ClaimedJob, ClockChange, Cron, Failure, Failures, Fire, IfExists, Job,
    JobChange, JobId, JobOption, JobState, NewJob, Op, Overlap, QueueLimits, Rate, Reply, Schedule, SetLimits,
    SetSchedule, Submit, Submitted, Unique, Until, Zone,
    limits::{FIRES_KEPT, STEP_MOVES_MAX},
};
use raftdeck_replica::group::{self, Command, GroupOp, Machine};
use raftdeck_state_machine::{LogFormat, Service as _};
use raftdeck_types::{LogTime, Millis, Stamp};

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;
const YEAR_MS: u64 = 365 * DAY_MS;
const MIDNIGHT_MS: u64 = 20_000 * DAY_MS;

/// A machine and the clock of its leader.
struct Log {
    machine: Machine,
    stamp_ms: u64,
    /// The time that has really passed since the last entry.
    elapsed_ms: u64,
}

impl Log {
    fn new() -> Log {
        let mut log = Log { machine: Machine::new(), stamp_ms: MIDNIGHT_MS, elapsed_ms: 0 };
        log.apply(GroupOp::Upgrade(LogFormat::NEWEST));
        log
    }

    fn apply(&mut self, op: impl Into<GroupOp>) -> group::Reply {
        let elapsed_ms = Some(std::mem::take(&mut self.elapsed_ms));
        let command = Command { elapsed_ms: elapsed_ms.map(Millis), ..Command::of(Stamp(self.stamp_ms), op, None) };
        let command = Command::decode(&command.encode()).unwrap();
        self.machine.apply(self.machine.applied() + 1, &command).answers.remove(0).reply
    }

    /// Ticks until nothing is due, with all jobs cold. Returns the number of ticks.
    fn settle(&mut self) -> u32 {
        for ticks in 1.. {
            let changes = self.machine.take_changes();
            self.machine.persisted(&changes);
            self.machine.evict(&changes, 0);
            self.apply(Op::Tick);
            if self.machine.service().next_due_ms().is_none_or(|due_ms| due_ms > self.machine.now()) {
                return ticks;
            }
        }
        unreachable!()
    }

    fn wait(&mut self, ms: u64) {
        self.elapsed_ms += ms;
        self.step_forwards(ms);
    }

    fn step_forwards(&mut self, ms: u64) {
        self.stamp_ms += ms;
        self.settle();
    }

    fn step_back(&mut self, ms: u64) -> u32 {
        self.apply(GroupOp::Rewind(self.machine.stamp_offset_ms() + Millis(ms)));
        self.settle()
    }

    fn submit_with(&mut self, job: NewJob, options: Vec<JobOption>) -> Submitted {
        match self.apply(Op::Submit(Submit::with_options(vec![(job, options)]))) {
            group::Reply::Jobs(Reply::Submitted(Ok(jobs))) => jobs[0],
            other => panic!("expected a job, got {other:?}"),
        }
    }

    fn submit(&mut self, job: NewJob) -> JobId {
        self.submit_with(job, Vec::new()).id
    }

    fn claim(&mut self) -> Option<ClaimedJob> {
        let handlers = vec!["h".into()];
        let claim = Claim {
            worker: "w".into(),
            queues: Vec::new(),
            handlers,
            max_jobs: 1,
            lease_ms: Millis(DAY_MS),
            round_robin: false,
            terms: Default::default(),
        };
        match self.apply(Op::Claim(claim)) {
            group::Reply::Jobs(Reply::Claimed(mut jobs)) => jobs.pop(),
            other => panic!("expected the reply to a claim, got {other:?}"),
        }
    }

    fn job(&self, id: JobId) -> Job {
        Job::clone(&self.machine.service().jobs.job(id).unwrap())
    }

    /// Returns how long a job still has to wait.
    fn left_ms(&self, id: JobId) -> u64 {
        (self.job(id).run_at_ms - self.machine.now()).0
    }

    fn schedule(&mut self, expression: &str) {
        let schedule = Schedule {
            expression: expression.into(),
            cron: Cron::parse(expression).unwrap(),
            zone: Zone::default(),
            clock_change: ClockChange::default(),
            job: job(),
            overlap: Overlap::Allow,
            catch_up: CatchUp::Last,
            catch_up_ms: Millis(HOUR_MS),
            jitter_ms: Millis::ZERO,
            start_ms: None,
            end_ms: None,
            extras: Default::default(),
        };
        self.apply(Op::SetSchedule(SetSchedule { name: "s".into(), schedule: Box::new(schedule), replace: false }));
    }

    /// Returns the time after midnight, in units of `unit_ms`, for which each job was scheduled.
    fn runs(&self, unit_ms: u64) -> Vec<u64> {
        let times = self.machine.service().jobs.live().map(|job| job.options.scheduled().unwrap().1);
        times.map(|time_ms| (time_ms.0 - MIDNIGHT_MS) / unit_ms).collect()
    }
}

fn job() -> NewJob {
    NewJob { handler: "h".into(), ..NewJob::default() }
}

fn delayed(delay_ms: u64) -> NewJob {
    NewJob { delay_ms: Millis(delay_ms), ..job() }
}

fn unique(until: Until, if_exists: IfExists) -> JobOption {
    JobOption::Unique(Unique { key: "k".into(), until, if_exists })
}

#[test]
fn only_durations_that_began_in_the_false_future_are_moved() {
    let mut log = Log::new();
    let earlier = log.submit(delayed(2 * YEAR_MS));
    let failing = log.submit(NewJob { backoff: Backoff::Fixed { delay_ms: Millis(HOUR_MS) }, ..job() });
    let ClaimedJob { token, .. } = log.claim().unwrap();
    log.step_forwards(YEAR_MS);
    // An error of this length is evicted from memory, together with the events that are no longer needed.
    let failure = Failure { job: failing, token, error: "e".repeat(200), retry_after_ms: None, non_retryable: false };
    log.apply(Op::Fail(Failures { failures: vec![failure] }));
    let delay = log.submit(delayed(HOUR_MS));
    let fixed = log.submit(NewJob { run_at_ms: Some(LogTime(MIDNIGHT_MS + 2 * YEAR_MS)), ..job() });
    let suspended = log.submit_with(delayed(HOUR_MS), vec![JobOption::Suspended]).id;
    let expiring = log.submit_with(job(), vec![JobOption::Expires { after_ms: Millis(HOUR_MS) }]).id;
    log.wait(MINUTE_MS);
    log.step_back(YEAR_MS);

    assert_eq!(log.machine.now(), LogTime(MIDNIGHT_MS + MINUTE_MS));
    assert_eq!([failing, delay, suspended].map(|id| log.left_ms(id)), [59 * MINUTE_MS; 3]);
    assert_eq!([earlier, fixed].map(|id| log.job(id).run_at_ms.0), [MIDNIGHT_MS + 2 * YEAR_MS; 2]);
    assert_eq!(log.job(expiring).expires_at_ms(), Some(LogTime(MIDNIGHT_MS + HOUR_MS)));
    log.wait(59 * MINUTE_MS);
    let states = [failing, delay, expiring].map(|id| log.job(id).state);
    assert_eq!(states, [JobState::Available, JobState::Available, JobState::Discarded]);
}

#[test]
fn a_job_that_is_due_stays_ahead_of_later_jobs() {
    let mut log = Log::new();
    log.step_forwards(YEAR_MS);
    let first = log.submit(job());
    log.step_back(YEAR_MS);
    log.wait(1);
    let second = log.submit(job());
    assert_eq!([log.claim().unwrap().id, log.claim().unwrap().id], [first, second]);
    let order = log.machine.service().jobs.submit_order();
    let times = [first, second].map(|id| order.time_ms(id, log.job(id).submitted_at_ms));
    assert_eq!(times, [MIDNIGHT_MS, MIDNIGHT_MS + 1].map(LogTime));
}

#[test]
fn a_debounced_job_counts_from_its_last_submit() {
    let mut log = Log::new();
    let options =
        || vec![unique(Until::Started, IfExists::Debounce), JobOption::Expires { after_ms: Millis(2 * DAY_MS) }];
    log.step_forwards(YEAR_MS);
    let id = log.submit_with(delayed(DAY_MS), options()).id;
    log.step_back(YEAR_MS);
    log.wait(HOUR_MS);
    log.submit_with(delayed(DAY_MS), options());
    assert_eq!((log.left_ms(id), log.job(id).expires_at_ms()), (DAY_MS, Some(log.machine.now() + Millis(2 * DAY_MS))));
    log.step_forwards(HOUR_MS);
    log.submit_with(delayed(DAY_MS), options());
    log.step_back(HOUR_MS);
    assert_eq!(log.left_ms(id), DAY_MS);
}

#[test]
fn a_wrong_step_into_the_past_ends_no_delay_and_repeats_no_run() {
    let mut log = Log::new();
    log.schedule("0 * * * *");
    log.wait(HOUR_MS);
    log.wait(MINUTE_MS);
    let delay = log.submit(delayed(DAY_MS));
    let expiring = log.submit_with(job(), vec![JobOption::Expires { after_ms: Millis(DAY_MS) }]).id;
    log.step_back(50 * YEAR_MS);
    log.wait(MINUTE_MS);
    log.step_forwards(50 * YEAR_MS);
    assert_eq!((log.job(delay).state, log.left_ms(delay)), (JobState::Scheduled, DAY_MS - MINUTE_MS));
    assert_eq!(log.job(expiring).state, JobState::Available);
    assert_eq!(log.machine.service().jobs.live_count(), 3, "the schedule has run once");
}

#[test]
fn clocks_that_go_back_and_return_end_no_period_and_no_wait() {
    let mut log = Log::new();
    let period_ms = 10 * MINUTE_MS;
    let limits = QueueLimits { rate: Some(Rate { jobs: 1, period_ms: Millis(period_ms) }), ..QueueLimits::default() };
    log.apply(Op::SetLimits(SetLimits { queue: "default".into(), limits }));
    let is_duplicate = |log: &mut Log| {
        log.submit_with(job(), vec![unique(Until::Time { period_ms: Millis(period_ms) }, IfExists::Return)]).duplicate
    };
    log.submit(job());
    assert_eq!((log.claim().is_some(), is_duplicate(&mut log)), (true, false));

    log.step_back(HOUR_MS);
    log.step_back(DAY_MS);
    let delay = log.submit(delayed(period_ms));
    let expiring = log.submit_with(job(), vec![JobOption::Expires { after_ms: Millis(period_ms) }]).id;
    log.step_forwards(DAY_MS + HOUR_MS);
    log.wait(period_ms - 1);
    assert_eq!((log.claim().is_some(), is_duplicate(&mut log)), (false, true));
    assert_eq!((log.left_ms(delay), log.job(expiring).state), (1, JobState::Available));

    log.wait(1);
    assert_eq!((log.claim().is_some(), is_duplicate(&mut log)), (true, false));
    assert_eq!(log.job(delay).state, JobState::Available);
}

#[test]
fn clocks_that_run_ahead_twice_prolong_no_wait() {
    let mut log = Log::new();
    log.step_forwards(HOUR_MS);
    log.step_back(HOUR_MS);
    // Only the first comes due by the wrong clocks.
    let delays_ms = [MINUTE_MS, DAY_MS];
    let jobs = delays_ms.map(|delay_ms| log.submit(delayed(delay_ms)));
    log.step_forwards(HOUR_MS);
    log.step_back(HOUR_MS);
    log.wait(1);
    assert_eq!((log.job(jobs[0]).state, log.left_ms(jobs[1]) + 1), (JobState::Available, DAY_MS));
}

#[test]
fn a_correction_that_overshoots_does_not_bring_the_false_future_back() {
    let mut log = Log::new();
    log.step_forwards(HOUR_MS);
    let id = log.submit(delayed(MINUTE_MS));
    log.step_back(HOUR_MS + DAY_MS);
    log.step_forwards(DAY_MS);
    assert_eq!((log.job(id).state, log.left_ms(id)), (JobState::Scheduled, MINUTE_MS));
}

#[test]
fn a_suspended_job_neither_runs_early_nor_waits_for_a_false_future() {
    let mut log = Log::new();
    let change = |log: &mut Log, job, change| drop(log.apply(Op::ChangeJob(ChangeJob { job, change })));
    let waiting = log.submit_with(delayed(YEAR_MS), vec![JobOption::Suspended]).id;
    let due = log.submit_with(job(), vec![JobOption::Suspended]).id;
    log.step_back(2 * YEAR_MS);
    log.step_forwards(2 * YEAR_MS + 2 * HOUR_MS);
    change(&mut log, waiting, JobChange::Unsuspend);
    change(&mut log, due, JobChange::Unsuspend);
    log.step_back(HOUR_MS);
    change(&mut log, due, JobChange::Suspend);
    log.step_back(HOUR_MS);
    change(&mut log, due, JobChange::Unsuspend);
    assert_eq!((log.left_ms(waiting), log.job(due).state), (YEAR_MS, JobState::Available));
}

#[test]
fn a_machine_that_wakes_up_runs_a_job_that_was_moved() {
    let mut log = Log::new();
    log.step_forwards(YEAR_MS);
    let id = log.submit(delayed(HOUR_MS));
    log.step_back(YEAR_MS);
    log.step_forwards(8 * HOUR_MS);
    assert_eq!(log.job(id).state, JobState::Available);
}

#[test]
fn a_backlog_is_adjusted_in_bounded_steps_to_each_of_two_corrections() {
    let mut log = Log::new();
    log.step_forwards(2 * YEAR_MS);
    log.apply(Op::Submit(Submit::of(vec![delayed(HOUR_MS); 5 * STEP_MOVES_MAX as usize / 2])));
    log.apply(GroupOp::Rewind(Millis(YEAR_MS)));
    log.apply(Op::Tick);
    assert_eq!(log.step_back(YEAR_MS), 2 + 3);
    assert!(log.machine.service().jobs.live().all(|job| job.run_at_ms == LogTime(MIDNIGHT_MS + HOUR_MS)));
}

#[test]
fn a_repeated_or_outdated_entry_sets_time_back_once() {
    let mut log = Log::new();
    for offset_ms in [HOUR_MS, HOUR_MS, MINUTE_MS] {
        log.apply(GroupOp::Rewind(Millis(offset_ms)));
        assert_eq!(log.machine.now(), LogTime(MIDNIGHT_MS - HOUR_MS));
    }
    assert_eq!(log.machine.service().jobs.rewinds().count(), 1);
}

#[test]
fn after_a_small_step_a_schedule_resumes_and_repeats_no_run() {
    let mut log = Log::new();
    log.schedule("* * * * *");
    log.step_forwards(3 * MINUTE_MS);
    log.wait(MINUTE_MS);
    log.step_back(3 * MINUTE_MS + 1);
    for _ in 0..5 {
        log.wait(MINUTE_MS / 2);
        log.wait(MINUTE_MS / 2);
    }
    assert_eq!(log.runs(MINUTE_MS), [3, 4, 1, 2, 5]);
}

#[test]
fn a_small_step_repeats_no_run_that_has_left_the_history() {
    let mut log = Log::new();
    log.schedule("* * * * * *");
    let seconds = u64::from(FIRES_KEPT) + 20;
    (0..seconds).for_each(|_| log.wait(1000));
    log.step_back(seconds * 1000);
    (0..=seconds).for_each(|_| log.wait(1000));
    assert_eq!(log.runs(1000), Vec::from_iter(1..=seconds + 1));
}

#[test]
fn after_a_large_step_a_schedule_runs_at_each_time_that_has_not_run() {
    let mut log = Log::new();
    log.schedule("0 0 * * *");
    log.step_forwards(2 * DAY_MS);
    log.wait(HOUR_MS);
    log.step_back(2 * DAY_MS);
    log.wait(23 * HOUR_MS);
    log.wait(DAY_MS);
    log.step_back(3_000);
    log.wait(3_000);
    log.wait(DAY_MS);
    assert_eq!(log.runs(DAY_MS), [2, 1, 3]);
}

#[test]
fn a_large_step_repeats_no_run_that_has_left_the_history() {
    let mut log = Log::new();
    log.schedule("* * * * *");
    let minutes = u64::from(FIRES_KEPT) + 300;
    (0..minutes).for_each(|_| log.wait(MINUTE_MS));
    log.step_back(minutes * MINUTE_MS);
    (0..=minutes).for_each(|_| log.wait(MINUTE_MS));
    assert_eq!(log.runs(MINUTE_MS), Vec::from_iter(1..=minutes + 1));
}

#[test]
fn many_gaps_in_a_false_future_cost_no_true_run() {
    let mut log = Log::new();
    log.schedule("* * * * *");
    log.wait(MINUTE_MS);
    log.step_forwards(YEAR_MS);
    (0..20).for_each(|_| log.step_forwards(HOUR_MS));
    log.step_back(YEAR_MS + 20 * HOUR_MS);
    (0..3).for_each(|_| log.wait(MINUTE_MS));
    assert!(log.runs(MINUTE_MS).ends_with(&[2, 3, 4]));
}

#[test]
fn a_night_with_the_machine_off_reopens_no_correction() {
    // The clock is ahead for a moment, after a night's stop, or from the beginning.
    for (jump_ms, step_ms) in [(5 * HOUR_MS, 5 * HOUR_MS), (13 * HOUR_MS, 5 * HOUR_MS), (0, HOUR_MS)] {
        let mut log = Log::new();
        log.step_forwards(jump_ms);
        let moved = log.submit(delayed(8 * HOUR_MS));
        log.step_back(step_ms);
        let later = log.submit(delayed(8 * HOUR_MS));
        log.step_forwards(8 * HOUR_MS + MINUTE_MS);
        assert_eq!([moved, later].map(|id| log.job(id).state), [JobState::Available; 2], "{jump_ms}");
    }
}

#[test]
fn a_wrong_step_is_reversed_although_a_longer_stop_came_days_before() {
    let mut log = Log::new();
    log.step_forwards(8 * HOUR_MS);
    log.wait(3 * DAY_MS);
    let id = log.submit(delayed(HOUR_MS));
    log.step_back(5 * HOUR_MS);
    log.step_forwards(5 * HOUR_MS);
    assert_eq!((log.job(id).state, log.left_ms(id)), (JobState::Scheduled, HOUR_MS));
}

#[test]
fn a_history_that_is_full_of_future_runs_takes_new_ones() {
    let mut log = Log::new();
    log.step_forwards(YEAR_MS);
    log.schedule("* * * * * *");
    (0..FIRES_KEPT).for_each(|_| log.wait(1000));
    log.step_back(YEAR_MS);
    log.wait(1000);
    let first = log.machine.service().jobs.schedule_history("s").next();
    assert_eq!(first, Some((log.machine.now(), Fire::Submitted(JobId(u64::from(FIRES_KEPT) + 1)))));
}

#[test]
fn rate_windows_and_unique_periods_keep_their_length() {
    for by_ms in [3_000, YEAR_MS] {
        let mut log = Log::new();
        let limits =
            QueueLimits { rate: Some(Rate { jobs: 1, period_ms: Millis(MINUTE_MS) }), ..QueueLimits::default() };
        log.apply(Op::SetLimits(SetLimits { queue: "default".into(), limits }));
        let is_duplicate = |log: &mut Log| {
            let option = unique(Until::Time { period_ms: Millis(MINUTE_MS) }, IfExists::Return);
            log.submit_with(job(), vec![option]).duplicate
        };
        log.submit(job());
        assert_eq!((log.claim().is_some(), is_duplicate(&mut log)), (true, false));
        log.step_back(by_ms);
        log.wait(MINUTE_MS - 1);
        assert_eq!((log.claim().is_some(), is_duplicate(&mut log)), (false, true));
        assert_eq!(log.machine.service().next_due_ms(), Some(log.machine.now() + Millis(1)));
        log.wait(1);
        assert_eq!((log.claim().is_some(), is_duplicate(&mut log)), (true, false));
    }
}

/// A new leader's clock may be a little behind its predecessor's. Every release must apply its first entry alike.
#[test]
fn more_elapsed_time_than_the_stamps_show_is_no_step_back() {
    let mut log = Log::new();
    log.step_forwards(3_000);
    let skipped = log.machine.skipped();
    log.elapsed_ms = 118;
    log.step_forwards(100);
    assert_eq!(log.machine.skipped(), skipped);
    assert_eq!(log.machine.service().jobs.rewinds().count(), 0);
}
