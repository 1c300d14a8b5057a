//! `cert client`: issues a client certificate, and records it in the cluster if the cluster is running.

use std::time::Duration;

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{cluster::check_name, identity::Role, wire::UsersReply};

use super::{
    CHANGES_CLUSTER, CertificateStore,
    rows::{days, issued_clients},
};
use crate::{
    command::{Change, Context, Impact, Outcome, Preview, Roles, Statuses, roles},
    failure::Failure,
    launch::certificates::{CERTIFICATE_LIFETIME, CertificateAuthority, DAY, OWN_CLIENT},
    list::Reader,
    users::{
        access::{AccessList, Account, local_certificates},
        rows::{describe_grant, role_list},
        similar_name,
    },
};

/// Timeout for calls to the cluster. It is short because we can issue a certificate without the cluster.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Args)]
pub struct Client {
    /// Name of the person or the program
    name: String,
    /// Role of the client: viewer, submitter, worker, operator or admin. A new submitter or worker gets only Celery's keys
    #[arg(long)]
    role: Role,
    /// Days until it expires
    #[arg(long, value_name = "N", default_value_t = days(CERTIFICATE_LIFETIME), value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
}

impl Change for Client {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = CHANGES_CLUSTER;
    const STATUSES: Statuses = Statuses::Unused;
    type Facts = (CertificateStore, AccessList);
    type Plan = CertificateStore;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        check_name("client", &self.name).map_err(Failure::Usage)?;
        let store = CertificateStore::with_ca(context).await?;
        // The preview needs to know which rights the name already has. Ask the cluster if it is running, and otherwise
        // fall back to the certificates in the local directory.
        if let Some(cluster) = connect(context, &store)
            && let Some(list) = context.for_hint(AccessList::read(&cluster)).await
        {
            return Ok((store, list));
        }
        let certificates = issued_clients(&store.directory, &store.file.cluster_id);
        Ok((store, AccessList::of(UsersReply { certificates, ..UsersReply::default() })))
    }

    fn plan(&self, _: &Snapshot, (store, list): &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let Client { name, role, days } = self;
        let own_file = format!("client.{name}.crt");
        let after = format!("role {role}, valid for {days} days");
        let mut preview = store.preview(&format!("Issue a certificate to {name}"), after, |file| file == own_file);
        if name == OWN_CLIENT && *role != Role::Admin {
            preview
                .warnings
                .push(format!("your own commands use {own_file}, which loses the role admin; `cert all` restores it"));
        }
        preview.hints.extend(list.get(name).and_then(|account| self.conflicting_rights_warning(account)));
        preview.hints.extend(similar_name(name, list.names()));
        Ok((store.clone(), preview))
    }

    async fn apply(&self, store: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let name = &self.name;
        // Load our credentials first, because the new certificate may overwrite them.
        let cluster = connect(context, &store);
        let ca = CertificateAuthority::open(&store.directory)?;
        ca.sign_client(&store.file.cluster_id, name, self.role, DAY * self.days)?;
        if let Some(cluster) = cluster {
            record(context, &cluster).await;
        }
        Ok(store.finish(store.report_written(&["crt", "key"].map(|kind| format!("client.{name}.{kind}")))))
    }
}

impl Client {
    /// Returns a warning if a user or an earlier certificate gives this name other rights than the new certificate
    /// does.
    fn conflicting_rights_warning(&self, account: &Account) -> Option<String> {
        let Client { name, role, .. } = self;
        if account.is_locked_out() {
            return Some(format!("user {name} is disabled or removed, so the cluster refuses this certificate"));
        }
        if let Some(user) = &account.user {
            let grant = user.grant.clone().unwrap_or_default();
            if grant.all_roles() == [role.as_str()] {
                return None;
            }
            return Some(format!("user {name} overrides this certificate with the {}", describe_grant(&grant)));
        }
        let mut others = account.certified_roles();
        others.remove(role);
        if others.is_empty() {
            return None;
        }
        let others = role_list(&Vec::from_iter(others));
        Some(format!(
            "earlier certificates of {name} keep the role {others}; `user set {name} --role {role}` overrides them"
        ))
    }
}

/// Returns a reader for the cluster. Returns `None` if the cluster has no TLS yet, or if we have no usable credentials.
pub(super) fn connect(context: &Context, store: &CertificateStore) -> Option<Reader> {
    store.file.tls.as_ref()?;
    let target = context.target().ok()?;
    let client = target.client().ok()?.interactive(|_| {});
    Some(Reader::new(target, client, CLUSTER_TIMEOUT))
}

/// Records all client certificates of the directory in the cluster, including any issued while it was down.
pub(super) async fn record(context: &Context, cluster: &Reader) {
    let is_recorded = match local_certificates(&cluster.target).await {
        Ok(issued) => cluster.client.record_certificates(&issued, cluster.timeout).await.is_ok(),
        Err(_) => false,
    };
    if !is_recorded {
        context.out.caller.notify(
            "the cluster may not have recorded the certificate: until its first use, `user list` may show it only here",
        );
    }
}
