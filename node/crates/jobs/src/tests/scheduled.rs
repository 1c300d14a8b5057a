//! The options and metadata of scheduled jobs, intervals, and making up missed runs one after another.

use raftdeck_types::{LogTime, Millis, Stamp};

use super::*;
use crate::{Extras, Timing};

fn set(log: &mut TestLog, schedule: Schedule) {
    let op = Op::from(SetSchedule { name: "s".into(), schedule: Box::new(schedule), replace: false });
    let command = Command::of(Stamp::ZERO, op.clone(), None);
    assert_eq!((op.validate(), Command::decode(&command.encode())), (Ok(()), Ok(command)));
    log.apply(op);
}

/// Completes jobs for as long as there is exactly one to claim, and returns their scheduled times.
fn run_in_turn(log: &mut TestLog) -> Vec<u64> {
    let mut times = Vec::new();
    while let [job] = &log.claim_from(&[], &["h"], 100)[..] {
        times.extend(job.scheduled.as_ref().map(|(_, at_ms)| at_ms.0));
        log.ack(Lease { job: job.id, token: job.token }, "").unwrap();
    }
    times
}

#[test]
fn all_missed_times_run_in_turn_also_in_a_schedule_of_an_earlier_release() {
    for overlap in [Overlap::Skip, Overlap::Cancel] {
        let mut log = TestLog::of_format(LogFormat(0));
        set(&mut log, Schedule { catch_up: CatchUp::All, ..every_5s(overlap) });
        log.machine = in_format(log.machine, LogFormat::NEWEST);
        log.wait(30_000).tick();
        assert_eq!(run_in_turn(&mut log), [5_000, 10_000, 15_000, 20_000, 25_000, 30_000], "{overlap:?}");
    }
}

#[test]
fn a_time_that_was_not_missed_is_still_left_out_while_the_last_job_runs() {
    let mut log = TestLog::new();
    set(&mut log, Schedule { catch_up: CatchUp::All, ..every_5s(Overlap::Skip) });
    (0..3).for_each(|_| _ = log.wait(5_000).tick());
    assert_eq!(run_in_turn(&mut log), [5_000]);
}

#[test]
fn a_stored_schedule_fires_although_its_expression_would_be_refused() {
    let expression = "*/5 ? * * * *";
    assert!(Timing::parse(expression).is_err());
    let mut log = TestLog::new();
    set(&mut log, Schedule { expression: expression.into(), ..every_5s(Overlap::Skip) });
    log.wait(5_000).tick();
    assert_eq!(run_in_turn(&mut log), [5_000]);
}

#[test]
fn an_interval_counts_from_its_start_or_from_1970() {
    let every_s = Timing::parse("@every 90m").unwrap().every_s;
    for (start_ms, expected) in
        [(None, [5_400_000, 10_800_000]), (Some(7_000), [7_000, 5_407_000]), (Some(1_000), [5_401_000, 10_801_000])]
    {
        let mut log = TestLog::new();
        set(
            &mut log,
            Schedule {
                start_ms: start_ms.map(LogTime),
                extras: Extras { every_s, ..Extras::default() },
                ..every_5s(Overlap::Skip)
            },
        );
        assert_eq!(Vec::from_iter(log.jobs().upcoming_ms(&"s".into()).take(2).map(u64::from)), expected);
    }
}

#[test]
fn the_jobs_of_a_schedule_have_its_options_and_their_time_without_the_jitter() {
    let mut log = TestLog::new();
    let unique = JobOption::Unique(Unique { key: "k".into(), until: Until::Finished, if_exists: IfExists::Reject });
    let extras = Extras { options: vec![unique, JobOption::Needs("gpu".into())], every_s: None };
    set(&mut log, Schedule { extras, jitter_ms: Millis(60_000), ..every_5s(Overlap::Allow) });
    log.wait(9_000).tick();
    assert_eq!(
        Vec::from_iter(log.jobs().schedule_history("s")),
        [(LogTime(5_000), Fire::Submitted(JobId(1))), (LogTime(10_000), Fire::Duplicate)]
    );
    let options = &log.job(JobId(1)).options;
    assert_eq!((options.needs().count(), options.scheduled()), (1, Some((&"s".into(), LogTime(5_000)))));
}

#[test]
fn the_times_that_come_while_it_catches_up_get_their_turn() {
    for overlap in [Overlap::Skip, Overlap::Cancel] {
        let mut log = TestLog::new();
        set(&mut log, Schedule { catch_up: CatchUp::All, ..every_5s(overlap) });
        log.wait(20_000).tick();
        (0..2).for_each(|_| _ = log.wait(5_000).tick());
        let first = log.claim();
        log.ack(first, "of the first time").unwrap();
        let second = log.claim_from(&[], &["h"], 9).remove(0);
        assert_eq!(second.parents, [], "nobody has asked for a parent");
        log.ack(Lease { job: second.id, token: second.token }, "").unwrap();
        assert_eq!(run_in_turn(&mut log), [15_000, 20_000, 25_000, 30_000], "{overlap:?}");
    }
}
