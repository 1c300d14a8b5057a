//! Which Raft group holds a queue or a job. Nodes and clients must agree on this, so it cannot change.
//!
//! A cluster with one group keeps everything there. With more, group 1 has the placement table, the users and the keys of etcd
//! clients, and the other groups have the queues.

use crate::ids::GroupId;

/// The header that selects the group of a call. Without it, a call goes to group 1.
pub const GROUP_HEADER: &str = "raftdeck-group";

/// Most groups of a cluster.
pub const GROUPS_MAX: usize = 64;

/// The ids of each group. A power of ten lets people read the group in an id, and all ids stay below 2^53, which JSON can hold.
const IDS_PER_GROUP: u64 = 100_000_000_000_000;

/// Returns the number after which the job ids of a group begin.
#[must_use]
pub fn job_id_offset(group: GroupId) -> u64 {
    if group == GroupId::FIRST { 0 } else { group.0 * IDS_PER_GROUP }
}

#[must_use]
pub fn group_of_job(id: u64) -> GroupId {
    GroupId((id / IDS_PER_GROUP).max(1))
}
