//! Benchmarks command encoding and the state machine.

use std::{hint::black_box, time::Duration};

use raftdeck_jobs::{Ack, Acks, Claim, NewJob, Op, Reply, Submit};
use raftdeck_replica::group::{self, Command, Machine};
use raftdeck_state_machine::Call;
use raftdeck_types::{Millis, Stamp};

use crate::turns::{Work, timed};

const STAMP_MS: u64 = 1_700_000_000_000;

pub(crate) fn submit(jobs: usize) -> Op {
    let job = NewJob { handler: "bench".into(), payload: vec![7; 200].into(), ..NewJob::default() };
    Op::Submit(Submit::of(vec![job; jobs]))
}

pub(crate) fn claim(jobs: u32) -> Op {
    let (queues, handlers) = (vec!["default".into()], vec!["bench".into()]);
    Op::Claim(Claim {
        worker: "bench".into(),
        queues,
        handlers,
        max_jobs: jobs,
        lease_ms: Millis(10_000),
        round_robin: false,
        terms: Default::default(),
    })
}

/// Builds an ack for all jobs of a claim.
pub(crate) fn ack(claimed: &Reply) -> Op {
    let Reply::Claimed(jobs) = claimed else { panic!("not the reply to a claim: {claimed:?}") };
    let acks = jobs.iter().map(|job| Ack::new(job.id, job.token, Vec::new().into()));
    Op::Ack(Acks { acks: acks.collect() })
}

pub(crate) fn apply(machine: &mut Machine, op: Op) -> Reply {
    let applied = machine.apply(machine.applied() + 1, &Command::of(Stamp(STAMP_MS), op, None));
    match applied.answers.into_iter().next().expect("an answer for each call").reply {
        group::Reply::Jobs(reply) => reply,
        reply => panic!("{reply:?}"),
    }
}

/// Encodes and decodes a command with 64 submits.
pub(crate) struct Bytes(Command);

impl Bytes {
    pub(crate) fn new() -> Bytes {
        let call = Call::of(submit(1));
        Bytes(Command { stamp_ms: Stamp(STAMP_MS), elapsed_ms: None, calls: vec![call; 64] })
    }
}

impl Work for Bytes {
    fn run(&mut self) -> (u32, Duration) {
        let mut back = None;
        let took = timed(200, || {
            for _ in 0..200 {
                back = Some(Command::decode(&black_box(self.0.encode())));
            }
        });
        assert_eq!(back, Some(Ok(self.0.clone())));
        took
    }
}

/// Submits, claims and completes a job, while ten thousand others wait.
pub(crate) struct Apply(Machine);

impl Apply {
    pub(crate) fn new() -> Apply {
        let mut machine = Machine::new();
        for _ in 0..10 {
            apply(&mut machine, submit(1_000));
        }
        Apply(machine)
    }
}

impl Work for Apply {
    fn run(&mut self) -> (u32, Duration) {
        let mut machine = self.0.clone();
        let took = timed(500, || {
            for _ in 0..500 {
                apply(&mut machine, submit(1));
                let claimed = apply(&mut machine, claim(1));
                black_box(apply(&mut machine, ack(&claimed)));
            }
        });
        assert_eq!(
            machine.service().jobs.live_count(),
            self.0.service().jobs.live_count(),
            "all new jobs were completed"
        );
        took
    }
}
