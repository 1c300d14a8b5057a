//! Makes the disks too small for the finished jobs. The default size bound must spare failed jobs, and the queues with
//! their own retention settings. It must delete nothing while the cluster is on hold.

use std::collections::BTreeMap;

use raftdeck_jobs::{Ack, Acks, JobId, JobState, Op};
use raftdeck_raft::GroupId;
use raftdeck_shared::cluster::{JobSettings, QueueSettings};

use super::retention::{claim, edit, expect, fail, finish, run_retention, start};
use crate::{
    groups::requests::client::{Client, SETTLE_MS},
    violation::Violation,
};

/// Smaller than any job, so each group keeps only its newest one.
const TINY_BOUND_BYTES: u64 = 60;

pub(super) async fn run(client: &Client) -> Result<(), Violation> {
    let queues = client.queues("bounded");
    let archives = client.queues("bounded-archive");
    let own_rules = archives.iter().map(|queue| (queue.clone(), QueueSettings::default())).collect::<BTreeMap<_, _>>();
    edit(client, &JobSettings { queues: own_rules, ..JobSettings::default() }, |_| true).await;
    client.runtime.sleep(SETTLE_MS).await;
    let completed = complete(client, &queues).await;
    let archived = complete(client, &archives).await;
    let cancelled = finish(client, &queues, 1 + client.random_below(3).await).await;
    let failed = fail(client, &queues).await?;
    let newest = complete(client, &queues).await;

    set_hold(client, true).await;
    client.runtime.with_world(|world| world.set_finished_bytes_max(TINY_BOUND_BYTES)).await;
    let waiting = client.submit_to_each(&queues).await;
    for queue in &queues {
        claim(client, queue).await;
    }
    client.with_faults(run_retention(client)).await;
    client.expect(&waiting, JobState::Available, "a held cluster hands out no job").await?;
    expect(client, &completed, &completed, "a held cluster deletes no job").await?;
    client.reached("held-cluster").await;

    set_hold(client, false).await;
    client.with_faults(run_retention(client)).await;
    run_retention(client).await;
    expect(client, &completed, &[], "the default bound deletes the oldest completed jobs").await?;
    expect(client, &newest, &newest, "the default bound keeps the newest job").await?;
    expect(client, &cancelled, &[], "the default bound deletes the jobs that a person has cancelled").await?;
    expect(client, &failed, &failed, "the default bound deletes no failed job").await?;
    expect(client, &archived, &archived, "the default bound deletes no job with its own retention").await?;
    client.reached("size-bound").await;
    Ok(())
}

async fn set_hold(client: &Client, is_held: bool) {
    for group in GroupId::all(client.group_count) {
        client.commit(group, raftdeck_placement::Op::Hold(is_held)).await;
    }
}

/// Completes one job in each queue.
async fn complete(client: &Client, queues: &[String]) -> Vec<JobId> {
    let jobs = client.submit_to_each(queues).await;
    for (queue, &job) in queues.iter().zip(&jobs) {
        let ack = Ack::new(job, start(client, queue, job).await, "".into());
        client.commit(client.group_of(queue), Op::Ack(Acks { acks: vec![ack] })).await;
    }
    jobs
}
