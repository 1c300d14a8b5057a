//! The clients of a scenario on a real cluster. Each request goes to the node that the scenario names, and to no other; the
//! answer is kept until an expectation asks for it.

use std::{
    collections::BTreeMap,
    future::Future,
    sync::{Arc, Mutex, MutexGuard, OnceLock, mpsc},
    time::{Duration, Instant},
};

use raftdeck_cluster::world::submit_step::{Step, Told};
use raftdeck_scenario::{statement::RequestState, world::Answer};
use raftdeck_shared::{
    client::{Channel, ClusterCredentials, admin, jobs},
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
};

/// As in the simulator. A node whose executor is on may run these jobs before a worker of the scenario claims them.
const HANDLER: &str = "echo";

/// Jobs that workers claimed, by the name of the worker.
type Leases = BTreeMap<String, Option<LeaseRef>>;

#[derive(Debug, Default)]
struct Known {
    /// By the serial numbers of their requests, each with its time.
    answers: BTreeMap<u64, (Answer, Instant)>,
    /// The sessions of clients, by name.
    sessions: BTreeMap<String, u64>,
    /// The jobs that workers claimed last, by name.
    leases: Leases,
}

/// How far the clients are, to run some lines of a scenario again.
#[derive(Clone, Debug, Default)]
pub(super) struct ClientsCheckpoint {
    requests: usize,
    leases: Leases,
}

#[derive(Debug)]
pub(super) struct Clients {
    runtime: Handle,
    credentials: ClusterCredentials,
    known: Arc<Mutex<Known>>,
    /// The number of requests so far, also of those that were forgotten.
    sent: u64,
    /// The serial number of each request, in the order of the scenario.
    requests: Vec<u64>,
    /// The number of calls of each session.
    calls: BTreeMap<String, u64>,
    /// One connection to each node, by its address.
    nodes: BTreeMap<String, Channel>,
    /// Held by the commands of the operator while they run. Both ends: the second one tells when all have ended.
    running: Option<mpsc::Sender<()>>,
    ended: mpsc::Receiver<()>,
}

/// A command of the operator that is in flight at the end has this long to finish.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(15);

impl Drop for Clients {
    fn drop(&mut self) {
        self.running = None;
        let _ = self.ended.recv_timeout(OPERATION_TIMEOUT); // It is closed at the end, or the time is over.
    }
}

/// Any job of a scenario.
pub(super) fn job(payload: String) -> NewJob {
    NewJob { handler: HANDLER.into(), payload: payload.into(), ..NewJob::default() }
}

/// A reply as text, to compare it with others.
type Reply = Result<String, Status>;

impl Clients {
    pub(super) fn new(runtime: Handle, credentials: ClusterCredentials) -> Clients {
        let (running, ended) = mpsc::channel();
        let (known, calls, nodes) = (Arc::default(), BTreeMap::new(), BTreeMap::new());
        let (sent, requests, running) = (0, Vec::new(), Some(running));
        Clients { runtime, credentials, known, sent, requests, calls, nodes, running, ended }
    }

    pub(super) fn mark(&self) -> ClientsCheckpoint {
        ClientsCheckpoint { requests: self.requests.len(), leases: self.known().leases.clone() }
    }

    /// Forgets the requests after a mark, and returns the jobs that workers have claimed since. A late answer to such a request is
    /// not taken for that to a new one.
    pub(super) fn go_back(&mut self, mark: &ClientsCheckpoint) -> Vec<LeaseRef> {
        self.requests.truncate(mark.requests);
        let later = std::mem::replace(&mut self.known().leases, mark.leases.clone());
        let is_new = |(who, lease): &(String, Option<LeaseRef>)| mark.leases.get(who) != Some(lease);
        later.into_iter().filter(is_new).filter_map(|(_, lease)| lease).collect()
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().expect("no holder panics")
    }

    fn node(&mut self, api: &str) -> Result<Channel, Status> {
        if let Some(node) = self.nodes.get(api) {
            return Ok(node.clone());
        }
        let node = open(&self.credentials, api)?;
        self.nodes.insert(api.to_owned(), node.clone());
        Ok(node)
    }

    /// Whether the last request has its answer.
    pub(super) fn is_answered(&self) -> bool {
        self.requests.last().is_some_and(|request| self.known().answers.contains_key(request))
    }

    /// An answer, and when it came.
    pub(super) fn answer(&self, client: u64) -> Option<(Answer, Instant)> {
        let place = usize::try_from(client).ok()?.checked_sub(1)?;
        self.known().answers.get(self.requests.get(place)?).cloned()
    }

    /// Sends a request, and keeps its answer under the next number.
    fn send(&mut self, request: impl Future<Output = Reply> + Send + 'static) {
        self.sent += 1;
        self.requests.push(self.sent);
        let (number, known) = (self.sent, Arc::clone(&self.known));
        self.runtime.spawn(async move {
            let answer = answer(request.await);
            known.lock().expect("no holder panics").answers.insert(number, (answer, Instant::now()));
        });
    }

    pub(super) fn submit(&mut self, api: &str, payload: String, session: Option<SessionCall>) {
        let node = self.node(api);
        self.send(async move {
            let reply = jobs(node?).submit(SubmitRequest { job: Some(job(payload)), session }).await?;
            Ok(format!("{:?}", reply.into_inner()))
        });
    }

    pub(super) fn open_session(&mut self, api: &str, who: &str) {
        let (who, known) = (who.to_owned(), Arc::clone(&self.known));
        self.calls.insert(who.clone(), 0);
        self.known().sessions.remove(&who);
        let node = self.node(api);
        self.send(async move {
            let session = jobs(node?).open_session(OpenSessionRequest {}).await?.into_inner().session;
            known.lock().expect("no holder panics").sessions.insert(who, session);
            Ok(format!("session {session}"))
        });
    }

    /// Makes the next call of a session, or an earlier one again. Returns false if the session is not open yet.
    pub(super) fn call(&mut self, api: &str, who: &str, again: Option<Option<u64>>) -> Result<bool, String> {
        let Some(calls) = self.calls.get_mut(who) else { return Err(format!("{who} has no session")) };
        let Some(id) = self.known.lock().expect("no holder panics").sessions.get(who).copied() else {
            return Ok(false);
        };
        let seq = again.map_or(*calls + 1, |seq| seq.unwrap_or(*calls));
        if seq == 0 || seq > *calls + 1 {
            return Err(format!("{who} has made {calls} calls"));
        }
        *calls = seq.max(*calls);
        self.submit(api, format!("{who}{seq}"), Some(SessionCall { id, seq }));
        Ok(true)
    }

    pub(super) fn claim(&mut self, api: &str, who: &str, lease_ms: u64) {
        let (who, known) = (who.to_owned(), Arc::clone(&self.known));
        self.known().leases.remove(&who);
        let handlers = vec![HANDLER.to_owned()];
        let claim = ClaimRequest { worker: who.clone(), handlers, max_jobs: 1, lease_ms, ..ClaimRequest::default() };
        let node = self.node(api);
        self.send(async move {
            let reply = jobs(node?).claim(claim).await?.into_inner();
            let lease = reply.jobs.first().map(|job| LeaseRef { job: job.id, token: job.token });
            known.lock().expect("no holder panics").leases.insert(who, lease);
            Ok(format!("{reply:?}"))
        });
    }

    /// Reports the job of a worker as done. Returns false if its claim has no answer yet.
    pub(super) fn ack(&mut self, api: &str, who: &str) -> Result<bool, String> {
        let Some(claimed) = self.known().leases.get(who).copied() else { return Ok(false) };
        let lease = claimed.ok_or_else(|| format!("{who} has no job"))?;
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

    /// Reads from a node; the answer is the index at which the read was valid.
    pub(super) fn read(&mut self, api: &str) {
        let node = self.node(api);
        self.send(async move {
            // A read changes nothing, so one that fails is not done.
            let members = admin(node?).members(MembersRequest {}).await;
            let members = members.map_err(|status| Status::aborted(status.message()))?;
            Ok(members.into_inner().index.to_string())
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

    /// Runs a command of the operator as a request. It finds the leader by itself.
    pub(super) fn operate(&mut self, command: Command, target: Target) {
        self.send(self.run(command, target));
    }

    /// Runs `raftdeck submit` as a request, whose outcome may be unknown.
    pub(super) fn submit_command(&mut self, command: Command, target: Target) {
        let ending = Arc::new(Ending::default());
        let run = self.run(command, Target { caller: Caller::Capturing(ending.clone()), ..target });
        self.send(async move {
            let reply = run.await;
            match ending.0.get() {
                Some(Told::Unknown(why)) => Err(Status::unknown(why)),
                Some(done @ Told::Done { .. }) => Ok(format!("{done:?}")),
                Some(Told::Refused(_)) | None => reply,
            }
        });
    }

    fn run(&self, command: Command, target: Target) -> impl Future<Output = Reply> + use<> {
        let running = self.running.clone();
        async move {
            let _running = running;
            // It may start a process, which blocks. It has a runtime of its own, because it may outlive that of the scenario.
            let run = task::spawn_blocking(move || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
                runtime.map_err(|error| error.to_string())?.block_on(command.run(&target))
            });
            let done = run.await.map_err(|error| Status::unknown(error.to_string()))?;
            done.map(|outcome| outcome.text).map_err(|failure| Status::aborted(failure.message()))
        }
    }
}

/// Keeps how a submit has ended, and none of its output.
#[derive(Debug, Default)]
struct Ending(OnceLock<Told>);

impl Sink for Ending {
    fn write(&self, _: &[u8]) {}

    fn progress(&self, _: String) {}

    fn submit_step(&self, step: Step) {
        if let Step::Ended(told) = step {
            self.0.get_or_init(|| told);
        }
    }
}

/// Asks a leader to make another node the leader.
pub(super) async fn transfer(credentials: &ClusterCredentials, api: &str, node: u64) -> Reply {
    let reply = admin(open(credentials, api)?).transfer_leadership(TransferLeadershipRequest { node }).await?;
    Ok(format!("{:?}", reply.into_inner()))
}

fn open(credentials: &ClusterCredentials, api: &str) -> Result<Channel, Status> {
    credentials.channel(api).map_err(|error| Status::invalid_argument(error.to_string()))
}

fn answer(reply: Reply) -> Answer {
    match reply {
        Ok(reply) => Answer { state: RequestState::Done, reply },
        Err(status) => {
            let is_refused = one_node::refused(&status) || status.code() == Code::ResourceExhausted;
            let state = if is_refused { RequestState::Refused } else { RequestState::Unknown };
            Answer { state, reply: one_node::why(&status) }
        }
    }
}
