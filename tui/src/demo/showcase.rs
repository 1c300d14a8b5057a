//! Sample activity that gives every list in the demo's console something to show: a schedule, a queue limit, a worker
//! that reports progress, a job pipeline, a key, and a lock that two clients take turns holding.

use std::{sync::Arc, time::Duration};

use raftdeck_admin::{
    connect::{
        CALL_TIMEOUT, Target,
        poll::{self, PollResult},
    },
    failure::Failure,
};
use raftdeck_shared::{
    client::{Client, Keys, Lock},
    wire::{After, NewJob, QueueLimits, Schedule, SetLimitsRequest, SetScheduleRequest},
    worker::{Job, Options, Outcome, Worker},
};
use tokio::{task::JoinSet, time::sleep};

use super::LEASE_MS;

/// The worker's queue. Its limit is lower than the number of jobs that arrive at once.
const QUEUE: &str = "video";
const RUNNING_MAX: u32 = 2;

const FRAMES: u64 = 20;
const FRAME: Duration = Duration::from_millis(200);

/// The number of encoding jobs in a pipeline. A final job waits for all of them, and then publishes the video.
const PARTS: usize = 6;
/// The interval between pipelines, long enough for each to finish before the next starts.
const PIPELINE_EVERY: Duration = Duration::from_secs(16);

const LOCK_HELD_FOR: Duration = Duration::from_secs(8);

/// Starts the sample activity, which runs until the returned set is dropped.
pub(crate) async fn start(target: &Target) -> Result<JoinSet<()>, Failure> {
    let client = Arc::new(target.client()?);
    let keys = target.keys()?;
    let mut tasks = JoinSet::new();
    let options = Options { queues: vec![QUEUE.into()], lease_ms: LEASE_MS, ..Options::default() };
    let worker = Worker::new("encoder-1", Arc::clone(&client), options)
        .handle("encode_video", encode)
        .handle("publish_video", publish);
    tasks.spawn(async { drop(worker.run(std::future::pending::<()>()).await) });
    wait_for_handlers(&client, &["build_report", "encode_video"]).await?;

    let job = NewJob {
        handler: "build_report".into(),
        queue: "reports".into(),
        payload: r#"{"report":"sales"}"#.into(),
        ..NewJob::default()
    };
    let schedule =
        Schedule { name: "sales-report".into(), cron: "*/10 * * * * *".into(), job: Some(job), ..Schedule::default() };
    client.call(SetScheduleRequest { schedule: Some(schedule), ..Default::default() }, CALL_TIMEOUT).await?;
    let limits = QueueLimits { queue: QUEUE.into(), running: Some(RUNNING_MAX), ..QueueLimits::default() };
    client.call(SetLimitsRequest { limits: Some(limits), replace: true, session: None }, CALL_TIMEOUT).await?;
    keys.put("config/checkout/currency", "EUR").await?;

    tasks.spawn(submit_pipelines(client));
    for name in ["host-a", "host-b"] {
        tasks.spawn(take_turns(keys.clone(), name));
    }
    Ok(tasks)
}

/// Waits until workers have registered `handlers`, since the cluster refuses jobs for unknown handlers.
async fn wait_for_handlers(client: &Client, handlers: &[&str]) -> Result<(), Failure> {
    poll::until(CALL_TIMEOUT, async || -> Result<_, Failure> {
        let workers = client.workers(CALL_TIMEOUT).await?.workers;
        let known = Vec::from_iter(workers.iter().flat_map(|worker| &worker.handlers).map(String::as_str));
        Ok(match handlers.iter().find(|handler| !known.contains(handler)) {
            Some(handler) => PollResult::NotYet(format!("demo: no worker has registered {handler}")),
            None => PollResult::Done(()),
        })
    })
    .await
}

async fn publish(job: Job) -> Outcome {
    Ok(format!(r#"{{"url":"https://cdn.example.com/videos/{}.webm"}}"#, job.id).into())
}

async fn encode(job: Job) -> Outcome {
    for frame in 1..=FRAMES {
        sleep(FRAME).await;
        job.progress(frame, FRAMES);
    }
    Ok(format!(r#"{{"frames":{FRAMES},"codec":"av1"}}"#).into())
}

/// Submits pipelines forever. A failure only skips one pipeline, since the user may break the cluster at any time.
async fn submit_pipelines(client: Arc<Client>) {
    let job = |handler: &str, payload: String| NewJob {
        handler: handler.into(),
        queue: QUEUE.into(),
        payload: payload.into(),
        ..NewJob::default()
    };
    loop {
        let parts = (1..=PARTS).map(|part| job("encode_video", format!(r#"{{"part":{part},"of":{PARTS}}}"#))).collect();
        if let Ok(parts) = client.submit_bulk(parts, CALL_TIMEOUT).await {
            let after = parts.iter().map(|part| After { job: part.id, ..After::default() }).collect();
            let _ = client
                .submit(NewJob { after, ..job("publish_video", r#"{"channel":"products"}"#.into()) }, CALL_TIMEOUT)
                .await;
        }
        sleep(PIPELINE_EVERY).await;
    }
}

async fn take_turns(keys: Keys, name: &str) {
    loop {
        if let Ok(mut lock) = Lock::new(&keys, Duration::from_secs(10)).await {
            if lock.acquire("nightly", name, 1, |_| {}).await.is_ok() {
                let _ = tokio::time::timeout(LOCK_HELD_FOR, lock.lost()).await;
            }
            let _ = lock.release().await; // If this fails, the lease expires.
        }
        sleep(FRAME).await;
    }
}
