//! The demo's own record of acknowledged jobs, which it continually checks against the cluster.
//!
//! A job is lost if the cluster no longer has it and nobody deleted it. A job has completed twice if its history has
//! two completions, or if two checks find different completions, unless the operator retried it.
//!
//! A failover could also undo a job's completion, so we keep rechecking the most recently finished jobs.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use raftdeck_jobs::JobState;
use raftdeck_shared::{
    audit,
    client::{BulkAction, ClientError},
    ids::JobId,
    states,
    wire::{Job, OperatorRequest, SearchAuditRequest, operator_request::Request},
};
use raftdeck_text::now_ms;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tonic::Code;

use crate::{
    audit::rows::{REQUESTS_MAX, search},
    list::Reader,
};

/// The pause between two rounds of checks.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// Timeout for a read, after which we assume that there is no quorum. It leaves time for an election.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of unfinished and of finished jobs to check per round.
const UNFINISHED_PER_ROUND: usize = 64;
const FINISHED_PER_ROUND: usize = 5;

/// How many finished jobs we keep rechecking. Older ones only count towards the tally.
const FINISHED_MAX: usize = 300;

const CONCURRENT_READS: usize = 16;

/// The event in a job's history that shows a retry by the operator.
const RETRIED: &str = "retried";

/// The number of acknowledged jobs, and what has become of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub acknowledged: u64,
    pub completed: u64,
    /// Discarded or cancelled, or deleted by the operator before a check.
    pub ended_otherwise: u64,
    pub lost: u64,
    pub completed_twice: u64,
    /// The last round of checks got no answer, so more jobs may be lost than we have counted.
    pub is_unconfirmed: bool,
}

impl Tally {
    /// Returns true if any job was lost or completed twice.
    pub fn is_broken(&self) -> bool {
        self.lost > 0 || self.completed_twice > 0
    }

    /// Returns the number of jobs that were waiting or running when last checked.
    pub fn open(&self) -> u64 {
        self.acknowledged - self.completed - self.ended_otherwise - self.lost
    }

    fn add(&mut self, entry: &Entry) {
        self.acknowledged += 1;
        match entry.state {
            State::Open => {}
            State::Completed => self.completed += 1,
            State::EndedOtherwise => self.ended_otherwise += 1,
            State::Lost => self.lost += 1,
        }
        self.completed_twice += u64::from(entry.has_completed_twice);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Open,
    Completed,
    EndedOtherwise,
    Lost,
}

/// What we know about one acknowledged job.
#[derive(Clone, Copy, Debug)]
struct Entry {
    /// The log index of the submit.
    index: u64,
    acknowledged_ms: u64,
    state: State,
    /// The fencing token of the job's completion, as of the last check that found one.
    completed_token: Option<u64>,
    has_completed_twice: bool,
    /// The sequence number of this job's last check. The least recently checked jobs go first.
    last_check: u64,
}

#[derive(Debug)]
enum JobLookup {
    Found(Box<Job>),
    Missing,
    /// The job is missing, but doesn't count as lost because the operator may have deleted it.
    Deleted,
}

/// The ledger's state: the jobs that we still check, by id, and the totals of all others.
#[derive(Debug, Default)]
struct Records {
    entries: BTreeMap<u64, Entry>,
    /// The tally of the jobs that we no longer check.
    closed: Tally,
    /// The number of checks so far, which serves as the sequence number for `last_check`.
    checks: u64,
}

impl Records {
    fn add(&mut self, id: u64, index: u64, acknowledged_ms: u64) {
        let state = State::Open;
        let entry =
            Entry { index, acknowledged_ms, state, completed_token: None, has_completed_twice: false, last_check: 0 };
        // If the cluster reuses an id, it must have lost the earlier job.
        if let Some(earlier) = self.entries.insert(id, entry) {
            self.closed.add(&Entry { state: State::Lost, ..earlier });
        }
    }

    /// Records the result of a check. If the job no longer exists, we stop checking it.
    fn record_check(&mut self, id: u64, lookup: &JobLookup) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        self.checks += 1;
        entry.last_check = self.checks;
        match lookup {
            JobLookup::Found(job) => return entry.update_from(job),
            JobLookup::Missing => entry.state = State::Lost,
            JobLookup::Deleted if entry.state == State::Open => entry.state = State::EndedOtherwise,
            JobLookup::Deleted => {}
        }
        self.close(id);
    }

    /// Stops checking a job, and adds it to the `closed` tally.
    fn close(&mut self, id: u64) {
        if let Some(entry) = self.entries.remove(&id) {
            self.closed.add(&entry);
        }
    }

    /// Stops checking all finished jobs except the `FINISHED_MAX` with the highest ids.
    fn close_oldest(&mut self) {
        let finished = self.entries.iter().rev().filter(|(_, entry)| entry.state != State::Open);
        for id in Vec::from_iter(finished.skip(FINISHED_MAX).map(|(id, _)| *id)) {
            self.close(id);
        }
    }

    /// Returns the jobs to check next: at most `open` unfinished ones and `finished` finished ones.
    fn due(&self, open: usize, finished: usize) -> Vec<(u64, Entry)> {
        let mut all = Vec::from_iter(self.entries.iter().map(|(id, entry)| (*id, *entry)));
        all.sort_by_key(|(_, entry)| entry.last_check);
        let (open_jobs, finished_jobs): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|(_, entry)| entry.state == State::Open);
        open_jobs.into_iter().take(open).chain(finished_jobs.into_iter().take(finished)).collect()
    }

    fn tally(&self) -> Tally {
        let mut tally = self.closed;
        self.entries.values().for_each(|entry| tally.add(entry));
        tally
    }
}

impl Entry {
    /// Updates the entry from the job's current state in the cluster, and detects a second completion.
    fn update_from(&mut self, job: &Job) {
        self.state = match states::from_number(job.state) {
            Some(JobState::Completed) => State::Completed,
            Some(state) if state.is_final() => State::EndedOtherwise,
            _ => State::Open,
        };
        // A retry by the operator allows another completion, so count only the completions since the last retry.
        let since_retry = job.history.iter().rev().take_while(|event| event.what != RETRIED);
        let completions = since_retry.filter(|event| event.what == JobState::Completed.as_str()).count();
        self.has_completed_twice |= completions > 1;
        // If a failover undid a completion, the history shows only the second one. We can still tell from its token.
        if self.state == State::Completed {
            let was_retried = job.history.iter().any(|event| event.what == RETRIED);
            let is_another = self.completed_token.is_some() && self.completed_token != job.completed_token;
            self.has_completed_twice |= is_another && !was_retried;
            self.completed_token = job.completed_token;
        }
    }
}

#[derive(Debug, Default)]
pub struct Ledger {
    records: Mutex<Records>,
    tally: watch::Sender<Tally>,
}

impl Ledger {
    fn records(&self) -> MutexGuard<'_, Records> {
        self.records.lock().expect("no holder panics")
    }

    /// Records a new job that the cluster has acknowledged.
    pub fn add(&self, id: u64, index: u64) {
        self.records().add(id, index, now_ms());
    }

    /// Records a job unless it is already known. A submit with a unique key may return an existing job.
    pub fn add_unless_known(&self, id: u64, index: u64) {
        let mut records = self.records();
        if !records.entries.contains_key(&id) {
            records.add(id, index, now_ms());
        }
    }

    /// Subscribes to the tally, which is updated after each round of checks.
    pub fn subscribe(&self) -> watch::Receiver<Tally> {
        self.tally.subscribe()
    }

    /// Checks a batch of jobs every second, until the future is dropped.
    pub async fn keep_checking(&self, cluster: &Reader) {
        loop {
            let due = self.records().due(UNFINISHED_PER_ROUND, FINISHED_PER_ROUND);
            self.check(cluster, due, READ_TIMEOUT).await;
            sleep(ROUND_INTERVAL).await;
        }
    }

    /// Checks all the newest jobs once more, and returns the tally. `read_timeout` applies to each read.
    pub async fn final_check(&self, cluster: &Reader, read_timeout: Duration) -> Tally {
        let due = self.records().due(FINISHED_MAX, FINISHED_MAX);
        self.check(cluster, due, read_timeout).await
    }

    /// Checks the given jobs and publishes the tally. Stops at the first read that gets no answer.
    async fn check(&self, cluster: &Reader, jobs: Vec<(u64, Entry)>, read_timeout: Duration) -> Tally {
        let read = |(id, entry): (u64, Entry)| async move { (id, find(cluster, id, entry, read_timeout).await) };
        let mut lookups = stream::iter(jobs).map(read).buffer_unordered(CONCURRENT_READS);
        let mut is_unconfirmed = false;
        while let Some((id, lookup)) = lookups.next().await {
            let Some(lookup) = lookup else {
                is_unconfirmed = true;
                break;
            };
            self.records().record_check(id, &lookup);
        }
        let mut records = self.records();
        records.close_oldest();
        let tally = Tally { is_unconfirmed, ..records.tally() };
        self.tally.send_if_modified(|before| std::mem::replace(before, tally) != tally);
        tally
    }
}

/// Looks up a job with a linearizable read. Returns `None` if there is no answer.
async fn find(cluster: &Reader, id: u64, entry: Entry, read_timeout: Duration) -> Option<JobLookup> {
    match cluster.client.get(JobId(id), entry.index, read_timeout).await {
        Ok(reply) => Some(JobLookup::Found(Box::new(reply.job?))),
        Err(ClientError::Refused { code: Code::NotFound, .. }) => {
            // The job is gone. It only counts as lost if the audit log shows no request that may have deleted it.
            let request =
                SearchAuditRequest { limit: REQUESTS_MAX, since_ms: entry.acknowledged_ms, ..Default::default() };
            let log = timeout(read_timeout, search(cluster, &request)).await.ok()?.ok()?.found;
            let was_deleted = log.requests.iter().filter_map(audit::request).any(may_delete_jobs);
            Some(if was_deleted { JobLookup::Deleted } else { JobLookup::Missing })
        }
        Err(_) => None,
    }
}

/// Returns true if a request may have deleted jobs. Besides deletions, any config change may have lowered retention.
fn may_delete_jobs(operator: &OperatorRequest) -> bool {
    matches!(operator.request, Some(Request::Purge(_) | Request::DeleteJobs(_)))
        || operator.bulk.as_ref().is_some_and(|bulk| matches!(bulk.action.parse(), Ok(BulkAction::Purge)))
        || !operator.config_change.is_empty()
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::wire::JobEvent;

    use super::*;

    fn found(state: JobState, completed_token: Option<u64>, history: &str) -> JobLookup {
        let event = |what: &str| JobEvent { what: what.into(), ..JobEvent::default() };
        let history = history.split(' ').map(event).collect();
        JobLookup::Found(Box::new(Job { state: state.number().into(), completed_token, history, ..Job::default() }))
    }

    fn tally_after(lookups: &[JobLookup]) -> Tally {
        let mut records = Records::default();
        records.add(7, 3, 0);
        lookups.iter().for_each(|lookup| records.record_check(7, lookup));
        records.tally()
    }

    fn completed(token: u64) -> JobLookup {
        found(JobState::Completed, Some(token), "submitted claimed completed")
    }

    #[test]
    fn a_job_that_is_checked_again_counts_once() {
        let tally = tally_after(&[found(JobState::Running, None, "submitted claimed"), completed(4), completed(4)]);
        assert_eq!(tally, Tally { acknowledged: 1, completed: 1, ..Tally::default() });
    }

    #[test]
    fn a_job_is_lost_if_it_vanishes_before_or_after_its_end_or_if_its_id_is_used_again() {
        let lost = Tally { acknowledged: 1, lost: 1, ..Tally::default() };
        assert_eq!(tally_after(&[JobLookup::Missing]), lost);
        assert_eq!(tally_after(&[completed(4), JobLookup::Missing, completed(4)]), lost);
        let mut records = Records::default();
        records.add(7, 3, 0);
        records.add(7, 3, 0);
        assert_eq!(records.tally(), Tally { acknowledged: 2, ..lost });
    }

    #[test]
    fn a_second_completion_shows_in_the_history_or_in_the_token() {
        let twice = Tally { acknowledged: 1, completed: 1, completed_twice: 1, ..Tally::default() };
        assert_eq!(
            tally_after(&[found(JobState::Completed, Some(9), "submitted claimed completed claimed completed")]),
            twice
        );
        assert_eq!(tally_after(&[completed(4), found(JobState::Available, None, "submitted"), completed(9)]), twice);
    }

    #[test]
    fn what_the_operator_asks_for_breaks_no_promise() {
        let retried = found(JobState::Completed, Some(9), "submitted claimed completed retried claimed completed");
        assert!(!tally_after(&[completed(4), retried]).is_broken());
        assert_eq!(
            tally_after(&[completed(4), JobLookup::Deleted]),
            Tally { acknowledged: 1, completed: 1, ..Tally::default() }
        );
    }

    #[test]
    fn a_long_demo_keeps_few_jobs_and_checks_them_in_turn() {
        let mut records = Records::default();
        for id in 0..1_000 {
            records.add(id, id, 0);
            records.record_check(id, &completed(id));
            records.close_oldest();
        }
        assert_eq!((records.entries.len(), records.tally().completed), (FINISHED_MAX, 1_000));
        let (first, _) = records.due(0, 1)[0];
        records.record_check(first, &completed(first));
        assert_eq!(records.due(0, 1)[0].0, first + 1);
    }
}
