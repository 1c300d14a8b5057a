//! The access of the services to a group's keys: it identifies the sender, reads locally, and forwards writes to the leader.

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
use raftdeck_platform::{clock::wall_ms, cluster_time};
use raftdeck_raft::GroupId;
use raftdeck_replica::group::{Refused, audited::outcome_of_keys};
use raftdeck_shared::{
    client::{Client, ClientError, LEADER_HEADER},
    etcd::etcdserverpb::ResponseHeader,
    wire,
};
use raftdeck_state_machine::{Feature, decode, digest, encode};
use raftdeck_users::audit::Note;
use tokio::{
    sync::{Mutex, Semaphore},
    time::{Instant, sleep, timeout},
};
use tonic::{Code, Request, Status};

use super::{
    errors::{is_no_leader, no_leader, refused, reply_too_large, stopped, timed_out, too_many},
    feed::Feed,
    leader::execute,
    login::Logins,
    pages::Pages,
    reader,
    shares::HeldKeys,
    values,
};
use crate::{
    access::{Caller, Refusals},
    api::call::{CHANGE_MAX, Call, audit::outcome_of_error},
    context::GroupContext,
    handle::{Control, Handle, ReplicaState, RequestError},
};

/// Time that a write waits for large operations of others.
const PIECES_MAX: Duration = Duration::from_secs(60);

/// In slow motion, how long a stopped clock may hold up a call to the leader.
const STANDSTILL_MAX: Duration = Duration::from_secs(3600);

/// Time that a call waits for a leader before it fails or continues without one.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(1);

/// Streams that require a leader end after this long without one.
const NO_LEADER_MAX: Duration = Duration::from_secs(3);

/// The memory of a key in a reply that is being made. Its name is shared with the store.
const REPLY_KEY_BYTES: u64 = 200;

/// With this header, a request fails if the node knows no leader.
const NEEDS_LEADER: &str = "hasleader";

/// The keys of the group, as one sender may use them.
#[derive(Clone, Debug)]
pub(crate) struct Store {
    shared: Arc<Shared>,
    pub(super) sender: Sender,
    /// `None` for what the node does by itself.
    pub(super) caller: Option<Arc<Caller>>,
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub(super) context: Arc<GroupContext>,
    pub(super) feed: Arc<Feed>,
    /// Finds the leader.
    client: Client,
    cluster_id: u64,
    pub(super) logins: Logins,
    /// Logs wrong passwords, also without TLS.
    pub(super) refusals: Refusals,
    pub(super) pages: Pages,
    pub(super) held: HeldKeys,
    /// Permits one snapshot at a time.
    pub(super) snapshots: Arc<Semaphore>,
    /// The numbers of the last round of [`Store::catch_up`] that has started, and of the last that has succeeded.
    started_round: AtomicU64,
    finished_round: Mutex<u64>,
}

/// How an invalid login token is treated.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Tokens {
    MustBeValid,
    /// It is ignored if authentication is off.
    MayBeLeftOver,
}

impl Deref for Store {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

impl Store {
    pub(super) fn new(context: Arc<GroupContext>, client: Client) -> Store {
        let cluster_id = digest(&context.cluster.cluster_id);
        let (logins, snapshots) = (Logins::new(&context.cluster.keys), Arc::new(Semaphore::new(1)));
        let (feed, refusals, pages, started_round, finished_round) = Default::default();
        let shared = Shared {
            context,
            feed,
            client,
            cluster_id,
            logins,
            refusals,
            pages,
            held: HeldKeys::default(),
            snapshots,
            started_round,
            finished_round,
        };
        Store { shared: Arc::new(shared), sender: Sender::Anonymous, caller: None }
    }

    pub(super) fn handle(&self) -> &Handle {
        &self.context.handle
    }

    pub(super) fn for_sender(&self, sender: Sender) -> Store {
        Store { sender, ..self.clone() }
    }

    /// Returns the store for the sender of a request. Refuses an invalid token, and a request that needs a leader if there is none.
    pub(super) fn enter<T>(&self, request: &Request<T>) -> impl Future<Output = Result<Store, Status>> {
        // The future must not hold the request, because a stream is not `Sync`.
        self.enter_as(Arc::new(Caller::of(request)), needs_leader(request))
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
                    self.context.limit(LEADER_WAIT_MAX),
                    replica_state.wait_for(|replica_state| replica_state.leader.is_some()),
                );
                elected.await.map(drop).map_err(|_| no_leader())?;
            }
            if let Ok(sender) = self.sender_of(&caller, Tokens::MustBeValid) {
                return Ok(entered(sender));
            }
            // The user may be newer than the state of this node.
            self.try_catch_up().await;
            self.sender_of(&caller, Tokens::MayBeLeftOver).map(entered).map_err(refused)
        })
    }

    /// Establishes who a caller is to the keys of this group. It joins the prefixes of its user, etcd's users here, and the guard of group 1.
    fn sender_of(&self, caller: &Caller, tokens: Tokens) -> Result<Sender, Refusal> {
        let sender = if let Some(first) = self.guarding_group() {
            let auth = first.key_auth();
            auth.rights(&self.identify(caller, &auth).ok_or(Refusal::InvalidToken)?)?.check_root()?;
            Sender::Anonymous
        } else {
            let auth = self.handle().key_auth();
            match self.identify(caller, &auth) {
                Some(sender) => sender,
                None if tokens == Tokens::MayBeLeftOver && !auth.is_enabled && !caller.must_be_etcd_user() => {
                    Sender::Anonymous
                }
                None if caller.login_token.is_some() => return Err(Refusal::InvalidToken),
                None => return Err(Refusal::Denied),
            }
        };
        Ok(caller.principal.confine(sender))
    }

    /// Asks the rights that a caller would have in a read. It is for what shows keys without reading them, such as the log.
    pub(crate) fn shows(&self, caller: &Caller, may_see: impl FnOnce(&Rights<'_>) -> bool) -> bool {
        let Ok(sender) = self.sender_of(caller, Tokens::MustBeValid) else { return false };
        // Without a replica, this node does not know the users of the group.
        let has_replica = self.has_replica(self.context.table.borrow().as_ref());
        has_replica && self.handle().key_auth().rights(&sender).is_ok_and(|rights| may_see(&rights))
    }

    /// Returns `None` if the caller has an invalid token, or must be a user and is none.
    fn identify(&self, caller: &Caller, auth: &Auth) -> Option<Sender> {
        let sender =
            self.logins.identify(caller.login_token.as_deref(), caller.principal.certified_name(), auth, wall_ms)?;
        (!caller.must_be_etcd_user() || auth.is_enabled && auth.rights(&sender).is_ok()).then_some(sender)
    }

    /// For a call that needs no user. A caller that only etcd's authentication has let in must still be one.
    pub(super) async fn admit<T>(&self, request: &Request<T>) -> Result<(), Status> {
        if Caller::of(request).must_be_etcd_user() { self.enter(request).await.map(drop) } else { Ok(()) }
    }

    /// Returns group 1 if it has authentication and this group has none. Only its root may use this group's keys then.
    pub(super) fn guarding_group(&self) -> Option<&Handle> {
        let is_open = self.context.group != GroupId::FIRST && !self.handle().key_auth().is_enabled;
        self.context.handles.first().filter(|first| is_open && first.key_auth().is_enabled)
    }

    /// Whether this node has the keys of this group. Every node has those of group 1.
    fn has_replica(&self, table: Option<&Table>) -> bool {
        let (group, node) = (self.context.group, self.context.node);
        group == GroupId::FIRST || table.is_some_and(|table| table.groups()[&group].replicas.contains(&node))
    }

    /// The error that sends a client to another node. A header names one.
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

    /// Waits until the replica has moved to another node, or this node was removed. A watch would wait in vain from then on.
    pub(super) async fn moved_away(&self) -> Status {
        let mut table = self.context.table.subscribe();
        let mut is_removed = self.context.is_removed.subscribe();
        tokio::select! {
            _ = table.wait_for(|table| !self.has_replica(table.as_ref())) => {}
            _ = is_removed.wait_for(|is_removed| *is_removed) => {}
        }
        self.no_replica()
    }

    /// Like [`Store::enter`], for a call that needs the role `root` and is not checked as an operation.
    pub(super) async fn enter_as_root<T>(&self, request: &Request<T>) -> Result<Store, Status> {
        self.try_catch_up().await;
        let store = self.enter(request).await?;
        store.check(|rights| rights.check_root())?;
        Ok(store)
    }

    /// Checks the rights of the sender as this node knows them.
    pub(super) fn check(&self, check: impl FnOnce(&Rights<'_>) -> Result<(), Refusal>) -> Result<(), Status> {
        self.check_still_admitted()?;
        self.handle().key_auth().rights(&self.sender).and_then(|rights| check(&rights)).map_err(refused)
    }

    /// A stream may outlast the authentication that let its caller in.
    fn check_still_admitted(&self) -> Result<(), Status> {
        self.caller.iter().try_for_each(|caller| caller.check_unchanged())?;
        let needs_it = self.caller.as_ref().is_some_and(|caller| caller.must_be_etcd_user());
        let has_ended = needs_it && !self.handle().key_auth().is_enabled && self.guarding_group().is_none();
        if has_ended { Err(refused(Refusal::Denied)) } else { Ok(()) }
    }

    /// Executes an operation. A read is linearizable, and a write takes effect once, also if a leader fails meanwhile.
    pub(super) fn run(&self, op: Op) -> BoxFuture<'_, Result<Reply, Status>> {
        Box::pin(async move {
            if op.only_reads() {
                self.catch_up().await?;
                return self.read_here(op).await;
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
            if check().is_err() {
                self.catch_up().await?;
                check()?;
            }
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
                self.held.check_share(self.handle(), &caller.principal, &self.context.observer.counts.refusals).await?;
            }
            let call = self.caller.as_ref().map(|caller| Call::begin(&self.context, caller, op.weight_bytes(), None));
            let _call = call.transpose().map_err(|_| too_many())?;
            let Some(mut record) = self.record_of(&op).map(Box::new) else {
                return self.propose(op, None).await.and_then(accepted);
            };
            let note = record.replicate(&self.context);
            record.begin(&self.context).await;
            let reply = self.propose(op, note).await;
            let outcome = match &reply {
                Ok(reply) => outcome_of_keys(reply),
                Err(status) => outcome_of_error(status).filter(|_| !is_no_leader(status)),
            };
            record.end(&self.context, outcome);
            accepted(reply?)
        })
    }

    /// Brings a change to the leader, and waits for its last piece.
    async fn propose(&self, op: Op, audit: Option<Box<Note>>) -> Result<Reply, Status> {
        let until = Instant::now() + PIECES_MAX;
        loop {
            let here = if self.leads() { self.run_here(op.clone(), audit.clone()).await? } else { None };
            let reply = match here {
                Some(reply) => reply,
                None => Box::pin(self.forward(&op, audit.as_deref(), self.caller.as_deref())).await?.0,
            };
            match reply.outcome {
                Err(Refusal::Busy) if Instant::now() < until => {} // The leader lets it wait for its turn.
                Ok(Outcome::Begun { index }) => return Box::pin(self.reply_to(index)).await,
                _ => return Ok(reply),
            }
        }
    }

    /// Waits for the end of the operation that an entry began, for as long as this node applies entries.
    async fn reply_to(&self, index: u64) -> Result<Reply, Status> {
        let mut replica_state = self.handle().replica_state();
        loop {
            let ReplicaState { applied, keys_in_flight, .. } = *replica_state.borrow();
            if applied >= index && keys_in_flight != Some(index) {
                let mut reply = self.query(move |keys| keys.reply_to(index).cloned()).await?.ok_or_else(timed_out)?;
                let is_whole = values::complete_reply(self.handle(), &mut reply).await.unwrap_or(false);
                return if is_whole { Ok(reply) } else { Err(timed_out()) };
            }
            let advanced = timeout(
                self.context.limit(CHANGE_MAX),
                replica_state.wait_for(|replica_state| replica_state.applied > applied),
            );
            advanced.await.map_err(|_| timed_out())?.map_err(|_| stopped())?;
        }
    }

    /// Answers a read from the state of this node, which may be behind the leader.
    pub(super) fn read_here(&self, op: Op) -> BoxFuture<'_, Result<Reply, Status>> {
        Box::pin(async move { self.scan(op, Scan::new).await })
    }

    pub(super) async fn scan(&self, op: Op, begin: fn(Op) -> Scan) -> Result<Reply, Status> {
        let op = self.prepare(op)?;
        loop {
            let reply = reader::read(self.handle(), begin(op.clone()), self.reply_keys_max()).await?;
            self.check_not_set_back()?;
            let mut reply = accepted(reply.ok_or_else(|| self.too_many_keys())?)?;
            if let Ok(Outcome::Done(done)) = &reply.outcome
                && done.bytes() > self.reply_bytes_max()
            {
                return Err(reply_too_large(done.bytes(), self.reply_bytes_max()));
            }
            // After a compaction, the next attempt reads newer keys or is refused.
            if values::complete_reply(self.handle(), &mut reply).await? {
                return Ok(reply);
            }
        }
    }

    pub(super) fn reply_bytes_max(&self) -> usize {
        self.context.cluster.keys.reply_bytes_max.min(self.values_bytes_max())
    }

    /// Most bytes that are read from disk for one reply or revision.
    pub(super) fn values_bytes_max(&self) -> usize {
        self.context.budget.state_bytes as usize * 2
    }

    /// More than the store can hold, so only a transaction that reads keys many times has them.
    pub(super) fn reply_keys_max(&self) -> usize {
        (self.context.budget.state_bytes / REPLY_KEY_BYTES) as usize
    }

    pub(super) fn too_many_keys(&self) -> Status {
        let limit = self.reply_keys_max();
        Status::resource_exhausted(format!("the reply has more than {limit} keys, the limit by the memory budget"))
    }

    /// Whether no member runs release 0.2.0.
    pub(super) async fn is_upgraded(&self) -> Result<bool, Status> {
        self.handle()
            .query(|replica, _| replica.machine().format().has(Feature::EtcdReplies))
            .await
            .map_err(|_| stopped())
    }

    /// Calls a function with the keys of this node. It checks no permission.
    pub(super) async fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Keys) -> T + Send + 'static,
    ) -> Result<T, Status> {
        let found =
            self.handle().query(|replica, _| query(&replica.machine().service().keys)).await.map_err(|_| stopped())?;
        self.check_not_set_back().map(|()| found)
    }

    /// What was read from a replica that is being resynced is not passed on: it lacks keys, and the users that guard them.
    fn check_not_set_back(&self) -> Result<(), Status> {
        if self.handle().replica_state().borrow().is_set_back {
            return Err(Status::unavailable("this node is resyncing; ask another one"));
        }
        Ok(())
    }

    /// Why the store takes no more keys, if it does not.
    pub(super) async fn full(&self) -> Result<Option<String>, Status> {
        let bytes_max = self.context.effective_file().keys.store_bytes();
        let query = self.handle().query(move |replica, _| {
            let grant = Op::Grant { lease: LeaseId::NONE, ttl_s: 1 };
            (replica.machine().service().keys.full(bytes_max), replica.lacks_memory(&grant.into(), || 0))
        });
        let (full, memory) = query.await.map_err(|_| stopped())?;
        Ok(full.or_else(|| memory.map(|used| used.describe(self.context.book.name_of(used.node), None))))
    }

    fn prepare(&self, op: Op) -> Result<Op, Status> {
        self.check_still_admitted()?;
        let settings = &self.context.cluster.keys;
        op.validate(settings.txn_operations_max).map_err(refused)?;
        if op.weight_bytes() > settings.request_bytes_max {
            return Err(Status::invalid_argument("etcdserver: request is too large"));
        }
        // The keys would refuse this too, but with etcd's text, which does not name the prefixes. Its clients need that text.
        if let (Sender::Within { spans, .. }, Op::Do(action), Some(caller)) = (&self.sender, &op, &self.caller)
            && !caller.is_at_etcd_port
            && Rights::within(spans).check_action(action).is_err()
        {
            return caller.logged(Err(caller.principal.beyond_prefixes("use these keys")));
        }
        Ok(op.sent_by(&self.sender))
    }

    pub(super) fn leads(&self) -> bool {
        self.handle().replica_state().borrow().leads
    }

    /// The reply of this node; `None` if it certainly did nothing, and another node may lead.
    async fn run_here(&self, op: Op, audit: Option<Box<Note>>) -> Result<Option<Reply>, Status> {
        let unknown = || Status::unavailable("etcdserver: request timed out, possibly due to previous leader failure");
        let executed = pin!(execute(self.handle(), op, None, audit));
        match cluster_time::timeout(self.context.limit(CHANGE_MAX), executed).await {
            Some(Ok(reply)) => Ok(reply.ok()), // It has no session that could refuse it.
            Some(Err(RequestError::Refused(Refused::Unknown) | RequestError::Stopping)) | None => Err(unknown()),
            Some(Err(RequestError::Refused(Refused::Overloaded { .. }) | RequestError::QueueFull)) => Err(too_many()),
            Some(Err(RequestError::Refused(_))) => Ok(None),
        }
    }

    /// Sends an operation to the leader. Returns its reply, and the last index that the leader has applied.
    async fn forward(&self, op: &Op, audit: Option<&Note>, caller: Option<&Caller>) -> Result<(Reply, u64), Status> {
        let operation = encode(op, 64 + op.weight_bytes()).into();
        let audit = audit.map(|note| encode(note, 256).into()).unwrap_or_default();
        let origin = caller.map(|caller| caller.origin(self.context.node).encode_to_vec().into()).unwrap_or_default();
        let request = wire::KeysRequest { operation, audit, origin, session: None };
        let limit = self.context.limit(CHANGE_MAX);
        let reply = if cluster_time::is_controlled() {
            // The client counts real time, which goes on while the cluster's clock is stopped.
            let call = Box::pin(self.client.call(request, STANDSTILL_MAX));
            cluster_time::timeout(limit, call).await.ok_or_else(timed_out)?
        } else {
            self.client.call(request, limit).await
        };
        let reply = reply.map_err(|error| match error {
            ClientError::NotDone(_) => no_leader(),
            ClientError::Refused { code: Code::ResourceExhausted, .. } => too_many(),
            ClientError::Refused { code, message } => Status::new(code, message),
            ClientError::Unknown(_) => timed_out(),
        })?;
        let decoded =
            decode(&reply.reply).map_err(|error| Status::internal(format!("the reply of the leader: {error}")));
        Ok((decoded?, reply.applied))
    }

    pub(super) fn header(&self, revision: i64) -> Option<ResponseHeader> {
        let raft_term = self.handle().replica_state().borrow().term;
        Some(ResponseHeader { cluster_id: self.cluster_id, member_id: self.context.node.0, revision, raft_term })
    }

    /// The revision of this node, which may be behind that of the leader.
    pub(super) fn revision(&self) -> i64 {
        *self.handle().revision().borrow()
    }

    /// Waits until this node has applied everything that any node has acknowledged so far (Raft's read index).
    ///
    /// One round runs at a time, and serves all callers that came before it started.
    pub(super) fn catch_up(&self) -> BoxFuture<'_, Result<(), Status>> {
        Box::pin(async move {
            let round_at_arrival = self.started_round.load(Ordering::SeqCst);
            let caught_up = async {
                let mut finished = self.finished_round.lock().await;
                if *finished <= round_at_arrival {
                    let round = self.started_round.fetch_add(1, Ordering::SeqCst) + 1;
                    Box::pin(self.reach_leader()).await?;
                    *finished = round;
                }
                Ok(())
            };
            cluster_time::timeout(self.context.limit(CHANGE_MAX), pin!(caught_up)).await.ok_or_else(no_leader)?
        })
    }

    async fn reach_leader(&self) -> Result<(), Status> {
        if self.leads() && self.handle().control(Control::Read).await.is_ok() {
            return Ok(());
        }
        // Any read will do, even a refused one. A leader of an older release sends only the revision.
        let (reply, applied) = self.forward(&Op::Lease { lease: LeaseId::NONE }, None, None).await?;
        self.handle()
            .replica_state()
            .wait_for(|replica_state| replica_state.applied >= applied)
            .await
            .map_err(|_| stopped())?;
        self.handle().revision().wait_for(|own| *own >= reply.revision).await.map(drop).map_err(|_| stopped())
    }

    /// Like [`Store::catch_up`]. Without a leader, the caller continues with what this node has.
    pub(super) async fn try_catch_up(&self) {
        let _ = timeout(self.context.limit(LEADER_WAIT_MAX), self.catch_up()).await;
    }

    pub(super) fn has_leader(&self) -> bool {
        self.handle().replica_state().borrow().leader.is_some()
    }

    /// Waits until there was no leader for some time.
    pub(super) async fn leader_lost(&self) {
        let mut leadership = self.handle().leadership();
        loop {
            if leadership.wait_for(|leadership| leadership.leader.is_none()).await.is_err() {
                return; // The node stops.
            }
            tokio::select! {
                _ = leadership.wait_for(|leadership| leadership.leader.is_some()) => {}
                () = sleep(self.context.limit(NO_LEADER_MAX)) => return,
            }
        }
    }
}

pub(super) fn needs_leader<T>(request: &Request<T>) -> bool {
    request.metadata().get(NEEDS_LEADER).is_some_and(|value| value == "true")
}

fn accepted(reply: Reply) -> Result<Reply, Status> {
    if let Err(refusal) = reply.outcome { Err(refused(refusal)) } else { Ok(reply) }
}
