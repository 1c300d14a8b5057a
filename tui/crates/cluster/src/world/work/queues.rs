//! Lists the queues of all Raft groups for the console, with those in the worst condition first.
//!
//! Invariants:
//! - the order depends only on a queue's [`Condition`] and name, never on its figures, so rows do not keep swapping
//!   places;
//! - a queue stays listed while its group has no leader that could report it.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use raftdeck_shared::{groups::group_of_queue, wire::QueueStatus};
use raftdeck_types::JobState;

use super::throughput::Work;
use crate::{
    diagnosis::{Finding, Severity},
    health::groups::{Group, State},
    world::World,
};

/// How long a queue stays strained or active after the reason for that has ended.
const HOLD_MS: u64 = 60_000;

/// A new leader reports its queues within this time.
const REPORT_TIMEOUT_MS: u64 = 5_000;

/// A queue is strained if a job has waited this long, or if recent failures reach both this count and this share of
/// attempts.
const LONG_WAIT_MS: u64 = 10_000;
const MANY_FAILURES: u64 = 10;
const MANY_FAILURES_PERCENT: u64 = 25;

/// We count a queue's completed jobs in this many steps of this length, which add up to a minute.
pub const RECENT_STEPS: usize = 12;
const STEP_MS: u64 = 5_000;

/// A queue's condition, ordered from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// The queue's group cannot commit, and an election will not fix that.
    Down,
    Critical,
    Warning,
    /// Jobs wait for long or fail often, but the diagnosis reports no problem.
    Strained,
    Active,
    Idle,
}

#[derive(Debug)]
pub struct Queue<'a> {
    pub name: &'a str,
    /// The last report, summed over all partitions. `None` if we only know of the queue from a problem or a journal.
    pub status: Option<&'a QueueStatus>,
    pub group: &'a Group,
    pub problem: Option<&'a Finding>,
    pub condition: Condition,
    /// The jobs completed in each step of the last minute, oldest first. Steps before the first report are omitted.
    pub recently_completed: Vec<u64>,
}

#[derive(Clone, Debug, Default)]
pub struct KnownQueues {
    by_name: BTreeMap<String, QueueHistory>,
}

/// What we remember about a queue. All times count from the console's start.
#[derive(Clone, Debug)]
struct QueueHistory {
    status: Arc<QueueStatus>,
    listed_until_ms: u64,
    strained_until_ms: u64,
    active_until_ms: u64,
    /// For each recent step: its number, and the total of completed jobs at its first report.
    totals: VecDeque<(u64, u64)>,
}

impl QueueHistory {
    fn new(status: Arc<QueueStatus>) -> QueueHistory {
        QueueHistory { status, listed_until_ms: 0, strained_until_ms: 0, active_until_ms: 0, totals: VecDeque::new() }
    }

    fn count_completed(&mut self, run_ms: u64) {
        let step = run_ms / STEP_MS;
        if self.totals.back().is_none_or(|(last, _)| *last < step) {
            self.totals.push_back((step, self.status.count(JobState::Completed)));
        }
        if self.totals.len() > RECENT_STEPS + 1 {
            self.totals.pop_front();
        }
    }

    fn recently_completed(&self) -> Vec<u64> {
        let pairs = self.totals.iter().zip(self.totals.iter().skip(1));
        // If steps are missing between two totals, use the average per step.
        pairs.map(|((from, before), (until, after))| after.saturating_sub(*before).div_ceil(until - from)).collect()
    }
}

/// How long the oldest available job of a queue has waited.
pub fn longest_wait_ms(queue: &QueueStatus, now_ms: u64) -> Option<u64> {
    let since_ms = queue.handlers.iter().filter_map(|figures| figures.waiting_since_ms).min()?;
    Some(now_ms.saturating_sub(since_ms))
}

pub fn waits_long(queue: &QueueStatus, now_ms: u64) -> bool {
    longest_wait_ms(queue, now_ms) >= Some(LONG_WAIT_MS)
}

pub fn fails_often(queue: &QueueStatus) -> bool {
    let failed = failed(queue);
    let attempts = failed.saturating_add(completed(queue));
    failed >= MANY_FAILURES && failed.saturating_mul(100) / attempts >= MANY_FAILURES_PERCENT
}

/// Returns the number of recently failed attempts.
pub fn failed(queue: &QueueStatus) -> u64 {
    queue.handlers.iter().map(|figures| figures.failed).fold(0, u64::saturating_add)
}

fn completed(queue: &QueueStatus) -> u64 {
    queue.handlers.iter().map(|figures| figures.completed).fold(0, u64::saturating_add)
}

fn is_active(queue: &QueueStatus) -> bool {
    let is_due = |state| queue.count(state) > 0;
    [JobState::Available, JobState::Retryable, JobState::Running].into_iter().any(is_due)
        || completed(queue) > 0
        || failed(queue) > 0
}

impl World {
    /// Lists the queues that the nodes have reported, and those that have a problem.
    pub fn worst_queues_first<'a>(&'a self, findings: &'a [Finding]) -> Vec<Queue<'a>> {
        let problems =
            Vec::from_iter(findings.iter().flat_map(Finding::with_effects).filter(|finding| !finding.queue.is_empty()));
        let mut names = Vec::from_iter(self.known_queues.by_name.keys());
        names.extend(problems.iter().map(|problem| &problem.queue));
        names.extend(self.figures.waiting_queues().filter(|name| !self.group_of(name).state.can_commit()));
        names.sort_unstable();
        names.dedup();

        let mut queues = Vec::new();
        for name in names {
            let history = self.known_queues.by_name.get(name);
            let group = self.group_of(name);
            let problem = problems.iter().copied().find(|problem| problem.queue == *name);
            let condition = match (problem.map(Finding::severity), history) {
                _ if group.state > State::Electing => Condition::Down,
                (Some(Severity::Critical), _) => Condition::Critical,
                (Some(_), _) => Condition::Warning,
                (None, Some(history)) if self.now.run_ms < history.strained_until_ms => Condition::Strained,
                (None, Some(history)) if self.now.run_ms < history.active_until_ms => Condition::Active,
                (None, _) => Condition::Idle,
            };
            let status = history.map(|history| &*history.status);
            let recently_completed = history.map(QueueHistory::recently_completed).unwrap_or_default();
            queues.push(Queue { name, status, group, problem, condition, recently_completed });
        }
        queues.sort_by_key(|queue| (queue.condition, queue.name));
        queues
    }

    fn group_of(&self, queue: &str) -> &Group {
        let groups = self.health().groups();
        &groups[group_of_queue(queue, groups.len()).position()]
    }

    /// Updates the queues from the leaders' reports, and counts the attempts that failed since the previous reports.
    pub(crate) fn track_queues(&mut self) {
        let run_ms = self.now.run_ms;
        let listed_until_ms = run_ms.saturating_add(REPORT_TIMEOUT_MS);
        let mut by_name = std::mem::take(&mut self.known_queues.by_name);
        for status in self.reported_queues().into_iter().map(Arc::new) {
            let history = by_name.entry(status.name.clone()).or_insert_with(|| QueueHistory::new(Arc::clone(&status)));
            // Count new failures only if the previous report had per-handler figures. A follower's report has none.
            if !history.status.handlers.is_empty() {
                let failed = failed(&status).saturating_sub(failed(&history.status)) as f64;
                self.throughput.add(run_ms, Work { failed, ..Work::default() });
            }
            if fails_often(&status) || waits_long(&status, self.now.unix_ms) {
                history.strained_until_ms = run_ms.saturating_add(HOLD_MS);
            }
            if is_active(&status) {
                history.active_until_ms = run_ms.saturating_add(HOLD_MS);
            }
            history.listed_until_ms = listed_until_ms;
            history.status = status;
            history.count_completed(run_ms);
        }
        by_name.retain(|name, history| {
            if self.group_of(name).leader.is_none() {
                history.listed_until_ms = listed_until_ms;
            }
            run_ms < history.listed_until_ms
        });
        self.known_queues.by_name = by_name;
    }

    /// Returns the queues that the leaders report, summing a queue's partitions across groups.
    fn reported_queues(&self) -> Vec<QueueStatus> {
        let mut parts = Vec::from_iter(self.live_statuses().flat_map(|status| &status.led_queues));
        if parts.is_empty() {
            return self.queues().to_vec();
        }
        parts.sort_by(|a, b| a.name.cmp(&b.name));
        parts.chunk_by(|a, b| a.name == b.name).map(sum).collect()
    }
}

fn sum(parts: &[&QueueStatus]) -> QueueStatus {
    let count = |state| parts.iter().fold(0, |sum: u64, part| sum.saturating_add(part.count(state)));
    let handlers = parts.iter().flat_map(|part| part.handlers.clone()).collect();
    QueueStatus { handlers, ..QueueStatus::new(parts[0].name.clone(), parts.iter().all(|part| part.paused), count) }
}
