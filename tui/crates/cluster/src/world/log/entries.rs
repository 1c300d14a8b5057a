//! Tracks what the newest log entries do (submit, claim and so on), and decides what each is: committed, not yet
//! committed, different from the leader's, or lost. Cells, cards and captions all ask [`World::entry_state`].

use std::collections::BTreeMap;

use raftdeck_shared::{
    describe,
    ids::{Index, Term},
    wire::{EntryPurpose, EntrySummary, JobIds, JobsChanged, MembersChange, MembersStep, jobs_changed::Event},
};

use crate::world::{World, calls, node::Node, overview::Overview};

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

#[derive(Clone, Debug, Default)]
struct Content {
    purpose: EntryPurpose,
    /// The jobs that the entry affected. `None` until we see the entry applied, since job ids are assigned only then.
    jobs: Option<JobIds>,
    /// The value that the entry puts into the key `x`, if the nodes report it.
    x: Option<String>,
    members: Option<Box<MembersChange>>,
    /// The job that the entry completes or fails, if there is only one.
    settles: Option<u64>,
}

#[derive(Clone, Debug, Default)]
pub struct Entries(BTreeMap<EntryId, Content>);

/// What became of an entry, with the number of voters that have it on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryState {
    Committed(usize),
    /// Not committed yet. The leader has it too, or there is no leader.
    Stored(usize),
    /// The leader has another entry there, or none. A later leader can still commit this one (Figure 8 of the paper).
    Differs(usize),
    /// A committed entry rules it out. The count is 0 once every copy is overwritten.
    Lost(usize),
}

impl Entries {
    /// Adds an entry from a node's summary. Returns its id if it submits a job and was not known before.
    pub(crate) fn add(&mut self, summary: &EntrySummary) -> Option<EntryId> {
        let id = EntryId { term: Term(summary.term), index: Index(summary.index) };
        let EntrySummary { x, members, job: settles, .. } = summary.clone();
        self.learn(id, Content { purpose: summary.purpose(), jobs: None, x, members, settles })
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
        self.learn(
            EntryId { term, index: Index(changed.index) },
            Content { purpose, jobs: Some(jobs), ..Content::default() },
        )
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

    pub fn purpose(&self, id: EntryId) -> Option<EntryPurpose> {
        Some(self.0.get(&id)?.purpose)
    }

    /// Returns what an entry's cell says after its term: `no-op`, `job`, `x=3`. `None` for housekeeping, and for an
    /// entry whose content no node has reported.
    pub fn value(&self, id: EntryId) -> Option<String> {
        let Content { purpose, x, members, .. } = self.0.get(&id)?;
        x.as_deref().map(calls::assignment).or_else(|| describe::entry(*purpose, members.as_deref()).map(str::to_owned))
    }

    pub fn is_housekeeping(&self, id: EntryId) -> bool {
        self.0.get(&id).is_some_and(|content| describe::entry(content.purpose, content.members.as_deref()).is_none())
    }

    pub fn members(&self, id: EntryId) -> Option<&MembersChange> {
        self.0.get(&id)?.members.as_deref()
    }

    /// Returns the entries that begin a joint membership, the newest first.
    pub(crate) fn joint(&self) -> impl Iterator<Item = EntryId> {
        let is_joint = |id: &EntryId| self.members(*id).is_some_and(|change| change.step() == MembersStep::Joint);
        self.0.keys().rev().copied().filter(is_joint)
    }

    /// Returns the entries that would complete this job and have not been applied, the newest first.
    pub(crate) fn completing(&self, job: u64) -> impl Iterator<Item = EntryId> {
        let completes =
            move |content: &Content| content.purpose == EntryPurpose::Complete && content.settles == Some(job);
        self.0.iter().rev().filter(move |(_, content)| completes(content)).map(|(id, _)| *id)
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

    /// Returns the id of the last job that we have seen submitted.
    pub fn newest_job(&self) -> Option<u64> {
        self.with_jobs().rev().find_map(|id| Some(self.0.get(&id)?.jobs?.last))
    }

    /// Names the jobs that an entry submits: `job 7`, or only `job` until their ids are known.
    pub(crate) fn job_name(&self, id: EntryId) -> String {
        match self.0.get(&id).and_then(|content| content.jobs) {
            Some(JobIds { first, count: 1, .. }) => format!("job {first}"),
            Some(_) => "jobs".into(),
            None => "job".into(),
        }
    }
}

impl World {
    /// Returns true if any node has reported the entry as committed.
    pub fn is_committed(&self, entry: EntryId) -> bool {
        let knows = |node: &Node| {
            node.entry_at(entry.index) == Some(entry)
                && node.last_status().is_some_and(|status| status.commit >= entry.index.0)
        };
        self.checks.committed_term(entry.index) == Some(entry.term)
            || self.entries.0.get(&entry).is_some_and(|content| content.jobs.is_some())
            || self.nodes.iter().any(knows)
    }

    /// Returns what became of an entry, or `None` if the known parts of the logs do not tell.
    pub fn entry_state(&self, overview: &Overview, entry: EntryId) -> Option<EntryState> {
        let logs = || self.nodes.iter().filter_map(|node| Some((node, node.last_status()?)));
        let has = |node: &Node| node.log.term_at(entry.index) == Some(entry.term);
        let is_committed = self.is_committed(entry);
        // If the entry is committed, a node whose log starts after it has it in its snapshot.
        let holders = || logs().filter(|(node, status)| has(node) || (is_committed && entry.index.0 < status.first));
        let stored = holders()
            .filter(|(_, status)| status.durable >= entry.index.0 && overview.network.voters.contains(status.id()))
            .count();
        if is_committed {
            return Some(EntryState::Committed(stored));
        }
        // Terms never decrease within a log, so a later term committed at an earlier index also rules the entry out.
        let is_ruled_out = logs().any(|(node, status)| {
            let index = Index(status.commit).min(entry.index);
            node.log
                .term_at(index)
                .is_some_and(|term| term > entry.term || (index == entry.index && term != entry.term))
        });
        let leader = overview.leader.and_then(|slot| self.node(slot));
        if is_ruled_out || self.checks.committed_term(entry.index).is_some() {
            Some(EntryState::Lost(stored))
        } else if leader.is_some_and(|leader| differs(entry, leader)) {
            Some(EntryState::Differs(stored))
        } else {
            holders().next().map(|_| EntryState::Stored(stored))
        }
    }
}

/// Returns true if the leader's log has another entry at this index, or ends before it in a later term.
pub(super) fn differs(entry: EntryId, leader: &Node) -> bool {
    let is_beyond =
        leader.last_status().is_some_and(|status| entry.index.0 > status.last && status.term > entry.term.0);
    is_beyond || leader.log.term_at(entry.index).is_some_and(|term| term != entry.term)
}
