//! Follows one job through the cluster for the console: from its submit, through the Raft logs, to the reply that its
//! client got.
//!
//! Nodes do not report who submitted an entry's job. We attribute an entry to one of this console's submits if the
//! reply names the entry, or if it is the only job that the contacted node appended in the meantime.

use std::collections::VecDeque;

use raftdeck_shared::ids::Index;
use raftdeck_text::tone::Tone;

use super::entries::{EntryId, EntryState};
use crate::world::{
    World,
    fact::Slot,
    overview::Overview,
    submit_step::{Step, SubmitOutcome},
};

const SUBMITS_MAX: usize = 16;

/// How long we keep showing a submit. This is longer than the default duration of a cut.
const RECENT_MS: u64 = 90_000;

/// A refusal only describes the cluster at that moment, so we show it just for this long.
const REFUSAL_MS: u64 = 8_000;

/// If this many new jobs appear during a submit, the cluster is too busy for us to tell them apart.
const CANDIDATES_MAX: usize = 8;

#[derive(Clone, Debug, Default)]
pub struct Followed {
    /// The submits, with the most recently updated one last.
    submits: VecDeque<Submit>,
    /// The entry of a job from another client, if that job is newer than all of our submits.
    other: Option<EntryId>,
    last_step_ms: u64,
}

/// A job submission that this console made.
#[derive(Clone, Debug, Default)]
struct Submit {
    id: u64,
    /// The addresses of the nodes, in the order in which they were first asked.
    contacted: Vec<String>,
    is_retrying: bool,
    /// The job entries that appeared while the submit was waiting for its reply.
    candidates: Vec<EntryId>,
    outcome: Option<SubmitOutcome>,
}

/// One coloured part of the line that describes the job.
pub type Phrase = (Tone, String);

impl Followed {
    /// Returns true if we follow the submit with this id. We do not follow one that ended without contacting any node.
    pub fn has(&self, id: u64) -> bool {
        self.submits.iter().any(|submit| submit.id == id)
    }

    /// Handles a new log entry with a job. It may belong to our newest pending submit, or else to another client.
    pub(crate) fn add_job_entry(&mut self, entry: EntryId) {
        let is_confirmed = |submit: &Submit| matches!(submit.outcome, Some(SubmitOutcome::Done { index, .. }) if index == entry.index.0);
        if self.submits.iter().any(is_confirmed) {
            return;
        }
        match self.submits.iter_mut().filter(|submit| submit.outcome.is_none()).max_by_key(|submit| submit.id) {
            Some(submit) if submit.candidates.len() < CANDIDATES_MAX => submit.candidates.push(entry),
            Some(_) => {}
            None => self.other = Some(entry),
        }
    }

    fn follow(&mut self, submit: Submit) {
        self.other = None;
        self.submits.push_back(submit);
        if self.submits.len() > SUBMITS_MAX {
            self.submits.pop_front();
        }
    }

    fn take(&mut self, matches: impl Fn(&Submit) -> bool) -> Option<Submit> {
        self.submits.remove(self.submits.iter().position(matches)?)
    }
}

impl World {
    pub(crate) fn submit_step(&mut self, id: u64, step: &Step) {
        let mut submit = self.followed.take(|submit| submit.id == id).unwrap_or(Submit { id, ..Submit::default() });
        match step {
            Step::Began => {}
            Step::Sent { api } => {
                submit.contacted.push(api.clone());
                submit.is_retrying = false;
            }
            Step::Failed { api, why } => {
                submit.is_retrying = true;
                self.note(Tone::Plain, format!("client retries; {}: {why}", self.name_at(api)));
            }
            Step::Ended(outcome) => submit.outcome = Some(outcome.clone()),
            Step::Left if submit.contacted.is_empty() => return,
            Step::Left => {
                submit.outcome.get_or_insert_with(|| SubmitOutcome::Unknown("it stopped waiting".into()));
            }
        }
        self.followed.last_step_ms = self.now.unix_ms;
        self.followed.follow(submit);
    }

    /// Call this before a node discards its entries from `from` on. If one holds a job, we follow that job again.
    pub(crate) fn follow_discarded(&mut self, slot: Slot, from: Index) {
        let log = &self.nodes[slot.0].log;
        let is_discarded = |entry: &EntryId| entry.index >= from && log.term_at(entry.index) == Some(entry.term);
        let Some(entry) = self.entries.with_jobs().rfind(is_discarded) else { return };
        match self.followed.take(|submit| submit.candidates.contains(&entry)) {
            Some(submit) => self.followed.follow(submit),
            None => self.followed.other = Some(entry),
        }
    }

    fn name_at(&self, api: &str) -> String {
        self.nodes.iter().find(|node| node.api == api).map_or(api, |node| &node.name).to_owned()
    }

    /// Describes the most recently active job. Without `with_others`, only this console's recent submits count.
    pub fn followed_job(&self, overview: &Overview, with_others: bool) -> Vec<Phrase> {
        if with_others && let Some(entry) = self.followed.other {
            return Vec::from_iter(self.entry_phrase(overview, entry));
        }
        let is_recent = self.age_ms(self.followed.last_step_ms) < RECENT_MS;
        if !with_others && !is_recent {
            return Vec::new();
        }
        let Some(submit) = self.followed.submits.back() else { return Vec::new() };
        let entry = self.entry_of(submit).and_then(|entry| self.entry_phrase(overview, entry));
        let client = self.client_phrase(submit, entry.is_none());
        entry.into_iter().chain(client).collect()
    }

    /// Returns the log entry that holds a submit's job, if we can identify it.
    fn entry_of(&self, submit: &Submit) -> Option<EntryId> {
        // With several groups, the job may not belong to the group whose logs are shown.
        if self.has_groups() {
            return None;
        }
        if let Some(SubmitOutcome::Done { index, .. }) = submit.outcome {
            let mut committed = self.nodes.iter().filter(|node| node.last_status().is_some_and(|s| s.commit >= index));
            let index = Index(index);
            let in_log = committed.find_map(|node| Some(EntryId { term: node.log.term_at(index)?, index }));
            return in_log.or_else(|| self.entries.applied_at(index));
        }
        // No reply names the entry. Accept a candidate only if its leader is a node that we contacted, and it is the
        // only candidate in its term.
        let was_contacted = |entry: &&EntryId| {
            let leader = self.checks.leaders.get(&entry.term).and_then(|leader| self.by_id(*leader));
            leader.is_some_and(|leader| submit.contacted.contains(&leader.api))
        };
        let newest = submit.candidates.iter().rfind(was_contacted)?;
        let in_same_term = submit.candidates.iter().filter(|entry| entry.term == newest.term).count();
        (in_same_term == 1 && submit.candidates.len() < CANDIDATES_MAX).then_some(*newest)
    }

    fn entry_phrase(&self, overview: &Overview, entry: EntryId) -> Option<Phrase> {
        let voters = overview.network.voters.all().len();
        let (tone, entry_state) = match self.entry_state(overview, entry)? {
            EntryState::Stored(count) => (Tone::Warn, format!("stored on {count} of {voters}, not committed")),
            EntryState::Committed(count) if 2 * count > voters => {
                (Tone::Good, format!("committed, on {count} of {voters}"))
            }
            // The followers' statuses have not caught up with their acknowledgements, so omit the count.
            EntryState::Committed(_) => (Tone::Good, "committed".to_owned()),
            EntryState::Differs(count) => (Tone::Warn, format!("on {count} of {voters}, but not on the leader")),
            EntryState::Lost(0) => (Tone::Bad, "overwritten, never committed".to_owned()),
            EntryState::Lost(count) => (Tone::Bad, format!("on {count} of {voters}, will be overwritten")),
        };
        let name = self.entries.job_name(entry);
        Some((tone, format!("{name} in entry {}: {entry_state}.", entry.index)))
    }

    fn client_phrase(&self, submit: &Submit, with_reason: bool) -> Option<Phrase> {
        let age_ms = self.age_ms(self.followed.last_step_ms);
        if matches!(submit.outcome, Some(SubmitOutcome::Refused(_))) && age_ms >= REFUSAL_MS {
            return None;
        }
        let last = self.name_at(submit.contacted.last()?);
        let contacted = Vec::from_iter(submit.contacted.iter().map(|api| self.name_at(api))).join(" ");
        let tried =
            if with_reason && submit.contacted.len() > 1 { format!(" (tried {contacted})") } else { String::new() };
        let reason = |why: &str| if with_reason { format!(" ({why})") } else { String::new() };
        Some(match &submit.outcome {
            None if submit.is_retrying => (Tone::You, format!("Client retries{tried}")),
            None => (Tone::You, format!("Client waits for {last}{tried}")),
            Some(SubmitOutcome::Done { job, .. }) if with_reason => {
                (Tone::Good, format!("Client was told: job {job} is accepted{tried}"))
            }
            Some(SubmitOutcome::Done { .. }) => (Tone::Good, "Client was told: accepted".into()),
            Some(SubmitOutcome::Refused(why)) => (Tone::Bad, format!("Client was told: refused{}", reason(why))),
            Some(SubmitOutcome::Unknown(why)) => (Tone::Warn, format!("Client was told: unknown{}", reason(why))),
        })
    }
}
