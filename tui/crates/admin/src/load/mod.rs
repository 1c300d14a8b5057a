//! Generates a light load with a mix of handlers, queues, priorities and delays. A few jobs fail on purpose.
//!
//! We track every acknowledged job, and check that it finishes exactly once and in the expected state. Its id must be
//! higher than all earlier ids in its group, and it must not start before any job that it depends on has completed.

pub mod command;
pub mod ledger;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use raftdeck_jobs::JobState;
use raftdeck_shared::{
    client::{Client, ClientError},
    faults::WHOLE_PPM,
    groups::group_of_job,
    ids::{GroupId, JobId},
    query::error_line,
    states, task,
    wire::{After, Job, NewJob, QueueLimits, SetLimitsRequest, Submitted},
};
use raftdeck_text::count;
use serde::Serialize;
use tokio::{
    sync::{Semaphore, mpsc, watch},
    task::JoinSet,
    time::{interval, sleep, timeout},
};
use tonic::Code;

use crate::{connect::CALL_TIMEOUT, jobs::text::job_state};

/// After the last submit, we give up on the remaining jobs if none finishes for this long. This leaves time for the
/// leases of a killed node to expire.
pub const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// Maximum number of violation messages to keep.
pub const VIOLATIONS_MAX: usize = 100;

/// Parent jobs are delayed by this long, so that we notice if a child starts too early.
const PARENT_DELAY_MS: u64 = 2_000;

/// Backpressure for `chaos`: at most this many seconds' worth of jobs may be unfinished.
const UNFINISHED_SECONDS_MAX: usize = 4;
/// The lower bound on that limit, for low rates.
const UNFINISHED_LIMIT_MIN: usize = 16;

/// The queue of the jobs that fail on purpose. It is used for nothing else, because it tolerates any failure.
const FAILING_QUEUE: &str = "failing";

/// The current client, which is replaced whenever the cluster's membership changes.
pub type Clients = watch::Receiver<Arc<Client>>;

/// Submits jobs and tracks their outcomes.
#[derive(Debug)]
pub struct Load {
    submitting: JoinSet<()>,
    events: mpsc::UnboundedReceiver<LoadEvent>,
    /// The ids of the acknowledged jobs that have not finished yet.
    open: BTreeSet<u64>,
    pub totals: Totals,
    /// The number of child jobs that correctly waited for their parent.
    pub children: u64,
    /// Descriptions of jobs that were lost or had an unexpected outcome.
    pub violations: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Totals {
    /// Jobs that the cluster has acknowledged.
    pub submitted: u64,
    pub completed: u64,
    /// Jobs that failed on purpose.
    pub discarded: u64,
    /// Submits that got no answer. These jobs may or may not exist.
    pub unanswered: u64,
    /// Acknowledged jobs that disappeared or never finished.
    pub lost: u64,
    /// Jobs with an unexpected outcome.
    pub wrong: u64,
}

/// An event in the life of a job.
#[derive(Debug)]
pub enum LoadEvent {
    Acknowledged {
        id: u64,
        /// The latency of the submit.
        after: Duration,
    },
    Unanswered,
    Ended {
        id: u64,
        finished_at_ms: u64,
        /// The job's final state if it ended as expected, or else a description of what went wrong.
        verdict: Result<JobState, String>,
    },
    Gone {
        id: u64,
    },
    /// A child job correctly waited for its parent.
    Waited,
    Violation(String),
}

impl Load {
    /// Starts submitting `rate` jobs per second.
    pub fn start(client: Arc<Client>, rate: u32) -> Load {
        Load::begin(watch::channel(client).1, rate, None)
    }

    /// Like [`Load::start`], but every fifth job becomes a parent and a dependent child, each in one of `queues`.
    ///
    /// Pauses submitting while a few seconds' worth of jobs are unfinished, so that an overloaded cluster can recover.
    pub fn with_children(clients: Clients, rate: u32, queues: Vec<String>) -> Load {
        Load::begin(clients, rate, Some(queues))
    }

    fn begin(clients: Clients, rate: u32, queues: Option<Vec<String>>) -> Load {
        let (sender, events) = mpsc::unbounded_channel();
        let mut submitting = JoinSet::new();
        submitting.spawn(submit_steadily(clients, rate, queues, sender));
        Load {
            submitting,
            events,
            open: BTreeSet::new(),
            totals: Totals::default(),
            children: 0,
            violations: Vec::new(),
        }
    }

    /// Waits for the next event and counts it. Returns `None` once all jobs have finished after [`Load::stop`].
    pub async fn next(&mut self) -> Option<LoadEvent> {
        let event = self.events.recv().await?;
        match &event {
            LoadEvent::Acknowledged { id, .. } => {
                self.totals.submitted += 1;
                if !self.open.insert(*id) {
                    self.record_violation(format!("job {id} was given to two submits"));
                }
            }
            LoadEvent::Unanswered => self.totals.unanswered += 1,
            LoadEvent::Ended { id, verdict, .. } => {
                self.open.remove(id);
                match verdict {
                    Ok(JobState::Completed) => self.totals.completed += 1,
                    Ok(_) => self.totals.discarded += 1,
                    Err(why) => {
                        self.totals.wrong += 1;
                        self.record_violation(why.clone());
                    }
                }
            }
            LoadEvent::Gone { id } => {
                self.open.remove(id);
                self.totals.lost += 1;
                self.record_violation(format!("job {id} was acknowledged and is gone"));
            }
            LoadEvent::Waited => self.children += 1,
            LoadEvent::Violation(what) => self.record_violation(what.clone()),
        }
        Some(event)
    }

    /// Returns the number of acknowledged jobs that haven't finished yet.
    pub fn open(&self) -> usize {
        self.open.len()
    }

    pub fn stop(&mut self) {
        self.submitting.abort_all();
    }

    /// Stops submitting, and waits for the remaining jobs to finish.
    pub async fn finish(&mut self) {
        self.stop();
        while let Ok(Some(_)) = timeout(SETTLE_TIMEOUT, self.next()).await {}
        self.give_up();
    }

    /// Counts all unfinished jobs as lost.
    pub fn give_up(&mut self) {
        let open: Vec<String> = std::mem::take(&mut self.open).iter().map(u64::to_string).collect();
        self.totals.lost += open.len() as u64;
        if !open.is_empty() {
            let first = open[..open.len().min(10)].join(", ");
            self.record_violation(format!("{} did not end: {first}", count(open.len(), "acknowledged job")));
        }
    }

    fn record_violation(&mut self, what: String) {
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push(what);
        }
    }
}

/// Tells the cluster that the failing jobs are no problem. Returns false if it could not, as a mere submitter cannot.
async fn declare_failures(client: &Client) -> bool {
    let limits = QueueLimits {
        queue: FAILING_QUEUE.into(),
        max_wait_ms: Some(0),
        max_discarded_ppm: Some(WHOLE_PPM),
        ..QueueLimits::default()
    };
    client.call(SetLimitsRequest { limits: Some(limits), replace: true, session: None }, CALL_TIMEOUT).await.is_ok()
}

/// Submits jobs at a steady rate. Each gets its own task, so that one waiting for a leader doesn't delay the next.
async fn submit_steadily(
    clients: Clients,
    rate: u32,
    queues: Option<Vec<String>>,
    events: mpsc::UnboundedSender<LoadEvent>,
) {
    let client = Arc::clone(&clients.borrow());
    let may_fail = declare_failures(&client).await;
    let mut interval = interval(Duration::from_secs(1) / rate.max(1));
    // Each job, or parent and child pair, holds a semaphore permit (a slot) until it finishes. The number of slots is
    // only limited if we submit pairs.
    let slots = queues
        .as_ref()
        .map_or(Semaphore::MAX_PERMITS, |_| (UNFINISHED_SECONDS_MAX * rate as usize).max(UNFINISHED_LIMIT_MIN));
    let slots = Arc::new(Semaphore::new(slots));
    let queues = queues.unwrap_or_default();
    let submitter = Arc::new(Submitter { clients, events, newest: Mutex::default() });
    for number in 0_u64.. {
        interval.tick().await;
        let slot = loop {
            match Arc::clone(&slots).try_acquire_owned() {
                Ok(slot) => break slot,
                Err(_) => _ = interval.tick().await,
            }
        };
        let submitter = Arc::clone(&submitter);
        let (job, expected) = job(number, may_fail);
        // With `queues`, every fifth job becomes a parent and a child. The parent's queue rotates with each pair,
        // and the distance to the child's queue grows by one after each full rotation. This covers all combinations.
        let pair_number = number as usize / 5;
        let queue_count = queues.len();
        let pair = (queue_count > 0 && number % 5 == 1).then(|| {
            [pair_number, pair_number + 1 + pair_number / queue_count].map(|index| queues[index % queue_count].clone())
        });
        // Use a detached task, so that we keep tracking this job after the submit loop is aborted.
        task::spawn(async move {
            match pair {
                Some(queues) => submitter.run_pair(job, queues).await,
                None => submitter.run(job, expected, None).await,
            }
            drop(slot);
        });
    }
}

/// Submits and tracks individual jobs, and reports their events to the [`Load`].
struct Submitter {
    clients: Clients,
    events: mpsc::UnboundedSender<LoadEvent>,
    /// The highest id that each group has acknowledged.
    newest: Mutex<BTreeMap<GroupId, u64>>,
}

impl Submitter {
    fn send_event(&self, event: LoadEvent) {
        let _ = self.events.send(event); // The reader may have gone.
    }

    /// Submits a job and tracks it until it finishes. `expected` is its expected final state.
    async fn run(&self, job: NewJob, expected: JobState, parent: Option<&Submitted>) {
        let due = Duration::from_millis(job.delay_ms);
        if let Some(submitted) = self.submit(job).await {
            sleep(due).await;
            self.track(&submitted, expected, parent).await;
        }
    }

    /// Submits a delayed parent to the queue `first` and a dependent child to the queue `second`, and tracks both.
    async fn run_pair(&self, job: NewJob, [first, second]: [String; 2]) {
        let Some(parent) = self.submit(NewJob { queue: first, delay_ms: PARENT_DELAY_MS, ..job.clone() }).await else {
            return;
        };
        let child = NewJob { queue: second, after: vec![After { job: parent.id, ..After::default() }], ..job };
        self.run(child, JobState::Completed, Some(&parent)).await;
        self.track(&parent, JobState::Completed, None).await;
    }

    /// Submits a job and reports whether it was acknowledged. Returns `None` if it was not.
    async fn submit(&self, job: NewJob) -> Option<Submitted> {
        let client = self.clients.borrow().clone();
        let before = self.newest.lock().expect("no holder panics").clone();
        let sent_at = Instant::now();
        let Ok(submitted) = client.submit(job, CALL_TIMEOUT).await else {
            self.send_event(LoadEvent::Unanswered);
            return None;
        };
        let id = submitted.id;
        let group = group_of_job(submitted.id);
        self.send_event(LoadEvent::Acknowledged { id, after: sent_at.elapsed() });
        // Concurrent submits may be acknowledged in any order, so we compare the id only with those that had been
        // acknowledged before this submit was sent.
        if let Some(before) = before.get(&group).filter(|before| **before >= id) {
            self.send_event(LoadEvent::Violation(format!(
                "job {id} got its id after job {before}: ids are used again"
            )));
        }
        let mut newest = self.newest.lock().expect("no holder panics");
        newest.entry(group).and_modify(|newest| *newest = id.max(*newest)).or_insert(id);
        Some(submitted)
    }

    /// Polls a job until it finishes, or until the event receiver is dropped.
    async fn track(&self, submitted: &Submitted, expected: JobState, mut parent: Option<&Submitted>) {
        let id = submitted.id;
        let mut pause = POLL_INTERVAL_MIN;
        while !self.events.is_closed() {
            sleep(pause).await;
            pause = (2 * pause).min(POLL_INTERVAL_MAX);
            let Ok(job) = self.read(submitted).await else { continue };
            let Some(job) = job else { return self.send_event(LoadEvent::Gone { id }) };
            // Reading the parent after the child has started proves their order without comparing clocks.
            if let Some(awaited) = parent
                && job.attempt > 0
            {
                let Ok(found) = self.read(awaited).await else { continue };
                self.send_event(check_order(id, found.as_ref()));
                parent = None;
            }
            if states::from_number(job.state).is_some_and(JobState::is_final) {
                let finished_at_ms = job.finished_at_ms.unwrap_or_default();
                let verdict = check_outcome(&job, expected);
                return self.send_event(LoadEvent::Ended { id, finished_at_ms, verdict });
            }
        }
    }

    async fn read(&self, submitted: &Submitted) -> Result<Option<Job>, ClientError> {
        let client = self.clients.borrow().clone();
        match client.get(JobId(submitted.id), submitted.index, CALL_TIMEOUT).await {
            Err(ClientError::Refused { code: Code::NotFound, .. }) => Ok(None),
            reply => reply.map(|reply| reply.job),
        }
    }
}

/// Checks that a parent has completed, given that its child has started. A missing parent is reported separately.
fn check_order(child: u64, parent: Option<&Job>) -> LoadEvent {
    match parent.filter(|parent| states::from_number(parent.state) != Some(JobState::Completed)) {
        Some(Job { id, state, .. }) => LoadEvent::Violation(format!(
            "job {child} began while job {id}, which it waits for, was {}",
            job_state(*state)
        )),
        None => LoadEvent::Waited,
    }
}

/// Returns the job with the given number, and its expected final state.
fn job(number: u64, may_fail: bool) -> (NewJob, JobState) {
    // Of every 20 jobs, one fails on purpose, three sleep for a while, and the others just echo their payload.
    let (handler, payload, expected) = match number % 20 {
        19 if may_fail => ("fail", format!("job {number} fails on purpose"), JobState::Discarded),
        4 | 9 | 14 => ("sleep", "300".to_owned(), JobState::Completed),
        _ => ("echo", format!("job {number}"), JobState::Completed),
    };
    let queue = ["default", "mail", "default", "reports"][number as usize % 4];
    let job = NewJob {
        handler: handler.to_owned(),
        queue: if expected == JobState::Discarded { FAILING_QUEUE } else { queue }.to_owned(),
        payload: payload.into(),
        priority: Some([5, 5, 2, 8, 5][number as usize % 5]),
        delay_ms: if number % 10 == 7 { 2_000 } else { 0 },
        max_attempts: (expected == JobState::Discarded).then_some(2),
        retry_delay_ms: Some(300),
        ..NewJob::default()
    };
    (job, expected)
}

/// Checks that a job finished exactly once, and in the expected state.
fn check_outcome(job: &Job, expected: JobState) -> Result<JobState, String> {
    let id = job.id;
    let state = job_state(job.state);
    if state != expected.as_str() {
        let cause = if job.error.is_empty() { String::new() } else { format!(": {}", error_line(&job.error)) };
        return Err(format!("job {id} is {state}, not {expected}{cause}"));
    }
    let ends = job.history.iter().filter(|event| event.what.parse().is_ok_and(JobState::is_final)).count();
    if ends != 1 {
        return Err(format!("job {id} ended {ends} times"));
    }
    Ok(expected)
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::wire::JobEvent;

    use super::*;

    #[test]
    fn a_job_must_end_once_and_as_it_was_meant_to() {
        let event = |what: &str| JobEvent { what: what.into(), ..JobEvent::default() };
        let job = |state: JobState, events: &[&str]| Job {
            id: 7,
            state: state.number().into(),
            history: events.iter().map(|what| event(what)).collect(),
            ..Job::default()
        };
        let completed = job(JobState::Completed, &["submitted", "claimed", "completed"]);
        assert_eq!(check_outcome(&completed, JobState::Completed), Ok(JobState::Completed));
        assert_eq!(check_outcome(&completed, JobState::Discarded), Err("job 7 is completed, not discarded".into()));
        let twice = job(JobState::Completed, &["submitted", "claimed", "completed", "completed"]);
        assert_eq!(check_outcome(&twice, JobState::Completed), Err("job 7 ended 2 times".into()));
        let failed = job(JobState::Discarded, &["submitted", "claimed", "failed", "discarded"]);
        assert_eq!(check_outcome(&failed, JobState::Discarded), Ok(JobState::Discarded));
    }

    #[test]
    fn a_child_must_not_begin_before_its_parent_has_completed() {
        let parent = |state: JobState| Job { id: 7, state: state.number().into(), ..Job::default() };
        assert!(matches!(check_order(8, Some(&parent(JobState::Completed))), LoadEvent::Waited));
        let early = check_order(8, Some(&parent(JobState::Running)));
        assert!(
            matches!(early, LoadEvent::Violation(why) if why == "job 8 began while job 7, which it waits for, was running")
        );
    }

    #[tokio::test]
    async fn jobs_that_did_not_end_are_lost() {
        let (sender, events) = mpsc::unbounded_channel();
        let mut load = Load {
            submitting: JoinSet::new(),
            events,
            open: BTreeSet::new(),
            totals: Totals::default(),
            children: 0,
            violations: Vec::new(),
        };
        let acknowledged = |id| LoadEvent::Acknowledged { id, after: Duration::ZERO };
        let ended = LoadEvent::Ended { id: 1, finished_at_ms: 0, verdict: Ok(JobState::Completed) };
        for event in
            [acknowledged(1), acknowledged(2), acknowledged(3), LoadEvent::Unanswered, ended, LoadEvent::Gone { id: 3 }]
        {
            sender.send(event).unwrap();
        }
        drop(sender);
        load.finish().await;
        let totals = Totals { submitted: 3, completed: 1, unanswered: 1, lost: 2, ..Totals::default() };
        assert_eq!(load.totals, totals);
        let lost = ["job 3 was acknowledged and is gone", "1 acknowledged job did not end: 2"];
        assert_eq!(load.violations, lost);
    }
}
