//! The journals of the nodes: what they saw before this console was opened, and in the groups that it does not watch.

use std::{collections::BTreeMap, sync::Arc};

use raftdeck_control::cluster::diagnosis::Kind;
use raftdeck_shared::{
    ids::NodeId,
    wire::{Downtime, JournalPage, LeaderGap, Observation, ProblemChange},
};

use super::{
    World,
    disruption::{self, Disruption},
    event_text::Event,
    events::Stamp,
};
use crate::style::{text::clean, theme::Tone};

/// The maximum number of records of each kind, of all nodes together.
const RECORDS_MAX: usize = 30_000;

/// Identifies a record, which may arrive more than once. Keys are sorted by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) at_ms: u64,
    pub(super) node: NodeId,
    pub(super) group: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Journal {
    pub(super) observations: BTreeMap<Stamp, Arc<Observation>>,
    /// By their start.
    pub(super) gaps: BTreeMap<Key, LeaderGap>,
    /// By their end, and without a group.
    pub(super) downtimes: BTreeMap<Key, Downtime>,
    /// These follow from the records above.
    pub(super) disruptions: Vec<Disruption>,
}

impl World {
    pub(super) fn add_journal(&mut self, page: &JournalPage) {
        if page.cluster_id != self.cluster_id {
            return;
        }
        let node = NodeId(page.node);
        let mut has_news = false;
        for record in &page.records {
            if let Some(figures) = &record.figures {
                self.figures.add(record.at_ms, figures);
                continue;
            }
            if let Some(change) = &record.problem {
                self.list_problem(record.at_ms, node, change);
                continue;
            }
            has_news = true;
            let journal = Arc::make_mut(&mut self.journal);
            if let Some(gap) = record.gap {
                journal.gaps.insert(Key { at_ms: gap.since_ms, node, group: gap.group }, gap);
            }
            if let Some(downtime) = record.downtime {
                journal.downtimes.insert(Key { at_ms: downtime.until_ms, node, group: 0 }, downtime);
            }
            if let Some(observation) = record.observation.clone().map(Arc::new) {
                journal.observations.insert(Stamp::of(&observation), Arc::clone(&observation));
                self.list_observation(&observation);
            }
        }
        self.figures.expire(self.now.unix_ms);
        if has_news {
            let journal = Arc::make_mut(&mut self.journal);
            evict_oldest(&mut journal.observations);
            evict_oldest(&mut journal.gaps);
            evict_oldest(&mut journal.downtimes);
            journal.disruptions = disruption::all(journal);
        }
    }

    /// Lists the past of a group that was just selected.
    pub(super) fn list_journal(&mut self) {
        let journal = Arc::clone(&self.journal);
        journal.observations.values().for_each(|observation| self.list_observation(observation));
    }

    fn list_observation(&mut self, observation: &Arc<Observation>) {
        if observation.group == 0 || observation.group == self.group().0 {
            self.events.insert(Stamp::of(observation), Event::of(observation, false));
        }
    }

    fn list_problem(&mut self, at_ms: u64, reporter: NodeId, change: &ProblemChange) {
        let Some(problem) = &change.problem else { return };
        // The fault itself is an event already.
        if Kind::of(problem) == Kind::FaultInjected {
            return;
        }
        let (tone, what) = if change.ended { (Tone::Good, "resolved") } else { (Tone::Warn, "problem") };
        let node = if problem.node == 0 { reporter } else { NodeId(problem.node) };
        let named = [&problem.schedule, &problem.queue].into_iter().find(|name| !name.is_empty());
        let object = named.cloned().unwrap_or_else(|| self.name(node));
        // Neither stamp nor text has the reporter, so what several nodes report at once is listed once.
        let stamp = Stamp { at_ms, node: node.0, ..Stamp::default() };
        self.events.insert(stamp, Event::own(tone, clean(&format!("{what}: {object}: {}", problem.detail))));
    }
}

fn evict_oldest<K: Ord, V>(records: &mut BTreeMap<K, V>) {
    while records.len() > RECORDS_MAX {
        records.pop_first();
    }
}
