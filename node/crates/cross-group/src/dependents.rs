//! Retries the jobs that were cancelled because a parent failed, then their dependents, and so on across all groups.
//! Without the retries, the same walk counts the dependents.
//!
//! Each group indexes dependents by the condition that they waited for, so the cost is proportional to the number
//! found. The walk also passes through blocked jobs, so that repeating an interrupted call finds the remaining jobs.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use raftdeck_jobs::{Condition, Job, JobId, JobState, Lookup, Selection};
use raftdeck_raft::GroupId;
use raftdeck_replica::storage::jobs::dependents;
use raftdeck_shared::{
    client::{BulkAction, Revived},
    groups::GroupSet,
    wire::{self, BulkReply},
};
use serde::{Deserialize, Serialize};

use crate::{
    Caller, Cause, Host, Kind, LocalGroup, PeerError, PeerRequest,
    bulk::{
        action::{Action, REFUSALS_MAX},
        steps::RetrySelected,
    },
};

/// Maximum number of jobs, and of conditions, per request.
const PAGE_MAX: usize = 100;

/// Maximum number of IDs in a reply, so that it fits in a message.
const DEPENDENTS_MAX: usize = 500_000;

/// Requests the conditions by which other jobs can wait for these jobs ([`Job::awaited_as`]).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AwaitedAs(Vec<JobId>);

impl PeerRequest for AwaitedAs {
    const KIND: Kind = Kind::AwaitedAs;

    type Reply = Vec<Condition>;

    async fn answer<H: Host>(
        self,
        _: &H,
        group: &H::Group,
        caller: Option<&H::Caller>,
    ) -> Result<Self::Reply, PeerError> {
        group.read_barrier(0).await?;
        Ok(visible(&look_up_all(group, self.0).await?, caller).flat_map(Job::awaited_as).collect())
    }
}

/// Requests the next page of jobs that wait for one of these conditions, or did until a parent cancelled them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FindDependents {
    conditions: Vec<Condition>,
    after: JobId,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Dependents {
    /// Each job, along with the conditions that other jobs use to wait for it.
    found: Vec<(JobId, Vec<Condition>)>,
    /// The found jobs that were cancelled, and should be retried.
    cancelled: Selection,
    /// The next request continues after this job.
    next: Option<JobId>,
}

impl PeerRequest for FindDependents {
    const KIND: Kind = Kind::Dependents;

    type Reply = Dependents;

    async fn answer<H: Host>(
        self,
        _: &H,
        group: &H::Group,
        caller: Option<&H::Caller>,
    ) -> Result<Self::Reply, PeerError> {
        group.read_barrier(0).await?;
        let FindDependents { conditions, after } = self;
        // Check memory first, since a job is only evicted once the state database has it.
        let wanted = conditions.clone();
        let in_memory = group.read_jobs(move |jobs, applied| {
            let held = wanted.iter().flat_map(|condition| jobs.held_dependents(condition, after, PAGE_MAX));
            (BTreeSet::from_iter(held), jobs.read_at(applied))
        });
        let (mut ids, read) = in_memory.await?;
        let wanted = conditions.clone();
        let stored =
            group.read_state_db(move |conn, _| dependents::find(conn, &wanted, after, PAGE_MAX as u32)).await?;
        // The index of old data is built in steps after the upgrade. The sender of this request repeats it meanwhile.
        let not_indexed =
            || PeerError::new(Cause::LimitReached, "the cancelled jobs are still being indexed; try again");
        ids.extend(stored.ok_or_else(not_indexed)?);

        // Keep the lowest IDs from both sources. If they fill the page, there may be another.
        let ids = Vec::from_iter(ids.into_iter().take(PAGE_MAX));
        let cancelled = Selection { jobs: Vec::new(), read, ignores_progress: false, bytes: 0 };
        let mut page = Dependents { found: Vec::new(), cancelled, next: ids.get(PAGE_MAX - 1).copied() };
        for job in visible(&look_up_all(group, ids).await?, caller) {
            let is_cancelled = job.cancelled_by().is_some();
            let is_stuck = is_cancelled || job.state == JobState::Blocked;
            if is_stuck && job.conditions().any(|condition| conditions.contains(&condition)) {
                page.found.push((job.id, job.awaited_as()));
                if is_cancelled {
                    page.cancelled.jobs.push(job.id);
                }
            }
        }
        Ok(page)
    }
}

async fn look_up_all(group: &impl LocalGroup, ids: Vec<JobId>) -> Result<Vec<Lookup>, PeerError> {
    let lookups = group.read_jobs(move |jobs, applied| ids.iter().map(|id| jobs.look_up(*id, applied)).collect());
    group.complete_lookups(lookups.await?).await
}

/// Iterates over the jobs that were found and that the caller may see.
fn visible<'a>(lookups: &'a [Lookup], caller: Option<&impl Caller>) -> impl Iterator<Item = &'a Job> {
    lookups.iter().filter_map(Lookup::job).filter(move |job| caller.is_none_or(|caller| caller.may_use(&job.queue)))
}

/// Retries the dependents of these jobs, as a standalone action.
pub async fn retry<H: Host>(host: H, caller: H::Caller, parents: &[JobId]) -> Result<BulkReply, PeerError> {
    let query = match parents {
        [parent] => format!("dependents of job {parent}"),
        _ => format!("dependents of {} jobs", parents.len()),
    };
    let bulk = wire::BulkAction { action: BulkAction::Retry.to_string(), query, ..Default::default() };
    let mut action = Action::new(host, caller, bulk, Vec::new());
    let outcome = retry_in(&mut action, parents).await;
    action.counts.send_modify(|counts| counts.done = outcome.as_ref().map_or(0, |reply| reply.done));
    action.audit_end(outcome.is_ok()).await;
    outcome
}

/// Retries the dependents of these jobs, as part of `action`.
pub(crate) async fn retry_in<H: Host>(action: &mut Action<H>, parents: &[JobId]) -> Result<BulkReply, PeerError> {
    let mut walk = Walk::new(action, Purpose::Retry);
    let outcome = walk.run(parents).await;
    let Revived { retried, refused } = walk.revived;
    match outcome {
        Ok(()) => {}
        Err(error) if error.is_refused() && retried.is_empty() => return Err(error),
        Err(error) => return Err(PeerError::unknown(format!("not all dependents were retried: {}", error.message))),
    }
    Ok(BulkReply {
        finished: true,
        done: retried.len() as u64,
        refused: refused.len() as u64,
        dependents: retried.iter().take(DEPENDENTS_MAX).map(|id| id.0).collect(),
        refusals: refused.into_iter().take(REFUSALS_MAX).map(|(id, why)| (id.0, why)).collect(),
        ..BulkReply::default()
    })
}

/// Counts the direct and indirect dependents of these jobs: the blocked ones, or else those that a parent cancelled.
pub async fn count<H: Host>(host: H, caller: H::Caller, parents: &[JobId], blocked: bool) -> Result<u64, PeerError> {
    let mut action = Action::new(host, caller, wire::BulkAction::default(), Vec::new());
    let mut walk = Walk::new(&mut action, if blocked { Purpose::CountBlocked } else { Purpose::CountCancelled });
    walk.visited.extend(parents);
    walk.run(parents).await?;
    Ok(walk.counted)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Retry,
    CountCancelled,
    CountBlocked,
}

/// The state of a breadth-first walk over the dependents.
struct Walk<'a, H: Host> {
    action: &'a mut Action<H>,
    purpose: Purpose,
    counted: u64,
    /// The jobs that were retried or refused so far.
    revived: Revived,
    /// The jobs whose dependents we have already searched for, or queued a search for.
    visited: BTreeSet<JobId>,
    /// The conditions whose dependents we search for next.
    next_level: BTreeSet<Condition>,
}

impl<'a, H: Host> Walk<'a, H> {
    fn new(action: &'a mut Action<H>, purpose: Purpose) -> Self {
        let revived = Revived::default();
        Walk { action, purpose, counted: 0, revived, visited: BTreeSet::new(), next_level: BTreeSet::new() }
    }

    async fn run(&mut self, parents: &[JobId]) -> Result<(), PeerError> {
        let count = self.action.host.group_count();
        let groups = Vec::from_iter(GroupSet::all(count).iter());
        // Walk breadth-first, starting from all the conditions under which a job can wait for one of the parents.
        self.next_level.extend(parents.iter().copied().map(Condition::Finished));
        for &group in &groups {
            let parents_in_group =
                Vec::from_iter(parents.iter().copied().filter(|id| GroupSet::of_job(id.0, count).contains(group)));
            for ids in parents_in_group.chunks(PAGE_MAX) {
                self.next_level.extend(self.action.call_leader(group, &AwaitedAs(ids.to_vec())).await?);
            }
        }
        while !self.next_level.is_empty() {
            for conditions in Vec::from_iter(std::mem::take(&mut self.next_level)).chunks(PAGE_MAX) {
                let first = FindDependents { conditions: conditions.to_vec(), after: JobId(0) };
                let asks = Vec::from_iter(groups.iter().map(|group| self.action.call_leader(*group, &first)));
                let first_pages = join_all(asks).await;
                for (&group, page) in groups.iter().zip(first_pages) {
                    let mut page = page?;
                    while let Some(after) = self.visit(group, page).await? {
                        page = self.action.call_leader(group, &FindDependents { after, ..first.clone() }).await?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Handles a page, and returns where the next one starts.
    async fn visit(&mut self, group: GroupId, page: Dependents) -> Result<Option<JobId>, PeerError> {
        if self.purpose == Purpose::Retry {
            return self.retry_page(group, page).await;
        }
        for (id, awaited_as) in page.found {
            let is_counted = page.cancelled.jobs.contains(&id) == (self.purpose == Purpose::CountCancelled);
            // A retry passes through a blocked job, but a cancellation ends at a job that has already finished.
            if (is_counted || self.purpose == Purpose::CountCancelled) && self.visited.insert(id) {
                self.counted += u64::from(is_counted);
                self.next_level.extend(awaited_as);
            }
        }
        Ok(page.next)
    }

    /// Retries the cancelled jobs in a page and queues their dependents.
    async fn retry_page(&mut self, group: GroupId, page: Dependents) -> Result<Option<JobId>, PeerError> {
        // A job that was refused gets another chance when another of its parents is retried.
        for (id, _) in &page.found {
            self.revived.refused.remove(id);
        }
        let mut selection = page.cancelled;
        selection.jobs.retain(|id| !self.visited.contains(id));
        if !selection.jobs.is_empty() {
            self.action.audit_start(group).await;
            let outcome = self.action.call_leader(group, &RetrySelected { selection, force: false }).await?;
            self.revived.retried.extend(outcome.retried);
            self.revived.refused.extend(outcome.refused);
            let expired = |id| (id, format!("job {id} has expired; retry it by its id to run it all the same"));
            self.revived.refused.extend(outcome.expired.into_iter().map(expired));
        }
        for (id, awaited_as) in page.found {
            if !self.revived.refused.contains_key(&id) && self.visited.insert(id) {
                self.next_level.extend(awaited_as);
            }
        }
        Ok(page.next)
    }
}
