//! The *story* of the job that the picture follows: its attempts, its lease, and the faults that happened meanwhile.
//!
//! It has only what was reported: the job as a node has applied it, and the attempts that executors have stopped. Its
//! times are in cluster time, like those of the job's history.

use std::{collections::VecDeque, sync::Arc};

use raftdeck_scenario::action::ActionKind;
use raftdeck_shared::{
    ids::Index,
    wire::{AttemptStopped, EntryPurpose, Job, StopReason},
};

use super::attempts::{self, Attempt, Outcome};
use crate::{
    world::log::entries::EntryId,
    world::{World, node::Node},
};

/// How many stopped attempts and how many faults we keep.
const KEPT_MAX: usize = 64;

/// What the console has learned about a job besides the job itself. The times are wall times.
#[derive(Clone, Debug, Default)]
pub struct Following {
    pub job: Option<u64>,
    /// When we learned of the last change in the job's history.
    changed_ms: u64,
    /// Whether the current lease has been renewed.
    is_renewed: bool,
    /// The most that we have seen left of the current lease.
    lease_ms: u64,
    stops: VecDeque<(u64, AttemptStopped)>,
    marks: VecDeque<(u64, String)>,
}

impl Following {
    pub(crate) fn stopped(&mut self, at_ms: u64, stopped: AttemptStopped) {
        self.stops.push_front((at_ms, stopped));
        self.stops.truncate(KEPT_MAX);
    }

    /// Remembers an operator's command, if it causes or ends a fault.
    pub(crate) fn mark(&mut self, at_ms: u64, action: ActionKind, text: &str) {
        if matches!(action, ActionKind::Kill | ActionKind::Fault | ActionKind::Repair | ActionKind::Start) {
            self.marks.push_front((at_ms, text.to_owned()));
            self.marks.truncate(KEPT_MAX);
        }
    }
}

#[derive(Clone, Debug)]
pub struct Story<'a> {
    world: &'a World,
    pub job: &'a Job,
    pub attempts: Vec<Attempt<'a>>,
    pub now_ms: u64,
}

impl World {
    pub(crate) fn learn_job(&mut self, job: &Arc<Job>) {
        let before = self.job.replace(Arc::clone(job)).filter(|before| before.id == job.id);
        let left_ms = job.deadline_ms.unwrap_or_default().saturating_sub(self.cluster_ms());
        match before {
            Some(before) if before.history == job.history => {
                // A lease also grows by the time in which the cluster had no leader.
                if job.deadline_ms > before.deadline_ms && self.has_just_applied(EntryPurpose::Renew) {
                    self.following.is_renewed = true;
                }
                self.following.lease_ms = self.following.lease_ms.max(left_ms);
            }
            _ => {
                self.following.changed_ms = self.now.unix_ms;
                self.following.is_renewed = false;
                self.following.lease_ms = left_ms;
            }
        }
    }

    fn has_just_applied(&self, purpose: EntryPurpose) -> bool {
        let applied = |node: &Node| node.entry_at(Index(node.last_status()?.applied));
        let newest = self.nodes.iter().filter_map(applied).max_by_key(|entry| entry.index);
        newest.is_some_and(|entry| self.entries.purpose(entry) == Some(purpose))
    }

    /// Returns `None` until we know the job, from its details or else from the list.
    pub fn story(&self, id: u64) -> Option<Story<'_>> {
        let listed = || self.jobs.as_ref()?.jobs.iter().find(|job| job.id == id);
        let job = self.job.as_deref().filter(|job| job.id == id).or_else(listed)?;
        let attempts =
            if job.history.is_empty() { Vec::from_iter(attempts::of_row(job)) } else { attempts::of_history(job) };
        Some(Story { world: self, job, attempts, now_ms: self.cluster_ms() })
    }
}

impl<'a> Story<'a> {
    /// Returns the attempt that holds the lease.
    pub fn running(&self) -> Option<&Attempt<'a>> {
        self.attempts.last().filter(|attempt| attempt.end.is_none())
    }

    /// Returns the node whose executor has made an attempt, or `None` for another worker.
    pub fn node_of(&self, attempt: &Attempt<'_>) -> Option<&'a Node> {
        self.world.nodes.iter().find(|node| node.name == attempt.worker)
    }

    /// Returns when and why an executor has stopped an attempt, if it has reported that.
    pub fn stop_of(&self, attempt: &Attempt<'_>) -> Option<(u64, StopReason)> {
        let is_meant = |stopped: &AttemptStopped| (stopped.job, stopped.token) == (self.job.id, attempt.token);
        let (at_ms, stopped) = self.world.following.stops.iter().find(|(_, stopped)| is_meant(stopped))?;
        Some((self.world.clock.time_at(*at_ms), stopped.reason()))
    }

    /// Returns true if the attempt's node has started a new process since the claim, which knows nothing of it.
    pub fn is_forgotten(&self, attempt: &Attempt<'_>) -> bool {
        let status = self.node_of(attempt).and_then(Node::live_status).filter(|status| status.uptime_ms > 0);
        status.is_some_and(|status| {
            self.world.clock.time_at(status.at_ms.saturating_sub(status.uptime_ms)) > attempt.start_ms
        })
    }

    /// Returns what is left of the lease, and its length.
    pub fn lease(&self) -> Option<(u64, u64)> {
        let left_ms = self.job.deadline_ms?.saturating_sub(self.now_ms);
        Some((left_ms, self.world.following.lease_ms.max(left_ms).max(1)))
    }

    /// Returns the newest token that a node has applied.
    pub fn token_on(&self, node: &Node) -> Option<u64> {
        let applied = node.last_status()?.applied;
        self.attempts.iter().rfind(|attempt| attempt.index <= applied).map(|attempt| attempt.token)
    }

    /// Returns true if the job's history names this entry as the end of a lease.
    pub fn expires_at(&self, index: Index) -> bool {
        let ends = self.attempts.iter().filter_map(|attempt| attempt.end);
        let mut expiries = ends.filter(|end| end.outcome == Outcome::LeaseExpired).filter_map(|end| end.event);
        expiries.any(|event| event.index == index.0)
    }

    /// Returns the faults and repairs since the job was submitted, the newest first.
    pub fn marks(&self) -> impl Iterator<Item = (u64, &'a str)> {
        let world = self.world;
        let marks = world.following.marks.iter().map(|(at_ms, text)| (world.clock.time_at(*at_ms), text.as_str()));
        marks.filter(|(at_ms, _)| *at_ms >= self.job.submitted_at_ms)
    }

    /// Returns how long ago we learned of the story's last step: a change of the job, or a stopped attempt.
    pub(crate) fn step_age_ms(&self) -> u64 {
        let stopped = self.running().and_then(|attempt| self.stop_of(attempt));
        let stopped_ago_ms = stopped.map_or(u64::MAX, |(at_ms, _)| self.now_ms.saturating_sub(at_ms));
        self.world.age_ms(self.world.following.changed_ms).min(stopped_ago_ms)
    }

    /// Returns true if this entry has reported the job as done, and the job's history has gone on without it.
    pub fn has_refused(&self, entry: EntryId) -> bool {
        let mut indexes = self.job.history.iter().map(|event| event.index);
        self.world.entries.completing(self.job.id).any(|known| known == entry)
            && self.world.is_committed(entry)
            && indexes.find(|index| *index >= entry.index.0).is_some_and(|index| index > entry.index.0)
    }

    pub(crate) fn is_renewed(&self) -> bool {
        self.world.following.is_renewed
    }
}
