//! The callers that are permitted for each call.

use std::fmt;

use raftdeck_shared::identity::Role::{self, Admin, Operator, Submitter, Viewer, Worker};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Callers {
    /// Also callers without a certificate.
    All,
    Nodes,
    Roles(&'static [Role]),
}

const EVERY_ROLE: Callers = Callers::Roles(&Role::ALL);
const READERS: Callers = Callers::Roles(&[Viewer, Operator, Admin]);
const READERS_OF_JOBS: Callers = Callers::Roles(&[Viewer, Submitter, Operator, Admin]);
const SUBMITTERS: Callers = Callers::Roles(&[Submitter, Operator, Admin]);
const WORKERS: Callers = Callers::Roles(&[Worker, Operator, Admin]);
const USERS_OF_JOBS: Callers = Callers::Roles(&[Submitter, Worker, Operator, Admin]);
const OPERATORS: Callers = Callers::Roles(&[Operator, Admin]);
const ADMINS: Callers = Callers::Roles(&[Admin]);

/// Stands for a call of `Alarm` that raises or clears one.
pub(crate) const CHANGE_ALARM: &str = "/etcdserverpb.Maintenance/Alarm to change an alarm";

/// Returns the permitted callers; `None` for an unknown call. `docs/reference/roles.md` has the same table.
pub(super) fn callers(path: &str) -> Option<Callers> {
    Some(match path {
        "/raftdeck.v1.Jobs/Calls" | "/raftdeck.v1.Jobs/OpenSession" => USERS_OF_JOBS, // Each call on the stream is checked, too.
        "/raftdeck.v1.Jobs/Submit" | "/raftdeck.v1.Jobs/SubmitBulk" | "/raftdeck.v1.Jobs/Event" => SUBMITTERS,
        "/raftdeck.v1.Jobs/Claim"
        | "/raftdeck.v1.Jobs/AwaitJobs"
        | "/raftdeck.v1.Jobs/Heartbeat"
        | "/raftdeck.v1.Jobs/Ack"
        | "/raftdeck.v1.Jobs/Fail"
        | "/raftdeck.v1.Jobs/Release"
        | "/raftdeck.v1.Jobs/Report"
        | "/raftdeck.v1.Jobs/Register" => WORKERS,
        "/raftdeck.v1.Jobs/Get"
        | "/raftdeck.v1.Jobs/List"
        | "/raftdeck.v1.Jobs/Schedules"
        | "/raftdeck.v1.Jobs/Limits"
        | "/raftdeck.v1.Jobs/Workers" => READERS_OF_JOBS,
        "/raftdeck.v1.Jobs/Cancel"
        | "/raftdeck.v1.Jobs/Retry"
        | "/raftdeck.v1.Jobs/PauseQueue"
        | "/raftdeck.v1.Jobs/Purge"
        | "/raftdeck.v1.Jobs/SetSchedule"
        | "/raftdeck.v1.Jobs/ChangeSchedule"
        | "/raftdeck.v1.Jobs/Delete"
        | "/raftdeck.v1.Jobs/SetLimits"
        | "/raftdeck.v1.Jobs/ChangeJob"
        | "/raftdeck.v1.Jobs/Quiet" => OPERATORS,

        "/raftdeck.v1.Admin/Status" | "/raftdeck.v1.Admin/Members" => EVERY_ROLE,
        "/raftdeck.v1.Admin/Observe"
        | "/raftdeck.v1.Admin/Audit"
        | "/raftdeck.v1.Admin/LogRange"
        | "/raftdeck.v1.Admin/SummarizeKeys" => READERS,
        "/raftdeck.v1.Admin/Backup"
        | "/raftdeck.v1.Groups/Place"
        | "/raftdeck.v1.Admin/TransferLeadership"
        | "/raftdeck.v1.Admin/Snapshot"
        | "/raftdeck.v1.Admin/HealFaults" => OPERATORS,
        "/raftdeck.v1.Admin/AddMember" | "/raftdeck.v1.Admin/RemoveMember" | "/raftdeck.v1.Admin/InjectFault" => ADMINS,

        "/raftdeck.v1.Groups/AnnounceRecovery" | "/raftdeck.v1.Groups/Recover" => ADMINS,
        "/raftdeck.v1.Access/Users" | "/raftdeck.v1.Access/ChangeUser" => ADMINS,

        "/raftdeck.v1.Peer/Exchange"
        | "/raftdeck.v1.Jobs/Keys"
        | "/raftdeck.v1.Groups/Deliver"
        | "/raftdeck.v1.Groups/Forward" => Callers::Nodes,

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
        | "/v3electionpb.Election/Observe" => EVERY_ROLE,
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
        // They say little, and the gateway checks the call that a request becomes.
        "/version" | "/health" | "/readyz" | "/livez" => Callers::All,
        path if path.starts_with("/v3/") => Callers::All,

        "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo" => EVERY_ROLE,
        // It says only whether the node knows a leader, and probes have no certificates.
        "/grpc.health.v1.Health/Check" | "/grpc.health.v1.Health/Watch" => Callers::All,
        _ => return None,
    })
}

/// Returns whether a call can be confined to some queues (`api::scope`). A user with limited queues may make no others.
pub(super) fn respects_queues(path: &str) -> bool {
    match path.rsplit_once('/') {
        Some(("/raftdeck.v1.Jobs", call)) => {
            matches!(call, "Calls" | "OpenSession" | "Submit" | "SubmitBulk" | "Get" | "List" | "AwaitJobs")
                || matches!(call, "Claim" | "Heartbeat" | "Ack" | "Fail" | "Release" | "Report" | "Register")
                || matches!(call, "Cancel" | "Retry" | "PauseQueue" | "Purge" | "SetLimits" | "ChangeJob")
        }
        Some(("/raftdeck.v1.Admin", "Status" | "Members") | ("/grpc.reflection.v1.ServerReflection", _)) => true,
        _ => false,
    }
}

/// Returns whether a node with an empty group 1 must refuse a call, because the certificate may have been disabled. Operators need
/// to see such a node. If it has only one group, it redirects all calls about jobs; with more, it may lead another group.
pub(super) fn needs_users(path: &str, groups: usize) -> bool {
    let is_harmless = match path.rsplit_once('/') {
        Some(("/raftdeck.v1.Jobs", _)) => groups == 1,
        call => matches!(call, Some(("/raftdeck.v1.Admin", "Status" | "Members" | "Observe"))),
    };
    !is_harmless && callers(path) != Some(Callers::All)
}

impl fmt::Display for Callers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Callers::All => f.write_str("nothing"),
            Callers::Nodes => f.write_str("the certificate of a node"),
            Callers::Roles([one]) => write!(f, "the role {one}"),
            Callers::Roles(roles) => {
                let names: Vec<&str> = roles.iter().map(|role| role.as_str()).collect();
                write!(f, "one of the roles {}", names.join(", "))
            }
        }
    }
}
