//! The steps of a bulk action, as executed by a group's leader.

use std::{collections::BTreeMap, ops::ControlFlow, time::Duration};

use futures_util::future::try_join_all;
use raftdeck_jobs::{BulkStep, HistoryKind, Job, JobId, JobState, Op, Reply, RetryRefusal, Selection};
use raftdeck_replica::{group::Replica, scheduler::Proposal};
use raftdeck_shared::client::BulkAction;
use raftdeck_state_machine::{Feature, Skipped};
use raftdeck_types::LogTime;
use serde::{Deserialize, Serialize};

use crate::{
    Caller as _, Cause, Host, Kind, LocalGroup, PeerError, PeerRequest,
    lookups::build_retry,
    search::{self, Collector, SLICE, Search},
    unexpected,
};

/// The approximate maximum size of the job records in one selection.
const SELECTION_BYTES: u64 = 2 << 20;

/// The polling interval while the state database has a write backlog.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A group's state before the action has taken a step in any group.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Start {
    pub(super) now: LogTime,
    pub(super) applied: u64,
    pub(super) has_blocked_jobs: bool,
}

/// Requests a group's [`Start`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Begin;

impl PeerRequest for Begin {
    const KIND: Kind = Kind::BulkStart;

    type Reply = Start;

    async fn answer<H: Host>(
        self,
        host: &H,
        group: &H::Group,
        _: Option<&H::Caller>,
    ) -> Result<Self::Reply, PeerError> {
        group.read_barrier(0).await?;
        let now = host.unix_ms();
        let read = group.read_jobs(move |jobs, applied| Start {
            now,
            applied,
            has_blocked_jobs: jobs.total_counts().get(JobState::Blocked) > 0,
        });
        read.await
    }
}

/// Requests the next batch of jobs for a bulk action.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Select {
    /// The action and the query, exactly as given in the request.
    pub(super) action: String,
    pub(super) query: String,
    pub(super) now: LogTime,
    /// The log index at which the jobs were counted, if the action is limited to that count.
    pub(super) counted_at: Option<u64>,
    /// The log index from [`Start`]. Jobs that were submitted or finished after it are excluded.
    pub(super) started_at: u64,
    pub(super) only_blocked: bool,
    /// Only jobs with lower IDs are selected.
    pub(super) before: JobId,
    pub(super) limit: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Selected {
    pub(super) selection: Selection,
    /// The number of jobs that match now, but were skipped because they may not have been counted.
    pub(super) uncounted: u64,
    /// The `before` of the next batch, or `None` if the search is complete.
    pub(super) next: Option<JobId>,
}

/// The number of jobs that a step changed, and the step's log index.
#[derive(Debug, Serialize, Deserialize)]
pub struct Stepped {
    pub(super) done: u64,
    pub(super) index: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Retried {
    pub(crate) retried: Vec<JobId>,
    /// The jobs that could not be retried because of a parent or a unique key, with the reasons.
    pub(crate) refused: BTreeMap<JobId, String>,
    /// The jobs that were left alone because they have expired.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "raftdeck_state_machine::default_if_absent")]
    pub(crate) expired: Vec<JobId>,
}

/// Collects one batch of jobs during a search. See [`Select`] for the fields that it shares.
#[derive(Clone, Default)]
struct Selector {
    limit: usize,
    counted_at: Option<u64>,
    started_at: u64,
    ignores_progress: bool,
    jobs: Vec<JobId>,
    bytes: u64,
    uncounted: u64,
}

impl Collector for Selector {
    fn add(&mut self, job: &Job, _: Skipped) -> ControlFlow<()> {
        // Ignore jobs that were submitted or finished after the action began.
        let has_ended_later = job.state.is_final() && !job.is_unchanged_since(self.started_at, false);
        if job.submit_index > self.started_at || has_ended_later {
            return ControlFlow::Continue(());
        }
        // If the action is limited to a count, skip jobs that have changed since, as they may not have been counted.
        if self.counted_at.is_none_or(|index| job.is_unchanged_since(index, self.ignores_progress)) {
            self.jobs.push(job.id);
            self.bytes += (job.head_bytes() + job.payload_bytes() + job.end.result.len()) as u64;
        } else {
            self.uncounted += 1;
        }
        let is_full = self.jobs.len() >= self.limit || self.bytes >= SELECTION_BYTES;
        if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

/// Selects the next jobs. Waits while the state database has a write backlog, which applies backpressure to the action.
impl PeerRequest for Select {
    const KIND: Kind = Kind::Select;

    type Reply = Selected;

    async fn answer<H: Host>(
        self,
        host: &H,
        group: &H::Group,
        caller: Option<&H::Caller>,
    ) -> Result<Self::Reply, PeerError> {
        let query = search::parse(&self.query)?;
        let query = self.action.parse().and_then(|action: BulkAction| action.selection(query));
        let query = query.map_err(|error| PeerError::invalid(error.to_string()))?;
        let query = match caller {
            Some(caller) => caller.confine(query)?,
            None => query,
        };
        let ignores_progress = query.ignores_progress();
        let query = if self.only_blocked { query.in_states(&[JobState::Blocked]) } else { query };
        group.read_barrier(0).await?;
        let deadline = host.now() + SLICE;
        while !group.query(Replica::has_room_for_bulk_step).await? {
            if host.now() >= deadline {
                return Err(PeerError::new(Cause::LimitReached, "the state database of the leader is behind"));
            }
            host.sleep(POLL_INTERVAL).await;
        }
        let search = Search { group, query: query.into(), now: self.now };
        let empty = Selector {
            limit: self.limit,
            counted_at: self.counted_at,
            started_at: self.started_at,
            ignores_progress,
            ..Selector::default()
        };
        let step = search.step(self.before, empty).await?;
        let Selector { jobs, bytes, uncounted, .. } = step.found;
        Ok(Selected {
            selection: Selection { jobs, read: step.read, ignores_progress, bytes },
            uncounted,
            next: step.searched.next,
        })
    }
}

/// Changes or deletes the selected jobs. Returns `None` if the selection is outdated.
impl PeerRequest for BulkStep {
    const KIND: Kind = Kind::BulkStep;

    type Reply = Option<Stepped>;

    async fn answer<H: Host>(self, _: &H, group: &H::Group, _: Option<&H::Caller>) -> Result<Self::Reply, PeerError> {
        let applied = group.propose_own(Op::BulkStep(self)).await?;
        match applied.reply {
            Reply::BulkStepped(done) => Ok(done.ok().map(|done| Stepped { done, index: applied.index.0 })),
            other => Err(unexpected(&other)),
        }
    }
}

/// The outcome of retrying one job.
enum RetryResult {
    Done,
    /// The job has changed since it was selected.
    Skipped,
    Expired,
    Refused(RetryRefusal),
}

/// Requests a retry of the selected jobs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RetrySelected {
    pub(crate) selection: Selection,
    pub(crate) force: bool,
}

impl PeerRequest for RetrySelected {
    const KIND: Kind = Kind::RetrySelected;

    type Reply = Retried;

    async fn answer<H: Host>(
        self,
        host: &H,
        group: &H::Group,
        _: Option<&H::Caller>,
    ) -> Result<Self::Reply, PeerError> {
        let RetrySelected { selection, force } = self;
        group.read_barrier(selection.read.index).await?;
        let retry = |id: &JobId| retry_one(host, group, *id, selection.read.index, force);
        let retries = Vec::from_iter(selection.jobs.iter().map(retry));
        let mut outcome = Retried::default();
        for (id, result) in selection.jobs.iter().zip(try_join_all(retries).await?) {
            match result {
                RetryResult::Done => outcome.retried.push(*id),
                RetryResult::Skipped => {}
                RetryResult::Expired => outcome.expired.push(*id),
                RetryResult::Refused(refusal) => {
                    outcome.refused.insert(*id, refusal.to_string());
                }
            }
        }
        Ok(outcome)
    }
}

/// Retries a job, unless it has changed since the log index `selected_at`. Starts over if the record that we read is
/// outdated by the time the retry is applied.
async fn retry_one<H: Host>(
    host: &H,
    group: &H::Group,
    id: JobId,
    selected_at: u64,
    force: bool,
) -> Result<RetryResult, PeerError> {
    loop {
        let lookup = group.look_up(id).await?;
        let Some(job) = lookup.job() else { return Ok(RetryResult::Skipped) };
        if !job.is_unchanged_since(selected_at, false) {
            // An earlier attempt at this step may already have retried the job.
            let was_retried =
                job.history.iter().any(|event| event.index > selected_at && event.what == HistoryKind::Retried);
            return Ok(if was_retried { RetryResult::Done } else { RetryResult::Skipped });
        }
        // Only a node that reads the newest format understands the reply about an expired job.
        if !force
            && job
                .expires_at_ms()
                .is_some_and(|at_ms| at_ms <= host.unix_ms().max(job.end.finished_at_ms.unwrap_or_default()))
            && group.read_machine(|machine| machine.format().has(Feature::RequiredInputs)).await?
        {
            return Ok(RetryResult::Expired);
        }
        let retry = build_retry(host, group, &lookup, force, true).await?;
        return Ok(match group.propose(Proposal::of(Op::Retry(retry))).await?.reply {
            reply if reply.is_outdated() => continue,
            Reply::Retried(Ok(outcome)) if outcome.has_changed() => RetryResult::Done,
            Reply::Retried(Err(refusal)) if refusal.holds_back() => RetryResult::Refused(refusal),
            _ => RetryResult::Skipped,
        });
    }
}
