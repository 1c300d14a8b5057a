//! Loads the nodes' journals, the logs of notable events that they keep. These tell us what happened before the console
//! opened, and in groups that it is not watching.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftdeck_shared::{
    audit,
    ids::NodeId,
    wire::{JournalPage, Observation, ProblemCause, ProblemChange},
};
use raftdeck_text::{cells::clean, tone::Tone};

use super::{
    World,
    events::{Stamp, event_text::Event},
};
use crate::diagnosis::{
    Kind,
    incidents::{History, Incident},
};

/// Maximum number of observations that we keep, across all nodes.
const RECORDS_MAX: usize = 30_000;

#[derive(Clone, Debug, Default)]
pub struct Journal {
    pub(super) observations: BTreeMap<Stamp, Arc<Observation>>,
    pub(super) history: History,
    /// The nodes whose journals have been read.
    nodes: BTreeSet<NodeId>,
}

impl Journal {
    /// Returns false in a lesson, a recording and a simulation, and if the user may not read the journals.
    pub fn is_loaded(&self) -> bool {
        !self.nodes.is_empty()
    }

    pub fn has(&self, node: NodeId) -> bool {
        self.nodes.contains(&node)
    }
}

impl World {
    pub(super) fn add_journal(&mut self, page: &JournalPage) {
        if page.cluster_id != self.cluster_id {
            return;
        }
        let node = NodeId(page.node);
        for record in &page.records {
            if let Some(figures) = &record.figures {
                self.figures.add(record.at_ms, figures);
                continue;
            }
            // The audit log arrives as part of the journal.
            if let Some(request) = record.observation.as_ref().filter(|o| audit::request(o).is_some()) {
                self.witness_audit_entry(request);
                continue;
            }
            if let Some(change) = &record.problem {
                self.add_problem_event(record.at_ms, node, change);
            }
            let journal = Arc::make_mut(&mut self.journal);
            journal.history.add(node.0, record);
            journal.nodes.insert(node);
            self.chronicle.take();
            if let Some(observation) = record.observation.clone().map(Arc::new) {
                journal.observations.insert(Stamp::of(&observation), Arc::clone(&observation));
                if journal.observations.len() > RECORDS_MAX {
                    journal.observations.pop_first();
                }
                self.add_observation_event(&observation);
            }
        }
        self.figures.expire(self.now.unix_ms);
    }

    /// Returns the incidents, newest first.
    pub fn incidents(&self) -> Vec<Incident> {
        self.journal.history.incidents(self.snapshot(), &self.problems())
    }

    /// Adds the journal's observations of a newly selected group to the events.
    pub(super) fn add_journal_events(&mut self) {
        let journal = Arc::clone(&self.journal);
        journal.observations.values().for_each(|observation| self.add_observation_event(observation));
    }

    fn add_observation_event(&mut self, observation: &Arc<Observation>) {
        if observation.group == 0 || observation.group == self.group().0 {
            self.timeline.observed(observation);
            self.events.insert(Stamp::of(observation), Event::of(observation, false));
        }
    }

    /// Adds an event for the start or the end of a problem.
    fn add_problem_event(&mut self, at_ms: u64, reporter: NodeId, change: &ProblemChange) {
        let Some(problem) = &change.problem else { return };
        // Skip faults, lost connections and elections. They have their own events, whose times are more exact.
        let kind = Kind::of(problem);
        if matches!(kind, Kind::FaultInjected | Kind::CutOff | Kind::Silent | Kind::Cause(ProblemCause::ClosedPort)) {
            return;
        }
        // Followers record queue problems too. Skip their copies.
        if !problem.queue.is_empty() && problem.node != reporter.0 {
            return;
        }
        let node = if problem.node == 0 { reporter } else { NodeId(problem.node) };
        let named = [&problem.schedule, &problem.queue].into_iter().find(|name| !name.is_empty());
        let object = match named {
            Some(name) => name.clone(),
            None if problem.user.is_empty() => self.name(node),
            None => format!("user {}", problem.user),
        };
        // Omit the reporter from the stamp and text, so that simultaneous reports by several nodes are deduplicated.
        let stamp = Stamp { at_ms, node: node.0, ..Stamp::default() };
        let (tone, text) = match kind {
            Kind::QuorumAtRisk if change.ended => (Tone::Good, format!("{object} is back in the quorum")),
            _ if change.ended => (Tone::Good, format!("resolved: {object}: {}", problem.detail)),
            _ => (Tone::Warn, format!("problem: {object}: {}", problem.detail)),
        };
        self.events.insert(stamp, Event::own(tone, clean(&text)));
    }
}
