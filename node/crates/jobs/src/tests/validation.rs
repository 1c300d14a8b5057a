//! Limits of requests and their messages, and the encoding of log entries.

use raftdeck_types::{Millis, Stamp};

use super::*;
use crate::DecodeError;

#[test]
fn operations_on_leases_have_limits() {
    let claim = |handlers: &[&str], max_jobs, lease_ms| {
        let handlers = handlers.iter().map(|&handler| handler.into()).collect();
        Op::Claim(Claim {
            worker: "w".into(),
            queues: vec![],
            handlers,
            max_jobs,
            lease_ms,
            round_robin: false,
            terms: Default::default(),
        })
        .validate()
    };
    assert_eq!(claim(&["h"], 1, Millis(30_000)), Ok(()));
    assert_eq!(message(claim(&[], 1, Millis(30_000))), "list of handlers is empty, at least one is needed");
    assert_eq!(message(claim(&["h"], 0, Millis(30_000))), "number of jobs to claim is 0, the limits are 1 to 1000");
    assert_eq!(message(claim(&["h"], 1, Millis(999))), "lease is 999 ms, the limits are 1000 to 86400000");
    let (job, token) = (JobId(1), LeaseToken(1));
    let ack = Ack::new(job, token, vec![0; RESULT_BYTES_MAX + 1].into());
    assert_eq!(message(Op::Ack(Acks { acks: vec![ack] }).validate()), "result is 65537 bytes, the limit is 65536");
    let failure = Failure { job, token, error: "e".repeat(4097), retry_after_ms: None, non_retryable: false };
    assert_eq!(
        message(Op::Fail(Failures { failures: vec![failure] }).validate()),
        "error is 4097 bytes, the limit is 4096"
    );
    let leases = vec![Lease { job, token }; 1001];
    let heartbeat = Op::Heartbeat(Heartbeat { leases, lease_ms: Millis(30_000) });
    assert_eq!(message(heartbeat.validate()), "heartbeat is 1001 leases, the limit is 1000");
    let pause = |queue: &str| Op::PauseQueue(PauseQueue { queue: queue.into(), paused: true }).validate();
    assert_eq!(pause("mail"), Ok(()));
    assert_eq!(message(pause("a b")), "queue name is \"a b\", only a-z A-Z 0-9 . _ - : are allowed");
}

#[test]
fn a_decoded_command_equals_the_encoded_one() {
    let (job_id, token) = (JobId(7), LeaseToken(9));
    let ops = [
        Op::Submit(Submit::of(vec![NewJob { payload: "\x00in".into(), ..keyed("k") }, NewJob::default()])),
        Op::Claim(Claim {
            worker: "w".into(),
            queues: vec!["q".into()],
            handlers: vec![],
            max_jobs: 3,
            lease_ms: Millis(4),
            round_robin: false,
            terms: Default::default(),
        }),
        Op::Heartbeat(Heartbeat { leases: vec![Lease { job: job_id, token }], lease_ms: Millis(5) }),
        Op::Ack(Acks { acks: vec![Ack::new(job_id, token, Bytes::from_static(b"out"))] }),
        Op::Fail(Failures {
            failures: vec![Failure {
                job: job_id,
                token,
                error: "boom".into(),
                retry_after_ms: Some(Millis(1)),
                non_retryable: true,
            }],
        }),
        Op::Cancel(Cancel { job: job_id }),
        Op::Tick,
        Op::OPEN_SESSION,
        Op::Retry(Retry::of(job_id)),
        Op::PauseQueue(PauseQueue { queue: "mail".into(), paused: true }),
    ];
    for op in &ops {
        for session in [None, Some(SessionCall { session: SessionId(300), seq: u64::MAX })] {
            let command = Command::of(Stamp::MAX, op.clone(), session);
            assert_eq!(Command::decode(&command.encode()), Ok(command));
        }
    }
    let calls = ops.map(|op| Call::of(op).in_session(Some(SessionCall { session: SessionId(300), seq: 7 }))).to_vec();
    let together = Command { stamp_ms: Stamp(5), elapsed_ms: None, calls };
    assert_eq!(Command::decode(&together.encode()), Ok(together));
}

/// Later releases must read these entries. If this test fails, the log format has changed.
#[test]
fn the_log_format_has_not_changed() {
    let cancel = Op::Cancel(Cancel { job: JobId(7) });
    assert_eq!(Command::of(Stamp(300), cancel.clone(), None).encode().as_ref(), [1, 0xac, 2, 5, 7]);
    let session = Some(SessionCall { session: SessionId(4), seq: 3 });
    assert_eq!(Command::of(Stamp(300), cancel.clone(), session).encode().as_ref(), [2, 0xac, 2, 5, 7, 4, 3]);
    let calls = vec![Call::of(cancel.clone()).in_session(session), Call::of(cancel)];
    assert_eq!(
        Command { stamp_ms: Stamp(300), elapsed_ms: None, calls }.encode().as_ref(),
        [3, 0xac, 2, 2, 5, 7, 1, 4, 3, 5, 7, 0]
    );
    let ack = Ack::new(JobId(7), LeaseToken(9), Bytes::from_static(b"ok"));
    let ack = Command::of(Stamp(1), Op::Ack(Acks { acks: vec![ack] }), None);
    assert_eq!(ack.encode().as_ref(), [1, 1, 3, 1, 7, 9, 2, b'o', b'k']);
    let retry = Command::of(Stamp(1), Op::Retry(Retry::of(JobId(7))), None);
    assert_eq!(retry.encode().as_ref(), [1, 1, 8, 7]);
    let pause = Command::of(Stamp(1), Op::PauseQueue(PauseQueue { queue: "q".into(), paused: true }), None);
    assert_eq!(pause.encode().as_ref(), [1, 1, 9, 1, b'q', 1]);
    let delete = Command::of(Stamp(1), Op::Delete(Delete { jobs: vec![JobId(7)] }), None);
    assert_eq!(delete.encode().as_ref(), [1, 1, 15, 1, 7]);
}

#[test]
fn invalid_bytes_give_a_readable_error() {
    let decode = |bytes: &[u8]| Command::decode(&Bytes::copy_from_slice(bytes)).unwrap_err();
    assert_eq!(decode(&[]), DecodeError::Empty);
    assert_eq!(decode(&[5, 0]).to_string(), "format version 5 is unknown, this release reads versions up to 4");
    let job = Job::decode(&[2, 0]).unwrap_err();
    assert_eq!(job.to_string(), "format version 2 is unknown, this release reads versions up to 1");
    assert!(matches!(decode(&[2, 0, 6]), DecodeError::Malformed(_)), "no call");
    assert_eq!(decode(&[1, 0, 6, 99]), DecodeError::Trailing(1));
    assert!(matches!(decode(&[1, 0, 200]), DecodeError::Malformed(_)));
    // A list whose declared length exceeds the available memory.
    assert!(matches!(decode(&[1, 0, 0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1]), DecodeError::Malformed(_)));
}

#[test]
fn state_names_can_be_parsed() {
    for state in JobState::ALL {
        assert_eq!(state.as_str().parse(), Ok(state));
        assert_eq!(format!("{state:>10}").trim(), state.as_str());
    }
    assert!("done".parse::<JobState>().unwrap_err().to_string().starts_with("\"done\" is not a job state"));
}

/// A token is its claim's log index. If one entry could release and reclaim a job, two leases would share a token.
#[test]
fn a_claim_never_follows_a_failure_in_the_same_entry() {
    let claim = Op::Claim(Claim {
        worker: "w".into(),
        queues: vec![],
        handlers: vec!["h".into()],
        max_jobs: 1,
        lease_ms: Millis(1),
        round_robin: false,
        terms: Default::default(),
    });
    let failure = Failure {
        job: JobId(1),
        token: LeaseToken(1),
        error: "boom".into(),
        retry_after_ms: Some(Millis::ZERO),
        non_retryable: false,
    };
    let fail = Op::Fail(Failures { failures: vec![failure] });
    let submit = Op::Submit(Submit::of(vec![job()]));
    let mut command = Command::of(Stamp(1), submit.clone(), None);
    for op in [&claim, &claim, &fail, &submit] {
        assert!(command.can_append(op), "{op:?}");
        command.calls.push(Call::of(op.clone()));
    }
    assert!(!command.can_append(&claim), "after a fail");
    let release = Op::Release(Release { leases: vec![], delay_ms: Millis::ZERO, misfit: None });
    assert!(!Command::of(Stamp(1), release, None).can_append(&claim), "after a release");
    for alone in [Op::Tick, Op::OPEN_SESSION] {
        assert!(!command.can_append(&alone), "{alone:?} joins others");
        let command = Command::of(Stamp(1), alone, None);
        assert!(
            [&claim, &fail, &submit, &Op::Tick].iter().all(|op| !command.can_append(op)),
            "others join {command:?}"
        );
    }
}
