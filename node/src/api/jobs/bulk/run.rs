//! Works a bulk action off: in one group after the other, it selects the next jobs and acts on them.
//!
//! Both requests of a step may be repeated, so an action outlasts a change of the leader.

use std::time::Duration;

use futures_util::future::join_all;
use raftdeck_access::audit::Outcome;
use raftdeck_jobs::{BulkChange, BulkStep, JobChange, JobId, Selection, limits::BULK_JOBS_MAX};
use raftdeck_raft::GroupId;
use raftdeck_shared::{
    client::{BulkAction, ClientError},
    groups::GroupSet,
    operations::OperationRequest as _,
    query::Query,
    wire::{self, BulkReply},
};
use serde::de::DeserializeOwned;
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};
use tonic::{Code, Status};

use super::steps::{Select, Selected, Start, Stepped};
use crate::{
    access::Caller,
    api::{
        call::{CHANGE_MAX, Record, audit::RECORD_MAX, scope},
        jobs::{
            across::{
                forward::{Forwarder, is_not_done, is_unknown, older_leader},
                inquiry::Inquiry,
            },
            audit::bulk_arguments,
            search::{self, AsOf},
        },
    },
};

/// Retries in a second, unless the request has a rate. Thousands of jobs that start together may cause the next outage.
const RETRY_RATE: u32 = 100;

/// How long a step is repeated while its group has no leader or no room, and the pause between two attempts.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(100);

/// Maximum of the reasons and of the dependents in a reply, which must fit into a message.
const REFUSALS_MAX: usize = 10_000;
const DEPENDENTS_MAX: usize = 500_000;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub(super) done: u64,
    pub(super) skipped: u64,
}

/// A bulk action that has passed its checks.
pub(crate) struct Run {
    forwarder: Forwarder,
    caller: Caller,
    request: wire::BulkRequest,
    action: BulkAction,
    /// The query of the request, with the states of the action and the queues of the caller.
    query: Query,
    as_of: AsOf,
    counts: watch::Sender<Counts>,
    reply: BulkReply,
    /// Whether a change was sent to a group.
    has_begun: bool,
    /// The group whose audit log has the start of the action, and still lacks its end.
    audited_in: Option<GroupId>,
    /// The rate allows the next retries at this time.
    next_retry: Instant,
    /// The jobs that were retried, if their dependents are to follow.
    retried: Vec<u64>,
    /// The jobs that a parent or a unique key has kept from their retry.
    held_back: Vec<(GroupId, Selection)>,
}

impl Run {
    pub(crate) fn new(forwarder: Forwarder, caller: Caller, request: &wire::BulkRequest) -> Result<Run, Status> {
        let invalid = |error: raftdeck_shared::client::BulkError| Status::invalid_argument(error.to_string());
        let action: BulkAction = request.action.parse().map_err(invalid)?;
        if action != BulkAction::Retry && (request.rate > 0 || request.force || request.dependents) {
            return Err(Status::invalid_argument(format!(
                "rate, force and dependents are for retry, not for {action}"
            )));
        }
        let query = action.selection(search::parse(&request.query)?).map_err(invalid)?;
        Ok(Run {
            query: caller.logged(scope::confine_query(query, &caller.principal))?,
            as_of: AsOf::parse(&request.as_of)?,
            request: request.clone(),
            forwarder,
            caller,
            action,
            counts: watch::Sender::default(),
            reply: BulkReply::default(),
            has_begun: false,
            audited_in: None,
            next_retry: Instant::now(),
            retried: Vec::new(),
            held_back: Vec::new(),
        })
    }

    pub(super) fn counts(&self) -> watch::Receiver<Counts> {
        self.counts.subscribe()
    }

    pub(crate) async fn run(mut self) -> Result<BulkReply, Status> {
        let outcome = self.run_in_all_groups().await;
        let Counts { done, skipped } = *self.counts.borrow();
        self.reply.finished = outcome.is_ok();
        if let Some(recorded) = self.audit_end() {
            let _ = recorded.await; // Fails if the node stops.
        }
        match outcome {
            Ok(()) => {
                Ok(BulkReply { done, skipped, started_at_ms: self.as_of.now_ms.unwrap_or(0), ..self.reply.clone() })
            }
            Err(status) if self.has_begun => Err(Status::unknown(format!(
                "{} stopped after at least {done} jobs: {}",
                self.action,
                status.message()
            ))),
            Err(status) => Err(status),
        }
    }

    async fn run_in_all_groups(&mut self) -> Result<(), Status> {
        let groups = GroupSet::of_queues(&self.query.queues(), self.forwarder.router.count());
        let is_meant = |group: &GroupId| self.request.as_of.is_empty() || self.as_of.applied.contains_key(group);
        let meant = Vec::from_iter(groups.iter().filter(is_meant));
        let starts =
            join_all(Vec::from_iter(meant.iter().map(|group| self.ask::<Start>(*group, &Inquiry::BulkStart)))).await;
        // A group that is down must not keep the action from the others.
        let mut outcome = Ok(());
        let mut started = Vec::new();
        for (group, start) in meant.into_iter().zip(starts) {
            match start {
                Ok(start) => started.push((group, start)),
                Err(status) if status.code() == Code::Unimplemented => return Err(status),
                Err(status) => outcome = Err(status),
            }
        }
        if let Some((group, _)) = started.first() {
            self.audited_in = Some(*group);
            self.audit(*group, None, Outcome::Begun).await;
        }
        // The end of a job may start a child in another group before the turn of that group. So blocked jobs end first.
        if matches!(self.action, BulkAction::Cancel | BulkAction::Terminate) && started.len() > 1 {
            for (group, start) in started.iter().filter(|(_, start)| start.has_blocked_jobs) {
                let select = Select { only_blocked: true, ..self.first_select(*group, *start) };
                outcome = outcome.and(self.run_in(*group, select).await);
            }
        }
        for (group, start) in started {
            let select = self.first_select(group, start);
            outcome = outcome.and(self.run_in(group, select).await);
        }
        if groups.only().is_none() {
            self.reply.index = 0;
        }
        outcome = outcome.and(self.retry_held_back().await);
        // Also after an error, because a repeated request would no longer match their parents.
        if !self.retried.is_empty() {
            let revived = retry_dependents(&self.forwarder, &self.caller, &self.retried).await?;
            self.reply.dependents = revived.dependents;
            self.add_refusals(revived.refusals);
        }
        outcome
    }

    fn first_select(&mut self, group: GroupId, start: Start) -> Select {
        Select {
            started_at: start.applied,
            only_blocked: false,
            action: self.request.action.clone(),
            query: self.request.query.clone(),
            now_ms: *self.as_of.now_ms.get_or_insert(start.now_ms),
            counted_at: self.as_of.applied.get(&group).copied(),
            before: JobId(u64::MAX),
            limit: if self.action == BulkAction::Retry {
                (self.rate() as usize / 10).clamp(1, 100)
            } else {
                BULK_JOBS_MAX
            },
        }
    }

    async fn run_in(&mut self, group: GroupId, mut select: Select) -> Result<(), Status> {
        loop {
            let Selected { selection, uncounted, next } = self.ask(group, &Inquiry::Select(select.clone())).await?;
            self.reply.index = selection.read.index;
            let selected = selection.jobs.len() as u64;
            // The selection of a step that is outdated is made again.
            let Some(done) = self.act(group, selection).await? else { continue };
            self.counts.send_modify(|counts| {
                counts.done += done;
                // The pass over all jobs meets those again that are skipped here.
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

    /// Returns the number of jobs to which the action was done, or `None` if the selection is outdated.
    async fn act(&mut self, group: GroupId, selection: Selection) -> Result<Option<u64>, Status> {
        if selection.jobs.is_empty() {
            return Ok(Some(0));
        }
        self.has_begun = true;
        let change = match self.action {
            BulkAction::Cancel => BulkChange::Cancel,
            BulkAction::Purge => BulkChange::Delete,
            BulkAction::Terminate => BulkChange::Other(JobChange::Terminate),
            BulkAction::Suspend => BulkChange::Other(JobChange::Suspend),
            BulkAction::Unsuspend => BulkChange::Other(JobChange::Unsuspend),
            BulkAction::Retry => return self.retry(group, selection).await.map(Some),
            other => return Err(Status::unimplemented(format!("this node cannot {other} jobs"))),
        };
        let stepped: Option<Stepped> = self.ask(group, &Inquiry::BulkStep(BulkStep { change, selection })).await?;
        let Some(Stepped { done, index }) = stepped else { return Ok(None) };
        self.reply.index = index;
        Ok(Some(done))
    }

    fn rate(&self) -> u32 {
        if self.request.rate == 0 { RETRY_RATE } else { self.request.rate }
    }

    async fn retry(&mut self, group: GroupId, selection: Selection) -> Result<u64, Status> {
        sleep_until(self.next_retry).await;
        let started = Instant::now();
        let inquiry = Inquiry::RetrySelected { selection: selection.clone(), force: self.request.force };
        let super::steps::Retried { retried, refused } = self.ask(group, &inquiry).await?;
        let done = retried.len() as u64;
        self.next_retry = started + Duration::from_secs(done) / self.rate();
        if self.request.dependents {
            self.retried.extend(retried.iter().map(|id| id.0));
        }
        if !refused.is_empty() {
            self.held_back.push((group, Selection { jobs: refused.keys().copied().collect(), ..selection }));
        }
        self.add_refusals(refused.into_iter().map(|(id, why)| (id.0, why)));
        Ok(done)
    }

    /// A child is newer than its parent, so its turn comes first. It comes again, the oldest job first, as long as that helps.
    async fn retry_held_back(&mut self) -> Result<(), Status> {
        let mut has_helped = self.counts.borrow().done > 0;
        while has_helped && !self.held_back.is_empty() {
            has_helped = false;
            self.reply.refused = 0;
            self.reply.refusals.clear();
            let mut held_back = std::mem::take(&mut self.held_back);
            held_back.sort_by_key(|(_, selection)| selection.jobs[0]);
            for (group, selection) in held_back {
                for job in &selection.jobs {
                    let done = self.retry(group, Selection { jobs: vec![*job], ..selection }).await?;
                    has_helped |= done > 0;
                    self.counts.send_modify(|counts| {
                        counts.done += done;
                        counts.skipped -= done;
                    });
                }
            }
        }
        Ok(())
    }

    fn add_refusals(&mut self, refusals: impl IntoIterator<Item = (u64, String)>) {
        for (id, why) in refusals {
            self.reply.refused += u64::from(self.reply.refusals.insert(id, why).is_none());
            if self.reply.refusals.len() > REFUSALS_MAX {
                self.reply.refusals.pop_last();
            }
        }
    }

    async fn ask<T: DeserializeOwned>(&self, group: GroupId, inquiry: &Inquiry) -> Result<T, Status> {
        self.caller.check_unchanged()?;
        let attempt = || self.forwarder.inquire(group, Some(&self.caller), inquiry, self.forwarder.limit(CHANGE_MAX));
        match repeat(&self.forwarder, attempt).await {
            // The request was checked here, so the leader cannot read the inquiry itself.
            Err(status) if matches!(status.code(), Code::InvalidArgument | Code::Unimplemented) => {
                Err(older_leader(group))
            }
            answer => answer,
        }
    }

    /// Adds an entry to the audit log of a group or, failing that, of this node.
    fn audit(&self, group: GroupId, done: Option<u64>, outcome: Outcome) -> impl Future<Output = ()> + use<> {
        let interrupted = done.is_some() && !self.reply.finished;
        let bulk = Some(wire::BulkAction {
            action: self.action.to_string(),
            query: self.query.to_logged(),
            done,
            interrupted,
        });
        let asked = wire::OperatorRequest { bulk, arguments: bulk_arguments(&self.request), ..Default::default() };
        let forwarder = self.forwarder.clone();
        let record = Record::new(&forwarder.router.first().context, &self.caller, asked);
        async move {
            let context = &forwarder.router.first().context;
            let inquiry = Inquiry::Audit(record.note(context), outcome.clone());
            if forwarder.inquire::<()>(group, None, &inquiry, forwarder.limit(2 * RECORD_MAX)).await.is_ok() {
                record.announce(context, outcome);
            } else {
                record.end(context, Some(outcome));
                context.audit.flush().await;
            }
        }
    }

    /// Records the end once, in a task that outlasts the caller.
    fn audit_end(&mut self) -> Option<tokio::task::JoinHandle<()>> {
        let group = self.audited_in.take()?;
        let done = self.counts.borrow().done;
        let outcome = if self.reply.finished { Outcome::Done(String::new()) } else { Outcome::Unknown };
        Some(tokio::spawn(self.audit(group, Some(done), outcome)))
    }
}

/// The end is also recorded if the caller leaves.
impl Drop for Run {
    fn drop(&mut self) {
        self.audit_end();
    }
}

/// Makes attempts at a request that may be repeated, until one is decided or the time is up.
async fn repeat<T, Attempt: Future<Output = Result<T, Status>>>(
    forwarder: &Forwarder,
    attempt: impl Fn() -> Attempt,
) -> Result<T, Status> {
    let deadline = Instant::now() + forwarder.limit(STEP_TIMEOUT);
    let may_pass =
        |status: &Status| is_not_done(status) || is_unknown(status) || status.code() == Code::ResourceExhausted;
    loop {
        match attempt().await {
            Err(status) if may_pass(&status) && Instant::now() < deadline => {}
            outcome => return outcome,
        }
        sleep(PAUSE).await;
    }
}

/// Retries the jobs that the failure of these jobs has cancelled, in any group.
pub(crate) async fn retry_dependents(
    forwarder: &Forwarder,
    caller: &Caller,
    parents: &[u64],
) -> Result<BulkReply, Status> {
    let retry = |request: wire::RetryRequest| async move {
        let group = GroupSet::of_job(request.id, forwarder.router.count()).only().expect("a job has one group");
        match repeat(forwarder, || forwarder.send(group, request.into_call(), caller)).await {
            Ok(outcome) => Ok(wire::RetryRequest::reply(outcome).unwrap_or_default()),
            Err(status) => Err(ClientError::Refused { code: status.code(), message: status.message().to_owned() }),
        }
    };
    let parents = Vec::from_iter(parents.iter().copied().map(JobId));
    let client = forwarder.client_for(caller);
    let revived = client.retry_dependents_with(&parents, forwarder.limit(CHANGE_MAX), retry).await;
    let revived = revived.map_err(|error| Status::unknown(format!("not all dependents were retried: {error}")))?;
    Ok(BulkReply {
        finished: true,
        done: revived.retried.len() as u64,
        refused: revived.refused.len() as u64,
        dependents: revived.retried.iter().take(DEPENDENTS_MAX).map(|id| id.0).collect(),
        refusals: revived.refused.into_iter().take(REFUSALS_MAX).map(|(id, why)| (id.0, why)).collect(),
        ..BulkReply::default()
    })
}
