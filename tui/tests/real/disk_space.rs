//! Disks without free space, on real processes: submits are refused, and everything else works.

use std::time::Duration;

use raftdeck_shared::{
    client::ClientError,
    ids::{JobId, LeaseToken},
    wire::{ClaimRequest, JobState, NewJob},
};
use raftdeck_test_support::{
    cluster::Cluster,
    wait::{wait_for, wanted},
};
use tonic::Code;

use super::TIMEOUT;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn submits_are_refused_while_a_majority_is_low_on_disk_space() {
    let cluster = Cluster::start(3, "[handlers.later]\nexternal = true\n");
    let client = cluster.client(None);
    let submit = async |timeout| {
        let job = NewJob { handler: "later".into(), ..Default::default() };
        client.submit(job, timeout).await
    };
    submit(TIMEOUT).await.unwrap();
    let claim = ClaimRequest {
        worker: "w".into(),
        handlers: vec!["later".into()],
        max_jobs: 1,
        lease_ms: 60_000,
        ..Default::default()
    };
    let taken = client.claim(claim).await.unwrap().jobs.remove(0);

    let low = |node| assert_eq!(cluster.call(&["disk", node, "--low"]).code, 0);
    low("n1");
    wait_for("n1 to report it", TIMEOUT, async || {
        wanted(cluster.call(&["status"]), |status| {
            status.out.contains("\n  as a result, n1: low on disk space: 0 MB free, the limit is ")
        })
    })
    .await;
    submit(TIMEOUT).await.expect("two of three nodes have space");
    low("n2");
    let refusal = wait_for("a refusal", TIMEOUT, async || {
        let outcome = submit(Duration::from_millis(300)).await;
        wanted(outcome, |outcome| matches!(outcome, Err(ClientError::Refused { .. }))).map(Result::unwrap_err)
    })
    .await;
    let ClientError::Refused { code: Code::ResourceExhausted, message } = &refusal else { panic!("{refusal:?}") };
    assert!(message.starts_with("no disk space for more jobs: n1 (0 MB free, the limit is "), "{message}");
    assert!(message.contains("), n2 (0 MB free, ") && !message.contains("n3"), "{message}");

    let settled = client.ack(JobId(taken.id), LeaseToken(taken.token), "done".into(), TIMEOUT).await.unwrap();
    assert_eq!(settled.state(), JobState::Completed);
    assert_eq!(cluster.call(&["purge", "--queue", "default"]).code, 0);
    assert_eq!(cluster.call(&["pause", "default"]).code, 0);

    low("n3");
    let backup = cluster.path("jobs.backup");
    let saved = cluster.call(&["backup", backup.to_str().unwrap()]);
    assert_eq!(saved.code, 0, "a backup needs no space on the nodes: {saved:?}");

    assert_eq!(cluster.call(&["heal"]).code, 0);
    submit(TIMEOUT).await.expect("there is room again");
}
