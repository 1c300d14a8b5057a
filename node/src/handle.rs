//! Sends requests and messages from the rest of the process to the task that owns the replica.
//!
//! Messages of peers and requests of clients have separate queues, both bounded. If there are too many requests, their
//! queue is full and they are refused, but heartbeats are not delayed. The state that other tasks wait for, such as the
//! applied index, is published as a [`ReplicaState`], so that they need not poll.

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
use raftdeck_raft::{Envelope, Index, NodeId};
pub use raftdeck_replica::scheduler::{Control, Proposal};
use raftdeck_replica::{
    group::{self, Applied, Outcome, Refused, Replica, Reply, recovery::Order},
    scheduler::{Answer, Health, Request, Response},
    storage::{StorageError, rescue::recovery::Kept, snapshot::sealed::Sealed},
};
use raftdeck_shared::wire::DiskSpace;
use raftdeck_state_machine::LogFormat;
use raftdeck_users::Users;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_rusqlite::rusqlite::Connection;

use crate::runtime::state_thread::StateThread;

/// Most requests that wait for the replica; more are refused.
const REQUESTS_MAX: usize = 4096;

/// Most messages of peers that wait for the replica. While the queue is full, nothing is read from the peers' streams.
const MESSAGES_MAX: usize = 1024;

/// A function that reads the replica. It also gets the index up to which the state database is written.
pub(crate) type Query = Box<dyn FnOnce(&Replica, Index) + Send>;

/// A query that returns an answer of any type.
type UntypedQuery = Box<dyn FnOnce(&Replica, Index) -> Box<dyn Any + Send> + Send>;

/// The placement table as this node knows it; `None` with one group. The driver of group 1 publishes it.
pub type SharedTable = watch::Sender<Option<Table>>;

/// A request to the task that owns the replica.
pub(crate) enum FromCaller {
    Request(Request, Waiter),
    /// The replica first keeps these values of keys, by their places.
    Query(Vec<(u64, Bytes)>, Query),
}

/// The receiver of an outcome.
#[derive(Debug)]
pub(crate) enum Waiter {
    One(oneshot::Sender<Response>),
    /// A stream of many calls, and the number of this one.
    Stream(u64, mpsc::Sender<(u64, Outcome)>),
}

impl Waiter {
    /// Sends the outcome. It is lost if the caller no longer waits or its queue is full.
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

/// An event of the transport.
#[derive(Debug)]
pub(crate) enum FromPeer {
    /// A message, with the unix time in milliseconds that the peer's clock showed when it was sent.
    Message(Envelope, u64),
    /// Whether the peer is low on disk space.
    DiskSpace(NodeId, Option<DiskSpace>),
    /// The newest format of log entries that the peer reads, and its memory for jobs and keys; 0 if it does not say.
    Hello(NodeId, u32, u64),
    LinkLost(NodeId),
    Gone(NodeId),
    ForwardFailed(NodeId),
}

/// The state of the replica that other tasks wait for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaState {
    /// The newest applied index.
    pub applied: u64,
    /// The state database has everything up to this index.
    pub persisted: u64,
    /// This node leads.
    pub leads: bool,
    /// The leader, as far as this node knows.
    pub leader: Option<NodeId>,
    /// The present term.
    pub term: u64,
    /// This node hears its leader, or as leader a majority: what it has applied is not far behind.
    pub in_touch: bool,
    /// The replica is empty or damaged, or waits for its vote: a majority cannot count on it yet.
    pub is_resyncing: bool,
    /// The group was recovered without this replica, which has halted.
    pub is_superseded: bool,
    /// Its own disk stores no entries.
    pub is_disk_stalled: bool,
    pub is_commit_stalled: bool,
    /// The replica was emptied while the node runs, and has not reached its earlier state again.
    pub is_set_back: bool,
    /// The entry that began an operation on keys which continues in pieces.
    pub keys_in_flight: Option<u64>,
    pub format: LogFormat,
    /// See [`Replica::replicates_audit`].
    pub replicates_audit: bool,
    /// All nodes read records of certificates. In a log that was never used, this is so before `format` says it.
    pub records_certificates: bool,
    pub health: Health,
}

/// The part of [`ReplicaState`] that rarely changes. A task that watches it is not woken for each entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Leadership {
    pub(crate) leads: bool,
    pub(crate) leader: Option<NodeId>,
    pub(crate) term: u64,
}

/// Why a request has no answer.
#[derive(Clone, Debug, Error)]
pub enum RequestError {
    #[error(transparent)]
    Refused(#[from] Refused),
    /// The replica never saw it.
    #[error("more than {REQUESTS_MAX} requests are waiting")]
    QueueFull,
    /// The outcome is unknown.
    #[error("the node is stopping")]
    Stopping,
}

/// Sends requests to the task that owns the replica.
#[derive(Clone, Debug)]
pub struct Handle {
    requests: mpsc::Sender<FromCaller>,
    peers: mpsc::Sender<FromPeer>,
    replica_state: watch::Receiver<ReplicaState>,
    leadership: watch::Receiver<Leadership>,
    revision: watch::Receiver<i64>,
    users: watch::Receiver<Users>,
    key_auth: watch::Receiver<Auth>,
    /// The queue of large operations on keys that wait for the one in flight.
    pub(crate) keys_turn: std::sync::Arc<tokio::sync::Mutex<()>>,
    /// The driver sets it before it answers a request.
    pub(crate) state_db: Arc<OnceLock<StateThread>>,
    progress: Arc<AtomicU64>,
}

impl std::fmt::Debug for FromCaller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            FromCaller::Request(request, _) => request.fmt(f),
            FromCaller::Query(..) => f.write_str("Query"),
        }
    }
}

impl Handle {
    /// Requests an operation and waits until it is applied here. There is no time limit: the caller must set one. A
    /// claim gets no job when its caller has stopped waiting.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn request(&self, proposal: Proposal<impl Into<group::Op>>) -> Result<Applied<Reply>, RequestError> {
        self.ask(proposal.into()).await.map(applied)
    }

    /// Requests many operations. Their outcomes are sent to `to`, each with its number; an outcome is lost if `to` is
    /// full.
    ///
    /// # Errors
    /// None of them was requested.
    pub fn request_all(
        &self,
        proposals: Vec<(u64, Proposal)>,
        to: &mpsc::Sender<(u64, Outcome)>,
    ) -> Result<(), RequestError> {
        let places = self.requests.try_reserve_many(proposals.len()).map_err(|e| match e {
            mpsc::error::TrySendError::Full(()) => RequestError::QueueFull,
            mpsc::error::TrySendError::Closed(()) => RequestError::Stopping,
        })?;
        for (place, (number, proposal)) in places.zip(proposals) {
            place.send(FromCaller::Request(proposal.into(), Waiter::Stream(number, to.clone())));
        }
        Ok(())
    }

    /// Requests something other than an operation. Returns the log index at which it was done. There is no time
    /// limit: the caller must set one.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn control(&self, control: Control) -> Result<Index, RequestError> {
        let Answer::Index(index) = self.ask(Request::Control(control)).await? else {
            unreachable!("not the answer to a control")
        };
        Ok(index)
    }

    /// Continues the group from this node.
    pub(crate) async fn recover(&self, order: Order, lineage: Lineage) -> Result<Kept, RequestError> {
        let Answer::Recovered(kept) = self.ask(Request::Recover(Box::new((order, lineage)))).await? else {
            unreachable!("not the answer to a recovery")
        };
        Ok(kept)
    }

    /// Freezes and checks the state database. It stays frozen until the result is dropped.
    pub(crate) async fn freeze(&self) -> Result<Arc<Sealed>, RequestError> {
        let Answer::Backup(sealed) = self.ask(Request::Backup).await? else {
            unreachable!("not the answer to a backup")
        };
        Ok(sealed)
    }

    /// Reads from the state database. If a record is corrupt, waits a moment for its repair and reads again.
    pub(crate) async fn read_state<T: Send + 'static>(
        &self,
        mut read: impl FnMut(&Connection) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let thread = self.state_db.get().expect("the drivers are made before any request is served");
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
        self.send(FromCaller::Request(request, Waiter::One(answer)))?;
        answered.await.map_err(|_| RequestError::Stopping)?.map_err(RequestError::Refused)
    }

    fn send(&self, request: FromCaller) -> Result<(), RequestError> {
        self.requests.try_send(request).map_err(|e| match e {
            mpsc::error::TrySendError::Full(_) => RequestError::QueueFull,
            mpsc::error::TrySendError::Closed(_) => RequestError::Stopping,
        })
    }

    /// Calls `query` with the replica and the index up to which the state database is written, and returns its result.
    ///
    /// # Errors
    /// The node is stopping.
    pub async fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Replica, Index) -> T + Send + 'static,
    ) -> Result<T, RequestError> {
        self.query_with(Vec::new(), query).await
    }

    /// As [`Handle::query`]. The replica has these values of keys during the call.
    pub(crate) async fn query_with<T: Send + 'static>(
        &self,
        values: Vec<(u64, Bytes)>,
        query: impl FnOnce(&Replica, Index) -> T + Send + 'static,
    ) -> Result<T, RequestError> {
        let answer = self.query_untyped(values, Box::new(|replica, persisted| Box::new(query(replica, persisted))));
        Ok(*answer.await?.downcast().expect("the query returns this type"))
    }

    /// The part of a query that is compiled only once.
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
            self.requests.send(FromCaller::Query(values, query)).await.map_err(|_| RequestError::Stopping)?;
            answered.await.map_err(|_| RequestError::Stopping)
        })
    }

    /// Offers the replica values of keys that may be read again soon.
    pub(crate) fn offer(&self, values: Vec<(u64, Bytes)>) {
        let _ = self.send(FromCaller::Query(values, Box::new(|_, _| ()))); // A busy replica can do without.
    }

    /// Delivers a message of a peer, with the time that its clock showed. Waits while the queue is full.
    pub async fn deliver(&self, message: Envelope, unix_ms: u64) {
        let _ = self.peers.send(FromPeer::Message(message, unix_ms)).await; // Fails only when the node stops.
    }

    /// Reports whether a peer is low on disk space.
    pub async fn disk_space_read(&self, peer: NodeId, low: Option<DiskSpace>) {
        let _ = self.peers.send(FromPeer::DiskSpace(peer, low)).await; // As above.
    }

    /// Reports the newest format of log entries that a peer reads, and its memory for jobs and keys.
    pub async fn hello_read(&self, peer: NodeId, format: u32, state_bytes: u64) {
        let _ = self.peers.send(FromPeer::Hello(peer, format, state_bytes)).await; // As above.
    }

    /// Reports that the messages on their way to a peer are lost.
    pub async fn link_lost(&self, peer: NodeId) {
        let _ = self.peers.send(FromPeer::LinkLost(peer)).await; // As above.
    }

    /// As [`Handle::link_lost`]: the peer, or its host, has closed the connection.
    pub async fn peer_gone(&self, peer: NodeId) {
        let _ = self.peers.send(FromPeer::Gone(peer)).await; // As above.
    }

    /// Reports that the api port of the leader does not answer.
    pub(crate) async fn forward_failed(&self, leader: NodeId) {
        let _ = self.peers.send(FromPeer::ForwardFailed(leader)).await; // As above.
    }

    /// Counts the runs of the replica that have found no write of the log unfinished. The count stands still while the replica is
    /// frozen or its log hangs, and while it sleeps: see [`Handle::wake`].
    pub(crate) fn progress(&self) -> u64 {
        self.progress.load(Ordering::Relaxed)
    }

    /// Lets an idle replica run.
    pub(crate) fn wake(&self) {
        let _ = self.send(FromCaller::Query(Vec::new(), Box::new(|_, _| {}))); // With a full queue, it is not idle.
    }

    /// Watches the state that other tasks wait for.
    #[must_use]
    pub fn replica_state(&self) -> watch::Receiver<ReplicaState> {
        self.replica_state.clone()
    }

    pub(crate) fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// The users as this node knows them now. Do not hold them across an await.
    #[must_use]
    pub fn users(&self) -> watch::Ref<'_, Users> {
        self.users.borrow()
    }

    /// The users and roles of the keys as this node knows them now. Do not hold them across an await.
    #[must_use]
    pub fn key_auth(&self) -> watch::Ref<'_, Auth> {
        self.key_auth.borrow()
    }

    /// Watches the users.
    #[must_use]
    pub fn watch_users(&self) -> watch::Receiver<Users> {
        self.users.clone()
    }

    /// Watches the revision of the keys that this node has.
    #[must_use]
    pub fn revision(&self) -> watch::Receiver<i64> {
        self.revision.clone()
    }
}

/// The other ends of a [`Handle`].
#[derive(Debug)]
pub struct Inbox {
    pub(crate) requests: mpsc::Receiver<FromCaller>,
    pub(crate) peers: mpsc::Receiver<FromPeer>,
    pub(crate) replica_state: watch::Sender<ReplicaState>,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) revision: watch::Sender<i64>,
    pub(crate) users: watch::Sender<Users>,
    pub(crate) key_auth: watch::Sender<Auth>,
    pub(crate) state_db: Arc<OnceLock<StateThread>>,
    pub(crate) progress: Arc<AtomicU64>,
}

/// A handle, and what the driver needs to serve it.
#[must_use]
pub fn channel() -> (Handle, Inbox) {
    let (requests, requests_inbox) = mpsc::channel(REQUESTS_MAX);
    let (peers, peers_inbox) = mpsc::channel(MESSAGES_MAX);
    let (replica_state, state_sender) = watch::channel(ReplicaState::default());
    let (leadership, leadership_outbox) = watch::channel(Leadership::default());
    let (revision, revision_outbox) = watch::channel(0);
    let (users, users_outbox) = watch::channel(Users::default());
    let (key_auth, key_auth_outbox) = watch::channel(Auth::default());
    let handle = Handle {
        requests,
        peers,
        replica_state: state_sender,
        leadership: leadership_outbox,
        revision: revision_outbox,
        users: users_outbox,
        key_auth: key_auth_outbox,
        keys_turn: Default::default(),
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
            state_db,
            progress,
        },
    )
}
