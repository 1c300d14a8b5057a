//! Maps queues and jobs to Raft groups. Nodes and clients must agree on this mapping, so it can never change.
//!
//! A single-group cluster keeps everything in that group. Otherwise group 1 holds the placement table, the users and
//! the etcd clients' keys, and the other groups hold the queues.

mod scope;

pub(crate) use self::scope::of_bulk;
pub use self::scope::{GroupSet, Scope};
use crate::ids::{GroupId, JobId};

/// The header that selects a call's group. Without it, the node forwards a job call to the groups concerned.
pub const GROUP_HEADER: &str = "raftdeck-group";

/// The header by which a client says that it does its own routing. A node then redirects or refuses calls instead of
/// forwarding them.
pub const ROUTES_HEADER: &str = "raftdeck-routes";

/// The header in which a refusal or redirect reports the number of groups, if there are several.
pub const GROUPS_HEADER: &str = "raftdeck-groups";

/// The header in which a redirect reports the group's epoch. The epoch increases when the group moves.
pub const EPOCH_HEADER: &str = "raftdeck-epoch";

/// The number of hash slots. Names hash to slots, and slots are assigned to groups round-robin.
const SLOTS: u32 = 4096;

/// Maximum number of groups in a cluster.
pub const GROUPS_MAX: usize = 64;

/// Returns the offset from which a group's job ids count up.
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

/// Returns the group of a partition. A queue's partitions are in consecutive groups.
fn group_of_partition(queue: &str, partition: usize, count: usize) -> GroupId {
    if count <= 1 {
        return GroupId::FIRST;
    }
    // Hash the queue's base name. Group 1 holds no queues, so the result is one of the groups from 2 to `count`.
    let base = if queue.is_empty() { "default" } else { raftdeck_types::partitions(queue).0 };
    GroupId(2 + ((slot(base) + partition) % (count - 1)) as u64)
}

/// Hashes a name to a slot. If the name has a *tag* in braces, as in `{shop}.mail`, only the tag counts. We use zlib's
/// CRC-32 because it is available in every language.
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
