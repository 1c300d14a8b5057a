//! The `BulkActions` service. It runs [`raftdeck_cross_group::bulk`] actions for as long as the caller is waiting.

use std::time::Duration;

use futures_util::{TryFutureExt as _, future::BoxFuture};
use raftdeck_cross_group::{
    bulk::{BulkRun, Counts},
    dependents,
};
use raftdeck_jobs::JobId;
use raftdeck_shared::{
    task,
    wire::{
        BulkReply, BulkRequest, CountDependentsReply, CountDependentsRequest, RetryDependentsRequest, RetryRequest,
        bulk_actions_server::BulkActions,
    },
};
use tokio::{
    sync::{mpsc, watch},
    time::{MissedTickBehavior, interval},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::{across::forward::Forwarder, audit::bulk_arguments, exclusions};
use crate::{access::Caller, api::call::peer_error::to_status};

/// The interval between progress messages. They also tell the caller that this node is alive.
const PROGRESS_EVERY: Duration = Duration::from_millis(200);

type Replies = ReceiverStream<Result<BulkReply, Status>>;

#[derive(Clone, Debug)]
pub(crate) struct BulkService {
    pub(crate) forwarder: Forwarder,
    /// Becomes true when the listener stops accepting connections.
    pub(crate) stop: watch::Receiver<bool>,
}

#[tonic::async_trait]
impl BulkActions for BulkService {
    type ActStream = Replies;
    type RetryDependentsStream = Replies;

    async fn act(&self, request: Request<BulkRequest>) -> Result<Response<Replies>, Status> {
        let caller = Caller::from_request(&request);
        let run = prepare(&self.forwarder, &caller, request.get_ref()).await?;
        let progress = request.get_ref().progress.then(|| run.counts());
        Ok(self.stream(caller, progress, run.run().map_err(to_status)))
    }

    async fn retry_dependents(&self, request: Request<RetryDependentsRequest>) -> Result<Response<Replies>, Status> {
        let caller = Caller::from_request(&request);
        let request = request.into_inner();
        // This action has no counts to report, so its progress messages only serve as keepalives.
        let progress = request.progress.then(|| watch::channel(Counts::default()).1);
        let forwarder = self.forwarder.clone();
        Ok(self.stream(caller.clone(), progress, async move { retry_dependents(&forwarder, &caller, request).await }))
    }

    async fn count_dependents(
        &self,
        request: Request<CountDependentsRequest>,
    ) -> Result<Response<CountDependentsReply>, Status> {
        let caller = Caller::from_request(&request);
        let CountDependentsRequest { parents, blocked } = request.into_inner();
        let parents = Vec::from_iter(parents.into_iter().map(JobId));
        let counted = Box::pin(dependents::count(self.forwarder.clone(), caller, &parents, blocked));
        Ok(Response::new(CountDependentsReply { jobs: counted.await.map_err(to_status)? }))
    }
}

/// Checks a request, and returns its action.
pub(super) fn prepare<'a>(
    forwarder: &'a Forwarder,
    caller: &'a Caller,
    request: &'a BulkRequest,
) -> BoxFuture<'a, Result<BulkRun<Forwarder>, Status>> {
    Box::pin(async move {
        let run =
            BulkRun::new(forwarder.clone(), caller.clone(), request, bulk_arguments(request)).map_err(to_status)?;
        exclusions::check(forwarder, run.query(), caller).await?;
        Ok(run)
    })
}

/// Retries the jobs that depend on the given parents. If the request also names a job to retry, retries that job first,
/// and adds it to the parents if its dependents can now run.
pub(super) fn retry_dependents<'a>(
    forwarder: &'a Forwarder,
    caller: &'a Caller,
    request: RetryDependentsRequest,
) -> BoxFuture<'a, Result<BulkReply, Status>> {
    Box::pin(async move {
        let mut parents = Vec::from_iter(request.parents.into_iter().map(JobId));
        let Some(RetryRequest { id, force, .. }) = request.retry else {
            return dependents::retry(forwarder.clone(), caller.clone(), &parents).await.map_err(to_status);
        };
        let retried = forwarder.retry(RetryRequest { id, force, keep_waiting: true, session: None }, caller).await?;
        if retried.frees_dependents() {
            parents.push(JobId(id));
        }
        match dependents::retry(forwarder.clone(), caller.clone(), &parents).await {
            Ok(reply) => Ok(BulkReply { retry: Some(retried), ..reply }),
            Err(error) => Err(Status::unknown(format!("job {id} was retried, but {}", error.message))),
        }
    })
}

impl BulkService {
    /// Runs an action and streams its progress. Stops if the caller disconnects or its permissions change.
    fn stream(
        &self,
        caller: Caller,
        progress: Option<watch::Receiver<Counts>>,
        action: impl Future<Output = Result<BulkReply, Status>> + Send + 'static,
    ) -> Response<Replies> {
        let (replies, stream) = mpsc::channel(1);
        let mut stop = self.stop.clone();
        task::spawn(async move {
            let interrupted = |why: &str| Err(Status::unknown(format!("{why}; a part of the action may be done")));
            let outcome = tokio::select! {
                outcome = action => outcome,
                status = caller.changed() => interrupted(status.message()),
                _ = stop.wait_for(|stop| *stop) => interrupted("the node is stopping"),
                () = report_until_caller_leaves(progress, &replies) => return,
            };
            let _ = replies.send(outcome).await; // Fails if the caller has left.
        });
        Response::new(ReceiverStream::new(stream))
    }
}

/// Sends periodic progress messages if `progress` is set. Returns when the caller disconnects.
async fn report_until_caller_leaves(
    progress: Option<watch::Receiver<Counts>>,
    replies: &mpsc::Sender<Result<BulkReply, Status>>,
) {
    let mut ticks = interval(PROGRESS_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = replies.closed() => return,
            _ = ticks.tick() => if let Some(progress) = &progress {
                let Counts { done, skipped } = *progress.borrow();
                // A slow reader skips updates.
                let _ = replies.try_send(Ok(BulkReply { done, skipped, ..BulkReply::default() }));
            },
        }
    }
}
