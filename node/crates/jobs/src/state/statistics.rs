//! What happened to jobs lately, by queue and handler: how many ended, how long they waited, and how long they ran.
//!
//! The statistics follow from the entries that this replica applied. They are no part of the state: no reply depends on them, and
//! after a restart they begin again. A job costs two look-ups by name.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_state_machine::{At, Footprint, tree_bytes};
use raftdeck_types::{JobId, JobState, Name, histogram::Histogram};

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

/// The statistics are of the present minute and the one before.
const MINUTE_MS: u64 = 60_000;

/// The shortest time that the statistics cover, so that the first job does not give a huge rate.
const SPAN_MIN_MS: u64 = 1_000;

/// Most pairs of a queue and a handler that are measured at a time.
const FLOWS_MAX: usize = 1_000;

/// Milliseconds, with four buckets for each doubling. Those from a few days on share the last.
type Durations = Histogram<2, 112>;

/// What happened to the jobs of one queue and handler.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HandlerStatistics {
    pub handler: Name,
    /// Since when, in log time: the beginning of the last minute, or when this replica began to measure if that is later.
    pub since_ms: u64,
    pub completed: u64,
    /// Attempts that failed, timed out or lost their lease.
    pub failed: u64,
    /// The same two since the start of the process, or since the handler was used again after a long time.
    pub ever: [u64; 2],
    /// How long jobs were available before a worker claimed them: the median, and what 99 of 100 stayed below.
    pub wait_ms: [u64; 2],
    /// How long attempts ran.
    pub run_ms: [u64; 2],
    /// Since when the oldest available job waits.
    pub waiting_since_ms: Option<u64>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Statistics {
    /// By queue, then by handler.
    flows: BTreeMap<Name, BTreeMap<Name, Box<Flow>>>,
    count: usize,
    /// The minute in which flows that ended were last removed.
    swept: u64,
    /// When the first job was measured.
    begun_ms: Option<u64>,
    /// It has a small, fixed bound, and is left out of the footprint.
    dismissals: Dismissals,
    pub(super) overall: Overall,
}

#[derive(Clone, Debug, Default)]
struct Flow {
    /// The number of the present minute.
    minute: u64,
    present: Minute,
    before: Minute,
    /// The attempts of all minutes before the present one that were completed, and those that failed.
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

/// The median, and what 99 of 100 stay below: the middle of their buckets.
fn percentiles([one, other]: [&Durations; 2]) -> [u64; 2] {
    let both = one.with(other);
    [50, 99].map(|percent| both.percentile(percent).map_or(0, |bucket| bucket.start.midpoint(bucket.end - 1)))
}

impl Flow {
    fn at(&mut self, now_ms: u64) -> &mut Minute {
        let minute = now_ms / MINUTE_MS;
        if minute > self.minute {
            self.earlier = self.ever();
            let last = std::mem::take(&mut self.present);
            self.before = if minute == self.minute + 1 { last } else { Minute::default() };
            self.minute = minute;
        }
        &mut self.present
    }

    fn ever(&self) -> [u64; 2] {
        [self.earlier[0] + self.present.completed, self.earlier[1] + self.present.failed]
    }

    fn has_ended(&self, now_ms: u64) -> bool {
        self.minute + 1 < now_ms / MINUTE_MS
    }
}

impl Footprint for Statistics {
    fn heap_bytes(&self) -> u64 {
        let Self { flows, count, swept: _, begun_ms: _, dismissals: _, overall } = self;
        let trees = tree_bytes::<(Name, BTreeMap<Name, Box<Flow>>)>(flows.len())
            + flows.len() as u64 * tree_bytes::<(Name, Box<Flow>)>(count / flows.len().max(1));
        trees + (count * size_of::<Flow>()) as u64 + overall.heap_bytes()
    }
}

impl Statistics {
    /// A live job changed. `attempt` is the start of the one that was running before.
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
            // An operator has given up the job that ends its workers.
            flow.activity.losses.workers.take_if(|lost| lost.last_job == job.id);
        }
        if job.state == JobState::Discarded
            && let Some(flow) = self.flow(job, at)
        {
            let tolerated_ppm = limits.of(&job.queue).and_then(|limits| limits.max_discarded_ppm);
            flow.at(at.now_ms);
            flow.activity.discarded(job, tolerated_ppm, at.now_ms);
        }
    }

    fn started(&mut self, job: &Job, worker: &Name, at: At) {
        self.overall.started(worker, job, at.now_ms);
        let Some(flow) = self.flow(job, at) else { return };
        flow.at(at.now_ms).wait.add(at.now_ms.saturating_sub(job.available_since_ms()));
        flow.activity.started(job, worker, at.now_ms);
    }

    fn finished(&mut self, job: &Job, at: At) {
        let Some(lost) = self.overall.finished(job, at.now_ms) else { return };
        for flow in self.flows.values_mut().flat_map(BTreeMap::values_mut) {
            flow.activity.losses.schedule_recovered(lost.last_job);
        }
    }

    fn ended(&mut self, job: &Job, attempt: &WorkerEvent, at: At) {
        let is_continued = self.overall.continued.remove(&job.id);
        let Some(flow) = self.flow(job, at) else { return };
        let activity = &mut flow.activity;
        let is_done = job.state == JobState::Completed && !is_continued;
        match job.state {
            // An attempt that was given back or snoozed is in no rate.
            JobState::Available => return,
            JobState::Scheduled => {
                activity.setbacks_in_a_row += 1;
                activity.last_setback = job.setback();
                return;
            }
            JobState::Cancelled => {}
            _ if is_done => activity.completed(job, attempt, at.now_ms),
            _ => activity.failed(job, attempt, at.now_ms),
        }
        let run_ms = at.now_ms.saturating_sub(attempt.at_ms);
        let minute = flow.at(at.now_ms);
        minute.run.add(run_ms);
        if is_done { minute.completed += 1 } else { minute.failed += 1 }
    }

    /// These jobs were deleted, so their loss needs no more attention.
    pub(crate) fn dismiss(&mut self, deleted: &BTreeSet<JobId>) {
        for job in deleted {
            self.dismissals.add_job(*job);
        }
        for flow in self.flows.values_mut().flat_map(BTreeMap::values_mut) {
            flow.activity.losses.dismiss(|job| deleted.contains(&job));
        }
    }

    /// As [`Statistics::dismiss`], for a set of finished jobs.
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

    /// A queue tolerates another share of discards from now on.
    pub(crate) fn dismiss_queue(&mut self, queue: &Name) {
        self.dismiss_all(&FinishedJobs { queue: Some(queue.clone()), state: None, before_ms: u64::MAX });
    }

    /// The flow of a queue and handler; `None` if too many others are measured.
    fn flow(&mut self, job: &Job, at: At) -> Option<&mut Flow> {
        let is_known = self.flows.get(&job.queue).is_some_and(|handlers| handlers.contains_key(&job.handler));
        if !is_known {
            self.begun_ms.get_or_insert(at.now_ms);
            self.make_room(at.now_ms);
            if self.count >= FLOWS_MAX {
                return None;
            }
            self.count += 1;
            self.flows.entry(job.queue.clone()).or_default().insert(job.handler.clone(), Box::default());
        }
        Some(self.flows.get_mut(&job.queue)?.get_mut(&job.handler)?)
    }

    /// Removes flows that have ended, if there are too many, at most once a minute.
    fn make_room(&mut self, now_ms: u64) {
        let minute = now_ms / MINUTE_MS;
        if self.count < FLOWS_MAX || self.swept == minute {
            return;
        }
        self.swept = minute;
        self.flows.retain(|_, handlers| {
            handlers.retain(|_, flow| !flow.has_ended(now_ms));
            !handlers.is_empty()
        });
        self.count = self.flows.values().map(BTreeMap::len).sum();
    }
}

impl Jobs {
    pub fn activity(&self, queue: &str, handler: &str) -> Option<&Activity> {
        Some(&self.statistics.flows.get(queue)?.get(handler)?.activity)
    }

    /// Whether this replica has seen any job of a queue start.
    pub fn has_activity(&self, queue: &str) -> bool {
        self.statistics
            .flows
            .get(queue)
            .is_some_and(|flows| flows.values().any(|flow| flow.activity.last_start.is_some()))
    }

    /// Whether a job that was lost at that time has lately been deleted, or its queue tolerates another share of discards now.
    pub fn is_dismissed(&self, queue: &str, job: JobId, lost_ms: u64) -> bool {
        self.statistics.dismissals.cover(queue, job, lost_ms)
    }

    pub fn activities(&self) -> impl Iterator<Item = (FlowId, &Activity)> {
        self.statistics.flows.iter().flat_map(|(queue, flows)| {
            flows
                .iter()
                .map(|(handler, flow)| (FlowId { queue: queue.clone(), handler: handler.clone() }, &flow.activity))
        })
    }

    /// Whether the last finished job of a schedule is known to have completed.
    pub fn has_schedule_completed(&self, name: &str) -> bool {
        self.statistics.overall.schedules.get(name).is_some_and(Option::is_none)
    }

    /// By schedule. Some of these may have been removed since.
    pub fn lost_runs(&self) -> impl Iterator<Item = (&str, LostRuns)> {
        self.statistics.overall.schedules.iter().filter_map(|(name, lost)| Some((name.as_str(), (*lost)?)))
    }

    /// What happened to the jobs of a queue in this minute and the one before, by handler. At most `limit` handlers.
    pub fn statistics(&self, queue: &str, now_ms: u64, limit: usize) -> Vec<HandlerStatistics> {
        let mut found: BTreeMap<&str, HandlerStatistics> = BTreeMap::new();
        let now_minute = now_ms / MINUTE_MS;
        let begun_ms = self.statistics.begun_ms.unwrap_or(0).min(now_ms.saturating_sub(SPAN_MIN_MS));
        let flows = self.statistics.flows.get(queue).into_iter().flatten();
        for (handler, flow) in flows.filter(|(_, flow)| !flow.has_ended(now_ms)).take(limit) {
            let empty = Minute::default();
            let minutes =
                if flow.minute >= now_minute { [&flow.before, &flow.present] } else { [&flow.present, &empty] };
            let statistics = HandlerStatistics {
                handler: handler.clone(),
                since_ms: begun_ms.max(now_minute.saturating_sub(1) * MINUTE_MS),
                completed: minutes.iter().map(|minute| minute.completed).sum(),
                failed: minutes.iter().map(|minute| minute.failed).sum(),
                ever: flow.ever(),
                wait_ms: percentiles(minutes.map(|minute| &minute.wait)),
                run_ms: percentiles(minutes.map(|minute| &minute.run)),
                waiting_since_ms: None,
            };
            found.insert(handler, statistics);
        }
        for (handler, since_ms) in self.ready.oldest(queue).take(limit) {
            let statistics = found.entry(handler).or_insert_with(|| {
                // A counter that fell to 0 and came back would count all earlier attempts again.
                let ended = self.statistics.flows.get(queue).and_then(|flows| flows.get(handler));
                let ever = ended.map(|flow| flow.ever()).unwrap_or_default();
                HandlerStatistics { handler: handler.into(), ever, ..Default::default() }
            });
            statistics.waiting_since_ms = Some(since_ms.min(statistics.waiting_since_ms.unwrap_or(u64::MAX)));
        }
        found.into_values().take(limit).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::*;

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
        let waiting_since_ms = Some(log.machine.now_ms());
        let released = log.running(job());
        log.apply(Op::Release(Release { leases: vec![released], delay_ms: 0 }));
        let expected = HandlerStatistics {
            handler: "h".into(),
            since_ms: log.machine.now_ms() - SPAN_MIN_MS,
            completed: 3,
            failed: 1,
            ever: [3, 1],
            wait_ms: [3, 3],
            run_ms: [10, 103],
            waiting_since_ms,
        };
        assert_eq!(log.jobs().statistics("default", log.machine.now_ms(), 9), std::slice::from_ref(&expected));
        assert_eq!(log.jobs().statistics("other", log.machine.now_ms(), 9), []);
        let later = |minutes: u64| log.jobs().statistics("default", (10 + minutes) * MINUTE_MS, 9).remove(0);
        assert_eq!((later(1).completed, later(2).completed), (3, 0));
        assert_eq!(later(2).ever, expected.ever);
    }

    #[test]
    fn a_rate_covers_no_time_before_the_first_measurement() {
        let mut log = TestLog::new();
        log.stamp_ms = 10 * MINUTE_MS + 30_000;
        log.running(job());
        let begun_ms = log.machine.now_ms();
        assert_eq!(log.jobs().statistics("default", begun_ms + 10_000, 9)[0].since_ms, begun_ms);
        log.wait(2 * MINUTE_MS).running(job());
        assert_eq!(log.jobs().statistics("default", log.machine.now_ms(), 9)[0].since_ms, 11 * MINUTE_MS);
    }
}
