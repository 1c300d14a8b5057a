//! Operations that need the leader to read something before proposing them: retries, submits that name parents, a
//! batch or a lock, new schedules, and limits. The `raftdeck_jobs` crate interprets the results, in `leader/lookup.rs` and
//! `ops/submit_checked.rs`.

use std::collections::BTreeSet;

use futures_util::future::{BoxFuture, join_all, try_join_all};
use raftdeck_cross_group::{
    Cause, LocalGroup as _, OTHER_GROUP_TIMEOUT, PeerError, Refusal, call_leader,
    lookups::{self, LOOKUPS_MAX},
    requests::Receive,
    schedule_names,
};
use raftdeck_jobs::{JobId, Op, OutboxBatch, Parent, Readings, Reply, Submit};
use raftdeck_raft::GroupId;
use raftdeck_replica::group::Applied;
use raftdeck_shared::{
    cluster_time,
    wire::{self, forward_request::Method},
};
use tonic::Code;

use super::{leader::Leader, operations::Details};
use crate::{access::Caller, handle::Proposal, net::transport::Timeouts};

impl Leader {
    /// Returns whether the leader must read something before proposing this operation.
    pub(super) fn needs_lookup(&self, op: &Op) -> bool {
        match op {
            Op::Retry(_) | Op::SetLimits(_) => true,
            Op::Submit(submit) => submit.needs_check() || !submit.batches().is_empty(),
            // Schedule names are unique across groups. Group 1 has no queues, so a clash takes at least three groups.
            Op::SetSchedule(_) => self.group.group_count() > 2,
            _ => false,
        }
    }

    /// Reads what the operation needs, and proposes it. If the state machine refuses the operation because that data
    /// has changed since, we read it again. This can repeat indefinitely, so the caller must set a timeout.
    pub(super) fn read_and_propose<'a>(
        &'a self,
        proposal: Proposal,
        mut details: Details,
        caller: &'a Caller,
    ) -> BoxFuture<'a, Result<Applied, PeerError>> {
        Box::pin(async move {
            loop {
                let applied = match &proposal.op {
                    Op::Retry(retry) => {
                        let lookup = self.group.look_up(retry.job).await?;
                        let retry = lookups::build_retry(
                            &self.forwarder,
                            &self.group,
                            &lookup,
                            details.force,
                            details.keep_waiting,
                        )
                        .await?;
                        self.group.propose(Proposal { op: Op::Retry(retry), ..proposal.clone() }).await?
                    }
                    Op::Submit(submit) => self.submit_checked(submit, &proposal, caller).await?,
                    Op::SetSchedule(set) => {
                        schedule_names::set_unique(&self.forwarder, &self.group, &set.name, &proposal).await?
                    }
                    Op::SetLimits(set) if !details.force => {
                        self.group.check_none_lifted(set).await?;
                        self.group.propose(proposal.clone()).await?
                    }
                    _ => self.group.propose(proposal.clone()).await?,
                };
                if !applied.reply.is_outdated() {
                    return Ok(applied);
                }
                // This only affects a retry. The job had finished when we read it, so if it is blocked now, a
                // concurrent retry got there first. Leave the job blocked in that case, unless our retry is forced.
                details.keep_waiting = true;
            }
        })
    }

    /// Reads the state of a submit's parents and locks, and proposes the submit with those readings attached.
    async fn submit_checked(
        &self,
        submit: &Submit,
        proposal: &Proposal,
        caller: &Caller,
    ) -> Result<Applied, PeerError> {
        let read = lookups::readings_for(&self.forwarder, &self.group, submit).await?;
        // Collect the unfinished parents in other groups. Those groups must tell us when the parents finish.
        let live = read.parents.states.iter().filter(|(_, parent)| **parent == Parent::Live).map(|(id, _)| *id);
        let live = Vec::from_iter(live.filter(|id| id.group() != self.group.id().0));
        let unreadable = self.check_readable(submit, &read, caller).await?;
        let has_readings = submit.needs_check() || !read.purged_runs.is_empty();
        let mut submit = Submit { read: has_readings.then_some(read), ..submit.clone() };
        submit.withhold(&unreadable);
        let applied = self.group.propose(Proposal { op: Op::Submit(submit), ..proposal.clone() }).await?;
        if !live.is_empty() && matches!(applied.reply, Reply::Submitted(Ok(_))) {
            self.watch_now(live).await;
        }
        Ok(applied)
    }

    /// Refuses a submit that would read a parent outside of the caller's queues. Returns the parents that must pass no
    /// result to a submit that is not refused, such as a deleted parent, whose queue is unknown.
    pub(super) async fn check_readable(
        &self,
        submit: &Submit,
        read: &Readings,
        caller: &Caller,
    ) -> Result<BTreeSet<JobId>, PeerError> {
        if caller.principal.queues().is_none() {
            return Ok(BTreeSet::new());
        }
        let parents = submit.read_parents();
        let are_readable =
            try_join_all(Vec::from_iter(parents.iter().map(|job| self.is_readable(*job, caller)))).await?;
        let unreadable = parents.into_iter().zip(are_readable).filter(|(_, is_readable)| !is_readable);
        let unreadable = BTreeSet::from_iter(unreadable.map(|(job, _)| job));
        // The state machine decides about a parent that does not exist.
        let exists = |job: &&JobId| !matches!(read.parents.states.get(job), Some(Parent::Deleted | Parent::Unknown));
        let Some(parent) = unreadable.iter().find(exists) else { return Ok(unreadable) };
        let repeated = submit.clone();
        if self.group.read_jobs(move |jobs, _| repeated.is_repeat(jobs, cluster_time::unix_ms())).await? {
            return Ok(unreadable);
        }
        let message = format!(
            "job {parent} is not in a queue that you may read, so its result is not available; \
             use --wait-for (wait_only) to only wait for it"
        );
        Err(PeerError::new(Cause::Refused(Refusal::Denied), message))
    }

    /// Returns whether a job exists in the caller's queues. Fails if its group does not answer.
    async fn is_readable(&self, job: JobId, caller: &Caller) -> Result<bool, PeerError> {
        let group = if self.group.group_count() == 1 { self.group.id() } else { GroupId(job.group()) };
        if group == self.group.id() {
            return Ok(self.group.look_up(job).await?.job().is_some_and(|job| caller.principal.may_use(&job.queue)));
        }
        let request = wire::GetRequest { id: job.0, ..Default::default() };
        let timeouts = Timeouts::within(self.group.scaled(OTHER_GROUP_TIMEOUT));
        match self.forwarder.read_for::<wire::GetReply>(group, caller, (Method::Get, &request), timeouts).await {
            Ok(_) => Ok(true),
            Err(status) if status.code() == Code::NotFound => Ok(false),
            Err(status) => Err(PeerError::not_done(format!("job {job} cannot be read now: {}", status.message()))),
        }
    }

    /// Sends each parent's group a *watch*, which asks it to notify us when the parent finishes.
    ///
    /// The outbox (our replicated queue of messages to other groups) delivers these watches too, but in the background.
    /// If our group failed right after answering the client, a parent could finish and be deleted before its watch
    /// arrived. We therefore try to send the watches before we answer.
    async fn watch_now(&self, parents: Vec<JobId>) {
        let watches =
            self.group.read_jobs(move |jobs, _| Vec::from_iter(parents.iter().filter_map(|id| jobs.watch(*id)))).await;
        let watches = watches.unwrap_or_default();
        let batches = watches.chunk_by(|a, b| a.to() == b.to()).flat_map(|same| same.chunks(LOOKUPS_MAX));
        let send = async |watches: &[raftdeck_jobs::Message]| {
            let request = Receive(OutboxBatch::Reminders(watches.to_vec()));
            call_leader(&self.forwarder, GroupId(watches[0].to()), None, &request, OTHER_GROUP_TIMEOUT / 2).await
        };
        join_all(Vec::from_iter(batches.map(send))).await;
    }
}
