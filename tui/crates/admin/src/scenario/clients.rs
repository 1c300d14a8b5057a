//! The clients of a scenario on a real cluster. Each request goes only to the node that the scenario names. Answers are
//! stored until an expectation checks them.

use std::{
    collections::BTreeMap,
    future::Future,
    sync::{Arc, Mutex, MutexGuard, OnceLock, mpsc},
    time::{Duration, Instant},
};

use raftdeck_cluster::world::{
    calls,
    submit_step::{Step, SubmitOutcome},
};
use raftdeck_scenario::{statement::RequestState, world::Answer};
use raftdeck_shared::{
    client::{Channel, ClusterCredentials, admin, jobs},
    etcd::etcdserverpb::kv_client::KvClient,
    task,
    wire::{
        Ack, AckRequest, ClaimRequest, LeaseRef, MembersRequest, NewJob, OpenSessionRequest, SessionCall,
        SubmitRequest, TransferLeadershipRequest,
    },
};
use tokio::runtime::Handle;
use tonic::{Code, Status};

use crate::{
    caller::{Caller, Sink},
    command::Command,
    connect::{Target, one_node},
    keys::register,
};

/// The same handler as in the simulator. If a node's executor is on, it may run these jobs before our workers do.
const HANDLER: &str = "echo";

/// The lease that each worker has claimed, by worker name.
type Leases = BTreeMap<String, Option<LeaseRef>>;

/// The state that background requests update when their answers arrive.
#[derive(Debug, Default)]
struct Responses {
    /// Answers and their arrival times, by request serial number.
    answers: BTreeMap<u64, (Answer, Instant)>,
    /// Session ids by client name.
    sessions: BTreeMap<String, u64>,
    /// Each worker's most recent claim.
    leases: Leases,
}

/// The clients' state at some point, used to rewind a scenario and rerun some lines.
#[derive(Clone, Debug, Default)]
pub(super) struct ClientsCheckpoint {
    requests: usize,
    leases: Leases,
}

#[derive(Debug)]
pub(super) struct Clients {
    runtime: Handle,
    credentials: ClusterCredentials,
    responses: Arc<Mutex<Responses>>,
    /// The total number of requests sent, including those that a rewind has discarded.
    sent: u64,
    /// The serial number of each request, in the order of the scenario.
    requests: Vec<u64>,
    /// The number of calls made in each session.
    calls: BTreeMap<String, u64>,
    /// One connection to each node, by its address.
    nodes: BTreeMap<String, Channel>,
    /// Each running operator command holds a clone of this sender, so `ended` disconnects once all have finished.
    running: Option<mpsc::Sender<()>>,
    ended: mpsc::Receiver<()>,
}

/// How long to wait at the end for operator commands that are still in flight.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(15);

impl Drop for Clients {
    fn drop(&mut self) {
        self.running = None;
        let _ = self.ended.recv_timeout(OPERATION_TIMEOUT); // Returns on disconnect or timeout.
    }
}

/// Returns a scenario job with the given payload.
pub(super) fn job(payload: String) -> NewJob {
    NewJob { handler: HANDLER.into(), payload: payload.into(), ..NewJob::default() }
}

/// The sequence number to use for a call in a session.
#[derive(Clone, Copy, Debug)]
pub(super) enum Sequence {
    Next,
    RepeatLatest,
    Exactly(u64),
}

/// A reply formatted as text, so that replies can be compared.
type Reply = Result<String, Status>;

impl Clients {
    pub(super) fn new(runtime: Handle, credentials: ClusterCredentials) -> Clients {
        let (running, ended) = mpsc::channel();
        let responses = Arc::default();
        let calls = BTreeMap::new();
        let nodes = BTreeMap::new();
        let sent = 0;
        let requests = Vec::new();
        let running = Some(running);
        Clients { runtime, credentials, responses, sent, requests, calls, nodes, running, ended }
    }

    /// Returns a checkpoint that [`Clients::go_back`] can rewind to.
    pub(super) fn mark(&self) -> ClientsCheckpoint {
        ClientsCheckpoint { requests: self.requests.len(), leases: self.responses().leases.clone() }
    }

    /// Discards the requests made after a checkpoint, and returns the leases that workers have claimed since. Serial
    /// numbers aren't reused, so a late answer to a discarded request can't be mistaken for the answer to a new one.
    pub(super) fn go_back(&mut self, mark: &ClientsCheckpoint) -> Vec<LeaseRef> {
        self.requests.truncate(mark.requests);
        let later = std::mem::replace(&mut self.responses().leases, mark.leases.clone());
        let is_new = |(name, lease): &(String, Option<LeaseRef>)| mark.leases.get(name) != Some(lease);
        later.into_iter().filter(is_new).filter_map(|(_, lease)| lease).collect()
    }

    fn responses(&self) -> MutexGuard<'_, Responses> {
        self.responses.lock().expect("no holder panics")
    }

    fn node(&mut self, api: &str) -> Result<Channel, Status> {
        if let Some(node) = self.nodes.get(api) {
            return Ok(node.clone());
        }
        let node = open(&self.credentials, api)?;
        self.nodes.insert(api.to_owned(), node.clone());
        Ok(node)
    }

    /// Returns true if the most recent request has been answered.
    pub(super) fn is_answered(&self) -> bool {
        self.requests.last().is_some_and(|request| self.responses().answers.contains_key(request))
    }

    /// Returns the answer to the given request, counting from 1, and its arrival time.
    pub(super) fn answer(&self, client: u64) -> Option<(Answer, Instant)> {
        let index = usize::try_from(client).ok()?.checked_sub(1)?;
        self.responses().answers.get(self.requests.get(index)?).cloned()
    }

    /// Sends a request in the background, and stores its answer under the next serial number.
    fn send(&mut self, request: impl Future<Output = Reply> + Send + 'static) {
        self.sent += 1;
        self.requests.push(self.sent);
        let number = self.sent;
        let responses = Arc::clone(&self.responses);
        self.runtime.spawn(async move {
            let answer = answer(request.await);
            responses.lock().expect("no holder panics").answers.insert(number, (answer, Instant::now()));
        });
    }

    pub(super) fn submit(&mut self, api: &str, payload: String, session: Option<SessionCall>) {
        let node = self.node(api);
        self.send(async move {
            let reply = jobs(node?).submit(SubmitRequest { job: Some(job(payload)), session }).await?;
            Ok(format!("{:?}", reply.into_inner()))
        });
    }

    pub(super) fn open_session(&mut self, api: &str, name: &str) {
        let name = name.to_owned();
        let responses = Arc::clone(&self.responses);
        self.calls.insert(name.clone(), 0);
        self.responses().sessions.remove(&name);
        let node = self.node(api);
        self.send(async move {
            let session = jobs(node?).open_session(OpenSessionRequest {}).await?.into_inner().session;
            responses.lock().expect("no holder panics").sessions.insert(name, session);
            Ok(format!("session {session}"))
        });
    }

    /// Submits a job in the session of the client `name`. Returns false if the session isn't open yet.
    pub(super) fn call(&mut self, api: &str, name: &str, sequence: Sequence) -> Result<bool, String> {
        let Some(calls) = self.calls.get_mut(name) else { return Err(format!("{name} has no session")) };
        let Some(id) = self.responses.lock().expect("no holder panics").sessions.get(name).copied() else {
            return Ok(false);
        };
        let seq = match sequence {
            Sequence::Next => *calls + 1,
            Sequence::RepeatLatest => *calls,
            Sequence::Exactly(seq) => seq,
        };
        if seq == 0 || seq > *calls + 1 {
            return Err(format!("{name} has made {calls} calls"));
        }
        *calls = seq.max(*calls);
        self.submit(api, format!("{name}{seq}"), Some(SessionCall { id, seq }));
        Ok(true)
    }

    /// Claims one job for the worker `name`, and remembers the lease for a later [`Clients::ack`].
    pub(super) fn claim(&mut self, api: &str, name: &str, lease_ms: u64) {
        let name = name.to_owned();
        let responses = Arc::clone(&self.responses);
        self.responses().leases.remove(&name);
        let handlers = vec![HANDLER.to_owned()];
        let claim = ClaimRequest { worker: name.clone(), handlers, max_jobs: 1, lease_ms, ..ClaimRequest::default() };
        let node = self.node(api);
        self.send(async move {
            let reply = jobs(node?).claim(claim).await?.into_inner();
            let lease = reply.jobs.first().map(|job| LeaseRef { job: job.id, token: job.token });
            responses.lock().expect("no holder panics").leases.insert(name, lease);
            Ok(format!("{reply:?}"))
        });
    }

    /// Acknowledges a worker's job. Returns false if the worker's claim hasn't been answered yet.
    pub(super) fn ack(&mut self, api: &str, name: &str) -> Result<bool, String> {
        let Some(claimed) = self.responses().leases.get(name).copied() else { return Ok(false) };
        let lease = claimed.ok_or_else(|| format!("{name} has no job"))?;
        let acks = vec![Ack { lease: Some(lease), ..Ack::default() }];
        let node = self.node(api);
        self.send(async move {
            let reply = jobs(node?).ack(AckRequest { acks, session: None }).await?.into_inner();
            match reply.settled.first() {
                Some(settled) if !settled.refused.is_empty() => Err(Status::aborted(settled.refused.clone())),
                _ => Ok(format!("{reply:?}")),
            }
        });
        Ok(true)
    }

    /// Reads from a node. The answer is the log index at which the read was valid.
    pub(super) fn read(&mut self, api: &str) {
        let node = self.node(api);
        self.send(async move {
            // A read has no effect, so report any failure as a refusal rather than an unknown outcome.
            let members = admin(node?).members(MembersRequest {}).await;
            let members = members.map_err(|status| Status::aborted(status.message()))?;
            Ok(members.into_inner().index.to_string())
        });
    }

    pub(super) fn write(&mut self, api: &str, value: u64) {
        let node = self.node(api);
        self.send(async move {
            register::send(KvClient::new(node?), None, calls::Request::Write(value)).await?;
            Ok(value.to_string())
        });
    }

    pub(super) fn transfer(&mut self, api: String, node: u64) {
        let credentials = self.credentials.clone();
        self.send(async move { transfer(&credentials, &api, node).await });
    }

    pub(super) fn compact(&mut self, api: String) {
        let credentials = self.credentials.clone();
        self.send(async move { Ok(format!("{:?}", one_node::snapshot(&credentials, &api, None).await?)) });
    }

    /// Runs an operator command as a request. The command finds the leader by itself.
    pub(super) fn operate(&mut self, command: Command, target: Target) {
        self.send(self.run(command, target));
    }

    /// Runs `raftdeck submit` as a request, whose outcome may be unknown.
    pub(super) fn submit_command(&mut self, command: Command, target: Target) {
        let sink = Arc::new(OutcomeSink::default());
        let run = self.run(command, Target { caller: Caller::Capturing(sink.clone()), ..target });
        self.send(async move {
            let reply = run.await;
            match sink.0.get() {
                Some(SubmitOutcome::Unknown(why)) => Err(Status::unknown(why)),
                Some(done @ SubmitOutcome::Done { .. }) => Ok(format!("{done:?}")),
                Some(SubmitOutcome::Refused(_)) | None => reply,
            }
        });
    }

    /// Returns a future that runs an operator command on its own thread. Dropping `Clients` waits for such commands.
    fn run(&self, command: Command, target: Target) -> impl Future<Output = Reply> + use<> {
        let running = self.running.clone();
        async move {
            let _running = running;
            // The command may block while starting a process. It may outlive our runtime, so give it its own.
            let run = task::spawn_blocking(move || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
                runtime.map_err(|error| error.to_string())?.block_on(command.run(&target))
            });
            let done = run.await.map_err(|error| Status::unknown(error.to_string()))?;
            done.map(|outcome| outcome.text).map_err(|failure| Status::aborted(failure.message()))
        }
    }
}

/// A sink that records how a submit ended, and discards its output.
#[derive(Debug, Default)]
struct OutcomeSink(OnceLock<SubmitOutcome>);

impl Sink for OutcomeSink {
    fn write(&self, _: &[u8]) {}

    fn progress(&self, _: String) {}

    fn submit_step(&self, step: Step) {
        if let Step::Ended(outcome) = step {
            self.0.get_or_init(|| outcome);
        }
    }
}

/// Asks a leader to transfer leadership to another node.
pub(super) async fn transfer(credentials: &ClusterCredentials, api: &str, node: u64) -> Reply {
    let reply = admin(open(credentials, api)?).transfer_leadership(TransferLeadershipRequest { node }).await?;
    Ok(format!("{:?}", reply.into_inner()))
}

fn open(credentials: &ClusterCredentials, api: &str) -> Result<Channel, Status> {
    credentials.channel(api).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Classifies a reply as done, refused, or of unknown outcome.
fn answer(reply: Reply) -> Answer {
    match reply {
        Ok(reply) => Answer { state: RequestState::Done, reply },
        Err(status) => {
            let is_refused = one_node::refused(&status) || status.code() == Code::ResourceExhausted;
            let state = if is_refused { RequestState::Refused } else { RequestState::Unknown };
            Answer { state, reply: one_node::describe_status(&status) }
        }
    }
}
