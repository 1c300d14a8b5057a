//! Defines who may make each call. Permissions for job operations are in
//! [`raftdeck_shared::operations`](mod@raftdeck_shared::operations).

use std::fmt;

use raftdeck_shared::{
    identity::Role,
    operations::{self, Permission, roles::*},
};
use raftdeck_users::Grant;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Callers {
    /// Anyone, even without a certificate.
    All,
    Nodes,
    NodesAndAdmins,
    Roles(&'static [Role]),
}

/// A pseudo-path for `Alarm` calls that raise or clear an alarm.
pub(crate) const CHANGE_ALARM: &str = "/etcdserverpb.Maintenance/Alarm to change an alarm";

/// Returns who may call `path`, or `None` for an unknown call. `docs/reference/roles.md` has the same table.
pub(super) fn callers(path: &str) -> Option<Callers> {
    Some(Callers::Roles(match path {
        _ if let Some(permission) = operation(path) => permission.roles,
        "/raftdeck.v1.Jobs/Calls" | "/raftdeck.v1.Jobs/OpenSession" => USERS_OF_JOBS, // Each call on the stream is checked, too.
        "/raftdeck.v1.Jobs/AwaitJobs" => WORKERS,
        "/raftdeck.v1.Jobs/CheckJobs" | "/raftdeck.v1.Jobs/Imports" => return callers("/raftdeck.v1.Jobs/SubmitBulk"),
        "/raftdeck.v1.Jobs/Get"
        | "/raftdeck.v1.Jobs/List"
        | "/raftdeck.v1.Jobs/Schedules"
        | "/raftdeck.v1.Jobs/Limits"
        | "/raftdeck.v1.BulkActions/CountDependents"
        | "/raftdeck.v1.Jobs/Tasks"
        | "/raftdeck.v1.Jobs/Workers" => READERS_OF_JOBS,
        "/raftdeck.v1.BulkActions/Act" | "/raftdeck.v1.BulkActions/RetryDependents" => OPERATORS,
        "/raftdeck.v1.Configuration/GetConfig" => READERS,
        "/raftdeck.v1.Configuration/ApplyConfig" | "/raftdeck.v1.Configuration/SetAddresses" => ADMINS,
        "/raftdeck.v1.Shares/ListShares" => READERS,
        "/raftdeck.v1.Shares/SetShare" | "/raftdeck.v1.Shares/FreeShare" => ADMINS,

        "/raftdeck.v1.Admin/Status" | "/raftdeck.v1.Admin/Members" => &Role::ALL,
        "/raftdeck.v1.Admin/Observe"
        | "/raftdeck.v1.Journal/ReadJournal"
        | "/raftdeck.v1.Admin/SearchAudit"
        | "/raftdeck.v1.Admin/LogRange"
        | "/raftdeck.v1.Admin/ProcessLog"
        | "/raftdeck.v1.Admin/FindKeys"
        | "/raftdeck.v1.Admin/SummarizeKeys" => READERS,
        "/raftdeck.v1.Admin/Backup"
        | "/raftdeck.v1.Admin/RecordBackup"
        | "/raftdeck.v1.Groups/Place"
        | "/raftdeck.v1.Groups/CheckPlace"
        | "/raftdeck.v1.Admin/TransferLeadership"
        | "/raftdeck.v1.Admin/Snapshot"
        | "/raftdeck.v1.Admin/EndHold"
        | "/raftdeck.v1.Admin/Reload"
        | "/raftdeck.v1.Admin/HealFaults" => OPERATORS,
        "/raftdeck.v1.Admin/AddMember"
        | "/raftdeck.v1.Admin/RemoveMember"
        | "/raftdeck.v1.Admin/CheckMemberChange"
        | "/raftdeck.v1.Admin/SetClock"
        | "/raftdeck.v1.Admin/DropMessage"
        | "/raftdeck.v1.Admin/InjectFault" => ADMINS,

        "/raftdeck.v1.Groups/AnnounceRecovery" | "/raftdeck.v1.Groups/Recover" => ADMINS,
        "/raftdeck.v1.Access/Users" | "/raftdeck.v1.Access/ChangeUser" | "/raftdeck.v1.Access/CheckUserChange" => {
            ADMINS
        }
        "/raftdeck.v1.Access/RecordCertificates" => return Some(Callers::NodesAndAdmins),

        "/raftdeck.v1.Peer/Exchange"
        | "/raftdeck.v1.Jobs/Keys"
        | "/raftdeck.v1.Admin/ReadTail"
        | "/raftdeck.v1.Groups/Forward"
        | "/raftdeck.v1.Groups/ForwardCalls" => return Some(Callers::Nodes),

        "/etcdserverpb.KV/Range"
        | "/etcdserverpb.Watch/Watch"
        | "/etcdserverpb.Lease/LeaseTimeToLive"
        | "/etcdserverpb.Lease/LeaseLeases"
        | "/etcdserverpb.Cluster/MemberList"
        | "/etcdserverpb.Auth/Authenticate"
        | "/etcdserverpb.Maintenance/Alarm"
        | "/etcdserverpb.Maintenance/Status"
        | "/etcdserverpb.Maintenance/Hash"
        | "/etcdserverpb.Maintenance/HashKV"
        | "/v3electionpb.Election/Leader"
        | "/v3electionpb.Election/Observe" => &Role::ALL,
        "/etcdserverpb.KV/Put"
        | "/etcdserverpb.KV/DeleteRange"
        | "/etcdserverpb.KV/Txn"
        | "/etcdserverpb.Lease/LeaseGrant"
        | "/etcdserverpb.Lease/LeaseRevoke"
        | "/etcdserverpb.Lease/LeaseKeepAlive"
        | "/v3lockpb.Lock/Lock"
        | "/v3lockpb.Lock/Unlock"
        | "/v3electionpb.Election/Campaign"
        | "/v3electionpb.Election/Proclaim"
        | "/v3electionpb.Election/Resign" => USERS_OF_JOBS,
        "/etcdserverpb.KV/Compact"
        | "/etcdserverpb.Maintenance/Defragment"
        | "/etcdserverpb.Maintenance/Snapshot"
        | "/etcdserverpb.Maintenance/MoveLeader"
        | CHANGE_ALARM => OPERATORS,
        path if path.starts_with("/etcdserverpb.Auth/") => ADMINS,
        "/metrics" => READERS,
        // These reveal little. Gateway requests are checked later, as the gRPC call that they translate to.
        "/version" | "/health" | "/readyz" | "/livez" => return Some(Callers::All),
        "/openapi.json" => return Some(Callers::All),
        path if path.starts_with("/v3/") || path.starts_with("/v3beta/") || path.starts_with("/v1/") => {
            return Some(Callers::All);
        }

        "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo" => &Role::ALL,
        // This only reveals whether the node has a leader, and probes have no certificates.
        "/grpc.health.v1.Health/Check" | "/grpc.health.v1.Health/Watch" => return Some(Callers::All),
        _ => return None,
    }))
}

pub(super) fn is_etcd_call(path: &str) -> bool {
    ["/etcdserverpb.", "/v3lockpb.", "/v3electionpb."].iter().any(|service| path.starts_with(service))
        && callers(path).is_some()
}

fn operation(path: &str) -> Option<Permission> {
    operations::permission(path.strip_prefix("/raftdeck.v1.Jobs/")?)
}

/// Returns whether a call can be restricted to a user's queues (see `api::call::scope`).
pub(super) fn respects_queues(path: &str) -> bool {
    match path.rsplit_once('/') {
        Some(("/raftdeck.v1.Jobs", call)) => {
            let is_by_queue = operation(path).is_some_and(|permission| permission.by_queue);
            is_by_queue
                || matches!(
                    call,
                    "Calls"
                        | "OpenSession"
                        | "Get"
                        | "List"
                        | "Limits"
                        | "AwaitJobs"
                        | "CheckJobs"
                        | "Imports"
                        | "Tasks"
                )
        }
        Some(("/raftdeck.v1.BulkActions", _)) => true,
        Some(("/raftdeck.v1.Admin", "Status" | "Members") | ("/grpc.reflection.v1.ServerReflection", _)) => true,
        _ => false,
    }
}

/// Returns whether a key-value call can be restricted to a user's key prefixes.
pub(super) fn respects_prefixes(path: &str) -> bool {
    matches!(
        path.rsplit_once('/'),
        Some(
            ("/etcdserverpb.KV", "Range" | "Put" | "DeleteRange" | "Txn")
                | ("/etcdserverpb.Lease", "LeaseGrant" | "LeaseRevoke" | "LeaseKeepAlive" | "LeaseTimeToLive")
                | ("/etcdserverpb.Watch" | "/v3lockpb.Lock" | "/v3electionpb.Election", _)
                | ("/etcdserverpb.Auth", "Authenticate")
                | ("/etcdserverpb.Cluster", "MemberList")
                | ("/etcdserverpb.Maintenance", "Status")
        )
    )
}

/// Returns whether a user's queue and prefix restrictions permit a call. Roles are checked separately.
pub(super) fn restrictions_allow(grant: &Grant, path: &str) -> bool {
    if !grant.is_limited() || respects_queues(path) || respects_prefixes(path) {
        return true;
    }
    // The remaining calls cover all queues. Those that return keys filter out what the user may not see.
    grant.queues.is_empty()
        && (path.starts_with("/raftdeck.v1.Jobs/") || callers(path) == Some(Callers::Roles(READERS)))
}

/// Returns whether a node must refuse a call while its group 1 is empty, since it cannot tell if the user is disabled.
///
/// Status calls are allowed, because operators need to see such a node. Job calls are allowed with a single group,
/// where the node just redirects them. With more groups, it might lead another group and execute them.
pub(super) fn needs_users(path: &str, groups: usize) -> bool {
    let is_harmless = match path.rsplit_once('/') {
        Some(("/raftdeck.v1.Jobs", _)) => groups == 1,
        // Checked against the users in the recovered data instead. See `RecoveryRequest::unchecked_user`.
        Some(("/raftdeck.v1.Groups", "Recover")) => true,
        call => matches!(call, Some(("/raftdeck.v1.Admin", "Status" | "Members" | "Observe"))),
    };
    !is_harmless && callers(path) != Some(Callers::All)
}

/// Returns whether a node may only make this call while it is a cluster member.
pub(super) fn needs_membership(path: &str) -> bool {
    match path.rsplit_once('/') {
        // A non-member needs these to join the cluster, and to find out whether it was removed.
        Some(("/raftdeck.v1.Peer", _) | ("/raftdeck.v1.Admin", "Status" | "Members")) => false,
        // Let a removed node finish its running jobs, which would otherwise run twice.
        Some(("/raftdeck.v1.Jobs", "Calls" | "OpenSession" | "Heartbeat" | "Report" | "Ack" | "Fail" | "Release")) => {
            false
        }
        // `Caller::on_behalf_of` checks these.
        Some(("/raftdeck.v1.Groups", "Forward" | "ForwardCalls") | ("/raftdeck.v1.Jobs", "Keys")) => false,
        _ => callers(path) != Some(Callers::All),
    }
}

impl fmt::Display for Callers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Callers::All => f.write_str("nothing"),
            Callers::Nodes => f.write_str("the certificate of a node"),
            Callers::NodesAndAdmins => f.write_str("the role admin"),
            Callers::Roles([one]) => write!(f, "the role {one}"),
            Callers::Roles(roles) => {
                let names: Vec<&str> = roles.iter().map(|role| role.as_str()).collect();
                write!(f, "one of the roles {}", names.join(", "))
            }
        }
    }
}
