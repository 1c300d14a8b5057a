//! Authenticates each call, using either the connection's certificate or a token.
//!
//! The replicated user records take precedence: they can override a certificate's role or disable it. Streams are
//! checked again on every message, and end if the user has changed or the token is no longer valid.

mod credentials;
mod forwarded;

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use raftdeck_platform::{address_book::AddressBook, clock::wall_ms, telemetry::refusals::RecentRefusals};
use raftdeck_types::WallTime;
use raftdeck_users::{Certified, Denial, Proof};
use tokio::sync::watch;
use tonic::{Request, Status, codegen::http};

use super::{
    own_user::OtherUser,
    permissions,
    principal::Principal,
    quota::{Permit, Quota, Quotas, Resource},
    refusals::Refusals,
    token,
    waiting::{ConnectionPolls, LongPollLimits, Wait},
};
use crate::handle::Handle;

const REMOVED: &str = "this node was removed, and cannot check users; ask another one";

/// How often a waiting call checks its token's expiry. A single sleep would miss changes to the system clock.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The state that a TLS listener needs to check its callers.
#[derive(Debug)]
pub(super) struct Checks {
    /// The handle of group 1, which stores the users.
    handle: Handle,
    groups: usize,
    book: Arc<AddressBook>,
    /// Whether this node was removed from the cluster, in which case its copy of the users is no longer updated.
    is_removed: watch::Sender<bool>,
    quotas: Quotas,
    pub(super) refusals: Refusals,
    recent: Arc<RecentRefusals>,
}

impl Checks {
    pub(super) fn new(
        handles: &[Handle],
        book: Arc<AddressBook>,
        is_removed: watch::Sender<bool>,
        recent: Arc<RecentRefusals>,
    ) -> Checks {
        let handle = handles[0].clone();
        let groups = handles.len();
        Checks { handle, groups, book, is_removed, quotas: Quotas::default(), refusals: Refusals::default(), recent }
    }
}

/// The client or node at the other end of a connection, or of a single call.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) principal: Principal,
    pub(crate) address: Option<SocketAddr>,
    /// The token that an etcd client got by logging in with a password. The group's key-value store validates it.
    pub(crate) login_token: Option<Arc<str>>,
    /// Whether the caller connected to the etcd client port.
    pub(crate) is_at_etcd_port: bool,
    pub(super) other_user: Option<Arc<OtherUser>>,
    /// `None` without TLS.
    checks: Option<Arc<Checks>>,
    /// How the caller authenticated. `None` unless the caller is a client.
    proof: Option<Proof>,
    /// Group 1's applied index when the caller was authenticated.
    users_index: u64,
    /// The node that forwarded this request used permissions that the caller no longer has.
    is_outdated: bool,
    /// When the caller's access token expires, if it uses one.
    expires_ms: Option<WallTime>,
    pub(super) certificate_expires_ms: Option<WallTime>,
    /// Limits this connection's waiting claims. `None` if the caller is connected to another node.
    waiting: Option<Arc<ConnectionPolls>>,
    quota: Option<Arc<Quota>>,
    /// The connection permit, shared by all of the connection's open calls.
    connection: Arc<Mutex<Weak<Permit>>>,
}

/// Omits the token.
impl std::fmt::Debug for Caller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Caller").field("principal", &self.principal).finish_non_exhaustive()
    }
}

/// An admitted call. It counts towards its user's quota until this is dropped.
#[derive(Debug)]
pub(crate) struct AdmittedCall {
    pub(crate) caller: Caller,
    _call: Option<Permit>,
    _connection: Option<Arc<Permit>>,
}

impl Caller {
    pub(super) fn new(principal: Principal, address: Option<SocketAddr>, checks: Option<Arc<Checks>>) -> Caller {
        Caller {
            principal,
            address,
            login_token: None,
            is_at_etcd_port: false,
            other_user: None,
            checks,
            proof: None,
            users_index: 0,
            is_outdated: false,
            expires_ms: None,
            certificate_expires_ms: None,
            waiting: None,
            quota: None,
            connection: Arc::default(),
        }
    }

    /// Returns the caller that [`Caller::enter`] attached to the request, or else a caller with no permissions.
    pub(crate) fn from_request<T>(request: &Request<T>) -> Caller {
        request.extensions().get::<Caller>().cloned().unwrap_or_else(Caller::nobody)
    }

    /// Returns a caller with no permissions.
    pub(crate) fn nobody() -> Caller {
        Caller::new(Principal::Unknown, None, None)
    }

    /// Makes this connection's waiting claims count towards the port's limits on long polls.
    pub(crate) fn with_long_poll_limits(self, limits: &Arc<LongPollLimits>) -> Caller {
        Caller {
            waiting: self.address.map(|address| ConnectionPolls::new(Arc::clone(limits), address.ip()).into()),
            ..self
        }
    }

    /// Lets a claim wait if there is room. Otherwise, sets `wait_ms` to 0.
    pub(crate) fn begin_wait(&self, wait_ms: &mut u64) -> Wait {
        if *wait_ms == 0 {
            return Wait::Uncounted;
        }
        let Some(polls) = &self.waiting else { return Wait::Uncounted };
        let slot = polls.take_slot(|| self.take(Resource::WaitingConnections, 1));
        let allowed = slot
            .and_then(|slot| Ok(Wait::Allowed { _slot: slot, _user_permit: self.take(Resource::WaitingClaims, 1)? }));
        allowed.unwrap_or_else(|status| {
            *wait_ms = 0;
            Wait::OverLimit(status)
        })
    }

    /// Authenticates and authorises a request on this connection, and attaches the caller to the request.
    pub(crate) fn enter<T>(&self, request: &mut http::Request<T>) -> Result<AdmittedCall, Status> {
        let path = request.uri().path();
        let caller =
            self.log_if_refused(self.authenticate(request.headers())).map_err(|why| adapt_refusal(path, why))?;
        caller.check(path).map_err(|why| adapt_refusal(path, why))?;
        caller.record_use();
        request.extensions_mut().insert(caller.clone());
        Ok(AdmittedCall { _call: caller.take(Resource::Calls, 1)?, _connection: caller.take_connection()?, caller })
    }

    /// Returns whether the caller was only admitted because etcd authentication is on. If so, each etcd service must
    /// verify that the caller is an etcd user.
    pub(crate) fn must_be_etcd_user(&self) -> bool {
        matches!(self.principal, Principal::Unknown | Principal::EtcdClient { is_trusted: false, .. })
    }

    /// Returns whether to admit a caller that has no role, leaving the permission check to the etcd services.
    fn defers_to_etcd_auth(&self, path: &str) -> bool {
        if !self.is_at_etcd_port {
            return false;
        }
        let Some(checks) = &self.checks else { return false };
        let is_checked_by_etcd = || permissions::is_etcd_call(path) && checks.handle.key_auth().is_enabled;
        match self.principal {
            Principal::EtcdClient { is_trusted: true, .. } => permissions::is_etcd_call(path) || path == "/metrics",
            Principal::EtcdClient { .. } => is_checked_by_etcd(),
            Principal::Unknown => {
                (self.login_token.is_some() || path == "/etcdserverpb.Auth/Authenticate") && is_checked_by_etcd()
            }
            _ => false,
        }
    }

    /// Checks that the caller may call `path`.
    pub(crate) fn check(&self, path: &str) -> Result<(), Status> {
        if let Some(other_user) = &self.other_user {
            return other_user.check(path, self.address);
        }
        if self.defers_to_etcd_auth(path) {
            return Ok(());
        }
        self.log_if_refused(self.principal.check(path)).map_err(|denial| self.explain_if_removed(denial))?;
        let Some(checks) = &self.checks else { return Ok(()) };
        if let Principal::Node(node) = self.principal
            && permissions::needs_membership(path)
        {
            forwarded::check_member(node, &checks.book)?;
        }
        // A removed or empty node has no up-to-date copy of the users, so it refuses the calls that depend on them.
        if self.principal.user().is_some() && *checks.is_removed.borrow() && permissions::needs_users(path, 1) {
            return Err(Status::failed_precondition(REMOVED));
        }
        if self.principal.user().is_some()
            && checks.handle.replica_state().borrow().applied == 0
            && permissions::needs_users(path, checks.groups)
        {
            return Err(Status::failed_precondition(
                "this node is empty, and cannot check users until it has caught up",
            ));
        }
        Ok(())
    }

    /// Replaces a denial with a "removed" error if this node was removed, since its copy of the users may be stale.
    fn explain_if_removed(&self, denial: Status) -> Status {
        let is_removed = self.checks.as_ref().is_some_and(|checks| *checks.is_removed.borrow());
        if is_removed { Status::failed_precondition(REMOVED) } else { denial }
    }

    /// Checks that the permissions a stream was opened with still apply. If not, the client must make a new call.
    pub(crate) fn check_unchanged(&self) -> Result<(), Status> {
        let (Some(checks), Some(name)) = (&self.checks, self.principal.certified_name()) else {
            return Ok(());
        };
        let users = checks.handle.users();
        let is_unchanged = match (self.proof, &self.principal) {
            (Some(proof), Principal::Client { grant, .. }) => users.confirms(name, proof, grant, wall_ms()),
            _ => !users.is_disabled(name),
        };
        if is_unchanged {
            self.record_use();
            return Ok(());
        }
        if let Some(proof) = self.proof {
            checks.record_denial(&users, name, proof);
        }
        if self.has_expired() {
            Err(Status::unavailable(format!("the token of user {name} has expired")))
        } else {
            Err(Status::unavailable(format!("the permissions of user {name} have changed")))
        }
    }

    pub(crate) fn has_expired(&self) -> bool {
        self.expires_ms.is_some_and(|expires_ms| expires_ms <= wall_ms())
    }

    async fn until_expired(&self) {
        let Some(expires_ms) = self.expires_ms else { return std::future::pending().await };
        while !self.has_expired() {
            tokio::time::sleep(Duration::from(expires_ms - wall_ms()).min(EXPIRY_CHECK_INTERVAL)).await;
        }
    }

    /// Waits until a user change or token expiry makes [`Caller::check_unchanged`] fail, and returns the error.
    pub(crate) async fn changed(&self) -> Status {
        if let Some(checks) = &self.checks {
            let mut users = checks.handle.watch_users();
            loop {
                tokio::select! {
                    changed = users.changed() => if changed.is_err() {
                        break;
                    },
                    () = self.until_expired() => {}
                }
                if let Err(status) = self.check_unchanged() {
                    return status;
                }
            }
        }
        std::future::pending().await
    }

    /// Runs a request that may wait, and cancels it if the caller's permissions change.
    pub(crate) async fn while_unchanged<T>(
        &self,
        request: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        tokio::select! {
            biased;
            status = self.changed() => Err(status),
            outcome = request => outcome,
        }
    }

    /// Takes `amount` from the user's quota. Returns `None` if the caller has no quota.
    pub(crate) fn take(&self, resource: Resource, amount: usize) -> Result<Option<Permit>, Status> {
        self.log_if_refused(self.quota.as_ref().map(|quota| quota.take(resource, amount)).transpose())
    }

    /// Logs `outcome` if it is a refusal, and returns it unchanged.
    pub(crate) fn log_if_refused<T>(&self, outcome: Result<T, Status>) -> Result<T, Status> {
        if let (Some(checks), Err(status)) = (&self.checks, &outcome) {
            checks.refusals.log(self.address, status.message());
        }
        outcome
    }

    /// Charges this connection to the user's quota, unless another of its open calls has already done so.
    fn take_connection(&self) -> Result<Option<Arc<Permit>>, Status> {
        let mut shared = self.connection.lock().expect("no holder panics");
        if let Some(permit) = shared.upgrade() {
            return Ok(Some(permit));
        }
        let permit = self.take(Resource::Connections, 1)?.map(Arc::new);
        if let Some(permit) = &permit {
            *shared = Arc::downgrade(permit);
        }
        Ok(permit)
    }

    /// Authenticates a single call on this connection, and returns its caller.
    fn authenticate(&self, headers: &http::HeaderMap) -> Result<Caller, Status> {
        let mut caller = Caller { login_token: token::login_token(headers).map(Into::into), ..self.clone() };
        let Some(checks) = &self.checks else { return Ok(caller) };
        // A certificate takes precedence over a token. On the etcd port, the header may hold an etcd login token
        // instead, which the key-value store checks later.
        let (name, proof) = match (&self.principal, headers.get(http::header::AUTHORIZATION)) {
            (Principal::Client { name, grant }, _) => {
                (&**name, Proof::Certificate(Certified { role: grant.main_role(), has_all_keys: !grant.is_limited() }))
            }
            (Principal::Unknown, Some(header)) if !(self.is_at_etcd_port && caller.login_token.is_some()) => {
                let token = header.to_str().ok().and_then(token::parse);
                let (name, hash) =
                    token.ok_or_else(|| Status::unauthenticated("expected a token of the form USER.SECRET"))?;
                (name, Proof::Token(hash))
            }
            // A certificate from another CA does not get the role of a user with the same name, but is refused if that
            // user is disabled.
            (Principal::EtcdClient { name, .. }, _) if self.check_unchanged().is_err() => {
                return Err(denied(name, Denial::Disabled));
            }
            _ => return Ok(caller),
        };
        let state = *checks.handle.replica_state().borrow();
        let users = checks.handle.users();
        let grant = users.authenticate(name, proof, wall_ms()).map_err(|denial| match denial {
            // The token may be newer than our state. This status code makes the client try another node.
            Denial::InvalidToken if !state.in_touch => {
                Status::failed_precondition("this node does not know the token, and has no leader")
            }
            Denial::InvalidToken if !state.has_caught_up() || state.applied == 0 => {
                Status::failed_precondition("this node does not know the token, and has not caught up")
            }
            denial => {
                checks.record_denial(&users, name, proof);
                self.explain_if_removed(denied(name, denial))
            }
        })?;
        let mut tokens = users.get(name).into_iter().flat_map(|user| &user.tokens);
        caller.expires_ms = tokens.find(|token| proof == Proof::Token(token.hash)).map(|token| token.expires_ms);
        caller.principal = Principal::Client { name: name.into(), grant: grant.into() };
        caller.proof = Some(proof);
        caller.users_index = state.applied;
        caller.quota = caller.principal.user().map(|user| checks.quotas.for_user(user));
        Ok(caller)
    }
}

/// Adapts a refusal for etcd clients. Job clients try another node on `FAILED_PRECONDITION`, but etcd clients give up.
fn adapt_refusal(path: &str, refusal: Status) -> Status {
    if refusal.code() == tonic::Code::FailedPrecondition && permissions::is_etcd_call(path) {
        return Status::unavailable(format!("{}; etcdserver: no leader", refusal.message()));
    }
    refusal
}

fn denied(user: &str, denial: Denial) -> Status {
    match denial {
        Denial::Disabled => Status::unauthenticated(format!("user {user} is disabled or removed")),
        Denial::InvalidToken => Status::unauthenticated("the token is unknown, revoked or expired"),
        Denial::Behind => Status::failed_precondition(format!("the leader lacks the last change of user {user}")),
    }
}
