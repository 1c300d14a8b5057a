//! Indexes the unfinished jobs that have had a *setback*, i.e. a failed or snoozed attempt.
//!
//! A setback gives the job a new run-at time, so this index remembers when its setbacks began. Only the diagnosis,
//! which reports stuck jobs, reads the index. The index is not part of the replicated state, and after a restart we
//! estimate the times from the job histories.

use std::ops::Bound::{Excluded, Unbounded};

use raftdeck_state_machine::{Map, footprint};
use raftdeck_types::{JobId, JobState, LogTime, Millis, Name};

use super::sorted::Sorted;
use crate::{
    job::{HistoryKind, Job},
    state::queue_limits::Limited,
};

/// Identifies a *flow*: the jobs with the same queue and handler. The default value sorts before all flows.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FlowId {
    pub queue: Name,
    pub handler: Name,
}

footprint!(FlowId { queue, handler });

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setback {
    Failed,
    LostWorker,
    Snoozed,
}

impl Setback {
    fn of(what: HistoryKind) -> Option<Setback> {
        match what {
            HistoryKind::Failed | HistoryKind::TimedOut => Some(Setback::Failed),
            HistoryKind::LeaseExpired => Some(Setback::LostWorker),
            HistoryKind::Snoozed => Some(Setback::Snoozed),
            _ => None,
        }
    }
}

/// Returns whether an event gives the job a fresh start, so that its earlier setbacks no longer count.
fn is_fresh_start(what: HistoryKind) -> bool {
    matches!(what, HistoryKind::Retried | HistoryKind::Unsuspended | HistoryKind::Replaced | HistoryKind::Released)
}

impl Job {
    pub fn flow(&self) -> FlowId {
        FlowId { queue: self.queue.clone(), handler: self.handler.clone() }
    }

    /// Returns how the job's last attempt went wrong, unless an operator or a release has since given it a fresh start.
    pub fn setback(&self) -> Option<Setback> {
        if self.state.is_final() || matches!(self.state, JobState::Blocked | JobState::Suspended) {
            return None;
        }
        for event in self.history.iter().rev() {
            if is_fresh_start(event.what) {
                return None;
            }
            if let Some(setback) = Setback::of(event.what) {
                return Some(setback);
            }
        }
        // A job that was submitted as the retry of another job starts out with that job's failure.
        self.options.retry_of().map(|_| Setback::Failed)
    }

    /// Returns when a worker last released the job. A release keeps the job's run-at time, and thus its position.
    pub(crate) fn released_at_ms(&self) -> Option<LogTime> {
        let release = self.history.iter().rfind(|event| event.what == HistoryKind::Released)?;
        Some(release.at_ms).filter(|at_ms| *at_ms > self.run_at_ms)
    }

    /// Returns when the job began to wait for a worker. For a running job, this refers to the wait before its claim.
    pub fn available_since_ms(&self) -> LogTime {
        self.released_at_ms().unwrap_or(self.run_at_ms)
    }

    /// Estimates when the job's setbacks began: at the first setback since its last fresh start. We move that time
    /// forward by any time that the job has since spent waiting for a worker, because such waits do not count.
    fn estimate_setback_start_ms(&self) -> LogTime {
        let start = self.history.iter().rposition(|event| is_fresh_start(event.what)).unwrap_or(0);
        let events = &self.history[start..];
        let Some(first) = events.iter().position(|event| Setback::of(event.what).is_some()) else {
            return self.submitted_at_ms;
        };
        let waits = events[first..].windows(2).filter(|pair| pair[0].what == HistoryKind::Available);
        events[first].at_ms + waits.map(|pair| pair[1].at_ms - pair[0].at_ms).sum::<Millis>()
    }
}

/// The jobs of one flow that have had a setback.
#[derive(Clone, Debug, Default)]
pub struct FlowSetbacks {
    by_age: Sorted<(LogTime, JobId)>,
    available: u64,
}

footprint!(FlowSetbacks { by_age }, fixed { available });

impl FlowSetbacks {
    pub fn jobs(&self) -> u64 {
        self.by_age.len() as u64
    }

    /// Returns how many of these jobs are available again.
    pub fn available(&self) -> u64 {
        self.available
    }

    /// Returns each job with the time at which its setbacks began.
    pub fn oldest_first(&self) -> impl Iterator<Item = (LogTime, JobId)> {
        self.by_age.iter().copied()
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Setbacks {
    /// No entry is empty.
    flows: Map<FlowId, FlowSetbacks>,
    /// Each job with the time at which its setbacks began.
    by_job: Sorted<(JobId, LogTime)>,
}

footprint!(Setbacks { flows, by_job });

impl Setbacks {
    /// Adds a job if it has had a setback. `due_since_ms` is when its setbacks began, or `None` to estimate that time.
    pub(crate) fn insert(&mut self, job: &Job, due_since_ms: Option<LogTime>) {
        if job.setback().is_none() {
            return;
        }
        let since_ms = due_since_ms.unwrap_or_else(|| job.estimate_setback_start_ms());
        self.by_job.insert((job.id, since_ms));
        let mut flow = self.flows.or_default(job.flow());
        flow.by_age.insert((since_ms, job.id));
        flow.available += u64::from(job.state == JobState::Available);
    }

    pub(crate) fn remove(&mut self, job: &Job) {
        let Some(since_ms) = self.find(job.id) else { return };
        self.by_job.remove((job.id, since_ms));
        let id = job.flow();
        let Some(mut flow) = self.flows.get_mut(&id) else { return };
        flow.by_age.remove((since_ms, job.id));
        flow.available -= u64::from(job.state == JobState::Available);
        let is_empty = flow.jobs() == 0;
        drop(flow);
        if is_empty {
            self.flows.remove(&id);
        }
    }

    /// Returns the time to record as the start of a job's setbacks if its attempt fails now. Time spent waiting since
    /// the first setback counts too, unless a rate limit explains it.
    pub(crate) fn due_since_ms(&self, job: &Job, limits: &Limited, now: LogTime) -> LogTime {
        let Some(since_ms) = self.find(job.id) else { return now };
        let since_ms = since_ms.min(now); // Log time may have gone back.
        let has_rate = limits.get(&job.queue).is_some_and(|limits| limits.has_rate());
        match &job.lease {
            Some(lease) if has_rate => since_ms + (lease.claimed_at_ms - job.available_since_ms()),
            _ => since_ms,
        }
    }

    /// Returns when a job's setbacks began, if the job is in the index.
    pub(crate) fn find(&self, job: JobId) -> Option<LogTime> {
        // Seek past every possible entry of the previous id. The next entry is this job's, if it has one.
        let (next, since_ms) = self.by_job.after((JobId(job.0 - 1), LogTime::MAX))?;
        (next == job).then_some(since_ms)
    }

    pub(crate) fn of(&self, flow: &FlowId) -> Option<&FlowSetbacks> {
        self.flows.get(flow)
    }

    pub(crate) fn flows_after(&self, after: &FlowId) -> impl Iterator<Item = &FlowId> {
        self.flows.range::<FlowId, _>((Excluded(after), Unbounded)).map(|(id, _)| id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::*;

    #[test]
    fn a_failed_job_keeps_its_time_through_attempts_and_a_restart_until_it_completes() {
        let mut log = TestLog::new();
        let lease = log.running(NewJob { max_attempts: 9, ..job() });
        let flow = log.job(lease.job).flow();
        let indexed = |jobs: &crate::Jobs| jobs.setbacks_of(&flow).map(|own| Vec::from_iter(own.oldest_first()));
        log.wait(5_000).fail(lease).unwrap();
        let expected = Some(vec![(log.job(lease.job).submitted_at_ms + Millis(5_000), lease.job)]);
        log.wait(60_000).tick();
        assert_eq!(log.jobs().setbacks_of(&flow).map(FlowSetbacks::available), Some(1));
        let second = log.claim();
        assert_eq!(indexed(log.jobs()), expected);

        let mut tables = tables::Tables::default();
        tables.write(&log.machine.take_changes());
        assert_eq!(indexed(tables.restore().unwrap().service()), expected);
        log.ack(second, "").unwrap();
        assert_eq!(indexed(log.jobs()), None);
    }
}
