//! The job service: one method for each request. Conversions of operations are in `operations`, calls on a stream in
//! `stream`, reads in `reads`.

use raftdeck_jobs::{JobId, Op, Reply, limits::SESSION_TTL_MS};
use raftdeck_replica::group::Applied;
use raftdeck_shared::{
    groups::GroupSet,
    wire::{self, answer::Outcome, call, jobs_server::Jobs},
};
use tonic::{Request, Response, Status, Streaming};

use super::{
    across::{forward::LEADER_MAX, reads::merged},
    operations::{self, Prepared, Serve},
    service::JobsService,
    stream::{self, Answers},
};
use crate::{
    access::Caller,
    api::call::{CHANGE_MAX, scope, within},
    handle::Proposal,
};

impl JobsService {
    /// Executes an operation that came as a request of its own.
    async fn perform<O: Serve>(&self, request: Request<O>) -> Result<Response<O::Reply>, Status> {
        let caller = Caller::of(&request);
        if self.passes_on(&request) {
            let outcome = Box::pin(self.fan_out(request.into_inner().into_call(), &caller)).await?;
            return O::reply(outcome)
                .map(Response::new)
                .ok_or_else(|| Status::unknown("a node replied to another operation"));
        }
        let group = match self.groups.len() {
            1 => self.context.group,
            _ => self.group_for(self.named(&request), &mut request.get_ref().clone().into_call())?,
        };
        let service = self.in_group(group)?;
        let prepared = operations::prepare(&service, request.into_inner(), &caller)?;
        let details = prepared.details;
        let applied = service.execute(prepared, &caller).await?;
        operations::answer::<O>(details, applied).map(Response::new)
    }

    /// Executes any operation in this group.
    pub(super) async fn call(&self, mut request: call::Request, caller: &Caller) -> Result<Outcome, Status> {
        self.group_for(Some(self.context.group), &mut request)?;
        let (prepared, convert) = stream::prepare(self, request, caller)?;
        convert(prepared.details, self.execute(prepared, caller).await?)
    }

    /// Executes an operation that has passed its checks.
    pub(super) async fn execute(&self, prepared: Prepared, caller: &Caller) -> Result<Applied, Status> {
        let Prepared { details, proposal, call } = prepared;
        if let Some(job) = details.job.filter(|_| caller.principal.queues().is_some()) {
            // To this caller, the jobs of other queues do not exist.
            self.read_job(wire::GetRequest { id: job.0, min_index: 0 }, caller).await?;
        }
        let decided = async {
            match self.reads_first(&proposal.op) {
                true => Box::pin(self.read_and_propose(proposal, details, caller)).await,
                false => self.propose(proposal).await,
            }
        };
        self.complete(details, call.run(&self.context, caller, decided).await?).await
    }

    /// Executes an operation that needs no reading first, and is charged to no caller.
    pub(super) async fn decide(&self, proposal: Proposal) -> Result<Applied, Status> {
        within(&self.context, CHANGE_MAX, self.handle().request(proposal)).await.map(Applied::of_jobs)
    }

    /// Executes an operation that no client has asked for.
    pub(super) async fn decide_own(&self, op: Op) -> Result<Applied, Status> {
        op.validate().map_err(|invalid| Status::invalid_argument(invalid.to_string()))?;
        self.decide(Proposal::of(op)).await
    }
}

macro_rules! serve {
    ($($method:ident: $variant:ident($request:ident) -> $reply:ident;)*) => {
        #[tonic::async_trait]
        impl Jobs for JobsService {
            $(async fn $method(&self, request: Request<wire::$request>) -> Result<Response<wire::$reply>, Status> {
                self.perform(request).await
            })*

            type CallsStream = Answers;

            async fn calls(&self, calls: Request<Streaming<wire::CallFrame>>) -> Result<Response<Answers>, Status> {
                let caller = Caller::of(&calls);
                Ok(Response::new(stream::serve(self.clone(), self.named(&calls), caller, calls.into_inner(), None)))
            }

            async fn open_session(
                &self,
                request: Request<wire::OpenSessionRequest>,
            ) -> Result<Response<wire::OpenSessionReply>, Status> {
                if self.passes_on(&request) {
                    self.check_shared_session(&request)?;
                    let session = self.open_shared_session(&Caller::of(&request)).await?;
                    return Ok(Response::new(wire::OpenSessionReply { session, idle_ms_max: SESSION_TTL_MS }));
                }
                self.named(&request).ok_or_else(|| self.session_without_group())?;
                let mut proposal = Proposal::of(Op::OpenSession);
                scope::confine(&mut proposal, &Caller::of(&request).principal)?;
                match self.decide(proposal).await?.reply {
                    Reply::SessionOpened { session } => {
                        let session = session.0 ^ self.session_mask();
                        Ok(Response::new(wire::OpenSessionReply { session, idle_ms_max: SESSION_TTL_MS }))
                    }
                    other => Err(operations::unexpected(&other)),
                }
            }

            async fn await_jobs(
                &self,
                request: Request<wire::AwaitJobsRequest>,
            ) -> Result<Response<wire::AwaitJobsReply>, Status> {
                let (caller, claim) = (Caller::of(&request), request.get_ref().claim.clone().unwrap_or_default());
                let available = if self.passes_on(&request) {
                    self.await_in_any(claim, &caller).await?
                } else {
                    let service = self.for_groups(&request, GroupSet::of_queues(&claim.queues, self.groups.len()))?;
                    service.until_claimable(request.into_inner(), &caller).await?
                };
                Ok(Response::new(wire::AwaitJobsReply { available }))
            }

            async fn get(&self, request: Request<wire::GetRequest>) -> Result<Response<wire::GetReply>, Status> {
                let (caller, id) = (Caller::of(&request), request.get_ref().id);
                if self.passes_on(&request)
                    && let Some(reply) = merged(self.client_for(&caller).get(JobId(id), 0, 2 * self.limit(LEADER_MAX)).await)
                {
                    return reply;
                }
                let service = self.for_groups(&request, GroupSet::of_job(id, self.groups.len()))?;
                service.read_job(request.into_inner(), &caller).await.map(Response::new)
            }

            async fn list(&self, request: Request<wire::ListRequest>) -> Result<Response<wire::ListReply>, Status> {
                let caller = Caller::of(&request);
                scope::check_queue(&request.get_ref().queue, &caller.principal)?;
                if self.passes_on(&request)
                    && let Some(reply) = merged(self.list_all(request.get_ref().clone(), &caller).await)
                {
                    return reply;
                }
                let service = self.for_read(&request, &request.get_ref().queue)?;
                service.list_jobs(request.into_inner(), &caller).await.map(Response::new)
            }

            async fn limits(&self, request: Request<wire::LimitsRequest>) -> Result<Response<wire::LimitsReply>, Status> {
                if self.passes_on(&request)
                    && let Some(reply) = merged(self.client_for(&Caller::of(&request)).limits(self.limit(LEADER_MAX)).await)
                {
                    return reply;
                }
                self.for_read(&request, "")?.read_limits(request.into_inner()).await.map(Response::new)
            }

            async fn workers(&self, request: Request<wire::WorkersRequest>) -> Result<Response<wire::WorkersReply>, Status> {
                if self.passes_on(&request)
                    && let Some(reply) = merged(self.client_for(&Caller::of(&request)).workers(self.limit(LEADER_MAX)).await)
                {
                    return reply;
                }
                self.for_read(&request, "")?.read_workers(request.into_inner()).await.map(Response::new)
            }

            async fn schedules(
                &self,
                request: Request<wire::SchedulesRequest>,
            ) -> Result<Response<wire::SchedulesReply>, Status> {
                let (caller, name) = (Caller::of(&request), &request.get_ref().name);
                if self.passes_on(&request)
                    && let Some(reply) = merged(self.client_for(&caller).schedules(name, self.limit(LEADER_MAX)).await)
                {
                    return reply;
                }
                self.for_read(&request, "")?.read_schedules(request.into_inner()).await.map(Response::new)
            }
        }
    };
}

raftdeck_shared::operations!(serve);
