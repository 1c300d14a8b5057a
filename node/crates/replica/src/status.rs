//! Builds a replica's part of the node status: its role, log, peers and queues.

use std::{cmp::Reverse, collections::BTreeSet};

use raftdeck_jobs::{HandlerStatistics, JobState, Jobs, Name, QueueCounts};
use raftdeck_placement::{State, Table, report};
use raftdeck_raft::{Condition, Index, NodeId, PeerView, Raft, RoleKind, Sending, Wait};
use raftdeck_shared::wire::{self, Standing};
use raftdeck_types::{LogTime, Millis};

use crate::{
    codec::{membership, observation::role_to_wire},
    group::Replica,
};

/// Maximum number of entries from the end of the log in a status.
const TAIL_MAX: u64 = 96;

/// Maximum number of queues in a status, not counting paused ones. Also the page size when listing queues.
pub const QUEUES_MAX: usize = 200;

/// Maximum number of queues to examine for one status, because doing so blocks the replica.
const QUEUES_EXAMINED_MAX: usize = 2_000;

/// Maximum number of handlers per queue in a status.
pub const HANDLERS_MAX: usize = 20;

/// Tracks the queues with the most live jobs. With very many queues, each status examines only the next batch.
#[derive(Debug, Default)]
pub struct BusiestQueues {
    found: Vec<Name>,
    /// The last queue examined.
    last: Name,
}

impl BusiestQueues {
    /// Examines the next batch of queues, and returns the busiest queues found so far, busiest first.
    pub fn refresh(&mut self, jobs: &Jobs) -> &[Name] {
        let batch: Vec<&str> = jobs.queues_after(&self.last).map(|(name, _)| name).take(QUEUES_EXAMINED_MAX).collect();
        // Continue after the last name next time, or start over if the batch was not full.
        self.last = batch.get(QUEUES_EXAMINED_MAX - 1).copied().unwrap_or_default().into();
        let names: BTreeSet<Name> = batch.into_iter().map(Name::from).chain(self.found.drain(..)).collect();
        self.found = names.into_iter().filter(|name| jobs.queue_counts(name).total() > 0).collect();
        self.found.sort_by_cached_key(|name| {
            let counts = jobs.queue_counts(name);
            Reverse((counts.live(), counts.total()))
        });
        self.found.truncate(QUEUES_MAX);
        &self.found
    }
}

/// Returns this replica's part of its group's status.
#[must_use]
pub fn group_status(replica: &Replica) -> wire::GroupStatus {
    let raft = replica.raft();
    let condition = replica.condition();
    let state = replica.machine().service();
    let membership = raft.membership();
    let report = report(raft, &state.placement);
    let joining = if membership.is_joint() { &membership.voters - &membership.outgoing } else { BTreeSet::new() };
    wire::GroupStatus {
        id: replica.group().0,
        term: raft.term().0,
        leader: raft.leader().map_or(0, |node| node.0),
        in_touch: raft.has_recent_contact(),
        lacks_state: !condition.has_state(),
        commit: raft.commit().0,
        last: raft.log().last().0.0,
        voters: membership.voters.union(&membership.outgoing).map(|node| node.0).collect(),
        joining: joining.iter().map(|node| node.0).collect(),
        leaving: membership.outgoing.difference(&membership.voters).map(|node| node.0).collect(),
        learners: membership.learners.keys().map(|node| node.0).collect(),
        damaged: !condition.may_lead(),
        standing: standing(condition).into(),
        last_term: raft.log().last().1.0,
        generation: raft.origin().generation,
        second_copy: condition.waits_for() == Some(Wait::Operator),
        stalled_nodes: replica.progress().stalled_nodes().map(|node| node.0).collect(),
        shortfalls: shortfalls(replica),
        commit_stalled_ms: replica.progress().commit_stalled_ms().unwrap_or(Millis::ZERO).0,
        live_jobs: state.jobs.live_count() as u64,
        job_counts: JobState::ALL.map(|job_state| state.jobs.total_counts().get(job_state)).into(),
        settled_epoch: report.as_ref().map(|report| report.epoch.0),
        has_moved: report.is_some_and(|report| report.has_moved),
        ..Default::default()
    }
}

fn shortfalls(replica: &Replica) -> Vec<wire::Shortfall> {
    replica.shortfalls().map(|(node, reason)| wire::Shortfall { node: node.0, reason: reason.into() }).collect()
}

/// Adds the placement table to a status that has all groups.
pub fn add_table(status: &mut wire::NodeStatus, table: &Table) {
    let nodes =
        |state| table.nodes().iter().filter(|(_, node)| node.state == state).map(|(id, _)| id.0).collect::<Vec<_>>();
    status.draining = [nodes(State::Draining), nodes(State::Leaving)].concat();
    status.dead = nodes(State::Dead);
    for (group, row) in status.groups.iter_mut().zip(table.groups().values()) {
        group.epoch = row.epoch.0;
        group.wanted_leader = row.leader.0;
        group.replicas = row.replicas.iter().map(|node| node.0).collect();
        group.moving =
            row.moving.map(|moving| wire::ReplicaMove { group: group.id, from: moving.from.0, to: moving.to.0 });
    }
}

/// Returns how much of a snapshot a follower has stored.
pub fn snapshot_progress(view: &PeerView, bytes: u64) -> Option<wire::SnapshotProgress> {
    view.snapshot_offset.map(|stored| wire::SnapshotProgress { stored, bytes })
}

/// Returns the replica's part of the node status. `remembered` is the last index that the state database has on disk.
#[must_use]
pub fn replica_status(
    replica: &Replica,
    remembered: Index,
    tick_ms: Millis,
    busiest: &mut BusiestQueues,
) -> wire::NodeStatus {
    let jobs = &replica.machine().service().jobs;
    let queues = queues(jobs, busiest.refresh(jobs));
    // Sum up the jobs of all queues that are not listed in a single row, `others`.
    let listed_jobs = |state| queues.iter().map(|queue| queue.count(state)).sum::<u64>();
    let others =
        wire::QueueStatus::new(String::new(), false, |state| jobs.total_counts().get(state) - listed_jobs(state));
    let listed_queues = queues.iter().filter(|queue| queue.counts.iter().any(|&jobs| jobs > 0)).count();
    let raft = replica.raft();
    let condition = replica.condition();
    let machine = replica.machine();
    let log = raft.log();
    let (last, last_term) = log.last();
    let tail_start = Index((last.0 + 1).saturating_sub(TAIL_MAX).max(1));
    let (left, timeout) = raft.election_clock().unwrap_or_default();
    // List every other member. Only a leader has followers, and can add their replication progress.
    let mut peers: Vec<wire::PeerStatus> = raft
        .membership()
        .members()
        .into_iter()
        .filter(|n| *n != raft.id())
        .map(|n| wire::PeerStatus { node: n.0, ..Default::default() })
        .collect();
    for (node, view) in raft.followers() {
        for peer in peers.iter_mut().filter(|p| p.node == node.0) {
            peer.match_index = view.matched.0;
            peer.next_index = view.next.0;
            peer.probing = view.sending == Sending::Probing;
            peer.damaged = view.damaged;
            peer.differs_at = replica.differing().get(&node).map_or(0, |index| index.0);
            peer.snapshot = snapshot_progress(&view, raft.snapshot().map_or(0, |s| s.bytes));
            peer.in_flight = u32::try_from(view.in_flight).unwrap_or(u32::MAX);
        }
    }
    wire::NodeStatus {
        group: replica.group().0,
        role: role_to_wire(raft.role()).into(),
        term: raft.term().0,
        voted_for: raft.voted_for().map_or(0, |n| n.0),
        leader: raft.leader().map_or(0, |n| n.0),
        read_confirmed_by: raft.read_confirmed_by().into_iter().map(|node| node.0).collect(),
        first: log.start().index.next().0,
        last: last.0,
        last_term: last_term.0,
        durable: log.durable().0,
        commit: raft.commit().0,
        applied: machine.applied(),
        state_hash: machine.state_hash(),
        voters: raft.membership().voters.union(&raft.membership().outgoing).map(|n| n.0).collect(),
        membership: Some(membership::to_wire(raft.membership())),
        damaged: !condition.may_lead(),
        standing: standing(condition).into(),
        generation: raft.origin().generation,
        second_copy: condition.waits_for() == Some(Wait::Operator),
        stalled_nodes: replica.progress().stalled_nodes().map(|node| node.0).collect(),
        shortfalls: shortfalls(replica),
        commit_stalled_ms: replica.progress().commit_stalled_ms().unwrap_or(Millis::ZERO).0,
        clock_ahead_ms: replica.clock_off_by_ms(),
        heard_ms: (raft.leaderless_ticks() * tick_ms).0,
        election_left_ms: (left * tick_ms).0,
        election_timeout_ms: (u64::from(timeout) * tick_ms).0,
        peers,
        log_tail: log
            .range(tail_start, last)
            .iter()
            .map(|e| wire::LogCell { index: e.index.0, term: e.term.0 })
            .collect(),
        other_queue_count: jobs.queue_count().saturating_sub(listed_queues) as u64,
        other_queues: Some(others).filter(|others| others.counts.iter().any(|&jobs| jobs > 0)),
        queues,
        live_jobs: jobs.live_count() as u64,
        remembered: remembered.0,
        ..Default::default()
    }
}

/// Returns the status of the busiest and the paused queues, sorted by name.
fn queues(jobs: &Jobs, busiest: &[Name]) -> Vec<wire::QueueStatus> {
    let names: BTreeSet<&str> = jobs.paused_queues().chain(busiest.iter().map(Name::as_str)).collect();
    names.into_iter().map(|name| queue(jobs, name, &jobs.queue_counts(name))).collect()
}

pub fn queue(jobs: &Jobs, name: &str, counts: &QueueCounts) -> wire::QueueStatus {
    wire::QueueStatus::new(name.to_owned(), jobs.is_paused(name), |state| counts.get(state))
}

/// Adds recent job statistics to each queue. Only the leader does this, because one node is enough.
pub fn add_statistics(queues: &mut [wire::QueueStatus], replica: &Replica, now: LogTime) {
    if replica.raft().role() != RoleKind::Leader {
        return;
    }
    for queue in queues {
        let statistics = replica.machine().service().jobs.statistics(&queue.name, now, HANDLERS_MAX);
        queue.handlers = statistics.into_iter().map(statistics_to_wire).collect();
    }
}

fn statistics_to_wire(statistics: HandlerStatistics) -> wire::HandlerFigures {
    let HandlerStatistics { handler, since_ms, completed, failed, ever: _, wait_ms, run_ms, waiting_since_ms } =
        statistics;
    wire::HandlerFigures {
        handler: handler.into(),
        since_ms: since_ms.0,
        completed,
        failed,
        wait_p50_ms: wait_ms[0].0,
        wait_p99_ms: wait_ms[1].0,
        run_p50_ms: run_ms[0].0,
        run_p99_ms: run_ms[1].0,
        waiting_since_ms: waiting_since_ms.map(u64::from),
    }
}

/// Returns the next page of queues after this name, sorted by name.
#[must_use]
pub fn page_of_queues(jobs: &Jobs, after: &str) -> Vec<wire::QueueStatus> {
    jobs.queues_after(after).take(QUEUES_MAX).map(|(name, counts)| queue(jobs, name, counts)).collect()
}

pub fn named_queues<'a>(jobs: &Jobs, names: impl Iterator<Item = &'a Name>) -> Vec<wire::QueueStatus> {
    names.map(|name| queue(jobs, name, &jobs.queue_counts(name))).collect()
}

/// Returns what a replica is to its group. The metrics and all lists of nodes go by this.
fn standing(condition: Condition) -> Standing {
    match condition.waits_for() {
        Some(Wait::Operator | Wait::NewGeneration) => Standing::Halted,
        Some(Wait::Confirmation | Wait::Data) => Standing::Resyncing,
        Some(Wait::Leader) => Standing::Empty,
        Some(Wait::Membership) => Standing::Outside,
        None if condition.counts() => Standing::Voter,
        None => Standing::Learner,
    }
}

/// Returns the learners that get a vote once they have caught up, such as a voter whose disk was replaced.
pub fn awaited_voters(raft: &Raft) -> impl Iterator<Item = NodeId> {
    raft.membership().learners.iter().filter(|(_, learner)| learner.promote).map(|(node, _)| *node)
}

#[cfg(test)]
mod tests {
    use raftdeck_jobs::{Command, Machine, NewJob, Op, Submit};
    use raftdeck_types::Stamp;

    use super::*;

    #[test]
    fn the_busiest_of_thousands_of_queues_are_found() {
        let mut machine = Machine::new();
        let job = |queue: String| NewJob { queue: queue.into(), handler: "h".into(), ..NewJob::default() };
        let mut jobs: Vec<NewJob> = (0..5_000).map(|order| job(format!("order-{order:05}"))).collect();
        jobs.extend((0..3).map(|_| job("order-04500-busy".into())));
        machine.apply(1, &Command::of(Stamp(1), Op::Submit(Submit::of(jobs)), None));
        let mut busiest = BusiestQueues::default();
        for _ in 0..3 {
            assert_eq!(busiest.refresh(machine.service()).len(), QUEUES_MAX);
        }
        assert_eq!(busiest.refresh(machine.service())[0], "order-04500-busy");
        let (mut pages, mut after) = (0, String::new());
        while let Some(last) = page_of_queues(machine.service(), &after).pop() {
            (pages, after) = (pages + 1, last.name);
        }
        assert_eq!(pages, 26);
    }
}
