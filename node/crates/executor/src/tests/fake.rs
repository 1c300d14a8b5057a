//! A fake single-node cluster. It hands the test's jobs to the executor, answers as scripted, and reports each request.

use std::{
    collections::{BTreeMap, VecDeque},
    process::Command,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use raftdeck_shared::{
    client::Client,
    cluster::{ClusterFile, ExecutorSettings, Handler},
    wire::{self, answer::Outcome, call},
};
use raftdeck_test_support::fake::{Answers, FakeNode, not_scripted};
use tokio::{
    io::AsyncReadExt as _,
    net::unix::pipe,
    sync::{Notify, mpsc, watch},
    task::JoinHandle,
    time::{self, Instant, timeout, timeout_at},
};
use tonic::{Code, Status};

/// Time limit of each test.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A request that arrived.
#[derive(Debug)]
pub(super) enum Request {
    Claim(wire::ClaimRequest),
    Heartbeat(wire::HeartbeatLeasesRequest),
    Ack(wire::Ack),
    Fail(wire::Failure),
    Release(wire::LeaseRef),
}

impl Request {
    pub(super) fn is_settlement(&self) -> bool {
        matches!(self, Request::Ack(_) | Request::Fail(_) | Request::Release(_))
    }
}

/// How heartbeats are answered.
#[derive(Clone, Copy)]
pub(super) enum Renewing {
    Grant,
    Cancel,
    Refuse,
    Silence,
}

/// How one ack or fail is answered, instead of being accepted.
#[derive(Clone, Copy)]
pub(super) enum Settling {
    Refuse,
    Silence,
    Error(Code),
}

/// The scripted server. It picks an answer before reporting a request, since the test may then change the script.
struct Script {
    request: mpsc::UnboundedSender<Request>,
    jobs: Mutex<VecDeque<wire::ClaimedJob>>,
    given: Notify,
    /// Each claim's jobs, by session and sequence number. As on a real node, a retry gets the same jobs and ends the
    /// original call.
    claimed: Mutex<BTreeMap<(u64, u64), Vec<wire::ClaimedJob>>>,
    answers_claims: watch::Sender<bool>,
    sessions: AtomicU64,
    renewing: Mutex<Renewing>,
    settling: Mutex<VecDeque<Settling>>,
}

#[tonic::async_trait]
impl Answers for Script {
    async fn open_session(&self) -> Result<wire::OpenSessionReply, Status> {
        Ok(wire::OpenSessionReply { session: self.sessions.fetch_add(1, Ordering::Relaxed), idle_ms_max: 1000 })
    }

    async fn call(&self, request: call::Request) -> Result<Outcome, Status> {
        match request {
            call::Request::Claim(request) => Ok(Outcome::Claim(self.claim(request).await)),
            call::Request::Heartbeat(request) => self.heartbeat(request).await.map(Outcome::Heartbeat),
            call::Request::Ack(request) => {
                self.settle(request.acks.into_iter().map(Request::Ack)).await.map(Outcome::Ack)
            }
            call::Request::Release(request) => {
                self.settle(request.leases.into_iter().map(Request::Release)).await.map(Outcome::Release)
            }
            call::Request::Fail(request) => {
                self.settle(request.failures.into_iter().map(Request::Fail)).await.map(Outcome::Fail)
            }
            _ => Err(not_scripted()),
        }
    }
}

impl Script {
    fn report(&self, request: Request) {
        let _ = self.request.send(request); // Fails if the test has ended.
    }

    async fn claim(&self, request: wire::ClaimRequest) -> wire::ClaimReply {
        let (max_jobs, wait) = (request.max_jobs as usize, Duration::from_millis(request.wait_ms));
        let call = request.session.map(|call| (call.id, call.seq)).unwrap();
        self.report(Request::Claim(request));
        let some = async {
            loop {
                if let Some(jobs) = self.claimed.lock().unwrap().get(&call) {
                    return jobs.clone();
                }
                {
                    let mut jobs = self.jobs.lock().unwrap();
                    if !jobs.is_empty() {
                        let count = max_jobs.min(jobs.len());
                        return jobs.drain(..count).collect();
                    }
                }
                self.given.notified().await;
            }
        };
        let jobs = timeout(wait, some).await.unwrap_or_default();
        self.claimed.lock().unwrap().insert(call, jobs.clone());
        drop(self.answers_claims.subscribe().wait_for(|answers| *answers).await);
        wire::ClaimReply { jobs, ..Default::default() }
    }

    async fn heartbeat(&self, request: wire::HeartbeatLeasesRequest) -> Result<wire::HeartbeatLeasesReply, Status> {
        let count = request.leases.len();
        let renewing = *self.renewing.lock().unwrap();
        self.report(Request::Heartbeat(request));
        let granted = Some(wire::lease_renewal::Outcome::DeadlineMs(1));
        let renewal = match renewing {
            Renewing::Grant => wire::LeaseRenewal { outcome: granted, cancel_requested: false },
            Renewing::Cancel => wire::LeaseRenewal { outcome: granted, cancel_requested: true },
            Renewing::Refuse => wire::LeaseRenewal {
                outcome: Some(wire::lease_renewal::Outcome::Refused("stale lease".into())),
                cancel_requested: false,
            },
            Renewing::Silence => return std::future::pending().await,
        };
        Ok(wire::HeartbeatLeasesReply { renewals: vec![renewal; count], ..Default::default() })
    }

    async fn settle(&self, requests: impl Iterator<Item = Request>) -> Result<wire::SettleReply, Status> {
        let next = self.settling.lock().unwrap().pop_front();
        requests.for_each(|request| self.report(request));
        let refused = match next {
            None => String::new(),
            Some(Settling::Refuse) => "stale lease".into(),
            Some(Settling::Silence) => return std::future::pending().await,
            Some(Settling::Error(code)) => return Err(Status::new(code, "as scripted")),
        };
        Ok(wire::SettleReply { settled: vec![wire::Settled { refused, ..Default::default() }], ..Default::default() })
    }
}

/// A running executor and its cluster.
pub(super) struct Fixture {
    /// Working directory of the programs.
    _directory: tempfile::TempDir,
    fake: FakeNode<Script>,
    request: mpsc::UnboundedReceiver<Request>,
    executing: Arc<AtomicU64>,
    pub(super) unavailable: watch::Receiver<crate::Unavailable>,
    shutdown: watch::Sender<bool>,
    run: JoinHandle<()>,
    lease_ms: u64,
    next_id: u64,
    end: Instant,
}

impl Fixture {
    pub(super) async fn start(
        handlers: impl IntoIterator<Item = (&'static str, Handler)>,
        settings: ExecutorSettings,
    ) -> Fixture {
        let (sender, request) = mpsc::unbounded_channel();
        let fake = FakeNode::in_memory(Script {
            request: sender,
            jobs: Mutex::default(),
            given: Notify::new(),
            claimed: Mutex::default(),
            sessions: AtomicU64::new(1),
            answers_claims: watch::Sender::new(true),
            renewing: Mutex::new(Renewing::Grant),
            settling: Mutex::default(),
        });
        let handlers: BTreeMap<_, _> = handlers.into_iter().map(|(name, handler)| (name.to_owned(), handler)).collect();
        let client = Arc::new(Client::new([fake.api.to_string()]).unwrap());
        let executing = Arc::new(AtomicU64::new(0));
        let (shutdown, asked) = watch::channel(false);
        let directory = tempfile::tempdir().unwrap();
        let scratch = directory.path().join("work");
        let executor = crate::Executor {
            name: "n1".into(),
            labels: BTreeMap::new(),
            queues: Vec::new(),
            registers: false,
            client,
            settings,
            file: watch::channel(Arc::new(ClusterFile { handlers, ..ClusterFile::default() })).1,
            may_claim: watch::channel(true).1,
            scratch,
            running: Arc::clone(&executing),
            unavailable: watch::Sender::default(),
            on_stop: None,
        };
        let unavailable = executor.unavailable.subscribe();
        let run = tokio::spawn(async move { executor.run(asked).await.unwrap() });
        Fixture {
            _directory: directory,
            fake,
            request,
            executing,
            unavailable,
            shutdown,
            run,
            lease_ms: settings.lease_ms,
            next_id: 7,
            end: Instant::now() + TIMEOUT,
        }
    }

    fn job(&mut self, handler: &str, payload: &[u8]) -> wire::ClaimedJob {
        self.next_id += 1;
        wire::ClaimedJob {
            id: self.next_id,
            token: 1000 + self.next_id,
            attempt: 1,
            max_attempts: 25,
            deadline_ms: 1,
            handler: handler.into(),
            payload: payload.to_vec().into(),
            lease_ms: self.lease_ms,
            ..Default::default()
        }
    }

    /// Adds a job for the next claim.
    pub(super) fn give(
        &mut self,
        handler: &str,
        payload: &[u8],
        change: impl FnOnce(&mut wire::ClaimedJob),
    ) -> wire::ClaimedJob {
        let mut job = self.job(handler, payload);
        change(&mut job);
        self.fake.jobs.lock().unwrap().push_back(job.clone());
        self.fake.given.notify_waiters();
        job
    }

    /// Adds two jobs for the same claim.
    pub(super) fn give_both(&mut self, one: (&str, &[u8]), two: (&str, &[u8])) {
        let jobs = [self.job(one.0, one.1), self.job(two.0, two.1)];
        self.fake.jobs.lock().unwrap().extend(jobs);
        self.fake.given.notify_waiters();
    }

    /// While this is off, claims wait for their answers.
    pub(super) fn answer_claims(&self, answers: bool) {
        self.fake.answers_claims.send_replace(answers);
    }

    pub(super) fn renew_with(&self, renewing: Renewing) {
        *self.fake.renewing.lock().unwrap() = renewing;
    }

    pub(super) fn settle_with(&self, settling: impl IntoIterator<Item = Settling>) {
        self.fake.settling.lock().unwrap().extend(settling);
    }

    pub(super) fn executing(&self) -> u64 {
        self.executing.load(Ordering::Relaxed)
    }

    /// The next request that arrives.
    pub(super) async fn next(&mut self) -> Request {
        timeout_at(self.end, self.request.recv()).await.expect("a request arrives in time").expect("the server runs")
    }

    /// The next ack or fail.
    pub(super) async fn settled(&mut self) -> Request {
        loop {
            let request = self.next().await;
            if request.is_settlement() {
                return request;
            }
        }
    }

    /// The next claim.
    pub(super) async fn claim(&mut self) -> wire::ClaimRequest {
        loop {
            if let Request::Claim(claim) = self.next().await {
                return claim;
            }
        }
    }

    /// Waits for a claim that meets a condition.
    pub(super) async fn claim_where(&mut self, condition: impl Fn(&wire::ClaimRequest) -> bool) {
        loop {
            let claim = self.claim().await;
            if condition(&claim) {
                return;
            }
            assert!(Instant::now() < self.end, "the expected claim has not arrived; the last one was {claim:?}");
        }
    }

    /// Moves the clock forward, so that a test with real processes can choose when a long timeout or lease ends.
    pub(super) async fn skip(&mut self, duration: Duration) {
        self.end += duration;
        time::pause();
        time::advance(duration).await;
        time::resume();
    }

    /// What arrives before the next claim.
    pub(super) async fn until_claim(&mut self) -> Vec<Request> {
        let mut before = Vec::new();
        loop {
            match self.next().await {
                Request::Claim(_) => return before,
                request @ (Request::Heartbeat(_) | Request::Ack(_) | Request::Fail(_) | Request::Release(_)) => {
                    before.push(request);
                }
            }
        }
    }

    pub(super) fn stop(&self) {
        self.shutdown.send(true).unwrap();
    }

    pub(super) async fn stopped(&mut self) {
        timeout(TIMEOUT, &mut self.run).await.expect("the executor returns").expect("the executor does not panic");
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.run.abort();
    }
}

/// Detects when a program and its children have all exited. Each holds a FIFO open for writing, so we wait for EOF.
pub(super) struct Watched {
    path: std::path::PathBuf,
    end: pipe::Receiver,
    _dir: tempfile::TempDir,
}

impl Watched {
    pub(super) fn new() -> Watched {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("running");
        assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
        let end = pipe::OpenOptions::new().open_receiver(&path).unwrap();
        Watched { path, end, _dir: dir }
    }

    pub(super) fn path(&self) -> &str {
        self.path.to_str().unwrap()
    }

    /// Waits until the program runs.
    pub(super) async fn started(&mut self) {
        let mut word = [0; 3];
        timeout(TIMEOUT, self.end.read_exact(&mut word)).await.expect("the program starts").unwrap();
        assert_eq!(&word, b"up\n");
    }

    /// Waits until all of them have ended.
    pub(super) async fn ended(&mut self) {
        timeout(TIMEOUT, self.end.read_to_end(&mut Vec::new())).await.expect("all processes end").unwrap();
    }
}
