//! The node or client behind a call, and what it may do.

use std::{collections::BTreeSet, fmt, sync::Arc};

use raftdeck_jobs::Name;
use raftdeck_keys::{Sender, Span};
use raftdeck_raft::NodeId;
use raftdeck_users::{Grant, Role};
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
        grant: Arc<Grant>,
    },
}

impl Principal {
    /// Whether it has one of these roles for calls to the api. A node calls it as a worker.
    pub(crate) fn has_role(&self, roles: &[Role]) -> bool {
        match self {
            Principal::Anybody => roles.contains(&Role::Admin),
            Principal::Unknown | Principal::OfEtcd { .. } => false,
            Principal::Node(_) => roles.contains(&Role::Worker),
            Principal::Client { grant, .. } => grant.roles.iter().any(|role| roles.contains(role)),
        }
    }

    fn grant(&self) -> Option<&Grant> {
        if let Principal::Client { grant, .. } = self { Some(grant) } else { None }
    }

    /// Whether it is limited to some queues or keys.
    pub(crate) fn is_limited(&self) -> bool {
        self.grant().is_some_and(Grant::is_limited)
    }

    /// The keys that it is limited to, in their order, if it is.
    pub(crate) fn key_spans(&self) -> Option<Vec<Span>> {
        let grant = self.grant().filter(|grant| grant.is_limited())?;
        Some(grant.usable_prefixes().into_iter().map(Span::prefix).collect())
    }

    /// Limits the sender of an operation on keys to the prefixes of this principal.
    pub(crate) fn confine(&self, sender: Sender) -> Sender {
        match self.key_spans() {
            Some(spans) => Sender::Within { spans, sender: Box::new(sender) },
            None => sender,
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
            Callers::NodesAndAdmins => matches!(self, Principal::Node(_)) || self.has_role(&[Role::Admin]),
            Callers::Roles(roles) => self.has_role(roles),
        };
        let call = || match path.rsplit('/').next().unwrap_or_default() {
            // A client makes these two before the call that its user has asked for.
            "OpenSession" | "Calls" => "change jobs or queues".to_owned(),
            name => format!("call {name}"),
        };
        let is_within = callers == Callers::All || self.grant().is_none_or(|grant| permissions::is_within(grant, path));
        match self {
            _ if is_allowed && is_within => Ok(()),
            _ if is_allowed && (self.queues().is_none() || permissions::is_of_etcd(path)) => {
                Err(self.beyond_prefixes(&call()))
            }
            _ if is_allowed => Err(self.beyond_queues(&call())),
            Principal::Unknown => Err(Status::unauthenticated("expected a client certificate or a token")),
            Principal::OfEtcd { .. } => Err(Status::permission_denied(format!(
                "{self} has no role: enable etcd's authentication, or name its authority in tls.etcd_authorities"
            ))),
            _ => Err(Status::permission_denied(format!("{self} may not {}: that needs {callers}", call()))),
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
        self.grant().map(|grant| &grant.queues).filter(|queues| !queues.is_empty())
    }

    pub(crate) fn may_use(&self, queue: &str) -> bool {
        self.queues().is_none_or(|queues| queues.contains(queue))
    }

    /// The error for a request that reaches beyond the queues of this principal.
    pub(crate) fn beyond_queues(&self, what: &str) -> Status {
        let queues: Vec<&str> = self.queues().into_iter().flatten().map(Name::as_str).collect();
        Status::permission_denied(format!("{self} may not {what}: the user is limited to {}", queues.join(", ")))
    }

    /// The error for a request that reaches beyond the keys of this principal.
    pub(crate) fn beyond_prefixes(&self, what: &str) -> Status {
        let prefixes =
            Vec::from_iter(self.grant().into_iter().flat_map(|grant| &grant.key_prefixes).map(String::as_str));
        if prefixes.is_empty() {
            return self.beyond_queues(&format!("{what} without a key prefix (`user set --merge --key-prefix`)"));
        }
        Status::permission_denied(format!(
            "{self} may not {what}: the user is limited to the keys under {}",
            prefixes.join(", ")
        ))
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
            Principal::Client { name, grant } => {
                write!(f, "{name} ({})", Vec::from_iter(grant.roles.iter().map(|role| role.as_str())).join(", "))
            }
        }
    }
}
