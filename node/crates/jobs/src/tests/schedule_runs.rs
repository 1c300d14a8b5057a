//! Running a schedule manually, and replacing a failing schedule.

use raftdeck_types::{LogTime, Millis};

use super::*;
use crate::Extras;

const HOUR_MS: u64 = 3_600_000;

fn set(log: &mut TestLog, schedule: &Schedule, payload: &'static str) {
    let mut schedule = Box::new(schedule.clone());
    schedule.job.payload = payload.into();
    log.apply(Op::SetSchedule(SetSchedule { name: "s".into(), schedule, replace: true }));
}

fn run(log: &mut TestLog) -> Result<JobId, RunRefusal> {
    match log.apply(Op::RunSchedule(RunSchedule { name: "s".into() })) {
        Reply::ScheduleRan(outcome) => outcome.map(|run| run.job),
        other => panic!("{other:?}"),
    }
}

fn next_time(log: &mut TestLog) -> Fire {
    log.wait(5000).tick();
    log.jobs().schedule_history("s").last().unwrap().1
}

fn fail_next_job(log: &mut TestLog) {
    let lease = log.claim();
    log.fail_with(lease, Some(HOUR_MS), false).unwrap();
}

/// Returns a log in which the schedule's first job is waiting out its backoff.
fn failing(mut log: TestLog, schedule: &Schedule) -> TestLog {
    set(&mut log, schedule, "wrong");
    next_time(&mut log);
    fail_next_job(&mut log);
    log
}

fn with_option(overlap: Overlap, option: JobOption) -> Schedule {
    Schedule { extras: Extras { options: vec![option], every_s: None }, ..every_5s(overlap) }
}

fn unique(until: Until) -> JobOption {
    JobOption::Unique(Unique { key: "u".into(), until, if_exists: IfExists::Return })
}

#[test]
fn a_new_payload_keeps_the_times_that_are_yet_to_be_made_up() {
    let schedule = Schedule { catch_up: CatchUp::All, catch_up_ms: Millis(HOUR_MS), ..every_5s(Overlap::Allow) };
    let runs_after_edit = |mut log: TestLog| {
        set(&mut log, &schedule, "old");
        log.wait(60_000);
        set(&mut log, &schedule, "new");
        log.tick();
        log.jobs().live_count()
    };
    assert_eq!(runs_after_edit(TestLog::new()), 12);
    assert_eq!(runs_after_edit(TestLog::of_format(LogFormat(7))), 0, "older logs replay unchanged");
}

#[test]
fn the_next_run_supersedes_a_failing_job_of_a_replaced_definition() {
    for schedule in [
        every_5s(Overlap::Skip),
        Schedule { catch_up: CatchUp::All, ..every_5s(Overlap::Skip) },
        with_option(Overlap::Allow, unique(Until::Finished)),
        with_option(Overlap::Skip, unique(Until::Time { period_ms: Millis(HOUR_MS) })),
        with_option(Overlap::Skip, JobOption::Key("k".into())),
    ] {
        for is_manual in [false, true] {
            let mut log = failing(TestLog::new(), &schedule);
            set(&mut log, &schedule, "right");
            if is_manual {
                assert_eq!(run(&mut log), Ok(JobId(2)));
            } else {
                assert_eq!(next_time(&mut log), Fire::Submitted(JobId(2)));
            }
            assert_eq!((log.state(JobId(1)), log.claim().job), (JobState::Cancelled, JobId(2)), "{schedule:?}");
        }
    }
}

#[test]
fn an_old_job_keeps_its_attempts_if_its_successor_would_be_a_duplicate() {
    let mut log = failing(TestLog::new(), &every_5s(Overlap::Skip));
    let corrected = with_option(Overlap::Skip, unique(Until::Finished));
    log.apply(Op::SetSchedule(SetSchedule {
        name: "other".into(),
        schedule: corrected.clone().into(),
        replace: false,
    }));
    log.apply(Op::RunSchedule(RunSchedule { name: "other".into() }));
    set(&mut log, &corrected, "right");
    assert_eq!((next_time(&mut log), log.state(JobId(1))), (Fire::Overlapped, JobState::Retryable));
}

#[test]
fn a_job_of_the_present_definition_still_prevents_overlap() {
    let schedule = every_5s(Overlap::Skip);
    let mut log = failing(TestLog::new(), &schedule);
    set(&mut log, &schedule, "wrong");
    assert_eq!(next_time(&mut log), Fire::Overlapped);
    set(&mut log, &schedule, "wrong again");
    next_time(&mut log);
    fail_next_job(&mut log);
    assert_eq!(next_time(&mut log), Fire::Overlapped);
}

#[test]
fn a_manual_run_retries_the_job_that_blocks_it_in_its_backoff() {
    for schedule in [
        every_5s(Overlap::Skip),
        Schedule { catch_up: CatchUp::All, ..every_5s(Overlap::Skip) },
        with_option(Overlap::Allow, unique(Until::Finished)),
        with_option(Overlap::Allow, JobOption::Key("k".into())),
    ] {
        let mut log = failing(TestLog::new(), &schedule);
        let reply = log.apply(Op::RunSchedule(RunSchedule { name: "s".into() }));
        assert_eq!(reply.refusal(), None, "{schedule:?}");
        assert_eq!(log.history_of(JobId(1)).last(), Some(&"retried"));
        assert_eq!((log.jobs().live_count(), log.jobs().schedule_history("s").count()), (1, 1));
        assert_eq!(log.claim().job, JobId(1));
    }
}

#[test]
fn a_manual_run_retries_no_job_that_does_not_block_it() {
    for (overlap, state) in [(Overlap::Allow, JobState::Retryable), (Overlap::Cancel, JobState::Cancelled)] {
        let mut log = failing(TestLog::new(), &every_5s(overlap));
        assert_eq!((run(&mut log), log.state(JobId(1))), (Ok(JobId(2)), state));
    }
}

#[test]
fn a_log_of_format_7_refuses_a_run_behind_a_job_in_its_backoff() {
    let mut log = failing(TestLog::of_format(LogFormat(7)), &every_5s(Overlap::Skip));
    assert_eq!(run(&mut log), Err(RunRefusal::Overlapped { job: JobId(1), state: JobState::Retryable }));
}

#[test]
fn a_job_that_runs_during_the_correction_blocks_until_it_fails() {
    let mut log = TestLog::new();
    set(&mut log, &every_5s(Overlap::Skip), "wrong");
    next_time(&mut log);
    let lease = log.claim();
    set(&mut log, &every_5s(Overlap::Skip), "right");
    assert_eq!(next_time(&mut log), Fire::Overlapped);
    // This backoff ends in the same tick that fires the schedule.
    log.fail(lease).unwrap();
    assert_eq!(next_time(&mut log), Fire::Submitted(JobId(2)));
}

#[test]
fn an_old_job_that_blocks_nothing_keeps_its_attempts() {
    let mut log = failing(TestLog::new(), &every_5s(Overlap::Allow));
    set(&mut log, &every_5s(Overlap::Allow), "right");
    assert_eq!((run(&mut log), log.state(JobId(1))), (Ok(JobId(2)), JobState::Retryable));
}

#[test]
fn a_log_of_format_6_keeps_its_behaviour_and_its_rows() {
    let mut log = failing(TestLog::of_format(LogFormat(6)), &every_5s(Overlap::Skip));
    set(&mut log, &every_5s(Overlap::Skip), "right");
    assert_eq!(next_time(&mut log), Fire::Overlapped);

    let state = log.jobs().schedule("s").unwrap().1;
    let released = (state.next_ms, &state.paused, state.last_job, state.fires);
    assert_eq!((encode_record(state), digest(state)), (encode_record(&released), digest(&released)));
    for is_last_job_outdated in [false, true] {
        let state = crate::ScheduleState { is_last_job_outdated, ..state.clone() };
        assert_eq!(decode_record(&encode_record(&state)), Ok(state));
    }
}

#[test]
fn manual_runs_start_at_once_and_take_no_time_of_the_schedule() {
    let mut log = TestLog::new();
    let job = NewJob { delay_ms: Millis(HOUR_MS), ..job() };
    set(&mut log, &Schedule { job, jitter_ms: Millis(HOUR_MS), ..every_5s(Overlap::Allow) }, "");
    log.wait(4000);
    for _ in 0..2 {
        assert_eq!(run(&mut log), Ok(log.claim().job));
    }
    log.tick();
    let expected =
        [(5000, 3), (5001, 1), (5002, 2)].map(|(time_ms, job)| (LogTime(time_ms), Fire::Submitted(JobId(job))));
    assert_eq!(Vec::from_iter(log.jobs().schedule_history("s")), expected);
}

#[test]
fn a_refused_run_changes_nothing() {
    let schedule = with_option(Overlap::Cancel, unique(Until::Time { period_ms: Millis(HOUR_MS) }));
    assert_eq!(run(&mut failing(TestLog::new(), &schedule)), Ok(JobId(2)), "the cancellation releases the key");
    let mut log = failing(TestLog::of_format(LogFormat(9)), &schedule);
    assert_eq!(run(&mut log), Err(RunRefusal::Duplicate));
    assert_eq!((log.state(JobId(1)), log.jobs().schedule_history("s").count()), (JobState::Retryable, 1));
}
