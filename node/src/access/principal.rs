//! The node or client behind a call, and what it may do.

use std::{collections::BTreeSet, fmt, sync::Arc};

use raftdeck_access::Role;
use raftdeck_jobs::Name;
use raftdeck_raft::NodeId;
use tonic::Status;

use super::permissions::{self, Callers};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Principal {
    /// Any process that reaches a node without TLS.
    Anybody,
    /// A caller with TLS and without a certificate or token.
    Unknown,
    Node(NodeId),
    /// At the port for clients of etcd, a certificate without a role. `name` is its common name.
    OfEtcd {
        name: Arc<str>,
        /// Its authority may use all keys while etcd's authentication is off.
        is_trusted: bool,
    },
    Client {
        name: Arc<str>,
        role: Role,
        /// The queues that it may use; empty for all.
        queues: Arc<BTreeSet<Name>>,
    },
}

impl Principal {
    /// The role for calls to the api. A node calls it as a worker.
    fn role(&self) -> Option<Role> {
        match self {
            Principal::Anybody => Some(Role::Admin),
            Principal::Unknown | Principal::OfEtcd { .. } => None,
            Principal::Node(_) => Some(Role::Worker),
            Principal::Client { role, .. } => Some(*role),
        }
    }

    /// Checks that the principal may make a call.
    ///
    /// # Errors
    /// The call is unknown, the caller is not authenticated, or its role or queues do not permit the call.
    pub(crate) fn check(&self, path: &str) -> Result<(), Status> {
        let Some(callers) = permissions::callers(path) else {
            let changes_members = path.starts_with("/etcdserverpb.Cluster/Member");
            let advice = if changes_members { "; `raftdeck add` and `raftdeck remove` change the members" } else { "" };
            return Err(Status::unimplemented(format!("this node does not know the call{advice}")));
        };
        let is_allowed = match callers {
            Callers::All => true,
            Callers::Nodes => matches!(self, Principal::Anybody | Principal::Node(_)),
            Callers::Roles(roles) => self.role().is_some_and(|role| roles.contains(&role)),
        };
        let call = || path.rsplit('/').next().unwrap_or_default();
        let is_within_queues = self.queues().is_none() || callers == Callers::All || permissions::respects_queues(path);
        match self {
            _ if is_allowed && is_within_queues => Ok(()),
            _ if is_allowed => Err(self.beyond_queues(&format!("call {}", call()))),
            Principal::Unknown => Err(Status::unauthenticated("expected a client certificate or a token")),
            Principal::OfEtcd { .. } => Err(Status::permission_denied(format!(
                "{self} has no role: enable etcd's authentication, or name its authority in tls.etcd_authorities"
            ))),
            _ => Err(Status::permission_denied(format!("{self} may not call {}: that needs {callers}", call()))),
        }
    }

    /// The user name of a client, which owns the client's leases, sessions and idempotency keys.
    pub(crate) fn user(&self) -> Option<&Arc<str>> {
        if let Principal::Client { name, .. } = self { Some(name) } else { None }
    }

    /// The user of etcd as which it counts without a password.
    pub(crate) fn certified_name(&self) -> Option<&str> {
        if let Principal::Client { name, .. } | Principal::OfEtcd { name, .. } = self { Some(name) } else { None }
    }

    /// The queues that the principal is limited to, if it is.
    pub(crate) fn queues(&self) -> Option<&BTreeSet<Name>> {
        match self {
            Principal::Client { queues, .. } if !queues.is_empty() => Some(queues),
            _ => None,
        }
    }

    pub(crate) fn may_use(&self, queue: &str) -> bool {
        self.queues().is_none_or(|queues| queues.contains(queue))
    }

    /// The error for a request that reaches beyond the queues of this principal.
    pub(crate) fn beyond_queues(&self, what: &str) -> Status {
        let queues: Vec<&str> = self.queues().into_iter().flatten().map(Name::as_str).collect();
        Status::permission_denied(format!("{self} may not {what}: the user is limited to {}", queues.join(", ")))
    }

    /// The name in the audit log; empty without TLS.
    pub(crate) fn name(&self) -> String {
        match self {
            Principal::Anybody | Principal::Unknown => String::new(),
            Principal::Node(node) => node.to_string(),
            Principal::OfEtcd { name, .. } => name.escape_debug().to_string(),
            Principal::Client { name, .. } => name.to_string(),
        }
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Principal::Anybody => f.write_str("anybody"),
            Principal::Unknown => f.write_str("a caller without a certificate"),
            Principal::Node(node) => write!(f, "{node}"),
            Principal::OfEtcd { name, .. } => write!(f, "the certificate of {name:?}"),
            Principal::Client { name, role, .. } => write!(f, "{name} ({role})"),
        }
    }
}
