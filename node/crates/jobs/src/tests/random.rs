//! Applies random logs to the reference model and to two machines, and checks that all three give the same replies. One
//! machine never persists anything. The other periodically persists its changes and evicts finished jobs. It also
//! sometimes crashes, and is then restored from its tables and replays the rest of the log.
//!
//! The logs run in the newest format, and in the oldest, with which stored logs still replay.
//!
//! A log has about 45 operations: `PROPTEST_CASES=30000 cargo test -p raftdeck-jobs agree` runs more than a million.

use std::collections::BTreeMap;

use proptest::{collection::vec, option, prelude::*, sample::select};
use raftdeck_types::{LogTime, Millis, Stamp};

use super::{
    model::{Model, ModelJob},
    tables::Tables,
    *,
};
use crate::{
    Batch, Changes, IdempotencyEntry, Meta, Name, QueueCounts, ScheduleState, SessionEntry, Worker,
    state::{dependencies::Signal, queue_limits::Starts, unique::Period},
};

/// Small limits, so that the tests often reach them.
const BOUNDS: Bounds = Bounds {
    key_ttl_ms: Millis(20_000),
    paused_max: 2,
    limited_max: 1,
    schedules_max: 2,
    fires_kept: 5,
    fires_max: 7,
    idle_queues_max: 1000,
    idle_queue_ttl_ms: Millis::MAX,
    recent_max: 4,
    claim_bytes_max: 8,
    tick_moves_max: 3,
};

const LIMITS: SessionLimits = SessionLimits { sessions_max: 3, ttl_ms: Millis(10_000), bytes_max: 24 };

/// Returns an empty machine that has no format yet.
fn machine() -> Machine {
    Machine::with_limits(Jobs::with_bounds(BOUNDS), LIMITS)
}

/// An entry of the log, and what happens to the second machine after it.
#[derive(Clone, Debug)]
struct Step {
    passes_ms: u64,
    /// The entry's timestamp is this much earlier, as if a new leader had a slow clock.
    behind_ms: u64,
    /// The clock also jumps ahead by this much. A log with steady time records that this time has not passed.
    jumps_ms: u64,
    action: Action,
    /// Sends the call in a session: the session (counted back from the latest), and a choice of sequence number.
    call: Option<(usize, u64)>,
    /// Further calls for the same entry, if they may be combined.
    beside: Vec<(Action, Option<(usize, u64)>)>,
    after: After,
}

#[derive(Clone, Debug)]
enum Action {
    Submit(Vec<NewJob>),
    SubmitWith(Vec<(NewJob, Vec<JobOption>)>),
    SendEvent(&'static str),
    SetLimits(&'static str, QueueLimits),
    Heartbeat {
        picks: Vec<Pick>,
        lease_ms: u64,
    },
    Ack(Vec<(Pick, bool)>),
    Fail(Vec<(Pick, Option<u64>, bool)>),
    Release(Vec<Pick>),
    Snooze(Pick, u64),
    /// Records a step with a name and a value.
    Report(Pick, &'static str, u8),
    /// An operation that does not depend on earlier replies.
    Op(Op),
    Cancel(u64),
    Retry(u64),
    /// Retries a finished job, using a fresh record or an earlier reading (counted back from the latest).
    Requeue(Option<usize>, u64),
    Pause(&'static str, bool),
    Purge(u64),
    SetSchedule(Box<SetSchedule>),
    ChangeSchedule(ChangeSchedule),
    RunSchedule(RunSchedule),
    Tick,
    Open,
    /// Repeats a call of a session, counted back from the latest, like a second attempt or a late message.
    Repeat(usize),
    Nothing,
}

/// Chooses a lease, counted back from the latest, and possibly changes its token to one that was never issued.
#[derive(Clone, Copy, Debug)]
struct Pick {
    back: usize,
    forged: bool,
}

#[derive(Clone, Copy, Debug)]
enum After {
    Nothing,
    Take,
    Persist,
    Crash,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let passes_ms = prop_oneof![8 => Just(0), 8 => 0..50_u64, 4 => 0..3000_u64, 1 => 0..90_000_u64];
    let after = prop_oneof![
        5 => Just(After::Nothing),
        2 => Just(After::Take),
        2 => Just(After::Persist),
        1 => Just(After::Crash),
    ];
    let behind_ms = prop_oneof![9 => Just(0), 1 => 0..2000_u64];
    let jumps_ms = prop_oneof![30 => Just(0), 1 => 1..30_000_u64];
    let call = || option::weighted(0.5, (0..4_usize, 0..4_u64));
    let beside = prop_oneof![2 => Just(Vec::new()), 1 => vec((action(), call()), 1..4)];
    let step = (passes_ms, behind_ms, jumps_ms, action(), call(), beside, after);
    let step = step.prop_map(|(passes_ms, behind_ms, jumps_ms, action, call, beside, after)| Step {
        passes_ms,
        behind_ms,
        jumps_ms,
        action,
        call,
        beside,
        after,
    });
    let opening = prop_oneof![3 => Just(Vec::new()), 1 => Just(pipeline())];
    (opening, vec(step, 1..60)).prop_map(|(opening, rest)| [opening, rest].concat())
}

/// Steps in which a parent completes while four children wait for it. Random steps alone rarely get that far.
fn pipeline() -> Vec<Step> {
    let new = NewJob { queue: "a".into(), handler: "f".into(), ..job() };
    let after = JobOption::After { job: JobId(1), if_failed: IfFailed::Cancel };
    let actions = [
        Action::Submit(vec![new.clone()]),
        Action::SubmitWith(vec![(new, vec![after]); 4]),
        Action::Op(Op::Claim(claim_of(&[], &["f".into()]))),
        Action::Ack(vec![(Pick { back: 0, forged: false }, false)]),
    ];
    let step = |action| Step {
        passes_ms: 0,
        behind_ms: 0,
        jumps_ms: 0,
        action,
        call: None,
        beside: Vec::new(),
        after: After::Nothing,
    };
    actions.map(step).into()
}

fn action() -> impl Strategy<Value = Action> {
    let words = |words: &'static [&'static str]| vec(select(words).prop_map(Name::from), 0..3);
    let lease_ms = || prop_oneof![Just(0_u64), 1..2000_u64];
    let picks = || (0..6_usize, prop::bool::weighted(0.1)).prop_map(|(back, forged)| Pick { back, forged });
    let worker = || select(vec!["w1", "w1", "w2"]).prop_map(Name::from);
    let handlers = prop_oneof![Just(vec!["f".into(), "g".into()]), words(&["f", "g", "none"])];
    let terms =
        any::<(bool, bool)>().prop_map(|(as_declared, reports_timeouts)| ClaimTerms { as_declared, reports_timeouts });
    let claim = (worker(), words(&["a", "b", "none"]), handlers, 0..4_u32, lease_ms(), any::<bool>(), terms).prop_map(
        |(worker, queues, handlers, max_jobs, lease_ms, round_robin, terms)| {
            Op::Claim(Claim { worker, queues, handlers, max_jobs, lease_ms: Millis(lease_ms), round_robin, terms })
        },
    );
    let queue = || select(vec!["a", "b"]).prop_map(Name::from);
    let task = queue().prop_map(|queue| crate::Task { handler: "f".into(), queue, ..Default::default() });
    let register =
        (worker(), 0..3_u32, prop::bool::weighted(0.1), vec(task, 0..2)).prop_map(|(worker, gpus, stopping, tasks)| {
            Op::Register(Register {
                worker,
                handlers: vec!["f".into()],
                labels: [("gpu".into(), gpus)].into(),
                stopping,
                tasks,
            })
        });
    let forget = queue().prop_map(|queue| Op::ForgetTask(ForgetTask { handler: "f".into(), queue }));
    let quiet = (worker(), any::<bool>()).prop_map(|(worker, quiet)| Op::Quiet(Quiet { worker, quiet }));
    let change = (0..12_u64, select(vec![JobChange::Suspend, JobChange::Unsuspend, JobChange::Terminate]))
        .prop_map(|(job, change)| Op::ChangeJob(ChangeJob { job: JobId(job), change }));
    let pause = (select(vec!["a", "b", "none"]), any::<bool>());
    let pause = pause.prop_map(|(queue, paused)| Action::Pause(queue, paused));
    let purge = (0..5_000_u64).prop_map(Action::Purge);
    let wait_ms = || option::of(prop_oneof![Just(0_u64), 1..3000_u64]);
    prop_oneof![
        5 => vec(new_job(), 0..4).prop_map(Action::Submit),
        10 => vec((new_job(), options()), 0..4).prop_map(Action::SubmitWith),
        1 => select(vec!["e", "d"]).prop_map(Action::SendEvent),
        2 => (select(vec!["a", "b"]), queue_limits()).prop_map(|(queue, limits)| Action::SetLimits(queue, limits)),
        20 => prop_oneof![12 => claim, 3 => register, 1 => quiet, 1 => forget, 4 => change].prop_map(Action::Op),
        2 => (picks(), 1..500_u64).prop_map(|(pick, delay_ms)| Action::Snooze(pick, delay_ms)),
        3 => (picks(), select(vec!["s", "t"]), 0..3_u8).prop_map(|(pick, name, value)| Action::Report(pick, name, value)),
        2 => (vec(picks(), 0..3), lease_ms()).prop_map(|(picks, lease_ms)| Action::Heartbeat { picks, lease_ms }),
        4 => vec((picks(), prop::bool::weighted(0.2)), 0..3).prop_map(Action::Ack),
        4 => vec((picks(), wait_ms(), prop::bool::weighted(0.2)), 0..3).prop_map(Action::Fail),
        3 => vec(picks(), 0..3).prop_map(Action::Release),
        2 => (0..12_u64).prop_map(Action::Cancel),
        3 => (0..12_u64).prop_map(Action::Retry),
        4 => (option::weighted(0.4, 0..8_usize), 0..12_u64).prop_map(|(back, job)| Action::Requeue(back, job)),
        3 => pause,
        2 => purge,
        2 => set_schedule().prop_map(|request| Action::SetSchedule(Box::new(request))),
        1 => select(vec!["s", "t"]).prop_map(|name| Action::RunSchedule(RunSchedule { name: name.into() })),
        2 => change_schedule().prop_map(Action::ChangeSchedule),
        5 => Just(Action::Tick),
        3 => Just(Action::Open),
        6 => (0..6_usize).prop_map(Action::Repeat),
        1 => Just(Action::Nothing),
    ]
}

fn set_schedule() -> impl Strategy<Value = SetSchedule> {
    let overlap = select(vec![Overlap::Skip, Overlap::Allow, Overlap::Cancel]);
    let catch_up = (select(vec![CatchUp::Last, CatchUp::None, CatchUp::All]), 0..60_000_u64);
    let bounds = (option::weighted(0.2, 0..90_000_u64), option::weighted(0.2, 0..200_000_u64));
    let (name, step) = (select(vec!["s", "t", "u"]), select(vec![5, 30]));
    (name, step, overlap, catch_up, bounds, any::<bool>()).prop_map(
        |(name, step, overlap, (catch_up, catch_up_ms), (start_ms, end_ms), replace)| {
            let expression = format!("*/{step} * * * * *");
            let cron = Cron::parse(&expression).unwrap();
            let job = NewJob { queue: "a".into(), handler: "f".into(), ..job() };
            let usual = every_5s(overlap);
            let schedule = Schedule {
                expression,
                cron,
                job,
                catch_up,
                catch_up_ms: Millis(catch_up_ms),
                start_ms: start_ms.map(LogTime),
                end_ms: end_ms.map(LogTime),
                ..usual
            };
            SetSchedule { name: name.into(), schedule: Box::new(schedule), replace }
        },
    )
}

fn change_schedule() -> impl Strategy<Value = ChangeSchedule> {
    let change = prop_oneof![
        2 => Just(ScheduleChange::Pause { note: "why".into() }),
        3 => Just(ScheduleChange::Resume),
        1 => Just(ScheduleChange::Remove),
        2 => (0..200_000_u64, 0..200_000_u64)
            .prop_map(|(from_ms, until_ms)| ScheduleChange::Backfill { from_ms: LogTime(from_ms), until_ms: LogTime(until_ms) }),
    ];
    (select(vec!["s", "t"]), change).prop_map(|(name, change)| ChangeSchedule { name: name.into(), change })
}

fn queue_limits() -> impl Strategy<Value = QueueLimits> {
    let number = || option::weighted(0.4, 1..4_u32);
    let rate = || {
        option::weighted(
            0.3,
            (1..4_u32, 1000..3000_u64).prop_map(|(jobs, period_ms)| Rate { jobs, period_ms: Millis(period_ms) }),
        )
    };
    (number(), rate(), number(), rate(), option::weighted(0.2, 3..9_u32)).prop_map(
        |(running, rate, running_per_key, rate_per_key, waiting)| QueueLimits {
            max_wait_ms: running.map(u64::from).map(Millis),
            max_discarded_ppm: running_per_key,
            running,
            rate,
            running_per_key,
            rate_per_key,
            waiting,
        },
    )
}

fn options() -> impl Strategy<Value = Vec<JobOption>> {
    let until = prop_oneof![
        Just(Until::Finished),
        Just(Until::Started),
        (1..3000_u64).prop_map(|period_ms| Until::Time { period_ms: Millis(period_ms) }),
    ];
    let if_exists = select(vec![IfExists::Return, IfExists::Reject, IfExists::Replace, IfExists::Debounce]);
    let unique = (select(vec!["u", "v"]), until, if_exists)
        .prop_map(|(key, until, if_exists)| JobOption::Unique(Unique { key: key.into(), until, if_exists }));
    let if_failed = || select(vec![IfFailed::Cancel, IfFailed::Run, IfFailed::Only]);
    let after_batch = if_failed().prop_map(|if_failed| JobOption::AfterBatch { batch: "b".into(), if_failed });
    let after = (1..9_u64, if_failed()).prop_map(|(job, if_failed)| JobOption::After { job: JobId(job), if_failed });
    let event = select(vec!["e", "d"]).prop_map(|event| JobOption::Event(event.into()));
    let key = (select(vec!["x", "y"]), option::of(1..4_u32)).prop_map(|(key, weight)| {
        [Some(JobOption::Key(key.into())), weight.map(|weight| JobOption::Weight { weight, turn: 0 })]
    });
    let waits = prop_oneof![2 => after, 1 => event, 1 => after_batch, 1 => Just(JobOption::Suspended)];
    let others = [
        option::weighted(0.3, unique.boxed()),
        option::weighted(0.4, waits.boxed()),
        option::weighted(0.3, Just(JobOption::Batch("b".into())).boxed()),
        option::weighted(0.2, (1..9_u64).prop_map(|job| JobOption::RetryOf(JobId(job))).boxed()),
        option::weighted(0.3, Just(JobOption::Needs("gpu".into())).boxed()),
        option::weighted(
            0.2,
            (1..3000_u64).prop_map(|after_ms| JobOption::Expires { after_ms: Millis(after_ms) }).boxed(),
        ),
    ];
    (others, option::of(key))
        .prop_map(|(others, key)| others.into_iter().chain(key.unwrap_or_default()).flatten().collect())
}

fn new_job() -> impl Strategy<Value = NewJob> {
    let backoff = prop_oneof![
        Just(Backoff::Polynomial),
        Just(Backoff::Fixed { delay_ms: Millis::ZERO }),
        (1..2000_u64).prop_map(|delay_ms| Backoff::Fixed { delay_ms: Millis(delay_ms) }),
    ];
    let place = (select(vec!["a", "b"]), select(vec!["f", "g"]), 0..3_u8, 0..7_usize);
    let time = (option::weighted(0.2, 0..5000_u64), prop_oneof![3 => Just(0), 1 => 0..500_u64]);
    let tries = (0..4_u32, option::weighted(0.3, 1..2500_u64), backoff);
    let key = option::weighted(0.4, select(vec!["k", "l", "m", "n"]));
    (place, time, tries, key).prop_map(|(place, (run_at_ms, delay_ms), (max_attempts, timeout_ms, backoff), key)| {
        let (queue, handler, priority, size) = place;
        let job = NewJob {
            queue: queue.into(),
            handler: handler.into(),
            priority,
            payload: vec![7; size].into(),
            run_at_ms: run_at_ms.map(LogTime),
            delay_ms: Millis(delay_ms),
            max_attempts,
            timeout_ms: timeout_ms.map(Millis),
            backoff,
            idempotency_key: key.map(String::from),
        };
        // Most submits with a key are the same request, so that there are many duplicates.
        if key.is_some() && size > 1 { NewJob { idempotency_key: job.idempotency_key, ..keyed("") } } else { job }
    })
}

/// The model, both machines, and the data for the checks.
struct Bench {
    model: Model,
    steady: Machine,
    restarted: Machine,
    tables: Tables,
    taken: Vec<Changes>,
    stamp_ms: u64,
    log: Vec<Option<(Command, Vec<Answer<Reply>>)>>,
    leases: Vec<Lease>,
    /// All sessions, each with its last call number.
    sessions: Vec<SessionCall>,
    finals: BTreeMap<JobId, Job>,
    /// Earlier readings of finished jobs.
    readings: Vec<Requeue>,
}

impl Bench {
    fn new(format: LogFormat) -> Self {
        let mut bench = Self {
            model: Model::new(format, BOUNDS, LIMITS),
            steady: in_format(machine(), format),
            restarted: in_format(machine(), format),
            tables: Tables::of_format(format),
            taken: Vec::new(),
            stamp_ms: 0,
            log: Vec::new(),
            leases: Vec::new(),
            sessions: Vec::new(),
            finals: BTreeMap::new(),
            readings: Vec::new(),
        };
        bench.take();
        bench.persist();
        bench
    }

    fn step(&mut self, step: Step) {
        self.stamp_ms += step.passes_ms + step.jumps_ms;
        let index = self.log.len() as u64 + 1;
        match self.command(step.action, step.call, self.stamp_ms.saturating_sub(step.behind_ms)) {
            Some(mut command) => {
                for (action, call) in step.beside {
                    let further = self.command(action, call, command.stamp_ms.0).map(|further| further.calls);
                    let joins = |call: &Call| command.can_append(&call.op);
                    command.calls.extend(further.filter(|calls| calls.iter().all(joins)).into_iter().flatten());
                }
                if step.jumps_ms > 0 && self.model.format.has(Feature::SteadyTime) {
                    command.elapsed_ms = Some(Millis(step.passes_ms));
                }
                self.apply(index, command);
            }
            None => {
                self.steady.apply_nothing(index);
                self.restarted.apply_nothing(index);
                self.log.push(None);
            }
        }
        match step.after {
            After::Nothing => {}
            After::Take => self.take(),
            After::Persist => self.persist(),
            After::Crash => self.crash(),
        }
        self.check();
    }

    fn command(&mut self, action: Action, call: Option<(usize, u64)>, stamp_ms: u64) -> Option<Command> {
        if let Action::Repeat(back) = action {
            let calls = self.log.iter().rev().flatten().flat_map(|(command, _)| command.calls.iter().rev());
            let Call { op, session, .. } = calls.filter(|call| call.session.is_some()).nth(back)?.clone();
            return Some(Command::of(Stamp(stamp_ms), op, session));
        }
        let op = self.op(action)?;
        let session = call.map(|(back, further)| {
            let place = self.sessions.len().checked_sub(back + 1);
            let mut never = SessionCall { session: SessionId(0), seq: 1 };
            let call = place.map_or(&mut never, |place| &mut self.sessions[place]);
            // Usually use the next number. Sometimes reuse the last one with a different request, or skip ahead.
            call.seq += [1, 1, 0, 3][further as usize];
            *call
        });
        Some(Command::of(Stamp(stamp_ms), op, session))
    }

    fn op(&self, action: Action) -> Option<Op> {
        Some(match action {
            Action::Submit(jobs) => Op::Submit(Submit::of(jobs)),
            Action::SubmitWith(jobs) => Op::Submit(Submit::with_options(jobs)),
            Action::SetLimits(queue, limits) => Op::SetLimits(SetLimits { queue: queue.into(), limits }),
            Action::SendEvent(event) => Op::SendEvent(SendEvent { event: event.into() }),
            // Logs before format 5 have no round-robin claims.
            Action::Op(Op::Claim(claim)) if self.model.format < LogFormat(5) => {
                Op::Claim(Claim { round_robin: false, ..claim })
            }
            Action::Op(op) => op,
            Action::Snooze(pick, delay_ms) => {
                Op::Release(Release { leases: vec![self.pick(pick)], delay_ms: Millis(delay_ms), misfit: None })
            }
            Action::Report(pick, name, value) => {
                let progress = Progress { steps: [(name.into(), vec![value].into())].into(), ..Progress::default() };
                Op::Report(Report { lease: self.pick(pick), progress: Box::new(progress) })
            }
            Action::Heartbeat { picks, lease_ms } => Op::Heartbeat(Heartbeat {
                leases: picks.into_iter().map(|pick| self.pick(pick)).collect(),
                lease_ms: Millis(lease_ms),
            }),
            Action::Ack(acks) => {
                let ack = |(pick, other)| {
                    let Lease { job, token } = self.pick(pick);
                    Ack::new(job, token, Bytes::from_static(if other { b"other" } else { b"out" }))
                };
                Op::Ack(Acks { acks: acks.into_iter().map(ack).collect() })
            }
            Action::Fail(failures) => {
                let failure = |(pick, retry_after_ms, non_retryable): (_, Option<u64>, _)| {
                    let Lease { job, token } = self.pick(pick);
                    Failure {
                        job,
                        token,
                        error: "boom".into(),
                        retry_after_ms: retry_after_ms.map(Millis),
                        non_retryable,
                    }
                };
                Op::Fail(Failures { failures: failures.into_iter().map(failure).collect() })
            }
            Action::Release(picks) => Op::Release(Release {
                leases: picks.into_iter().map(|pick| self.pick(pick)).collect(),
                delay_ms: Millis::ZERO,
                misfit: None,
            }),
            Action::Cancel(job) => Op::Cancel(Cancel { job: JobId(job) }),
            Action::Retry(job) => Op::Retry(Retry::of(JobId(job))),
            Action::Requeue(Some(back), _) => Op::Retry(self.readings.iter().rev().nth(back)?.clone().into()),
            Action::Requeue(None, job) => Op::Retry(self.read(self.finals.get(&JobId(job))?).into()),
            Action::Pause(queue, paused) => Op::PauseQueue(PauseQueue { queue: queue.into(), paused }),
            Action::Purge(older_than_ms) => {
                Op::Purge(Purge { queue: None, state: None, older_than_ms: Millis(older_than_ms) })
            }
            Action::SetSchedule(request) => Op::SetSchedule(*request),
            Action::RunSchedule(request) => Op::RunSchedule(request),
            Action::ChangeSchedule(request) => Op::ChangeSchedule(request),
            Action::Tick => Op::Tick,
            Action::Open => Op::OPEN_SESSION,
            Action::Repeat(_) | Action::Nothing => return None,
        })
    }

    fn read(&self, job: &Job) -> Requeue {
        let read = self.steady.service().read_at(self.steady.applied());
        Requeue { job: Box::new(job.clone()), read }
    }

    fn pick(&self, pick: Pick) -> Lease {
        let place = self.leases.len().checked_sub(pick.back + 1);
        let mut lease = place.map_or(Lease { job: JobId(3), token: LeaseToken(0) }, |place| self.leases[place]);
        lease.token.0 += u64::from(pick.forged);
        lease
    }

    fn apply(&mut self, index: u64, command: Command) {
        if let Some(call) = command.calls[0].session {
            let is_new = self.model.is_new(call);
            assert_eq!((self.steady.is_new_call(call), self.restarted.is_new_call(call)), (is_new, is_new), "{call:?}");
        }
        let expected = self.model.apply(index, &command);
        assert_eq!(self.steady.apply(index, &command).answers, expected, "the first machine, entry {index}");
        let answers = self.tables.with_payloads(self.restarted.apply(index, &command).answers);
        assert_eq!(answers, expected, "the restarted machine, entry {index}");
        for Answer { index: ran, reply } in &expected {
            if let Reply::SessionOpened { session } = reply {
                self.sessions.push(SessionCall { session: *session, seq: 0 });
            }
            let claimed = if let (Reply::Claimed(jobs), true) = (reply, *ran == index) { &jobs[..] } else { &[] };
            for job in claimed {
                let earlier = self.leases.iter().filter(|lease| lease.job == job.id);
                assert!(
                    earlier.map(|lease| lease.token).all(|token| token < job.token),
                    "a later lease has a greater token"
                );
                self.leases.push(Lease { job: job.id, token: job.token });
            }
        }
        self.log.push(Some((command, expected)));
    }

    fn take(&mut self) {
        self.taken.push(self.restarted.take_changes());
    }

    /// Persists all changes that were taken.
    fn persist(&mut self) {
        for changes in self.taken.drain(..) {
            self.tables.write(&changes);
            self.restarted.persisted(&changes);
            self.restarted.evict(&changes, 0);
        }
    }

    /// Restarts the second machine from its tables and the rest of the log. Changes that were not persisted are lost.
    fn crash(&mut self) {
        self.taken.clear();
        self.restarted = self.tables.restore_into(machine(), self.tables.live()).expect("the tables are valid");
        for (index, entry) in self.log.iter().enumerate().skip(self.tables.applied as usize) {
            let index = index as u64 + 1;
            match entry {
                Some((command, replies)) => {
                    assert_eq!(self.restarted.apply(index, command).answers, *replies, "replay of {index}");
                }
                None => self.restarted.apply_nothing(index),
            }
        }
    }

    fn check(&mut self) {
        let (steady, restarted) = (&self.steady, &self.restarted);
        assert_eq!(restarted.applied(), self.log.len() as u64);
        assert_eq!(restarted.state_hash(), steady.state_hash(), "the state hashes are equal");
        let (restarted, steady) = (restarted.service(), steady.service());
        let whole = restarted.live().map(|job| self.tables.whole(&job).into());
        assert!(steady.live().eq(whole.collect::<Vec<std::sync::Arc<Job>>>()), "the live jobs are equal");
        assert!(restarted.queues().eq(steady.queues()), "the counts are equal");

        let rows = &self.model.jobs;
        let schedules = &self.model.schedules;
        let due = rows.iter().filter_map(ModelJob::due_ms).chain(schedules.iter().filter_map(|known| known.next_ms));
        let due = due.chain(self.model.workers.iter().map(|(.., until_ms)| *until_ms));
        let due = due.chain(self.model.periods_due_ms());
        let signals = (!self.model.options.signals.is_empty()).then_some(0);
        assert_eq!(steady.next_due_ms(), due.chain(signals).chain(self.model.limits_set.due_ms()).min().map(LogTime));
        assert_eq!(steady.schedules_after("").count(), schedules.len());
        for known in schedules {
            let history = steady.schedule_history(&known.name);
            assert!(
                history.eq(known.fires.iter().map(|(time_ms, fire)| (LogTime(*time_ms), *fire))),
                "schedule {}",
                known.name
            );
        }
        assert!(steady.kept_results().eq(self.model.options.results.keys().copied()), "the same results are kept");
        let mut paused = self.model.paused.clone();
        let (queues, handlers) = ([Name::from("a")], [Name::from("f")]);
        let is_claimable = |row: &ModelJob| {
            row.is_claimable(&queues, &handlers, &paused) && self.model.may_start(row) && self.model.can_run("w1", row)
        };
        assert_eq!(steady.claimable(&claim_of(&queues, &handlers)), rows.iter().any(is_claimable));
        let open = ["a", "b", "default"].map(Name::from).into_iter().filter(|queue| !paused.contains(queue));
        assert_eq!(steady.claimable_count(), open.map(|queue| self.model.can_start(&queue)).sum::<u64>());
        paused.sort();
        assert!(steady.paused_queues().eq(paused.iter()), "the same queues are paused");
        let mut counts: BTreeMap<&str, QueueCounts> = BTreeMap::new();
        for row in rows {
            *counts.entry(&row.new.queue).or_default().get_mut(row.state) += 1;
            let job = steady.job(row.id).expect("the first machine keeps all jobs");
            check_job(&job, steady.skipped, row, self.model.format);
        }
        assert!(steady.queues().eq(counts.iter().map(|(queue, counts)| (*queue, counts))), "the counts match the jobs");
        let live: Vec<_> = rows.iter().filter(|row| !row.state.is_final()).collect();
        assert_eq!(steady.live_count(), live.len());
        assert_eq!(super::live_payload_bytes(steady), live.iter().map(|row| row.new.payload.len() as u64).sum::<u64>());

        let is_retried = |job: &Job| rows.iter().any(|row| row.id == job.id && row.finish_seq != job.end.finish_seq);
        for (id, job) in self.finals.iter().filter(|(_, job)| !is_retried(job)) {
            assert_eq!(steady.job(*id).as_deref(), Some(job), "a finished job changes only if it is retried");
        }
        let finals = rows.iter().filter(|row| row.state.is_final());
        let finals =
            finals.map(|row| (row.id, Job::clone(&steady.job(row.id).expect("the first machine keeps all jobs"))));
        let finals: BTreeMap<JobId, Job> = finals.collect();
        let new: Vec<Requeue> =
            finals.values().filter(|job| self.finals.get(&job.id) != Some(job)).map(|job| self.read(job)).collect();
        self.readings.extend(new);
        self.finals = finals;
    }

    /// Checks that each call was executed at most once, and that its repetitions got the same reply.
    fn check_calls(&self) {
        let mut done: BTreeMap<(SessionId, u64), (u64, &Reply)> = BTreeMap::new();
        let entries = (1..).zip(&self.log).filter_map(|(index, entry)| Some((index, entry.as_ref()?)));
        let calls = entries.flat_map(|(index, (command, replies))| {
            command.calls.iter().zip(replies).map(move |(call, answer)| (index, call, answer))
        });
        for (index, call, answer) in calls {
            let Some(SessionCall { session, seq }) = &call.session else { continue };
            match &answer.reply {
                Reply::SessionRefused(_) => {}
                Reply::Claimed(jobs) if jobs.is_empty() => {}
                Reply::Retried(Err(RetryRefusal::Outdated { .. })) => {}
                Reply::Submitted(Err(SubmitRefusal::QueueFull { .. })) => {}
                reply if answer.index < index => match (done[&(*session, *seq)], reply) {
                    ((first, Reply::Claimed(given)), Reply::Claimed(again)) => {
                        assert_eq!(first, answer.index);
                        assert!(again.iter().all(|job| given.iter().any(|g| (g.id, g.token) == (job.id, job.token))));
                    }
                    (first, reply) => assert_eq!(first, (answer.index, reply)),
                },
                first => {
                    // One entry may contain a call twice; both get the same reply.
                    let earlier = *done.entry((*session, *seq)).or_insert((index, first));
                    assert_eq!(earlier, (index, first), "call {seq} of session {session} was executed twice");
                }
            }
        }
    }

    /// Persists everything, and checks that the state hash can be derived from the tables alone.
    fn check_tables(&mut self) {
        self.take();
        self.persist();
        let meta = self.tables.meta.expect("written");
        assert_eq!(meta.state_hash, self.steady.state_hash());
        assert_eq!(hash_from_scratch(&self.tables, meta), meta.state_hash);
        assert_eq!(self.tables.jobs.len(), self.model.jobs.len());
        for job in self.tables.all_jobs() {
            assert_eq!(self.steady.service().job(job.id).as_deref(), Some(&job), "the row matches the job in memory");
            assert_eq!(
                self.restarted.service().job(job.id).is_some(),
                !job.state.is_final(),
                "only live jobs are in memory"
            );
        }
    }
}

fn check_job(job: &Job, skipped: raftdeck_state_machine::Skipped, row: &ModelJob, format: LogFormat) {
    assert_eq!((job.state, job.attempt, job.run_at_ms.0), (row.state, row.attempt, row.run_at_ms), "job {}", job.id);
    assert_eq!((job.cancel_requested, job.end.finish_seq), (row.cancel_requested, row.finish_seq));
    let to_log = |time_ms| skipped.to_log(time_ms).0;
    let lease =
        job.lease.as_ref().map(|lease| (lease.token, to_log(lease.deadline_ms), lease.timeout_at_ms.map(to_log)));
    assert_eq!(lease, row.lease.as_ref().map(|lease| (lease.token, lease.deadline_ms, lease.timeout_at_ms)));
    assert_eq!(job.lease.is_some(), job.state == JobState::Running, "exactly the running jobs have a lease");
    assert_eq!(job.payload, row.new.payload);
    // The model evicts nothing, so it lacks the option that tracks evicted notes. The two machines compare that option.
    let tracks_eviction =
        |option: &JobOption| format.has(Feature::NotesOnDisk) && matches!(option, JobOption::Notes(_));
    // Nor does the model's time go back, which is the only use of `FixedTime`.
    let is_modelled = |option: &&JobOption| !tracks_eviction(option) && **option != JobOption::FixedTime;
    let options: Vec<JobOption> = job.options.iter().filter(is_modelled).cloned().collect();
    assert_eq!(options, row.options, "the options of job {}", job.id);
}

fn text(key: Key) -> Name {
    if let Key::Text(text) = key { text } else { panic!("a number") }
}

/// The sum of the digests of the rows of a table.
fn sum<V: Serialize + DeserializeOwned>(tables: &Tables, table: &'static str) -> u64 {
    let mut sum = 0_u64;
    for (key, record) in tables.rows(table) {
        let value = decode_record::<V>(&record).unwrap();
        sum = sum.wrapping_add(match key {
            Key::Text(text) => digest(&(text, value)),
            Key::Number(number) => digest(&(number, value)),
        });
    }
    sum
}

/// Calculates the state hash from all rows, by its definition.
fn hash_from_scratch(tables: &Tables, meta: Meta) -> u64 {
    let jobs_digest = tables.all_jobs().fold(tables.withdrawn_digest, |sum, job| sum.wrapping_add(job.digest()));
    let mut tables_digest = 0_u64;
    for (key, record) in tables.rows("keys") {
        let (Key::Text(key), entry) = (key, decode_record::<IdempotencyEntry>(&record).unwrap()) else {
            panic!("a number")
        };
        tables_digest = tables_digest.wrapping_add(digest(&(key, entry)));
    }
    for (id, record) in tables.rows("sessions") {
        let (Key::Number(id), entry) = (id, decode_record::<SessionEntry>(&record).unwrap()) else { panic!("a text") };
        tables_digest = tables_digest.wrapping_add(digest(&(id, entry)));
    }
    for (queue, _) in tables.rows("paused") {
        let Key::Text(queue) = queue else { panic!("a number") };
        tables_digest = tables_digest.wrapping_add(digest(&("paused", queue)));
    }
    for (name, record) in tables.rows("schedules") {
        let row = digest(&("schedule", text(name), decode_record::<Schedule>(&record).unwrap()));
        tables_digest = tables_digest.wrapping_add(row);
    }
    for (name, record) in tables.rows("schedule_states") {
        let row = digest(&("schedule state", text(name), decode_record::<ScheduleState>(&record).unwrap()));
        tables_digest = tables_digest.wrapping_add(row);
    }
    for (key, record) in tables.rows("schedule_fires") {
        let row = digest(&("fire", text(key), decode_record::<Fire>(&record).unwrap()));
        tables_digest = tables_digest.wrapping_add(row);
    }
    for (key, record) in tables.rows("unique_periods") {
        let row = digest(&("unique", text(key), decode_record::<Period>(&record).unwrap()));
        tables_digest = tables_digest.wrapping_add(row);
    }
    for (condition, record) in tables.rows("signals") {
        let row = digest(&("signal", text(condition), decode_record::<Signal>(&record).unwrap()));
        tables_digest = tables_digest.wrapping_add(row);
    }
    for (queue, record) in tables.rows("queue_limits") {
        let row = digest(&(
            "limits",
            text(queue),
            decode_record::<crate::state::queue_limits::StoredLimits>(&record).unwrap(),
        ));
        tables_digest = tables_digest.wrapping_add(row);
    }
    for (scope, record) in tables.rows("starts") {
        let row = digest(&("starts", text(scope), decode_record::<Starts>(&record).unwrap()));
        tables_digest = tables_digest.wrapping_add(row);
    }
    let sums = [
        sum::<Batch>(tables, "batches"),
        sum::<BTreeMap<u8, u64>>(tables, "turns"),
        sum::<Worker>(tables, "workers"),
        sum::<u64>(tables, "handlers"),
        sum::<crate::Declaration>(tables, "tasks"),
        sum::<BTreeMap<Name, Name>>(tables, "task_queues"),
        sum::<u64>(tables, "skipped_time"),
        sum::<Bytes>(tables, "parent_results"),
        sum::<Name>(tables, "rotations"),
        sum::<Vec<crate::schedule::runs::Stretch>>(tables, "schedule_runs"),
        sum::<crate::state::time_rewinds::Jumps>(tables, "jumps"),
    ];
    let tables_digest = sums.into_iter().fold(tables_digest, u64::wrapping_add);
    digest(&(jobs_digest, tables_digest, meta.next_id, meta.now, meta.finish_seq))
}

fn check_logs(format: LogFormat, cases: u32) {
    proptest!(ProptestConfig::with_cases(cases), |(steps in steps())| {
        let mut bench = Bench::new(format);
        for step in steps {
            bench.step(step);
        }
        bench.check_calls();
        bench.check_tables();
    });
}

#[test]
fn machine_model_and_restarted_machine_agree() {
    check_logs(LogFormat::NEWEST, 100);
}

#[test]
fn machine_model_and_restarted_machine_agree_in_the_oldest_format() {
    check_logs(LogFormat(0), 100);
}

#[test]
#[ignore = "500 logs in each format"]
fn machine_model_and_restarted_machine_agree_on_many_logs() {
    // Formats 1 to 3 only added operations, and have the rules of format 0.
    for format in [0].into_iter().chain(4..=LogFormat::NEWEST.0) {
        check_logs(LogFormat(format), 500);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, ..ProptestConfig::default() })]

    #[test]
    fn arbitrary_bytes_are_a_command_or_an_error(version in 1..3_u8, bytes in vec(any::<u8>(), 0..64)) {
        let versioned: Bytes = [version].into_iter().chain(bytes).collect();
        if let Ok(command) = Command::decode(&versioned) {
            for format in [LogFormat(0), LogFormat::NEWEST] {
TestLog::of_format(format).machine.apply(1, &command);
}
        }
    }
}
