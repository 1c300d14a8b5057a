//! Children in every group learn how their parent ended: without a result, or after its cancellation.

use raftdeck_cross_group::{Host as _, LocalGroup as _};
use raftdeck_jobs::{Ack, Acks, IfFailed, JobId, JobState, Op, Reply};

use super::retention::{claim_of, start};
use crate::{
    groups::requests::{
        client::{Client, check},
        process::Process,
    },
    violation::Violation,
};

pub(super) async fn run(client: &Client) -> Result<(), Violation> {
    let queues = client.queues("outcome");

    let parent = client.submit(&queues[0], &[]).await;
    let children = submit_children(client, &queues, parent).await;
    let token = start(client, &queues[0], parent).await;
    client.cancel(parent).await;
    client.with_faults(complete(client, &queues[0], Ack::new(parent, token, "rows".into()))).await;
    wait_until_unblocked(client, &children).await;
    client.expect(&[parent], JobState::Completed, "an ack completes a job that was asked to stop").await?;
    client.expect(&children, JobState::Cancelled, "an accepted cancellation reaches the dependents").await?;

    let late = submit_children(client, &queues, children[0]).await;
    wait_until_unblocked(client, &late).await;
    client.expect(&late, JobState::Cancelled, "a job whose parent has failed is accepted and cancelled").await?;

    let parent = client.submit(&queues[0], &[]).await;
    let readers = submit_children(client, &queues, parent).await;
    let mut children = readers.clone();
    for queue in &queues {
        children.push(client.submit_after(queue, &[parent], IfFailed::Run).await);
    }
    let token = start(client, &queues[0], parent).await;
    let ack = Ack { lacks_result: true, ..Ack::new(parent, token, "too large".into()) };
    client.with_faults(complete(client, &queues[0], ack)).await;
    wait_until_unblocked(client, &children).await;
    for queue in &queues {
        check_parent_lacks_result(client, queue).await?;
    }
    client.expect(&readers, JobState::Discarded, "a job never starts without a result that it reads").await?;
    client.reached("outcomes-of-parents").await;
    Ok(())
}

async fn submit_children(client: &Client, queues: &[String], parent: JobId) -> Vec<JobId> {
    let mut children = Vec::new();
    for queue in queues {
        children.push(client.submit(queue, &[parent]).await);
    }
    children
}

async fn complete(client: &Client, queue: &str, ack: Ack) {
    client.commit(client.group_of(queue), Op::Ack(Acks { acks: vec![ack] })).await;
}

pub(super) async fn wait_until_unblocked(client: &Client, jobs: &[JobId]) {
    for &id in jobs {
        while client.job(id).await.is_some_and(|job| job.state == JobState::Blocked) {}
    }
}

/// Claims and completes the child in a queue that can do without the result.
async fn check_parent_lacks_result(client: &Client, queue: &str) -> Result<(), Violation> {
    let claim = claim_of(queue);
    let group = client.group_of(queue);
    let work = move |host: Process| async move { host.group(group)?.propose_own(Op::Claim(claim)).await };
    let Reply::Claimed(jobs) = client.at_leader(group, work).await.reply else { unreachable!("a claim gets jobs") };
    for child in jobs {
        let is_told = child.parents.iter().all(|parent| parent.is_result_missing && parent.result.is_none());
        check(is_told && !child.parents.is_empty(), "a child learns that its parent has no result", &child)?;
        complete(client, queue, Ack::new(child.id, child.token, "".into())).await;
    }
    Ok(())
}
