//! Reads a job's dependencies (as a tree) and its dependents, across all groups.
//!
//! If a job is in a queue that the caller may not use, or in a group that does not answer, we omit it as a dependent
//! and only show its ID as a dependency.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::{join, join_all};
use raftdeck_jobs::{Condition, Job, JobId, JobState, Jobs, Name};
use raftdeck_raft::GroupId;
use raftdeck_shared::wire;
use serde::{Deserialize, Serialize};

use crate::{Caller, Host, Kind, LocalGroup as _, PeerError, PeerRequest, call_leader};

/// Maximum number of dependencies to show, and likewise of dependents.
const SHOWN_MAX: usize = 50;

/// The timeout for each request to another group. All groups together get twice this.
const GROUP_TIMEOUT: Duration = Duration::from_millis(500);

/// One row of the dependency tree.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Branch {
    depth: u32,
    name: String,
    handler: String,
    state: Option<JobState>,
    /// For a dependency on a batch, the number of its jobs that have finished, and the number of all its jobs.
    finished: u64,
    total: u64,
    /// The job's ID, if it belongs to another group.
    remote: Option<JobId>,
}

/// Requests a job's dependency tree.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReadTree {
    job: JobId,
    depth: u32,
}

impl PeerRequest for ReadTree {
    const KIND: Kind = Kind::Tree;

    type Reply = Vec<Branch>;

    async fn answer<H: Host>(
        self,
        _: &H,
        group: &H::Group,
        caller: Option<&H::Caller>,
    ) -> Result<Self::Reply, PeerError> {
        group.read_barrier(0).await?;
        let queues = AllowedQueues::for_caller(caller);
        group.read_jobs(move |jobs, _| tree(jobs, &queues, self.job, self.depth)).await
    }
}

/// Requests the jobs that depend on a job in another group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReadChildren(JobId);

impl PeerRequest for ReadChildren {
    const KIND: Kind = Kind::Children;

    type Reply = Vec<u64>;

    async fn answer<H: Host>(
        self,
        _: &H,
        group: &H::Group,
        caller: Option<&H::Caller>,
    ) -> Result<Self::Reply, PeerError> {
        group.read_barrier(0).await?;
        let queues = AllowedQueues::for_caller(caller);
        group.read_jobs(move |jobs, _| visible_ids(jobs.children(self.0), &queues)).await
    }
}

/// The queues that a caller is restricted to, or `None` if it may use all queues.
struct AllowedQueues(Option<BTreeSet<Name>>);

impl AllowedQueues {
    fn for_caller(caller: Option<&impl Caller>) -> AllowedQueues {
        AllowedQueues(caller.and_then(|caller| caller.queues().cloned()))
    }

    fn contains(&self, queue: &str) -> bool {
        self.0.as_ref().is_none_or(|queues| queues.contains(queue))
    }
}

/// Fills in the dependencies and dependents of a live job.
pub async fn add_relatives<H: Host>(
    host: &H,
    group: &H::Group,
    job: &mut wire::Job,
    caller: &H::Caller,
) -> Result<(), PeerError> {
    let id = JobId(job.id);
    let queues = AllowedQueues::for_caller(Some(caller));
    let local = group.read_jobs(move |jobs, _| {
        let job = jobs.job(id).filter(|job| !job.state.is_final())?;
        let mut tree = Vec::new();
        add_conditions(jobs, &queues, &job, 0, &mut tree);
        Some((tree, visible_ids(jobs.dependents(&job), &queues), Vec::from_iter(jobs.watchers(id))))
    });
    let Some((tree, local, watchers)) = local.await? else { return Ok(()) };
    // Ask the groups that watch this job for their dependents, while we fetch the remote parts of the tree.
    let request = ReadChildren(id);
    let asks =
        watchers.into_iter().map(|group| call_leader(host, GroupId(group), Some(caller), &request, GROUP_TIMEOUT));
    let (tree, remote_dependents) = join(expand_remote_rows(host, tree, caller), join_all(Vec::from_iter(asks))).await;
    job.dependents =
        local.into_iter().chain(remote_dependents.into_iter().flatten().flatten()).take(SHOWN_MAX).collect();
    let to_wire = |Branch { depth, name, handler, state, finished, total, .. }| wire::Dependency {
        depth,
        name,
        handler,
        state: state.map_or(0, |state| state.number().into()),
        finished,
        total,
    };
    job.dependencies = tree.into_iter().map(to_wire).collect();
    Ok(())
}

/// Replaces each row for a job in another group with that job's subtree. Once a group has failed to answer, or the time
/// is up, we leave the rows as they are.
async fn expand_remote_rows<H: Host>(host: &H, mut tree: Vec<Branch>, caller: &H::Caller) -> Vec<Branch> {
    let end = host.now() + host.scaled(GROUP_TIMEOUT);
    let mut failed_groups = Vec::new();
    for index in 0..SHOWN_MAX {
        let Some(&Branch { depth, remote: Some(job), .. }) = tree.get(index) else { continue };
        if failed_groups.contains(&job.group()) || host.now() > end + host.scaled(GROUP_TIMEOUT) {
            continue;
        }
        match call_leader(host, GroupId(job.group()), Some(caller), &ReadTree { job, depth }, GROUP_TIMEOUT).await {
            Ok(subtree) => drop(tree.splice(index..=index, subtree)),
            Err(_) => failed_groups.push(job.group()),
        }
    }
    tree.truncate(SHOWN_MAX);
    tree
}

/// Returns the IDs of the first `SHOWN_MAX` jobs, omitting those that the caller may not see.
fn visible_ids(jobs: impl Iterator<Item = std::sync::Arc<Job>>, queues: &AllowedQueues) -> Vec<u64> {
    jobs.take(SHOWN_MAX).filter(|job| queues.contains(&job.queue)).map(|job| job.id.0).collect()
}

/// Returns a job and its dependencies as tree rows.
fn tree(jobs: &Jobs, queues: &AllowedQueues, id: JobId, depth: u32) -> Vec<Branch> {
    let mut tree = Vec::new();
    add_job(jobs, queues, id, depth, &mut tree);
    tree
}

/// Appends a job's row, followed by its dependencies. If the job is unknown or hidden, the row only has its ID.
fn add_job(jobs: &Jobs, queues: &AllowedQueues, id: JobId, depth: u32, tree: &mut Vec<Branch>) {
    let row = Branch { depth, name: Condition::Finished(id).to_string(), ..Branch::default() };
    match jobs.job(id).filter(|job| queues.contains(&job.queue)) {
        Some(job) => {
            tree.push(Branch { handler: job.handler.to_string(), state: Some(job.state), ..row });
            add_conditions(jobs, queues, &job, depth.saturating_add(1), tree);
        }
        None => tree.push(Branch { remote: jobs.is_remote(id).then_some(id), ..row }),
    }
}

/// Appends a row for each condition of a blocked job, until the tree has `SHOWN_MAX` rows.
fn add_conditions(jobs: &Jobs, queues: &AllowedQueues, job: &Job, depth: u32, tree: &mut Vec<Branch>) {
    for condition in job.conditions() {
        if tree.len() == SHOWN_MAX || job.state != JobState::Blocked {
            return;
        }
        let row = Branch { depth, name: condition.to_string(), ..Branch::default() };
        match condition {
            Condition::Finished(id) => add_job(jobs, queues, id, depth, tree),
            Condition::Batch(name) => {
                // A batch condition's name has the form "QUEUE BATCH".
                let batch = name.split_once(' ').and_then(|(queue, name)| jobs.batch(queue, name)).unwrap_or_default();
                let finished = batch.completed + batch.failed;
                tree.push(Branch { finished, total: finished + batch.live, ..row });
            }
            Condition::Event(_) => tree.push(row),
        }
    }
}
