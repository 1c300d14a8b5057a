//! The rules about jobs, on the real state machine.

use raftdeck_diagnosis::{
    Kind,
    scan::{REPORTED_MAX, Scan},
    waiting::{BusyWorkers, Executors, Inspection, Work},
};
use raftdeck_jobs::{
    Ack, Acks, Cancel, Claim, ClaimedJob, Command, Failure, Failures, JobId, JobOption, Machine, NewJob, Op,
    PauseQueue, Purge, QueueLimits, Reply, SetLimits, Submit,
};
use raftdeck_shared::wire::Problem;

use super::kinds;

const START_MS: u64 = 1_000_000;
const LEASE_MS: u64 = 3_600_000;

struct Group {
    machine: Machine,
    now_ms: u64,
    executors: Executors,
    scan: Scan,
    elsewhere: BusyWorkers,
    known: Vec<Problem>,
}

fn job() -> NewJob {
    NewJob { queue: "mail".into(), handler: "send".into(), max_attempts: 1, ..NewJob::default() }
}

impl Group {
    fn with_jobs(count: usize) -> Group {
        let mut group = Group {
            machine: Machine::new(),
            now_ms: START_MS,
            executors: Executors::default(),
            scan: Scan::default(),
            elsewhere: BusyWorkers::new(),
            known: Vec::new(),
        };
        group.submit(vec![job(); count]);
        group
    }

    fn apply(&mut self, op: Op) -> Reply {
        let command = Command::of(self.now_ms, op, None);
        self.machine.apply(self.machine.applied() + 1, &command).answers.remove(0).reply
    }

    fn submit(&mut self, jobs: Vec<NewJob>) {
        assert!(matches!(self.apply(Op::Submit(Submit::of(jobs))), Reply::Submitted(Ok(_))));
    }

    fn claim(&mut self) -> ClaimedJob {
        self.claim_from(&[])
    }

    fn claim_from(&mut self, queues: &[&str]) -> ClaimedJob {
        let claim = Claim {
            worker: "w1".into(),
            queues: queues.iter().map(|queue| (*queue).into()).collect(),
            handlers: vec!["send".into()],
            max_jobs: 1,
            lease_ms: LEASE_MS,
            round_robin: false,
        };
        let Reply::Claimed(mut jobs) = self.apply(Op::Claim(claim)) else { panic!("not the reply to a claim") };
        jobs.remove(0)
    }

    fn complete(&mut self, count: usize) {
        for _ in 0..count {
            let ClaimedJob { id, token, .. } = self.claim();
            self.apply(Op::Ack(Acks { acks: vec![Ack { job: id, token, result: Default::default() }] }));
        }
    }

    fn fail(&mut self, count: usize) {
        for _ in 0..count {
            let ClaimedJob { id, token, .. } = self.claim();
            let failure =
                Failure { job: id, token, error: "secret".into(), retry_after_ms: None, non_retryable: false };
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
                now_ms: self.now_ms,
            },
            &self.known,
        );
        self.known.clone()
    }

    fn reason(&self, id: u64) -> Option<String> {
        let jobs = self.machine.service();
        Inspection { jobs, executors: &self.executors, elsewhere: &self.elsewhere, now_ms: self.now_ms }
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
    assert_eq!(group.reason(2).unwrap(), "no worker for send; w1 is not claiming");
    group.complete(2);
    assert_eq!(group.after(1), []);
}

#[test]
fn a_delayed_job_waits_only_from_its_time_on() {
    let mut group = Group::with_jobs(1);
    group.complete(1);
    group.submit(vec![NewJob { delay_ms: 900_000, ..job() }]);
    assert_eq!(group.reason(2).unwrap(), "its start time has not come");
    assert_eq!(group.after(901), []);
}

#[test]
fn an_executor_that_is_busy_with_another_handler_is_not_missing() {
    let mut group = Group::with_jobs(1);
    group.executors = Executors { names: vec!["w1".into()], handlers: ["resize".into()].into() };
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
fn an_unusual_run_is_stuck_sooner_if_jobs_wait_behind_it() {
    for (jobs, seconds) in [(3, 100), (2, 300)] {
        let mut group = Group::with_jobs(jobs);
        group.complete(1);
        group.claim();
        assert_eq!(group.after(seconds - 1), []);
        assert_eq!(kinds(&group.after(1)), [Kind::JobStuck]);
    }
}

#[test]
fn a_long_first_run_is_stuck_only_if_it_ignores_a_cancel() {
    let mut group = Group::with_jobs(1);
    group.claim();
    assert_eq!(group.after(1_000), []);
    group.apply(Op::Cancel(Cancel { job: JobId(1) }));
    assert_eq!(kinds(&group.after(15)), [Kind::JobStuck]);
}

#[test]
fn a_worker_is_lost_when_its_lease_expires() {
    let mut group = Group::with_jobs(1);
    group.claim();
    assert_eq!(group.after(LEASE_MS / 1_000)[0].detail, "worker w1 was lost: its lease expired");
    assert_eq!(group.after(120), []);
}

#[test]
fn a_handler_fails_until_it_succeeds_or_its_jobs_are_purged() {
    let mut group = Group::with_jobs(20);
    group.fail(4);
    assert_eq!(group.after(1), []);
    group.fail(16);
    let problems = group.after(600);
    assert_eq!(problems[0].detail, "send fails: 20 of the last 20 attempts");
    assert_eq!(problems[0].since_ms, START_MS);
    group.submit(vec![job(); 10]);
    group.complete(5);
    assert_eq!(group.after(1), []);
    group.fail(5);
    assert_eq!(kinds(&group.after(1)), [Kind::HandlerFailing, Kind::JobsDiscarded]);
    group.apply(Op::Purge(Purge { queue: None, state: None, older_than_ms: 0 }));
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
    group.apply(Op::SetLimits(SetLimits { queue: "mail".into(), limits }));
    assert_eq!(kinds(&group.after(1)), [Kind::QueueFull]);
    group.claim();
    assert_eq!(group.after(1), []);
}

#[test]
fn a_worker_that_keeps_up_with_another_queue_does_not_serve_this_one() {
    for (priority, expected) in [(job().priority, vec![Kind::NoWorker]), (0, vec![])] {
        let mut group = Group::with_jobs(2);
        group.now_ms += 1;
        group.complete(1);
        group.now_ms += 20_000;
        group.submit(vec![NewJob { queue: "other".into(), priority, ..job() }]);
        group.claim_from(&["other"]);
        assert_eq!(kinds(&group.after(1)), expected);
    }
}

#[test]
fn a_handler_fails_if_it_kills_one_worker_after_the_other() {
    let mut group = Group::with_jobs(14);
    for _ in 0..10 {
        group.claim();
    }
    for _ in 0..4 {
        assert!(!kinds(&group.after(LEASE_MS / 1_000)).contains(&Kind::HandlerFailing));
        group.claim();
    }
    assert_eq!(kinds(&group.after(LEASE_MS / 1_000)), [Kind::WorkerLost, Kind::HandlerFailing]);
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
    let failure = Failure { job: id, token, error: "503".into(), retry_after_ms: Some(LEASE_MS), non_retryable: false };
    group.apply(Op::Fail(Failures { failures: vec![failure] }));
    assert_eq!(group.after(1), []);
    assert_eq!(kinds(&group.after(100)), [Kind::HeldByKeys]);
}

#[test]
fn a_worker_that_is_busy_in_another_group_is_not_missing() {
    let mut group = Group::with_jobs(2);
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
            limits: QueueLimits { max_wait_ms, ..QueueLimits::default() },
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
    group.known = vec![known(Kind::JobStuck, id.0), known(Kind::HandlerFailing, 99)];
    assert_eq!(kinds(&group.after(20)), [Kind::JobStuck, Kind::HandlerFailing]);
    group.apply(Op::Ack(Acks { acks: vec![Ack { job: id, token, result: Default::default() }] }));
    group.complete(1);
    assert_eq!(kinds(&group.after(1)), [Kind::HandlerFailing]);
    group.complete(4);
    assert_eq!(group.after(1), []);
}

#[test]
fn an_unregistered_worker_is_lost_unless_it_came_for_a_backlog() {
    for (waited, expected) in [(0, vec![Kind::NoWorker]), (10, vec![])] {
        let mut group = Group::with_jobs(1);
        group.after(waited);
        group.complete(1);
        group.submit(vec![job()]);
        assert_eq!(kinds(&group.after(20)), expected);
    }
}
