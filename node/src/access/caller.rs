//! Authenticates each call, by the certificate of its connection or by its token.
//!
//! The replicated users have the last word: they override the role in a certificate, and can disable it. A stream is
//! checked again with each message, and ends when its user has changed or its token is no longer valid.

mod credentials;
mod forwarded;

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use raftdeck_platform::{address_book::AddressBook, clock::wall_ms, telemetry::refusals::RecentRefusals};
use raftdeck_users::{Denial, Proof};
use tokio::sync::watch;
use tonic::{Request, Status, codegen::http};

use super::{
    permissions,
    principal::Principal,
    quota::{Permit, Quota, Quotas, Resource},
    refusals::Refusals,
    token,
    waiting::{Entrance, Wait, WaitingRoom},
};
use crate::handle::Handle;

const REMOVED: &str = "this node was removed, and cannot check users; ask another one";

/// A call that waits compares the expiry of its token with the clock this often, because the clock may be set.
const EXPIRY_EVERY: Duration = Duration::from_secs(5);

/// What the callers of a listener with TLS are checked against.
#[derive(Debug)]
pub(super) struct Checks {
    /// Group 1, which has the users.
    handle: Handle,
    groups: usize,
    book: Arc<AddressBook>,
    /// Whether this node was removed, so that its users never change again.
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
        let (handle, groups) = (handles[0].clone(), handles.len());
        Checks { handle, groups, book, is_removed, quotas: Quotas::default(), refusals: Refusals::default(), recent }
    }
}

/// The other end of a connection, or of one call on it.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) principal: Principal,
    pub(crate) address: Option<SocketAddr>,
    /// What a client of etcd has got for its password. The keys of its group decide whether it is valid.
    pub(crate) login_token: Option<Arc<str>>,
    /// Whether it came to the port for clients of etcd.
    pub(crate) is_at_etcd_port: bool,
    /// `None` without TLS.
    checks: Option<Arc<Checks>>,
    /// `None` unless it is a client.
    proof: Option<Proof>,
    /// The entry of group 1 as of which it was authenticated.
    users_index: u64,
    /// The node that has passed its request on went by rights that it no longer has.
    is_outdated: bool,
    /// When its access token expires, if it has one.
    expires_ms: Option<u64>,
    pub(super) certificate_expires_ms: Option<u64>,
    /// `None` if another node has the connection of this caller.
    waiting: Option<Arc<Entrance>>,
    quota: Option<Arc<Quota>>,
    /// The open calls of a connection share one permit for it.
    connection: Arc<Mutex<Weak<Permit>>>,
}

/// Leaves out the token.
impl std::fmt::Debug for Caller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Caller").field("principal", &self.principal).finish_non_exhaustive()
    }
}

/// A call that was let in. It counts towards the quota of its user until this is dropped.
#[derive(Debug)]
pub(crate) struct Entered {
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

    /// The caller of a request that has passed [`Caller::enter`]. Any other request may do nothing.
    pub(crate) fn of<T>(request: &Request<T>) -> Caller {
        request.extensions().get::<Caller>().cloned().unwrap_or_else(Caller::nobody)
    }

    /// A caller that may do nothing.
    pub(crate) fn nobody() -> Caller {
        Caller::new(Principal::Unknown, None, None)
    }

    /// Counts the waiting claims of this connection in the room of its port.
    pub(crate) fn waiting_in(self, room: &Arc<WaitingRoom>) -> Caller {
        Caller { waiting: self.address.map(|address| Entrance::new(Arc::clone(room), address.ip()).into()), ..self }
    }

    /// Lets a claim wait if there is room. If not, sets its wait to 0.
    pub(crate) fn begin_wait(&self, wait_ms: &mut u64) -> Wait {
        let Some(entrance) = self.waiting.as_ref().filter(|_| *wait_ms > 0) else { return Wait::Uncounted };
        let seat = entrance.take_seat(|| self.take(Resource::WaitingConnections, 1));
        let allowed =
            seat.and_then(|seat| Ok(Wait::Allowed { _seat: seat, _of_user: self.take(Resource::WaitingClaims, 1)? }));
        allowed.unwrap_or_else(|status| {
            *wait_ms = 0;
            Wait::NoRoom(status)
        })
    }

    /// Checks a request on this connection, and adds its caller to it.
    pub(crate) fn enter<T>(&self, request: &mut http::Request<T>) -> Result<Entered, Status> {
        let path = request.uri().path();
        let caller = self.logged(self.authenticate(request.headers())).map_err(|why| for_service(path, why))?;
        caller.check(path).map_err(|why| for_service(path, why))?;
        caller.record_use();
        request.extensions_mut().insert(caller.clone());
        Ok(Entered { _call: caller.take(Resource::Calls, 1)?, _connection: caller.take_connection()?, caller })
    }

    /// Whether nothing but etcd's authentication lets this caller in. Each service of etcd must then find it among the users.
    pub(crate) fn must_be_etcd_user(&self) -> bool {
        matches!(self.principal, Principal::Unknown | Principal::OfEtcd { is_trusted: false, .. })
    }

    /// Whether a caller without a role may make a call, because the services of etcd check it.
    fn is_left_to_etcd(&self, path: &str) -> bool {
        let Some(checks) = self.checks.as_ref().filter(|_| self.is_at_etcd_port) else { return false };
        let is_checked = || permissions::is_of_etcd(path) && checks.handle.key_auth().is_enabled;
        match self.principal {
            Principal::OfEtcd { is_trusted: true, .. } => permissions::is_of_etcd(path) || path == "/metrics",
            Principal::OfEtcd { .. } => is_checked(),
            Principal::Unknown => {
                (self.login_token.is_some() || path == "/etcdserverpb.Auth/Authenticate") && is_checked()
            }
            _ => false,
        }
    }

    /// Checks that the caller may make a call.
    pub(crate) fn check(&self, path: &str) -> Result<(), Status> {
        if self.is_left_to_etcd(path) {
            return Ok(());
        }
        self.logged(self.principal.check(path)).map_err(|denial| self.unless_removed(denial))?;
        let Some(checks) = &self.checks else { return Ok(()) };
        if let Principal::Node(node) = self.principal
            && permissions::needs_membership(path)
        {
            forwarded::check_member(node, &checks.book)?;
        }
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

    /// The users of a removed node no longer change, so its denial may be out of date.
    fn unless_removed(&self, denial: Status) -> Status {
        let is_removed = self.checks.as_ref().is_some_and(|checks| *checks.is_removed.borrow());
        if is_removed { Status::failed_precondition(REMOVED) } else { denial }
    }

    /// Checks that the grant with which a stream began still applies. If not, the client must call again.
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
            tokio::time::sleep(Duration::from_millis(expires_ms.saturating_sub(wall_ms())).min(EXPIRY_EVERY)).await;
        }
    }

    /// Waits until a change of the users, or the expiry of the token, makes [`Caller::check_unchanged`] fail.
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

    /// Runs a request that may wait, and drops it when the rights of this caller change.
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

    /// Takes from the quota of the user; `None` for a caller without one.
    pub(crate) fn take(&self, resource: Resource, amount: usize) -> Result<Option<Permit>, Status> {
        self.logged(self.quota.as_ref().map(|quota| quota.take(resource, amount)).transpose())
    }

    /// Writes a refusal to the log of the node.
    pub(crate) fn logged<T>(&self, outcome: Result<T, Status>) -> Result<T, Status> {
        if let (Some(checks), Err(status)) = (&self.checks, &outcome) {
            checks.refusals.log(self.address, status.message());
        }
        outcome
    }

    fn take_connection(&self) -> Result<Option<Arc<Permit>>, Status> {
        let mut shared = self.connection.lock().expect("no holder panics");
        if let Some(permit) = shared.upgrade() {
            return Ok(Some(permit));
        }
        Ok(self.take(Resource::Connections, 1)?.map(Arc::new).inspect(|permit| *shared = Arc::downgrade(permit)))
    }

    /// Returns the caller of one call on this connection.
    fn authenticate(&self, headers: &http::HeaderMap) -> Result<Caller, Status> {
        let mut caller = Caller { login_token: token::of_login(headers).map(Into::into), ..self.clone() };
        let Some(checks) = &self.checks else { return Ok(caller) };
        let (name, proof) = match (&self.principal, headers.get(http::header::AUTHORIZATION)) {
            (Principal::Client { name, grant }, _) => (&**name, Proof::Certificate(grant.main_role())),
            (Principal::Unknown, Some(header)) if !(self.is_at_etcd_port && caller.login_token.is_some()) => {
                let token = header.to_str().ok().and_then(token::parse);
                let (name, hash) =
                    token.ok_or_else(|| Status::unauthenticated("expected a token of the form USER.SECRET"))?;
                (name, Proof::Token(hash))
            }
            // A certificate of another authority gets no role from a user with its name, but is locked out with it.
            (Principal::OfEtcd { name, .. }, _) if self.check_unchanged().is_err() => {
                return Err(denied(name, Denial::Disabled));
            }
            _ => return Ok(caller),
        };
        let state = *checks.handle.replica_state().borrow();
        let users = checks.handle.users();
        let grant = users.authenticate(name, proof, wall_ms()).map_err(|denial| match denial {
            // The token may be newer than the state of this node. The code makes the client ask another one.
            Denial::InvalidToken if !state.in_touch => {
                Status::failed_precondition("this node does not know the token, and has no leader")
            }
            Denial::InvalidToken if state.is_resyncing || state.applied == 0 => {
                Status::failed_precondition("this node does not know the token, and has not caught up")
            }
            denial => {
                checks.record_denial(&users, name, proof);
                self.unless_removed(denied(name, denial))
            }
        })?;
        let mut tokens = users.get(name).into_iter().flat_map(|user| &user.tokens);
        caller.expires_ms = tokens.find(|token| proof == Proof::Token(token.hash)).map(|token| token.expires_ms);
        caller.principal = Principal::Client { name: name.into(), grant: grant.into() };
        caller.proof = Some(proof);
        caller.users_index = state.applied;
        caller.quota = caller.principal.user().map(|user| checks.quotas.of(user));
        Ok(caller)
    }
}

/// `FAILED_PRECONDITION` sends a client of jobs to another node, but is final for a client of etcd.
fn for_service(path: &str, refusal: Status) -> Status {
    if refusal.code() == tonic::Code::FailedPrecondition && permissions::is_of_etcd(path) {
        return Status::unavailable(format!("{}; etcdserver: no leader", refusal.message()));
    }
    refusal
}

fn denied(user: &str, denial: Denial) -> Status {
    match denial {
        Denial::Disabled => Status::unauthenticated(format!("user {user} is disabled")),
        Denial::InvalidToken => Status::unauthenticated("the token is unknown, revoked or expired"),
        Denial::Behind => Status::failed_precondition(format!("the leader lacks the last change of user {user}")),
    }
}
