//! Real nodes ([`process`]), and test servers: the `Jobs` service of a node with scripted replies, over gRPC.
//!
//! A test implements [`FakeJobs`]. One function receives every operation, whether it arrives as a request of its own or on a
//! stream of calls.

pub mod process;

use std::{
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    net::SocketAddr,
    sync::Arc,
};

use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use raftdeck_shared::{
    calls::{CALLS_MAX, FRAME_ANSWERS_MAX, FRAMES_WAITING_MAX, failure},
    client::{API_MESSAGE_BYTES_MAX, Channel},
    operations::OperationRequest,
    wire::{
        self,
        answer::Outcome,
        call,
        jobs_client::JobsClient,
        jobs_server::{Jobs, JobsServer},
    },
};
use tokio::{net::TcpListener, sync::mpsc};
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Request, Response, Status, Streaming, transport::Server};

/// Answers the requests of clients and workers.
pub trait FakeJobs: Send + Sync + 'static {
    /// Answers one operation.
    fn call(&self, request: call::Request) -> impl Future<Output = Result<Outcome, Status>> + Send;

    /// Opens a session, number 1 by default.
    fn open_session(&self) -> impl Future<Output = Result<wire::OpenSessionReply, Status>> + Send {
        async { Ok(wire::OpenSessionReply { session: 1, idle_ms_max: 1000 }) }
    }

    /// Reads one job.
    fn get(&self, _: wire::GetRequest) -> impl Future<Output = Result<wire::GetReply, Status>> + Send {
        async { Err(not_scripted()) }
    }

    /// Lists jobs.
    fn list(&self, _: wire::ListRequest) -> impl Future<Output = Result<wire::ListReply, Status>> + Send {
        async { Err(not_scripted()) }
    }

    /// Lists the queues with limits.
    fn limits(&self, _: wire::LimitsRequest) -> impl Future<Output = Result<wire::LimitsReply, Status>> + Send {
        async { Err(not_scripted()) }
    }

    /// Lists schedules.
    fn schedules(
        &self,
        _: wire::SchedulesRequest,
    ) -> impl Future<Output = Result<wire::SchedulesReply, Status>> + Send {
        async { Err(not_scripted()) }
    }
}

/// Bytes that cannot be compressed, for tests that need to fill a file.
#[must_use]
pub fn noise(length: usize) -> Vec<u8> {
    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    (0_u64..).flat_map(|number| hasher.hash_one(number).to_le_bytes()).take(length).collect()
}

/// The error for a request that the test does not expect.
#[must_use]
pub fn not_scripted() -> Status {
    Status::unimplemented("this test server does not answer this request")
}

/// The gRPC service of a fake node.
#[derive(Debug)]
pub struct Service<F>(Arc<F>);

/// Returns the service of a fake node, for a server that the test starts.
#[must_use]
pub fn service<F: FakeJobs>(fake: &Arc<F>) -> JobsServer<Service<F>> {
    JobsServer::new(Service(Arc::clone(fake))).max_decoding_message_size(API_MESSAGE_BYTES_MAX)
}

/// Serves a fake node on a free port until the test ends.
///
/// # Panics
/// There is no free port.
pub async fn serve<F: FakeJobs>(fake: &Arc<F>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("a bound listener has an address");
    tokio::spawn(Server::builder().add_service(service(fake)).serve_with_incoming(TcpListenerStream::new(listener)));
    address
}

macro_rules! serve_and_forward {
    ($($method:ident: $variant:ident($request:ident) -> $reply:ident;)*) => {
        #[tonic::async_trait]
        impl<F: FakeJobs> Jobs for Service<F> {
            $(async fn $method(&self, request: Request<wire::$request>) -> Result<Response<wire::$reply>, Status> {
                let outcome = self.0.call(request.into_inner().into_call()).await?;
                let reply = <wire::$request as OperationRequest>::reply(outcome);
                reply.map(Response::new).ok_or_else(|| Status::internal("the test returned the reply of another operation"))
            })*

            async fn open_session(
                &self,
                _: Request<wire::OpenSessionRequest>,
            ) -> Result<Response<wire::OpenSessionReply>, Status> {
                self.0.open_session().await.map(Response::new)
            }

            async fn get(&self, request: Request<wire::GetRequest>) -> Result<Response<wire::GetReply>, Status> {
                self.0.get(request.into_inner()).await.map(Response::new)
            }

            async fn list(&self, request: Request<wire::ListRequest>) -> Result<Response<wire::ListReply>, Status> {
                self.0.list(request.into_inner()).await.map(Response::new)
            }

            async fn limits(&self, request: Request<wire::LimitsRequest>) -> Result<Response<wire::LimitsReply>, Status> {
                self.0.limits(request.into_inner()).await.map(Response::new)
            }

            async fn schedules(
                &self,
                request: Request<wire::SchedulesRequest>,
            ) -> Result<Response<wire::SchedulesReply>, Status> {
                self.0.schedules(request.into_inner()).await.map(Response::new)
            }

            async fn workers(&self, _: Request<wire::WorkersRequest>) -> Result<Response<wire::WorkersReply>, Status> {
                Err(not_scripted())
            }

            async fn await_jobs(
                &self,
                _: Request<wire::AwaitJobsRequest>,
            ) -> Result<Response<wire::AwaitJobsReply>, Status> {
                Err(not_scripted())
            }

            type CallsStream = ReceiverStream<Result<wire::AnswerFrame, Status>>;

            async fn calls(
                &self,
                calls: Request<Streaming<wire::CallFrame>>,
            ) -> Result<Response<Self::CallsStream>, Status> {
                let (frames, answers) = mpsc::channel(FRAMES_WAITING_MAX);
                tokio::spawn(answer_calls(Arc::clone(&self.0), calls.into_inner(), frames));
                Ok(Response::new(ReceiverStream::new(answers)))
            }
        }

        /// Forwards an operation to a real node, as a request of its own.
        ///
        /// # Errors
        /// Returns the errors of the node.
        pub async fn forward(node: &JobsClient<Channel>, request: call::Request) -> Result<Outcome, Status> {
            match request {
                $(call::Request::$variant(request) => {
                    node.clone().$method(request).await.map(|reply| Outcome::$variant(reply.into_inner()))
                })*
                call::Request::Keys(_) => Err(not_scripted()),
            }
        }
    };
}

raftdeck_shared::operations!(serve_and_forward);

/// Answers the calls of a stream until it ends, in the order in which they are done.
async fn answer_calls<F: FakeJobs>(
    fake: Arc<F>,
    mut calls: Streaming<wire::CallFrame>,
    frames: mpsc::Sender<Result<wire::AnswerFrame, Status>>,
) {
    let mut pending = FuturesUnordered::new();
    let mut is_open = true;
    while is_open || !pending.is_empty() {
        tokio::select! {
            biased;
            Some(first) = pending.next() => {
                let mut answers = vec![first];
                while answers.len() < FRAME_ANSWERS_MAX
                    && let Some(Some(answer)) = pending.next().now_or_never()
                {
                    answers.push(answer);
                }
                if frames.send(Ok(wire::AnswerFrame { answers })).await.is_err() {
                    return; // The client has closed the stream.
                }
            }
            frame = calls.message(), if is_open && pending.len() < CALLS_MAX => match frame {
                Ok(Some(frame)) => pending.extend(frame.calls.into_iter().map(|call| answer(Arc::clone(&fake), call))),
                Ok(None) => is_open = false,
                Err(_) => return, // The connection broke.
            },
        }
    }
}

async fn answer<F: FakeJobs>(fake: Arc<F>, wire::Call { number, request, .. }: wire::Call) -> wire::Answer {
    let answered = match request {
        Some(request) => fake.call(request).await,
        None => Err(Status::invalid_argument("the call has no request")),
    };
    let outcome = answered.unwrap_or_else(|status| Outcome::Failure(failure(&status)));
    wire::Answer { number, outcome: Some(outcome) }
}
