//! What a job waits for, as a tree, and which jobs wait for it.

use raftdeck_jobs::{Condition, Job, JobId, JobState, Jobs};
use raftdeck_shared::wire;

use crate::access::Principal;

/// Most dependencies, and most dependents, that are shown.
const SHOWN_MAX: usize = 50;

/// Fills in the dependencies and dependents of a live job. In queues that the caller may not use, dependents are left out, and
/// dependencies have only their ids.
pub(super) fn add(jobs: &Jobs, principal: &Principal, shown: &mut wire::Job) {
    let Some(job) = jobs.job(JobId(shown.id)).filter(|job| !job.state.is_final()) else { return };
    add_tree(jobs, principal, job, 0, &mut shown.dependencies);
    let dependents = jobs.dependents(job).take(SHOWN_MAX).filter(|job| principal.may_use(&job.queue));
    shown.dependents = dependents.map(|job| job.id.0).collect();
}

fn add_tree(jobs: &Jobs, principal: &Principal, job: &Job, depth: u32, tree: &mut Vec<wire::Dependency>) {
    for condition in job.conditions() {
        if tree.len() == SHOWN_MAX || job.state != JobState::Blocked {
            return;
        }
        let named = wire::Dependency { depth, name: condition.to_string(), ..Default::default() };
        match condition {
            Condition::Finished(id) => match jobs.job(id).filter(|job| principal.may_use(&job.queue)) {
                Some(parent) => {
                    let (handler, state) = (parent.handler.to_string(), parent.state.number().into());
                    tree.push(wire::Dependency { handler, state, ..named });
                    add_tree(jobs, principal, parent, depth + 1, tree);
                }
                None => tree.push(named),
            },
            Condition::Batch(name) => {
                let batch = name.split_once(' ').and_then(|(queue, name)| jobs.batch(queue, name)).unwrap_or_default();
                let finished = batch.completed + batch.failed;
                tree.push(wire::Dependency { finished, total: finished + batch.live, ..named });
            }
            Condition::Event(_) => tree.push(named),
        }
    }
}
