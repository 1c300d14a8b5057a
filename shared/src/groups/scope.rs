//! Works out which groups a request concerns. Clients send the request there, and nodes refuse it anywhere else.

use std::fmt;

use raftdeck_types::{partitions, tag};

use super::{GROUPS_MAX, group_of_job, group_of_partition, group_of_queue, slot};
use crate::{ids::GroupId, plain::shown, wire};

/// A set of groups, stored as a bit mask in which the lowest bit is group 1. In all methods, `count` is the total
/// number of groups in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupSet(u64);

impl GroupSet {
    /// Returns all groups, including group 1.
    #[must_use]
    pub fn all_with_first(count: usize) -> GroupSet {
        GroupId::all(count).collect()
    }

    /// Returns the groups that hold queues.
    #[must_use]
    pub fn all(count: usize) -> GroupSet {
        GroupId::all(count).skip(usize::from(count > 1)).collect()
    }

    /// Returns the groups that hold a queue's partitions. An empty name means all queues.
    #[must_use]
    pub fn of_queue(queue: &str, count: usize) -> GroupSet {
        if queue.is_empty() {
            return GroupSet::all(count);
        }
        (0..partitions(queue).1.min(count)).map(|partition| group_of_partition(queue, partition, count)).collect()
    }

    /// Like [`GroupSet::of_queue`], for several queues. An empty list means all queues.
    #[must_use]
    pub fn of_queues(queues: &[String], count: usize) -> GroupSet {
        if queues.is_empty() {
            return GroupSet::all(count);
        }
        queues.iter().flat_map(|queue| GroupSet::of_queue(queue, count).iter()).collect()
    }

    /// Returns a job's group. An id outside all groups maps to group 1, which reports that the job does not exist.
    #[must_use]
    pub fn of_job(id: u64, count: usize) -> GroupSet {
        Some(group_of_job(id)).filter(|group| group.position() < count).unwrap_or(GroupId::FIRST).into()
    }

    #[must_use]
    pub fn contains(self, group: GroupId) -> bool {
        group.position() < GROUPS_MAX && (self.0 >> group.position()) & 1 == 1
    }

    pub fn iter(self) -> impl Iterator<Item = GroupId> + Clone {
        GroupId::all(GROUPS_MAX).filter(move |group| self.contains(*group))
    }

    /// Returns the group, if there is exactly one.
    #[must_use]
    pub fn only(self) -> Option<GroupId> {
        self.0.is_power_of_two().then(|| GroupId(u64::from(self.0.trailing_zeros()) + 1))
    }

    /// Iterates over the groups, starting at the group with index `turn` and wrapping around.
    pub fn in_turn(self, turn: usize) -> impl Iterator<Item = GroupId> {
        let count = self.0.count_ones() as usize;
        self.iter().cycle().skip(turn % count.max(1)).take(count)
    }
}

impl From<GroupId> for GroupSet {
    fn from(group: GroupId) -> GroupSet {
        GroupSet::from_iter([group])
    }
}

impl FromIterator<GroupId> for GroupSet {
    fn from_iter<I: IntoIterator<Item = GroupId>>(groups: I) -> GroupSet {
        let positions = groups.into_iter().map(GroupId::position).filter(|position| *position < GROUPS_MAX);
        GroupSet(positions.fold(0, |bits, position| bits | (1 << position)))
    }
}

/// Formats as `group 2` or `groups 2, 5`.
impl fmt::Display for GroupSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids = Vec::from_iter(self.iter().map(|group| group.0.to_string()));
        write!(f, "group{} {}", if ids.len() == 1 { "" } else { "s" }, ids.join(", "))
    }
}

/// The groups that must execute a request. The set is never empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Any one of these groups can execute the request.
    Any(GroupSet),
    /// Every one of these groups executes the request for its own jobs.
    Each(GroupSet),
    /// The request lists jobs from several groups, and must be split so that each group gets only its own.
    Split(GroupSet),
}

/// Returns the groups that can accept all of these jobs.
pub(crate) fn of_bulk(jobs: &[wire::NewJob], count: usize) -> Result<GroupSet, String> {
    jobs.iter().try_fold(GroupSet::all(count), |before, job| {
        let job_groups = GroupSet::of_new_job(job, count)?;
        Some(GroupSet(before.0 & job_groups.0)).filter(|common| common.0 != 0).ok_or_else(|| {
            format!(
                "a bulk is atomic and must stay in one group, but it has jobs for {before} and for {job_groups}; \
                 submit them separately, or give their queues or keys the same tag, as in {{shop}}.mail"
            )
        })
    })
}

impl GroupSet {
    /// Returns the groups that can accept a job.
    ///
    /// # Errors
    /// The job's key, unique key and batches do not all have the same tag, so they may map to different partitions.
    pub fn of_new_job(job: &wire::NewJob, count: usize) -> Result<GroupSet, String> {
        let partitions = partitions(&job.queue).1;
        if partitions == 1 {
            return Ok(group_of_queue(&job.queue, count).into());
        }
        // The job must land in the same partition as all other jobs that share one of these names.
        let names = [&job.key, &job.batch].into_iter().chain(job.unique.iter().map(|unique| &unique.key));
        let mut names = names.chain(job.after.iter().map(|after| &after.batch)).filter(|name| !name.is_empty());
        // A retried request has the same names, so it also reaches the partition that knows its idempotency key.
        let first = names.next().unwrap_or(&job.idempotency_key);
        if let Some(other) = names.find(|other| tag(other) != tag(first)) {
            return Err(format!(
                "in a queue with partitions, the key, unique key and batches of a job must be equal or have the same \
             tag in braces; got \"{}\" and \"{}\"",
                shown(first),
                shown(other)
            ));
        }
        // A job without any such name may go to any partition. Otherwise the name's hash picks the partition.
        Ok(match first.as_str() {
            "" => GroupSet::of_queue(&job.queue, count),
            name => group_of_partition(&job.queue, slot(name) % partitions.min(count - 1).max(1), count).into(),
        })
    }
}
