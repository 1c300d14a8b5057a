//! Enforces `keep_finished` across all groups. Group 1's leader collects each group's finished jobs, and
//! [`Trim::choose`] decides what to delete. A group that does not answer is not counted, so the others temporarily keep
//! more.

use futures_util::future::join_all;
use raftdeck_jobs::{Expiry, Op, RetentionSample, Trim};
use raftdeck_raft::GroupId;
use raftdeck_replica::storage::general_queues;
use raftdeck_shared::{
    cluster::{JobSettings, RetentionScope},
    groups::GroupSet,
};
use raftdeck_types::LogTime;
use serde::{Deserialize, Serialize};

use crate::{Host, Kind, LocalGroup, OTHER_GROUP_TIMEOUT, PeerError, PeerRequest, call_leader};

/// Requests the number of a group's jobs that `keep_finished` covers, and a sample of the oldest `surplus` of them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CountFinished {
    surplus: u64,
}

impl PeerRequest for CountFinished {
    const KIND: Kind = Kind::CountFinished;

    type Reply = RetentionSample;

    async fn answer<H: Host>(self, _: &H, group: &H::Group, _: Option<&H::Caller>) -> Result<Self::Reply, PeerError> {
        group.read_barrier(0).await?;
        // A group that is held after a restore deletes nothing, so we do not count its jobs.
        if group.read_machine(|machine| machine.service().placement.is_held()).await? {
            return Ok(RetentionSample::default());
        }
        let Some(rules) = cluster_retention(group) else { return Ok(RetentionSample::default()) };
        group.read_state_db(move |conn, store| store.with_retention(rules.clone()).kept(conn, self.surplus)).await
    }
}

/// Deletes the jobs under the general retention rule, up to a `finish_seq`. Failed jobs stay.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TrimOldest {
    through_seq: u64,
}

impl PeerRequest for TrimOldest {
    const KIND: Kind = Kind::TrimOldest;

    type Reply = ();

    async fn answer<H: Host>(self, _: &H, group: &H::Group, _: Option<&H::Caller>) -> Result<Self::Reply, PeerError> {
        let TrimOldest { through_seq } = self;
        let Some(rules) = cluster_retention(group) else { return Ok(()) };
        let queues = general_queues(&rules).without_failed();
        let expiry = Expiry { queues, through_seq, before_ms: LogTime::ZERO };
        let trim = Trim { before_ms: LogTime::ZERO, expiries: vec![expiry] };
        group.propose_own(Op::Trim(trim)).await.map(drop)
    }
}

/// Returns the cluster-wide retention rules. Returns `None` if retention is per group, or if this node is keeping all
/// jobs because it is unsure of the settings.
fn cluster_retention(group: &impl LocalGroup) -> Option<JobSettings> {
    let rules = group.retention();
    (rules.keep_finished_per == Some(RetentionScope::Cluster) && rules.keep_finished < u64::MAX).then_some(rules)
}

/// Enforces the limit once. Must run on group 1's leader. Returns whether it asked any group to delete jobs.
pub async fn trim(host: &impl Host) -> Result<bool, PeerError> {
    let first_group = host.group(GroupId::FIRST)?;
    let Some(rules) = cluster_retention(first_group) else { return Ok(false) };
    // Count first. Only if there is a surplus do we fetch finish times to choose a cutoff.
    let groups = GroupSet::all(host.group_count());
    let surplus = Trim::surplus(&count_finished_jobs(host, groups, 0).await, rules.keep_finished);
    if surplus == 0 {
        return Ok(false);
    }
    let kept = count_finished_jobs(host, groups, surplus).await;
    let through_seqs = Trim::choose(&kept, rules.keep_finished, surplus);
    // Confirm our leadership before deleting, since a deposed leader's settings may be outdated.
    first_group.read_barrier(0).await?;
    if first_group.retention() != rules {
        return Ok(false);
    }
    let requests = Vec::from_iter(through_seqs.into_iter().map(|through_seq| TrimOldest { through_seq }));
    let mut trims = Vec::new();
    for (group, request) in groups.iter().zip(&requests) {
        if request.through_seq > 0 {
            trims.push(call_leader(host, group, None, request, OTHER_GROUP_TIMEOUT));
        }
    }
    Ok(!join_all(trims).await.is_empty())
}

/// Sends [`CountFinished`] to each group. A group that does not answer counts as having no finished jobs.
async fn count_finished_jobs(host: &impl Host, groups: GroupSet, surplus: u64) -> Vec<RetentionSample> {
    let request = CountFinished { surplus };
    let asks = Vec::from_iter(groups.iter().map(|group| call_leader(host, group, None, &request, OTHER_GROUP_TIMEOUT)));
    join_all(asks).await.into_iter().map(Result::unwrap_or_default).collect()
}
