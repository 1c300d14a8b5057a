//! Lost replies: the client sends its call again, and the cluster executes it once.

use std::sync::atomic::{AtomicBool, Ordering};

use raftdeck_shared::{
    client::{SESSION_EXPIRED, SESSION_HEADER, jobs},
    wire::{answer::Outcome, call, jobs_client::JobsClient},
};
use raftdeck_test_support::fake::{Answers, FakeNode, forward};
use tonic::{Response, Status};

use super::*;

/// A proxy in front of a node, which drops the next reply on request.
struct Proxy {
    node: JobsClient<Channel>,
    lose: AtomicBool,
}

impl Proxy {
    async fn before(node: &Node) -> (FakeNode<Proxy>, Client) {
        // A node that does not lead yet would redirect the client past the proxy.
        wait_for("a leader", TIMEOUT, async || Ok(node.admin().members(wire::MembersRequest {}).await?)).await;
        let node = jobs(channel(&node.api.to_string()).unwrap());
        let proxy = FakeNode::start(Proxy { node, lose: AtomicBool::new(false) });
        let address = proxy.api.to_string();
        (proxy, Client::new([address]).unwrap())
    }

    fn lose_next_reply(&self) {
        self.lose.store(true, Ordering::Relaxed);
    }
}

#[tonic::async_trait]
impl Answers for Proxy {
    async fn call(&self, request: call::Request) -> Result<Outcome, Status> {
        let outcome = forward(&self.node, request).await;
        let is_lost = self.lose.swap(false, Ordering::Relaxed);
        if is_lost { Err(Status::unavailable("lost on the way")) } else { outcome }
    }

    async fn open_session(&self) -> Result<wire::OpenSessionReply, Status> {
        self.node.clone().open_session(wire::OpenSessionRequest {}).await.map(Response::into_inner)
    }

    async fn list(&self, request: wire::ListRequest) -> Result<wire::ListReply, Status> {
        self.node.clone().list(request).await.map(Response::into_inner)
    }
}

/// The indexes of the log entries with this summary.
async fn entries(node: &Node, summary: &str) -> Vec<u64> {
    let request = wire::LogRangeRequest { from: 1, limit: 1000, with_payload: false };
    let rows = node.admin().log_range(request).await.unwrap().into_inner().rows;
    rows.into_iter().filter(|row| row.summary == summary).map(|row| row.index).collect()
}

async fn available(client: &Client) -> Vec<u64> {
    let states = vec![JobState::Available.into()];
    let list = client.list(wire::ListRequest { states, ..Default::default() }, TIMEOUT).await.unwrap();
    list.jobs.iter().map(|job| job.id).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_whose_reply_was_lost_is_executed_once() {
    let node = Node::start(0).await;
    let (proxy, client) = Proxy::before(&node).await;

    proxy.lose_next_reply();
    let submitted = client.submit(job("echo", "x"), TIMEOUT).await.unwrap();
    let sent = entries(&node, "submit 1 job").await;
    assert_eq!(sent.len(), 1, "the repeated call does not enter the log");
    assert_eq!(
        (submitted.id, submitted.index, submitted.duplicate),
        (1, sent[0], false),
        "the reply is that of the first attempt"
    );
    proxy.lose_next_reply();
    let bulk = client.submit_bulk(vec![job("echo", "y"), job("echo", "z")], TIMEOUT).await.unwrap();
    assert_eq!(bulk.iter().map(|job| job.id).collect::<Vec<_>>(), [2, 3]);
    assert_eq!(available(&client).await, [3, 2, 1]);

    let claim = wire::ClaimRequest {
        worker: "w".into(),
        handlers: vec!["echo".into()],
        max_jobs: 2,
        lease_ms: 60_000,
        ..Default::default()
    };
    proxy.lose_next_reply();
    let claimed = client.claim(claim.clone()).await.unwrap();
    let sent = entries(&node, "claim up to 2 jobs for w").await;
    assert_eq!(sent.len(), 2);
    assert_eq!(claimed.index, sent[0]);
    let given: Vec<_> = claimed.jobs.iter().map(|job| (job.id, job.token, &job.payload[..])).collect();
    assert_eq!(given, [(1, sent[0], &b"x"[..]), (2, sent[0], b"y")]);
    assert_eq!(available(&client).await, [3], "the second attempt took no other jobs");

    let token = LeaseToken(claimed.index);
    proxy.lose_next_reply();
    let acked = client.ack(JobId(1), token, "r".into(), TIMEOUT).await.unwrap();
    assert_eq!((acked.state(), acked.repeated_call), (JobState::Completed, false));
    let lease = Some(wire::LeaseRef { job: 2, token: token.0 });
    proxy.lose_next_reply();
    let failed =
        client.fail(wire::Failure { lease, retry_after_ms: Some(60_000), ..Default::default() }, TIMEOUT).await;
    assert_eq!(failed.unwrap().state(), JobState::Retryable);
    proxy.lose_next_reply();
    let cancelled = client.cancel(JobId(3), TIMEOUT).await.unwrap();
    let sent = entries(&node, "cancel job 3").await;
    assert_eq!((cancelled.state(), cancelled.index, sent.len()), (JobState::Cancelled, sent[0], 1));

    // A retried claim that finds no new jobs returns the jobs of the first attempt.
    let last = client.submit(job("echo", "last"), TIMEOUT).await.unwrap();
    proxy.lose_next_reply();
    let claimed = client.claim(claim).await.unwrap();
    assert_eq!(claimed.jobs.iter().map(|job| job.id).collect::<Vec<_>>(), [last.id]);
    assert_eq!(entries(&node, "open a session").await.len(), 1, "one call at a time is one session");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_breaks_the_order_of_its_session_is_refused() {
    let node = Node::start(0).await;
    let mut jobs = JobsClient::new(channel(&node.api.to_string()).unwrap());
    let mut submit = async |id, seq, payload: &str| {
        let session = Some(wire::SessionCall { id, seq });
        let request = wire::SubmitRequest { job: Some(job("echo", payload)), session };
        jobs.submit(request).await.map(|reply| reply.into_inner().job.unwrap().id).map_err(|status| {
            assert_eq!(status.code(), Code::FailedPrecondition);
            let code = status.metadata().get(SESSION_HEADER).unwrap().to_str().unwrap().to_owned();
            (code, status.message().to_owned())
        })
    };
    let refused = |code: &str, message: &str| Err((code.to_owned(), message.to_owned()));
    let opened = wait_for("a leader", TIMEOUT, async || {
        let mut jobs = JobsClient::new(channel(&node.api.to_string()).unwrap());
        Ok(jobs.open_session(wire::OpenSessionRequest {}).await?.into_inner())
    })
    .await;
    let id = opened.session;
    assert_eq!(opened.idle_ms_max, 3_600_000);
    assert_eq!(submit(id, 2, "x").await, Ok(1));
    assert_eq!(submit(id, 2, "x").await, Ok(1));
    assert_eq!(
        submit(id, 2, "y").await,
        refused("reused", &format!("call 2 of session {id} was used for another request"))
    );
    assert_eq!(submit(id, 1, "x").await, refused("overtaken", &format!("call 1 of session {id} arrived after call 2")));
    assert_eq!(submit(id + 1, 1, "x").await, refused(SESSION_EXPIRED, &format!("session {} has expired", id + 1)));
    assert_eq!(submit(id, 3, "x").await, Ok(2));
    node.stop().await;
}
