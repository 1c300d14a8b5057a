//! Tests the executor against a fake cluster, over gRPC.

mod fake;
mod starts;

use std::{collections::BTreeSet, time::Duration};

use futures_util::FutureExt as _;
use raftdeck_shared::{
    cluster::{ExecutorSettings, Handler, HandlerLimits},
    wire,
};
use raftdeck_test_support::{
    report::lacks,
    wait::{TIMEOUT, wait_for, wanted},
};
use tokio::time::{self, Instant};
use tonic::Code;

use self::fake::{Fixture, Renewing, Request, Settling, Watched};

/// Reports that it runs, starts a child process, and waits for it.
const FAMILY: &str = r#"exec 9>"$1"; echo up >&9; sleep 60 & wait"#;
/// The same, but ignores TERM.
const STUBBORN_FAMILY: &str = r#"trap "" TERM; exec 9>"$1"; echo up >&9; sleep 60 & wait"#;

/// Longer than any test takes, so this lease only ends when the test moves the clock.
const LONG_LEASE: Duration = Duration::from_secs(600);

fn command(argv: &[&str]) -> Handler {
    Handler { command: argv.iter().map(|&word| word.to_owned()).collect(), ..Handler::default() }
}

fn shell(script: &str) -> Handler {
    command(&["sh", "-c", script])
}

fn family(script: &str, processes: &Watched) -> Handler {
    command(&["sh", "-c", script, "sh", processes.path()])
}

fn settings(concurrency: u32, lease_ms: u64) -> ExecutorSettings {
    ExecutorSettings { concurrency, lease_ms, drain_ms: 0 }
}

fn with_long_lease() -> ExecutorSettings {
    settings(1, 1000 * LONG_LEASE.as_secs())
}

fn result(request: Request) -> String {
    match request {
        Request::Ack(ack) => String::from_utf8(ack.result.into()).unwrap(),
        other => panic!("not an ack: {other:?}"),
    }
}

fn failure(request: Request) -> wire::Failure {
    match request {
        Request::Fail(failure) => failure,
        other => panic!("not a failure: {other:?}"),
    }
}

async fn run_one(handler: Handler, payload: &[u8]) -> Request {
    let mut cluster = Fixture::start([("it", handler)], settings(1, 10_000)).await;
    cluster.give("it", payload, |_| {});
    cluster.settled().await
}

#[tokio::test(start_paused = true)]
async fn built_in_handlers_do_what_their_names_say() {
    let mut cluster = Fixture::start([], settings(1, 10_000)).await;
    cluster.give("echo", b"hello", |_| {});
    assert_eq!(result(cluster.settled().await), "hello");
    cluster.give("sleep", b"3", |_| {});
    assert_eq!(result(cluster.settled().await), "slept 3 ms");
    cluster.give("fail", b"no luck", |_| {});
    let failed = failure(cluster.settled().await);
    assert_eq!((failed.error.as_str(), failed.non_retryable, failed.retry_after_ms), ("no luck", false, None));
    cluster.give("sleep", b"long", |_| {});
    let failed = failure(cluster.settled().await);
    assert_eq!(failed.error, "expected a number of milliseconds, got \"long\"");
    assert!(failed.non_retryable);
    cluster.give("sleep", b"60000", |job| job.timeout_ms = 20);
    assert_eq!(failure(cluster.settled().await).error, "timed out after 20 ms");
}

#[tokio::test]
async fn a_claim_names_only_the_handlers_of_this_node() {
    let external = Handler { external: true, ..Handler::default() };
    let mut cluster = Fixture::start([("count", command(&["wc"])), ("elsewhere", external)], settings(3, 10_000)).await;
    let claim = cluster.claim().await;
    assert_eq!(claim.handlers, ["count", "echo", "fail", "sleep"]);
    assert_eq!((claim.worker.as_str(), claim.max_jobs, claim.lease_ms), ("n1", 3, 10_000));
}

#[tokio::test]
async fn a_program_gets_its_payload_and_a_clean_environment() {
    let script = r#"env | cut -d= -f1 | grep -vx -e PWD -e SHLVL -e _ -e OLDPWD -e TZ | sort | tr '\n' ' '
        echo "$JOB_ID $ATTEMPT $QUEUE $FENCE_TOKEN $DEADLINE"; ls -A | wc -l; cat; : > litter; pwd"#;
    let mut cluster = Fixture::start([("it", shell(script))], settings(1, 10_000)).await;
    let job = cluster.give("it", b"the payload\n", |job| job.queue = "mail".into());
    let text = result(cluster.settled().await);
    let lines: Vec<&str> = text.lines().map(str::trim).collect();
    let values = format!("{} 1 mail {} {}", job.id, job.token, job.deadline_ms);
    assert_eq!(
        lines[0],
        format!("ATTEMPT DEADLINE FENCE_TOKEN HOME JOB_ID LANG PATH QUEUE STEPS_FILE TMPDIR {values}")
    );
    assert_eq!(lines[1..3], ["0", "the payload"], "{text}");
    assert!(lines[3].contains(&format!("/work/job-{}-", job.id)), "{text}");
    // Removed before the job was settled.
    assert!(!std::path::Path::new(lines[3]).exists());
}

#[tokio::test]
async fn a_payload_larger_than_a_pipe_arrives_and_long_output_keeps_its_end() {
    let payload: Vec<u8> = (0..100_000).flat_map(|n| format!("{n:09}\n").into_bytes()).collect();
    let Request::Ack(ack) = run_one(command(&["cat"]), &payload).await else { panic!("not an ack") };
    assert!(ack.lacks_result && ack.result.starts_with(b"no result: it is 1000000 bytes, the limit is 65536\n"));
    assert!(ack.result.ends_with(b"000099998\n000099999"), "{ack:?}");
}

#[tokio::test]
async fn an_output_of_the_largest_size_is_whole() {
    let payload = "x".repeat(raftdeck_types::limits::RESULT_BYTES_MAX);
    assert_eq!(result(run_one(command(&["cat"]), payload.as_bytes()).await), payload);
}

#[tokio::test]
async fn a_program_starts_without_a_result_only_if_that_is_optional_and_then_learns_why() {
    let mut cluster = Fixture::start([("it", shell("echo \"$MISSING_RESULTS\""))], settings(1, 10_000)).await;
    let [completed, discarded] = [wire::JobState::Completed, wire::JobState::Discarded].map(i32::from);
    let missing_result = "job 7 has no result".into();
    let needed = wire::ParentJob { id: 7, state: completed, missing_result, ..Default::default() };
    cluster.give("it", b"", |job| job.parents = vec![needed.clone()]);
    let refused = failure(cluster.settled().await);
    assert!(refused.non_retryable && refused.error.starts_with("not started: job 7 has no result"), "{refused:?}");

    let optional = wire::ParentJob { result_is_optional: true, ..Default::default() };
    let parents = vec![
        wire::ParentJob { result_is_optional: true, ..needed },
        wire::ParentJob { id: 8, state: discarded, ..optional.clone() },
        wire::ParentJob { id: 9, state: completed, ..optional },
    ];
    cluster.give("it", b"", |job| job.parents = parents);
    assert_eq!(result(cluster.settled().await), "job 7 has no result\njob 8 is discarded\n");
}

#[tokio::test]
async fn a_panic_of_a_rust_program_is_retried() {
    for (code, is_final) in [(100, true), (101, false), (102, true)] {
        assert_eq!(failure(run_one(shell(&format!("exit {code}")), b"").await).non_retryable, is_final, "{code}");
    }
}

#[tokio::test]
async fn a_program_need_not_read_its_payload() {
    assert_eq!(result(run_one(shell("echo fine"), &[b'x'; 1 << 20]).await), "fine\n");
}

#[tokio::test]
async fn a_failed_program_is_described_by_a_summary_and_its_output() {
    for (script, error, retry) in [
        ("echo first >&2; echo 'no such user' >&2; exit 3", "exit 3: no such user\nfirst\nno such user", true),
        ("exit 75", "exit 75", true),
        ("exit 99", "exit 99", true),
        ("echo bad order >&2; exit 100", "exit 100: bad order", false),
        ("exit 109", "exit 109", false),
        ("exit 110", "exit 110", true),
        ("echo working >&2; kill -9 $$", "killed by signal 9\nworking", true),
        ("kill -9 $$", "killed by signal 9", true),
    ] {
        let failed = failure(run_one(shell(script), b"").await);
        assert_eq!((failed.error.as_str(), !failed.non_retryable), (error, retry), "{script}");
    }
}

#[tokio::test]
async fn a_job_whose_program_has_vanished_is_given_back_and_no_other_is_claimed() {
    let directory = tempfile::tempdir().unwrap();
    let program = directory.path().join("program");
    std::os::unix::fs::symlink("/bin/sh", &program).unwrap();
    let handlers = [("it", command(&[program.to_str().unwrap()])), ("missing", command(&["no-such-program"]))];
    let mut cluster = Fixture::start(handlers, settings(1, 10_000)).await;
    assert_eq!(cluster.claim().await.handlers, ["echo", "fail", "it", "sleep"]);
    std::fs::remove_file(program).unwrap();
    cluster.give("it", b"", |job| job.max_attempts = 1);
    assert!(matches!(cluster.settled().await, Request::Release(_)));
    cluster.claim_where(|claim| claim.handlers == ["echo", "fail", "sleep"]).await;
}

#[tokio::test]
async fn a_timeout_ends_the_program_and_its_children() {
    for script in [FAMILY, STUBBORN_FAMILY] {
        let mut processes = Watched::new();
        let handler = Handler { timeout_ms: Some(60_000), ..family(script, &processes) };
        let mut cluster = Fixture::start([("it", handler)], with_long_lease()).await;
        cluster.give("it", b"", |job| job.timeout_ms = 120_000);
        processes.started().await;
        cluster.skip(Duration::from_secs(60)).await;
        let failed = failure(cluster.settled().await);
        assert_eq!((failed.error.as_str(), failed.non_retryable), ("timed out after 60000 ms", false));
        processes.ended().await;
    }
}

#[tokio::test]
async fn background_processes_end_with_their_program() {
    let mut processes = Watched::new();
    let script = r#"exec 9>"$1"; echo up >&9; sleep 60 & echo done"#;
    let mut cluster = Fixture::start([("it", family(script, &processes))], settings(1, 10_000)).await;
    cluster.give("it", b"", |_| {});
    assert_eq!(result(cluster.settled().await), "done\n");
    processes.ended().await;
}

#[tokio::test]
async fn a_process_that_left_the_group_does_not_delay_the_result() {
    if lacks(&["setsid"]) {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    // The script exits after its child has left the process group. The child holds the output open until the test ends.
    let child = format!("echo > left; while [ -d {} ]; do sleep 0.2; done", directory.path().display());
    let script = format!(r#"mkfifo left; setsid sh -c "{child}" & read -r _ < left; echo done"#);
    assert_eq!(result(run_one(shell(&script), b"").await), "done\n");
}

#[tokio::test]
async fn a_cancelled_job_is_stopped_and_reported_as_cancelled() {
    let mut processes = Watched::new();
    let mut cluster = Fixture::start([("it", family(FAMILY, &processes))], with_long_lease()).await;
    cluster.give("it", b"", |_| {});
    processes.started().await;
    cluster.renew_with(Renewing::Cancel);
    cluster.skip(LONG_LEASE / 2).await;
    let failed = failure(cluster.settled().await);
    assert_eq!((failed.error.as_str(), failed.non_retryable), ("cancelled", true));
    processes.ended().await;
}

#[tokio::test]
async fn a_job_whose_lease_was_lost_is_killed_and_not_settled() {
    let mut processes = Watched::new();
    let mut cluster = Fixture::start([("it", family(STUBBORN_FAMILY, &processes))], with_long_lease()).await;
    cluster.give("it", b"", |_| {});
    cluster.claim().await;
    processes.started().await;
    cluster.renew_with(Renewing::Refuse);
    cluster.skip(LONG_LEASE / 2).await;
    processes.ended().await;
    assert!(!cluster.until_claim().await.iter().any(Request::is_settlement));
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_cannot_be_renewed_stops_its_job_before_the_deadline() {
    let lease = Duration::from_secs(120);
    let mut cluster = Fixture::start([], settings(1, 1000 * lease.as_secs())).await;
    cluster.renew_with(Renewing::Silence);
    cluster.give("sleep", b"600000", |_| {});
    wait_for("the job to run", TIMEOUT, async || wanted(cluster.executing(), |jobs| *jobs == 1)).await;
    time::sleep(lease / 2).await;
    assert_eq!(cluster.executing(), 1);
    time::sleep(lease / 2 - Duration::from_millis(500)).await;
    assert_eq!(cluster.executing(), 0);
}

#[tokio::test]
async fn a_lease_that_cannot_be_renewed_ends_its_processes_and_is_not_settled() {
    let mut processes = Watched::new();
    let mut cluster = Fixture::start([("it", family(FAMILY, &processes))], with_long_lease()).await;
    cluster.renew_with(Renewing::Silence);
    cluster.give("it", b"", |_| {});
    cluster.claim().await;
    processes.started().await;
    cluster.skip(LONG_LEASE).await;
    processes.ended().await;
    assert!(!cluster.until_claim().await.iter().any(Request::is_settlement));
}

#[tokio::test(start_paused = true)]
async fn a_job_whose_lease_has_ended_on_arrival_is_not_started() {
    let mut cluster = Fixture::start([], settings(1, 10_000)).await;
    cluster.give("echo", b"", |job| job.lease_ms = 0);
    cluster.claim().await;
    assert!(!cluster.until_claim().await.iter().any(Request::is_settlement));
}

#[tokio::test(start_paused = true)]
async fn all_leases_are_renewed_together_until_their_jobs_end() {
    let mut cluster = Fixture::start([], settings(2, 1_200)).await;
    cluster.give_both(("sleep", b"4000"), ("sleep", b"4001"));
    let mut together = 0;
    let mut results = Vec::new();
    while results.len() < 2 {
        match cluster.next().await {
            Request::Heartbeat(request) if request.leases.len() == 2 => together += 1,
            Request::Heartbeat(_) | Request::Claim(_) => {}
            settled @ (Request::Ack(_) | Request::Fail(_) | Request::Release(_)) => results.push(result(settled)),
        }
    }
    results.sort();
    assert_eq!(results, ["slept 4000 ms", "slept 4001 ms"]);
    // A heartbeat is sent every 400 ms, so more than three show that the jobs outlived their first lease.
    assert!((4..=11).contains(&together), "{together}");
}

#[tokio::test(start_paused = true)]
async fn no_job_is_claimed_while_all_slots_are_taken() {
    let mut cluster = Fixture::start([], settings(2, 10_000)).await;
    cluster.give_both(("sleep", b"100"), ("sleep", b"60000"));
    let mut claims = Vec::new();
    loop {
        match cluster.next().await {
            Request::Claim(claim) => claims.push(claim.max_jobs),
            Request::Heartbeat(_) => {}
            Request::Ack(_) | Request::Fail(_) | Request::Release(_) => break,
        }
    }
    assert_eq!(claims, [2]);
    assert_eq!(cluster.claim().await.max_jobs, 1);
    assert_eq!(cluster.executing(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_ack_is_repeated_with_the_same_token_until_it_is_answered() {
    let mut cluster = Fixture::start([], settings(1, 10_000)).await;
    cluster.settle_with([Settling::Error(Code::ResourceExhausted), Settling::Error(Code::Unknown)]);
    let job = cluster.give("echo", b"x", |_| {});
    for _ in 0..3 {
        match cluster.settled().await {
            Request::Ack(ack) => assert_eq!(ack.lease, Some(wire::LeaseRef { job: job.id, token: job.token })),
            other => panic!("{other:?}"),
        }
    }
    assert!(!cluster.until_claim().await.iter().any(Request::is_settlement));
    // A refusal counts as an answer, so the ack is not retried.
    cluster.settle_with([Settling::Refuse]);
    cluster.give("echo", b"y", |_| {});
    assert_eq!(result(cluster.settled().await), "y");
    assert!(!cluster.until_claim().await.iter().any(Request::is_settlement));
}

#[tokio::test(start_paused = true)]
async fn a_report_beyond_the_limits_becomes_a_failure_that_is_not_retried() {
    let mut cluster = Fixture::start([], settings(1, 10_000)).await;
    cluster.settle_with([Settling::Error(Code::InvalidArgument)]);
    let job = cluster.give("echo", b"x", |_| {});
    assert_eq!(result(cluster.settled().await), "x");
    let failed = failure(cluster.settled().await);
    assert_eq!((failed.error.as_str(), failed.non_retryable), ("as scripted", true));
    assert_eq!(failed.lease, Some(wire::LeaseRef { job: job.id, token: job.token }));
    assert!(!cluster.until_claim().await.iter().any(Request::is_settlement));
    // If that is refused as well, the executor gives up.
    cluster.settle_with([Settling::Error(Code::InvalidArgument), Settling::Error(Code::InvalidArgument)]);
    cluster.give("echo", b"y", |_| {});
    cluster.settled().await;
    cluster.settled().await;
    assert!(!cluster.until_claim().await.iter().any(Request::is_settlement));
}

#[tokio::test(start_paused = true)]
async fn an_ack_is_repeated_only_until_the_lease_ends() {
    let mut cluster = Fixture::start([], settings(1, 1_500)).await;
    cluster.settle_with([Settling::Silence; 2]);
    // The first job frees its slot at once. The second keeps it until the executor gives up.
    for payload in ["first", "second"] {
        cluster.give("echo", payload.as_bytes(), |_| {});
        assert_eq!(result(cluster.settled().await), payload);
    }
    assert!(!cluster.until_claim().await.iter().any(Request::is_settlement));
}

#[tokio::test]
async fn a_stopping_node_ends_its_programs_and_returns_their_jobs() {
    let mut processes = Watched::new();
    let mut cluster = Fixture::start([("it", family(STUBBORN_FAMILY, &processes))], settings(2, 10_000)).await;
    cluster.give_both(("it", b""), ("sleep", b"60000"));
    processes.started().await;
    assert_eq!(cluster.executing(), 2);
    cluster.stop();
    let mut released = BTreeSet::new();
    for _ in 0..2 {
        match cluster.settled().await {
            Request::Release(lease) => released.insert(lease.job),
            other => panic!("{other:?}"),
        };
    }
    assert_eq!(released.len(), 2);
    cluster.stopped().await;
    processes.ended().await;
    assert_eq!(cluster.executing(), 0);
}

#[tokio::test]
async fn a_stopping_node_fails_a_started_job_that_has_one_attempt() {
    let mut processes = Watched::new();
    let mut cluster = Fixture::start([("it", family(FAMILY, &processes))], settings(1, 10_000)).await;
    cluster.give("it", b"", |job| job.max_attempts = 1);
    processes.started().await;
    cluster.stop();
    let error = failure(cluster.settled().await).error;
    assert_eq!(error, "interrupted because the worker stopped; not started again because max_attempts is 1");
    cluster.stopped().await;
}

#[tokio::test(start_paused = true)]
async fn a_stopping_node_returns_a_job_with_one_attempt_that_has_not_started() {
    let mut cluster = Fixture::start([], settings(1, 10_000)).await;
    cluster.answer_claims(false);
    cluster.give("sleep", b"60000", |job| job.max_attempts = 1);
    cluster.claim().await;
    cluster.stop();
    time::sleep(Duration::from_millis(20)).await;
    cluster.answer_claims(true);
    assert!(matches!(cluster.settled().await, Request::Release(_)));
    cluster.stopped().await;
}

#[tokio::test(start_paused = true)]
async fn a_stopping_node_returns_a_job_only_when_its_own_claim_cannot_get_it() {
    let mut cluster = Fixture::start([], settings(2, 10_000)).await;
    let job = cluster.give("sleep", b"60000", |_| {});
    cluster.claim_where(|claim| claim.max_jobs == 1).await;
    cluster.answer_claims(false);
    cluster.stop();
    let early = time::timeout(Duration::from_millis(200), cluster.settled()).await;
    assert!(early.is_err(), "{early:?}");
    cluster.answer_claims(true);
    assert!(matches!(cluster.settled().await, Request::Release(lease) if lease.job == job.id));
    cluster.stopped().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_stops_in_time_although_the_cluster_does_not_answer() {
    let mut cluster = Fixture::start([], settings(1, 10_000)).await;
    cluster.settle_with([Settling::Silence; 10]);
    // One job is being acknowledged. Another has the only slot, so that no claim is in flight.
    cluster.give("echo", b"", |_| {});
    cluster.settled().await;
    cluster.give("sleep", b"60000", |_| {});
    wait_for("a running job", TIMEOUT, async || wanted(cluster.executing(), |jobs| *jobs == 1)).await;
    let start = Instant::now();
    cluster.stop();
    cluster.stopped().await;
    assert!(start.elapsed() < Duration::from_millis(3_500), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_claim_without_an_answer_leaves_the_whole_time_for_returning_jobs() {
    let mut cluster = Fixture::start([], settings(2, 10_000)).await;
    cluster.settle_with([Settling::Silence; 10]);
    cluster.give("sleep", b"60000", |_| {});
    cluster.claim_where(|claim| claim.max_jobs == 1).await;
    cluster.answer_claims(false);
    let start = Instant::now();
    cluster.stop();
    cluster.stopped().await;
    // Two seconds for the claim, during which the job ends, and two for its release.
    assert_eq!(start.elapsed().as_secs(), 4);
}

#[tokio::test(start_paused = true)]
async fn a_stop_at_any_step_of_a_job_costs_it_no_attempt() {
    // The first report is accepted, loses its reply, or meets a change of the leader.
    for error in [None, Some(Code::Unknown), Some(Code::FailedPrecondition), Some(Code::Aborted)] {
        let mut acked = BTreeSet::new();
        for stop_ms in (0..100).step_by(5) {
            let mut cluster = Fixture::start([], settings(2, 10_000)).await;
            cluster.settle_with(error.map(Settling::Error));
            cluster.answer_claims(false);
            cluster.give("sleep", b"20", |_| {});
            cluster.claim().await;
            tokio::join!(
                time::sleep(Duration::from_millis(20)).map(|()| cluster.answer_claims(true)),
                time::sleep(Duration::from_millis(stop_ms)).map(|()| cluster.stop()),
            );
            cluster.stopped().await;
            for _ in 0..=usize::from(error.is_some()) {
                let report = cluster.settled().await;
                assert!(!matches!(report, Request::Fail(_)), "{error:?}, stop at {stop_ms} ms: {report:?}");
                acked.insert(matches!(report, Request::Ack(_)));
            }
        }
        assert_eq!(acked.len(), 2, "expected stops before and after the end of the job");
    }
}

#[tokio::test]
async fn a_program_cannot_exceed_or_raise_its_limits() {
    if lacks(&["prlimit"]) {
        return;
    }
    let limits =
        HandlerLimits { file_mb: 1.try_into().ok(), open_files: 20.try_into().ok(), ..HandlerLimits::default() };
    let script = "ulimit -Hn; head -c 2000000 /dev/zero >big; wc -c <big";
    assert_eq!(result(run_one(Handler { limits, ..shell(script) }, b"").await), "20\n1000000\n");
}

#[tokio::test]
async fn a_program_runs_as_its_own_user_or_not_at_all() {
    let of_user = |user: &str| Handler { user: Some(user.into()), ..shell("touch \"$PWD/file\" && id -un") };
    if rustix::process::getuid().is_root() {
        assert_eq!(result(run_one(of_user("nobody"), b"").await), "nobody\n");
    } else {
        assert!(crate::missing_requirement(&of_user("root")).unwrap().contains("needs root"));
    }
    assert_eq!(
        crate::missing_requirement(&of_user("nob")).unwrap(),
        "user \"nob\": expected the name of a user, or UID:GID"
    );
}
