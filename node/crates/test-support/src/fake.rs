//! A fake node: the services `Jobs` and `Admin` with scripted answers, over gRPC.
//!
//! A test implements the part of [`Answers`] that it needs, and starts a [`FakeNode`] with it. All other requests are refused.

use std::{net::SocketAddr, ops::Deref, sync::Arc, time::Duration};

use futures_util::{
    FutureExt as _, StreamExt as _,
    stream::{BoxStream, FuturesUnordered},
};
use raftdeck_shared::{
    calls::{CALLS_MAX, FRAME_ANSWERS_MAX, FRAMES_WAITING_MAX, failure},
    client::{API_MESSAGE_BYTES_MAX, Channel, pipes},
    operations::OperationRequest,
    task,
    wire::{
        self,
        admin_server::{Admin, AdminServer},
        answer::Outcome,
        call,
        jobs_client::JobsClient,
        jobs_server::{Jobs, JobsServer},
        observe_event::Event,
    },
};
use tokio::{
    runtime::{Builder, Runtime},
    sync::mpsc,
};
use tokio_stream::wrappers::{ReceiverStream, UnboundedReceiverStream};
use tonic::{
    Request, Response, Status, Streaming,
    transport::{
        Server,
        server::{Router, TcpIncoming},
    },
};

/// A running fake node, which derefs to its script. Only this handle is generic, so the server is compiled once for all tests.
#[derive(Debug)]
pub struct FakeNode<A> {
    pub api: SocketAddr,
    answers: Arc<A>,
    /// `None` if it runs on the runtime of the test.
    runtime: Option<Runtime>,
}

impl<A: Answers> FakeNode<A> {
    /// Serves over pipes, on the runtime of the test and until that ends. A paused clock then never overtakes an answer.
    #[must_use]
    pub fn in_memory(answers: A) -> FakeNode<A> {
        let answers = Arc::new(answers);
        FakeNode { api: serve_pipes(answers.clone()), answers, runtime: None }
    }

    /// Serves at a free port.
    #[must_use]
    pub fn start(answers: A) -> FakeNode<A> {
        FakeNode::start_at(([127, 0, 0, 1], 0).into(), answers)
    }

    /// Serves at an address. The node has its own thread, so that it stops like a killed process when it is dropped: at once, and
    /// with its connections.
    ///
    /// # Panics
    /// The address is in use.
    #[must_use]
    pub fn start_at(address: SocketAddr, answers: A) -> FakeNode<A> {
        let answers = Arc::new(answers);
        let (api, runtime) = serve_port(address, answers.clone());
        FakeNode { api, answers, runtime: Some(runtime) }
    }

    /// Stops the node, and waits until its port is free.
    ///
    /// # Panics
    /// It has no port, or its thread has panicked.
    pub async fn kill(mut self) {
        let runtime = self.runtime.take().expect("the node has a port");
        let end = task::spawn_blocking(move || runtime.shutdown_timeout(Duration::from_secs(5)));
        end.await.expect("the runtime stops");
    }
}

fn serve_pipes(answers: Arc<dyn Answers>) -> SocketAddr {
    let (api, connections) = pipes::listen();
    let incoming = UnboundedReceiverStream::new(connections).map(Ok::<_, std::io::Error>);
    task::spawn(router(answers).serve_with_incoming(incoming));
    api
}

fn serve_port(address: SocketAddr, answers: Arc<dyn Answers>) -> (SocketAddr, Runtime) {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
    let entered = runtime.enter();
    let incoming = TcpIncoming::bind(address).expect("a free port").with_nodelay(Some(true));
    drop(entered);
    let api = incoming.local_addr().expect("a bound listener has an address");
    runtime.spawn(async move {
        tokio::select! {
            ended = router(Arc::clone(&answers)).serve_with_incoming(incoming) => ended.expect("the server runs"),
            () = answers.closes_listener() => {}
        }
    });
    (api, runtime)
}

fn router(answers: Arc<dyn Answers>) -> Router {
    let jobs = JobsServer::new(Service(Arc::clone(&answers))).max_decoding_message_size(API_MESSAGE_BYTES_MAX);
    Server::builder().add_service(jobs).add_service(AdminServer::new(Service(answers)))
}

impl<A> Deref for FakeNode<A> {
    type Target = A;

    fn deref(&self) -> &A {
        &self.answers
    }
}

impl<A> Drop for FakeNode<A> {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// The error for a request that the test does not expect.
#[must_use]
pub fn not_scripted() -> Status {
    Status::unimplemented("this test server does not answer this request")
}

/// The gRPC services of a fake node.
struct Service(Arc<dyn Answers>);

/// Makes [`Answers`] and both services from the lists of their calls with one reply.
macro_rules! services {
    (
        operations { $($method:ident: $variant:ident($request:ident) -> $reply:ident;)* }
        reads { $($read:ident($read_request:ident) -> $read_reply:ident;)* }
        admin { $($admin:ident($admin_request:ident) -> $admin_reply:ident;)* }
    ) => {
        /// The script of a fake node. A method has the name of the call that it answers.
        #[tonic::async_trait]
        pub trait Answers: Send + Sync + 'static {
            /// Answers an operation, whether it arrives as a request of its own or on a stream of calls.
            async fn call(&self, _: call::Request) -> Result<Outcome, Status> {
                Err(not_scripted())
            }

            /// Opens session 1 by default.
            async fn open_session(&self) -> Result<wire::OpenSessionReply, Status> {
                Ok(wire::OpenSessionReply { session: 1, idle_ms_max: 1000 })
            }

            $(async fn $read(&self, _: wire::$read_request) -> Result<wire::$read_reply, Status> {
                Err(not_scripted())
            })*

            $(async fn $admin(&self, _: wire::$admin_request) -> Result<wire::$admin_reply, Status> {
                Err(not_scripted())
            })*

            fn observe(&self, _: wire::ObserveRequest) -> Result<BoxStream<'static, Event>, Status> {
                Err(not_scripted())
            }

            fn backup(&self) -> Vec<Result<wire::BackupPart, Status>> {
                vec![Err(not_scripted())]
            }

            /// When this returns, the node accepts no more connections.
            async fn closes_listener(&self) {
                std::future::pending::<()>().await;
            }
        }

        #[tonic::async_trait]
        impl Admin for Service {
            $(async fn $admin(&self, request: Request<wire::$admin_request>) -> Result<Response<wire::$admin_reply>, Status> {
                self.0.$admin(request.into_inner()).await.map(Response::new)
            })*

            type ObserveStream = BoxStream<'static, Result<wire::ObserveEvent, Status>>;

            async fn observe(&self, request: Request<wire::ObserveRequest>) -> Result<Response<Self::ObserveStream>, Status> {
                let events = self.0.observe(request.into_inner())?;
                Ok(Response::new(events.map(|event| Ok(wire::ObserveEvent { event: Some(event) })).boxed()))
            }

            type BackupStream = BoxStream<'static, Result<wire::BackupPart, Status>>;

            async fn backup(&self, _: Request<wire::BackupRequest>) -> Result<Response<Self::BackupStream>, Status> {
                Ok(Response::new(tokio_stream::iter(self.0.backup()).boxed()))
            }
        }

        #[tonic::async_trait]
        impl Jobs for Service {
            $(async fn $method(&self, request: Request<wire::$request>) -> Result<Response<wire::$reply>, Status> {
                let outcome = self.0.call(request.into_inner().into_call()).await?;
                let reply = <wire::$request as OperationRequest>::reply(outcome);
                reply.map(Response::new).ok_or_else(|| Status::internal("the test returned the reply of another operation"))
            })*

            $(async fn $read(&self, request: Request<wire::$read_request>) -> Result<Response<wire::$read_reply>, Status> {
                self.0.$read(request.into_inner()).await.map(Response::new)
            })*

            async fn open_session(
                &self,
                _: Request<wire::OpenSessionRequest>,
            ) -> Result<Response<wire::OpenSessionReply>, Status> {
                self.0.open_session().await.map(Response::new)
            }

            type CallsStream = ReceiverStream<Result<wire::AnswerFrame, Status>>;

            async fn calls(
                &self,
                calls: Request<Streaming<wire::CallFrame>>,
            ) -> Result<Response<Self::CallsStream>, Status> {
                let (frames, answers) = mpsc::channel(FRAMES_WAITING_MAX);
                task::spawn(answer_calls(Arc::clone(&self.0), calls.into_inner(), frames));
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

macro_rules! services_with {
    ($($operations:tt)*) => {
        services! {
            operations { $($operations)* }
            reads {
                get(GetRequest) -> GetReply;
                list(ListRequest) -> ListReply;
                limits(LimitsRequest) -> LimitsReply;
                schedules(SchedulesRequest) -> SchedulesReply;
                workers(WorkersRequest) -> WorkersReply;
                await_jobs(AwaitJobsRequest) -> AwaitJobsReply;
            }
            admin {
                status(StatusRequest) -> NodeStatus;
                log_range(LogRangeRequest) -> LogRangeReply;
                inject_fault(InjectFaultRequest) -> Fault;
                heal_faults(HealFaultsRequest) -> HealFaultsReply;
                audit(AuditRequest) -> AuditReply;
                summarize_keys(SummarizeKeysRequest) -> KeysSummary;
                find_keys(FindKeysRequest) -> KeysSummary;
                process_log(ProcessLogRequest) -> ProcessLogReply;
                members(MembersRequest) -> MembersReply;
                add_member(AddMemberRequest) -> ChangeReply;
                remove_member(RemoveMemberRequest) -> ChangeReply;
                check_member_change(CheckMemberChangeRequest) -> CheckMemberChangeReply;
                transfer_leadership(TransferLeadershipRequest) -> TransferLeadershipReply;
                snapshot(SnapshotRequest) -> SnapshotReply;
            }
        }
    };
}

raftdeck_shared::operations!(services_with);

/// Answers the calls of a stream until it ends, in the order in which they are done.
async fn answer_calls(
    fake: Arc<dyn Answers>,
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

async fn answer(fake: Arc<dyn Answers>, wire::Call { number, request, .. }: wire::Call) -> wire::Answer {
    let answered = match request {
        Some(request) => fake.call(request).await,
        None => Err(Status::invalid_argument("the call has no request")),
    };
    let outcome = answered.unwrap_or_else(|status| Outcome::Failure(failure(&status)));
    wire::Answer { number, outcome: Some(outcome) }
}
