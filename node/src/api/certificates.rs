//! Records client certificates in group 1's log, and lists them.
//!
//! `Access.RecordCertificates` has two callers: `raftdeck cert` reports the certificates that it issues, and each node
//! reports those that clients present to it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::try_join_all;
use raftdeck_platform::clock::wall_ms;
use raftdeck_replica::group;
use raftdeck_shared::{
    client::{Client, ClientError},
    cluster::check_name,
    issuer::RECORDED_AT_ONCE_MAX,
    wire,
};
use raftdeck_types::WallTime;
use raftdeck_users::{Certificate, CertificateKind, Change, Op};
use tokio::time::sleep;
use tonic::Status;
use tracing::debug;

use super::{call, users::index_of};
use crate::{
    access::{COMMON_NAME_CHARS_MAX, Tls},
    context::GroupContext,
    handle::Proposal,
};

/// Delay between reports, so that a burst of connections is reported in one batch.
const REPORT_PAUSE: Duration = Duration::from_millis(100);

/// Delay before retrying a failed report, for example when there is no quorum.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Reports the certificates that clients present to this node. Runs until the replica stops.
pub(super) async fn report_presented(context: Arc<GroupContext>, tls: Arc<Tls>, client: Client) {
    let mut state = context.handle.replica_state();
    loop {
        tls.presented.until_pending().await;
        // During an outage, the certificates stay pending.
        if state.wait_for(|state| state.in_touch).await.is_err() {
            return;
        }
        match report_batch(&context, &tls, &client).await {
            Ok(()) => sleep(REPORT_PAUSE).await,
            Err(error) => {
                debug!("presented certificates are not recorded yet: {error}");
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Reports one batch of pending certificates to the leader, skipping those already in the log, then forgets the batch.
async fn report_batch(context: &GroupContext, tls: &Tls, client: &Client) -> Result<(), ClientError> {
    let mut batch = tls.presented.pending();
    batch.truncate(RECORDED_AT_ONCE_MAX);
    let now = wall_ms();
    let mut missing = Vec::new();
    for (name, certificate) in &batch {
        let users = context.handle.users();
        let recorded = users.certificates();
        let certificate = recorded.as_granted(name, *certificate);
        // Drop names that do not fit. The certificate list shows that it is full.
        if recorded.would_add(name, certificate, now) && recorded.check_capacity(name, certificate.kind, now).is_ok() {
            missing.push(to_wire(name, certificate));
        }
    }
    client.record_certificates(&missing, context.scaled(call::WRITE_TIMEOUT)).await?;
    for (name, certificate) in batch {
        tls.presented.remove(name, certificate);
    }
    Ok(())
}

/// Proposes the reported certificates that are not in the log yet.
pub(super) async fn record(context: &GroupContext, reported: &[wire::ClientCertificate]) -> Result<(), Status> {
    if reported.len() > RECORDED_AT_ONCE_MAX {
        return Err(Status::invalid_argument(format!(
            "the request has {} certificates, the limit is {RECORDED_AT_ONCE_MAX}",
            reported.len()
        )));
    }
    // Confirm that we are the leader, even if there turns out to be nothing to write.
    call::read_barrier(context, 0).await?;
    let now = wall_ms();
    let mut proposals = Vec::new();
    for one in reported {
        let certificate = context.handle.users().certificates().as_granted(&one.name, from_wire(one)?);
        if context.handle.users().certificates().would_add(&one.name, certificate, now) {
            let op = Op { user: one.name.as_str().into(), change: Change::RecordCertificate(certificate) };
            proposals.push(propose(context, op));
        }
    }
    try_join_all(proposals).await?;
    Ok(())
}

/// Proposes a certificate record. It is not audited, because it changes no permissions.
async fn propose(context: &GroupContext, op: Op) -> Result<u64, Status> {
    let proposal = Proposal::of(group::GroupOp::Users(Box::new(op)));
    index_of(call::with_timeout(context, call::WRITE_TIMEOUT, context.handle.request(proposal)).await?)
}

/// Returns the unexpired certificates that are in the log, or pending at this node.
pub(super) fn list(context: &GroupContext, tls: &Tls) -> Vec<wire::ClientCertificate> {
    let now = wall_ms();
    let mut all = tls.presented.pending();
    for (name, certificate) in &mut all {
        *certificate = context.handle.users().certificates().as_granted(name, *certificate);
    }
    for (name, certificate) in context.handle.users().certificates().unexpired(now) {
        all.push((name.as_str().into(), certificate));
    }
    all.retain(|(_, certificate)| certificate.expires_ms > now);
    // Sort by expiry, so that the longest-lived certificate for each name and kind overwrites the others.
    all.sort_by_key(|(_, certificate)| certificate.expires_ms);
    let mut listed = BTreeMap::new();
    for (name, certificate) in &all {
        listed.insert((name, certificate.kind), to_wire(name, *certificate));
    }
    listed.into_values().collect()
}

/// Returns whether a certificate that is presented now would be recorded.
pub(super) fn recording(context: &GroupContext) -> wire::CertificateRecording {
    if context.handle.users().certificates().is_full(wall_ms()) {
        wire::CertificateRecording::Full
    } else {
        wire::CertificateRecording::Active
    }
}

fn to_wire(name: &str, certificate: Certificate) -> wire::ClientCertificate {
    let mut message =
        wire::ClientCertificate { name: name.to_owned(), expires_ms: certificate.expires_ms.0, ..Default::default() };
    if let CertificateKind::Client { role, issuer } | CertificateKind::CeleryClient { role, issuer } = certificate.kind
    {
        message.celery_keys_only = matches!(certificate.kind, CertificateKind::CeleryClient { .. });
        message.role = role.to_string();
        message.issuer = issuer;
    }
    message
}

fn from_wire(message: &wire::ClientCertificate) -> Result<Certificate, Status> {
    let length = message.name.chars().count();
    if length > COMMON_NAME_CHARS_MAX {
        return Err(Status::invalid_argument(format!(
            "the name of a certificate has {length} characters, the limit is {COMMON_NAME_CHARS_MAX}"
        )));
    }
    // A certificate without a role belongs to an etcd client.
    let kind = if message.role.is_empty() {
        CertificateKind::Etcd
    } else {
        check_name("client", &message.name).map_err(Status::invalid_argument)?;
        let invalid = |expected| Status::invalid_argument(format!("role is \"{:.64}\", {expected}", message.role));
        CertificateKind::client(message.role.parse().map_err(invalid)?, message.issuer, !message.celery_keys_only)
    };
    Ok(Certificate { kind, expires_ms: WallTime(message.expires_ms) })
}
