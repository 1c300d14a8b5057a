//! Which Raft group holds a queue or a job. Nodes and clients must agree on this, so it cannot change.
//!
//! A cluster with one group keeps everything there. With more, group 1 has the placement table, the users and the keys of etcd
//! clients, and the other groups have the queues.

mod scope;

pub(crate) use self::scope::of_bulk;
pub use self::scope::{GroupSet, Scope};
use crate::ids::{GroupId, JobId};

/// The header that selects the group of a call. Without it, the node passes a call about jobs to the groups that it concerns.
pub const GROUP_HEADER: &str = "raftdeck-group";

/// The header by which a client says that it finds the groups itself. A node then redirects or refuses instead of passing a call on.
pub const ROUTES_HEADER: &str = "raftdeck-routes";

/// The header by which a client asks for a session in all groups, also where `groups.sessions_need_group` is set.
pub const FORWARD_HEADER: &str = "raftdeck-forward";

/// The header in which a node that refuses or redirects a call names the number of groups, if there are several.
pub const GROUPS_HEADER: &str = "raftdeck-groups";

/// The header in which a redirect names the epoch of the group. It grows when the group moves.
pub const EPOCH_HEADER: &str = "raftdeck-epoch";

/// A name is hashed to a slot, and the slots are dealt to the groups in turn.
const SLOTS: u32 = 4096;

/// Most groups of a cluster.
pub const GROUPS_MAX: usize = 64;

/// Returns the number after which the job ids of a group begin.
#[must_use]
pub fn job_id_offset(group: GroupId) -> u64 {
    if group == GroupId::FIRST { 0 } else { group.0 * JobId::PER_GROUP }
}

#[must_use]
pub fn group_of_job(id: u64) -> GroupId {
    GroupId(JobId(id).group())
}

/// Returns the group of a queue, or of its first partition, in a cluster with `count` groups.
#[must_use]
pub fn group_of_queue(queue: &str, count: usize) -> GroupId {
    group_of_partition(queue, 0, count)
}

/// The partitions of a queue are in consecutive groups.
fn group_of_partition(queue: &str, partition: usize, count: usize) -> GroupId {
    if count <= 1 {
        return GroupId::FIRST;
    }
    let base = if queue.is_empty() { "default" } else { raftdeck_types::partitions(queue).0 };
    GroupId(2 + ((slot(base) + partition) % (count - 1)) as u64)
}

/// Hashes the tag of a name with the CRC-32 of zlib, which every language has.
fn slot(name: &str) -> usize {
    (crc32fast::hash(raftdeck_types::tag(name).as_bytes()) % SLOTS) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_group_of_a_queue_never_changes() {
        assert_eq!(slot("123456789"), 0xCBF4_3926 % 4096);
        for queue in ["123456789", "a.{123456789}.b", "123456789@4"] {
            assert_eq!([1, 2, 16, 64].map(|count| group_of_queue(queue, count).0), [1, 2, 4, 13]);
        }
        assert_eq!(group_of_queue("", 64), group_of_queue("default", 64));
    }
}
