//! Callers of forwarded requests. The forwarding node vouches for the caller's identity, and the leader looks up the
//! caller's permissions.

use raftdeck_platform::{address_book::AddressBook, clock::wall_ms};
use raftdeck_raft::NodeId;
use raftdeck_shared::wire::Origin;
use raftdeck_users::{Certified, Denial, Forwarded, Grant, Proof};
use tonic::Status;

use super::{Caller, denied};
use crate::access::Principal;

impl Caller {
    /// Describes this caller for a request that `node` forwards to the leader.
    pub(crate) fn origin(&self, node: NodeId) -> Origin {
        let address = self.address.map(|address| address.to_string()).unwrap_or_default();
        let mut origin = Origin { address, node: node.0, users_index: self.users_index, ..Origin::default() };
        match self.proof {
            Some(Proof::Token(hash)) => origin.token_hash = hash.to_vec().into(),
            Some(Proof::Certificate(certified)) => origin.certified_role = certified.role.to_string(),
            None => {}
        }
        match &self.principal {
            Principal::Client { name, grant } => {
                origin.user = name.to_string();
                origin.role = grant.main_role().to_string();
                if grant.roles.len() > 1 {
                    origin.roles = grant.roles.iter().map(ToString::to_string).collect();
                }
                origin.key_prefixes = grant.key_prefixes.iter().cloned().collect();
                origin.queues = grant.queues.iter().map(ToString::to_string).collect();
            }
            Principal::EtcdClient { name, .. } => origin.foreign_name = name.to_string(),
            Principal::Anybody | Principal::Unknown | Principal::Node(_) => {}
        }
        origin
    }

    /// Returns the original caller of a forwarded request, with permissions from our own copy of the users. `self` is
    /// the forwarding node, which has already charged the caller's quota.
    pub(crate) fn on_behalf_of(&self, origin: &Origin, book: &AddressBook) -> Result<Caller, Status> {
        let mut caller = Caller::new(self.principal.clone(), origin.address.parse().ok(), self.checks.clone());
        if let Some(checks) = &self.checks {
            caller.users_index = checks.handle.replica_state().borrow().applied;
            let users = checks.handle.users();
            // `foreign_name` is set for an etcd client whose certificate has no role. It is only checked for being
            // disabled.
            if users.is_disabled(&origin.foreign_name) {
                return caller.log_if_refused(Err(denied(&origin.foreign_name, Denial::Disabled)));
            }
            if !origin.user.is_empty() {
                let forwarded = parse_origin(origin)?;
                let reviewed = users.review(&forwarded, caller.users_index, wall_ms());
                let grant = caller.log_if_refused(reviewed.map_err(|denial| denied(&origin.user, denial)))?;
                caller.is_outdated = grant != forwarded.grant;
                caller.proof = Some(forwarded.proof);
                caller.principal = Principal::Client { name: forwarded.user.into(), grant: grant.into() };
            }
        }
        // The forwarding node must still be a member. Without TLS, we rely on the node ID in the request.
        match self.principal {
            Principal::Node(node) => check_member(node, book)?,
            _ if origin.node > 0 => check_member(NodeId(origin.node), book)?,
            _ => {}
        }
        Ok(caller)
    }

    /// Checks that the caller still has the permissions that were used to prepare the request, here or elsewhere.
    pub(crate) fn check_current(&self) -> Result<(), Status> {
        if self.is_outdated {
            let user = self.principal.name();
            return Err(Status::permission_denied(format!(
                "the permissions of user {user} have changed, and the node that was called does not know it yet"
            )));
        }
        self.check_unchanged()
    }
}

pub(super) fn check_member(node: NodeId, book: &AddressBook) -> Result<(), Status> {
    if book.may_be_member(node) {
        return Ok(());
    }
    Err(Status::failed_precondition(format!("{} is no member of the cluster; ask another node", book.name_of(node))))
}

/// Parses the user, proof of identity and permissions that the forwarding node has reported.
fn parse_origin(origin: &Origin) -> Result<Forwarded, Status> {
    let roles = origin.all_roles().iter().map(|role| role.parse().map_err(Status::invalid_argument));
    let grant = Grant {
        roles: roles.collect::<Result<_, _>>()?,
        queues: origin.queues.iter().map(Into::into).collect(),
        key_prefixes: origin.key_prefixes.iter().cloned().collect(),
    };
    let token = origin.token_hash[..].try_into().ok().map(Proof::Token);
    // A certificate's own rights only apply if it has no user, and then they are what the forwarding node has found.
    let certified = |role| Proof::Certificate(Certified { role, has_all_keys: !grant.is_limited() });
    let proof = token.or_else(|| origin.certified_role.parse().ok().map(certified));
    let proof = proof.ok_or_else(|| Status::unauthenticated("expected a token or a role with the forwarded user"))?;
    Ok(Forwarded { user: origin.user.clone(), proof, grant, users_index: origin.users_index })
}
