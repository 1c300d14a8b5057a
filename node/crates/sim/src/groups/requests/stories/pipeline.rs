//! A pipeline that spans several groups fails at its first job, which is then retried with its dependents.

use raftdeck_cross_group::{Host as _, LocalGroup as _, dependents, lookups::build_retry};
use raftdeck_jobs::{JobId, JobState, Op};
use raftdeck_raft::GroupId;
use raftdeck_shared::wire::BulkReply;

use crate::{
    groups::requests::{
        client::{Client, check},
        process::Process,
    },
    violation::Violation,
};

const USER: &str = "builder";

pub(super) async fn run(client: &Client) -> Result<(), Violation> {
    let queues = client.queues("stage");
    client.add_user(USER, &queues, None).await;
    let mut stages = vec![client.submit(&queues[0], &[]).await];
    for previous in 0..3 {
        let queue = &queues[client.random_below(queues.len()).await];
        stages.push(client.submit(queue, &[stages[previous]]).await);
    }
    let root = stages[0];
    let other_root = client.submit(&queues[0], &[]).await;
    let with_two_parents = client.submit(&queues[0], &[root, other_root]).await;
    let foreign = client.submit(&client.queues("foreign")[0], &[root]).await;
    let unwanted = client.submit(&queues[0], &[root]).await;
    for job in [unwanted, root, other_root] {
        client.cancel(job).await;
    }
    while client.job(stages[3]).await.is_some_and(|job| job.state == JobState::Blocked) {}
    // Notifications of these cancellations may arrive twice or late, so wait until all have been delivered.
    let is_delivered = |group: &crate::Cluster| {
        let leader = group.leader().and_then(|leader| group.replica(leader));
        leader.is_some_and(|leader| leader.machine().service().jobs.is_outbox_empty())
    };
    client.runtime.until(move |world| world.nodes.groups.iter().all(is_delivered).then_some(())).await;
    client.runtime.sleep(4_200).await;

    // Retry the first stage and sometimes also the second, as an interrupted request might have done.
    for stage in &stages[..=client.random_below(2).await] {
        retry(client, *stage).await;
    }
    let reply = client.with_faults(retry_dependents(client, root)).await;
    client.expect(&stages[1..], JobState::Blocked, "a retry with dependents reaches each stage").await?;
    client.expect(&[foreign], JobState::Cancelled, "a retry with dependents stays in the queues of its user").await?;
    client.expect(&[unwanted], JobState::Cancelled, "a job that an operator has cancelled is no dependent").await?;
    check(reply.refusals.keys().eq([&with_two_parents.0]), "a retry with dependents reports each refusal", reply)?;
    client.reached("retry-with-dependents").await;
    Ok(())
}

pub(super) async fn retry(client: &Client, job: JobId) {
    let work = move |host: Process| async move {
        let group = host.group(GroupId(job.group()))?;
        let retry = build_retry(&host, group, &group.look_up(job).await?, false, true).await?;
        group.propose_own(Op::Retry(retry)).await
    };
    while client.at_leader(GroupId(job.group()), work).await.reply.is_outdated() {}
}

async fn retry_dependents(client: &Client, root: JobId) -> BulkReply {
    let work = move |host: Process| async move {
        let caller = host.users.authenticate(USER)?;
        dependents::retry(host, caller, &[root]).await
    };
    loop {
        if let Ok(reply) = client.processes.run(client.any_node().await, work).await {
            return reply;
        }
        client.runtime.sleep(100).await;
    }
}
