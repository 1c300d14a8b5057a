//! The reads that a leader does before proposing a submit or retry: parent jobs in any group, and a lock in group 1.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use raftdeck_jobs::{JobId, LockReading, Lookup, Name, Parents, Readings, Resume, Retry, Submit};
use raftdeck_raft::GroupId;
use serde::{Deserialize, Serialize};

use crate::{Host, Kind, LocalGroup, OTHER_GROUP_TIMEOUT, PeerError, PeerRequest, call_leader};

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

/// Reads the parents and the lock that a submit depends on.
pub async fn readings_for<H: Host>(host: &H, group: &H::Group, submit: &Submit) -> Result<Readings, PeerError> {
    let parents = read_parents(host, group, submit.parents()).await?;
    Ok(Readings { parents, lock: read_lock(host, group, submit).await? })
}

/// Builds the operation that retries a job. With `keeps_waiting`, a blocked job stays blocked unless `force` is set.
pub async fn build_retry<H: Host>(
    host: &H,
    group: &H::Group,
    lookup: &Lookup,
    force: bool,
    keeps_waiting: bool,
) -> Result<Retry, PeerError> {
    let mut retry = if keeps_waiting && !force { lookup.retry_unless_blocked() } else { lookup.retry() };
    if let Some(record) = &retry.record {
        let parents = read_parents(host, group, record.job.options.parents().collect()).await?;
        retry.resume = Some(Resume { parents, force });
    }
    Ok(retry)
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
