//! Explains why jobs do not start. Both the job detail page and the queue rules use these explanations.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use raftdeck_jobs::{Backlog, HistoryKind, Job, JobId, JobState, Jobs, Name, Presence, Rate};
use raftdeck_types::{LogTime, Millis};
use serde::{Deserialize, Serialize};

/// A worker counts as busy for this long after it starts a job, even if it has no job at the moment.
pub(crate) const IDLE_MS: Millis = Millis(15_000);

/// Maximum number of running and retryable jobs to scan when looking for one that belongs to a backlog.
const RUNS_SEARCHED_MAX: usize = 200;

const DEFAULT_MAX_WAIT_MS: Millis = Millis(300_000);

/// Maximum number of busy workers that a group reports to other groups.
const BUSY_WORKERS_MAX: usize = 2_000;

/// The last job that a busy worker started in a group. The default value means that it started before a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Work {
    pub started_ms: LogTime,
    pub queue: Name,
}

pub type BusyWorkers = BTreeMap<Name, Work>;

pub fn busy_workers(jobs: &Jobs, now: LogTime) -> BusyWorkers {
    let names = jobs.workers_at_work(now - IDLE_MS).take(BUSY_WORKERS_MAX);
    names.map(|name| (name.clone(), last_work(jobs, name))).collect()
}

fn last_work(jobs: &Jobs, worker: &str) -> Work {
    jobs.last_start_of(worker)
        .map(|start| Work { started_ms: start.at_ms, queue: start.queue.clone() })
        .unwrap_or_default()
}

/// What a worker must serve in order to get a job.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requirements<'a> {
    pub(crate) queue: &'a str,
    pub(crate) handler: &'a str,
    pub(crate) labels: &'a [&'a str],
    pub(crate) priority: u8,
}

impl<'a> Requirements<'a> {
    pub(crate) fn of(backlog: Backlog<'a>, labels: &'a [&'a str]) -> Requirements<'a> {
        Requirements { queue: backlog.queue, handler: backlog.handler(), labels, priority: backlog.priority }
    }
}

/// The workers that run inside the nodes. They need not register, so we take their handlers from the cluster file.
#[derive(Clone, Debug, Default)]
pub struct Executors {
    pub names: Vec<String>,
    pub handlers: BTreeSet<String>,
    /// The handlers that this node cannot run, each with the reason.
    pub unavailable: BTreeMap<String, String>,
    /// The timeout of each handler that has one.
    pub timeouts_ms: BTreeMap<String, Millis>,
}

/// What prevents a flow's available jobs from starting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    Paused,
    RunningLimit(u32),
    RateLimit(Rate),
    /// No worker is claiming. `wanted` is the handler and labels, and `absent` a worker that ran or registered for it.
    NoWorker {
        wanted: String,
        absent: Option<(Name, Presence)>,
    },
    /// The nodes cannot run the handler, for this reason.
    Unavailable(String),
    QuietWorker(Name),
    /// This worker has the handler, but serves other queues.
    OtherQueues(Name),
    /// The workers take this task from the queue that they declare for it, which is another.
    OtherQueueOfTask(Name),
    /// All workers are busy. `with` is set if they keep starting the jobs of another queue.
    BusyWorkers {
        with: Option<Name>,
    },
}

impl Obstacle {
    pub(crate) fn blocks_all_jobs(&self) -> bool {
        !matches!(self, Obstacle::RunningLimit(_) | Obstacle::RateLimit(_) | Obstacle::BusyWorkers { .. })
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::Paused => write!(f, "the queue is paused"),
            Obstacle::RunningLimit(limit) => write!(f, "throttled by the limit of {limit} running"),
            Obstacle::RateLimit(rate) => {
                write!(f, "throttled by the rate limit of {} in {} s", rate.jobs, rate.period_ms.0 as f64 / 1000.0)
            }
            Obstacle::NoWorker { wanted, absent: None } => write!(f, "no worker for {wanted}"),
            Obstacle::Unavailable(why) => write!(f, "its handler cannot run: {why}"),
            Obstacle::NoWorker { wanted, absent: Some((worker, Presence::Left)) } => {
                write!(f, "no worker for {wanted} since {worker} has stopped")
            }
            Obstacle::NoWorker { wanted, absent: Some((worker, _)) } => {
                write!(f, "no worker for {wanted}; {worker} is not claiming from this queue")
            }
            Obstacle::QuietWorker(worker) => write!(f, "no worker takes jobs: {worker} was set quiet"),
            Obstacle::OtherQueues(worker) => write!(f, "no worker for this queue; {worker} serves others"),
            Obstacle::OtherQueueOfTask(task) => write!(
                f,
                "no worker for this queue: the task {task} is declared for another; \
                 submit it there, or name both in a worker's queues"
            ),
            Obstacle::BusyWorkers { with: None } => write!(f, "all workers are busy"),
            Obstacle::BusyWorkers { with: Some(queue) } => write!(f, "all workers are busy with queue {queue}"),
        }
    }
}

/// A view of a group's jobs at one point in time.
#[derive(Clone, Copy, Debug)]
pub struct Inspection<'a> {
    pub jobs: &'a Jobs,
    pub executors: &'a Executors,
    /// The workers that are busy in other groups.
    pub elsewhere: &'a BusyWorkers,
    pub now: LogTime,
}

impl Inspection<'_> {
    /// Explains why a job has not started. Returns `None` if the job is running or has finished.
    pub fn wait_reason(&self, job: &Job) -> Option<String> {
        Some(match job.state {
            JobState::Running | JobState::Completed | JobState::Cancelled | JobState::Discarded => return None,
            JobState::Scheduled if job.options.misfit_wait_ms() > Millis::ZERO && job.attempt == 0 => {
                "its arguments do not fit the workers that got it, so it waits for a newer one".to_owned()
            }
            JobState::Scheduled if job.history.last().is_some_and(|event| event.what == HistoryKind::Snoozed) => {
                "a worker has postponed it; its log may say why".to_owned()
            }
            JobState::Scheduled if job.setback().is_some() => "it is a retry, and its delay has not ended".to_owned(),
            JobState::Scheduled => "its start time has not come".to_owned(),
            JobState::Retryable => format!("attempt {} has failed, and the backoff has not ended", job.attempt),
            JobState::Suspended => "it is suspended until `raftdeck unsuspend`".to_owned(),
            JobState::Blocked => "a job, a batch or an event that it depends on is outstanding".to_owned(),
            JobState::Available => self.held_by_key(job).unwrap_or_else(|| {
                let labels: Vec<&str> = job.options.needs().map(Name::as_str).collect();
                let requirements =
                    Requirements { queue: &job.queue, handler: &job.handler, labels: &labels, priority: job.priority };
                match self.obstacle(requirements, job.available_since_ms()) {
                    Obstacle::BusyWorkers { .. } if self.is_idle() => "it is waiting for a worker".to_owned(),
                    // Don't name the other queue, because whoever reads this job may not have access to it.
                    Obstacle::BusyWorkers { .. } => Obstacle::BusyWorkers { with: None }.to_string(),
                    obstacle => obstacle.to_string(),
                }
            }),
        })
    }

    /// Returns whether no job is running, as far as this node knows.
    fn is_idle(&self) -> bool {
        self.jobs.total_counts().get(JobState::Running) == 0 && self.elsewhere.is_empty()
    }

    /// Explains why a job is waiting behind its ordering key, if it is. A *line* is the jobs that share a key.
    fn held_by_key(&self, job: &Job) -> Option<String> {
        let line = self.jobs.line_of(job)?;
        if !line.waiting.contains(&job.id) || self.jobs.is_paused(&job.queue) {
            return None;
        }
        Some(match line.running.first().or(line.failed.first()).or(line.open.first()) {
            Some(ahead) => format!("job {ahead} has the same key, and is ahead of it"),
            None => "throttled by the rate limit of its key".to_owned(),
        })
    }

    /// Returns what prevents these jobs from starting. `waits_since_ms` is when they became available.
    pub(crate) fn obstacle(&self, requirements: Requirements<'_>, waits_since_ms: LogTime) -> Obstacle {
        let Requirements { queue, handler, .. } = requirements;
        if self.jobs.is_paused(queue) {
            return Obstacle::Paused;
        }
        if let Some(limit) = self.reached_limit(queue) {
            return limit;
        }
        let last_start = self.jobs.activity(queue, handler).and_then(|activity| activity.last_start.as_ref());
        let started_recently = last_start.is_some_and(|start| self.age_ms(start.at_ms) < IDLE_MS);
        let is_stalled = !started_recently && self.now - waits_since_ms >= IDLE_MS;
        // Be slow to blame missing workers. We only say that a worker serves other queues once the jobs have stalled,
        // and a matching job that is running shows that there is a worker.
        match self.worker_obstacle(requirements, last_start.map(|start| start.worker.as_str())) {
            Obstacle::OtherQueues(_) if !is_stalled => Obstacle::BusyWorkers { with: None },
            Obstacle::OtherQueueOfTask(_) if started_recently => Obstacle::BusyWorkers { with: None },
            Obstacle::NoWorker { .. }
            | Obstacle::OtherQueues(_)
            | Obstacle::OtherQueueOfTask(_)
            | Obstacle::Unavailable(_)
                if self.has_running_job(requirements) =>
            {
                Obstacle::BusyWorkers { with: None }
            }
            obstacle => obstacle,
        }
    }

    /// Returns the limit that currently prevents a queue from starting more jobs.
    pub(crate) fn reached_limit(&self, queue: &str) -> Option<Obstacle> {
        if !self.jobs.is_at_limit(queue) || self.jobs.is_paused(queue) {
            return None;
        }
        let limits = self.jobs.queue_limits(queue);
        let running = self.jobs.queue_counts(queue).get(JobState::Running);
        let reached = limits.running.filter(|limit| running >= u64::from(*limit));
        reached.map(Obstacle::RunningLimit).or(limits.rate.map(Obstacle::RateLimit))
    }

    /// Returns how long a queue's jobs may wait, or `u64::MAX` if there is no limit.
    pub(crate) fn max_wait_ms(&self, queue: &str) -> Millis {
        match self.jobs.queue_limits(queue).max_wait_ms {
            None => DEFAULT_MAX_WAIT_MS,
            Some(Millis::ZERO) => Millis::MAX,
            Some(ms) => ms,
        }
    }

    pub(crate) fn age_ms(&self, since_ms: LogTime) -> Millis {
        self.now - since_ms
    }

    /// Returns whether these jobs had workers that appear to have stopped cleanly. An unregistered worker cannot
    /// announce that it is stopping, so we assume that it did unless one of its leases has expired.
    pub(crate) fn have_workers_stopped(&self, Requirements { queue, handler, labels, .. }: Requirements<'_>) -> bool {
        let activity = self.jobs.activity(queue, handler);
        let Some((activity, start)) = activity.and_then(|activity| Some((activity, activity.last_start.as_ref()?)))
        else {
            // We have seen no start. Either there never was a worker, or this replica has restarted since.
            let mut registered =
                self.jobs.workers().filter(|(_, worker, _)| worker.handlers.iter().any(|name| name == handler));
            let has_completed = self.jobs.queue_counts(queue).get(JobState::Completed) > 0;
            let was_served = self.jobs.has_handler(handler) || (has_completed && !self.jobs.has_activity(queue));
            return was_served && labels.is_empty() && registered.all(|(_, worker, _)| worker.stopping);
        };
        let has_lost_job = activity.losses.workers.as_ref().is_some_and(|lost| lost.last_ms >= start.at_ms);
        let had_labels = labels.is_empty() || activity.last_start_needed_labels;
        had_labels && !has_lost_job && self.jobs.presence_of(&start.worker) != Presence::Registered
    }

    /// Returns whether a matching job is running. After a restart, that is the only sign of an unregistered worker.
    fn has_running_job(&self, Requirements { queue, handler, labels, .. }: Requirements<'_>) -> bool {
        if self.jobs.queue_counts(queue).get(JobState::Running) == 0 {
            return false;
        }
        let mut running =
            self.jobs.begun_after(JobId(0)).take(RUNS_SEARCHED_MAX).filter_map(|id| self.jobs.running(id));
        running.any(|job| {
            job.queue == queue
                && job.handler == handler
                && job.options.needs().map(Name::as_str).eq(labels.iter().copied())
        })
    }

    /// Returns whether a worker has declared the task for another queue, and has not named this queue either. We only
    /// know the latter from the jobs that it has started.
    fn takes_task_elsewhere(&self, worker: &str, Requirements { queue, handler, .. }: Requirements<'_>) -> bool {
        let has_started_here = self.jobs.activity(queue, handler).is_some_and(|activity| activity.last_start.is_some());
        let is_declared_here = self.jobs.tasks_named(handler).any(|task| task.queue == queue);
        let is_elsewhere = self.jobs.queue_of_task(worker, handler).is_some_and(|own| own != queue);
        is_elsewhere && (is_declared_here || !has_started_here)
    }

    /// Explains why no worker has claimed the jobs. An idle worker would have, so each worker that could run them must
    /// be busy, gone, or serving other queues.
    fn worker_obstacle(&self, requirements: Requirements<'_>, last_worker: Option<&str>) -> Obstacle {
        let Requirements { handler, labels, priority, .. } = requirements;
        let recent_since_ms = self.now - IDLE_MS;
        // If we cannot run the handler but another node can, that node shows up as the last worker.
        let unavailable = self.executors.unavailable.get(handler);
        // Collect the workers that could run the jobs: the last one that did, the executors, and registered workers.
        let mut unregistered = Vec::new();
        if labels.is_empty() {
            unregistered.extend(last_worker);
            if self.executors.handlers.contains(handler) && unavailable.is_none() {
                unregistered.extend(self.executors.names.iter().map(String::as_str));
            }
        }
        let registered = self.jobs.workers().filter(|(_, worker, _)| {
            worker.handlers.iter().any(|name| name == handler)
                && labels.iter().all(|label| worker.labels.contains_key(*label))
        });
        // A label's capacity or an executor's per-handler limit also lets newer jobs overtake, so in those cases we
        // cannot conclude that the worker serves other queues.
        let is_executor = |name: &str| self.executors.names.iter().any(|executor| executor == name);
        let mut absent: Option<(&str, Presence)> = None;
        let mut quiet = None;
        let mut elsewhere = None;
        let mut is_declared_elsewhere = false;
        // Classify each worker as set quiet, serving other queues, busy or absent. A busy worker normally settles it.
        for name in unregistered.into_iter().chain(registered.map(|(name, ..)| name)) {
            if self.takes_task_elsewhere(name, requirements) {
                is_declared_elsewhere = true;
            } else if self.jobs.is_worker_quiet(name) {
                quiet.get_or_insert(name);
            } else if labels.is_empty()
                && !is_executor(name)
                && self.jobs.has_kept_up_since(name, priority, recent_since_ms)
            {
                elsewhere.get_or_insert(name);
            } else if self.jobs.has_worked_since(name, recent_since_ms) || self.elsewhere.contains_key(name) {
                let work = last_work(self.jobs, name).max(self.elsewhere.get(name).cloned().unwrap_or_default());
                let works_on_other_queue = work.started_ms > recent_since_ms && work.queue != requirements.queue;
                // If the last worker has gone silent, a worker in a long run elsewhere may not be its replacement.
                let is_last_lost = absent.is_some() && absent == last_worker.map(|last| (last, Presence::Registered));
                if works_on_other_queue || work.queue == requirements.queue || !is_last_lost {
                    return Obstacle::BusyWorkers { with: works_on_other_queue.then_some(work.queue) };
                }
            } else if absent.is_none_or(|(_, presence)| presence == Presence::Left) {
                // Prefer to name a worker that is up but not claiming over the stopped worker that it replaced.
                absent = Some((name, self.jobs.presence_of(name)));
            }
        }
        if let Some(name) = quiet {
            return Obstacle::QuietWorker(name.into());
        }
        if let Some(name) = elsewhere {
            return Obstacle::OtherQueues(name.into());
        }
        let is_declared_here = self.jobs.tasks_named(handler).any(|task| task.queue == requirements.queue);
        if is_declared_elsewhere && absent.is_none() && !is_declared_here {
            return Obstacle::OtherQueueOfTask(handler.into());
        }
        if let Some(why) = unavailable {
            return Obstacle::Unavailable(why.clone());
        }
        let wanted =
            if labels.is_empty() { handler.to_owned() } else { format!("{handler} with {}", labels.join(", ")) };
        Obstacle::NoWorker { wanted, absent: absent.map(|(name, presence)| (name.into(), presence)) }
    }
}
