//! The values used in the table of operations: roles, queues, and functions that return the groups that must execute a
//! request. `count` is always the number of groups in the cluster.

use crate::{
    groups::{GroupSet, Scope, group_of_queue, of_bulk},
    identity::Role,
    wire,
};

/// The sets of roles that may make a call.
pub mod roles {
    use crate::identity::Role::{self, Admin, Operator, Submitter, Viewer, Worker};

    pub const READERS: &[Role] = &[Viewer, Operator, Admin];
    pub const READERS_OF_JOBS: &[Role] = &[Viewer, Submitter, Operator, Admin];
    pub const SUBMITTERS: &[Role] = &[Submitter, Operator, Admin];
    pub const WORKERS: &[Role] = &[Worker, Operator, Admin];
    pub const USERS_OF_JOBS: &[Role] = &[Submitter, Worker, Operator, Admin];
    pub const OPERATORS: &[Role] = &[Operator, Admin];
    pub const ADMINS: &[Role] = &[Admin];
}

/// Who may call an operation.
#[derive(Clone, Copy, Debug)]
pub struct Permission {
    pub roles: &'static [Role],
    /// Whether a user who is restricted to certain queues may call the operation for those queues.
    pub by_queue: bool,
}

/// The queues that a request uses.
#[derive(Clone, Copy, Debug)]
pub enum Queues<'a> {
    /// No queue is named. A lease comes from a claim that was already checked, and for a deletion the leader checks the
    /// jobs themselves.
    None,
    /// One queue. An empty name means all queues.
    Named(&'a str),
    /// Several queues. An empty list means the caller's queues.
    Listed(&'a [String]),
    OfNewJobs(&'a [wire::NewJob]),
    /// The queue of the job with this id, which the leader reads first.
    OfJob(u64),
    All,
}

pub(super) fn all(count: usize) -> Scope {
    Scope::Each(GroupSet::all(count))
}

pub(super) fn queue(name: &str, count: usize) -> Scope {
    Scope::Each(GroupSet::of_queue(name, count))
}

pub(super) fn queues(names: &[String], count: usize) -> Scope {
    Scope::Each(GroupSet::of_queues(names, count))
}

pub(super) fn new_jobs(jobs: &[wire::NewJob], count: usize) -> Result<Scope, String> {
    of_bulk(jobs, count).map(Scope::Any)
}

pub(super) fn schedule(schedule: Option<&wire::Schedule>, count: usize) -> Scope {
    let job = schedule.and_then(|schedule| schedule.job.as_ref());
    Scope::Any(group_of_queue(job.map_or("", |job| &job.queue), count).into())
}

/// Returns the scope of a request that lists jobs. It must be split if the jobs are in several groups, and any group
/// can execute it if the list is empty.
pub(super) fn jobs(ids: impl IntoIterator<Item = u64>, count: usize) -> Scope {
    let groups: GroupSet = ids.into_iter().filter_map(|id| GroupSet::of_job(id, count).only()).collect();
    match groups.only() {
        Some(_) => Scope::Any(groups),
        None if groups.iter().next().is_none() => Scope::Any(GroupSet::all(count)),
        None => Scope::Split(groups),
    }
}

pub(super) fn leases(leases: impl IntoIterator<Item = Option<wire::LeaseRef>>, count: usize) -> Scope {
    jobs(leases.into_iter().map(|lease| lease.unwrap_or_default().job), count)
}

/// Returns the queue whose limits a request sets.
pub(super) fn limited_queue(request: &wire::SetLimitsRequest) -> &str {
    request.limits.as_ref().map_or("", |limits| &limits.queue)
}
