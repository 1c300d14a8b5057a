//! Coordinates a bulk action. In each group in turn, it repeatedly selects a batch of jobs and acts on them.
//!
//! Both the select and the act request are safe to retry, so an action survives a leader change.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::{BoxFuture, join_all};
use raftdeck_jobs::{BulkChange, BulkStep, JobChange, JobId, Selection, limits::BULK_JOBS_MAX};
use raftdeck_raft::GroupId;
use raftdeck_shared::{
    client::BulkAction,
    groups::GroupSet,
    query::Query,
    wire::{self, BulkReply},
};
use raftdeck_types::LogTime;
use tokio::sync::watch;

use super::{
    action::{Action, Counts, REFUSALS_MAX},
    steps::{Begin, Retried, RetrySelected, Select, Selected, Start, Stepped},
};
use crate::{AsOf, Caller as _, Cause, Host, PeerError, dependents, search};

/// The default number of job retries per second. Starting thousands of jobs at once could cause another outage.
const RETRY_RATE: u32 = 100;

/// Jobs of one group, each with a selection of its own.
type HeldBack = BTreeMap<JobId, Selection>;

/// A validated bulk action.
pub struct BulkRun<H: Host> {
    steps: Action<H>,
    request: wire::BulkRequest,
    action: BulkAction,
    /// The request's query, narrowed to the states that the action applies to and to the caller's queues.
    query: Query,
    as_of: AsOf,
    reply: BulkReply,
    /// Whether we have sent a change to any group.
    has_sent_change: bool,
    /// The earliest time at which the rate limit allows the next retries.
    next_retry: Duration,
    /// The jobs that were retried. Only collected if their dependents should be retried too.
    retried: Vec<JobId>,
    /// The jobs that could not be retried because of a parent or a unique key.
    held_back: BTreeMap<GroupId, HeldBack>,
}

impl<H: Host> std::fmt::Debug for BulkRun<H> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BulkRun").field("action", &self.action).finish_non_exhaustive()
    }
}

impl<H: Host> BulkRun<H> {
    /// Validates a request and prepares the action. `arguments` are recorded in the audit log.
    pub fn new(
        host: H,
        caller: H::Caller,
        request: &wire::BulkRequest,
        arguments: Vec<String>,
    ) -> Result<BulkRun<H>, PeerError> {
        let invalid = |error: raftdeck_shared::client::BulkError| PeerError::invalid(error.to_string());
        let action: BulkAction = request.action.parse().map_err(invalid)?;
        if action != BulkAction::Retry && (request.rate > 0 || request.force || request.dependents) {
            return Err(PeerError::invalid(format!("rate, force and dependents are for retry, not for {action}")));
        }
        let query = action.selection(search::parse(&request.query)?).map_err(invalid)?;
        let query = caller.confine(query)?;
        let bulk = wire::BulkAction { action: action.to_string(), query: query.to_logged(), ..Default::default() };
        Ok(BulkRun {
            steps: Action::new(host, caller, bulk, arguments),
            query,
            as_of: AsOf::parse_finished(&request.as_of)?,
            request: request.clone(),
            action,
            reply: BulkReply::default(),
            has_sent_change: false,
            next_retry: Duration::ZERO,
            retried: Vec::new(),
            held_back: BTreeMap::new(),
        })
    }

    pub fn query(&self) -> &Query {
        &self.query
    }

    pub fn counts(&self) -> watch::Receiver<Counts> {
        self.steps.counts.subscribe()
    }

    pub fn run(mut self) -> BoxFuture<'static, Result<BulkReply, PeerError>> {
        Box::pin(async move {
            let outcome = self.run_in_all_groups().await;
            let Counts { done, skipped } = *self.steps.counts.borrow();
            self.reply.finished = outcome.is_ok();
            self.steps.audit_end(outcome.is_ok()).await;
            match outcome {
                Ok(()) => Ok(BulkReply {
                    done,
                    skipped,
                    started_at_ms: self.as_of.now.unwrap_or(LogTime::ZERO).0,
                    ..self.reply.clone()
                }),
                Err(error) if self.has_sent_change => Err(PeerError::unknown(format!(
                    "{} stopped after at least {done} jobs: {}",
                    self.action, error.message
                ))),
                Err(error) => Err(error),
            }
        })
    }

    /// Runs the action in every group that the query covers.
    async fn run_in_all_groups(&mut self) -> Result<(), PeerError> {
        // Record each group's state before changing anything. If the action is limited to an earlier count (`as_of`),
        // we only use the groups that were counted.
        let groups = GroupSet::of_queues(&self.query.queues(), self.steps.host.group_count());
        let is_included = |group: &GroupId| self.request.as_of.is_empty() || self.as_of.applied.contains_key(group);
        let included = Vec::from_iter(groups.iter().filter(is_included));
        let starts =
            join_all(Vec::from_iter(included.iter().map(|group| self.steps.call_leader(*group, &Begin)))).await;
        // If a group is down, still run the action in the others, and report the error at the end.
        let mut outcome = Ok(());
        let mut started = Vec::new();
        for (group, start) in included.into_iter().zip(starts) {
            match start {
                Ok(start) => started.push((group, start)),
                Err(error @ PeerError { cause: Cause::OlderPeer | Cause::Refused(_), .. }) => return Err(error),
                Err(error) => outcome = Err(error),
            }
        }
        if let Some((group, _)) = started.first() {
            self.steps.audit_start(*group).await;
        }
        // Ending a job can unblock its child in a group that we have not reached yet, so end blocked jobs first.
        if matches!(self.action, BulkAction::Cancel | BulkAction::Terminate) && started.len() > 1 {
            for (group, start) in started.iter().filter(|(_, start)| start.has_blocked_jobs) {
                let select = Select { only_blocked: true, ..self.first_select(*group, *start) };
                outcome = outcome.and(self.run_in_group(*group, select).await);
            }
        }
        for (group, start) in started {
            let select = self.first_select(group, start);
            outcome = outcome.and(self.run_in_group(group, select).await);
        }
        // A log index is only meaningful within one group.
        if groups.only().is_none() {
            self.reply.index = 0;
        }
        outcome = outcome.and(self.retry_held_back().await);
        // Do this even after an error, because a repeated request would no longer match the retried parents.
        if !self.retried.is_empty() {
            let dependents_reply = dependents::retry_in(&mut self.steps, &self.retried).await?;
            self.reply.dependents = dependents_reply.dependents;
            self.add_refusals(dependents_reply.refusals);
        }
        outcome
    }

    /// Builds the request for a group's first batch, which starts at the newest job.
    fn first_select(&mut self, group: GroupId, start: Start) -> Select {
        Select {
            started_at: start.applied,
            only_blocked: false,
            action: self.request.action.clone(),
            query: self.request.query.clone(),
            now: *self.as_of.now.get_or_insert(start.now),
            counted_at: self.as_of.applied.get(&group).copied(),
            before: JobId(u64::MAX),
            // Retry as many jobs per batch as the rate limit allows in a tenth of a second, but from 1 to 100.
            limit: if self.action == BulkAction::Retry {
                (self.rate() as usize / 10).clamp(1, 100)
            } else {
                BULK_JOBS_MAX
            },
        }
    }

    /// Selects and acts on batches of jobs in one group, until none are left.
    async fn run_in_group(&mut self, group: GroupId, mut select: Select) -> Result<(), PeerError> {
        loop {
            let Selected { selection, uncounted, next } = self.steps.call_leader(group, &select).await?;
            self.reply.index = selection.read.index;
            let selected = selection.jobs.len() as u64;
            // If the selection was outdated, select again.
            let Some(done) = self.act(group, selection).await? else { continue };
            self.steps.counts.send_modify(|counts| {
                counts.done += done;
                // Do not count skips in the blocked-only pass, since the full pass sees those jobs again.
                if !select.only_blocked {
                    counts.skipped += uncounted + selected - done;
                }
            });
            match next {
                Some(next) => select.before = next,
                None => return Ok(()),
            }
        }
    }

    /// Applies the action to a selection. Returns the number of jobs affected, or `None` if the selection is outdated.
    async fn act(&mut self, group: GroupId, selection: Selection) -> Result<Option<u64>, PeerError> {
        if selection.jobs.is_empty() {
            return Ok(Some(0));
        }
        self.has_sent_change = true;
        let change = match self.action {
            BulkAction::Cancel => BulkChange::Cancel,
            BulkAction::Purge => BulkChange::Delete,
            BulkAction::Terminate => BulkChange::Other(JobChange::Terminate),
            BulkAction::Suspend => BulkChange::Other(JobChange::Suspend),
            BulkAction::Unsuspend => BulkChange::Other(JobChange::Unsuspend),
            BulkAction::Retry => return self.retry(group, selection).await.map(Some),
            other => return Err(PeerError::new(Cause::OlderPeer, format!("this node cannot {other} jobs"))),
        };
        let stepped: Option<Stepped> = self.steps.call_leader(group, &BulkStep { change, selection }).await?;
        let Some(Stepped { done, index }) = stepped else { return Ok(None) };
        self.reply.index = index;
        Ok(Some(done))
    }

    fn rate(&self) -> u32 {
        if self.request.rate == 0 { RETRY_RATE } else { self.request.rate }
    }

    /// Retries a batch of jobs, and remembers those that are held back. Returns the number of jobs retried.
    async fn retry(&mut self, group: GroupId, selection: Selection) -> Result<u64, PeerError> {
        let Retried { retried, refused, .. } = self.request_retry(group, selection.clone()).await?;
        let singles = refused.keys().map(|id| (*id, Selection { jobs: vec![*id], ..selection }));
        self.held_back.entry(group).or_default().extend(singles);
        Ok(retried.len() as u64)
    }

    /// Asks a group to retry jobs once the rate limit allows it, and records the outcome.
    async fn request_retry(&mut self, group: GroupId, selection: Selection) -> Result<Retried, PeerError> {
        let host = &self.steps.host;
        host.sleep(self.next_retry.saturating_sub(host.now())).await;
        let started = host.now();
        let outcome = self.steps.call_leader(group, &RetrySelected { selection, force: self.request.force }).await?;
        self.next_retry = started + Duration::from_secs(outcome.retried.len() as u64) / self.rate();
        self.reply.expired += outcome.expired.len() as u64;
        if self.request.dependents {
            self.retried.extend(&outcome.retried);
        }
        self.add_refusals(outcome.refused.iter().map(|(id, why)| (id.0, why.clone())));
        Ok(outcome)
    }

    /// Retries the held-back jobs. The main pass goes from newest to oldest, so it reaches a child before its parent.
    ///
    /// A parent is older than its child, but ids only tell the age within a group. Each round therefore takes each
    /// group's jobs from the oldest on, and turns to the next group once `patience` of them have been refused. Some are
    /// refused for good, so a round without progress doubles the patience. The last round has tried every job.
    async fn retry_held_back(&mut self) -> Result<(), PeerError> {
        if self.steps.counts.borrow().done == 0 {
            return Ok(());
        }
        let mut held_back = std::mem::take(&mut self.held_back);
        let mut patience = 1;
        loop {
            // Each round records the refusals afresh.
            self.reply.refused = 0;
            self.reply.refusals.clear();
            let mut has_progressed = false;
            for (group, jobs) in &mut held_back {
                has_progressed |= self.retry_oldest(*group, jobs, patience).await?;
            }
            if has_progressed {
                continue;
            }
            if held_back.values().all(|jobs| jobs.len() <= patience) {
                return Ok(());
            }
            patience *= 2;
        }
    }

    /// Retries a group's jobs one by one, until `patience` have been refused. Returns whether any was retried.
    async fn retry_oldest(&mut self, group: GroupId, jobs: &mut HeldBack, patience: usize) -> Result<bool, PeerError> {
        let mut has_progressed = false;
        let mut refused = Vec::new();
        while refused.len() < patience
            && let Some((id, selection)) = jobs.pop_first()
        {
            let outcome = self.request_retry(group, selection.clone()).await?;
            if !outcome.refused.is_empty() {
                refused.push((id, selection));
            } else if !outcome.retried.is_empty() {
                has_progressed = true;
                self.steps.counts.send_modify(|counts| {
                    counts.done += 1;
                    counts.skipped -= 1;
                });
            }
        }
        jobs.extend(refused);
        Ok(has_progressed)
    }

    /// Adds refusals to the reply. We count all of them, but only keep the reasons for the lowest job IDs.
    fn add_refusals(&mut self, refusals: impl IntoIterator<Item = (u64, String)>) {
        for (id, why) in refusals {
            let previous = self.reply.refusals.insert(id, why);
            if previous.is_none() {
                self.reply.refused += 1;
            }
            if self.reply.refusals.len() > REFUSALS_MAX {
                self.reply.refusals.pop_last();
            }
        }
    }
}
