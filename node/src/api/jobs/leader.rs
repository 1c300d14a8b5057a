//! Executes a request as the leader of one group. If this node is not the leader, the request fails with a redirect.

use std::{sync::Arc, time::Duration};

use futures_util::{TryFutureExt as _, future::BoxFuture};
use raftdeck_cross_group::{LocalGroup as _, dependencies::add_relatives, lookups::readings_for};
use raftdeck_diagnosis::waiting::Inspection;
use raftdeck_jobs::{JobId, Op, Reply};
use raftdeck_replica::{
    codec::job::job_to_wire,
    group::{Applied, Prediction, audited::outcome_of_jobs},
};
use raftdeck_shared::{
    cluster_time,
    wire::{self, answer::Outcome, call},
};
use tonic::Status;

use super::{
    across::forward::Forwarder,
    group::{Group, no_job},
    operations::{self, Details, Prepared},
    payloads,
};
use crate::{
    access::Caller,
    api::call::{
        WRITE_TIMEOUT,
        peer_error::{to_status, unexpected},
        read_barrier, scope, with_timeout,
    },
    handle::Proposal,
};

#[derive(Clone, Debug)]
pub(crate) struct Leader {
    pub(super) group: Arc<Group>,
    /// For contacting other groups, which may hold a job's parents, a lock, or a schedule with the same name.
    pub(super) forwarder: Forwarder,
}

impl Leader {
    /// Validates and executes any operation.
    pub(super) async fn call(&self, mut request: call::Request, caller: &Caller) -> Result<Outcome, Status> {
        self.forwarder.router.group_for(Some(self.group.id()), &mut request)?;
        let (prepared, convert) = operations::prepare_call(&self.group, request, caller)?;
        convert(prepared.details.clone(), self.execute(prepared, caller).await?)
    }

    /// Predicts an operation's outcome without executing it.
    pub(super) async fn predict(&self, request: call::Request, caller: &Caller) -> Result<Prediction, Status> {
        self.group.must_lead().map_err(to_status)?;
        let mut proposal = operations::prepare_call(&self.group, request, caller)?.0.proposal;
        self.group.read_barrier(0).await.map_err(to_status)?;
        if let Op::Submit(submit) = &mut proposal.op
            && submit.needs_check()
        {
            let read = Box::pin(readings_for(&self.forwarder, &self.group, submit)).await.map_err(to_status)?;
            Box::pin(self.check_readable(submit, &read, caller)).await.map_err(to_status)?;
            submit.read = Some(read);
        }
        self.group
            .query(|replica| replica.predict(&proposal.into_call(), cluster_time::unix_ms()))
            .await
            .map_err(to_status)
    }

    /// Executes an operation that has already been validated.
    pub(super) fn execute<'a>(
        &'a self,
        prepared: Prepared,
        caller: &'a Caller,
    ) -> BoxFuture<'a, Result<Applied, Status>> {
        Box::pin(async move {
            let Prepared { details, proposal, write } = prepared;
            if let Some(job) = details.job
                && caller.principal.queues().is_some()
            {
                // Fail with "not found" if the job is outside the caller's queues.
                self.read_job(wire::GetRequest { id: job.0, ..Default::default() }, caller).await?;
            }
            // A delete names several jobs, so check each of them against the caller's queues.
            if let (Op::Delete(delete), Some(_)) = (&proposal.op, caller.principal.queues()) {
                Box::pin(self.check_queues_of(&delete.jobs, caller)).await?;
            }
            let decided = async {
                if self.needs_lookup(&proposal.op) {
                    self.read_and_propose(proposal, details.clone(), caller).await
                } else {
                    self.group.propose(proposal).await
                }
            };
            let applied = write.run(&self.group.context, decided.map_err(to_status), outcome_of_jobs).await?;
            self.complete(&details, applied).await
        })
    }

    /// Refuses jobs outside the caller's queues. Missing jobs are allowed, since the call may be a retry.
    async fn check_queues_of(&self, jobs: &[JobId], caller: &Caller) -> Result<(), Status> {
        read_barrier(&self.group.context, 0).await?;
        for id in jobs {
            let lookup = self.group.look_up(*id).await.map_err(to_status)?;
            if lookup.job().is_some_and(|job| !caller.principal.may_use(&job.queue)) {
                return Err(no_job(*id));
            }
        }
        Ok(())
    }

    /// Fills in what only the state database has: a finished job's final state, or the input of claimed jobs.
    pub(super) async fn complete(&self, details: &Details, mut applied: Applied) -> Result<Applied, Status> {
        if let Some(state) = operations::missing_state(&mut applied.reply)
            && let Some(id) = details.job
        {
            *state = Some(self.group.find_existing(id).await?.0.state);
        }
        if let Some(jobs) = payloads::jobs_to_load(&mut applied.reply) {
            payloads::load(&self.group, jobs).await?;
        }
        Ok(applied)
    }

    /// Opens a session and returns its wire ID.
    pub(super) async fn open_session(&self, caller: &Caller) -> Result<u64, Status> {
        let mut proposal = Proposal::of(Op::OPEN_SESSION);
        scope::confine(&mut proposal, &caller.principal)?;
        let applied = with_timeout(&self.group.context, WRITE_TIMEOUT, self.group.handle().request(proposal)).await?;
        // The mask makes the wire ID unique across groups (see `Group::session_mask`).
        match Applied::of_jobs(applied).reply {
            Reply::SessionOpened { session } => Ok(session.0 ^ self.group.session_mask()),
            other => Err(unexpected(&other)),
        }
    }

    /// Reads a job linearizably. If the request sets `wait_ms`, first waits up to that long for the job to finish.
    pub(super) fn read_job<'a>(
        &'a self,
        request: wire::GetRequest,
        caller: &'a Caller,
    ) -> BoxFuture<'a, Result<wire::GetReply, Status>> {
        Box::pin(async move {
            let id = JobId(request.id);
            if !request.local {
                read_barrier(&self.group.context, request.min_index).await?;
            }
            let (mut job, mut applied) = self.group.find_existing(id).await?;
            if !caller.principal.may_use(&job.queue) {
                return Err(no_job(id));
            }
            if !job.state.is_final() && request.wait_ms > 0 && !request.local {
                drop(job); // Free the payload while we wait.
                self.group.waiters.wait(id, Duration::from_millis(request.wait_ms)).await;
                self.group.must_lead().map_err(to_status)?;
                (job, applied) = self.group.find_existing(id).await?;
            }
            let skipped = match job.lease {
                Some(_) => self.group.read_machine(|machine| machine.skipped()).await.map_err(to_status)?,
                None => None,
            };
            let mut wire_job = job_to_wire(&job, skipped.unwrap_or_default(), true);
            // For an unfinished job, add its dependencies and dependents, and the reason why it is waiting.
            if !job.state.is_final() && !request.local {
                add_relatives(&self.forwarder, &self.group, &mut wire_job, caller).await.map_err(to_status)?;
                let executors = crate::status::problems::executors(&self.group.context);
                let elsewhere = self.group.context.problems.workers_outside(self.group.id());
                let reason = self.group.read_machine(move |machine| {
                    let state = machine.service();
                    let reason = Inspection {
                        jobs: &state.jobs,
                        executors: &executors,
                        elsewhere: &elsewhere,
                        now: cluster_time::unix_ms(),
                    }
                    .wait_reason(&job)?;
                    Some(if state.placement.is_held() { raftdeck_diagnosis::replica::HELD.to_owned() } else { reason })
                });
                wire_job.wait_reason = reason.await.map_err(to_status)?.unwrap_or_default();
            }
            Ok(wire::GetReply { job: Some(wire_job), applied })
        })
    }
}
