//! Jobs fail with their parents in any group. Days later, after retention has deleted the parents, each can be retried,
//! and gets its payload and the results of its parents.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftdeck_cross_group::{Host as _, LocalGroup as _};
use raftdeck_jobs::{Ack, Acks, ClaimedJob, Failure, Failures, IfFailed, JobId, JobOption, JobState, Op, Reply};
use raftdeck_raft::GroupId;
use raftdeck_shared::cluster::{JobSettings, RetentionScope};
use raftdeck_types::Millis;

use super::{
    outcomes::wait_until_unblocked,
    pipeline::retry,
    retention::{claim_of, edit, finish, run_retention},
};
use crate::{
    groups::requests::{
        client::{Client, SETTLE_MS, check},
        process::Process,
    },
    violation::Violation,
};

const INVARIANT: &str = "a failed job can be retried, and gets its payload and the results of its parents";

/// The jobs of the story. Each has a queue of its own, so that a claim gets a known job.
struct Story<'a> {
    client: &'a Client,
    queues: BTreeMap<JobId, String>,
    /// The parents whose results each job reads.
    reads: BTreeMap<JobId, Vec<JobId>>,
}

pub(super) async fn run(client: &Client) -> Result<(), Violation> {
    let mut story = Story { client, queues: BTreeMap::new(), reads: BTreeMap::new() };
    let early = story.submit(&[], &[]).await;
    let failing = story.submit(&[], &[]).await;
    let late = story.submit(&[], &[]).await;
    let discarded = story.submit(&[early], &[]).await;
    let cancelled = story.submit(&[early, failing, late], &[]).await;
    let waiting = story.submit(&[], &[failing, late]).await;

    story.run(early, true).await?;
    story.run(discarded, false).await?;
    story.run(failing, false).await?;
    wait_until_unblocked(client, &[cancelled, waiting]).await;
    let_days_pass(client).await;
    story.run(late, true).await?;
    retry(client, failing).await;
    story.run(failing, true).await?;
    // A job can fail more than once.
    if client.random_below(2).await == 0 {
        retry(client, discarded).await;
        story.run(discarded, false).await?;
    }

    let_days_pass(client).await;
    let keep_one =
        JobSettings { keep_finished: 1, keep_finished_per: Some(RetentionScope::Group), ..JobSettings::default() };
    edit(client, &keep_one, |_| true).await;
    finish(client, &client.queues("traffic"), 1).await;
    client.with_faults(run_retention(client)).await;
    run_retention(client).await;
    for parent in [early, failing, late] {
        check(client.job(parent).await.is_none(), "retention deletes the parents of failed jobs", parent)?;
    }
    for job in [discarded, cancelled, waiting] {
        client.with_faults(retry(client, job)).await;
        story.run(job, true).await?;
    }
    client.reached("failed-jobs-keep-inputs").await;
    Ok(())
}

async fn let_days_pass(client: &Client) {
    let by_ms = ((1 + client.random_below(3).await as u64) * Millis::DAY).0.cast_signed();
    client.runtime.with_world(move |world| world.nodes.groups.iter_mut().for_each(|it| it.step_clocks(by_ms))).await;
    client.runtime.sleep(SETTLE_MS).await;
}

/// Returns a result that is too long to be sure of a place in memory.
fn result_of(job: JobId) -> Bytes {
    format!("rows of job {job}; ").repeat(10).into()
}

impl Story<'_> {
    /// Submits a job to a random group.
    async fn submit(&mut self, read: &[JobId], awaited: &[JobId]) -> JobId {
        let mut queues = self.client.queues(&format!("input{}", self.queues.len()));
        let queue = queues.swap_remove(self.client.random_below(queues.len()).await);
        let after = read.iter().chain(awaited).map(|&job| JobOption::After { job, if_failed: IfFailed::Cancel });
        let options = after.chain(awaited.iter().copied().map(JobOption::WithoutResult)).collect();
        let job = self.client.submit_with(&queue, options).await;
        self.queues.insert(job, queue);
        self.reads.insert(job, read.to_vec());
        job
    }

    /// Starts a job, checks its input, and lets it complete or fail.
    async fn run(&self, job: JobId, succeeds: bool) -> Result<(), Violation> {
        let client = self.client;
        wait_until_unblocked(client, &[job]).await;
        client.expect(&[job], JobState::Available, INVARIANT).await?;
        let queue = &self.queues[&job];
        let claimed = self.claim(job).await;
        check(claimed.len() == 1, INVARIANT, (job, &claimed))?;
        let mut claimed = claimed[0].clone();
        // This checks the digests of the results that are only on disk.
        let expected = BTreeMap::from_iter(self.reads[&job].iter().map(|&parent| (parent, result_of(parent))));
        claimed.take_results(&expected);
        let results = claimed.parents.iter().filter_map(|parent| Some((parent.id, parent.result.clone()?)));
        check(BTreeMap::from_iter(results) == expected, INVARIANT, &claimed)?;
        let payload = client.job(job).await.map(|job| job.payload.to_bytes());
        check(payload.as_deref() == Some(queue.as_bytes()), INVARIANT, &payload)?;

        let token = claimed.token;
        let failure = Failure { job, token, error: "declined".into(), retry_after_ms: None, non_retryable: true };
        let end = match succeeds {
            true => Op::Ack(Acks { acks: vec![Ack::new(job, token, result_of(job))] }),
            false => Op::Fail(Failures { failures: vec![failure] }),
        };
        client.with_faults(client.commit(GroupId(job.group()), end)).await;
        Ok(())
    }

    async fn claim(&self, job: JobId) -> Vec<ClaimedJob> {
        let claim = claim_of(&self.queues[&job]);
        let group = GroupId(job.group());
        let work = move |host: Process| async move { host.group(group)?.propose_own(Op::Claim(claim)).await };
        let Reply::Claimed(jobs) = self.client.at_leader(group, work).await.reply else {
            unreachable!("a claim gets jobs")
        };
        jobs
    }
}
