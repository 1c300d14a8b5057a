//! Authenticates each call, by the certificate of its connection or by its token.
//!
//! The replicated users have the last word: they override the role in a certificate, and can disable it. A stream is
//! checked again with each message, and ends when its user has changed or its token is no longer valid.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use raftdeck_access::{Grant, User};
use raftdeck_host::clock::wall_ms;
use raftdeck_shared::wire::Origin;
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

/// A call that waits compares the expiry of its token with the clock this often, because the clock may be set.
const EXPIRY_EVERY: Duration = Duration::from_secs(5);

/// What the callers of a listener with TLS are checked against.
#[derive(Debug)]
pub(super) struct Checks {
    /// Group 1, which has the users.
    handle: Handle,
    groups: usize,
    quotas: Quotas,
    pub(super) refusals: Refusals,
}

impl Checks {
    pub(super) fn new(handles: &[Handle]) -> Checks {
        let (handle, groups) = (handles[0].clone(), handles.len());
        Checks { handle, groups, quotas: Quotas::default(), refusals: Refusals::default() }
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
    proof: Proof,
    /// When its access token expires, if it has one.
    expires_ms: Option<u64>,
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

/// Where the role of a caller comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Proof {
    /// From its connection alone: there is no user with its name.
    Connection,
    /// From the user that its certificate names.
    Certificate,
    /// From the user that has a token with this hash.
    Token([u8; 32]),
}

impl Proof {
    fn is_valid_for(self, user: &User) -> bool {
        match self {
            Proof::Connection => false,
            Proof::Certificate => !user.is_disabled,
            Proof::Token(hash) => user.tokens.iter().any(|token| token.hash == hash && token.expires_ms > wall_ms()),
        }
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
            proof: Proof::Connection,
            expires_ms: None,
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

    /// Describes this caller to the node that gets its request from this one.
    pub(crate) fn origin(&self) -> Origin {
        let address = self.address.map(|address| address.to_string()).unwrap_or_default();
        let Principal::Client { name, grant } = &self.principal else {
            return Origin { address, ..Origin::default() };
        };
        Origin {
            address,
            user: name.to_string(),
            role: grant.main_role().to_string(),
            roles: grant.roles.iter().filter(|_| grant.roles.len() > 1).map(ToString::to_string).collect(),
            key_prefixes: grant.key_prefixes.iter().cloned().collect(),
            queues: grant.queues.iter().map(ToString::to_string).collect(),
        }
    }

    /// Returns the caller whose request this node has passed on. That node checks its credentials and its quota.
    pub(crate) fn on_behalf_of(self, origin: Option<Origin>) -> Result<Caller, Status> {
        let Some(origin) = origin else { return Ok(self) };
        let principal = if origin.user.is_empty() {
            self.principal
        } else {
            let roles = origin.all_roles().iter().map(|role| role.parse().map_err(Status::invalid_argument));
            let grant = Grant {
                roles: roles.collect::<Result<_, _>>()?,
                queues: origin.queues.into_iter().map(Into::into).collect(),
                key_prefixes: origin.key_prefixes.into_iter().collect(),
            };
            Principal::Client { name: origin.user.into(), grant: grant.into() }
        };
        Ok(Caller::new(principal, origin.address.parse().ok(), None))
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
        let caller = self.logged(self.authenticate(request.headers()))?;
        caller.check(request.uri().path())?;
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
        self.logged(self.principal.check(path))?;
        if let Some(checks) = self.checks.as_ref().filter(|_| self.principal.user().is_some())
            && checks.handle.replica_state().borrow().applied == 0
            && permissions::needs_users(path, checks.groups)
        {
            return Err(Status::failed_precondition(
                "this node is empty, and cannot check users until it has caught up",
            ));
        }
        Ok(())
    }

    /// Checks that the grant with which a stream began still applies. If not, the client must call again.
    pub(crate) fn check_unchanged(&self) -> Result<(), Status> {
        let (Some(checks), Some(name)) = (&self.checks, self.principal.certified_name()) else {
            return Ok(());
        };
        let users = checks.handle.users();
        let is_unchanged = match (users.get(name), &self.principal) {
            (Some(user), Principal::Client { grant, .. }) => {
                self.proof.is_valid_for(user) && users.has_grant(name, grant)
            }
            (Some(user), _) => !user.is_disabled,
            (None, _) => self.proof == Proof::Connection,
        };
        if is_unchanged {
            Ok(())
        } else if self.has_expired() {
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
            (Principal::Client { name, .. }, _) => (&**name, Proof::Certificate),
            (Principal::Unknown, Some(header)) if !(self.is_at_etcd_port && caller.login_token.is_some()) => {
                let token = header.to_str().ok().and_then(token::parse);
                let (name, hash) =
                    token.ok_or_else(|| Status::unauthenticated("expected a token of the form USER.SECRET"))?;
                (name, Proof::Token(hash))
            }
            // A certificate of another authority gets no role from a user with its name, but is locked out with it.
            (Principal::OfEtcd { name, .. }, _) if self.check_unchanged().is_err() => return Err(disabled(name)),
            _ => return Ok(caller),
        };
        let users = checks.handle.users();
        match (users.get(name).zip(users.grant(name)), proof) {
            (Some((user, grant)), _) if proof.is_valid_for(user) => {
                let token = user.tokens.iter().find(|token| proof == Proof::Token(token.hash));
                caller.principal = Principal::Client { name: name.into(), grant: grant.into() };
                caller.expires_ms = token.map(|token| token.expires_ms);
                caller.proof = proof;
            }
            (None, Proof::Certificate) => {}
            (Some(_), Proof::Certificate) => return Err(disabled(name)),
            // The token may be newer than the state of this node. The code makes the client ask another one.
            _ if !checks.handle.replica_state().borrow().in_touch => {
                return Err(Status::failed_precondition("this node does not know the token, and has no leader"));
            }
            _ => return Err(Status::unauthenticated("the token is unknown, revoked or expired")),
        }
        caller.quota = caller.principal.user().map(|user| checks.quotas.of(user));
        Ok(caller)
    }
}

fn disabled(user: &str) -> Status {
    Status::unauthenticated(format!("user {user} is disabled"))
}
