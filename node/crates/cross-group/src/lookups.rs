//! The reads that a leader does before proposing a submit or retry: parent jobs in any group, the failed jobs of a
//! batch, and a lock in group 1.

use std::{collections::BTreeSet, ops::ControlFlow};

use futures_util::future::{try_join, try_join_all};
use raftdeck_jobs::{
    FailedRun, Input, Job, JobId, JobState, LockReading, Lookup, Name, Parent, Parents, Readings, Resume, Retry, Submit,
};
use raftdeck_raft::GroupId;
use raftdeck_replica::storage::jobs::kept_input;
use raftdeck_state_machine::Skipped;
use raftdeck_types::{LogTime, query::Query};
use serde::{Deserialize, Serialize};

use crate::{
    Host, Kind, LocalGroup, OTHER_GROUP_TIMEOUT, PeerError, PeerRequest, call_leader,
    search::{Collector, Search},
};

/// Maximum number of parents to look up at once, since a lookup blocks the replica.
pub const LOOKUPS_MAX: usize = 256;

/// Requests the state of parent jobs from the group that has them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReadParents(pub Vec<JobId>);

impl PeerRequest for ReadParents {
    const KIND: Kind = Kind::Parents;

    type Reply = Parents;

    async fn answer<H: Host>(self, _: &H, group: &H::Group, _: Option<&H::Caller>) -> Result<Self::Reply, PeerError> {
        group.read_barrier(0).await?;
        read_local_parents(group, &self.0).await
    }
}

/// Requests a lock's oldest holder, provided that `token` holds the lock.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReadLock {
    lock: Name,
    token: i64,
}

impl PeerRequest for ReadLock {
    const KIND: Kind = Kind::Lock;

    type Reply = Option<i64>;

    async fn answer<H: Host>(self, _: &H, group: &H::Group, _: Option<&H::Caller>) -> Result<Self::Reply, PeerError> {
        group.read_barrier(0).await?;
        group.read_machine(move |machine| machine.service().keys.oldest_holder(&self.lock, self.token)).await
    }
}

/// Reads the parents, the batches and the lock that a submit depends on.
pub async fn readings_for<H: Host>(host: &H, group: &H::Group, submit: &Submit) -> Result<Readings, PeerError> {
    Ok(Readings {
        parents: read_inputs(host, group, submit.parents(), &submit.read_parents()).await?,
        lock: read_lock(host, group, submit).await?,
        purged_runs: purged_runs(group, submit).await?,
    })
}

/// Builds the operation that retries a job. With `keeps_waiting`, a blocked job stays blocked unless `force` is set.
pub async fn build_retry<H: Host>(
    host: &H,
    group: &H::Group,
    lookup: &Lookup,
    force: bool,
    keeps_waiting: bool,
) -> Result<Retry, PeerError> {
    let mut retry = match (force, keeps_waiting) {
        (true, _) => lookup.forced_retry(),
        (false, true) => lookup.retry_unless_blocked(),
        (false, false) => lookup.retry(),
    };
    if let Some(record) = &retry.record {
        let all = BTreeSet::from_iter(record.job.options.parents());
        let read = raftdeck_jobs::read_parents(record.job.options.iter());
        let mut parents = read_inputs(host, group, all.clone(), &read).await?;
        let lacks_input = |parent: &JobId| match parents.states.get(parent) {
            None | Some(Parent::Deleted) => true,
            Some(Parent::Finished(JobState::Completed)) => {
                read.contains(parent) && !parents.results.contains_key(parent)
            }
            Some(Parent::Live | Parent::Finished(_) | Parent::Unknown) => false,
        };
        let mut kept = kept_inputs(group, all.into_iter().filter(lacks_input).collect()).await?;
        kept.results.retain(|parent, _| read.contains(parent));
        parents.extend([kept]);
        retry.resume = Some(Resume { parents, force });
    }
    Ok(retry)
}

/// Reads the state of all parents, and the results of those in `read`. The others take none of the room for results.
async fn read_inputs<H: Host>(
    host: &H,
    group: &H::Group,
    all: BTreeSet<JobId>,
    read: &BTreeSet<JobId>,
) -> Result<Parents, PeerError> {
    let (mut parents, only_awaited) =
        try_join(read_parents(host, group, read.clone()), read_parents(host, group, &all - read)).await?;
    parents.states.extend(only_awaited.states);
    Ok(parents)
}

/// Reads what this group keeps of these parents for its failed jobs.
async fn kept_inputs(group: &impl LocalGroup, ids: Vec<JobId>) -> Result<Parents, PeerError> {
    if ids.is_empty() {
        return Ok(Parents::default());
    }
    // Check memory first, since an input only leaves it once the state database has it.
    let unwritten =
        group.read_jobs(move |jobs, _| Vec::from_iter(ids.iter().map(|id| (*id, jobs.unwritten_input(*id)))));
    let unwritten = unwritten.await?;
    let read = group.read_state_db(move |conn, store| {
        let mut kept = Parents::default();
        for (parent, input) in unwritten.clone() {
            let result = match (input, kept_input(conn, parent)?) {
                (Some(Input::Result(result)), _) | (_, Some(Some(result))) => Some(result),
                (Some(Input::Evicted), _) => store.parent_result(conn, parent)?,
                (Some(Input::NoResult), _) | (None, Some(None)) => None,
                (None, None) => continue,
            };
            kept.states.insert(parent, Parent::Finished(JobState::Completed));
            kept.results.extend(result.map(|result| (parent, result)));
        }
        Ok(kept)
    });
    read.await
}

/// Returns the failed runs that the jobs of a submit would join, although none of their failed jobs is left.
async fn purged_runs(group: &impl LocalGroup, submit: &Submit) -> Result<Vec<FailedRun>, PeerError> {
    let batches = submit.batches();
    if batches.is_empty() {
        return Ok(Vec::new());
    }
    let runs = group.read_jobs(move |jobs, _| {
        Vec::from_iter(batches.iter().filter_map(|(queue, batch)| jobs.failed_run(queue, batch)))
    });
    let mut purged = Vec::new();
    for run in runs.await? {
        if !has_failed_job(group, &run).await? {
            purged.push(run);
        }
    }
    Ok(purged)
}

async fn has_failed_job(group: &impl LocalGroup, run: &FailedRun) -> Result<bool, PeerError> {
    let query = Query::default().in_states(&[JobState::Cancelled, JobState::Discarded]);
    let search = Search { group, query: query.into(), now: LogTime::ZERO };
    let mut before = JobId(run.last_failed.0 + 1);
    loop {
        let step = search.step(before, RunMember { run: run.clone(), is_found: false }).await?;
        match step.searched.next {
            Some(next) if !step.found.is_found && next > run.first_failed => before = next,
            Some(_) | None => return Ok(step.found.is_found),
        }
    }
}

/// Looks for any job of a run.
#[derive(Clone)]
struct RunMember {
    run: FailedRun,
    is_found: bool,
}

impl Collector for RunMember {
    fn add(&mut self, job: &Job, _: Skipped) -> ControlFlow<()> {
        self.is_found = job.scoped_batch().as_ref() == Some(&self.run.name);
        if self.is_found || job.id < self.run.first_failed { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

/// Reads the state of parent jobs. Parents in another group that does not answer are omitted.
async fn read_parents<H: Host>(host: &H, group: &H::Group, ids: BTreeSet<JobId>) -> Result<Parents, PeerError> {
    group.must_lead()?;
    let read = |ids: Vec<JobId>| async move {
        let parent_group = GroupId(ids[0].group());
        if host.group_count() == 1 || parent_group == group.id() {
            return read_local_parents(group, &ids).await;
        }
        Ok(call_leader(host, parent_group, None, &ReadParents(ids), OTHER_GROUP_TIMEOUT).await.unwrap_or_default())
    };
    // Read each group's parents with one request, and all groups concurrently.
    let ids = Vec::from_iter(ids);
    let reads = Vec::from_iter(ids.chunk_by(|a, b| a.group() == b.group()).map(|same| read(same.to_vec())));
    let mut parents = Parents::default();
    parents.extend(try_join_all(reads).await?);
    Ok(parents)
}

/// Reads the state of parent jobs from the local replica.
async fn read_local_parents(group: &impl LocalGroup, ids: &[JobId]) -> Result<Parents, PeerError> {
    let mut parents = Parents::default();
    for ids in ids.chunks(LOOKUPS_MAX) {
        let ids = ids.to_vec();
        let lookups =
            group.read_jobs(move |jobs, applied| ids.iter().map(|id| jobs.look_up_parent(*id, applied)).collect());
        parents.extend([Parents::from_iter(&group.complete_lookups(lookups.await?).await?)]);
    }
    Ok(parents)
}

/// If a submit is fenced (it requires that a token holds a lock), reads that lock from group 1. Returns `None` if the
/// token holds the lock in this group, or does not hold it in group 1.
async fn read_lock<H: Host>(host: &H, group: &H::Group, submit: &Submit) -> Result<Option<LockReading>, PeerError> {
    let Some((lock, token)) = submit.fences().pop_first() else { return Ok(None) };
    if host.group_count() == 1 {
        return Ok(None);
    }
    let lock_name = lock.clone();
    let query =
        group.read_machine(move |machine| (machine.service().keys.holds_lock(&lock_name, token), machine.applied()));
    let (is_held_here, index) = query.await?;
    if is_held_here {
        return Ok(None);
    }
    let request = ReadLock { lock: lock.clone(), token };
    let oldest = call_leader(host, GroupId::FIRST, None, &request, OTHER_GROUP_TIMEOUT).await?;
    Ok(oldest.map(|oldest| LockReading { oldest, index }))
}
