//! Rereads jobs long after they finished. This is the only way to notice that a group lost its data or reran a job.
//!
//! The cluster must be known to keep [`KEPT_PER_GROUP`] finished jobs, or we would mistake retention for data loss.

use std::{collections::BTreeMap, time::Duration};

use raftdeck_admin::{connect::CALL_TIMEOUT, failure::Failure, load::Clients};
use raftdeck_shared::{
    client::{Client, ClientError},
    groups::group_of_job,
    ids::{GroupId, JobId},
    wire::ListRequest,
};
use raftdeck_text::count;
use tonic::Code;

use super::actions::retry;

/// Once this many finished jobs have accumulated, we audit and forget them.
pub(super) const JOBS_MAX: usize = 20_000;

/// The retention needed per group. It far exceeds the jobs in one audit plus those that finish during the audit.
pub(super) const KEPT_PER_GROUP: u64 = 10 * JOBS_MAX as u64;

/// Maps job ids to their finish times.
pub(super) type FinishTimes = BTreeMap<u64, u64>;

/// Audits the given jobs, and returns any violations.
pub(super) async fn run(clients: &Clients, finished: FinishTimes, timeout: Duration) -> Vec<String> {
    let mut groups: BTreeMap<GroupId, FinishTimes> = BTreeMap::new();
    for (id, at_ms) in finished {
        groups.entry(group_of_job(id)).or_default().insert(id, at_ms);
    }
    let mut violations = Vec::new();
    for (group, finished) in groups {
        let audit = async || {
            let client = clients.borrow().in_group(group);
            audit_group(&client, finished.clone()).await
        };
        match retry(timeout, audit).await {
            Ok(found) => violations.extend(found),
            Err(why) => violations.push(format!("the jobs of group {} cannot be read: {}", group.0, why.message())),
        }
    }
    violations
}

async fn audit_group(client: &Client, mut unconfirmed: FinishTimes) -> Result<Vec<String>, Failure> {
    // List the jobs in bulk first, newest first, and remove those whose finish time is unchanged.
    let mut before_id = unconfirmed.keys().last().map_or(0, |id| id + 1);
    while unconfirmed.keys().next().is_some_and(|id| *id < before_id) {
        let request = ListRequest { before_id, limit: 1_000, allow_empty: true, ..ListRequest::default() };
        let page = client.list(request, CALL_TIMEOUT).await?;
        for job in page.jobs {
            if unconfirmed.get(&job.id).copied() == job.finished_at_ms {
                unconfirmed.remove(&job.id);
            }
        }
        before_id = if page.more { page.next_before } else { 0 };
    }
    // Fetch the rest one by one, to tell lost jobs from jobs that ran again.
    let mut gone = Vec::new();
    let mut changed = Vec::new();
    for (id, at_ms) in unconfirmed {
        match client.get(JobId(id), 0, CALL_TIMEOUT).await.map(|reply| reply.job) {
            Ok(Some(job)) if job.finished_at_ms == Some(at_ms) => {}
            Ok(Some(_)) => changed.push(id),
            Ok(None) | Err(ClientError::Refused { code: Code::NotFound, .. }) => gone.push(id),
            Err(error) => return Err(error.into()),
        }
    }
    let describe = |(ids, what): (Vec<u64>, &str)| {
        Some(format!("{} {what}, the first: {}", count(ids.len(), "job"), ids.first()?))
    };
    Ok([(gone, "had finished, and cannot be found"), (changed, "had finished, and ran again")]
        .into_iter()
        .filter_map(describe)
        .collect())
}
