//! Periodically samples the replicas' statistics into the journal.

use std::{cmp::Reverse, sync::Arc, time::Duration};

use raftdeck_jobs::JobState;
use raftdeck_platform::clock::wall_ms;
use raftdeck_replica::{group::Replica, status::BusiestQueues};
use raftdeck_shared::wire::{Figures, GroupFigures, JournalRecord, QueueFigures};
use raftdeck_types::WallTime;
use tokio::time::sleep;

use crate::{context::GroupContext, handle::RequestError, journal::SAMPLE_MS};

/// Maximum number of queues in a sample, across all groups.
const SAMPLED_QUEUES_MAX: usize = 20;

/// Samples the given groups until the node stops.
pub(crate) async fn run(groups: Vec<Arc<GroupContext>>) -> Result<(), RequestError> {
    let node = &groups[0];
    loop {
        // Align samples to the wall clock, so that a reader can add up samples from different nodes.
        let now = wall_ms();
        let at_ms = WallTime((now.0 + 1).next_multiple_of(SAMPLE_MS.0));
        sleep(Duration::from(at_ms - now)).await;
        let figures = sample(&groups).await?;
        node.journal.add(&JournalRecord { at_ms: at_ms.0, figures: Some(figures), ..JournalRecord::default() });
    }
}

async fn sample(contexts: &[Arc<GroupContext>]) -> Result<Figures, RequestError> {
    let mut groups = Vec::new();
    for context in contexts {
        let busiest = Arc::clone(&context.busiest);
        let query = move |replica: &Replica, _| group_figures(replica, &mut busiest.lock().expect("no holder panics"));
        groups.extend(context.handle.query(query).await?);
    }
    keep_deepest_queues(&mut groups);
    let commit_p99_us = contexts[0].latencies.commit.statistics().map(|latency| latency.p99_us);
    Ok(Figures { groups, commit_p99_us })
}

/// Returns a group's statistics, or `None` if this node is not a member of the group.
fn group_figures(replica: &Replica, busiest: &mut BusiestQueues) -> Option<GroupFigures> {
    if !replica.raft().membership().members().contains(&replica.raft().id()) {
        return None;
    }
    let jobs = &replica.machine().service().jobs;
    let queues = busiest.refresh(jobs).iter().map(|name| QueueFigures {
        name: name.as_str().to_owned(),
        available: jobs.queue_counts(name).get(JobState::Available),
    });
    let final_states = JobState::ALL.into_iter().filter(|state| state.is_final());
    Some(GroupFigures {
        group: replica.group().0,
        applied: replica.machine().applied(),
        available: jobs.total_counts().get(JobState::Available),
        finished: final_states.map(|state| jobs.total_counts().get(state)).sum(),
        discarded: jobs.total_counts().get(JobState::Discarded),
        queues: queues.filter(|queue| queue.available > 0).collect(),
    })
}

/// Keeps only the `SAMPLED_QUEUES_MAX` queues with the most available jobs, across all groups.
fn keep_deepest_queues(groups: &mut [GroupFigures]) {
    let mut queues = Vec::new();
    for (index, group) in groups.iter_mut().enumerate() {
        queues.extend(group.queues.drain(..).map(|queue| (index, queue)));
    }
    queues.sort_by_key(|(_, queue)| Reverse(queue.available));
    for (index, queue) in queues.into_iter().take(SAMPLED_QUEUES_MAX) {
        groups[index].queues.push(queue);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_has_the_deepest_queues_of_all_groups() {
        let mut groups = [0..100, 0..5, 200..205].map(|depths| GroupFigures {
            queues: depths.map(|available| QueueFigures { available, ..Default::default() }).collect(),
            ..Default::default()
        });
        keep_deepest_queues(&mut groups);
        assert_eq!(groups.map(|group| group.queues.len()), [15, 0, 5]);
    }
}
