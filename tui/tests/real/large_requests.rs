//! Tests that oversized or excessive requests fail without affecting anything else.

use raftdeck_shared::{
    calls::{CALLS_MAX, ERROR_TEXT_BYTES_MAX},
    operations::OperationRequest,
    wire::{self, answer::Outcome},
};
use raftdeck_test_support::{cluster::Cluster, report::lacks};
use tokio::time::timeout;
use tonic::Code;

use super::{
    TIMEOUT,
    http::{JSON, send},
    users::claim,
};

#[tokio::test]
async fn long_lists_and_long_errors_are_refused_in_a_line_that_clients_read() {
    if lacks(&["curl"]) {
        return;
    }
    let cluster = Cluster::with_http("--nodes 1");
    let refusal = "bulk is 20000 jobs, the limit is 1000";
    let bulk = wire::SubmitBulkRequest { jobs: vec![wire::NewJob::default(); 20_000], ..Default::default() };
    assert_eq!(cluster.jobs("n1").submit_bulk(bulk.clone()).await.unwrap_err().message(), refusal);
    assert!(cluster.client(None).call(bulk, TIMEOUT).await.unwrap_err().to_string().contains(refusal));
    let body = format!(r#"{{"jobs": [{}]}}"#, vec!["{}"; 20_000].join(","));
    let (status, error) = send(&cluster, 0, "POST /v1/bulks", &[JSON], &body);
    assert!(status == 400 && error["error"].as_str().unwrap().ends_with(refusal), "{error}");

    let search = wire::SearchAuditRequest { limit: 1, outcome: "\u{e4}".repeat(50_000), ..Default::default() };
    let status = cluster.admin(0).search_audit(search).await.unwrap_err();
    assert!(status.message().len() <= ERROR_TEXT_BYTES_MAX && status.message().ends_with("unknown"), "{status}");
}

#[tokio::test]
async fn a_stream_full_of_claims_still_takes_a_submit() {
    let cluster = Cluster::start(1, "");
    let call = |number, request| wire::Call { number, request: Some(request), ..Default::default() };
    let waiting = wire::ClaimRequest { wait_ms: 30_000, ..claim() };
    let claims = Vec::from_iter((1..=CALLS_MAX as u64).map(|number| call(number, waiting.clone().into_call())));
    let job = Some(wire::NewJob { handler: "echo".into(), ..Default::default() });
    let submit = vec![call(0, wire::SubmitRequest { job, ..Default::default() }.into_call())];
    let frames = [claims, submit].map(|calls| wire::CallFrame { calls, ..Default::default() });
    let mut answers = cluster.jobs("n1").calls(tokio_stream::iter(frames)).await.unwrap().into_inner();
    loop {
        for answer in timeout(2 * TIMEOUT, answers.message()).await.unwrap().unwrap().unwrap().answers {
            match answer.outcome.unwrap() {
                Outcome::Failure(failure) => assert_eq!(Code::from(failure.code), Code::ResourceExhausted),
                Outcome::Submit(_) => return,
                other => panic!("the submit has waited for the end of a claim: {other:?}"),
            }
        }
    }
}
