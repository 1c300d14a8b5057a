//! The demo's steady load: the jobs and workers of a pretend web shop. The handlers contact no real services. They fail
//! for some job ids, so that the console has errors and retries to show.

use std::{sync::Arc, time::Duration};

use raftdeck_admin::{connect::CALL_TIMEOUT, load::ledger::Ledger};
use raftdeck_shared::{
    client::Client,
    wire::NewJob,
    worker::{Job, JobError, Options, Outcome, Worker},
};
use serde_json::json;
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval, sleep},
};

use super::LEASE_MS;

const FIRST_ORDER: u64 = 1_000;

/// Submits and runs `rate` jobs per second. Records each job in the ledger, which checks that none is lost. Stops when
/// the returned set is dropped.
pub(crate) fn start(client: Arc<Client>, ledger: Arc<Ledger>, rate: u32) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    for name in ["shop-1", "shop-2"] {
        let worker = Worker::new(name, Arc::clone(&client), Options { lease_ms: LEASE_MS, ..Options::default() })
            .handle("charge_card", charge_card)
            .handle("send_mail", send_mail)
            .handle("resize_image", resize_image)
            .handle("build_report", build_report);
        tasks.spawn(async { drop(worker.run(std::future::pending::<()>()).await) });
    }
    tasks.spawn(submit(client, ledger, rate));
    tasks
}

async fn submit(client: Arc<Client>, ledger: Arc<Ledger>, rate: u32) {
    let mut ticks = interval(Duration::from_secs(1) / rate);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for job in (FIRST_ORDER..).flat_map(jobs_of_order) {
        ticks.tick().await;
        // Ignore failed submits. The user may break the cluster at any time, and only acknowledged jobs count.
        if let Ok(submitted) = client.submit(job, CALL_TIMEOUT).await {
            ledger.add(submitted.id, submitted.index);
        }
    }
}

fn jobs_of_order(order: u64) -> [NewJob; 4] {
    let job = |queue: &str, handler: &str, payload: serde_json::Value| NewJob {
        queue: queue.into(),
        handler: handler.into(),
        payload: payload.to_string().into(),
        retry_delay_ms: Some(2_000),
        ..NewJob::default()
    };
    let to = format!("customer{}@example.com", order % 89);
    let mail = |template| job("mail", "send_mail", json!({ "order": order, "to": to, "template": template }));
    [
        job("payments", "charge_card", json!({ "order": order, "cents": 990 + order % 17 * 500 })),
        mail("receipt"),
        job("images", "resize_image", json!({ "file": format!("uploads/{order}.jpg"), "width": 640 })),
        NewJob { delay_ms: 5_000, ..mail("shipped") },
    ]
}

/// Simulates work by sleeping for between `min_ms` and twice that.
async fn work(job: &Job, min_ms: u64) {
    // Derive the duration from the job id, so that it varies without a random number generator.
    sleep(Duration::from_millis(min_ms + job.id * 37 % min_ms)).await;
}

async fn charge_card(job: Job) -> Outcome {
    work(&job, 150).await;
    if job.id.is_multiple_of(29) {
        return Err(JobError::Discard("HTTP 402: card declined: insufficient funds".into()));
    }
    if job.id.is_multiple_of(23) && job.attempt == 1 {
        return Err("HTTP 503 from payments.example.com".into());
    }
    Ok(json!({ "charge": format!("ch_{:06}", job.id) }).to_string().into())
}

async fn send_mail(job: Job) -> Outcome {
    work(&job, 60).await;
    if job.id.is_multiple_of(31) {
        return Err(JobError::Discard("SMTP 550: mailbox unavailable".into()));
    }
    if job.id.is_multiple_of(19) && job.attempt == 1 {
        return Err("SMTP 421: too many connections, try again later".into());
    }
    Ok("250 OK: queued".into())
}

async fn resize_image(job: Job) -> Outcome {
    work(&job, 600).await;
    if job.id.is_multiple_of(37) {
        return Err(JobError::Discard("cannot decode the image: premature end of JPEG file".into()));
    }
    Ok(r#"{"width":640,"height":480}"#.into())
}

async fn build_report(job: Job) -> Outcome {
    work(&job, 1_500).await;
    Ok(json!({ "file": format!("reports/sales-{}.csv", job.id) }).to_string().into())
}
