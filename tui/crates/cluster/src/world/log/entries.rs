//! Tracks what the newest log entries do (submit, claim and so on), and whether each was committed or overwritten.

use std::collections::BTreeMap;

use raftdeck_shared::{
    describe,
    ids::{Index, Term},
    wire::{EntryPurpose, EntrySummary, JobIds, JobsChanged, jobs_changed::Event},
};

use crate::world::{World, node::Node, overview::Overview};

/// How many entries we keep per term. With only an overall limit, a busy leader would evict the entries of an old
/// leader that is cut off.
const KEPT_PER_TERM: u64 = 128;
const KEPT_MAX: usize = 512;

/// Identifies an entry. In Raft, entries with the same term and index are identical in all logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryId {
    pub term: Term,
    pub index: Index,
}

#[derive(Clone, Debug)]
struct Content {
    purpose: EntryPurpose,
    /// The jobs that the entry affected. `None` until we see the entry applied, since job ids are assigned only then.
    jobs: Option<JobIds>,
    /// The value that the entry puts into the key `x`, if the nodes report it.
    x: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub struct Entries(BTreeMap<EntryId, Content>);

/// What became of an entry, with the number of voters that have it on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryState {
    Stored(usize),
    Committed(usize),
    /// A later leader has committed a different history, so the entry will be overwritten.
    Superseded(usize),
    Overwritten,
}

impl Entries {
    /// Adds an entry from a node's summary. Returns its id if it submits a job and was not known before.
    pub(crate) fn add(&mut self, summary: &EntrySummary) -> Option<EntryId> {
        let id = EntryId { term: Term(summary.term), index: Index(summary.index) };
        self.learn(id, Content { purpose: summary.purpose(), jobs: None, x: summary.x.clone() })
    }

    /// Records what an entry did when it was applied. Returns the same as [`Entries::add`].
    pub(crate) fn applied(&mut self, term: Term, changed: &JobsChanged) -> Option<EntryId> {
        let (purpose, jobs) = match changed.event.as_ref()? {
            Event::Submitted(jobs) => (EntryPurpose::Submit, *jobs),
            Event::Completed(jobs) => (EntryPurpose::Complete, *jobs),
            Event::Failed(jobs) => (EntryPurpose::Fail, *jobs),
            Event::Claimed(claim) => (EntryPurpose::Claim, claim.jobs?),
            _ => return None,
        };
        self.learn(EntryId { term, index: Index(changed.index) }, Content { purpose, jobs: Some(jobs), x: None })
    }

    fn learn(&mut self, id: EntryId, content: Content) -> Option<EntryId> {
        if let Some(known) = self.0.get_mut(&id) {
            // An entry can hold several calls. We label it with the purpose that comes first in `EntryPurpose`.
            if content.purpose < known.purpose || (content.purpose == known.purpose && known.jobs.is_none()) {
                *known = content;
            }
            return None;
        }
        let is_job = content.purpose == EntryPurpose::Submit;
        self.0.insert(id, content);
        // Evict this term's entries that are more than `KEPT_PER_TERM` behind the new one.
        let outdated =
            EntryId { index: Index(0), ..id }..EntryId { index: Index(id.index.0.saturating_sub(KEPT_PER_TERM)), ..id };
        while let Some((&old, _)) = self.0.range(outdated.clone()).next() {
            self.0.remove(&old);
        }
        if self.0.len() > KEPT_MAX {
            self.0.pop_first();
        }
        is_job.then_some(id)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn has_job(&self, id: EntryId) -> bool {
        self.0.get(&id).is_some_and(|content| content.purpose == EntryPurpose::Submit)
    }

    /// Returns the value that an entry puts into the key `x`, if the nodes have reported one.
    pub fn value_of_x(&self, id: EntryId) -> Option<&str> {
        self.0.get(&id)?.x.as_deref()
    }

    pub(crate) fn values_of_x(&self) -> impl Iterator<Item = &str> {
        self.0.values().filter_map(|content| content.x.as_deref())
    }

    /// Returns the word that the console uses for an entry: "job" for a submit, "write" for a change to the key-value
    /// store, and `None` for any other entry.
    pub fn noun(&self, id: EntryId) -> Option<&'static str> {
        match self.0.get(&id)?.purpose {
            EntryPurpose::Submit => Some("job"),
            EntryPurpose::Keys => Some("write"),
            _ => None,
        }
    }

    /// Returns the entry at `index` whose jobs we saw being applied, if any.
    pub(crate) fn applied_at(&self, index: Index) -> Option<EntryId> {
        self.0.iter().find(|(id, content)| id.index == index && content.jobs.is_some()).map(|(id, _)| *id)
    }

    /// Returns the entries that submit jobs, ordered by term and index.
    pub fn with_jobs(&self) -> impl DoubleEndedIterator<Item = EntryId> {
        self.0.iter().filter(|(_, content)| content.purpose == EntryPurpose::Submit).map(|(id, _)| *id)
    }

    /// Returns a short label for the entry, including its job id if that fits in `cells`: `done 7`.
    pub fn name(&self, id: EntryId, cells: usize) -> Option<String> {
        let Content { purpose, jobs, .. } = *self.0.get(&id)?;
        let word = match purpose {
            EntryPurpose::Submit if jobs.is_some_and(|jobs| jobs.count > 1) => "jobs",
            _ => describe::purpose(purpose),
        };
        let with_job = jobs.filter(|jobs| jobs.count == 1).map(|jobs| format!("{word} {}", jobs.first));
        Some(with_job.filter(|name| name.len() <= cells).unwrap_or_else(|| word.to_owned()))
    }
}

impl World {
    /// Returns what became of an entry, or `None` if the known parts of the logs do not tell.
    pub fn entry_state(&self, overview: &Overview, entry: EntryId) -> Option<EntryState> {
        let logs = || self.nodes.iter().filter_map(|node| Some((node, node.last_status()?)));
        let has = |node: &Node| node.log.term_at(entry.index) == Some(entry.term);
        // If the entry is known to be committed, a node whose log starts after it has it in its snapshot.
        let is_committed = self.entries.0.get(&entry).is_some_and(|content| content.jobs.is_some())
            || logs().any(|(node, status)| has(node) && status.commit >= entry.index.0);
        let holders = || logs().filter(|(node, status)| has(node) || (is_committed && entry.index.0 < status.first));
        let stored = holders()
            .filter(|(_, status)| status.durable >= entry.index.0 && overview.network.voters.contains(status.id()))
            .count();
        if holders().any(|(_, status)| status.commit >= entry.index.0) {
            return Some(EntryState::Committed(stored));
        }
        // Terms never decrease within a log, so a later term committed at an earlier index also rules the entry out.
        let is_ruled_out = logs().any(|(node, status)| {
            let index = Index(status.commit).min(entry.index);
            node.log
                .term_at(index)
                .is_some_and(|term| term > entry.term || (index == entry.index && term != entry.term))
        });
        match (is_ruled_out, holders().next().is_some()) {
            (true, true) => Some(EntryState::Superseded(stored)),
            (true, false) => Some(EntryState::Overwritten),
            (false, true) => Some(EntryState::Stored(stored)),
            (false, false) => None,
        }
    }
}
