//! What users are charged, and what a share refuses.

use raftdeck_types::{LogTime, Millis};

use super::*;
use crate::{Block, Free, FreeCursor, ResourceKind, SetShare, Share, Stored, Usage};

pub(super) fn by(user: &str, mut op: Op) -> Call {
    op.assign_to(user);
    Call::of(op).by(user)
}

fn submit(user: &str, jobs: Vec<NewJob>) -> Call {
    by(user, Op::Submit(Submit::of(jobs)))
}

fn with_share(memory_bytes: Option<u64>, jobs: Option<u64>) -> TestLog {
    let mut log = TestLog::with_bounds(steps_of_ten);
    log.apply(Op::SetShare(SetShare { user: "shop".into(), share: Share { memory_bytes, jobs } }));
    log
}

fn is_admitted(log: &TestLog, call: &Call) -> bool {
    log.jobs().limit_reached(&call.op, call.user.as_deref(), u64::MAX).is_none()
}

fn keys_and_periods(user: &str, count: usize) -> Call {
    let job = |number| {
        let key = Name::from(format!("{user}-{number}"));
        let until = Until::Time { period_ms: Millis(60_000) };
        (keyed(&key), vec![JobOption::Unique(Unique { key, until, if_exists: IfExists::Return })])
    };
    by(user, Op::Submit(Submit::with_options((0..count).map(job).collect())))
}

#[test]
fn a_share_of_jobs_is_exact_and_spares_repeats_and_other_users() {
    let mut log = with_share(None, Some(2));
    log.apply(submit("shop", vec![job(), keyed("k")]));
    let third = submit("shop", vec![in_queue("other")]);
    assert!(!is_admitted(&log, &third));
    assert_eq!(log.apply(third.clone()).refusal().unwrap(), "user shop would have 3 unfinished jobs, its share is 2");
    assert!(is_admitted(&log, &submit("shop", vec![keyed("k")])));
    assert!(is_admitted(&log, &submit("mail", vec![job()])));
    log.cancel(JobId(1)).unwrap();
    assert_eq!(log.apply(third).refusal(), None);
}

#[test]
fn a_schedule_stops_at_the_share_of_its_user() {
    let mut log = with_share(None, Some(2));
    let schedule = Box::new(every_5s(Overlap::Allow));
    log.apply(by("shop", SetSchedule { name: "s".into(), schedule, replace: false }.into()));
    for _ in 0..3 {
        log.wait(5000).tick();
    }
    assert!(log.jobs().schedule_history("s").map(|(_, fire)| fire.as_str()).eq(["submitted", "submitted", "full"]));
}

#[test]
fn a_user_at_its_share_can_run_its_jobs_but_not_lease_them_all() {
    let mut log = with_share(Some(10_000), None);
    log.apply(submit("shop", vec![job(); 200]));
    let refusal = log.apply(submit("shop", vec![job()])).refusal().unwrap();
    assert_eq!(
        refusal,
        "user shop holds 264.9 kB of memory (room for histories: 200, jobs: 200, handlers: 1), its share is 10.0 kB"
    );
    let claim = by("shop", Op::Claim(Claim { max_jobs: 5, ..claim_of(&[], &["h".into()]) }));
    assert!(is_admitted(&log, &claim));
    log.apply(claim.clone());
    assert!(!is_admitted(&log, &claim));
}

#[test]
fn the_keys_of_a_user_without_a_share_get_half_of_the_memory() {
    let mut log = TestLog::with_bounds(steps_of_ten);
    log.apply(keys_and_periods("shop", 100));
    let is_refused =
        |user, job, limit| log.jobs().default_share_refusal(user, &submit(user, vec![job]).op, limit).is_some();
    assert!(is_refused("shop", keyed("new"), 80_000));
    assert!(!is_refused("shop", keyed("new"), 200_000));
    assert!(!is_refused("shop", job(), 80_000));
    assert!(!is_refused("mail", keyed("new"), 80_000));
    assert!(log.jobs().largest_holder().unwrap().starts_with("user shop holds"));
}

#[test]
fn periods_end_without_another_submit() {
    let mut log = TestLog::with_bounds(steps_of_ten);
    log.apply(keys_and_periods("shop", 5));
    log.stamp_ms = log.jobs().next_due_ms().unwrap().0;
    log.tick();
    assert_eq!(log.jobs().usage("shop").of(ResourceKind::UniqueKeys).count, 0);
}

#[test]
fn freeing_takes_short_steps_and_leaves_other_users_alone() {
    let mut log = TestLog::with_bounds(steps_of_ten);
    for user in ["mail", "shop", "shop2"] {
        log.apply(keys_and_periods(user, 25));
    }
    let others = |log: &TestLog| ["mail", "shop2"].map(|user| log.jobs().usage(user));
    let before = others(&log);
    for (terminates_jobs, live) in [(false, 75), (true, 50)] {
        let mut next = Some(FreeCursor::default());
        while let Some(from) = next {
            let Reply::Freed(freed) = log.apply(Op::Free(Free { user: "shop".into(), terminates_jobs, from })) else {
                panic!("not the reply to a step")
            };
            assert!(freed.keys + freed.jobs <= 10);
            next = freed.next;
        }
        assert_eq!(log.jobs().live_count(), live);
    }
    assert_eq!(log.jobs().usage("shop"), Usage::default());
    assert_eq!(others(&log), before);
}

#[test]
fn a_start_from_a_block_charges_each_user() {
    let mut log = TestLog::with_bounds(steps_of_ten);
    log.apply(submit("shop", vec![job(); 30]));
    log.submit(job());
    log.apply(submit("mail", vec![job(); 32]));
    let mut tables = super::tables::Tables::default();
    let changes = log.machine.take_changes();
    tables.write(&changes);
    log.machine.evict(&changes, 0);
    let block = Block::decode(&log.machine.take_changes().records.blocks[0].encode()).unwrap();

    let mut jobs = Jobs::default();
    for table in jobs.tables() {
        tables.rows(table.schema().table).into_iter().for_each(|(key, record)| table.load(key, &record).unwrap());
    }
    jobs.complete(&changes.meta, [Stored::Block(block)].into_iter()).unwrap();
    for user in ["shop", "mail"] {
        assert_eq!(jobs.usage(user), log.jobs().usage(user));
    }
}

#[test]
fn a_job_that_keeps_failing_has_paid_for_its_history_at_its_submit() {
    let mut log = with_share(Some(10_000), None);
    log.apply(submit("shop", vec![job()]));
    let at_submit = log.jobs().usage("shop").bytes();
    for _ in 0..24 {
        let lease = log.claim();
        log.fail(lease).unwrap();
        log.wait(10_000).tick();
    }
    assert_eq!(log.job(JobId(1)).history.len(), HISTORY_MAX);
    assert_eq!(log.jobs().usage("shop").bytes(), at_submit + 32, "only the option for its notes is new");
}

fn child_of(parent: u64) -> Call {
    let after = JobOption::After { job: JobId(parent), if_failed: IfFailed::Cancel };
    by("shop", Op::Submit(Submit::with_options(vec![(job(), vec![after])])))
}

#[test]
fn from_format_9_on_keys_cost_less_and_the_bytes_of_results_cost_nothing() {
    let mut log = TestLog::of_format(LogFormat(8));
    log.apply(submit("shop", vec![keyed("key"), job()]));
    log.apply(child_of(1));
    log.apply(child_of(2));
    let parent = log.claim();
    log.ack(parent, "short").unwrap();
    let kinds = [ResourceKind::IdempotencyKeys, ResourceKind::Results, ResourceKind::ResultRoom];
    let mut jobs = log.jobs().clone();
    assert_eq!(kinds.map(|kind| jobs.usage("shop").of(kind).bytes), [236, 305, 65_836]);
    jobs.set_format(LogFormat(9));
    assert_eq!(kinds.map(|kind| jobs.usage("shop").of(kind).bytes), [88, 300, 0]);

    let mut log = with_share(Some(10_000), None);
    log.apply(submit("shop", vec![job()]));
    assert_eq!(log.apply(child_of(1)).refusal(), None);
}

#[test]
fn before_format_9_children_reserve_room_for_results_and_results_stop_no_claim() {
    let mut log = TestLog::of_format(LogFormat(8));
    log.apply(Op::SetShare(SetShare { user: "shop".into(), share: Share { memory_bytes: Some(100_000), jobs: None } }));
    log.apply(submit("shop", vec![job(); 2]));
    for _ in 0..2 {
        assert_eq!(log.apply(child_of(1)).refusal(), None, "siblings need one result");
    }
    assert!(log.apply(child_of(2)).refusal().unwrap().contains("needs 65.8 kB for results of parents"));
    let parent = log.claim();
    log.ack(parent, "short").unwrap();
    assert_eq!(log.apply(child_of(2)).refusal(), None);

    log.apply(Op::SetShare(SetShare { user: "shop".into(), share: Share { memory_bytes: Some(100), jobs: None } }));
    assert!(log.jobs().usage("shop").of(ResourceKind::Results).bytes > 100);
    assert!(is_admitted(&log, &by("shop", Op::Claim(claim_of(&[], &["h".into()])))));
}

fn set_schedule(user: &str, name: &str, payload: &'static str) -> Call {
    let schedule = Box::new(Schedule { job: NewJob { payload: payload.into(), ..job() }, ..every_5s(Overlap::Skip) });
    by(user, SetSchedule { name: name.into(), schedule, replace: true }.into())
}

fn change_schedule(change: ScheduleChange) -> Call {
    Op::ChangeSchedule(ChangeSchedule { name: "s".into(), change }).into()
}

#[test]
fn at_the_share_a_schedule_can_stay_or_shrink_but_not_grow_or_backfill() {
    let mut log = with_share(Some(1000), None);
    log.apply(set_schedule("shop", "s", "ab"));
    let admitted = ["a", "ab", "abc"].map(|payload| is_admitted(&log, &set_schedule("shop", "s", payload)));
    assert_eq!(admitted, [true, true, false]);
    assert!(!is_admitted(
        &log,
        &change_schedule(ScheduleChange::Backfill { from_ms: LogTime::ZERO, until_ms: LogTime(5000) })
    ));
}

#[test]
fn a_schedule_without_a_payer_gets_one_who_also_pays_for_its_history() {
    let mut log = with_share(Some(10_000), None);
    log.schedule(every_5s(Overlap::Skip)).unwrap();
    for user in ["shop", "mail"] {
        log.apply(set_schedule(user, "s", ""));
    }
    for _ in 0..100 {
        log.wait(5000).tick();
    }
    let history_bytes = |log: &TestLog| log.jobs().usage("shop").of(ResourceKind::ScheduleHistories).bytes;
    assert!((2300..2700).contains(&history_bytes(&log)), "a quarter of the share");
    log.apply(change_schedule(ScheduleChange::Remove));
    assert_eq!(history_bytes(&log), 0);
}

fn register(user: &str, worker: &str, handler: &str) -> Call {
    by(user, Op::Register(Register { worker: worker.into(), handlers: vec![handler.into()], ..Register::default() }))
}

#[test]
fn a_user_with_a_share_leaves_half_of_each_table() {
    let rows: [fn(&str, &str) -> Call; 3] = [
        |user, name| register(user, name, "h"),
        |user, name| register(user, "w", name),
        |user, name| set_schedule(user, name, ""),
    ];
    for row in rows {
        let mut log = with_share(None, Some(1));
        log.apply(Op::SetShare(SetShare { user: "mail".into(), share: Share { memory_bytes: None, jobs: Some(1) } }));
        for number in 0..5000 {
            let op = row("shop", &format!("n{number}"));
            assert!(is_admitted(&log, &op));
            log.apply(op);
        }
        assert!(!is_admitted(&log, &row("shop", "new")));
        assert!(is_admitted(&log, &row("shop", "n0")));
        assert!(is_admitted(&log, &row("mail", "new")));
    }
}

#[test]
fn freeing_forgets_the_handlers_that_have_no_worker() {
    let mut log = with_share(None, Some(1));
    log.apply(register("shop", "w", "old"));
    log.apply(register("mail", "w", "other"));
    log.wait(WORKER_TTL_MS.0).apply(register("shop", "w", "new"));
    log.apply(Op::Free(Free { user: "shop".into(), terminates_jobs: false, from: FreeCursor::default() }));
    assert_eq!(Vec::from_iter(log.jobs().handlers()), ["new", "other"]);
    assert_eq!(log.jobs().usage("shop").of(ResourceKind::RegisteredHandlers).count, 1);
}

#[test]
fn a_manual_run_is_charged_to_the_user_of_the_schedule_and_a_superseded_job_makes_room() {
    let mut log = with_share(None, Some(1));
    let run = by("admin", Op::RunSchedule(RunSchedule { name: "s".into() }));
    log.apply(set_schedule("shop", "s", "wrong"));
    log.apply(run.clone());
    assert!(!is_admitted(&log, &run));
    assert_eq!(log.apply(run.clone()), Reply::ScheduleRan(Err(RunRefusal::Full)));
    log.apply(set_schedule("shop", "s", "right"));
    assert!(is_admitted(&log, &run));
    assert_eq!(log.apply(run).refusal(), None);
    assert_eq!(log.jobs().usage("shop").of(ResourceKind::Jobs).count, 1);
}
