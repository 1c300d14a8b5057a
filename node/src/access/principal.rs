//! The identity of a caller (a node or a client) and its permissions.

use std::{collections::BTreeSet, fmt, sync::Arc};

use raftdeck_jobs::Name;
use raftdeck_keys::{Sender, Span};
use raftdeck_raft::NodeId;
use raftdeck_users::{Grant, Role};
use tonic::Status;

use super::permissions::{self, Callers};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Principal {
    /// Any caller, on a node without TLS.
    Anybody,
    /// A TLS caller that has presented neither a certificate nor a token.
    Unknown,
    Node(NodeId),
    /// A caller on the etcd client port whose certificate has no role. `name` is the certificate's common name.
    EtcdClient {
        name: Arc<str>,
        /// The certificate's CA is trusted to access all keys while etcd authentication is off.
        is_trusted: bool,
    },
    Client {
        name: Arc<str>,
        grant: Arc<Grant>,
    },
}

impl Principal {
    /// Returns whether the principal has any of these roles. Nodes count as workers when they call the API.
    pub(crate) fn has_role(&self, roles: &[Role]) -> bool {
        match self {
            Principal::Anybody => roles.contains(&Role::Admin),
            Principal::Unknown | Principal::EtcdClient { .. } => false,
            Principal::Node(_) => roles.contains(&Role::Worker),
            Principal::Client { grant, .. } => grant.roles.iter().any(|role| roles.contains(role)),
        }
    }

    fn grant(&self) -> Option<&Grant> {
        if let Principal::Client { grant, .. } = self { Some(grant) } else { None }
    }

    /// Returns whether the principal is restricted to certain queues or keys.
    pub(crate) fn is_limited(&self) -> bool {
        self.grant().is_some_and(Grant::is_limited)
    }

    /// Returns the sorted key ranges that the principal is restricted to, or `None` if it is unrestricted.
    pub(crate) fn key_spans(&self) -> Option<Vec<Span>> {
        let grant = self.grant().filter(|grant| grant.is_limited())?;
        Some(grant.usable_prefixes().into_iter().map(Span::prefix).collect())
    }

    /// Restricts the sender of a key-value operation to this principal's key prefixes.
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
        let has_role = match callers {
            Callers::All => true,
            Callers::Nodes => matches!(self, Principal::Anybody | Principal::Node(_)),
            Callers::NodesAndAdmins => matches!(self, Principal::Node(_)) || self.has_role(&[Role::Admin]),
            Callers::Roles(roles) => self.has_role(roles),
        };
        let call = || match path.rsplit('/').next().unwrap_or_default() {
            // Clients make these two calls implicitly, so their names would mean nothing to the user.
            "OpenSession" | "Calls" => "change jobs or queues".to_owned(),
            name => format!("call {name}"),
        };
        if has_role {
            // The role suffices, but the user may be restricted to certain queues or key prefixes.
            if callers == Callers::All || self.grant().is_none_or(|grant| permissions::restrictions_allow(grant, path))
            {
                return Ok(());
            }
            if self.queues().is_none() || permissions::is_etcd_call(path) {
                return Err(self.prefix_denial(&call()));
            }
            return Err(self.queue_denial(&call()));
        }
        match self {
            Principal::Unknown => Err(Status::unauthenticated("expected a client certificate or a token")),
            Principal::EtcdClient { .. } => Err(Status::permission_denied(format!(
                "{self} has no role: enable etcd's authentication, or name its authority in tls.etcd_authorities"
            ))),
            _ => Err(Status::permission_denied(format!("{self} may not {}: that needs {callers}", call()))),
        }
    }

    /// Returns a client's user name. Leases, sessions and idempotency keys belong to this name.
    pub(crate) fn user(&self) -> Option<&Arc<str>> {
        if let Principal::Client { name, .. } = self { Some(name) } else { None }
    }

    /// Returns the name that identifies the principal as an etcd user without a password.
    pub(crate) fn certified_name(&self) -> Option<&str> {
        if let Principal::Client { name, .. } | Principal::EtcdClient { name, .. } = self { Some(name) } else { None }
    }

    /// Returns the queues that the principal is restricted to, or `None` if it may use all queues.
    pub(crate) fn queues(&self) -> Option<&BTreeSet<Name>> {
        self.grant().map(|grant| &grant.queues).filter(|queues| !queues.is_empty())
    }

    pub(crate) fn may_use(&self, queue: &str) -> bool {
        self.queues().is_none_or(|queues| queues.contains(queue))
    }

    /// Returns the error for a request outside this principal's queues.
    pub(crate) fn queue_denial(&self, what: &str) -> Status {
        let queues: Vec<&str> = self.queues().into_iter().flatten().map(Name::as_str).collect();
        Status::permission_denied(format!("{self} may not {what}: the user is limited to {}", queues.join(", ")))
    }

    /// Returns the error for a request outside this principal's key prefixes.
    pub(crate) fn prefix_denial(&self, what: &str) -> Status {
        let prefixes =
            Vec::from_iter(self.grant().into_iter().flat_map(|grant| &grant.key_prefixes).map(String::as_str));
        if prefixes.is_empty() {
            return self.queue_denial(&format!("{what} without a key prefix (`user set --merge --key-prefix`)"));
        }
        Status::permission_denied(format!(
            "{self} may not {what}: the user is limited to the keys under {}; `user set --key-prefix` changes that",
            prefixes.join(", ")
        ))
    }

    /// Returns the name to use in the audit log. It is empty without TLS.
    pub(crate) fn name(&self) -> String {
        match self {
            Principal::Anybody | Principal::Unknown => String::new(),
            Principal::Node(node) => node.to_string(),
            Principal::EtcdClient { name, .. } => name.escape_debug().to_string(),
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
            Principal::EtcdClient { name, .. } => write!(f, "the certificate of {name:?}"),
            Principal::Client { name, grant } => {
                write!(f, "{name} ({})", Vec::from_iter(grant.roles.iter().map(|role| role.as_str())).join(", "))
            }
        }
    }
}
