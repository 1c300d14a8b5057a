//! The etcd services' interface to a group's key-value store. It identifies the sender, serves reads locally, and
//! forwards writes to the leader.
//!
//! The *caller* is the client as this node authenticated it. The *sender* is the caller's identity in the store: an
//! etcd user or anonymous, possibly restricted to certain key prefixes. A large operation is applied in several steps,
//! called *pieces*.

use std::{
    ops::Deref,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use prost::Message as _;
use raftdeck_keys::{Action, Auth, Delete, Keys, LeaseId, Op, Outcome, Refusal, Reply, Rights, Scan, Sender};
use raftdeck_placement::Table;
use raftdeck_platform::clock::wall_ms;
use raftdeck_raft::GroupId;
use raftdeck_replica::group::{Refused, audited::outcome_of_keys};
use raftdeck_shared::{
    client::{Client, ClientError, Forwarded, LEADER_HEADER},
    cluster_time,
    etcd::etcdserverpb::ResponseHeader,
    wire,
};
use raftdeck_state_machine::{decode, digest, encode};
use raftdeck_users::audit::Note;
use tokio::{
    sync::{Mutex, Semaphore},
    time::{Instant, timeout},
};
use tonic::{Code, Request, Status};

use super::{
    errors::{is_no_leader, no_leader, refused, reply_too_large, stopped, timed_out, too_many},
    feed::Feed,
    leader::execute,
    login::Logins,
    pages::Pages,
    reader,
    shares::KeyMemory,
    values,
};
use crate::{
    access::{Caller, Refusals},
    api::call::{PendingWrite, WRITE_TIMEOUT, audit::outcome_of_error},
    context::GroupContext,
    handle::{Control, Handle, ReplicaState, RequestError},
    net::transport::Timeouts,
};

/// How long a write waits for other clients' large operations to finish.
const BUSY_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a paused slow-motion clock may delay a call to the leader.
const PAUSED_CLOCK_TIMEOUT: Duration = Duration::from_secs(3600);

/// How long a call waits for a leader, before either failing or continuing without one.
const LEADER_WAIT_TIMEOUT: Duration = Duration::from_secs(1);

/// The estimated memory per key in a reply under construction. The key's name is shared with the store.
const REPLY_KEY_BYTES: u64 = 200;

/// If a request sets this header, it fails when the node has no leader.
const NEEDS_LEADER: &str = "hasleader";

/// A handle to the group's key-value store, acting on behalf of one sender.
#[derive(Clone, Debug)]
pub(crate) struct Store {
    shared: Arc<Shared>,
    pub(super) sender: Sender,
    /// `None` for the node's own operations.
    pub(super) caller: Option<Arc<Caller>>,
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub(super) context: Arc<GroupContext>,
    pub(super) feed: Arc<Feed>,
    /// A client for forwarding writes to the leader. Its sessions keep a retry from repeating a write.
    client: Client,
    cluster_id: u64,
    pub(super) logins: Logins,
    /// Logs wrong passwords, even without TLS.
    pub(super) refusals: Refusals,
    pub(super) pages: Pages,
    pub(super) key_memory: KeyMemory,
    /// Permits one snapshot at a time.
    pub(super) snapshots: Arc<Semaphore>,
    /// Each [`Store::catch_up`] round asks the leader once for its applied index. This is the number of the last round
    /// that started, and `finished_round` is the number of the last round that succeeded.
    started_round: AtomicU64,
    finished_round: Mutex<u64>,
}

/// How to treat an invalid login token.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TokenCheck {
    MustBeValid,
    /// The token may be left over from when authentication was on.
    IgnoreIfAuthIsOff,
}

impl Deref for Store {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

impl Store {
    pub(super) fn new(context: Arc<GroupContext>, client: Client) -> Store {
        let shared = Shared {
            cluster_id: digest(&context.cluster.cluster_id),
            logins: Logins::new(&context.cluster.keys),
            context,
            client,
            feed: Arc::default(),
            refusals: Refusals::default(),
            pages: Pages::default(),
            key_memory: KeyMemory::default(),
            snapshots: Arc::new(Semaphore::new(1)),
            started_round: AtomicU64::default(),
            finished_round: Mutex::default(),
        };
        Store { shared: Arc::new(shared), sender: Sender::Anonymous, caller: None }
    }

    pub(super) fn handle(&self) -> &Handle {
        &self.context.handle
    }

    pub(super) fn for_sender(&self, sender: Sender) -> Store {
        Store { sender, ..self.clone() }
    }

    /// Identifies a request's sender, and returns a store that acts on its behalf. Fails if the token is invalid, or if
    /// the request requires a leader and there is none.
    pub(super) fn enter<T>(&self, request: &Request<T>) -> impl Future<Output = Result<Store, Status>> {
        // The future must not hold the request, because a stream is not `Sync`.
        self.enter_as(Arc::new(Caller::from_request(request)), needs_leader(request))
    }

    fn enter_as(&self, caller: Arc<Caller>, needs_leader: bool) -> BoxFuture<'_, Result<Store, Status>> {
        Box::pin(async move {
            let entered =
                |sender| Store { shared: Arc::clone(&self.shared), sender, caller: Some(Arc::clone(&caller)) };
            if !self.has_replica(self.context.table.borrow().as_ref()) {
                return Err(self.no_replica());
            }
            if needs_leader {
                let mut replica_state = self.handle().replica_state();
                let elected = timeout(
                    self.context.scaled(LEADER_WAIT_TIMEOUT),
                    replica_state.wait_for(|replica_state| replica_state.leader.is_some()),
                );
                elected.await.map(drop).map_err(|_| no_leader())?;
            }
            if let Ok(sender) = self.sender_of(&caller, TokenCheck::MustBeValid) {
                return Ok(entered(sender));
            }
            // The user may have been created after our last applied entry, so catch up and try again.
            self.try_catch_up().await;
            self.sender_of(&caller, TokenCheck::IgnoreIfAuthIsOff).map(entered).map_err(refused)
        })
    }

    /// Determines the caller's identity in this group's store. This combines the caller's key prefixes, this group's
    /// etcd users, and group 1's authentication (see [`Store::guarding_group`]).
    fn sender_of(&self, caller: &Caller, token_check: TokenCheck) -> Result<Sender, Refusal> {
        // In a guarded group, the caller must be group 1's root. It then acts anonymously, as this group has auth off.
        let sender = if let Some(first) = self.guarding_group() {
            let auth = first.key_auth();
            auth.rights(&self.identify(caller, &auth).ok_or(Refusal::InvalidToken)?)?.check_root()?;
            Sender::Anonymous
        } else {
            let auth = self.handle().key_auth();
            match self.identify(caller, &auth) {
                Some(sender) => sender,
                None if token_check == TokenCheck::IgnoreIfAuthIsOff
                    && !auth.is_enabled
                    && !caller.must_be_etcd_user() =>
                {
                    Sender::Anonymous
                }
                None if caller.login_token.is_some() => return Err(Refusal::InvalidToken),
                None => return Err(Refusal::Denied),
            }
        };
        Ok(caller.principal.confine(sender))
    }

    /// Calls `may_see` with the caller's read rights. For features that reveal keys indirectly, such as the log view.
    pub(crate) fn may_read(&self, caller: &Caller, may_see: impl FnOnce(&Rights<'_>) -> bool) -> bool {
        let Ok(sender) = self.sender_of(caller, TokenCheck::MustBeValid) else { return false };
        // Without a replica, this node does not know the users of the group.
        let has_replica = self.has_replica(self.context.table.borrow().as_ref());
        has_replica && self.handle().key_auth().rights(&sender).is_ok_and(|rights| may_see(&rights))
    }

    /// Returns the caller's etcd identity. Returns `None` if the caller's token is invalid, or if the caller must be an
    /// etcd user but is not.
    fn identify(&self, caller: &Caller, auth: &Auth) -> Option<Sender> {
        let sender =
            self.logins.identify(caller.login_token.as_deref(), caller.principal.certified_name(), auth, wall_ms)?;
        let is_etcd_user = || auth.is_enabled && auth.rights(&sender).is_ok();
        if caller.must_be_etcd_user() && !is_etcd_user() { None } else { Some(sender) }
    }

    /// Admits a call that needs no etcd user. If the caller was only let in through etcd auth, it must still be a user.
    pub(super) async fn admit<T>(&self, request: &Request<T>) -> Result<(), Status> {
        if Caller::from_request(request).must_be_etcd_user() { self.enter(request).await.map(drop) } else { Ok(()) }
    }

    /// Returns group 1 if it has authentication enabled and this group does not. In that case, only group 1's root may
    /// use this group's keys.
    pub(super) fn guarding_group(&self) -> Option<&Handle> {
        let is_open = self.context.group != GroupId::FIRST && !self.handle().key_auth().is_enabled;
        self.context.handles.first().filter(|first| is_open && first.key_auth().is_enabled)
    }

    /// Returns whether this node has a replica of this group. Every node has a replica of group 1.
    fn has_replica(&self, table: Option<&Table>) -> bool {
        let (group, node) = (self.context.group, self.context.node);
        group == GroupId::FIRST || table.is_some_and(|table| table.groups()[&group].replicas.contains(&node))
    }

    /// Returns an error that redirects the client to another node, which is named in a header.
    fn no_replica(&self) -> Status {
        let mut status = Status::unavailable(format!(
            "this node has no replica of group {}, and so no leader",
            self.context.group.0
        ));
        let other = self.context.redirect(None).and_then(|node| self.context.book.find(node)?.api.parse().ok());
        if let Some(address) = other {
            status.metadata_mut().insert(LEADER_HEADER, address);
        }
        status
    }

    /// Waits until our replica is moved away or this node is removed. After that, a watch would get no more events.
    pub(super) async fn moved_away(&self) -> Status {
        let mut table = self.context.table.subscribe();
        let mut is_removed = self.context.is_removed.subscribe();
        tokio::select! {
            _ = table.wait_for(|table| !self.has_replica(table.as_ref())) => {}
            _ = is_removed.wait_for(|is_removed| *is_removed) => {}
        }
        self.no_replica()
    }

    /// Like [`Store::enter`], but requires the `root` role. For calls that are not checked as operations.
    pub(super) async fn enter_as_root<T>(&self, request: &Request<T>) -> Result<Store, Status> {
        self.try_catch_up().await;
        let store = self.enter(request).await?;
        store.check(|rights| rights.check_root())?;
        Ok(store)
    }

    /// Checks the sender's rights against our local state.
    pub(super) fn check(&self, check: impl FnOnce(&Rights<'_>) -> Result<(), Refusal>) -> Result<(), Status> {
        self.check_still_admitted()?;
        self.handle().key_auth().rights(&self.sender).and_then(|rights| check(&rights)).map_err(refused)
    }

    /// Checks that the caller is still admitted. A stream can outlive the authentication that let its caller in.
    fn check_still_admitted(&self) -> Result<(), Status> {
        self.caller.iter().try_for_each(|caller| caller.check_unchanged())?;
        let needs_auth = self.caller.as_ref().is_some_and(|caller| caller.must_be_etcd_user());
        let has_ended = needs_auth && !self.handle().key_auth().is_enabled && self.guarding_group().is_none();
        if has_ended { Err(refused(Refusal::Denied)) } else { Ok(()) }
    }

    /// Executes an operation. Reads are linearizable, and writes take effect only once, even across a leader failure.
    pub(super) fn run(&self, op: Op) -> BoxFuture<'_, Result<Reply, Status>> {
        Box::pin(async move {
            if op.only_reads() {
                self.catch_up().await?;
                return self.read_locally(op).await;
            }
            let op = self.prepare(op)?;
            // Permissions are enforced on apply. This early check keeps large denied operations out of the log.
            let check = || {
                self.check(|rights| match op.split().1 {
                    Op::Do(action) | Op::Large(action) => rights.check_action(action),
                    Op::Auth(_) => rights.check_root(),
                    _ => Ok(()),
                })
            };
            // Our copy of the permissions may be stale, so catch up before refusing.
            if check().is_err() {
                self.catch_up().await?;
                check()?;
            }
            // Refuse operations that exceed a size limit or the user's share, before they reach the log.
            if let Op::Do(Action::Delete(Delete { span, .. })) = op.split().1
                && span.single().is_none()
            {
                let span = span.clone();
                self.query(move |keys| keys.check_delete(&span)).await?.map_err(refused)?;
            }
            if let Op::Do(action) | Op::Large(action) = op.split().1
                && action.needs_many_values()
            {
                let (action, bytes_max) = (action.clone(), self.context.budget.state_bytes / 4);
                self.query(move |keys| keys.check_values(&action, bytes_max))
                    .await?
                    .map_err(Status::resource_exhausted)?;
            }
            if op.adds()
                && let Some(caller) = &self.caller
            {
                self.key_memory
                    .check_share(self.handle(), &caller.principal, &self.context.observer.counts.refusals)
                    .await?;
            }
            let write =
                self.caller.as_ref().map(|caller| PendingWrite::begin(&self.context, caller, op.weight_bytes(), None));
            let _write = write.transpose().map_err(|_| too_many())?;
            // Propose the write, wrapped in an audit entry if it needs one.
            let Some(mut record) = self.record_of(&op).map(Box::new) else {
                return self.propose(op, None).await.and_then(accepted);
            };
            let note = record.replicate(&self.context);
            let reply = self.propose(op, Some(note)).await;
            let outcome = match &reply {
                Ok(reply) => outcome_of_keys(reply),
                Err(status) if is_no_leader(status) => None,
                Err(status) => outcome_of_error(status),
            };
            record.end(&self.context, outcome);
            accepted(reply?)
        })
    }

    /// Submits a write to the leader. If it is applied in pieces, waits for the last one.
    async fn propose(&self, op: Op, audit: Option<Box<Note>>) -> Result<Reply, Status> {
        let until = Instant::now() + BUSY_TIMEOUT;
        loop {
            // Run the write locally if we lead. Forward it if we do not, or if we have just lost the leadership.
            let here = if self.leads() { self.run_locally(op.clone(), audit.clone()).await? } else { None };
            let reply = match here {
                Some(reply) => reply,
                None => Box::pin(self.forward(&op, audit.as_deref())).await?,
            };
            match reply.outcome {
                Err(Refusal::Busy) if Instant::now() < until => {} // Retry. The leader makes it wait for its turn.
                Ok(Outcome::Begun { index }) => return Box::pin(self.wait_for_large_reply(index)).await,
                _ => return Ok(reply),
            }
        }
    }

    /// Waits for the large operation that began at `index` to finish. Times out if this node stops applying entries.
    async fn wait_for_large_reply(&self, index: u64) -> Result<Reply, Status> {
        let mut replica_state = self.handle().replica_state();
        loop {
            let ReplicaState { applied, keys_in_flight, .. } = *replica_state.borrow();
            // The operation has finished once we have applied its first entry and it is no longer in flight.
            if applied >= index && keys_in_flight != Some(index) {
                let mut reply = self.query(move |keys| keys.reply_to(index).cloned()).await?.ok_or_else(timed_out)?;
                let is_complete = values::complete_reply(self.handle(), &mut reply).await.unwrap_or(false);
                return if is_complete { Ok(reply) } else { Err(timed_out()) };
            }
            let advanced = timeout(
                self.context.scaled(WRITE_TIMEOUT),
                replica_state.wait_for(|replica_state| replica_state.applied > applied),
            );
            advanced.await.map_err(|_| timed_out())?.map_err(|_| stopped())?;
        }
    }

    /// Serves a read from local state, which may lag behind the leader.
    pub(super) fn read_locally(&self, op: Op) -> BoxFuture<'_, Result<Reply, Status>> {
        Box::pin(async move { self.scan(op, Scan::new).await })
    }

    /// Like [`Store::read_locally`], but `begin` chooses how to scan.
    pub(super) async fn scan(&self, op: Op, begin: fn(Op) -> Scan) -> Result<Reply, Status> {
        let op = self.prepare(op)?;
        loop {
            let reply = reader::read(self.handle(), begin(op.clone()), self.reply_keys_max()).await?;
            self.check_not_wiped()?;
            let mut reply = accepted(reply.ok_or_else(|| self.too_many_keys())?)?;
            if let Ok(Outcome::Done(done)) = &reply.outcome
                && done.bytes() > self.reply_bytes_max()
            {
                return Err(reply_too_large(done.bytes(), self.reply_bytes_max()));
            }
            // If a compaction removed a value, retry. The next attempt either reads newer keys or is refused.
            if values::complete_reply(self.handle(), &mut reply).await? {
                return Ok(reply);
            }
        }
    }

    pub(super) fn reply_bytes_max(&self) -> usize {
        self.context.cluster.keys.reply_bytes_max.min(self.values_bytes_max())
    }

    /// Returns the maximum number of bytes to read from disk for one reply or revision.
    pub(super) fn values_bytes_max(&self) -> usize {
        self.context.budget.state_bytes as usize * 2
    }

    /// Returns the maximum number of keys in a reply. This is more than the store can hold, so only a transaction that
    /// reads the same keys repeatedly can reach it.
    pub(super) fn reply_keys_max(&self) -> usize {
        (self.context.budget.state_bytes / REPLY_KEY_BYTES) as usize
    }

    pub(super) fn too_many_keys(&self) -> Status {
        let limit = self.reply_keys_max();
        Status::resource_exhausted(format!("the reply has more than {limit} keys, the limit by the memory budget"))
    }

    /// Runs `query` on the local key-value store, without checking permissions.
    pub(super) async fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Keys) -> T + Send + 'static,
    ) -> Result<T, Status> {
        let found =
            self.handle().query(|replica, _| query(&replica.machine().service().keys)).await.map_err(|_| stopped())?;
        self.check_not_wiped().map(|()| found)
    }

    /// Fails if the replica is resyncing. We must not return its data, since both keys and users may be missing.
    fn check_not_wiped(&self) -> Result<(), Status> {
        if self.handle().replica_state().borrow().is_wiped {
            return Err(Status::unavailable("this node is resyncing; ask another one"));
        }
        Ok(())
    }

    /// Returns the reason why the store is refusing new keys, or `None` if it has room.
    pub(super) async fn why_full(&self) -> Result<Option<String>, Status> {
        let bytes_max = self.context.effective_file().keys.store_bytes();
        let query = self.handle().query(move |replica, _| {
            // Probe the memory limit with a lease grant, as an example of a small write. We never propose it.
            let grant = Op::Grant { lease: LeaseId::NONE, ttl_s: 1 };
            (replica.machine().service().keys.full(bytes_max), replica.lacks_memory(&grant.into(), || 0))
        });
        let (full, memory) = query.await.map_err(|_| stopped())?;
        Ok(full.or_else(|| memory.map(|used| used.describe(self.context.book.name_of(used.node), None))))
    }

    /// Validates an operation against the limits, and attaches the sender to it.
    fn prepare(&self, op: Op) -> Result<Op, Status> {
        self.check_still_admitted()?;
        let settings = &self.context.cluster.keys;
        op.validate(settings.txn_operations_max).map_err(refused)?;
        if op.weight_bytes() > settings.request_bytes_max {
            return Err(Status::invalid_argument("etcdserver: request is too large"));
        }
        // The store would refuse this too, but with etcd's message, which does not name the permitted prefixes. Give a
        // better message, except to etcd clients, which depend on the original.
        if let (Sender::Within { spans, .. }, Op::Do(action), Some(caller)) = (&self.sender, &op, &self.caller)
            && !caller.is_at_etcd_port
            && Rights::within(spans).check_action(action).is_err()
        {
            return caller.log_if_refused(Err(caller.principal.prefix_denial("use these keys")));
        }
        Ok(op.sent_by(&self.sender))
    }

    pub(super) fn leads(&self) -> bool {
        self.handle().replica_state().borrow().leads
    }

    /// Executes an operation locally. Returns `None` if it definitely had no effect and another node may be the leader.
    async fn run_locally(&self, op: Op, audit: Option<Box<Note>>) -> Result<Option<Reply>, Status> {
        let unknown = || Status::unavailable("etcdserver: request timed out, possibly due to previous leader failure");
        let executed = pin!(execute(self.handle(), op, None, audit));
        match cluster_time::timeout(self.context.scaled(WRITE_TIMEOUT), executed).await {
            Some(Ok(reply)) => Ok(reply.ok()), // There is no session that could refuse the call.
            Some(Err(RequestError::Refused(Refused::Unknown) | RequestError::Stopping)) | None => Err(unknown()),
            Some(Err(RequestError::Refused(Refused::Overloaded { .. }) | RequestError::QueueFull)) => Err(too_many()),
            // An audience has just seen this entry being overwritten, so it must not return through the new leader.
            Some(Err(RequestError::Refused(lost @ Refused::Superseded))) if cluster_time::is_controlled() => {
                Err(Status::aborted(lost.to_string()))
            }
            Some(Err(RequestError::Refused(_))) => Ok(None),
        }
    }

    /// Sends a write to the leader.
    async fn forward(&self, op: &Op, audit: Option<&Note>) -> Result<Reply, Status> {
        let operation = encode(op, 64 + op.weight_bytes()).into();
        let audit = audit.map(|note| encode(note, 256).into()).unwrap_or_default();
        let origin = self
            .caller
            .as_ref()
            .map(|caller| caller.origin(self.context.node).encode_to_vec().into())
            .unwrap_or_default();
        let request = wire::KeysRequest { operation, audit, origin, session: None };
        let limit = self.context.scaled(WRITE_TIMEOUT);
        let reply = if cluster_time::is_controlled() {
            // The client's timeout runs in real time, which keeps passing while the cluster clock is paused.
            let call = Box::pin(self.client.call(request, PAUSED_CLOCK_TIMEOUT));
            cluster_time::timeout(limit, call).await.ok_or_else(timed_out)?
        } else {
            self.client.call(request, limit).await
        };
        decode_reply(&reply.map_err(status_of)?)
    }

    pub(super) fn header(&self, revision: i64) -> Option<ResponseHeader> {
        let raft_term = self.handle().replica_state().borrow().term;
        Some(ResponseHeader { cluster_id: self.cluster_id, member_id: self.context.node.0, revision, raft_term })
    }

    /// Returns the local revision, which may lag behind the leader's.
    pub(super) fn revision(&self) -> i64 {
        *self.handle().revision().borrow()
    }

    /// Waits until this node has applied everything that any node has acknowledged so far (Raft's read index).
    ///
    /// Only one round runs at a time. It serves all callers that arrived before it started.
    pub(super) fn catch_up(&self) -> BoxFuture<'_, Result<(), Status>> {
        Box::pin(async move {
            let round_at_arrival = self.started_round.load(Ordering::SeqCst);
            let caught_up = async {
                let mut finished = self.finished_round.lock().await;
                // A round that started before we arrived may have missed a write that we must see. So we run our own
                // round, unless a later one has succeeded while we waited for the lock.
                if *finished <= round_at_arrival {
                    let round = self.started_round.fetch_add(1, Ordering::SeqCst) + 1;
                    Box::pin(self.reach_leader()).await?;
                    *finished = round;
                }
                Ok(())
            };
            cluster_time::timeout(self.context.scaled(WRITE_TIMEOUT), pin!(caught_up)).await.ok_or_else(no_leader)?
        })
    }

    /// Runs one round of [`Store::catch_up`]. A leader confirms its leadership. A follower asks the leader for its
    /// applied index, and waits until it has applied that index too.
    async fn reach_leader(&self) -> Result<(), Status> {
        // Any read gives us the leader's applied index, even a refused one.
        let operation = encode(&Op::Lease { lease: LeaseId::NONE }, 64).into();
        let request = wire::KeysRequest { operation, ..Default::default() };
        let mut leadership = self.handle().leadership();
        let outcome = loop {
            leadership.mark_unchanged();
            if self.leads() && self.handle().control(Control::Read).await.is_ok() {
                return Ok(());
            }
            // Our caller limits the time. The old leader may never answer, so start again after an election.
            let read = self.context.forward(Forwarded::KeysRead(&request), Timeouts::within(PAUSED_CLOCK_TIMEOUT));
            tokio::select! {
                outcome = read => break outcome.map_err(status_of)?,
                changed = leadership.changed() => changed.map_err(|_| stopped())?,
            }
        };
        let wire::answer::Outcome::Keys(answer) = outcome else {
            return Err(Status::internal("the leader replied to another operation"));
        };
        let reply = decode_reply(&answer)?;
        self.handle()
            .replica_state()
            .wait_for(|replica_state| replica_state.applied >= answer.applied)
            .await
            .map_err(|_| stopped())?;
        self.handle().revision().wait_for(|own| *own >= reply.revision).await.map(drop).map_err(|_| stopped())
    }

    /// Like [`Store::catch_up`], but best effort. Without a leader, the caller continues with the local state.
    pub(super) async fn try_catch_up(&self) {
        let _ = timeout(self.context.scaled(LEADER_WAIT_TIMEOUT), self.catch_up()).await;
    }

    pub(super) fn has_leader(&self) -> bool {
        self.handle().replica_state().borrow().leader.is_some()
    }
}

pub(super) fn needs_leader<T>(request: &Request<T>) -> bool {
    request.metadata().get(NEEDS_LEADER).is_some_and(|value| value == "true")
}

/// Converts the failure of a call to the leader to etcd's error.
fn status_of(error: ClientError) -> Status {
    match error {
        ClientError::NotDone(_) => no_leader(),
        ClientError::Refused { code: Code::ResourceExhausted, .. } => too_many(),
        ClientError::Refused { code, message } => Status::new(code, message),
        ClientError::Unknown(_) => timed_out(),
    }
}

fn decode_reply(answer: &wire::KeysReply) -> Result<Reply, Status> {
    decode(&answer.reply).map_err(|error| Status::internal(format!("the reply of the leader: {error}")))
}

/// Turns a reply that holds a refusal into an error.
fn accepted(reply: Reply) -> Result<Reply, Status> {
    if let Err(refusal) = reply.outcome { Err(refused(refusal)) } else { Ok(reply) }
}
