//! Asks the running cluster whether a step of a CA's rotation would shut out a member or the caller.
//!
//! The local directory cannot tell, because each machine has a copy of its own, and may have missed an update.

use std::{path::PathBuf, time::Duration};

use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    certificate::{AUTHORITIES, Certificate, Files},
    wire::NodeStatus,
};

use super::{CertificateStore, client};
use crate::{
    command::Context,
    connect::poll::{self, PollResult},
    failure::Failure,
    launch::certificates::OWN_CLIENT,
};

/// A node notices new files within two seconds, so a script may be ahead of it by that much.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(4);

/// Fails unless each node that answers trusts this CA. Returns the nodes that could not be asked.
pub(super) async fn check_trusted(
    context: &Context,
    store: &CertificateStore,
    ca: u32,
) -> Result<Vec<String>, Failure> {
    let lacks_ca = |status: &NodeStatus| !status.trusted_issuers.contains(&ca);
    let refusal = |nodes: &str| {
        format!(
            "the new CA is not trusted yet by {nodes}, which would refuse its certificates; copy {AUTHORITIES} there, and run `raftdeck reload`"
        )
    };
    check(context, store, lacks_ca, refusal).await
}

/// Fails if the caller, or a node that answers, has a certificate from another CA than this one. Returns the nodes that
/// could not be asked.
pub(super) async fn check_signed(context: &Context, store: &CertificateStore, ca: u32) -> Result<Vec<String>, Failure> {
    if let Some(path) = own_certificate(context, store)
        && Certificate::load(&Files::beside(&path)).is_ok_and(|own| own.issuer != Some(ca))
    {
        let why = "your own certificate was signed by an old authority, and would be refused";
        return Err(format!("{}: {why}; run `raftdeck cert renew` first", path.display()).into());
    }
    let has_other_ca = |status: &NodeStatus| status.certificate_issuer != ca;
    let refusal = |nodes: &str| {
        format!(
            "this would shut out {nodes}, whose certificate is from an old authority; copy the renewed one there, and run `raftdeck reload`"
        )
    };
    check(context, store, has_other_ca, refusal).await
}

/// Returns the certificate with which this command calls the cluster, unless it has a token.
fn own_certificate(context: &Context, store: &CertificateStore) -> Option<PathBuf> {
    let cluster_args = &context.cluster_args;
    let default = || Files::of_client(&store.directory, OWN_CLIENT).certificate;
    cluster_args.certificate().or_else(|| (!cluster_args.names_credentials()).then(default))
}

async fn check(
    context: &Context,
    store: &CertificateStore,
    is_harmed: impl Fn(&NodeStatus) -> bool,
    refusal: impl Fn(&str) -> String,
) -> Result<Vec<String>, Failure> {
    let Some(cluster) = client::connect(context, store) else { return Ok(Vec::new()) };
    poll::until(RELOAD_TIMEOUT, async || {
        let snapshot = cluster.target.query_nodes().await.snapshot();
        let harmed = snapshot.statuses().filter(|status| names_its_cas(status) && is_harmed(status));
        let harmed = Vec::from_iter(harmed.map(|status| snapshot.name(status.id())));
        Ok(if harmed.is_empty() {
            PollResult::Done(unasked(&snapshot))
        } else {
            PollResult::NotYet(refusal(&harmed.join(", ")))
        })
    })
    .await
}

fn names_its_cas(status: &NodeStatus) -> bool {
    !status.trusted_issuers.is_empty()
}

/// Returns the members that gave no answer. If none did, the cluster is down, and the files are all that there is.
fn unasked(snapshot: &Snapshot) -> Vec<String> {
    if snapshot.statuses().next().is_none() {
        return Vec::new();
    }
    let members = snapshot.nodes.iter().filter(|node| !snapshot.is_removed(node.id));
    let silent = members.filter(|node| !node.status().is_some_and(|status| names_its_cas(status)));
    silent.map(|node| node.name.clone()).collect()
}
