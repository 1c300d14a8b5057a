//! The channels through which the rest of the process talks to the task that owns a replica (the driver).
//!
//! Peer messages and client requests use separate bounded queues. Under overload, the request queue fills up and
//! requests are refused, but heartbeats are not delayed. State that other tasks wait on, such as the applied index, is
//! published as a [`ReplicaState`] so that they do not have to poll.

use std::{
    any::Any,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use raftdeck_keys::Auth;
use raftdeck_placement::{Lineage, Table};
use raftdeck_raft::{Condition, Envelope, Index, NodeId};
pub use raftdeck_replica::scheduler::{Control, Proposal};
use raftdeck_replica::{
    config::ConfigSources,
    group::{self, Applied, Outcome, Refused, Replica, Reply, recovery::RecoveryRequest},
    scheduler::{Answer, Health, Request, Response},
    storage::{StorageError, rescue::recovery::RecoveryOutcome, snapshot::sealed::Sealed},
};
use raftdeck_shared::{wire::DiskSpace, wire::shortfall::Reason};
use raftdeck_types::LogTime;
use raftdeck_users::Users;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_rusqlite::rusqlite::Connection;

use crate::{api::PublishedTasks, state_thread::StateThread};

/// Maximum number of requests queued for the replica. Further requests are refused.
const REQUESTS_MAX: usize = 4096;

/// Maximum number of peer messages queued for the replica. While the queue is full, we stop reading from peers.
const MESSAGES_MAX: usize = 1024;

/// A closure that reads from the replica. Its second argument is the last index persisted to the state database.
pub(crate) type Query = Box<dyn FnOnce(&Replica, Index) + Send>;

type UntypedQuery = Box<dyn FnOnce(&Replica, Index) -> Box<dyn Any + Send> + Send>;

/// This node's view of the placement table, published by group 1's driver. `None` if there is only one group.
pub type SharedTable = watch::Sender<Option<Table>>;

/// Updated by group 1's driver (settings in the log), by reloads (the file) and by the transport (peers' reports).
pub type SharedConfig = watch::Sender<ConfigSources>;

/// A request to the task that owns the replica.
pub(crate) enum CallerMessage {
    Request(Request, Waiter),
    /// Runs a query. The replica first caches the given key values, each identified by its storage position.
    Query(Vec<(u64, Bytes)>, Query),
}

/// Where to send the outcome of a request.
#[derive(Debug)]
pub(crate) enum Waiter {
    One(oneshot::Sender<Response>),
    /// The call's sequence number, and the channel shared by all calls on the same stream.
    Stream(u64, mpsc::Sender<(u64, Outcome)>),
}

impl Waiter {
    /// Sends the outcome. It is dropped if the caller has stopped waiting or its queue is full.
    pub(crate) fn answer(self, outcome: Response) {
        match self {
            Waiter::One(caller) => drop(caller.send(outcome)),
            Waiter::Stream(number, callers) => {
                drop(callers.try_send((number, outcome.map(|answer| applied(answer).of_jobs()))));
            }
        }
    }

    pub(crate) fn is_gone(&self) -> bool {
        match self {
            Waiter::One(caller) => caller.is_closed(),
            Waiter::Stream(_, callers) => callers.is_closed(),
        }
    }
}

fn applied(answer: Answer) -> Applied<Reply> {
    let Answer::Applied(applied) = answer else { unreachable!("not the answer to an operation") };
    applied
}

#[derive(Debug)]
pub(crate) enum PeerEvent {
    /// A Raft message, with the sender's clock at the time of sending (Unix milliseconds).
    Message(Envelope, LogTime),
    /// Whether the peer is low on disk space.
    DiskSpace(NodeId, Option<DiskSpace>),
    /// The newest log format that the peer can read, and its memory budget for jobs and keys (0 if not reported).
    Hello(NodeId, u32, u64),
    LinkLost(NodeId),
    /// The peer or its host closed the connection.
    Gone(NodeId),
    ForwardFailed(NodeId),
    /// Whether the certificate of this node or of a peer has expired.
    CertificateExpired(NodeId, bool),
}

/// The replica state that other tasks can wait on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaState {
    pub applied: u64,
    /// The last index persisted to the state database.
    pub persisted: u64,
    pub leads: bool,
    pub leader: Option<NodeId>,
    pub term: u64,
    /// We are hearing from the leader (or, as leader, from a majority), so our applied state is fairly recent.
    pub in_touch: bool,
    pub condition: Condition,
    /// The last term that began with a transfer of leadership.
    pub transferred_term: u64,
    /// Why the replica could not help to commit a submit now.
    pub shortfall: Option<Reason>,
    pub is_commit_stalled: bool,
    /// The replica was wiped while the node was running, and has not caught up to its earlier state yet.
    pub is_wiped: bool,
    /// The log index that started a large key-value operation, while that operation is still being applied in pieces.
    pub keys_in_flight: Option<u64>,
    pub health: Health,
}

impl ReplicaState {
    /// Returns whether the replica has all its data, and stores new entries.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        self.condition.can_serve() && !self.health.is_held_up
    }
}

/// The part of [`ReplicaState`] that rarely changes. Watching it avoids a wake-up for every log entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Leadership {
    pub(crate) leads: bool,
    pub(crate) leader: Option<NodeId>,
    pub(crate) term: u64,
}

#[derive(Clone, Debug, Error)]
pub enum RequestError {
    #[error(transparent)]
    Refused(#[from] Refused),
    /// The request never reached the replica.
    #[error("more than {REQUESTS_MAX} requests are waiting")]
    QueueFull,
    /// The outcome is unknown.
    #[error("the node is stopping")]
    Stopping,
}

/// Sends requests to the task that owns the replica.
#[derive(Clone, Debug)]
pub struct Handle {
    requests: mpsc::Sender<CallerMessage>,
    peers: mpsc::Sender<PeerEvent>,
    replica_state: watch::Receiver<ReplicaState>,
    leadership: watch::Receiver<Leadership>,
    revision: watch::Receiver<i64>,
    users: watch::Receiver<Users>,
    key_auth: watch::Receiver<Auth>,
    tasks: watch::Receiver<Arc<PublishedTasks>>,
    /// Large key-value operations queue on this lock while another one is in flight.
    pub(crate) large_op_lock: std::sync::Arc<tokio::sync::Mutex<()>>,
    /// The state database thread. The driver sets this before serving any request.
    pub(crate) state_db: Arc<OnceLock<StateThread>>,
    progress: Arc<AtomicU64>,
}

impl std::fmt::Debug for CallerMessage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            CallerMessage::Request(request, _) => request.fmt(f),
            CallerMessage::Query(..) => f.write_str("Query"),
        }
    }
}

impl Handle {
    /// Submits an operation and waits until it is applied locally. The caller must set its own timeout. If the caller
    /// stops waiting, a pending claim is not given a job.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn request(&self, proposal: Proposal<impl Into<group::GroupOp>>) -> Result<Applied<Reply>, RequestError> {
        self.ask(proposal.into()).await.map(applied)
    }

    /// Submits a batch of numbered operations. Each outcome is sent to `to` with its number, or dropped if `to` is
    /// full.
    ///
    /// # Errors
    /// On error, none of the operations were submitted.
    pub fn request_all(
        &self,
        proposals: Vec<(u64, Proposal)>,
        to: &mpsc::Sender<(u64, Outcome)>,
    ) -> Result<(), RequestError> {
        let permits = self.requests.try_reserve_many(proposals.len()).map_err(|e| match e {
            mpsc::error::TrySendError::Full(()) => RequestError::QueueFull,
            mpsc::error::TrySendError::Closed(()) => RequestError::Stopping,
        })?;
        for (permit, (number, proposal)) in permits.zip(proposals) {
            permit.send(CallerMessage::Request(proposal.into(), Waiter::Stream(number, to.clone())));
        }
        Ok(())
    }

    /// Submits a control request, such as a leadership transfer, and returns the log index at which it took effect. The
    /// caller must set its own timeout.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn control(&self, control: Control) -> Result<Index, RequestError> {
        let Answer::Index(index) = self.ask(Request::Control(control)).await? else {
            unreachable!("not the answer to a control")
        };
        Ok(index)
    }

    /// Recovers the group, using this node's replica as the starting point.
    pub(crate) async fn recover(
        &self,
        recovery_request: RecoveryRequest,
        lineage: Lineage,
    ) -> Result<RecoveryOutcome, RequestError> {
        let Answer::Recovered(kept) = self.ask(Request::Recover(Box::new((recovery_request, lineage)))).await? else {
            unreachable!("not the answer to a recovery")
        };
        Ok(kept)
    }

    /// Asks for a write of the state database as soon as this entry is applied.
    pub(crate) async fn write_through(&self, index: Index) -> Result<(), RequestError> {
        self.ask(Request::WriteThrough(index)).await.map(drop)
    }

    /// Freezes and verifies the state database. It stays frozen until the result is dropped.
    pub(crate) async fn freeze(&self) -> Result<Arc<Sealed>, RequestError> {
        let Answer::Backup(sealed) = self.ask(Request::Backup).await? else {
            unreachable!("not the answer to a backup")
        };
        Ok(sealed)
    }

    /// Reads from the state database. If a record is corrupt, requests a repair, waits briefly for it and retries.
    pub(crate) async fn read_state<T: Send + 'static>(
        &self,
        mut read: impl FnMut(&Connection) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let thread = self.state_db.get().expect("the drivers are made before any request is served");
        // The record that we last had repaired. If the same record fails again, we give up.
        let mut repaired = None;
        loop {
            let outcome;
            (outcome, read) = thread.read(move |conn| Ok((read(conn), read))).await?;
            match outcome {
                Err(StorageError::CorruptRecord(record, _))
                    if repaired.as_ref() != Some(&record)
                        && self.ask(Request::Repair(record.clone())).await.is_ok() =>
                {
                    repaired = Some(record);
                }
                outcome => return outcome.map_err(|error| error.in_group(thread.group)),
            }
        }
    }

    async fn ask(&self, request: Request) -> Result<Answer, RequestError> {
        let (answer, answered) = oneshot::channel();
        self.send(CallerMessage::Request(request, Waiter::One(answer)))?;
        answered.await.map_err(|_| RequestError::Stopping)?.map_err(RequestError::Refused)
    }

    fn send(&self, request: CallerMessage) -> Result<(), RequestError> {
        self.requests.try_send(request).map_err(|e| match e {
            mpsc::error::TrySendError::Full(_) => RequestError::QueueFull,
            mpsc::error::TrySendError::Closed(_) => RequestError::Stopping,
        })
    }

    /// Runs `query` on the replica and returns the result. `query` also gets the last persisted index.
    ///
    /// # Errors
    /// The node is stopping.
    pub async fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Replica, Index) -> T + Send + 'static,
    ) -> Result<T, RequestError> {
        self.query_with(Vec::new(), query).await
    }

    /// Like [`Handle::query`], but makes the given key-value store values available to the replica during the query.
    pub(crate) async fn query_with<T: Send + 'static>(
        &self,
        values: Vec<(u64, Bytes)>,
        query: impl FnOnce(&Replica, Index) -> T + Send + 'static,
    ) -> Result<T, RequestError> {
        let answer = self.query_untyped(values, Box::new(|replica, persisted| Box::new(query(replica, persisted))));
        Ok(*answer.await?.downcast().expect("the query returns this type"))
    }

    /// The non-generic part of a query, split out so that it is only compiled once.
    fn query_untyped(
        &self,
        values: Vec<(u64, Bytes)>,
        query: UntypedQuery,
    ) -> BoxFuture<'_, Result<Box<dyn Any + Send>, RequestError>> {
        Box::pin(async move {
            let (answer, answered) = oneshot::channel();
            let query: Query = Box::new(move |replica, persisted| {
                let _ = answer.send(query(replica, persisted)); // The caller may have given up.
            });
            self.requests.send(CallerMessage::Query(values, query)).await.map_err(|_| RequestError::Stopping)?;
            answered.await.map_err(|_| RequestError::Stopping)
        })
    }

    /// Offers values to the replica's cache, since they may be read again soon.
    pub(crate) fn offer(&self, values: Vec<(u64, Bytes)>) {
        let _ = self.send(CallerMessage::Query(values, Box::new(|_, _| ()))); // Skipped if the queue is full.
    }

    /// Delivers a peer's message, along with the peer's clock reading. Waits while the queue is full.
    pub async fn deliver(&self, message: Envelope, unix_ms: LogTime) {
        let _ = self.peers.send(PeerEvent::Message(message, unix_ms)).await; // Fails only when the node stops.
    }

    pub async fn peer_disk_space(&self, peer: NodeId, low: Option<DiskSpace>) {
        let _ = self.peers.send(PeerEvent::DiskSpace(peer, low)).await; // As above.
    }

    /// Reports the newest log format that a peer can read, and its memory budget for jobs and keys.
    pub async fn peer_hello(&self, peer: NodeId, format: u32, state_bytes: u64) {
        let _ = self.peers.send(PeerEvent::Hello(peer, format, state_bytes)).await; // As above.
    }

    /// Reports that messages in flight to a peer were lost.
    pub async fn link_lost(&self, peer: NodeId) {
        let _ = self.peers.send(PeerEvent::LinkLost(peer)).await; // As above.
    }

    /// Like [`Handle::link_lost`], for when the peer or its host closed the connection.
    pub async fn peer_gone(&self, peer: NodeId) {
        let _ = self.peers.send(PeerEvent::Gone(peer)).await; // As above.
    }

    /// Reports that the leader's API port is not responding.
    pub(crate) async fn forward_failed(&self, leader: NodeId) {
        let _ = self.peers.send(PeerEvent::ForwardFailed(leader)).await; // As above.
    }

    pub(crate) async fn set_certificate_expired(&self, node: NodeId, is_expired: bool) {
        let _ = self.peers.send(PeerEvent::CertificateExpired(node, is_expired)).await; // As above.
    }

    /// Returns a counter that increases whenever the replica runs with no log write outstanding. It stops if the
    /// replica is frozen or a log write hangs. It also stops while the replica is idle, so call [`Handle::wake`] first.
    pub(crate) fn progress(&self) -> u64 {
        self.progress.load(Ordering::Relaxed)
    }

    /// Wakes the replica if it is idle.
    pub(crate) fn wake(&self) {
        let _ = self.send(CallerMessage::Query(Vec::new(), Box::new(|_, _| {}))); // A full queue is not idle.
    }

    #[must_use]
    pub fn replica_state(&self) -> watch::Receiver<ReplicaState> {
        self.replica_state.clone()
    }

    pub(crate) fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Returns this node's current view of the users. Do not hold it across an await.
    #[must_use]
    pub fn users(&self) -> watch::Ref<'_, Users> {
        self.users.borrow()
    }

    /// Returns this node's current view of the key-value store's users and roles. Do not hold it across an await.
    #[must_use]
    pub fn key_auth(&self) -> watch::Ref<'_, Auth> {
        self.key_auth.borrow()
    }

    /// Returns the tasks that this replica has applied.
    pub(crate) fn tasks(&self) -> Arc<PublishedTasks> {
        Arc::clone(&self.tasks.borrow())
    }

    #[must_use]
    pub fn watch_users(&self) -> watch::Receiver<Users> {
        self.users.clone()
    }

    /// Returns a receiver for the local key-value store's revision.
    #[must_use]
    pub fn revision(&self) -> watch::Receiver<i64> {
        self.revision.clone()
    }
}

/// The driver's side of a [`Handle`]'s channels.
#[derive(Debug)]
pub struct Inbox {
    pub(crate) requests: mpsc::Receiver<CallerMessage>,
    pub(crate) peers: mpsc::Receiver<PeerEvent>,
    pub(crate) replica_state: watch::Sender<ReplicaState>,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) revision: watch::Sender<i64>,
    pub(crate) users: watch::Sender<Users>,
    pub(crate) key_auth: watch::Sender<Auth>,
    pub(crate) tasks: watch::Sender<Arc<PublishedTasks>>,
    pub(crate) state_db: Arc<OnceLock<StateThread>>,
    pub(crate) progress: Arc<AtomicU64>,
}

/// Creates a handle and the matching inbox for the driver.
#[must_use]
pub fn channel() -> (Handle, Inbox) {
    let (requests, requests_inbox) = mpsc::channel(REQUESTS_MAX);
    let (peers, peers_inbox) = mpsc::channel(MESSAGES_MAX);
    let (replica_state, state_receiver) = watch::channel(ReplicaState::default());
    let (leadership, leadership_receiver) = watch::channel(Leadership::default());
    let (revision, revision_receiver) = watch::channel(0);
    let (users, users_receiver) = watch::channel(Users::default());
    let (key_auth, key_auth_receiver) = watch::channel(Auth::default());
    let (tasks, tasks_receiver) = watch::channel(Arc::default());
    let handle = Handle {
        requests,
        peers,
        replica_state: state_receiver,
        leadership: leadership_receiver,
        revision: revision_receiver,
        users: users_receiver,
        key_auth: key_auth_receiver,
        tasks: tasks_receiver,
        large_op_lock: Default::default(),
        state_db: Arc::default(),
        progress: Arc::default(),
    };
    let progress = Arc::clone(&handle.progress);
    let state_db = Arc::clone(&handle.state_db);
    (
        handle,
        Inbox {
            requests: requests_inbox,
            peers: peers_inbox,
            replica_state,
            leadership,
            revision,
            users,
            key_auth,
            tasks,
            state_db,
            progress,
        },
    )
}
