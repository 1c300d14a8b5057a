//! A user who may only use some queues counts jobs, cancels them in bulk, and then retries them.

use raftdeck_cross_group::{AsOf, Host as _, LocalGroup as _};
use raftdeck_jobs::{HistoryKind, IfFailed, JobState};
use raftdeck_shared::wire::BulkRequest;

use crate::{
    groups::requests::{
        client::{Client, check},
        process::Process,
    },
    violation::Violation,
};

const USER: &str = "tenant";

pub(super) async fn run(client: &Client) -> Result<(), Violation> {
    let queues = client.queues("own");
    client.add_user(USER, &queues, None).await;
    // The cancel must affect only the user's jobs that existed at the count: neither `foreign` nor `late`.
    let foreign = client.submit_to_each(&client.queues("foreign")).await;
    let counted = client.submit_to_each(&queues).await;
    let child = client.submit(&queues[0], &counted[..1]).await;
    let cleanup = client.submit_after(&queues[queues.len() - 1], &counted[..1], IfFailed::Run).await;
    let as_of = count(client, &queues).await.to_string();
    let late = client.submit_to_each(&queues).await;

    let cancel = BulkRequest { action: "cancel".into(), query: "handler:h".into(), as_of, ..Default::default() };
    let attempts = client.with_faults(until_done(client, cancel)).await;
    client.expect(&counted, JobState::Cancelled, "a bulk action that succeeds has reached each job").await?;
    client.expect(&foreign, JobState::Available, "a bulk action stays in the queues of its user").await?;
    client.expect(&late, JobState::Available, "a bulk action affects no job that was not counted").await?;
    if attempts == 1 {
        let history = client.job(cleanup).await.map(|job| job.history).unwrap_or_default();
        let was_released = history.iter().any(|event| event.what == HistoryKind::Unblocked);
        check(!was_released, "a bulk cancel starts none of its jobs", cleanup)?;
    }

    // At this rate each step handles one job, and the child comes first.
    let retry = BulkRequest { action: "retry".into(), query: "state:cancelled".into(), rate: 10, ..Default::default() };
    let attempts = client.with_faults(until_done(client, retry)).await;
    client.expect(&counted, JobState::Available, "a bulk action that succeeds has reached each job").await?;
    if attempts == 1 {
        client.expect(&[child], JobState::Blocked, "a child is retried together with its parent").await?;
    }
    client.reached("bulk-action-over-groups").await;
    Ok(())
}

/// Returns the applied index of each queue's group, as a count would. A bulk action uses these to skip newer jobs.
async fn count(client: &Client, queues: &[String]) -> AsOf {
    let mut as_of = AsOf { now: None, applied: [].into() };
    for queue in queues {
        let group = client.group_of(queue);
        let applied = move |host: Process| async move {
            host.group(group)?.read_barrier(0).await?;
            host.group(group)?.read_jobs(|_, applied| applied).await
        };
        as_of.applied.insert(group, client.at_leader(group, applied).await);
    }
    as_of
}

/// Retries a bulk action until it succeeds. Returns the number of attempts.
async fn until_done(client: &Client, request: BulkRequest) -> u32 {
    let mut attempts = 1;
    while client.bulk(client.any_node().await, USER, request.clone()).await.is_err() {
        attempts += 1;
        client.runtime.sleep(100).await;
    }
    attempts
}
