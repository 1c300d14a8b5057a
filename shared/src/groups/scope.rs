//! The groups that a request concerns. A client sends it there, and a node refuses it elsewhere.

use std::fmt;

use raftdeck_types::{partitions, tag};

use super::{GROUPS_MAX, group_of_job, group_of_partition, group_of_queue, slot};
use crate::{ids::GroupId, plain::shown, wire};

/// Some groups of a cluster. Everywhere in this file, `count` is the number of all its groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupSet(u64);

impl GroupSet {
    /// The groups that hold queues, and group 1.
    #[must_use]
    pub fn all_with_first(count: usize) -> GroupSet {
        GroupId::all(count).collect()
    }

    /// The groups that hold queues.
    #[must_use]
    pub fn all(count: usize) -> GroupSet {
        GroupId::all(count).skip(usize::from(count > 1)).collect()
    }

    /// The groups of all partitions of a queue. An empty name stands for all queues.
    #[must_use]
    pub fn of_queue(queue: &str, count: usize) -> GroupSet {
        if queue.is_empty() {
            return GroupSet::all(count);
        }
        (0..partitions(queue).1.min(count)).map(|partition| group_of_partition(queue, partition, count)).collect()
    }

    /// As [`GroupSet::of_queue`]. An empty list stands for all queues.
    #[must_use]
    pub fn of_queues(queues: &[String], count: usize) -> GroupSet {
        if queues.is_empty() {
            return GroupSet::all(count);
        }
        queues.iter().flat_map(|queue| GroupSet::of_queue(queue, count).iter()).collect()
    }

    /// The group of a job. For an id beyond all groups, group 1 answers that there is no such job.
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

    /// Returns all groups, and begins with another one in each turn.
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

/// Such as `group 2` or `groups 2, 5`.
impl fmt::Display for GroupSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids = Vec::from_iter(self.iter().map(|group| group.0.to_string()));
        write!(f, "group{} {}", if ids.len() == 1 { "" } else { "s" }, ids.join(", "))
    }
}

/// Where a request belongs. No set is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Any one of these groups executes it.
    Any(GroupSet),
    /// Each of these groups executes it for its own jobs.
    Each(GroupSet),
    /// It lists jobs of several groups, and each group must get only its own.
    Split(GroupSet),
}

/// The groups that can take all these jobs.
pub(crate) fn of_bulk(jobs: &[wire::NewJob], count: usize) -> Result<GroupSet, String> {
    jobs.iter().try_fold(GroupSet::all(count), |before, job| {
        let own = GroupSet::of_new_job(job, count)?;
        Some(GroupSet(before.0 & own.0)).filter(|common| common.0 != 0).ok_or_else(|| {
            format!(
                "a bulk is atomic and must stay in one group, but it has jobs for {before} and for {own}; \
                 submit them separately, or give their queues or keys the same tag, as in {{shop}}.mail"
            )
        })
    })
}

impl GroupSet {
    /// The groups that can take a job.
    ///
    /// # Errors
    /// Its names belong to different partitions.
    pub fn of_new_job(job: &wire::NewJob, count: usize) -> Result<GroupSet, String> {
        let partitions = partitions(&job.queue).1;
        if partitions == 1 {
            return Ok(group_of_queue(&job.queue, count).into());
        }
        // The job must meet all other jobs that have one of these names.
        let names = [&job.key, &job.batch].into_iter().chain(job.unique.iter().map(|unique| &unique.key));
        let mut names = names.chain(job.after.iter().map(|after| &after.batch)).filter(|name| !name.is_empty());
        // A repeated request has the same names, so it also meets its idempotency key.
        let first = names.next().unwrap_or(&job.idempotency_key);
        if let Some(other) = names.find(|other| tag(other) != tag(first)) {
            return Err(format!(
                "in a queue with partitions, the key, unique key and batches of a job must be equal or have the same \
             tag in braces; got \"{}\" and \"{}\"",
                shown(first),
                shown(other)
            ));
        }
        Ok(match first.as_str() {
            "" => GroupSet::of_queue(&job.queue, count),
            name => group_of_partition(&job.queue, slot(name) % partitions.min(count - 1).max(1), count).into(),
        })
    }
}
