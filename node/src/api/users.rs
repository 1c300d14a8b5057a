//! The `Access` service, which lists and changes users and their tokens.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use raftdeck_jobs::{check_queue_name, limits::NAMES_MAX};
use raftdeck_platform::clock::wall_ms;
use raftdeck_raft::NodeId;
use raftdeck_replica::group;
use raftdeck_shared::{
    cluster::check_name,
    wire::{self, access_server::Access, change_user_request::Change as RequestedChange, operator_request},
};
use raftdeck_state_machine::At;
use raftdeck_types::Millis;
use raftdeck_users::{ALL_KEYS, Change, Grant, Op, Refusal, Role, Token, User};
use tokio::time::{sleep, timeout};
use tonic::{Request, Response, Status};

use super::{
    call::{self, AuditRecord, refusal::non_retryable},
    certificates,
};
use crate::{
    access::{Caller, Tls, token},
    context::{GroupContext, NodeContext},
};

/// Maximum token lifetime: ten years.
const TOKEN_MS_MAX: Millis = Millis::DAY.times(3650);

/// Limits on a user's key prefixes. They are kept small because every key-value write by the user logs them.
const KEY_PREFIXES_MAX: usize = 16;
const KEY_PREFIX_BYTES_MAX: usize = 256;

/// How long a change waits to reach the other members. A client only waits two seconds for a node.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(1);
const PROPAGATION_POLL_INTERVAL: Duration = Duration::from_millis(40);

const NEEDS_TLS: &str = "users need a cluster with TLS; without it, every caller may do everything";

#[derive(Debug)]
pub(super) struct AccessService {
    /// The context of group 1, which stores the users.
    pub(super) context: Arc<GroupContext>,
    pub(super) tls: Option<Arc<Tls>>,
}

#[tonic::async_trait]
impl Access for AccessService {
    async fn users(&self, _: Request<wire::UsersRequest>) -> Result<Response<wire::UsersReply>, Status> {
        call::read_barrier(&self.context, 0).await?;
        let mut reply = wire::UsersReply::default();
        if let Some(tls) = &self.tls {
            reply.certificates = certificates::list(&self.context, tls);
            reply.trusted_issuers = tls.trusted_issuers();
        }
        reply.set_recording(certificates::recording(&self.context));
        let all = self.context.handle.users();
        reply.removed = all.removed().map(ToString::to_string).collect();
        reply.users = all.iter().map(|(name, user)| user_to_wire(name, user, all.grant(name))).collect();
        Ok(Response::new(reply))
    }

    async fn record_certificates(
        &self,
        request: Request<wire::RecordCertificatesRequest>,
    ) -> Result<Response<wire::RecordCertificatesReply>, Status> {
        if self.tls.is_none() {
            return Err(Status::invalid_argument(NEEDS_TLS));
        }
        certificates::record(&self.context, &request.get_ref().certificates).await.map_err(non_retryable)?;
        Ok(Response::new(wire::RecordCertificatesReply {}))
    }

    async fn change_user(
        &self,
        request: Request<wire::ChangeUserRequest>,
    ) -> Result<Response<wire::ChangeUserReply>, Status> {
        let caller = Caller::from_request(&request);
        let request = request.into_inner();
        let mut reply = wire::ChangeUserReply::default();
        let op = with_default_keys(&self.context, operation(&caller, &request, &mut reply)?).await?;
        let op = group::GroupOp::Users(Box::new(op));
        let arguments = Vec::from_iter(reply.created.iter().map(|token| format!("id={}", token.id)));
        let request = operator_request::Request::ChangeUser(request);
        let record = AuditRecord::for_request(&self.context, &caller, request, arguments);
        let index = index_of(call::propose_recorded(&self.context, &caller, op, record).await?)?;
        let unconfirmed_nodes = wait_for_members(&self.context, index).await;
        Ok(Response::new(wire::ChangeUserReply { index, unconfirmed_nodes, ..reply }))
    }

    async fn check_user_change(
        &self,
        request: Request<wire::CheckUserChangeRequest>,
    ) -> Result<Response<wire::CheckUserChangeReply>, Status> {
        let caller = Caller::from_request(&request);
        let request = request.into_inner().request.unwrap_or_default();
        let op = operation(&caller, &request, &mut wire::ChangeUserReply::default()).map_err(non_retryable)?;
        let op = with_default_keys(&self.context, op).await?;
        call::read_barrier(&self.context, 0).await?;
        // Try the change on a copy of the users, as if it were the next log entry.
        let at = At { index: self.context.handle.replica_state().borrow().applied + 1, now: wall_ms().as_log_time() };
        let mut copy = self.context.handle.users().clone();
        copy.apply(&op, at).map_err(|refusal| non_retryable(refused(&refusal)))?;
        Ok(Response::new(wire::CheckUserChangeReply {}))
    }
}

/// Checks that the caller may make a change, and returns its operation. Stores any new token in `reply`.
fn operation(
    caller: &Caller,
    request: &wire::ChangeUserRequest,
    reply: &mut wire::ChangeUserReply,
) -> Result<Op, Status> {
    let own_name = caller.principal.user().ok_or_else(|| Status::aborted(NEEDS_TLS))?;
    let change = change(request, reply).map_err(Status::invalid_argument)?;
    if **own_name == request.name && removes_admin(&change) {
        return Err(Status::aborted(format!("{own_name} would lock itself out; another admin must make this change")));
    }
    Ok(Op { user: request.name.as_str().into(), change })
}

/// Decides which keys a grant covers. That depends on the user's current grant, so this reads it.
async fn with_default_keys(context: &GroupContext, op: Op) -> Result<Op, Status> {
    let Change::Grant(requested) = op.change else { return Ok(op) };
    call::read_barrier(context, 0).await?;
    let users = context.handle.users();
    let current = if users.is_disabled(&op.user) { None } else { users.grant(&op.user) };
    Ok(Op { change: Change::set(requested.with_default_keys(current.as_ref())), ..op })
}

/// Waits for the other members to apply `index`, since any of them may lead a group and check users. Returns the names
/// of those that did not confirm it.
async fn wait_for_members(context: &NodeContext, index: u64) -> Vec<String> {
    let has_applied = async |node: NodeId| loop {
        match context.status_of(node).await {
            Some(status) if status.applied < index => sleep(PROPAGATION_POLL_INTERVAL).await,
            status => return status.is_some(),
        }
    };
    let mut others = context.book.members();
    others.retain(|member| member.node != context.node.0);
    let waits = others.iter().map(|member| timeout(PROPAGATION_TIMEOUT, has_applied(NodeId(member.node))));
    let outcomes = join_all(Vec::from_iter(waits)).await;
    others
        .into_iter()
        .zip(outcomes)
        .filter(|(_, outcome)| *outcome != Ok(true))
        .map(|(member, _)| member.name)
        .collect()
}

/// Returns the log index of a change, or why it was refused.
pub(super) fn index_of(applied: group::Applied<group::Reply>) -> Result<u64, Status> {
    let group::Reply::Users(reply) = applied.reply else { return Err(Status::internal("another service replied")) };
    reply.map(|()| applied.index.0).map_err(|refusal| refused(&refusal))
}

fn refused(refusal: &Refusal) -> Status {
    match refusal {
        Refusal::NoUser(_) | Refusal::NoToken(..) => Status::not_found(refusal.to_string()),
        _ => Status::aborted(refusal.to_string()),
    }
}

/// Validates and converts a request. Stores any new token in `reply`.
fn change(request: &wire::ChangeUserRequest, reply: &mut wire::ChangeUserReply) -> Result<Change, String> {
    // Errors must not echo an invalid name or ID, which might be a token pasted in the wrong place.
    check_name("user", &request.name).map_err(|_| "expected a user name of 1 to 64 characters: a-z A-Z 0-9 . _ -")?;
    Ok(match request.change.as_ref().ok_or("the request has no change")? {
        RequestedChange::Set(requested) => Change::Grant(grant(requested)?),
        RequestedChange::Disable(_) => Change::Disable,
        RequestedChange::Remove(_) => Change::Retire,
        RequestedChange::CreateTokenMs(ms) if (1..=TOKEN_MS_MAX.0).contains(ms) => {
            reply.token = token::generate(&request.name);
            let token = Token { hash: token::hash(&reply.token), expires_ms: wall_ms() + Millis(*ms) };
            reply.created = Some(token_to_wire(&token));
            Change::AddToken(token)
        }
        RequestedChange::CreateTokenMs(ms) => {
            return Err(format!("token lifetime is {ms} ms, the limits are 1 ms to 3650 days"));
        }
        RequestedChange::RevokeToken(id) if check_name("", id).is_err() => {
            return Err("expected the id of a token, as `user list` shows it".into());
        }
        RequestedChange::RevokeToken(id) => Change::RevokeToken { id: id.clone() },
    })
}

/// Validates and converts a user's grant: its roles, and the queues and key prefixes that it is restricted to.
fn grant(requested: &wire::Grant) -> Result<Grant, String> {
    let wire::Grant { queues, key_prefixes, .. } = requested;
    for (what, count, limit) in [
        ("roles", requested.roles.len(), Role::ALL.len()),
        ("queues", queues.len(), NAMES_MAX),
        ("key prefixes", key_prefixes.len(), KEY_PREFIXES_MAX),
    ] {
        if count > limit {
            return Err(format!("the user has {count} {what}, the limit is {limit}"));
        }
    }
    queues.iter().try_for_each(|queue| check_queue_name(queue)).map_err(|invalid| invalid.to_string())?;
    let asks_for_all_keys = *key_prefixes == [ALL_KEYS] && queues.is_empty();
    for prefix in key_prefixes {
        if !asks_for_all_keys && !(1..=KEY_PREFIX_BYTES_MAX).contains(&prefix.len()) {
            return Err(format!("key prefix is {} bytes, the limits are 1 to {KEY_PREFIX_BYTES_MAX}", prefix.len()));
        }
        if prefix.contains(char::is_control) {
            return Err(format!("key prefix is {prefix:?}, expected no control characters"));
        }
    }
    let roles = requested
        .all_roles()
        .iter()
        .map(|role| role.parse().map_err(|expected| format!("role is {role:?}, {expected}")));
    let grant = Grant {
        roles: roles.collect::<Result<_, _>>()?,
        queues: queues.iter().map(Into::into).collect(),
        key_prefixes: key_prefixes.iter().cloned().collect(),
    };
    // Refuse a mismatch, or a client that reads a user and only changes `role` would silently keep the old roles.
    if !requested.role.is_empty() && requested.role.parse().ok() != Some(grant.main_role()) {
        return Err(format!(
            "role is {:?}, expected none or the highest of `roles`, {}",
            requested.role,
            grant.main_role()
        ));
    }
    Ok(grant)
}

/// Returns whether the user may be unable to manage users after this change.
fn removes_admin(change: &Change) -> bool {
    match change {
        Change::Set { role, queues } => *role != Role::Admin || !queues.is_empty(),
        Change::Grant(grant) => !grant.roles.contains(&Role::Admin) || grant.is_limited(),
        Change::Disable | Change::Remove | Change::Retire => true,
        Change::AddToken(_) | Change::RevokeToken { .. } | Change::RecordCertificate(_) => false,
    }
}

fn user_to_wire(name: &str, user: &User, grant: Option<Grant>) -> wire::User {
    let grant = grant.map(|grant| wire::Grant {
        role: grant.main_role().to_string(),
        roles: if grant.roles.len() > 1 { grant.roles.iter().map(ToString::to_string).collect() } else { Vec::new() },
        queues: grant.queues.iter().map(ToString::to_string).collect(),
        key_prefixes: grant.key_prefixes.into_iter().collect(),
    });
    let tokens = user.tokens.iter().map(token_to_wire).collect();
    wire::User { name: name.to_owned(), grant, disabled: user.is_disabled, tokens }
}

fn token_to_wire(token: &Token) -> wire::TokenInfo {
    wire::TokenInfo { id: token.id(), expires_ms: token.expires_ms.0 }
}
