//! Support for clusters with several Raft groups. Each status has a summary of every group, but its other fields and
//! the observations are about the selected group.
//!
//! Selecting a group is recorded in the history like any other input. Playback therefore shows whichever group was
//! selected at the time.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use raftdeck_shared::{
    ids::{GroupId, NodeId},
    wire::QueueStatus,
};
use raftdeck_text::{format_span_ms, tone::Tone};

use super::{World, node::Node};
use crate::{health::groups::Group, snapshot::status::Status};

pub const ONE_GROUP: &str = "this cluster has one group; `raftdeck up --groups G` creates one with more";

/// Each group's last known leader, for detecting changes.
#[derive(Clone, Debug, Default)]
pub struct GroupLeaders {
    known: BTreeMap<GroupId, NodeId>,
    /// Since when at least one group has been without a leader.
    lost_run_ms: Option<u64>,
}

impl GroupLeaders {
    /// Returns true if every group that lost its leader has one again.
    pub(super) fn is_complete(&self) -> bool {
        self.lost_run_ms.is_none()
    }
}

impl World {
    pub fn group(&self) -> GroupId {
        self.selected.unwrap_or(GroupId::FIRST)
    }

    pub fn has_groups(&self) -> bool {
        self.nodes.iter().filter_map(Node::last_status).any(|status| !status.groups.is_empty())
    }

    /// Returns the groups to list, sorted by id. The list is empty if there is only one group, or if no node answers.
    pub fn listed_groups(&self) -> &[Group] {
        if self.has_groups() && self.live() > 0 { self.health().groups() } else { &[] }
    }

    pub fn worst_groups_first(&self) -> Vec<Group> {
        let mut groups = self.listed_groups().to_vec();
        groups.sort_by_key(|group| Reverse(group.state));
        groups
    }

    /// Returns a group's job counts from its most advanced replica, or `None` if its nodes do not report them.
    pub fn jobs_of(&self, group: GroupId) -> Option<QueueStatus> {
        let rows =
            self.nodes.iter().filter_map(|node| Some((node.live(), node.last_status()?.groups.get(group.position())?)));
        let (_, newest) =
            rows.filter(|(_, row)| !row.job_counts.is_empty()).max_by_key(|(live, row)| (row.commit, *live))?;
        Some(QueueStatus { counts: newest.job_counts.clone(), ..QueueStatus::default() })
    }

    /// Returns the job counts, summed over all groups.
    pub fn all_jobs(&self) -> Option<QueueStatus> {
        let count = self.nodes.iter().filter_map(Node::last_status).map(|status| status.groups.len()).max()?;
        let groups = Vec::from_iter(GroupId::all(count).filter_map(|group| self.jobs_of(group)));
        if groups.is_empty() {
            return self.most_applied().map(Status::jobs);
        }
        let sum = |state| groups.iter().fold(0, |sum: u64, jobs| sum.saturating_add(jobs.count(state)));
        Some(QueueStatus::new(String::new(), false, sum))
    }

    /// Whether a node is a member of a group, or is meant to be one. `None` if there is only one group.
    pub fn is_in(&self, group: GroupId, node: &Node) -> Option<bool> {
        if self.has_groups() { self.snapshot().is_in(group, node.id) } else { None }
    }

    pub fn has_replica(&self, node: &Node) -> bool {
        self.is_in(self.group(), node) != Some(false)
    }

    /// Adds one event for the groups that have just lost the same leader, and one when all groups have a leader again.
    pub(super) fn track_group_leaders(&mut self) {
        let before = std::mem::take(&mut self.group_leaders.known);
        let leaders =
            self.listed_groups().iter().filter_map(|group| Some((group.id, group.leader?))).collect::<BTreeMap<_, _>>();
        let mut lost: BTreeMap<NodeId, Vec<GroupId>> = BTreeMap::new();
        for (group, node) in before.iter().filter(|(group, _)| !leaders.contains_key(*group)) {
            lost.entry(*node).or_default().push(*group);
        }
        for (node, groups) in lost {
            self.group_leaders.lost_run_ms.get_or_insert(self.now.run_ms);
            let text = match groups.as_slice() {
                [group] => format!("{group} lost its leader {}", self.name(node)),
                _ => format!("{} groups lost their leader {}", groups.len(), self.name(node)),
            };
            self.note(Tone::Warn, text);
        }
        let is_complete = leaders.len() == self.listed_groups().len();
        if is_complete
            && let Some(slowest) = leaders.keys().find(|group| !before.contains_key(*group))
            && let Some(since) = self.group_leaders.lost_run_ms.take()
        {
            let gap = format_span_ms(self.now.run_ms.saturating_sub(since));
            self.note(Tone::Good, format!("all groups have a leader again after {gap} (slowest: {slowest})"));
        }
        self.group_leaders.known = leaders;
    }

    /// Selects a group, and forgets the state that belongs to the previous one.
    pub(super) fn select(&mut self, group: GroupId) {
        self.selected = Some(group);
        self.snapshot.take();
        self.leadership = Default::default();
        self.timeline.forget_group();
        // Reset the safety checks, but keep any violations that they have found.
        let broken = std::mem::take(&mut self.checks).broken;
        self.checks.broken = broken;
        self.events.forget_group();
        (self.traffic, self.entries, self.followed, self.calls, self.repairs) = Default::default();
        self.add_journal_events();
        self.chronicle.take();
        for node in &mut self.nodes {
            (node.log, node.keys) = Default::default();
            if let Some((status, _)) = &mut node.status {
                *status = Arc::new(status.in_group(group));
            }
        }
    }
}
