//! Sets and reads queue limits.

use std::collections::BTreeMap;

use raftdeck_cross_group::{LocalGroup as _, PeerError};
use raftdeck_jobs::{JobId, JobState, Jobs, LimitsOutcome, Op, QueueLimits, Rate, Reply, SetLimits};
use raftdeck_raft::Index;
use raftdeck_shared::wire;
use raftdeck_types::Millis;
use tonic::Status;

use super::{
    group::Group,
    operations::{Details, Serve},
};
use crate::{
    access::{Caller, Principal},
    api::call::{peer_error::unexpected, refusal::stopping},
};

/// Maximum number of keys, and of running jobs, to scan while blocking the replica.
const SCANNED_MAX: usize = 10_000;

/// Maximum number of *waits* in a reply. A wait describes the jobs that are held back in one queue or for one key, and
/// names up to `BEHIND_MAX` of the jobs that they are waiting for.
const WAITS_MAX: usize = 200;
const BEHIND_MAX: usize = 5;

impl Serve for wire::SetLimitsRequest {
    fn details(&self) -> Details {
        Details { force: self.replace, ..Details::default() }
    }

    fn into_op(self) -> Result<Op, Status> {
        let limits = self.limits.ok_or_else(|| Status::invalid_argument("the request has no limits"))?;
        let rate = |rate: Option<wire::Rate>| {
            rate.map(|wire::Rate { jobs, period_ms }| Rate { jobs, period_ms: Millis(period_ms) })
        };
        Ok(Op::SetLimits(SetLimits {
            queue: limits.queue.into(),
            limits: QueueLimits {
                running: limits.running,
                rate: rate(limits.rate),
                running_per_key: limits.running_per_key,
                rate_per_key: rate(limits.rate_per_key),
                waiting: limits.waiting,
                max_wait_ms: limits.max_wait_ms.map(Millis),
                max_discarded_ppm: limits.max_discarded_ppm,
            },
        }))
    }

    fn to_reply(_: Details, index: Index, reply: Reply) -> Result<wire::SetLimitsReply, Status> {
        let Reply::LimitsSet(outcome) = reply else { return Err(unexpected(&reply)) };
        let LimitsOutcome { changed } = outcome.map_err(|refusal| Status::out_of_range(refusal.to_string()))?;
        Ok(wire::SetLimitsReply { changed, index: index.0 })
    }
}

impl Group {
    /// Refuses new limits that leave out one which the queue has.
    pub(super) async fn check_none_lifted(&self, set: &SetLimits) -> Result<(), PeerError> {
        self.read_barrier(0).await?;
        let queue = set.queue.clone();
        let old = self.read_jobs(move |jobs, _| jobs.queue_limits(&queue)).await?;
        let both = names_of(&old).into_iter().zip(names_of(&set.limits));
        let lifted = Vec::from_iter(both.filter(|(_, new)| new.is_none()).filter_map(|(old, _)| old));
        if lifted.is_empty() {
            return Ok(());
        }
        Err(PeerError::invalid(format!(
            "queue {} would lose its limit on {}; name all limits that it keeps, or set `replace` to remove the others",
            set.queue,
            lifted.join(", ")
        )))
    }

    pub(super) async fn read_limits(
        &self,
        request: wire::LimitsRequest,
        caller: &Caller,
    ) -> Result<wire::LimitsReply, Status> {
        crate::api::call::read_barrier(&self.context, request.min_index).await?;
        let principal = caller.principal.clone();
        let query = self.handle().query(move |replica, _| {
            let jobs = &replica.machine().service().jobs;
            let allowed = jobs.limited_queues().filter(|(queue, _)| principal.may_use(queue));
            let queues = allowed.map(|(queue, limits)| to_wire(queue, &limits)).collect();
            wire::LimitsReply { queues, applied: replica.machine().applied(), waits: waits(jobs, &principal) }
        });
        query.await.map_err(|_| stopping())
    }
}

/// Returns the jobs held back by limits, per queue and per key, along with the jobs that they are waiting for.
fn waits(jobs: &Jobs, principal: &Principal) -> Vec<wire::Wait> {
    let held = Vec::from_iter(jobs.in_memory_before(JobId(u64::MAX), &[JobState::Running]).take(SCANNED_MAX));
    let mut running: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for job in held.iter().filter(|job| job.state == JobState::Running) {
        running.entry(&job.queue).or_default().push(job.id.0);
    }
    let queues = jobs.limited_queues().filter(|(queue, _)| jobs.withheld(queue) > 0).map(|(queue, limits)| {
        // Only name the running jobs if it is the limit on running jobs that holds the queue back.
        let is_full =
            limits.running.is_some_and(|limit| jobs.queue_counts(queue).get(JobState::Running) >= limit.into());
        let behind = match running.get(queue) {
            Some(ids) if is_full => ids.iter().rev().take(BEHIND_MAX).copied().collect(),
            _ => Vec::new(),
        };
        wire::Wait { queue: queue.into(), waiting: jobs.withheld(queue), behind, ..Default::default() }
    });
    // A line holds the jobs that share an ordering key.
    let keys = jobs.lines().take(SCANNED_MAX).filter_map(|(queue, key, line)| {
        let next = Some(line.waiting.first()?.0);
        let behind =
            line.running.iter().chain(&line.open).chain(&line.failed).take(BEHIND_MAX).map(|job| job.0).collect();
        Some(wire::Wait { queue: queue.into(), key: key.into(), waiting: line.waiting.len() as u64, next, behind })
    });
    queues.chain(keys).filter(|wait| principal.may_use(&wait.queue)).take(WAITS_MAX).collect()
}

/// Returns the name of each limit that is set.
fn names_of(limits: &QueueLimits) -> [Option<&'static str>; 7] {
    let QueueLimits { running, rate, running_per_key, rate_per_key, waiting, max_wait_ms, max_discarded_ppm } = limits;
    [
        running.map(|_| "running"),
        rate.map(|_| "rate"),
        running_per_key.map(|_| "running_per_key"),
        rate_per_key.map(|_| "rate_per_key"),
        waiting.map(|_| "waiting"),
        max_wait_ms.map(|_| "max_wait"),
        max_discarded_ppm.map(|_| "max_discarded"),
    ]
}

fn to_wire(queue: &str, limits: &QueueLimits) -> wire::QueueLimits {
    let rate = |rate: Option<Rate>| rate.map(|Rate { jobs, period_ms }| wire::Rate { jobs, period_ms: period_ms.0 });
    wire::QueueLimits {
        queue: queue.into(),
        running: limits.running,
        rate: rate(limits.rate),
        running_per_key: limits.running_per_key,
        rate_per_key: rate(limits.rate_per_key),
        waiting: limits.waiting,
        max_wait_ms: limits.max_wait_ms.map(u64::from),
        max_discarded_ppm: limits.max_discarded_ppm,
    }
}
