//! A state machine that applies operations one by one, and helpers for the operations that the test uses.

use std::collections::BTreeSet;

use raftdeck_jobs::{Ack, Acks, Claim, ClaimedJob, JobOption, Name, NewJob, Op, QueueLimits, Reply, SetLimits, Submit};
use raftdeck_replica::group::{self, Command, Machine};
use raftdeck_state_machine::LogFormat;
use raftdeck_types::{Millis, Stamp};

pub(crate) const HOUR_MS: u64 = 3_600_000;
const START_MS: u64 = 1_800_000_000_000;

#[derive(Default)]
pub(crate) struct Log {
    pub(crate) machine: Machine,
    pub(crate) passed_ms: u64,
    /// The tables that have received rows.
    pub(crate) written: BTreeSet<&'static str>,
}

pub(crate) fn name(number: usize) -> Name {
    Name::new(format!("customer-{number}"))
}

/// Returns a name that is too long to be stored inline, and that sorts randomly.
pub(crate) fn long_name(number: usize) -> Name {
    Name::new(format!("{:016x}", raftdeck_state_machine::digest(&number)).repeat(4))
}

pub(crate) fn job() -> NewJob {
    NewJob { handler: "h".into(), payload: vec![7; 50].into(), ..NewJob::default() }
}

pub(crate) fn claim(max_jobs: usize) -> Claim {
    let handlers = vec!["h".into()];
    Claim {
        worker: "w".into(),
        queues: Vec::new(),
        handlers,
        max_jobs: max_jobs as u32,
        lease_ms: Millis(HOUR_MS),
        round_robin: false,
        terms: Default::default(),
    }
}

impl Log {
    pub(crate) fn upgrade(&mut self) {
        self.apply(group::GroupOp::Upgrade(LogFormat::NEWEST));
    }

    pub(crate) fn apply(&mut self, op: impl Into<group::GroupOp>) -> group::Reply {
        self.call(group::Call::of(op))
    }

    pub(crate) fn call(&mut self, call: group::Call) -> group::Reply {
        let command = Command::of_call(Stamp(START_MS + self.passed_ms), call);
        let reply = self.machine.apply(self.machine.applied() + 1, &command).answers.remove(0).reply;
        if let group::Reply::Jobs(reply) = &reply {
            assert_eq!(reply.refusal(), None);
        }
        reply
    }

    /// Evicts as much as possible from memory. The second write stores the blocks of the jobs that the first evicted.
    pub(crate) fn write(&mut self) {
        for _ in 0..2 {
            let changes = self.machine.take_changes();
            self.written
                .extend(changes.tables.iter().filter(|table| !table.put.is_empty()).map(|table| table.schema.table));
            self.machine.persisted(&changes);
            self.machine.evict(&changes, 0);
        }
    }

    pub(crate) fn submit(&mut self, count: usize, make: impl Fn(usize) -> (NewJob, Vec<JobOption>)) {
        self.call(group::Call::of(Op::Submit(Submit::with_options((0..count).map(make).collect()))).by("shop"));
    }

    pub(crate) fn submit_plain(&mut self, count: usize, make: impl Fn(usize) -> NewJob) {
        self.submit(count, |number| (make(number), Vec::new()));
    }

    pub(crate) fn submit_with(&mut self, count: usize, option: impl Fn(usize) -> JobOption) {
        self.submit(count, |number| (job(), vec![option(number)]));
    }

    pub(crate) fn claim(&mut self, claim: Claim) -> Vec<ClaimedJob> {
        match self.apply(Op::Claim(claim)) {
            group::Reply::Jobs(Reply::Claimed(jobs)) if !jobs.is_empty() => jobs,
            other => panic!("expected jobs, got {other:?}"),
        }
    }

    pub(crate) fn finish(&mut self, count: usize) {
        let ack = |job: &ClaimedJob| Ack::new(job.id, job.token, vec![7; 200].into());
        let acks = self.claim(claim(count)).iter().map(ack).collect();
        self.apply(Op::Ack(Acks { acks }));
    }

    pub(crate) fn limit(&mut self, queue: &str, limits: QueueLimits) {
        self.apply(Op::SetLimits(SetLimits { queue: queue.into(), limits }));
    }
}
