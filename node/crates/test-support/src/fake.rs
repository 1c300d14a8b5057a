//! A fake node that serves the `Jobs` and `Admin` gRPC services with scripted answers.
//!
//! A test implements the methods of [`Answers`] that it needs, and starts a [`FakeNode`]. Other requests are refused.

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

/// A running fake node, which derefs to its [`Answers`]. Only this handle is generic, so the server is compiled once.
#[derive(Debug)]
pub struct FakeNode<A> {
    pub api: SocketAddr,
    answers: Arc<A>,
    /// The node's own runtime, or `None` if it runs on the test's runtime.
    runtime: Option<Runtime>,
}

impl<A: Answers> FakeNode<A> {
    /// Serves over in-memory pipes, for as long as the test's runtime lives. Unlike with a socket, a paused clock
    /// cannot jump ahead while an answer is in flight.
    #[must_use]
    pub fn in_memory(answers: A) -> FakeNode<A> {
        let answers = Arc::new(answers);
        FakeNode { api: serve_pipes(answers.clone()), answers, runtime: None }
    }

    /// Serves on a free port.
    #[must_use]
    pub fn start(answers: A) -> FakeNode<A> {
        FakeNode::start_at(([127, 0, 0, 1], 0).into(), answers)
    }

    /// Serves at an address. The node runs on its own thread, so that dropping it acts like killing a process: it stops
    /// immediately and closes its connections.
    ///
    /// # Panics
    /// If the address is in use.
    #[must_use]
    pub fn start_at(address: SocketAddr, answers: A) -> FakeNode<A> {
        let answers = Arc::new(answers);
        let (api, runtime) = serve_port(address, answers.clone());
        FakeNode { api, answers, runtime: Some(runtime) }
    }

    /// Stops the node, and waits until its port is free.
    ///
    /// # Panics
    /// If the node was started in memory, or if its thread has panicked.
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

/// Returns the error for a request that the test does not expect.
#[must_use]
pub fn not_scripted() -> Status {
    Status::unimplemented("this test server does not answer this request")
}

/// The gRPC services of a fake node.
struct Service(Arc<dyn Answers>);

/// Generates [`Answers`] and both services from the lists of their unary calls.
macro_rules! services {
    (
        operations { $($method:ident: $variant:ident($request:ident) -> $reply:ident;)* }
        reads { $($read:ident($read_request:ident) -> $read_reply:ident;)* }
        admin { $($admin:ident($admin_request:ident) -> $admin_reply:ident;)* }
    ) => {
        /// The scripted behaviour of a fake node. Each method is named after the call that it answers.
        #[tonic::async_trait]
        pub trait Answers: Send + Sync + 'static {
            /// Answers a job operation, whether it arrives as a unary request or on the `Calls` stream.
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

            /// The node stops accepting connections when this future completes. By default it never does.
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

        /// Forwards an operation to a real node, as a unary request.
        ///
        /// # Errors
        /// If the node returns an error.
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
                check_jobs(CheckJobsRequest) -> CheckJobsReply;
                imports(ImportsRequest) -> ImportsReply;
                limits(LimitsRequest) -> LimitsReply;
                schedules(SchedulesRequest) -> SchedulesReply;
                tasks(TasksRequest) -> TasksReply;
                workers(WorkersRequest) -> WorkersReply;
                await_jobs(AwaitJobsRequest) -> AwaitJobsReply;
            }
            admin {
                status(StatusRequest) -> NodeStatus;
                log_range(LogRangeRequest) -> LogRangeReply;
                inject_fault(InjectFaultRequest) -> Fault;
                heal_faults(HealFaultsRequest) -> HealFaultsReply;
                search_audit(SearchAuditRequest) -> AuditReply;
                summarize_keys(SummarizeKeysRequest) -> KeysSummary;
                find_keys(FindKeysRequest) -> KeysSummary;
                process_log(ProcessLogRequest) -> ProcessLogReply;
                members(MembersRequest) -> MembersReply;
                add_member(AddMemberRequest) -> ChangeReply;
                remove_member(RemoveMemberRequest) -> ChangeReply;
                check_member_change(CheckMemberChangeRequest) -> CheckMemberChangeReply;
                transfer_leadership(TransferLeadershipRequest) -> TransferLeadershipReply;
                snapshot(SnapshotRequest) -> SnapshotReply;
                set_clock(ClusterClock) -> SetClockReply;
                drop_message(SentMessage) -> DropMessageReply;
                record_backup(RecordBackupRequest) -> RecordBackupReply;
                reload(ReloadRequest) -> ReloadReply;
                end_hold(EndHoldRequest) -> EndHoldReply;
                read_tail(ReadTailRequest) -> ReadTailReply;
            }
        }
    };
}

raftdeck_shared::operations!(services_with);

/// Answers the calls on a stream until it ends. Calls run concurrently, and are answered as they complete.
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
                // Put any other answers that are already complete into the same frame.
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
