//! Refuses to send a request to a node that is too old to understand one of its fields.
//!
//! A node ignores unknown fields and reports success, and we cannot change nodes that are already released. So before a
//! client or a forwarding node sends a newer field, it asks for the receiver's release. A leader that knows the field
//! checks the other members itself.
//!
//! These fields are not checked, because an older node can safely ignore them:
//! - `allow_unknown_handler`, and `force` in a retry or a removal, disable checks that the older node does not make.
//! - `round_robin` only affects the order of jobs, and `retry_of` only affects statistics.
//! - `etcd` and `http` of a new member are only advertised.
//! - For `query`, `wait_ms`, and `retry` in `RetryDependents`, the client can tell from the reply whether they took
//!   effect.

use std::{fmt, sync::Arc};

use futures_util::future::BoxFuture;
use tokio::sync::Mutex;
use tonic::{Code, Request, Status, metadata::AsciiMetadataValue};

use super::{
    Channel, ClientError, LEADER_HEADER, admin, describe,
    groups::NO_GROUP,
    requester::{is_outcome_unknown, is_refusal_of_proxy},
};
use crate::{
    calls::INVALID_HEADER,
    groups::GROUP_HEADER,
    ids::GroupId,
    plain::plain,
    wire::{self, NodeStatus, call, change_user_request},
};

/// A release, as major and minor version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Release(u32, u32);

impl Release {
    /// Used for a node that does not report its release. All requests to such a node are allowed.
    const UNKNOWN: Release = Release(u32::MAX, 0);

    /// Earlier releases refuse all forwarded calls.
    const FIRST_WITH_FORWARDING: Release = Release(0, 3);

    fn of_node(node: &NodeStatus) -> Release {
        let mut numbers = node.version.split('.').map(str::parse::<u32>);
        match (numbers.next(), numbers.next()) {
            // Release 0.2.0 reports its version as 0.1.0. We recognise it because it also reports disk space.
            (Some(Ok(0)), Some(Ok(1))) if node.disk_space.is_some() => Release(0, 2),
            (Some(Ok(major)), Some(Ok(minor))) => Release(major, minor),
            _ => Release::UNKNOWN,
        }
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.0", self.0, self.1)
    }
}

/// A field that is set in a request, and was added in a later release than the request type.
#[derive(Clone, Copy, Debug)]
pub(super) struct AddedField {
    name: &'static str,
    since: Release,
}

/// Returns the first of `fields` that is set. All of them were added in release `since`.
fn first_set(since: Release, fields: &[(&'static str, bool)]) -> Option<AddedField> {
    let (name, _) = fields.iter().find(|(_, is_set)| *is_set)?;
    Some(AddedField { name, since })
}

impl AddedField {
    /// Returns a field of this operation that older nodes would ignore, if any is set.
    pub(super) fn of_call(request: &call::Request) -> Option<AddedField> {
        match request {
            call::Request::Submit(submit) => AddedField::of_job(submit.job.as_ref()?),
            call::Request::SubmitBulk(bulk) => bulk.jobs.iter().find_map(AddedField::of_job),
            call::Request::Retry(retry) => first_set(Release(0, 3), &[("keep_waiting", retry.keep_waiting)]),
            call::Request::SetLimits(set) => {
                let limits = set.limits.as_ref()?;
                first_set(Release(0, 6), &[("max_discarded", limits.max_discarded_ppm.is_some())])
                    .or(first_set(Release(0, 5), &[("max_wait", limits.max_wait_ms.is_some())]))
            }
            call::Request::ChangeSchedule(request) => first_set(Release(0, 6), &[("run", request.run)]),
            _ => None,
        }
    }

    /// Like `of_call`, but skips fields that every node that accepts forwarded calls already knows.
    pub(super) fn of_forwarded_call(request: &call::Request) -> Option<AddedField> {
        AddedField::of_call(request).filter(|field| field.since > Release::FIRST_WITH_FORWARDING)
    }

    fn of_job(job: &wire::NewJob) -> Option<AddedField> {
        let options = [
            ("unique", job.unique.is_some()),
            ("after", !job.after.is_empty()),
            ("events", !job.events.is_empty()),
            ("key", !job.key.is_empty()),
            ("weight", job.weight.is_some()),
            ("expires", job.expires_ms.is_some()),
            ("needs", !job.needs.is_empty()),
            ("batch", !job.batch.is_empty()),
            ("suspended", job.suspended),
            ("fence", job.fence.is_some()),
        ];
        first_set(Release(0, 2), &options)
    }

    /// Returns a filter that older nodes would ignore. Listing changes nothing, but if the node ignored a filter, the
    /// caller might go on to act on the wrong jobs.
    pub(super) fn of_list(list: &wire::ListRequest) -> Option<AddedField> {
        let filters = [
            ("words", !list.words.is_empty()),
            ("error", !list.error.is_empty()),
            ("older_than", list.older_than_ms > 0),
            ("newer_than", list.newer_than_ms > 0),
        ];
        first_set(Release(0, 3), &[("batch", !list.batch.is_empty())]).or(first_set(Release(0, 2), &filters))
    }

    pub(super) fn of_user_change(request: &wire::ChangeUserRequest) -> Option<AddedField> {
        let Some(change_user_request::Change::Set(grant)) = &request.change else { return None };
        let has_further_roles = grant.roles.iter().any(|role| *role != grant.role);
        first_set(Release(0, 4), &[("key_prefixes", !grant.key_prefixes.is_empty()), ("roles", has_further_roles)])
    }

    /// Fails if the node's release is older than this field.
    fn check(self, node: &NodeStatus) -> Result<(), Status> {
        let AddedField { name, since } = self;
        let release = Release::of_node(node);
        if release >= since {
            return Ok(());
        }
        let node = plain(&node.name);
        let mut status = Status::unimplemented(format!(
            "{node} runs an older release, {release}, and `{name}` needs {since}; upgrade the nodes first"
        ));
        status.metadata_mut().insert(INVALID_HEADER, AsciiMetadataValue::from_static(name));
        Err(status)
    }
}

/// Checks that a node understands all fields of an operation. Used by the command line; not a stable API.
///
/// # Errors
/// The node would ignore a field.
#[doc(hidden)]
pub fn check_fields(request: &call::Request, node: &NodeStatus) -> Result<(), ClientError> {
    let Some(field) = AddedField::of_call(request) else { return Ok(()) };
    field.check(node).map_err(|status| ClientError::refused(&status))
}

/// Returns true if the request was not sent because the node is too old for one of its fields.
pub(super) fn is_refusal(status: &Status) -> bool {
    status.code() == Code::Unimplemented && status.metadata().contains_key(INVALID_HEADER)
}

/// Caches a node's release. Nodes are never downgraded, so we only ask again if the cached release is too old.
#[derive(Clone, Debug)]
pub(super) struct NodeRelease {
    channel: Channel,
    /// The lock is held while we ask the node, so that concurrent calls share one status request.
    known: Arc<Mutex<Release>>,
}

impl NodeRelease {
    pub(super) fn new(channel: Channel) -> NodeRelease {
        NodeRelease { channel, known: Arc::default() }
    }

    /// Fails if a request to `group` with this field must not be sent to the node.
    pub(super) async fn admit(&self, field: Option<AddedField>, group: GroupId) -> Result<(), Status> {
        let Some(field) = field else { return Ok(()) };
        self.check(field, group).await
    }

    /// Fails if the node is too old for the field. The future is boxed, because holding a `NodeStatus` would enlarge
    /// the future of every call.
    fn check(&self, field: AddedField, group: GroupId) -> BoxFuture<'_, Result<(), Status>> {
        Box::pin(async move {
            let mut known = self.known.lock().await;
            if *known >= field.since {
                return Ok(());
            }
            let node = self.status(group).await?;
            *known = Release::of_node(&node);
            match field.check(&node) {
                // A follower would only redirect the request, and its leader may already have been upgraded.
                Err(refusal) if group != NO_GROUP && node.role() != wire::Role::Leader => {
                    Err(redirect(&node, &refusal))
                }
                checked => checked,
            }
        })
    }

    /// Fetches the node's status. If the status is not accessible, returns an empty status, which allows all requests.
    async fn status(&self, group: GroupId) -> Result<NodeStatus, Status> {
        let mut request = Request::new(wire::StatusRequest::default());
        request.metadata_mut().insert(GROUP_HEADER, group.max(GroupId::FIRST).0.into());
        match admin(self.channel.clone()).status(request).await {
            Ok(reply) => Ok(reply.into_inner()),
            // A proxy may expose only the jobs service.
            Err(status) if status.code() == Code::Unimplemented || is_refusal_of_proxy(&status) => {
                Ok(NodeStatus::default())
            }
            // Only the status request has an unknown outcome. The caller's request was never sent.
            Err(status) if is_outcome_unknown(&status) => Err(Status::failed_precondition(describe(&status))),
            Err(status) => Err(status),
        }
    }
}

/// Turns a follower's refusal into a redirect to its leader.
fn redirect(follower: &NodeStatus, refusal: &Status) -> Status {
    let mut status = Status::failed_precondition(refusal.message());
    if let Some(leader) = follower.known.iter().find(|member| member.node == follower.leader)
        && let Ok(address) = leader.api.parse()
    {
        status.metadata_mut().insert(LEADER_HEADER, address);
    }
    status
}
