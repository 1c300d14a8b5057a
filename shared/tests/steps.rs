//! Tests job steps against a fake node that temporarily fails to record them.

use std::{
    future::pending,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use raftdeck_shared::{
    client::Client,
    wire::{self, answer::Outcome, call::Request},
    worker::{Job, Options, Worker},
};
use raftdeck_test_support::fake::{Answers, FakeNode};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};
use tonic::Status;

const LEASE_MS: u64 = 120_000;

struct Outage {
    until: Instant,
    has_job: AtomicBool,
}

#[tonic::async_trait]
impl Answers for Outage {
    async fn call(&self, request: Request) -> Result<Outcome, Status> {
        match request {
            Request::Register(_) => Ok(Outcome::Register(Default::default())),
            Request::Claim(_) if self.has_job.swap(false, Ordering::Relaxed) => {
                let job =
                    wire::ClaimedJob { id: 1, handler: "charge".into(), lease_ms: LEASE_MS, ..Default::default() };
                Ok(Outcome::Claim(wire::ClaimReply { jobs: vec![job], ..Default::default() }))
            }
            Request::Report(_) if Instant::now() >= self.until => Ok(Outcome::Report(Default::default())),
            _ => Err(Status::unavailable("no leader")),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_outlasts_an_outage_that_is_shorter_than_its_lease() {
    let node = FakeNode::in_memory(Outage { until: Instant::now() + Duration::from_secs(30), has_job: true.into() });
    let client = Client::new([node.api.to_string()]).unwrap();
    let (sender, mut recorded) = mpsc::unbounded_channel();
    let handler = move |job: Job| {
        let sender = sender.clone();
        async move {
            let outcome = job.step("pay", async { Ok("paid".into()) }).await;
            sender.send(outcome.is_ok()).unwrap();
            outcome
        }
    };
    let options = Options { lease_ms: LEASE_MS, ..Options::default() };
    tokio::spawn(Worker::new("w", client, options).handle("charge", handler).run(pending::<()>()));
    assert_eq!(timeout(Duration::from_millis(LEASE_MS), recorded.recv()).await, Ok(Some(true)));
}
