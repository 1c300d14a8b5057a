//! Log time, the order of entries, and the history of a job.

use raftdeck_types::{LogTime, Stamp};

use super::*;

#[test]
#[should_panic(expected = "entry 1 is next, not 2")]
fn an_entry_out_of_order_panics() {
    TestLog::new().machine.apply(2, &Command::of(Stamp::ZERO, Op::Tick, None));
}

#[test]
fn time_never_goes_back() {
    let mut log = TestLog::new();
    log.tick();
    log.stamp_ms = 400;
    log.tick();
    assert_eq!(log.machine.now(), LogTime(1000));
}

#[test]
fn the_history_keeps_the_latest_events_and_counts_the_others() {
    let mut log = TestLog::new();
    let id = log.submit(NewJob { max_attempts: 100, ..job() }).id;
    for _ in 0..30 {
        let lease = log.claim();
        log.fail_with(lease, Some(0), false).unwrap();
        log.tick();
    }
    let job = log.job(id);
    // One `submitted`, then 30 times `claimed`, `failed` and `available`.
    assert_eq!(job.history.len(), crate::limits::HISTORY_MAX);
    assert_eq!(job.history_dropped as usize, 91 - crate::limits::HISTORY_MAX);
    assert_eq!(job.history.last().unwrap().what, HistoryKind::Available);
}

#[test]
fn a_note_is_cut_between_characters() {
    let mut log = TestLog::new();
    let Lease { job, token } = log.running(job());
    let failure = Failure { job, token, error: "ä".repeat(200) + "é", retry_after_ms: None, non_retryable: false };
    log.apply(Op::Fail(Failures { failures: vec![Failure { error: format!("x{}", failure.error), ..failure }] }));
    let note = &log.job(job).history.last().unwrap().note;
    assert_eq!(note.len(), crate::limits::NOTE_BYTES_MAX - 1);
    assert!(note.ends_with('ä'));
    assert!(log.job(job).end.error.as_ref().unwrap().ends_with('é'), "the record has the whole error");
}
