//! The `Jobs` gRPC service. Each method either finds the request's group, or forwards it to all the groups involved.

use futures_util::future::BoxFuture;
use raftdeck_cross_group::{LocalGroup as _, claims};
use raftdeck_jobs::limits::SESSION_TTL_MS;
use raftdeck_raft::GroupId;
use raftdeck_shared::{
    groups::GroupSet,
    wire::{self, jobs_server::Jobs},
};
use tonic::{Request, Response, Status, Streaming};

use super::{
    across::forward::Forwarder,
    check,
    operations::{self, Serve},
    routing::Router,
    search::{self, page},
    stream::{self, Answers},
};
use crate::{
    access::{Caller, Wait},
    api::call::peer_error::to_status,
};

type Answer<T> = Result<Response<T>, Status>;

#[derive(Clone, Debug)]
pub(crate) struct JobsService {
    router: Router,
    forwarder: Forwarder,
}

impl JobsService {
    pub(crate) fn new(forwarder: &Forwarder) -> JobsService {
        JobsService { router: forwarder.router.clone(), forwarder: forwarder.clone() }
    }

    /// Executes an operation that arrived as a unary RPC.
    fn perform<O: Serve + 'static>(&self, request: Request<O>) -> BoxFuture<'_, Answer<O::Reply>> {
        Box::pin(async move {
            let caller = Caller::from_request(&request);
            if self.router.must_forward(&request) {
                let outcome = self.forwarder.execute(request.into_inner().into_call(), &caller).await?;
                let reply = O::reply(outcome).ok_or_else(|| Status::unknown("a node replied to another operation"))?;
                return Ok(Response::new(reply));
            }
            let group = match self.router.count() {
                1 => GroupId::FIRST,
                _ => self
                    .router
                    .group_for(self.router.named_group(&request), &mut request.get_ref().clone().into_call())?,
            };
            let leader = self.forwarder.local_leader(group)?;
            let prepared = operations::prepare(&leader.group, request.into_inner(), &caller)?;
            let details = prepared.details.clone();
            let applied = leader.execute(prepared, &caller).await?;
            operations::answer::<O>(details, applied).map(Response::new)
        })
    }
}

#[tonic::async_trait]
impl Jobs for JobsService {
    type CallsStream = Answers;

    async fn calls(&self, calls: Request<Streaming<wire::CallFrame>>) -> Answer<Answers> {
        let caller = Caller::from_request(&calls);
        let named_group = self.router.named_group(&calls);
        Ok(Response::new(stream::serve(self.forwarder.clone(), named_group, caller, calls.into_inner(), None)))
    }

    async fn open_session(&self, request: Request<wire::OpenSessionRequest>) -> Answer<wire::OpenSessionReply> {
        let caller = Caller::from_request(&request);
        let session = if self.router.must_forward(&request) {
            self.forwarder.open_shared_session(&caller).await?
        } else {
            let group = self.router.named_group(&request).ok_or_else(|| self.router.session_without_group())?;
            self.forwarder.local_leader(group)?.open_session(&caller).await?
        };
        Ok(Response::new(wire::OpenSessionReply { session, idle_ms_max: SESSION_TTL_MS.0 }))
    }

    async fn await_jobs(&self, mut request: Request<wire::AwaitJobsRequest>) -> Answer<wire::AwaitJobsReply> {
        let caller = Caller::from_request(&request);
        let wait =
            request.get_mut().claim.as_mut().map_or(Wait::Uncounted, |claim| caller.begin_wait(&mut claim.wait_ms));
        let claim = request.get_ref().claim.clone().unwrap_or_default();
        let available = if self.router.must_forward(&request) {
            operations::prepare(self.router.first(), claim.clone(), &caller)?;
            claims::await_in_any(&self.forwarder, &caller, claim).await.map_err(to_status)?
        } else {
            let group = self.router.for_groups(&request, GroupSet::of_queues(&claim.queues, self.router.count()))?;
            group.until_claimable(request.into_inner(), &caller).await?
        };
        wait.end(available)?;
        Ok(Response::new(wire::AwaitJobsReply { available }))
    }

    async fn get(&self, request: Request<wire::GetRequest>) -> Answer<wire::GetReply> {
        let caller = Caller::from_request(&request);
        if self.router.must_forward(&request) && !request.get_ref().local {
            return self.forwarder.get(*request.get_ref(), &caller).await.map(Response::new);
        }
        let group = self.router.for_groups(&request, GroupSet::of_job(request.get_ref().id, self.router.count()))?;
        self.forwarder.local_leader(group.id())?.read_job(request.into_inner(), &caller).await.map(Response::new)
    }

    async fn list(&self, request: Request<wire::ListRequest>) -> Answer<wire::ListReply> {
        let caller = Caller::from_request(&request);
        let list_request = request.get_ref();
        // Report an invalid query before any redirect.
        search::query_of(list_request, &caller.principal)?;
        if self.router.must_forward(&request) {
            return self.forwarder.list(list_request, &caller).await.map(Response::new);
        }
        page::list(self.router.for_read(&request, &list_request.queue)?, list_request, &caller).await.map(Response::new)
    }

    async fn limits(&self, request: Request<wire::LimitsRequest>) -> Answer<wire::LimitsReply> {
        let caller = Caller::from_request(&request);
        if self.router.must_forward(&request) {
            return self.forwarder.limits(&caller).await.map(Response::new);
        }
        self.router.for_read(&request, "")?.read_limits(request.into_inner(), &caller).await.map(Response::new)
    }

    async fn workers(&self, request: Request<wire::WorkersRequest>) -> Answer<wire::WorkersReply> {
        let caller = Caller::from_request(&request);
        if self.router.must_forward(&request) {
            return self.forwarder.workers(&caller).await.map(Response::new);
        }
        self.router.for_read(&request, "")?.read_workers(request.into_inner()).await.map(Response::new)
    }

    async fn schedules(&self, request: Request<wire::SchedulesRequest>) -> Answer<wire::SchedulesReply> {
        let caller = Caller::from_request(&request);
        if self.router.must_forward(&request) {
            return self.forwarder.schedules(&request.get_ref().name, &caller).await.map(Response::new);
        }
        self.router.for_read(&request, "")?.read_schedules(request.into_inner()).await.map(Response::new)
    }

    async fn submit(&self, request: Request<wire::SubmitRequest>) -> Answer<wire::SubmitReply> {
        self.perform(request).await
    }

    async fn submit_bulk(&self, request: Request<wire::SubmitBulkRequest>) -> Answer<wire::SubmitBulkReply> {
        self.perform(request).await
    }

    async fn check_jobs(&self, request: Request<wire::CheckJobsRequest>) -> Answer<wire::CheckJobsReply> {
        let caller = Caller::from_request(&request);
        check::in_all_groups(&self.forwarder, request.into_inner(), &caller).await.map(Response::new)
    }

    async fn import_jobs(&self, request: Request<wire::ImportRequest>) -> Answer<wire::SubmitBulkReply> {
        self.perform(request).await
    }

    async fn imports(&self, request: Request<wire::ImportsRequest>) -> Answer<wire::ImportsReply> {
        self.forwarder.imports(request.get_ref(), &Caller::from_request(&request)).await.map(Response::new)
    }

    async fn claim(&self, mut request: Request<wire::ClaimRequest>) -> Answer<wire::ClaimReply> {
        let wait = Caller::from_request(&request).begin_wait(&mut request.get_mut().wait_ms);
        let reply = self.perform(request).await?;
        wait.end(!reply.get_ref().jobs.is_empty()).map(|()| reply)
    }

    async fn heartbeat(&self, request: Request<wire::HeartbeatLeasesRequest>) -> Answer<wire::HeartbeatLeasesReply> {
        self.perform(request).await
    }

    async fn ack(&self, request: Request<wire::AckRequest>) -> Answer<wire::SettleReply> {
        self.perform(request).await
    }

    async fn fail(&self, request: Request<wire::FailRequest>) -> Answer<wire::SettleReply> {
        self.perform(request).await
    }

    async fn release(&self, request: Request<wire::ReleaseRequest>) -> Answer<wire::SettleReply> {
        self.perform(request).await
    }

    async fn cancel(&self, request: Request<wire::CancelRequest>) -> Answer<wire::CancelReply> {
        self.perform(request).await
    }

    async fn retry(&self, request: Request<wire::RetryRequest>) -> Answer<wire::RetryReply> {
        self.perform(request).await
    }

    async fn pause_queue(&self, request: Request<wire::PauseQueueRequest>) -> Answer<wire::PauseQueueReply> {
        self.perform(request).await
    }

    async fn purge(&self, request: Request<wire::PurgeRequest>) -> Answer<wire::PurgeReply> {
        self.perform(request).await
    }

    async fn set_schedule(&self, request: Request<wire::SetScheduleRequest>) -> Answer<wire::ScheduleReply> {
        self.perform(request).await
    }

    async fn change_schedule(&self, request: Request<wire::ChangeScheduleRequest>) -> Answer<wire::ScheduleReply> {
        self.perform(request).await
    }

    async fn delete(&self, request: Request<wire::DeleteRequest>) -> Answer<wire::DeleteReply> {
        self.perform(request).await
    }

    async fn event(&self, request: Request<wire::EventRequest>) -> Answer<wire::EventReply> {
        self.perform(request).await
    }

    async fn set_limits(&self, request: Request<wire::SetLimitsRequest>) -> Answer<wire::SetLimitsReply> {
        self.perform(request).await
    }

    async fn report(&self, request: Request<wire::ReportRequest>) -> Answer<wire::ReportReply> {
        self.perform(request).await
    }

    async fn register(&self, request: Request<wire::RegisterRequest>) -> Answer<wire::WorkerReply> {
        self.perform(request).await
    }

    async fn quiet(&self, request: Request<wire::QuietRequest>) -> Answer<wire::WorkerReply> {
        self.perform(request).await
    }

    async fn tasks(&self, request: Request<wire::TasksRequest>) -> Answer<wire::TasksReply> {
        self.forwarder.tasks(request.get_ref(), &Caller::from_request(&request)).await.map(Response::new)
    }

    async fn forget_task(&self, request: Request<wire::ForgetTaskRequest>) -> Answer<wire::ForgetTaskReply> {
        self.perform(request).await
    }

    async fn change_job(&self, request: Request<wire::ChangeJobRequest>) -> Answer<wire::ChangeJobReply> {
        self.perform(request).await
    }
}
