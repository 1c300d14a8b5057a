//! Ordering keys. Jobs with the same queue and key form a *line*, and run in submission order, usually one at a time.
//!
//! A job is *open* if it is in the claim order (`ready.rs`), and *hidden* if it is available but must wait for its
//! line. Only the jobs at the head of a line are open, so a claim never has to skip jobs that it may not take.
//!
//! If a line runs one job at a time, a failed or snoozed job keeps blocking the line while it waits for its next
//! attempt. Otherwise the jobs behind it would overtake it.

use std::{collections::BTreeSet, ops::Bound};

use raftdeck_state_machine::{Footprint, Map, footprint};
use raftdeck_types::{JobId, JobState, Name, scoped};

use crate::job::{HistoryKind, Job};

/// Maximum number of empty lines to keep for reuse.
const SPARE_MAX: usize = 1024;

/// The jobs of one queue and key.
#[derive(Clone, Debug, Default)]
pub struct Line {
    /// Available jobs that are in the claim order.
    pub open: BTreeSet<JobId>,
    /// Available jobs that may not start yet.
    pub waiting: BTreeSet<JobId>,
    pub running: BTreeSet<JobId>,
    /// Jobs that wait for their next attempt.
    pub failed: BTreeSet<JobId>,
}

footprint!(Line { open, waiting, running, failed });

#[derive(Clone, Debug, Default)]
pub(crate) struct Lines {
    lines: Map<Name, Box<Line>>,
    /// A pool of empty lines for reuse. With many keys, most lines last for one job, and each costs four allocations.
    pub(crate) spare: SpareLines,
    /// The number of available jobs that are not in the claim order, by queue.
    hidden: Map<Name, u64>,
    pub(crate) hidden_total: u64,
}

footprint!(Lines { lines, spare, hidden }, fixed { hidden_total });

#[derive(Clone, Debug, Default)]
#[allow(clippy::vec_box, reason = "the boxes are used again, too")]
pub(crate) struct SpareLines(Vec<Box<Line>>);

impl Footprint for SpareLines {
    fn heap_bytes(&self) -> u64 {
        // An empty line still holds the root node of each set that it has used. That is usually two sets.
        self.0.len() as u64 * (size_of::<Line>() as u64 + 2 * raftdeck_state_machine::tree_bytes::<JobId>(1))
    }
}

impl Job {
    /// Returns the name of the job's line, if it has a key.
    pub(crate) fn line(&self) -> Option<Name> {
        self.options.key().map(|key| scoped(&self.queue, key))
    }
}

impl Line {
    /// Returns whether only the key's rate limit keeps the next job from starting.
    pub fn waits_for_rate(&self) -> bool {
        !self.waiting.is_empty() && [&self.open, &self.running, &self.failed].iter().all(|jobs| jobs.is_empty())
    }

    fn is_empty(&self) -> bool {
        [&self.open, &self.waiting, &self.running, &self.failed].iter().all(|jobs| jobs.is_empty())
    }

    /// Returns the set that a job in this state belongs in, if any. Available jobs start out in `waiting`.
    fn set_for_state(&mut self, job: &Job) -> Option<&mut BTreeSet<JobId>> {
        let was_snoozed = || job.history.iter().any(|event| event.what == HistoryKind::Snoozed);
        match job.state {
            JobState::Available => Some(&mut self.waiting),
            JobState::Running => Some(&mut self.running),
            JobState::Retryable => Some(&mut self.failed),
            JobState::Scheduled if was_snoozed() => Some(&mut self.failed),
            _ => None,
        }
    }
}

impl Lines {
    /// Adds a job. Returns true if it enters the claim order immediately, because it is available and alone in its
    /// line. The caller must then call [`Lines::refresh`], which may open other jobs, or close this one again because
    /// of a rate limit.
    pub(crate) fn insert(&mut self, name: Name, job: &Job) -> bool {
        let mut line = self.lines.or_insert_with(name, || self.spare.0.pop().unwrap_or_default());
        if job.state == JobState::Available && line.is_empty() {
            return line.open.insert(job.id);
        }
        if let Some(jobs) = line.set_for_state(job) {
            jobs.insert(job.id);
        }
        drop(line);
        if job.state == JobState::Available {
            self.adjust_hidden(&job.queue, 0, 1);
        }
        false
    }

    /// Removes a job. Returns whether it was in the claim order.
    pub(crate) fn remove(&mut self, name: &Name, job: &Job) -> bool {
        let Some(mut line) = self.lines.get_mut(name) else { return false };
        if let Some(jobs) = line.set_for_state(job) {
            jobs.remove(&job.id);
        }
        let was_open = line.open.remove(&job.id);
        drop(line);
        if job.state == JobState::Available && !was_open {
            self.adjust_hidden(&job.queue, 1, 0);
        }
        was_open
    }

    /// Opens as many jobs at the head of a line as may start now. That is `running_max` minus the running jobs, but at
    /// most `starts_left`. Calls `set_open` for each job that enters or leaves the claim order.
    pub(crate) fn refresh(
        &mut self,
        queue: &Name,
        name: &Name,
        running_max: u32,
        starts_left: u32,
        mut set_open: impl FnMut(JobId, bool),
    ) {
        let Some(mut line) = self.lines.get_mut(name) else { return };
        let Line { open, waiting, running, failed } = &mut **line;
        // In a line that runs one job at a time, a failed job counts as running, so that no job overtakes it.
        let busy = running.len() + if running_max == 1 { failed.len() } else { 0 };
        let open_max = (running_max as usize).saturating_sub(busy).min(starts_left as usize);
        let hidden_before = waiting.len() as u64;
        // Open waiting jobs while there is room, and any that are older than an open job. Then close the newest open
        // jobs until the rest fit.
        while let Some(&first) = waiting.first()
            && (open.len() < open_max || open.last().is_some_and(|last| first < *last))
        {
            waiting.remove(&first);
            open.insert(first);
            set_open(first, true);
        }
        while open.len() > open_max
            && let Some(last) = open.pop_last()
        {
            waiting.insert(last);
            set_open(last, false);
        }
        let hidden = waiting.len() as u64;
        let is_empty = line.is_empty();
        drop(line);
        if is_empty {
            self.spare.0.extend(self.lines.remove(name));
            self.spare.0.truncate(SPARE_MAX);
        }
        self.adjust_hidden(queue, hidden_before, hidden);
    }

    pub(crate) fn get(&self, name: &Name) -> Option<&Line> {
        self.lines.get(name).map(|line| &**line)
    }

    /// Returns the available job just ahead of this one in its line.
    pub(crate) fn before(&self, job: &Job) -> Option<JobId> {
        let line = self.lines.get(&job.line()?)?;
        line.open.range(..job.id).next_back().max(line.waiting.range(..job.id).next_back()).copied()
    }

    /// Returns every line with its queue and key, in name order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str, &Line)> {
        // A line's name is its queue and its key, separated by a space.
        self.lines.iter().filter_map(|(name, line)| name.split_once(' ').map(|(queue, key)| (queue, key, &**line)))
    }

    pub(crate) fn of_queue(&self, queue: &str) -> impl Iterator<Item = &Line> {
        let prefix = scoped(queue, "");
        let lines = self.lines.range::<Name, _>((Bound::Included(&prefix), Bound::Unbounded));
        lines.take_while(move |(name, _)| name.starts_with(prefix.as_str())).map(|(_, line)| &**line)
    }

    /// Returns the names of the lines that sort after `name`.
    pub(crate) fn after(&self, name: &Name) -> impl Iterator<Item = &Name> {
        self.lines.range::<Name, _>((Bound::Excluded(name), Bound::Unbounded)).map(|(name, _)| name)
    }

    /// Returns the number of a queue's available jobs that are not in the claim order.
    pub(crate) fn hidden(&self, queue: &str) -> u64 {
        self.hidden.get(queue).copied().unwrap_or(0)
    }

    pub(crate) fn hidden_by_queue(&self) -> impl Iterator<Item = (&Name, u64)> {
        self.hidden.iter().map(|(queue, jobs)| (queue, *jobs))
    }

    fn adjust_hidden(&mut self, queue: &Name, removed: u64, added: u64) {
        if removed == added {
            return;
        }
        let hidden = self.hidden(queue) + added - removed;
        self.hidden_total = self.hidden_total + added - removed;
        if hidden == 0 {
            self.hidden.remove(queue);
        } else {
            self.hidden.insert(queue.clone(), hidden);
        }
    }
}
