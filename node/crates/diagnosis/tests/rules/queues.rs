//! Tests the queue rules against the real state machine.

use raftdeck_diagnosis::{
    Kind, Tracker,
    queues::{REPORTED_MAX, Scan},
    waiting::{BusyWorkers, Executors, Inspection, Work},
};
use raftdeck_jobs::{
    Ack, Acks, Backoff, Cancel, Claim, ClaimedJob, Command, Delete, Failure, Failures, JobId, JobOption, Lease,
    Machine, NewJob, Op, PauseQueue, Purge, QueueLimits, Rate, Register, Release, Reply, Schedule, SetLimits,
    SetSchedule, Submit,
};
use raftdeck_shared::wire::Problem;
use raftdeck_types::{LogTime, Millis, Stamp, WallTime};

use super::{kinds, site};

const START_MS: u64 = 1_000_000;
const LEASE_MS: u64 = 3_600_000;

struct Group {
    machine: Machine,
    now_ms: u64,
    lease_ms: u64,
    executors: Executors,
    scan: Scan,
    elsewhere: BusyWorkers,
    known: Vec<Problem>,
}

fn job() -> NewJob {
    NewJob { queue: "mail".into(), handler: "send".into(), max_attempts: 1, ..NewJob::default() }
}

fn every_10s(job: NewJob) -> Schedule {
    site::schedule("*/10 * * * * *", job)
}

impl Group {
    fn with_jobs(count: usize) -> Group {
        let mut group = Group {
            machine: Machine::new(),
            now_ms: START_MS,
            lease_ms: LEASE_MS,
            executors: Executors::default(),
            scan: Scan::default(),
            elsewhere: BusyWorkers::new(),
            known: Vec::new(),
        };
        group.submit(vec![job(); count]);
        group
    }

    fn apply(&mut self, op: Op) -> Reply {
        // Setting an elapsed time selects the log format in which a job records its schedule.
        let command = Command { elapsed_ms: Some(Millis::MAX), ..Command::of(Stamp(self.now_ms), op, None) };
        self.machine.apply(self.machine.applied() + 1, &command).answers.remove(0).reply
    }

    fn submit(&mut self, jobs: Vec<NewJob>) {
        assert!(matches!(self.apply(Op::Submit(Submit::of(jobs))), Reply::Submitted(Ok(_))));
    }

    fn register(&mut self, stopping: bool) {
        self.apply(Op::Register(Register {
            worker: "w1".into(),
            handlers: vec!["send".into()],
            stopping,
            ..Register::default()
        }));
    }

    fn limit(&mut self, limits: QueueLimits) {
        self.apply(Op::SetLimits(SetLimits { queue: "mail".into(), limits }));
    }

    fn claim(&mut self) -> ClaimedJob {
        self.claim_from(&[])
    }

    fn claim_from(&mut self, queues: &[&str]) -> ClaimedJob {
        let claim = Claim {
            worker: "w1".into(),
            queues: queues.iter().map(|queue| (*queue).into()).collect(),
            handlers: vec!["send".into(), "fixed".into()],
            max_jobs: 1,
            lease_ms: Millis(self.lease_ms),
            round_robin: false,
            terms: Default::default(),
        };
        let Reply::Claimed(mut jobs) = self.apply(Op::Claim(claim)) else { panic!("not the reply to a claim") };
        jobs.remove(0)
    }

    fn complete(&mut self, count: usize) {
        for _ in 0..count {
            let ClaimedJob { id, token, .. } = self.claim();
            self.apply(Op::Ack(Acks { acks: vec![Ack::new(id, token, Default::default())] }));
        }
    }

    fn fail(&mut self, count: usize) {
        self.fail_with(count, false);
    }

    fn reject(&mut self, count: usize) {
        self.fail_with(count, true);
    }

    fn fail_with(&mut self, count: usize, non_retryable: bool) {
        for _ in 0..count {
            let ClaimedJob { id, token, .. } = self.claim();
            let failure = Failure { job: id, token, error: "secret".into(), retry_after_ms: None, non_retryable };
            self.apply(Op::Fail(Failures { failures: vec![failure] }));
        }
    }

    fn after(&mut self, seconds: u64) -> Vec<Problem> {
        self.now_ms += 1_000 * seconds;
        self.apply(Op::Tick);
        self.known = self.scan.step(
            Inspection {
                jobs: self.machine.service(),
                executors: &self.executors,
                elsewhere: &self.elsewhere,
                now: LogTime(self.now_ms),
            },
            &self.known,
        );
        self.known.clone()
    }

    fn reason(&self, id: u64) -> Option<String> {
        let jobs = self.machine.service();
        Inspection { jobs, executors: &self.executors, elsewhere: &self.elsewhere, now: LogTime(self.now_ms) }
            .wait_reason(&jobs.job(JobId(id)).unwrap())
    }
}

#[test]
fn a_missing_worker_is_dated_from_the_last_start() {
    let mut group = Group::with_jobs(3);
    assert_eq!(group.after(10), []);
    group.complete(1);
    assert_eq!(group.after(10), []);
    let problems = group.after(600);
    assert_eq!(kinds(&problems), [Kind::NoWorker]);
    assert_eq!(problems[0].since_ms, START_MS + 10_000);
    assert_eq!(group.reason(2).unwrap(), "no worker for send; w1 is not claiming from this queue");
    group.complete(2);
    assert_eq!(group.after(1), []);
}

#[test]
fn a_delayed_job_waits_only_from_its_time_on() {
    let mut group = Group::with_jobs(1);
    group.complete(1);
    group.submit(vec![NewJob { delay_ms: Millis(900_000), ..job() }]);
    assert_eq!(group.reason(2).unwrap(), "its start time has not come");
    assert_eq!(group.after(901), []);
}

#[test]
fn an_executor_that_is_busy_with_another_handler_is_not_missing() {
    let mut group = Group::with_jobs(1);
    group.executors =
        Executors { names: vec!["w1".into()], handlers: ["resize".into()].into(), ..Executors::default() };
    group.claim();
    group.submit(vec![NewJob { queue: "images".into(), handler: "resize".into(), ..job() }]);
    assert_eq!(group.after(60), []);
    assert_eq!(group.reason(1), None);
    assert_eq!(group.reason(2).unwrap(), "all workers are busy");
    assert_eq!(kinds(&group.after(600)), [Kind::Backlog]);
}

#[test]
fn a_pause_is_a_problem_while_jobs_wait() {
    let mut group = Group::with_jobs(1);
    group.apply(Op::PauseQueue(PauseQueue { queue: "mail".into(), paused: true }));
    assert_eq!(kinds(&group.after(15)), [Kind::Paused]);
    group.apply(Op::Cancel(Cancel { job: JobId(1) }));
    assert_eq!(group.after(1), []);
}

#[test]
fn a_silent_run_is_reported_sooner_if_jobs_wait_behind_it_however_long_earlier_runs_were() {
    for (jobs, seconds, detail) in [
        (3, 300, "1 run without progress for 5 min, 1 waiting; job 2 on w1"),
        (2, 1_200, "1 run without progress for 20 min, 0 waiting; job 2 on w1"),
    ] {
        let mut group = Group::with_jobs(1);
        let ClaimedJob { id, token, .. } = group.claim();
        group.after(3_000);
        group.apply(Op::Ack(Acks { acks: vec![Ack::new(id, token, Default::default())] }));
        assert_eq!(group.after(1), []);
        group.submit(vec![job(); jobs - 1]);
        group.claim();
        assert_eq!(group.after(seconds - 1), []);
        let problems = group.after(1);
        assert_eq!((kinds(&problems), &*problems[0].detail), (vec![Kind::JobStuck], detail));
    }
}

#[test]
fn a_run_is_not_stuck_within_the_timeout_of_its_handler() {
    let mut group = Group::with_jobs(1);
    group.executors.timeouts_ms.insert("send".into(), Millis(3_000_000));
    group.claim();
    assert_eq!(group.after(3_000), []);
    assert_eq!(kinds(&group.after(1)), [Kind::JobStuck]);
}

#[test]
fn a_released_job_waits_from_its_release_on_and_hides_no_older_one() {
    for (jobs, waited_ms) in [(1, 20_000), (2, 1_020_000)] {
        let mut group = Group::with_jobs(jobs);
        let ClaimedJob { id, token, .. } = group.claim();
        group.now_ms += 1_000_000;
        group.register(true);
        group.apply(Op::Release(Release {
            leases: vec![Lease { job: id, token }],
            delay_ms: Millis::ZERO,
            misfit: None,
        }));
        assert_eq!(group.after(20).is_empty(), jobs == 1);
        let statistics = group.machine.service().statistics("mail", LogTime(group.now_ms), 1);
        assert_eq!(statistics[0].waiting_since_ms, Some(LogTime(group.now_ms - waited_ms)));
    }
}

#[test]
fn a_rate_limit_says_whether_a_backlog_drains_within_a_day() {
    let rate = Some(Rate { jobs: 10, period_ms: Millis(3_600_000) });
    let of_queue = (QueueLimits { rate, ..QueueLimits::default() }, Vec::new(), Kind::Throttled);
    let key = vec![JobOption::Key("account".into())];
    let of_key = (QueueLimits { rate_per_key: rate, ..QueueLimits::default() }, key, Kind::HeldByKeys);
    for (limits, options, kind) in [of_queue, of_key] {
        for (jobs, expected) in [(200, vec![]), (300, vec![kind])] {
            let mut group = Group::with_jobs(1);
            group.complete(1);
            group.limit(limits);
            group.apply(Op::Submit(Submit::with_options(vec![(job(), options.clone()); jobs])));
            group.complete(10);
            let last = (0..100).map(|_| group.after(10)).last().unwrap();
            assert_eq!(kinds(&last), expected, "{jobs} jobs");
        }
    }
}

#[test]
fn the_rate_limit_of_a_queue_also_drains_the_jobs_behind_their_keys() {
    for (jobs, expected) in [(200, vec![]), (310, vec![Kind::Throttled])] {
        let mut group = Group::with_jobs(1);
        group.complete(1);
        group.limit(QueueLimits {
            rate: Some(Rate { jobs: 10, period_ms: Millis(3_600_000) }),
            ..QueueLimits::default()
        });
        let keyed = (0..jobs).map(|number| (job(), vec![JobOption::Key(format!("k{}", number % 3).into())]));
        group.apply(Op::Submit(Submit::with_options(keyed.collect())));
        group.complete(10);
        let last = (0..100).map(|_| group.after(10)).last().unwrap();
        assert_eq!(kinds(&last), expected, "{jobs} jobs");
    }
}

#[test]
fn a_new_leader_does_not_take_a_growing_backlog_for_one_that_drains() {
    let mut group = Group::with_jobs(10);
    group.limit(QueueLimits { rate: Some(Rate { jobs: 10, period_ms: Millis(3_600_000) }), ..QueueLimits::default() });
    group.complete(10);
    for step in 0..80 {
        if step == 40 {
            group.scan = Scan::default();
        }
        group.submit(vec![job()]);
        let problems = group.after(10);
        if step >= 39 {
            assert_eq!((Kind::of(&problems[0]), problems[0].critical), (Kind::Throttled, Some(true)), "step {step}");
            assert!(problems[0].detail.starts_with("throttled"), "{}", problems[0].detail);
        }
    }
}

#[test]
fn deleting_only_the_newest_lost_job_leaves_the_problem() {
    let mut group = Group::with_jobs(11);
    group.fail(10);
    group.reject(1);
    for (deleted, expected) in [(11..=11, 1), (10..=10, 1), (1..=9, 0)] {
        group.apply(Op::Delete(Delete { jobs: deleted.clone().map(JobId).collect() }));
        assert_eq!(group.after(1).len(), expected, "after deleting {deleted:?}");
    }
}

#[test]
fn a_long_run_in_another_queue_does_not_hide_a_lost_worker() {
    let mut group = Group::with_jobs(1);
    group.submit(vec![NewJob { queue: "video".into(), ..job() }]);
    group.register(false);
    group.complete(1);
    let handlers = vec!["send".into()];
    group.apply(Op::Register(Register { worker: "w2".into(), handlers: handlers.clone(), ..Register::default() }));
    let queues = vec!["video".into()];
    let claim = Claim {
        worker: "w2".into(),
        queues,
        handlers,
        max_jobs: 1,
        lease_ms: Millis(LEASE_MS),
        round_robin: false,
        terms: Default::default(),
    };
    group.apply(Op::Claim(claim));
    group.submit(vec![job(); 10]);
    assert_eq!(group.after(20)[0].detail, "no worker for send; w1 is not claiming from this queue (10 waiting)");
}

#[test]
fn a_limit_that_the_workers_do_not_reach_is_not_blamed() {
    let mut group = Group::with_jobs(500);
    group.limit(QueueLimits { running: Some(100), ..QueueLimits::default() });
    for _ in 0..20 {
        group.submit(vec![job(); 20]);
        group.complete(1);
        group.after(5);
    }
    assert_eq!(kinds(&group.known), [Kind::Backlog]);
}

#[test]
fn one_job_that_runs_out_of_attempts_is_a_problem_until_another_has_completed() {
    let mut group = Group::with_jobs(101);
    group.complete(100);
    group.fail(1);
    let problems = group.after(86_400);
    assert_eq!((&*problems[0].detail, problems[0].critical), ("job 101 of send was discarded", Some(false)));
    group.submit(vec![job()]);
    group.complete(1);
    assert_eq!(group.after(1), []);
}

#[test]
fn a_few_rejections_in_a_row_are_a_problem_unless_the_queue_tolerates_them() {
    for (percent, reported_from) in [(None, Some(5)), (Some(1), Some(3)), (Some(50), Some(17)), (Some(100), None)] {
        let mut group = Group::with_jobs(200);
        group.limit(QueueLimits {
            max_discarded_ppm: percent.map(|percent| percent * 10_000),
            ..QueueLimits::default()
        });
        group.reject(1);
        group.complete(8);
        if percent == Some(1) {
            group.complete(100);
        }
        let first = (1..50).find(|_| {
            group.reject(1);
            !group.after(0).is_empty()
        });
        assert_eq!(first, reported_from, "{percent:?} %");
    }
}

#[test]
fn a_run_that_ignores_a_cancel_is_stuck() {
    let mut group = Group::with_jobs(1);
    group.claim();
    assert_eq!(group.after(1_000), []);
    group.apply(Op::Cancel(Cancel { job: JobId(1) }));
    assert_eq!(kinds(&group.after(15)), [Kind::JobStuck]);
}

#[test]
fn one_lost_worker_is_no_problem_but_a_crash_loop_is() {
    let mut group = Group::with_jobs(1);
    group.complete(1);
    let job = || NewJob { max_attempts: 2, backoff: Backoff::Fixed { delay_ms: Millis(LEASE_MS) }, ..job() };
    group.limit(QueueLimits { max_wait_ms: Some(Millis(LEASE_MS)), ..QueueLimits::default() });
    group.submit(vec![job()]);
    group.lease_ms = 30_000;
    group.claim();
    assert_eq!(group.after(45), []);
    for count in 2..5 {
        group.submit(vec![job()]);
        group.claim();
        assert_eq!(group.after(45)[0].detail, format!("workers keep getting lost: {count} times, last w1"));
    }
    assert_eq!(group.after(135), []);
}

#[test]
fn a_handler_fails_until_it_succeeds_or_its_jobs_are_purged() {
    let mut group = Group::with_jobs(20);
    group.fail(4);
    assert_eq!(group.after(1)[0].detail, "send fails: 4 of the last 4 attempts");
    group.fail(16);
    let problems = group.after(600);
    assert_eq!(problems[0].detail, "send fails: 20 of the last 20 attempts");
    assert_eq!(problems[0].since_ms, START_MS);
    group.submit(vec![job(); 10]);
    group.complete(5);
    assert_eq!(group.after(1), []);
    group.fail(5);
    assert_eq!(kinds(&group.after(1)), [Kind::HandlerFailing]);
    group.apply(Op::Purge(Purge { queue: None, state: None, older_than_ms: Millis::ZERO }));
    assert_eq!(group.after(1), []);
}

#[test]
fn many_queues_are_scanned_in_parts_and_a_problem_stays_meanwhile() {
    let mut group = Group::with_jobs(1);
    group.now_ms += 20_000;
    group.submit((0..12_000).map(|number| NewJob { queue: format!("a{number}").into(), ..job() }).collect());
    let found: Vec<usize> = (0..5).map(|_| group.after(1).len()).collect();
    assert_eq!(found, [0, 0, 1, 1, 1]);
    assert_eq!(group.after(20).len(), REPORTED_MAX);
}

#[test]
fn a_queue_is_full_at_its_limit_of_waiting_jobs() {
    let mut group = Group::with_jobs(3);
    let limits = QueueLimits { waiting: Some(3), ..QueueLimits::default() };
    group.limit(limits);
    assert_eq!(kinds(&group.after(1)), [Kind::QueueFull]);
    group.claim();
    assert_eq!(group.after(1), []);
}

#[test]
fn a_worker_that_keeps_up_with_another_queue_does_not_serve_this_one() {
    for (priority, expected) in [(job().priority, vec![Kind::NoWorker]), (0, vec![])] {
        let mut group = Group::with_jobs(2);
        group.register(false);
        group.now_ms += 1;
        group.complete(1);
        group.now_ms += 20_000;
        group.submit(vec![NewJob { queue: "other".into(), priority, ..job() }]);
        group.claim_from(&["other"]);
        assert_eq!(kinds(&group.after(1)), expected);
    }
}

#[test]
fn a_dead_worker_counts_as_one_failure_however_many_jobs_it_had() {
    let mut group = Group::with_jobs(1);
    group.complete(1);
    group.lease_ms = 5_000;
    group.submit(vec![NewJob { max_attempts: 2, ..job() }; 10]);
    for _ in 0..10 {
        group.claim();
    }
    assert_eq!(group.after(5), []);
    assert_eq!(group.after(20), []);
}

#[test]
fn paused_queues_do_not_crowd_out_a_missing_worker() {
    let mut group = Group::with_jobs(1);
    for number in 0..2 * REPORTED_MAX {
        group.submit(vec![NewJob { queue: format!("a{number}").into(), ..job() }]);
        group.apply(Op::PauseQueue(PauseQueue { queue: format!("a{number}").into(), paused: true }));
    }
    assert!(kinds(&group.after(20)).contains(&Kind::NoWorker));
}

#[test]
fn a_backlog_behind_a_long_backoff_is_a_problem_without_growing() {
    let mut group = Group::with_jobs(1);
    group.complete(1);
    let with_key = (NewJob { max_attempts: 2, ..job() }, vec![JobOption::Key("account".into())]);
    group.apply(Op::Submit(Submit::with_options(vec![with_key; 30])));
    let ClaimedJob { id, token, .. } = group.claim();
    let failure =
        Failure { job: id, token, error: "503".into(), retry_after_ms: Some(Millis(LEASE_MS)), non_retryable: false };
    group.apply(Op::Fail(Failures { failures: vec![failure] }));
    assert_eq!(group.after(1), []);
    assert_eq!(kinds(&group.after(100)), [Kind::HeldByKeys]);
}

#[test]
fn a_worker_that_is_busy_in_another_group_is_not_missing() {
    let mut group = Group::with_jobs(2);
    group.register(false);
    group.now_ms += 1;
    group.complete(1);
    group.elsewhere.insert("w1".into(), Work::default());
    assert_eq!(group.after(60), []);
    group.elsewhere.clear();
    assert_eq!(kinds(&group.after(1)), [Kind::NoWorker]);
}

#[test]
fn a_problem_is_critical_once_the_maximum_wait_is_broken() {
    for (max_wait_ms, expected) in
        [(None, [false, false, true]), (Some(60_000), [false, true, true]), (Some(0), [false; 3])]
    {
        let mut group = Group::with_jobs(1);
        group.apply(Op::SetLimits(SetLimits {
            queue: "mail".into(),
            limits: QueueLimits { max_wait_ms: max_wait_ms.map(Millis), ..QueueLimits::default() },
        }));
        assert_eq!([20, 40, 240].map(|seconds| group.after(seconds)[0].critical.unwrap()), expected);
    }
}

#[test]
fn a_replica_that_has_counted_nothing_keeps_known_problems_until_they_end() {
    let mut group = Group::with_jobs(6);
    let ClaimedJob { id, token, .. } = group.claim();
    let known = |kind: Kind, job| Problem {
        queue: "mail".into(),
        handler: "send".into(),
        job,
        since_ms: START_MS,
        ..kind.problem(1, "")
    };
    group.known = vec![known(Kind::JobStuck, id.0), Problem { last_ms: START_MS, ..known(Kind::HandlerFailing, 99) }];
    assert_eq!(kinds(&group.after(100)), [Kind::JobStuck]);
    group.apply(Op::Ack(Acks { acks: vec![Ack::new(id, token, Default::default())] }));
    group.complete(1);
    assert_eq!(kinds(&group.after(1)), [Kind::HandlerFailing]);
    group.complete(4);
    assert_eq!(group.after(1), []);
}

#[test]
fn a_worker_that_has_registered_and_not_stopped_is_missed_sooner() {
    for (stopping, seconds) in [(None, 200), (Some(true), 200), (Some(false), 15)] {
        let mut group = Group::with_jobs(1);
        group.complete(1);
        if let Some(stopping) = stopping {
            group.register(stopping);
        }
        group.submit(vec![job()]);
        assert_eq!(group.after(seconds - 1), []);
        assert_eq!(kinds(&group.after(1)), [Kind::NoWorker]);
    }
}

#[test]
fn a_retry_as_a_new_job_is_a_failed_attempt_at_the_same_work() {
    let mut group = Group::with_jobs(5);
    for minute in 1..=5 {
        for _ in 0..5 {
            let ClaimedJob { id, token, .. } = group.claim();
            let retry = (NewJob { delay_ms: Millis(60_000), ..job() }, vec![JobOption::RetryOf(id)]);
            group.apply(Op::Submit(Submit::with_options(vec![retry])));
            group.apply(Op::Ack(Acks { acks: vec![Ack::new(id, token, Default::default())] }));
        }
        let problems = group.after(60);
        assert_eq!(kinds(&problems), [Kind::HandlerFailing]);
        assert_eq!((problems[0].since_ms, problems[0].critical), (START_MS, Some(minute == 5)));
    }
    assert_eq!(group.machine.service().statistics("mail", LogTime(group.now_ms), 1)[0].ever, [0, 25]);
    group.complete(5);
    assert_eq!(group.after(1), []);
}

#[test]
fn discards_are_judged_against_what_the_queue_tolerates() {
    let mut group = Group::with_jobs(1);
    group.complete(1);
    for (percent, expected) in
        [(None, vec![Kind::JobsDiscarded]), (Some(25), vec![]), (Some(10), vec![Kind::JobsDiscarded])]
    {
        let limits =
            QueueLimits { max_discarded_ppm: percent.map(|percent| percent * 10_000), ..QueueLimits::default() };
        group.limit(limits);
        group.submit(vec![job(); 300]);
        for _ in 0..60 {
            group.complete(4);
            group.fail(1);
        }
        assert_eq!(kinds(&group.after(1)), expected);
    }
}

#[test]
fn a_job_names_the_reason_why_the_nodes_cannot_run_its_handler() {
    let mut group = Group::with_jobs(1);
    let unavailable = [("send".into(), "program ./send.sh does not exist".into())].into();
    group.executors =
        Executors { names: vec!["w1".into()], handlers: ["send".into()].into(), unavailable, ..Executors::default() };
    let reason = group.reason(1).unwrap();
    assert_eq!(reason, "its handler cannot run: program ./send.sh does not exist");
    assert!(group.after(15)[0].detail.starts_with(&reason));
}

#[test]
fn a_full_queue_stays_full_between_a_claim_and_the_next_submit() {
    let mut group = Group::with_jobs(10);
    let limits = QueueLimits { waiting: Some(10), ..QueueLimits::default() };
    group.limit(limits);
    group.after(1);
    group.complete(1);
    assert_eq!(kinds(&group.after(1)), [Kind::QueueFull]);
}

#[test]
fn a_queue_that_tolerates_nothing_reports_one_discard() {
    let mut group = Group::with_jobs(1);
    let limits = QueueLimits { max_discarded_ppm: Some(0), ..QueueLimits::default() };
    group.limit(limits);
    group.fail(1);
    assert_eq!(group.after(1)[0].critical, Some(true));
}

#[test]
fn skipped_runs_are_late_work_but_a_run_within_its_timeout_is_not_called_stuck() {
    for (timeout_ms, seconds, kind) in [(None, 310, Kind::JobStuck), (Some(LEASE_MS), 310, Kind::Backlog)] {
        let mut group = Group::with_jobs(1);
        group.complete(1);
        let schedule = every_10s(NewJob { timeout_ms: timeout_ms.map(Millis), ..job() });
        group.apply(Op::SetSchedule(SetSchedule { name: "digest".into(), schedule: schedule.into(), replace: false }));
        group.after(10);
        group.claim();
        for _ in 1..seconds {
            assert_eq!(group.after(1), []);
        }
        let problems = group.after(1);
        assert_eq!((kinds(&problems), &*problems[0].schedule), (vec![kind], "digest"));
    }
}

#[test]
fn after_a_restart_only_a_purge_of_its_own_jobs_ends_a_loss() {
    let mut before = Group::with_jobs(10);
    before.fail(10);
    // A replica that has restarted knows the problem, but has not counted the failures.
    let mut group = Group::with_jobs(1);
    group.complete(1);
    group.known = before.after(1);
    for queue in ["other", "mail"] {
        assert_eq!(kinds(&group.after(1)), [Kind::HandlerFailing], "before the purge of {queue}");
        group.apply(Op::Purge(Purge { queue: Some(queue.into()), state: None, older_than_ms: Millis::ZERO }));
    }
    assert_eq!(group.after(1), []);
}

#[test]
fn each_failing_schedule_of_a_handler_is_a_problem() {
    let mut group = Group::with_jobs(1);
    group.complete(1);
    for name in ["bill", "report"] {
        group.apply(Op::SetSchedule(SetSchedule {
            name: name.into(),
            schedule: every_10s(job()).into(),
            replace: false,
        }));
    }
    group.after(10);
    group.fail(2);
    let mut tracker = Tracker::default();
    for now_ms in [0, 60_000] {
        tracker.update(group.after(1), Vec::new(), WallTime(now_ms));
    }
    assert_eq!(Vec::from_iter(tracker.problems().into_iter().map(|problem| problem.schedule)), ["bill", "report"]);
}

#[test]
fn a_good_run_ends_the_problem_of_a_schedule_also_if_it_has_another_handler() {
    for handler in ["send", "fixed"] {
        let mut group = Group::with_jobs(1);
        group.complete(1);
        let set =
            |job| Op::SetSchedule(SetSchedule { name: "bill".into(), schedule: every_10s(job).into(), replace: true });
        group.apply(set(job()));
        group.after(10);
        group.fail(1);
        assert_eq!(kinds(&group.after(1)), [Kind::ScheduleFailing]);
        group.apply(set(NewJob { handler: handler.into(), ..job() }));
        group.after(10);
        group.complete(1);
        assert_eq!(group.after(1), [], "{handler}");
    }
}

#[test]
fn a_slow_outage_ends_with_five_completions() {
    let mut group = Group::with_jobs(1);
    for minute in 0..11 {
        if minute < 6 {
            group.fail(1);
        } else {
            group.complete(1);
        }
        assert_eq!(group.after(60).is_empty(), minute >= 10, "minute {minute}");
        group.submit(vec![job()]);
    }
}

#[test]
fn a_job_that_runs_again_after_losing_its_worker_is_no_problem() {
    let mut group = Group::with_jobs(0);
    group.submit(vec![NewJob { max_attempts: 25, ..job() }]);
    group.lease_ms = 10_000;
    group.claim();
    for _ in 0..20 {
        group.after(30);
    }
    assert_eq!(kinds(&group.after(1)), [Kind::NoWorker]);
    group.lease_ms = LEASE_MS;
    group.claim();
    for _ in 0..4 {
        assert_eq!(group.after(10), []);
    }
}

#[test]
fn idle_workers_are_not_called_busy() {
    let mut group = Group::with_jobs(1);
    group.register(false);
    group.complete(1);
    group.submit(vec![NewJob { queue: "typo".into(), ..job() }]);
    assert_eq!(group.reason(2).unwrap(), "it is waiting for a worker");
}
