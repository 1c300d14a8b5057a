//! The job service: one method for each request. Conversions of operations are in `operations`, calls on a stream in
//! `calls`, reads in `reads`.

use raftdeck_jobs::{Op, Reply, limits::SESSION_TTL_MS};
use raftdeck_machine::Operation as _;
use raftdeck_shared::{
    groups::GroupSet,
    wire::{self, jobs_server::Jobs},
};
use tokio::time::timeout;
use tonic::{Request, Response, Status, Streaming};

use super::{
    calls::{self, Answers},
    operations::{self, Serve, Terms},
    refusal::unconfirmed,
    scope,
    service::{JobsService, OPERATION_MAX},
};
use crate::{
    access::{Caller, Resource},
    group::Applied,
    handle::Ask,
    operator::{self, request_of},
};

impl JobsService {
    /// Carries out an operation that came as a request of its own.
    async fn perform<O: Serve>(&self, request: Request<O>) -> Result<Response<O::Reply>, Status> {
        let caller = Caller::of(&request);
        let group = match self.groups.len() {
            1 => self.view.group,
            _ => self.group_for(self.named(&request), &mut request.get_ref().clone().into_call())?,
        };
        let service = JobsService::of(&self.groups, group)?;
        let (terms, ask) = operations::prepare(&service, request.into_inner(), &caller)?;
        let applied = service.carry_out(terms, ask, &caller).await?;
        operations::answer::<O>(terms, applied).map(Response::new)
    }

    /// Carries out an operation, and records it if an operator asked for it.
    pub(super) async fn carry_out(&self, terms: Terms, ask: Ask, caller: &Caller) -> Result<Applied, Status> {
        let _bytes = caller.take(Resource::RequestBytes, ask.op.weight_bytes())?;
        if let Some(job) = terms.job.filter(|_| caller.principal.queues().is_some()) {
            // To this caller, the jobs of other queues do not exist.
            self.read_job(wire::GetRequest { id: job.0, min_index: 0 }, caller).await?;
        }
        let asked = request_of(&ask.op);
        let applied = self.decide(ask).await;
        operator::record(&self.view, caller, asked, &applied);
        self.complete(terms, applied?).await
    }

    pub(super) async fn decide(&self, ask: Ask) -> Result<Applied, Status> {
        let within = OPERATION_MAX + ask.wait.unwrap_or_default();
        let decided = async {
            match ask.op {
                Op::Retry(retry) => self.retry(retry, ask.session).await,
                _ => self.handle().request(ask).await.map_err(|error| self.status(&error)),
            }
        };
        timeout(within, decided).await.map_err(|_| unconfirmed(within))?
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
                Ok(Response::new(calls::serve(self.clone(), self.named(&calls), caller, calls.into_inner())))
            }

            async fn open_session(
                &self,
                request: Request<wire::OpenSessionRequest>,
            ) -> Result<Response<wire::OpenSessionReply>, Status> {
                self.named(&request).ok_or_else(|| self.session_without_group())?;
                let mut ask = Ask { op: Op::OpenSession, session: None, wait: None, user: None };
                scope::confine(&mut ask, &Caller::of(&request).principal)?;
                match self.decide(ask).await?.reply {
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
                Ok(Response::new(wire::AwaitJobsReply { available: self.until_claimable(request).await? }))
            }

            async fn get(&self, request: Request<wire::GetRequest>) -> Result<Response<wire::GetReply>, Status> {
                let service = self.for_groups(&request, GroupSet::of_job(request.get_ref().id, self.groups.len()))?;
                service.read_job(*request.get_ref(), &Caller::of(&request)).await.map(Response::new)
            }

            async fn list(&self, request: Request<wire::ListRequest>) -> Result<Response<wire::ListReply>, Status> {
                scope::check_queue(&request.get_ref().queue, &Caller::of(&request).principal)?;
                let service = self.for_read(&request, &request.get_ref().queue)?;
                service.list_jobs(request.into_inner()).await.map(Response::new)
            }

            async fn limits(&self, request: Request<wire::LimitsRequest>) -> Result<Response<wire::LimitsReply>, Status> {
                self.for_read(&request, "")?.read_limits(request.into_inner()).await.map(Response::new)
            }

            async fn workers(&self, request: Request<wire::WorkersRequest>) -> Result<Response<wire::WorkersReply>, Status> {
                self.for_read(&request, "")?.read_workers(request.into_inner()).await.map(Response::new)
            }

            async fn schedules(
                &self,
                request: Request<wire::SchedulesRequest>,
            ) -> Result<Response<wire::SchedulesReply>, Status> {
                self.for_read(&request, "")?.read_schedules(request.into_inner()).await.map(Response::new)
            }
        }
    };
}

raftdeck_shared::operations!(serve);
