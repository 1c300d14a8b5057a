//! What a job waits for, as a tree, and which jobs wait for it, in any group.
//!
//! In queues that the caller may not use, and in groups that do not answer, dependents are left out and dependencies have only
//! their ids.

use std::time::Duration;

use futures_util::future::{join, join_all};
use raftdeck_jobs::{Condition, Job, JobId, JobState, Jobs};
use raftdeck_raft::GroupId;
use raftdeck_shared::wire;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tonic::Status;

use super::inquiry::Inquiry;
use crate::{
    access::{Caller, Principal},
    api::jobs::leader::Leader,
};

/// Most dependencies, and most dependents, that are shown.
const SHOWN_MAX: usize = 50;

/// Time for one other group to answer. All of them together have twice as much.
const GROUP_MAX: Duration = Duration::from_millis(500);

/// A line of the tree.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Branch {
    depth: u32,
    name: String,
    handler: String,
    state: Option<JobState>,
    finished: u64,
    total: u64,
    /// The job, if another group has it.
    remote: Option<JobId>,
}

impl Leader {
    /// Fills in the dependencies and dependents of a live job.
    pub(crate) async fn add_relatives(&self, job: &mut wire::Job, caller: &Caller) -> Result<(), Status> {
        let id = JobId(job.id);
        let principal = caller.principal.clone();
        let own = self.group.read_jobs(move |jobs, _| {
            let job = jobs.job(id).filter(|job| !job.state.is_final())?;
            let mut tree = Vec::new();
            add_conditions(jobs, &principal, &job, 0, &mut tree);
            Some((tree, shown(jobs.dependents(&job), &principal), Vec::from_iter(jobs.watchers(id))))
        });
        let Some((tree, own, watchers)) = own.await? else { return Ok(()) };
        let inquiry = Inquiry::Children(id);
        let proposals = watchers.into_iter().map(|group| {
            self.forwarder.inquire::<Vec<u64>>(GroupId(group), Some(caller), &inquiry, self.group.limit(GROUP_MAX))
        });
        let (tree, others) = join(self.with_other_groups(tree, caller), join_all(Vec::from_iter(proposals))).await;
        job.dependents = own.into_iter().chain(others.into_iter().flatten().flatten()).take(SHOWN_MAX).collect();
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

    async fn with_other_groups(&self, mut tree: Vec<Branch>, caller: &Caller) -> Vec<Branch> {
        let end = Instant::now() + self.group.limit(GROUP_MAX);
        let mut silent = Vec::new();
        for place in 0..SHOWN_MAX {
            let Some(&Branch { depth, remote: Some(job), .. }) = tree.get(place) else { continue };
            if silent.contains(&job.group()) || Instant::now() > end + self.group.limit(GROUP_MAX) {
                continue;
            }
            match self
                .forwarder
                .inquire::<Vec<Branch>>(
                    GroupId(job.group()),
                    Some(caller),
                    &Inquiry::Tree { job, depth },
                    self.group.limit(GROUP_MAX),
                )
                .await
            {
                Ok(part) => drop(tree.splice(place..=place, part)),
                Err(_) => silent.push(job.group()),
            }
        }
        tree.truncate(SHOWN_MAX);
        tree
    }
}

/// The ids of the first jobs that the caller may see.
pub(super) fn shown(jobs: impl Iterator<Item = std::sync::Arc<Job>>, principal: &Principal) -> Vec<u64> {
    jobs.take(SHOWN_MAX).filter(|job| principal.may_use(&job.queue)).map(|job| job.id.0).collect()
}

/// A job with what it waits for.
pub(super) fn tree(jobs: &Jobs, principal: &Principal, id: JobId, depth: u32) -> Vec<Branch> {
    let mut tree = Vec::new();
    add_job(jobs, principal, id, depth, &mut tree);
    tree
}

fn add_job(jobs: &Jobs, principal: &Principal, id: JobId, depth: u32, tree: &mut Vec<Branch>) {
    let named = Branch { depth, name: Condition::Finished(id).to_string(), ..Branch::default() };
    match jobs.job(id).filter(|job| principal.may_use(&job.queue)) {
        Some(job) => {
            tree.push(Branch { handler: job.handler.to_string(), state: Some(job.state), ..named });
            add_conditions(jobs, principal, &job, depth.saturating_add(1), tree);
        }
        None => tree.push(Branch { remote: jobs.is_remote(id).then_some(id), ..named }),
    }
}

fn add_conditions(jobs: &Jobs, principal: &Principal, job: &Job, depth: u32, tree: &mut Vec<Branch>) {
    for condition in job.conditions() {
        if tree.len() == SHOWN_MAX || job.state != JobState::Blocked {
            return;
        }
        let named = Branch { depth, name: condition.to_string(), ..Branch::default() };
        match condition {
            Condition::Finished(id) => add_job(jobs, principal, id, depth, tree),
            Condition::Batch(name) => {
                let batch = name.split_once(' ').and_then(|(queue, name)| jobs.batch(queue, name)).unwrap_or_default();
                let finished = batch.completed + batch.failed;
                tree.push(Branch { finished, total: finished + batch.live, ..named });
            }
            Condition::Event(_) => tree.push(named),
        }
    }
}
