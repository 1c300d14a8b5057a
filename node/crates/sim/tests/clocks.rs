//! Tests jumps of the wall clocks. Delays follow a jump, but leases, attempts and sessions keep their full duration.

use std::collections::BTreeMap;

use raftdeck_jobs::{Claim, JobId, JobState, NewJob, Op, Register, SessionCall, SessionId, Submit};
use raftdeck_keys::LeaseId;
use raftdeck_raft::NodeId;
use raftdeck_replica::group::{self, Machine, Refused};
use raftdeck_sim::{Cluster, ClusterEvent, Control, Options};
use raftdeck_state_machine::LogFormat;
use raftdeck_types::Millis;

const DAYS_MS: i64 = 2 * 86_400_000;
const LASTS_MS: u64 = 10_000;

const LEASED: JobId = JobId(1);
const TIMED: JobId = JobId(2);
const DELAYED: JobId = JobId(3);

/// A cluster with a lease, an attempt and a lease on keys that last [`LASTS_MS`], a delayed job, a session and a worker.
struct Busy {
    cluster: Cluster,
    session: SessionId,
    began_us: u64,
}

impl Busy {
    fn new() -> Busy {
        let mut cluster = Cluster::new(Options::fault_free(3, 5)).unwrap();
        cluster.run_for(1_000_000).unwrap();
        let (leader, began_us) = (cluster.leader().unwrap(), cluster.now_us());
        let session = SessionId(cluster.committed().0 + 1);
        let jobs = vec![job(), NewJob { timeout_ms: Some(Millis(LASTS_MS)), ..job() }, delayed()];
        let handlers = vec!["echo".into()];
        let claim = Claim {
            worker: "w".into(),
            queues: Vec::new(),
            handlers,
            max_jobs: 1,
            lease_ms: Millis(LASTS_MS),
            round_robin: false,
            terms: Default::default(),
        };
        let register = Register { worker: "w".into(), handlers: claim.handlers.clone(), ..Register::default() };
        let (short, long) = (Op::Claim(claim.clone()), Op::Claim(Claim { lease_ms: Millis(60_000), ..claim }));
        for op in [Op::OPEN_SESSION, Op::Submit(Submit::of(jobs)), short, long, Op::Register(register)] {
            cluster.request(leader, op).unwrap();
            cluster.run_for(5_000).unwrap();
        }
        cluster.request_keys(leader, raftdeck_keys::Op::Grant { lease: LeaseId(7), ttl_s: 10 }).unwrap();
        cluster.run_for(500_000).unwrap();
        Busy { cluster, session, began_us }
    }

    fn step_clocks(&mut self, ahead_ms: i64) {
        self.cluster.correct_clocks();
        self.cluster.step_clocks(ahead_ms);
    }

    fn machine(&self) -> &Machine {
        self.cluster.replica(self.cluster.leader().unwrap()).unwrap().machine()
    }

    fn state(&self, job: JobId) -> JobState {
        self.machine().service().jobs.job(job).unwrap().state
    }

    /// Whether the job lease, the attempt and the key lease are each still active.
    fn lasts(&self) -> [bool; 3] {
        let runs = |job| self.state(job) == JobState::Running;
        [runs(LEASED), runs(TIMED), self.machine().service().keys.lease_time(LeaseId(7)).is_some()]
    }

    fn check(mut self) {
        self.cluster.run_for(self.began_us + LASTS_MS * 1000 - 100_000 - self.cluster.now_us()).unwrap();
        let call = SessionCall { session: self.session, seq: 1 };
        self.cluster.call(self.cluster.leader().unwrap(), Op::Submit(Submit::of(vec![delayed()])), Some(call)).unwrap();
        self.cluster.run_for(50_000).unwrap();
        assert_eq!(self.lasts(), [true; 3]);
        assert_eq!(self.state(DELAYED), JobState::Available, "a delay follows the clocks");
        let (machine, jobs) = (self.machine(), &self.machine().service().jobs);
        assert!(machine.is_new_call(SessionCall { seq: 2, ..call }), "the session has expired");
        assert_eq!((jobs.workers().count(), jobs.live_count()), (1, 3), "the worker and the idempotency key stay");
        let shown_ms = machine.skipped().unwrap().to_log(jobs.job(LEASED).unwrap().lease.as_ref().unwrap().deadline_ms);
        assert!((1..LASTS_MS).contains(&(shown_ms - machine.now()).0), "clients see a deadline in log time");
        self.cluster.run_for(4_000_000).unwrap();
        assert_eq!(self.lasts(), [false; 3]);
    }
}

fn job() -> NewJob {
    NewJob { handler: "echo".into(), ..NewJob::default() }
}

fn delayed() -> NewJob {
    NewJob { delay_ms: Millis(3_600_000), idempotency_key: Some("once".into()), ..job() }
}

#[test]
fn a_step_of_all_clocks_ends_only_delays() {
    let mut busy = Busy::new();
    busy.step_clocks(DAYS_MS);
    busy.check();
}

#[test]
fn steps_back_and_forth_end_only_delays() {
    let mut busy = Busy::new();
    for ahead_ms in [-DAYS_MS, 0, DAYS_MS, 1_000, 2 * DAYS_MS] {
        busy.step_clocks(ahead_ms);
        busy.cluster.run_for(1_000_000).unwrap();
    }
    busy.check();
}

#[test]
fn a_step_back_that_log_time_follows_keeps_the_length_of_leases() {
    let mut busy = Busy::new();
    for ahead_ms in [DAYS_MS, -DAYS_MS] {
        busy.step_clocks(ahead_ms);
        busy.cluster.run_for(2_000_000).unwrap();
    }
    assert_eq!(busy.machine().service().jobs.rewinds().count(), 1);
    busy.check();
}

#[test]
fn a_step_during_a_change_of_the_leader_ends_only_delays() {
    for crashes in [true, false] {
        let mut busy = Busy::new();
        let leader = busy.cluster.leader().unwrap();
        busy.step_clocks(DAYS_MS);
        if crashes {
            busy.cluster.crash(leader);
        } else {
            busy.cluster.control(leader, Control::Transfer(NodeId(leader.0 % 3 + 1))).unwrap();
        }
        busy.check();
    }
}

#[test]
fn a_step_while_all_nodes_are_down_ends_only_delays() {
    let mut busy = Busy::new();
    for ahead_ms in [DAYS_MS, 2 * DAYS_MS] {
        busy.cluster.ids().into_iter().for_each(|id| busy.cluster.crash(id));
        busy.step_clocks(ahead_ms);
        busy.cluster.ids().into_iter().for_each(|id| busy.cluster.start(id).unwrap());
        busy.cluster.run_for(1_200_000).unwrap();
    }
    busy.check();
}

/// Returns a cluster whose clocks are two days ahead, with a job for an hour later.
fn cluster_in_the_future() -> Cluster {
    let mut cluster = Cluster::new(Options::fault_free(3, 5)).unwrap();
    cluster.step_clocks(DAYS_MS);
    cluster.run_for(1_000_000).unwrap();
    cluster.request(cluster.leader().unwrap(), Op::Submit(Submit::of(vec![delayed()]))).unwrap();
    cluster.run_for(100_000).unwrap();
    cluster
}

fn leading(cluster: &Cluster) -> &Machine {
    cluster.replica(cluster.leader().unwrap()).unwrap().machine()
}

/// Checks that log time has gone back once, by two days, and that the job has kept its delay.
fn check_corrected(cluster: &Cluster, false_ms: u64) {
    let jobs = &leading(cluster).service().jobs;
    let [rewind] = Vec::from_iter(jobs.rewinds())[..] else { panic!("expected one step back") };
    assert!(rewind.by_ms.0.abs_diff(DAYS_MS.cast_unsigned()) < 10_000, "{rewind:?}");
    let job = jobs.job(JobId(1)).unwrap();
    assert_eq!((job.state, job.run_at_ms.0), (JobState::Scheduled, false_ms - rewind.by_ms.0 + delayed().delay_ms.0));
}

#[test]
fn log_time_goes_back_once_whenever_the_leader_crashes() {
    for crash_after_ms in (1_480..1_600).step_by(8).chain([0, 2_000]) {
        let mut cluster = cluster_in_the_future();
        let false_ms = leading(&cluster).now();
        cluster.correct_clocks();
        cluster.run_for(crash_after_ms * 1000).unwrap();
        cluster.crash(cluster.leader().unwrap());
        cluster.run_for(4_000_000).unwrap();
        check_corrected(&cluster, false_ms.0);
    }
}

#[test]
fn a_minority_of_the_clocks_does_not_set_log_time_back() {
    let mut cluster = cluster_in_the_future();
    let leader = cluster.leader().unwrap();
    cluster.crash(NodeId(leader.0 % 3 + 1));
    cluster.set_clock(leader, 100, 0);
    cluster.run_for(15_000_000).unwrap();
    assert_eq!(leading(&cluster).stamp_offset_ms(), Millis::ZERO);
}

#[test]
fn the_clock_of_a_dead_node_does_not_count() {
    let mut busy = Busy::new();
    let leader = busy.cluster.leader().unwrap();
    let [dead, other] = [0, 1].map(|after| NodeId((leader.0 + after) % 3 + 1));
    busy.cluster.set_clock(dead, 100, DAYS_MS);
    busy.cluster.run_for(500_000).unwrap();
    busy.cluster.crash(dead);
    busy.cluster.run_for(1_000_000).unwrap();
    busy.cluster.set_clock(other, 100, DAYS_MS);
    busy.cluster.run_for(1_000_000).unwrap();
    assert_eq!(busy.state(DELAYED), JobState::Scheduled);
}

#[test]
fn nothing_enters_the_log_that_a_member_cannot_read() {
    let mut cluster = Cluster::new(Options::fault_free(3, 5)).unwrap();
    cluster.run_for(1_000_000).unwrap();
    let leader = cluster.leader().unwrap();
    let older = NodeId(leader.0 % 3 + 1);
    let next_format = LogFormat(LogFormat::NEWEST.0 + 1);
    for node in (1..=3).map(NodeId) {
        cluster.set_format(node, if node == older { LogFormat::FLOOR.0 } else { next_format.0 });
    }
    let register = Register {
        worker: "w".into(),
        handlers: vec!["h".into()],
        labels: BTreeMap::new(),
        stopping: false,
        tasks: Vec::new(),
    };
    let cases = [
        (group::GroupOp::Upgrade(next_format), Some(Refused::OlderRelease(older))),
        (Op::Register(register).into(), None),
    ];
    for (op, refusal) in cases {
        let last_index = |cluster: &Cluster| cluster.replica(leader).unwrap().raft().log().last().0;
        let before = last_index(&cluster);
        cluster.request(leader, op).unwrap();
        cluster.run_for(100_000).unwrap();
        let answer = cluster.take_events().into_iter().find_map(|(_, event)| match event {
            ClusterEvent::Answered(_, answer) => answer,
            _ => None,
        });
        assert_eq!(answer.unwrap().err(), refusal);
        assert_eq!(last_index(&cluster) == before, refusal.is_some());
    }
    assert_eq!(cluster.replica(older).unwrap().machine().format(), LogFormat::FLOOR);
}
