//! Recent job statistics by queue and handler: how many attempts ended, how long jobs waited, and how long they ran.
//!
//! Each replica computes these from the entries that it applies. They are not part of the replicated state: no reply
//! depends on them, and they are reset on restart. The cost per job is two lookups by name.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_state_machine::{At, Footprint, tree_bytes};
use raftdeck_types::{JobId, JobState, LogTime, Millis, Name, histogram::Histogram};

use super::{
    Jobs,
    activity::{Activity, LostRuns, Overall, WorkerEvent},
    dismissals::Dismissals,
    queue_limits::Limited,
};
use crate::{
    index::setbacks::FlowId,
    job::{FinishedJobs, Job},
};

/// The minimum time span that the statistics cover, so that the first job does not produce a huge rate.
const SPAN_MIN_MS: Millis = Millis(1_000);

/// The statistics cover the current and the previous minute.
fn minute_of(time_ms: LogTime) -> u64 {
    time_ms.0 / Millis::MINUTE.0
}

/// Maximum number of flows (pairs of a queue and a handler) to measure at a time.
const FLOWS_MAX: usize = 1_000;

/// A histogram of milliseconds with four buckets per doubling. Durations above a few days share the last bucket.
type Durations = Histogram<2, 112>;

/// What happened to the jobs of one queue and handler.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HandlerStatistics {
    pub handler: Name,
    /// The start of the measured period, in log time: the start of the previous minute, or when this replica began
    /// measuring if that is later.
    pub since_ms: LogTime,
    pub completed: u64,
    /// Attempts that failed, timed out or lost their lease.
    pub failed: u64,
    /// The totals of `completed` and `failed` since the process started, or since the flow was last evicted.
    pub ever: [u64; 2],
    /// How long jobs were available before a worker claimed them, as the median and the 99th percentile.
    pub wait_ms: [Millis; 2],
    /// How long attempts ran, as the median and the 99th percentile.
    pub run_ms: [Millis; 2],
    /// The time since which the oldest available job has waited.
    pub waiting_since_ms: Option<LogTime>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Statistics {
    /// By queue, then by handler.
    flows: BTreeMap<Name, BTreeMap<Name, Box<Flow>>>,
    count: usize,
    /// The minute in which we last evicted inactive flows.
    last_eviction_minute: u64,
    /// When the first job was measured.
    begun_ms: Option<LogTime>,
    /// Excluded from the memory footprint, because it has a small fixed bound.
    dismissals: Dismissals,
    pub(super) overall: Overall,
}

/// The statistics of one queue and handler.
#[derive(Clone, Debug, Default)]
struct Flow {
    /// The current minute, counted from the Unix epoch.
    minute: u64,
    current: Minute,
    previous: Minute,
    /// The totals of completed and failed attempts before the current minute.
    earlier: [u64; 2],
    activity: Activity,
}

#[derive(Clone, Debug, Default)]
struct Minute {
    completed: u64,
    failed: u64,
    wait: Durations,
    run: Durations,
}

/// Returns the median and the 99th percentile of two histograms combined, using the midpoints of their buckets.
fn percentiles([one, other]: [&Durations; 2]) -> [Millis; 2] {
    let both = one.with(other);
    [50, 99]
        .map(|percent| both.percentile(percent).map_or(0, |bucket| bucket.start.midpoint(bucket.end - 1)))
        .map(Millis)
}

impl Flow {
    /// Returns the counters of the current minute, after rolling over if a new minute has begun.
    fn current_minute(&mut self, now: LogTime) -> &mut Minute {
        let minute = minute_of(now);
        if minute > self.minute {
            self.earlier = self.ever();
            let last = std::mem::take(&mut self.current);
            self.previous = if minute == self.minute + 1 { last } else { Minute::default() };
            self.minute = minute;
        }
        &mut self.current
    }

    fn ever(&self) -> [u64; 2] {
        [self.earlier[0] + self.current.completed, self.earlier[1] + self.current.failed]
    }

    /// Returns whether the flow has had no activity in the current or the previous minute.
    fn has_ended(&self, now: LogTime) -> bool {
        self.minute + 1 < minute_of(now)
    }
}

impl Footprint for Statistics {
    fn heap_bytes(&self) -> u64 {
        let Self { flows, count, last_eviction_minute: _, begun_ms: _, dismissals: _, overall } = self;
        let trees = tree_bytes::<(Name, BTreeMap<Name, Box<Flow>>)>(flows.len())
            + flows.len() as u64 * tree_bytes::<(Name, Box<Flow>)>(count / flows.len().max(1));
        trees + (count * size_of::<Flow>()) as u64 + overall.heap_bytes()
    }
}

impl Statistics {
    /// Records a change to a live job. If the job was running before the change, `attempt` is that attempt's start.
    pub(crate) fn changed(&mut self, job: &Job, attempt: Option<&WorkerEvent>, limits: &Limited, at: At) {
        match (attempt, &job.lease) {
            (None, Some(lease)) => self.started(job, &lease.worker, at),
            (Some(attempt), None) => self.ended(job, attempt, at),
            _ => {}
        }
        if job.state.is_final() {
            self.finished(job, at);
        }
        if job.state == JobState::Cancelled
            && let Some(flow) = self.flows.get_mut(&job.queue).and_then(|flows| flows.get_mut(&job.handler))
        {
            // If an operator cancels the job that kept killing its workers, that problem is resolved.
            flow.activity.losses.workers.take_if(|lost| lost.last_job == job.id);
        }
        if job.state == JobState::Discarded
            && let Some(flow) = self.flow(job, at)
        {
            let tolerated_ppm = limits.get(&job.queue).and_then(|limits| limits.max_discarded_ppm);
            flow.current_minute(at.now);
            flow.activity.discarded(job, tolerated_ppm, at.now);
        }
    }

    fn started(&mut self, job: &Job, worker: &Name, at: At) {
        self.overall.started(worker, job, at.now);
        let Some(flow) = self.flow(job, at) else { return };
        flow.current_minute(at.now).wait.add((at.now - job.available_since_ms()).0);
        flow.activity.started(job, worker, at.now);
    }

    /// If a schedule's job has completed after earlier runs were discarded, forgets those discards.
    fn finished(&mut self, job: &Job, at: At) {
        let Some(lost) = self.overall.finished(job, at.now) else { return };
        for flow in self.flows.values_mut().flat_map(BTreeMap::values_mut) {
            flow.activity.losses.schedule_recovered(lost.last_job);
        }
    }

    /// Records the end of an attempt.
    fn ended(&mut self, job: &Job, attempt: &WorkerEvent, at: At) {
        // If the job has submitted its retry as a new job, this attempt counts as failed even if it was acked.
        let is_continued = self.overall.continued.remove(&job.id);
        let Some(flow) = self.flow(job, at) else { return };
        let activity = &mut flow.activity;
        let is_done = job.state == JobState::Completed && !is_continued;
        match job.state {
            // Released and snoozed attempts count as neither completed nor failed.
            JobState::Available => return,
            JobState::Scheduled => {
                activity.setbacks_in_a_row += 1;
                activity.last_setback = job.setback();
                return;
            }
            JobState::Cancelled => {}
            _ if is_done => activity.completed(job, attempt, at.now),
            _ => activity.failed(job, attempt, at.now),
        }
        let run_ms = at.now - attempt.at_ms;
        let minute = flow.current_minute(at.now);
        minute.run.add(run_ms.0);
        if is_done { minute.completed += 1 } else { minute.failed += 1 }
    }

    /// Dismisses the losses of jobs that were deleted, since they need no more attention.
    pub(crate) fn dismiss(&mut self, deleted: &BTreeSet<JobId>) {
        for job in deleted {
            self.dismissals.add_job(*job);
        }
        for flow in self.flows.values_mut().flat_map(BTreeMap::values_mut) {
            flow.activity.losses.dismiss(|job| deleted.contains(&job));
        }
    }

    /// Like [`Statistics::dismiss`], for a set of finished jobs.
    pub(crate) fn dismiss_all(&mut self, deleted: &FinishedJobs) {
        if deleted.state.is_some_and(|state| state != JobState::Discarded) {
            return;
        }
        self.dismissals.add_set(deleted.clone());
        let queues =
            self.flows.iter_mut().filter(|(queue, _)| deleted.queue.as_ref().is_none_or(|only| only == *queue));
        for flow in queues.flat_map(|(_, flows)| flows.values_mut()) {
            let losses = &mut flow.activity.losses;
            if losses.discards().all(|discards| discards.series.last_ms < deleted.before_ms) {
                losses.forget_discards();
            }
        }
    }

    /// Dismisses all of a queue's losses, because its tolerance for discards has changed.
    pub(crate) fn dismiss_queue(&mut self, queue: &Name) {
        self.dismiss_all(&FinishedJobs { queue: Some(queue.clone()), ..FinishedJobs::before(LogTime::MAX) });
    }

    /// Returns a job's flow, creating it if necessary. Returns `None` if we already measure too many flows.
    fn flow(&mut self, job: &Job, at: At) -> Option<&mut Flow> {
        let is_known = self.flows.get(&job.queue).is_some_and(|handlers| handlers.contains_key(&job.handler));
        if !is_known {
            self.begun_ms.get_or_insert(at.now);
            self.evict_inactive(at.now);
            if self.count >= FLOWS_MAX {
                return None;
            }
            self.count += 1;
            self.flows.entry(job.queue.clone()).or_default().insert(job.handler.clone(), Box::default());
        }
        Some(self.flows.get_mut(&job.queue)?.get_mut(&job.handler)?)
    }

    /// Evicts inactive flows if the table is full. Runs at most once a minute.
    fn evict_inactive(&mut self, now: LogTime) {
        let minute = minute_of(now);
        if self.count < FLOWS_MAX || self.last_eviction_minute == minute {
            return;
        }
        self.last_eviction_minute = minute;
        self.flows.retain(|_, handlers| {
            handlers.retain(|_, flow| !flow.has_ended(now));
            !handlers.is_empty()
        });
        self.count = self.flows.values().map(BTreeMap::len).sum();
    }
}

impl Jobs {
    pub fn activity(&self, queue: &str, handler: &str) -> Option<&Activity> {
        Some(&self.statistics.flows.get(queue)?.get(handler)?.activity)
    }

    /// Returns whether this replica has seen any job of a queue start.
    pub fn has_activity(&self, queue: &str) -> bool {
        let flows = self.statistics.flows.get(queue);
        flows.is_some_and(|flows| flows.values().any(|flow| flow.activity.last_start.is_some()))
    }

    /// Returns whether a job lost at `lost_ms` was recently deleted, or its queue's tolerance has changed.
    pub fn is_dismissed(&self, queue: &str, job: JobId, lost_ms: LogTime) -> bool {
        self.statistics.dismissals.cover(queue, job, lost_ms)
    }

    pub fn activities(&self) -> impl Iterator<Item = (FlowId, &Activity)> {
        self.statistics.flows.iter().flat_map(|(queue, flows)| {
            flows
                .iter()
                .map(|(handler, flow)| (FlowId { queue: queue.clone(), handler: handler.clone() }, &flow.activity))
        })
    }

    /// Returns whether a schedule's last finished job is known to have completed.
    pub fn has_schedule_completed(&self, name: &str) -> bool {
        self.statistics.overall.schedules.get(name).is_some_and(Option::is_none)
    }

    /// Returns the lost runs of each schedule. Some of the schedules may since have been removed.
    pub fn lost_runs(&self) -> impl Iterator<Item = (&str, LostRuns)> {
        self.statistics.overall.schedules.iter().filter_map(|(name, lost)| Some((name.as_str(), (*lost)?)))
    }

    /// Returns a queue's statistics for the current and the previous minute, for at most `limit` handlers.
    pub fn statistics(&self, queue: &str, now: LogTime, limit: usize) -> Vec<HandlerStatistics> {
        let mut found: BTreeMap<&str, HandlerStatistics> = BTreeMap::new();
        let now_minute = minute_of(now);
        let begun_ms = self.statistics.begun_ms.unwrap_or(LogTime::ZERO).min(now - SPAN_MIN_MS);
        let flows = self.statistics.flows.get(queue).into_iter().flatten();
        for (handler, flow) in flows.filter(|(_, flow)| !flow.has_ended(now)).take(limit) {
            let empty = Minute::default();
            // If the flow has not rolled over yet, its `current` is really the previous minute.
            let minutes =
                if flow.minute >= now_minute { [&flow.previous, &flow.current] } else { [&flow.current, &empty] };
            let statistics = HandlerStatistics {
                handler: handler.clone(),
                since_ms: begun_ms.max(LogTime::ZERO + now_minute.saturating_sub(1) * Millis::MINUTE),
                completed: minutes.iter().map(|minute| minute.completed).sum(),
                failed: minutes.iter().map(|minute| minute.failed).sum(),
                ever: flow.ever(),
                wait_ms: percentiles(minutes.map(|minute| &minute.wait)),
                run_ms: percentiles(minutes.map(|minute| &minute.run)),
                waiting_since_ms: None,
            };
            found.insert(handler, statistics);
        }
        // Add how long the oldest jobs have waited. This includes handlers that have had no recent activity.
        for (handler, since_ms) in self.ready.oldest(queue).take(limit) {
            let statistics = found.entry(handler).or_insert_with(|| {
                // Keep the totals. If a counter fell to 0 and came back, earlier attempts would count twice.
                let ended = self.statistics.flows.get(queue).and_then(|flows| flows.get(handler));
                let ever = ended.map(|flow| flow.ever()).unwrap_or_default();
                HandlerStatistics { handler: handler.into(), ever, ..Default::default() }
            });
            statistics.waiting_since_ms = Some(since_ms.min(statistics.waiting_since_ms.unwrap_or(LogTime::MAX)));
        }
        found.into_values().take(limit).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::*;

    const MINUTE_MS: u64 = 60_000;

    #[test]
    fn waits_runs_and_failures_are_measured_by_queue_and_handler() {
        let mut log = TestLog::new();
        log.stamp_ms = 10 * MINUTE_MS;
        for run_ms in [10, 10, 100] {
            log.submit(job());
            let lease = log.wait(3).claim();
            log.wait(run_ms).ack(lease, "").unwrap();
        }
        let lease = log.running(job());
        log.wait(7).fail(lease).unwrap();
        log.submit(job());
        let waiting_since_ms = Some(log.machine.now());
        let released = log.running(job());
        log.apply(Op::Release(Release { leases: vec![released], delay_ms: Millis::ZERO, misfit: None }));
        let expected = HandlerStatistics {
            handler: "h".into(),
            since_ms: log.machine.now() - SPAN_MIN_MS,
            completed: 3,
            failed: 1,
            ever: [3, 1],
            wait_ms: [Millis(3), Millis(3)],
            run_ms: [Millis(10), Millis(103)],
            waiting_since_ms,
        };
        assert_eq!(log.jobs().statistics("default", log.machine.now(), 9), std::slice::from_ref(&expected));
        assert_eq!(log.jobs().statistics("other", log.machine.now(), 9), []);
        let later = |minutes: u64| log.jobs().statistics("default", LogTime((10 + minutes) * MINUTE_MS), 9).remove(0);
        assert_eq!((later(1).completed, later(2).completed), (3, 0));
        assert_eq!(later(2).ever, expected.ever);
    }

    #[test]
    fn a_rate_covers_no_time_before_the_first_measurement() {
        let mut log = TestLog::new();
        log.stamp_ms = 10 * MINUTE_MS + 30_000;
        log.running(job());
        let begun_ms = log.machine.now();
        assert_eq!(log.jobs().statistics("default", begun_ms + Millis(10_000), 9)[0].since_ms, begun_ms);
        log.wait(2 * MINUTE_MS).running(job());
        assert_eq!(log.jobs().statistics("default", log.machine.now(), 9)[0].since_ms, LogTime(11 * MINUTE_MS));
    }
}
