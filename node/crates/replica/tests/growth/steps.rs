//! The operations whose work is measured in each grown state.

use std::{hint::black_box, iter::empty};

use raftdeck_jobs::{Claim, NewJob, Op, PauseQueue, QueueLimits, Register, Submit, WaitingClaims};
use raftdeck_keys::{Action, Put};
use raftdeck_state_machine::{Service as _, SessionOwner, visits};
use raftdeck_types::LogTime;

use crate::log::{Log, claim, job};

/// Runs the steps in order, and returns the work of each.
pub(crate) fn measure(log: &mut Log) -> Vec<(&'static str, u64)> {
    let mut work = Vec::new();
    let mut step = |name, run: fn(&mut Log)| {
        let before = visits();
        let allocations = allocation_counter::measure(|| run(log)).count_total;
        work.push((name, allocations + visits() - before));
    };
    step("a tick", |log| drop(log.apply(Op::Tick)));
    step("a submit", |log| {
        log.submit_plain(8, |n| NewJob { queue: "probe".into(), idempotency_key: Some(n.to_string()), ..job() });
    });
    step("a registration", |log| {
        let labels = [("gpu".into(), 0)].into();
        log.apply(Op::Register(Register {
            worker: "w".into(),
            handlers: vec!["h".into()],
            labels,
            stopping: false,
            tasks: Vec::new(),
        }));
    });
    step("the decisions of a leader", decide);
    step("a claim and its ack", |log| log.finish(1));
    step("a claim in turn", |log| drop(log.claim(Claim { round_robin: true, ..claim(2) })));
    step("a claim for every handler", |log| {
        log.claim(Claim { queues: vec!["probe".into()], handlers: vec!["*".into()], ..claim(1) });
    });
    step("a limit", |log| log.limit("default", QueueLimits { running: Some(100_000), ..QueueLimits::default() }));
    step("a pause", |log| drop(log.apply(Op::PauseQueue(PauseQueue { queue: "probe".into(), paused: true }))));
    step("a new session", |log| drop(log.apply(Op::OpenSession(SessionOwner::named("shop")))));
    step("a put", |log| {
        drop(log.apply(raftdeck_keys::Op::Do(Action::Put(Put { key: "probe".into(), ..Put::default() }))));
    });
    work
}

fn decide(log: &mut Log) {
    let state = log.machine.service();
    let submit = Op::Submit(Submit::of(vec![job()]));
    let idle = Claim { handlers: vec!["idle".into()], ..claim(1) };
    let mut waiting = WaitingClaims::default();
    for (number, op) in (0..).zip([submit, Op::Claim(claim(1)), Op::Claim(idle)]) {
        black_box(state.jobs.limit_reached(&op, Some("shop"), u64::MAX));
        black_box(op.as_claim().map(|claim| claim.would_get_nothing(&state.jobs, empty())));
        black_box(state.memory_before(&op.clone().into(), u64::MAX));
        waiting.insert(number, &op, false);
    }
    assert_eq!(state.jobs.choose_waiting(&waiting, empty(), empty()).len(), 1);
    black_box((state.next_due_ms(), log.machine.overhead_bytes(), state.jobs.statistics("probe", LogTime::ZERO, 10)));
}
