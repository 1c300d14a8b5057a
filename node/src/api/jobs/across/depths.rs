//! Reads queue depths from the leaders of the queues' groups.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use raftdeck_cross_group::{
    Caller as _, Host, Kind, LEADER_TIMEOUT, LocalGroup as _, PeerError, PeerRequest, call_leader,
};
use raftdeck_http::{QueueDepth, WantedQueues};
use raftdeck_jobs::{JobState, Jobs, Name};
use raftdeck_shared::groups::GroupSet;
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::forward::Forwarder;
use crate::{
    access::Caller,
    api::call::{peer_error::to_status, scope},
};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ReadDepths(WantedQueues);

impl PeerRequest for ReadDepths {
    const KIND: Kind = Kind::Depths;

    type Reply = Vec<QueueDepth>;

    async fn answer<H: Host>(
        self,
        _: &H,
        group: &H::Group,
        caller: Option<&H::Caller>,
    ) -> Result<Self::Reply, PeerError> {
        group.read_barrier(0).await?;
        let allowed = caller.and_then(|caller| caller.queues().cloned());
        group.read_jobs(move |jobs, _| depths_in_group(jobs, &self.0, allowed.as_ref())).await
    }
}

impl Forwarder {
    /// Returns the queues sorted by name, summing each queue's partitions. Beyond the page limit, some may be missing.
    pub(crate) async fn queue_depths(&self, wanted: &WantedQueues, caller: &Caller) -> Result<Vec<QueueDepth>, Status> {
        let groups = match wanted {
            WantedQueues::Named(name) => {
                scope::check_queue(name, &caller.principal)?;
                GroupSet::of_queue(name, self.router.count())
            }
            WantedQueues::Page { .. } => GroupSet::all(self.router.count()),
        };
        let request = ReadDepths(wanted.clone());
        let requests =
            Vec::from_iter(groups.iter().map(|group| call_leader(self, group, Some(caller), &request, LEADER_TIMEOUT)));
        let mut partitions = try_join_all(requests).await.map_err(to_status)?.concat();
        partitions.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(partitions.chunk_by(|a, b| a.name == b.name).map(sum).collect())
    }
}

/// Returns the depths of the wanted queues in one group. If `allowed` is set, a page only lists those queues.
fn depths_in_group(jobs: &Jobs, wanted: &WantedQueues, allowed: Option<&BTreeSet<Name>>) -> Vec<QueueDepth> {
    let names: Vec<&str> = match (wanted, allowed) {
        (WantedQueues::Named(name), _) => vec![name],
        (WantedQueues::Page { after, limit }, Some(allowed)) => {
            allowed.iter().map(|name| name.as_str()).filter(|name| *name > after.as_str()).take(*limit).collect()
        }
        (WantedQueues::Page { after, limit }, None) => {
            jobs.queues_after(after).map(|(name, _)| name).take(*limit).collect()
        }
    };
    names.into_iter().map(|name| depth(jobs, name)).collect()
}

fn depth(jobs: &Jobs, name: &str) -> QueueDepth {
    let counts = jobs.queue_counts(name);
    QueueDepth {
        name: name.to_owned(),
        paused: jobs.is_paused(name),
        available: counts.get(JobState::Available),
        running: counts.get(JobState::Running),
        scheduled: counts.get(JobState::Scheduled),
        retryable: counts.get(JobState::Retryable),
        blocked: counts.get(JobState::Blocked),
        suspended: counts.get(JobState::Suspended),
    }
}

/// Adds up the partitions of one queue. The queue counts as paused only if all of its partitions are.
fn sum(partitions: &[QueueDepth]) -> QueueDepth {
    QueueDepth {
        name: partitions[0].name.clone(),
        paused: partitions.iter().all(|partition| partition.paused),
        available: partitions.iter().map(|partition| partition.available).sum(),
        running: partitions.iter().map(|partition| partition.running).sum(),
        scheduled: partitions.iter().map(|partition| partition.scheduled).sum(),
        retryable: partitions.iter().map(|partition| partition.retryable).sum(),
        blocked: partitions.iter().map(|partition| partition.blocked).sum(),
        suspended: partitions.iter().map(|partition| partition.suspended).sum(),
    }
}
