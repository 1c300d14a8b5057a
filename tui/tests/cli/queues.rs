//! Retry, pause and resume, with a fake node.

use raftdeck_shared::wire::{HandlerFigures, Job, JobState, ListReply, QueueStatus, RetryReply};

use super::{call_at, error, fake::fake_leader, ok};

fn retried(state: JobState, changed: bool, refused: &str) -> RetryReply {
    RetryReply { state: state.into(), index: 60, changed, refused: refused.into(), overrode: false }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_makes_a_waiting_job_available_and_is_refused_for_other_states() {
    let fake = fake_leader(|script| {
        script.states = vec![JobState::Retryable];
        script.retried = retried(JobState::Available, true, "");
    });
    let set_reply = |reply| fake.script.lock().unwrap().retried = reply;
    assert_eq!(call_at(&fake, &["retry", "7"]).await, ok("job 7 is available now"));
    let json = r#"{"id":7,"state":"available","index":60,"overrode":false,"dependents":[],"refusals":[]}"#;
    assert_eq!(call_at(&fake, &["retry", "7", "--json"]).await, ok(json));
    set_reply(retried(JobState::Available, false, ""));
    assert_eq!(call_at(&fake, &["retry", "7"]).await, ok("job 7 was available already"));
    set_reply(retried(JobState::Running, false, "job 7 is already running (token 9)"));
    let running = "job 7 is already running (token 9)";
    assert_eq!(call_at(&fake, &["retry", "7"]).await, error(1, running));
    set_reply(retried(JobState::Completed, false, "job 7 is completed"));
    assert_eq!(call_at(&fake, &["retry", "7"]).await, error(1, "job 7 is completed: there is nothing to retry"));
    assert!(fake.script.lock().unwrap().submitted.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_goes_through_all_pages_and_a_wrong_filter_is_refused() {
    let job = |id| Job { id, state: JobState::Discarded.into(), ..Job::default() };
    let page = |jobs: &[u64], next_before| ListReply {
        jobs: jobs.iter().map(|id| job(*id)).collect(),
        more: next_before > 0,
        next_before,
        ..ListReply::default()
    };
    let fake = fake_leader(|script| {
        // The middle page has no matching job.
        script.pages = vec![page(&[9, 8], 8), page(&[], 5), page(&[3], 0)];
    });
    let listed: serde_json::Value =
        serde_json::from_str(&call_at(&fake, &["jobs", "--state", "discarded", "--json"]).await.1).unwrap();
    assert_eq!(Vec::from_iter(listed["jobs"].as_array().unwrap().iter().map(|job| job["id"].clone())), [9, 8, 3]);
    assert_eq!(fake.script.lock().unwrap().requests, ["list [7] before 0", "list [7] before 8", "list [7] before 5"]);
    let empty = "invalid value '' for '--error <TEXT>': it is empty, which would select all jobs; expected a text";
    for command in ["jobs", "errors", "purge"] {
        assert_eq!(call_at(&fake, &[command, "--error", ""]).await, error(2, empty), "{command}");
    }
    let wrong = "completed jobs cannot be retried, only discarded, cancelled, retryable, scheduled";
    assert_eq!(call_at(&fake, &["retry", "--state", "completed"]).await, error(2, wrong));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_of_several_jobs_reports_all_refusals_in_one_line() {
    let fake = fake_leader(|script| {
        // The jobs complete between the plan and the retry.
        script.states = vec![JobState::Retryable];
        script.retried = retried(JobState::Completed, false, "job 7 is completed");
    });
    let line = "job 7 is completed: there is nothing to retry; job 7 is completed: there is nothing to retry";
    assert_eq!(call_at(&fake, &["retry", "7", "8"]).await, error(1, line));
    assert_eq!(fake.script.lock().unwrap().requests, ["retry 7", "retry 8"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn pausing_a_node_name_suggests_freeze() {
    let fake = fake_leader(|_| {});
    let line = "n1 is a node, and no queue has this name; to freeze the node, use `raftdeck freeze n1`";
    assert_eq!(call_at(&fake, &["pause", "n1"]).await, error(1, line));
    assert!(fake.script.lock().unwrap().requests.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_are_paused_resumed_and_listed() {
    let fake = fake_leader(|script| {
        let mail = QueueStatus { name: "mail".into(), available: 12, paused: true, ..QueueStatus::default() };
        let figures = HandlerFigures {
            handler: "send".into(),
            completed: 12,
            failed: 1,
            run_p50_ms: 1_500,
            ..Default::default()
        };
        let busy = QueueStatus { name: "a".into(), running: 1, handlers: vec![figures], ..QueueStatus::default() };
        script.status.queues = vec![busy, mail];
    });
    let paused = "queue mail paused; running jobs finish";
    assert_eq!(call_at(&fake, &["pause", "mail"]).await, ok(paused));
    assert_eq!(call_at(&fake, &["pause", "mail"]).await, ok("queue mail is already paused"));
    let json = r#"{"queue":"mail","paused":false,"changed":true,"index":61}"#;
    assert_eq!(call_at(&fake, &["resume", "mail", "--json"]).await, ok(json));
    assert_eq!(call_at(&fake, &["resume", "mail"]).await, ok("queue mail is not paused"));
    assert_eq!(fake.script.lock().unwrap().requests, ["pause mail", "pause mail", "resume mail", "resume mail"]);
    let list = "\
QUEUE  AVAILABLE  RUNNING  SCHEDULED  RETRYABLE  COMPLETED  CANCELLED  DISCARDED  PAUSED
a              0        1          0          0          0          0          0  -
mail          12        0          0          0          0          0          0  yes

QUEUE  HANDLER  OLDEST WAITS  JOBS/S   FAILED  WAIT P50  WAIT P99  RUN P50  RUN P99
a      send                -  12000.0       1  0ms       0ms       1.5s     0ms";
    assert_eq!(call_at(&fake, &["queues"]).await, ok(list));
    let json = concat!(
        r#"{"queues":[{"name":"a","available":0,"running":1,"scheduled":0,"retryable":0,"blocked":0,"suspended":0,"completed":0,"cancelled":0,"#,
        r#""discarded":0,"paused":false,"handlers":[{"handler":"send","oldest_waits_ms":null,"completed_per_s":12000.0,"#,
        r#""completed":12,"failed":1,"wait_p50_ms":0,"wait_p99_ms":0,"run_p50_ms":1500,"run_p99_ms":0}]},{"name":"mail","available":12,"running":0,"scheduled":0,"retryable":0,"blocked":0,"suspended":0,"#,
        r#""completed":0,"cancelled":0,"discarded":0,"paused":true,"handlers":[]}]}"#,
    );
    assert_eq!(call_at(&fake, &["queues", "--json"]).await, ok(json));
}
