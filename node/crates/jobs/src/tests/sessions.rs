//! Rules of client sessions. `random.rs` tests them together with everything else.

use raftdeck_types::Millis;

use super::*;
use crate::limits;

fn submit() -> Op {
    Op::Submit(Submit::of(vec![job()]))
}

fn claim(max_jobs: u32) -> Op {
    Op::Claim(Claim {
        worker: "w".into(),
        queues: vec![],
        handlers: vec!["h".into()],
        max_jobs,
        lease_ms: Millis(30_000),
        round_robin: false,
        terms: Default::default(),
    })
}

fn expired(session: SessionId) -> Reply {
    Reply::SessionRefused(SessionRefusal::Expired { session })
}

/// Sends a call that must be executed.
fn execute(log: &mut TestLog, session: SessionId, seq: u64, op: Op) -> Answer<Reply> {
    let answer = log.call(session, seq, op);
    assert_eq!(answer.index, log.machine.applied(), "the call is executed");
    answer
}

/// Sends a call that was executed before.
fn repeat(log: &mut TestLog, session: SessionId, seq: u64, op: Op) -> Reply {
    let answer = log.call(session, seq, op);
    assert!(answer.index < log.machine.applied(), "the call is not executed again");
    answer.reply
}

#[test]
fn a_repeated_call_gets_the_same_answer_and_changes_no_job() {
    let mut log = TestLog::new();
    let session = log.open_session();
    assert_eq!(session, SessionId(1));
    let first = log.call(session, 1, submit());
    let Reply::Submitted(Ok(jobs)) = &first.reply else { panic!("{first:?}") };
    assert_eq!((jobs[0].id, jobs[0].index), (JobId(1), 2));
    for _ in 0..3 {
        assert_eq!(log.call(session, 1, submit()), first);
    }
    assert_eq!(log.jobs().live_count(), 1);
    assert!(matches!(execute(&mut log, session, 2, submit()).reply, Reply::Submitted(Ok(_))));
    assert_eq!(log.jobs().live_count(), 2);
}

#[test]
fn a_repeated_call_gets_the_same_refusal_even_if_it_would_succeed_now() {
    let mut log = TestLog::new();
    let session = log.open_session();
    let cancel = || Op::Cancel(Cancel { job: JobId(1) });
    let refused = Reply::Cancelled(Err(CancelRefusal::UnknownJob { job: JobId(1) }));
    assert_eq!(execute(&mut log, session, 1, cancel()).reply, refused);
    log.submit(job());
    assert_eq!(repeat(&mut log, session, 1, cancel()), refused);
    assert_eq!(log.state(JobId(1)), JobState::Available);
}

#[test]
fn sessions_are_independent() {
    let mut log = TestLog::new();
    let (a, b) = (log.open_session(), log.open_session());
    log.call(a, 1, submit());
    assert!(matches!(execute(&mut log, b, 1, submit()).reply, Reply::Submitted(Ok(_))));
    assert_eq!(log.jobs().live_count(), 2);
}

#[test]
fn old_and_reused_call_numbers_are_refused() {
    let mut log = TestLog::new();
    let session = log.open_session();
    // Sequence numbers may be skipped: a client that gave up on a call continues with the next one.
    log.call(session, 5, submit());
    let overtaken = log.call(session, 4, submit()).reply;
    assert_eq!(overtaken, Reply::SessionRefused(SessionRefusal::Overtaken { session, seq: 4, last: 5 }));
    let reused = log.call(session, 5, Op::Cancel(Cancel { job: JobId(1) })).reply;
    assert_eq!(reused, Reply::SessionRefused(SessionRefusal::Reused { session, seq: 5 }));
    assert_eq!(log.jobs().live_count(), 1);
    assert_eq!(log.state(JobId(1)), JobState::Available);
}

#[test]
fn a_repeated_claim_gets_the_jobs_that_it_still_leases() {
    let mut log = TestLog::new();
    let session = log.open_session();
    for payload in ["a", "b", "c"] {
        log.submit(NewJob { payload: payload.into(), timeout_ms: Some(Millis(99_000)), ..job() });
    }
    let first = log.call(session, 1, claim(2));
    let Reply::Claimed(given) = &first.reply else { panic!("{first:?}") };
    assert_eq!(given.iter().map(|job| job.payload.stored()).collect::<Vec<_>>(), [b"a", b"b"]);
    assert_eq!(log.wait(10).call(session, 1, claim(2)), first);
    assert_eq!(log.state(JobId(3)), JobState::Available, "no further job is claimed");
    // The first job returns and is claimed again, with another token.
    log.fail_with(Lease { job: given[0].id, token: given[0].token }, Some(0), false).unwrap();
    log.tick();
    log.claim_from(&[], &["h"], 3);
    assert_eq!(repeat(&mut log, session, 1, claim(2)), Reply::Claimed(vec![given[1].clone()]));
}

#[test]
fn a_claim_without_a_job_is_executed_again() {
    let mut log = TestLog::new();
    let session = log.open_session();
    assert_eq!(log.call(session, 1, claim(1)).reply, Reply::Claimed(vec![]));
    log.submit(job());
    let Reply::Claimed(jobs) = log.call(session, 1, claim(1)).reply else { panic!() };
    assert_eq!(jobs.len(), 1);
}

#[test]
fn an_idle_session_expires_by_log_time_and_its_calls_are_refused() {
    let mut log = TestLog::with_session_limits(|limits| limits.ttl_ms = Millis(100));
    let session = log.open_session();
    execute(log.wait(99), session, 1, submit());
    // A repeated call keeps the session alive, too.
    repeat(log.wait(99), session, 1, submit());
    repeat(log.wait(99), session, 1, submit());
    assert_eq!(log.wait(100).call(session, 1, submit()).reply, expired(session));
    assert_eq!(log.call(session, 2, submit()).reply, expired(session));
    assert_eq!(log.jobs().live_count(), 1);
    let message = SessionRefusal::Expired { session }.to_string();
    assert_eq!(message, "session 1 has expired");
}

#[test]
fn a_session_that_was_never_opened_is_refused() {
    let mut log = TestLog::new();
    assert_eq!(log.call(SessionId(7), 1, submit()).reply, expired(SessionId(7)));
    assert_eq!(log.jobs().live_count(), 0);
}

#[test]
fn with_too_many_sessions_the_longest_idle_one_is_dropped() {
    let mut log = TestLog::with_session_limits(|limits| limits.sessions_max = 2);
    let (a, b) = (log.open_session(), log.wait(1).open_session());
    log.wait(1).call(a, 1, submit());
    let c = log.open_session();
    assert_eq!(log.call(b, 1, submit()).reply, expired(b));
    for session in [a, c] {
        assert!(matches!(execute(&mut log, session, 2, submit()).reply, Reply::Submitted(Ok(_))));
    }
    // Among equally idle sessions, the one that was opened first is evicted.
    log.open_session();
    assert_eq!(log.call(a, 3, submit()).reply, expired(a));
}

#[test]
fn with_too_large_answers_the_longest_idle_session_is_dropped() {
    let mut log = TestLog::with_session_limits(|limits| limits.bytes_max = 200);
    let (a, b) = (log.open_session(), log.open_session());
    let bulk = |jobs| Op::Submit(Submit::of(vec![job(); jobs]));
    log.call(a, 1, bulk(20));
    log.wait(1).call(b, 1, bulk(20));
    repeat(&mut log, b, 1, bulk(20));
    log.wait(1).call(b, 2, bulk(40));
    assert_eq!(log.call(a, 1, bulk(20)).reply, expired(a));
    repeat(&mut log, b, 2, bulk(40)); // Only the latest answer is kept.
    // If a single answer is too large, its session is dropped, so that the call is never executed again.
    log.call(b, 3, bulk(100));
    let live = log.jobs().live_count();
    assert_eq!(log.call(b, 3, bulk(100)).reply, expired(b));
    assert_eq!(log.jobs().live_count(), live);
}

#[test]
fn sessions_are_restored() {
    let mut log = TestLog::new();
    let mut tables = tables::Tables::default();
    let session = log.open_session();
    log.submit(job());
    let first = log.call(session, 1, claim(1));
    tables.write(&log.machine.take_changes());
    log.machine = tables.restore().unwrap();
    assert!(log.machine.take_changes().tables.is_empty(), "restored rows are not written again");
    assert_eq!(log.call(session, 1, claim(1)), first);
    // An expired session is deleted from the tables.
    log.wait(limits::SESSION_TTL_MS.0).open_session();
    tables.write(&log.machine.take_changes());
    assert_eq!(tables.rows("sessions").len(), 1);
    log.machine = tables.restore().unwrap();
    assert_eq!(log.call(session, 1, claim(1)).reply, expired(session));
}

#[test]
fn the_state_hash_without_sessions_is_that_of_older_releases() {
    let mut log = TestLog::of_format(LogFormat(0));
    log.submit(keyed("k"));
    assert_eq!(log.machine.state_hash(), 0x4998_45cb_9588_f3db);
}
