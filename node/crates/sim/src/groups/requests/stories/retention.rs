//! Edits the retention settings in the cluster files, so that the files differ between nodes. Every replica must keep
//! exactly the finished jobs that the settings in the log call for, and all failed jobs.

use std::collections::BTreeSet;

use raftdeck_cross_group::retention::trim;
use raftdeck_jobs::{Claim, Failure, Failures, JobId, JobState, LeaseToken, Op};
use raftdeck_raft::{GroupId, NodeId};
use raftdeck_shared::cluster::{JobSettings, QueueSettings, RetentionScope};
use raftdeck_types::Millis;

use crate::{
    groups::requests::{
        client::{Client, HANDLER, SETTLE_MS, check},
        process::Process,
        world::World,
    },
    violation::Violation,
};

const KEEP_FEW: usize = 3;

/// The number of trim rounds, each followed by a pause, that gives all replicas enough time to delete.
const ROUNDS: usize = 7;

pub(super) async fn run(client: &Client) -> Result<(), Violation> {
    let queues = client.queues("finished");
    let archives = client.queues("archive");
    let scope = [RetentionScope::Cluster, RetentionScope::Group][client.random_below(2).await];
    let own_rule = QueueSettings { keep_finished: Some(1_000), ..QueueSettings::default() };
    let many = JobSettings {
        keep_finished_per: Some(scope),
        queues: archives.iter().map(|queue| (queue.clone(), own_rule)).collect(),
        ..JobSettings::default()
    };
    let few = JobSettings { keep_finished: KEEP_FEW as u64, ..many.clone() };
    edit(client, &many, |_| true).await;
    let archived = finish(client, &archives, 1).await;
    // Failed jobs lie before, among and behind the others. They must neither be deleted nor count.
    let mut failed = fail(client, &queues).await?;
    let mut finished = Vec::new();
    for _ in 0..=KEEP_FEW {
        finished.extend(finish(client, &queues, 1).await);
        if client.random_below(2).await == 0 {
            failed.extend(fail(client, &queues).await?);
        }
    }

    // Lowering the limit in one node's file must delete nothing. Lowering it in all files must take effect.
    let odd = client.any_node().await;
    edit(client, &few, move |node| node == odd).await;
    client.with_faults(run_retention(client)).await;
    expect(client, &finished, &finished, "the file of a minority deletes no job").await?;

    edit(client, &few, |_| true).await;
    client.with_faults(run_retention(client)).await;
    run_retention(client).await;
    expect(client, &failed, &failed, "other jobs push out no failed job").await?;
    client.reached("failed-jobs-kept").await;
    let kept = if scope == RetentionScope::Cluster { KEEP_FEW } else { KEEP_FEW * queues.len() };
    expect(client, &finished, &finished[finished.len() - kept..], "each replica keeps the newest jobs").await?;
    expect(client, &archived, &archived, "the general rule deletes no job of a queue with its own").await?;

    // Raise the limit again, while one leader is cut off from group 1 and only knows the lower limit.
    let stale = client.leader(client.group_of(&queues[0])).await;
    client.runtime.with_world(move |world| world.cut_off_raft(stale, [GroupId::FIRST])).await;
    edit(client, &many, move |node| node != stale).await;
    client.runtime.sleep(2 * SETTLE_MS).await;
    let later = finish(client, &queues, KEEP_FEW + 1).await;
    run_retention(client).await;
    client.reached("differing-files").await;
    expect(client, &later, &later, "a leader that lacks the newest settings deletes no job").await?;
    client.runtime.with_world(World::heal).await;
    client.runtime.sleep(SETTLE_MS).await;
    Ok(())
}

/// Writes `settings` to the cluster files of the nodes that `is_edited` selects.
pub(super) async fn edit(client: &Client, settings: &JobSettings, is_edited: impl Fn(NodeId) -> bool + Send + 'static) {
    let settings = settings.clone();
    let edit = move |world: &mut World| {
        world.edit_files(world.nodes.first().ids().into_iter().filter(|node| is_edited(*node)), &settings);
    };
    client.runtime.with_world(edit).await;
}

/// Finishes `count` jobs in each queue, going round the queues. Returns the jobs in the order they finished.
pub(super) async fn finish(client: &Client, queues: &[String], count: usize) -> Vec<JobId> {
    let mut finished = Vec::new();
    for _ in 0..count {
        for job in client.submit_to_each(queues).await {
            client.cancel(job).await;
            finished.push(job);
        }
    }
    finished
}

/// Lets one job fail in each queue, which cancels its child in some queue. Returns the parents and the children.
pub(super) async fn fail(client: &Client, queues: &[String]) -> Result<Vec<JobId>, Violation> {
    let parents = client.submit_to_each(queues).await;
    let mut children = Vec::new();
    for (queue, &job) in queues.iter().zip(&parents) {
        children.push(client.submit(&queues[client.random_below(queues.len()).await], &[job]).await);
        let token = start(client, queue, job).await;
        let failure = Failure { job, token, error: "declined".into(), retry_after_ms: None, non_retryable: true };
        client.commit(client.group_of(queue), Op::Fail(Failures { failures: vec![failure] })).await;
    }
    for &child in &children {
        while client.job(child).await.is_some_and(|job| job.state == JobState::Blocked) {}
    }
    client.expect(&children, JobState::Cancelled, "a failure cancels the children of its job").await?;
    Ok([parents, children].concat())
}

/// Returns a claim for the next job of a queue.
pub(super) fn claim_of(queue: &str) -> Claim {
    Claim {
        worker: "w".into(),
        queues: vec![queue.into()],
        handlers: vec![HANDLER.into()],
        max_jobs: 1,
        lease_ms: Millis(60_000),
        round_robin: false,
        terms: Default::default(),
    }
}

/// Claims the next job of a queue, if there is one.
pub(super) async fn claim(client: &Client, queue: &str) {
    client.commit(client.group_of(queue), Op::Claim(claim_of(queue))).await;
}

/// Claims a job, which must be the next of its queue, and returns its token.
pub(super) async fn start(client: &Client, queue: &str, job: JobId) -> LeaseToken {
    claim(client, queue).await;
    client.job(job).await.and_then(|job| job.lease).expect("the job is claimed").token
}

/// Runs enough trim rounds for the replicas to delete the jobs that have expired.
pub(super) async fn run_retention(client: &Client) {
    for _ in 0..ROUNDS {
        let round = |host: Process| async move { trim(&host).await };
        // A failed round needs no handling, because the next one repeats it.
        let _ = client.processes.run(client.leader(GroupId::FIRST).await, round).await;
        client.runtime.sleep(500).await;
    }
}

/// Checks that, out of `jobs`, every node stores exactly those in `kept`.
pub(super) async fn expect(
    client: &Client,
    jobs: &[JobId],
    kept: &[JobId],
    invariant: &'static str,
) -> Result<(), Violation> {
    let jobs = jobs.to_vec();
    let kept = kept.iter().copied().collect::<BTreeSet<_>>();
    let compare = move |world: &mut World| {
        for node in world.nodes.first().ids() {
            let is_stored =
                |job: &JobId| matches!(world.group(GroupId(job.group())).stored_job(node, *job), Ok(Some(_)));
            let stored = jobs.iter().copied().filter(is_stored).collect::<BTreeSet<_>>();
            check(stored == kept, invariant, format_args!("{node} has {stored:?}, expected {kept:?}"))?;
        }
        Ok(())
    };
    client.runtime.with_world(compare).await
}
