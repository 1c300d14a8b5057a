//! Reads the depths of queues from the leaders of their groups.

use futures_util::future::try_join_all;
use raftdeck_http::{QueueDepth, WantedQueues};
use raftdeck_jobs::{JobState, Jobs};
use raftdeck_shared::groups::GroupSet;
use tonic::{Code, Status};

use super::{
    forward::{Forwarder, LEADER_MAX, older_leader},
    inquiry::Inquiry,
};
use crate::{
    access::{Caller, Principal},
    api::call::scope,
};

impl Forwarder {
    /// Returns the queues by name, with their partitions summed up. Beyond the limit of a page, some may be missing.
    pub(crate) async fn queue_depths(&self, wanted: &WantedQueues, caller: &Caller) -> Result<Vec<QueueDepth>, Status> {
        let groups = match wanted {
            WantedQueues::Named(name) => {
                scope::check_queue(name, &caller.principal)?;
                GroupSet::of_queue(name, self.router.count())
            }
            WantedQueues::Page { .. } => GroupSet::all(self.router.count()),
        };
        let inquiry = &Inquiry::Depths(wanted.clone());
        let ask = |group| async move {
            match self.inquire::<Vec<QueueDepth>>(group, Some(caller), inquiry, self.limit(LEADER_MAX)).await {
                Err(status) if status.code() == Code::InvalidArgument => Err(older_leader(group)),
                answer => answer,
            }
        };
        let mut parts = try_join_all(Vec::from_iter(groups.iter().map(ask))).await?.concat();
        parts.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(parts.chunk_by(|a, b| a.name == b.name).map(sum).collect())
    }
}

pub(super) fn of_group(jobs: &Jobs, wanted: &WantedQueues, principal: &Principal) -> Vec<QueueDepth> {
    let names: Vec<&str> = match (wanted, principal.queues()) {
        (WantedQueues::Named(name), _) => vec![name],
        (WantedQueues::Page { after, limit }, Some(own)) => {
            own.iter().map(|name| name.as_str()).filter(|name| *name > after.as_str()).take(*limit).collect()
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

fn sum(parts: &[QueueDepth]) -> QueueDepth {
    QueueDepth {
        name: parts[0].name.clone(),
        paused: parts.iter().any(|part| part.paused),
        available: parts.iter().map(|part| part.available).sum(),
        running: parts.iter().map(|part| part.running).sum(),
        scheduled: parts.iter().map(|part| part.scheduled).sum(),
        retryable: parts.iter().map(|part| part.retryable).sum(),
        blocked: parts.iter().map(|part| part.blocked).sum(),
        suspended: parts.iter().map(|part| part.suspended).sum(),
    }
}
