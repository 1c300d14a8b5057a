//! Two machines with the newest log format apply the same random entries. One keeps everything in memory, while the
//! other evicts everything and restarts.

use raftdeck_types::{LogTime, Millis};

use super::{shares::by, tables::Tables, *};

const USERS: [&str; 2] = ["ann", "bob"];

fn short_steps(bounds: &mut Bounds) {
    bounds.tick_moves_max = 2;
}

fn draw(jobs: &Jobs, below: &mut impl FnMut(u64) -> u64) -> Op {
    let queue = Name::from(format!("q{}", below(2)));
    let key = Name::from(format!("k{}", below(6)));
    let text = format!("text {} ", below(1000)).repeat(below(20) as usize);
    let lease = jobs.live().find_map(|job| Some(Lease { job: job.id, token: job.lease.as_ref()?.token }));
    match (below(16), lease) {
        (0..3, _) if jobs.live_count() < 12 => {
            let until = Until::Time { period_ms: Millis(5000) };
            let option = match below(6) {
                0 => JobOption::Unique(Unique { key, until, if_exists: IfExists::Replace }),
                1 => JobOption::After { job: JobId(jobs.next_id.0 - 1), if_failed: IfFailed::Run },
                _ => JobOption::Key(key),
            };
            Op::Submit(Submit::with_options(vec![(NewJob { queue, ..keyed(&below(500).to_string()) }, vec![option])]))
        }
        (3, _) => {
            let rate_per_key = (below(2) == 0).then_some(Rate { jobs: 1, period_ms: Millis(1000) });
            let limits =
                QueueLimits { running_per_key: Some(1 + below(3) as u32), rate_per_key, ..QueueLimits::default() };
            Op::SetLimits(SetLimits { queue, limits })
        }
        (4, _) => Op::PauseQueue(PauseQueue { queue, paused: below(4) == 0 }),
        (5..7, _) => Op::Tick,
        (7..11, Some(Lease { job, token })) => Op::Fail(Failures {
            failures: vec![Failure { job, token, error: text, retry_after_ms: Some(Millis(1)), non_retryable: false }],
        }),
        (11..14, Some(lease)) => {
            let log = (0..below(12)).map(|line| format!("{line} {text}")).collect();
            Op::Report(Report { lease, progress: Box::new(Progress { log, ..Progress::default() }) })
        }
        (14, Some(lease)) => Op::Release(Release { leases: vec![lease], delay_ms: Millis::ZERO, misfit: None }),
        (15, Some(Lease { job, token })) => Op::Ack(Acks { acks: vec![Ack::new(job, token, text.into())] }),
        _ => Op::Claim(Claim { round_robin: below(2) == 0, ..claim_of(&[], &["h".into()]) }),
    }
}

#[test]
fn eviction_and_restarts_change_no_reply_no_text_and_no_charge() {
    let mut evicted = 0;
    for seed in 0..6 {
        let mut random = digest(&seed);
        let mut below = |end: u64| {
            random = digest(&random);
            random % end
        };
        let [mut warm, mut cold] = [short_steps; 2].map(TestLog::with_bounds);
        let mut tables = Tables::default();
        for _ in 0..400 {
            let op = by(USERS[below(2) as usize], draw(warm.jobs(), &mut below));
            let mut reply = cold.wait(100).apply(op.clone());
            if let Reply::Claimed(jobs) = &mut reply {
                jobs.iter_mut().for_each(|job| job.take_results(&tables.results()));
            }
            assert_eq!(warm.wait(100).apply(op), reply, "seed {seed}");
            if below(3) > 0 {
                continue;
            }
            let changes = cold.machine.take_changes();
            tables.write(&changes);
            cold.machine.persisted(&changes);
            cold.machine.evict(&changes, 0);
            evicted += cold.jobs().live().filter(|job| job.has_evicted_notes()).count();
            if below(4) == 0 {
                cold.machine = tables.restore_into(machine_with_bounds(short_steps), tables.live()).unwrap();
            }
            tables.all_jobs().for_each(|job| assert_eq!(&job, warm.job(job.id), "seed {seed}"));
            let summary = |log: &TestLog| {
                (log.machine.state_hash(), log.jobs().claimable_count(), USERS.map(|user| log.jobs().usage(user)))
            };
            assert_eq!(summary(&warm), summary(&cold), "seed {seed}");
        }
    }
    assert!(evicted > 100, "{evicted}");
}

#[test]
fn a_job_that_keeps_failing_stays_small_and_keeps_its_history() {
    let [mut warm, mut cold] = [short_steps; 2].map(TestLog::with_bounds);
    let mut tables = Tables::default();
    for log in [&mut warm, &mut cold] {
        log.submit(NewJob { max_attempts: 100, ..job() });
    }
    for attempt in 0..30 {
        for log in [&mut warm, &mut cold] {
            log.wait(5000).tick();
            let Lease { job, token } = log.claim();
            let error = format!("{attempt:3}").repeat(1000);
            log.apply(Op::Fail(Failures {
                failures: vec![Failure { job, token, error, retry_after_ms: None, non_retryable: false }],
            }));
        }
        let changes = cold.machine.take_changes();
        tables.write(&changes);
        cold.machine.evict(&changes, 0);
    }
    assert!(cold.jobs().job(JobId(1)).unwrap().pack().len() < 170);
    let mut lookup = cold.jobs().look_up(JobId(1), 0);
    lookup.complete(|_| Ok::<_, ()>(tables.live().pop()), |_| Ok(None)).unwrap();
    assert_eq!(lookup.job(), Some(warm.job(JobId(1))));
}

#[test]
fn evicted_events_change_nothing_that_operations_read() {
    use HistoryKind::*;
    let kinds = [Claimed, Claimed, Failed, LeaseExpired, Snoozed, Available, CancelRequested, Cancelled, Retried];
    let mut log = TestLog::new();
    let id = log.submit(job()).id;
    for seed in 0..40_u64 {
        let mut whole = Job::clone(log.job(id));
        let mut cold = whole.clone();
        let mut stored = whole.clone();
        for index in 2..200 {
            let random = digest(&(seed, index)) as usize;
            // A long run of only a few kinds pushes the last event of every other kind out of the history.
            let what = if (80..160).contains(&index) { kinds[3 + random % 3] } else { kinds[random % kinds.len()] };
            for job in [&mut whole, &mut cold] {
                job.note(raftdeck_state_machine::At { index, now: LogTime(index) }, what, "w");
                job.make_long_notes_evictable();
            }
            if (random >> 8).is_multiple_of(5) {
                stored = cold.clone().with_notes_of(&stored);
                assert_eq!(stored, whole, "seed {seed}");
                cold.evict_notes();
            }
            let read = |job: &Job| {
                let last = kinds.map(|kind| Some(job.history.iter().rfind(|event| event.what == kind)?.index));
                let is_same = [0, 1, 20, 50, 70].map(|back| job.is_unchanged_since(index.saturating_sub(back), true));
                (is_same, job.digest(), job.lost_attempts(), job.last_attempt(), job.history_len(), last)
            };
            assert_eq!(read(&cold), read(&whole), "seed {seed}, entry {index}");
        }
        assert!(cold.history.len() < whole.history.len());
    }
}
