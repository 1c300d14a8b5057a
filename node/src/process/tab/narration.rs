//! Tells what a node in slow motion does, in the words of the console's picture: its roles, its votes and its entries.

use raftdeck_shared::{
    describe::{self, Names},
    etcd::REGISTER_KEY,
    ids::NodeId,
    wire::{
        EntrySummary, NodeStatus, Observation, Reason, Role, RoleChanged, VoteCast, VoteRefusal, fault_spec::Fault,
        observation::What,
    },
};

#[derive(Debug, Default)]
pub(super) struct Narrator {
    /// The last entry that we have told of as committed. `None` before the first status.
    committed: Option<u64>,
    last_line: String,
}

impl Narrator {
    /// Returns a line for each change. `status` has the summaries of the last entries.
    pub(super) fn lines(&mut self, observations: &[Observation], status: &NodeStatus, names: Names<'_>) -> Vec<String> {
        let mut lines = Vec::from_iter(observations.iter().filter_map(|o| tell(o, &status.entries, names)));
        let before = self.committed.replace(status.commit).unwrap_or(status.commit);
        lines.extend(name_entries(before + 1, status.commit, &status.entries).map(|name| format!("commits {name}")));
        // A node that is cut off asks for pre-votes for ever.
        lines.retain(|line| std::mem::replace(&mut self.last_line, line.clone()) != *line);
        lines
    }
}

fn tell(o: &Observation, summaries: &[EntrySummary], names: Names<'_>) -> Option<String> {
    let name = |node: u64| names(NodeId(node));
    Some(match o.what.as_ref()? {
        What::NodeStarted(_) => "starts as a follower".into(),
        What::NodeStopping(_) => "stops".into(),
        What::FounderMissing(missing) => format!("waits for {}", name(missing.founder)),
        What::RoleChanged(changed) => tell_role(changed, o.term)?,
        What::LeaderFound(found) => format!("follows {} in term {}", name(found.leader), o.term),
        What::VoteCast(vote) if !vote.pre => tell_vote(vote, &name(vote.candidate)),
        What::Appended(new) => format!("stores {}", name_entries(new.first, new.last, summaries)?),
        What::Discarded(old) => format!("overwrites from entry {}", old.from),
        What::Compacted(log) => format!("compacts up to entry {}", log.index),
        What::SnapshotInstalled(snapshot) => format!("installs a snapshot up to {}", snapshot.index),
        What::AttemptStopped(stopped) => format!("stops job {}", stopped.job),
        What::FaultStarted(fault) => match fault.spec?.fault? {
            Fault::Cut(_) | Fault::OneWayCut(_) => "loses messages at a cut".into(),
            Fault::Pause(_) => "is frozen".into(),
            _ => return None,
        },
        _ => return None,
    })
}

fn tell_role(changed: &RoleChanged, term: u64) -> Option<String> {
    Some(match (changed.role(), changed.cause.unwrap_or_default().reason()) {
        (Role::Leader, _) => format!("wins term {term}"),
        (Role::Candidate, _) => format!("asks for votes in term {term}"),
        (Role::PreCandidate, _) => "asks for pre-votes".into(),
        (Role::Follower, Reason::MajoritySilent) => "steps down: no majority".into(),
        (Role::Follower, Reason::HigherTerm) => format!("learns of term {term}"),
        (Role::Follower | Role::Unspecified, _) => return None,
    })
}

fn tell_vote(vote: &VoteCast, candidate: &str) -> String {
    match vote.refusal() {
        VoteRefusal::None => format!("votes for {candidate} in term {}", vote.asked_term),
        VoteRefusal::AlreadyVoted => format!("refuses {candidate}: has voted"),
        VoteRefusal::LogBehind => format!("refuses {candidate}: old log"),
        VoteRefusal::LeaderAlive => format!("refuses {candidate}: has a leader"),
        VoteRefusal::StaleTerm => format!("refuses {candidate}: old term"),
        VoteRefusal::Damaged => format!("refuses {candidate}: lost data"),
    }
}

/// Names a range of entries by what they hold: `entries 4-6: no-op, x=3`. Returns `None` if all are housekeeping.
fn name_entries(first: u64, last: u64, summaries: &[EntrySummary]) -> Option<String> {
    let range =
        if last.checked_sub(first)? == 0 { format!("entry {first}") } else { format!("entries {first}-{last}") };
    let known = Vec::from_iter(summaries.iter().filter(|summary| (first..=last).contains(&summary.index)));
    if (known.len() as u64) <= last - first {
        return Some(range);
    }
    let value = |summary: &EntrySummary| match &summary.x {
        Some(value) => Some(format!("{REGISTER_KEY}={value}")),
        None => describe::entry(summary.purpose(), summary.members.as_deref()).map(str::to_owned),
    };
    let values = Vec::from_iter(known.into_iter().filter_map(value));
    (!values.is_empty()).then(|| format!("{range}: {}", values.join(", ")))
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::wire::{EntriesAppended, EntriesDiscarded, EntryPurpose};

    use super::*;

    fn lines(narrator: &mut Narrator, all: Vec<What>, commit: u64) -> Vec<String> {
        let entry =
            |index, purpose: EntryPurpose| EntrySummary { index, purpose: purpose.into(), ..Default::default() };
        let write = EntrySummary { x: Some("9".into()), ..entry(5, EntryPurpose::Keys) };
        let entries = vec![entry(4, EntryPurpose::NewLeader), write, entry(6, EntryPurpose::Session)];
        let observed = |what| Observation { term: 2, what: Some(what), ..Default::default() };
        let observations = Vec::from_iter(all.into_iter().map(observed));
        narrator.lines(&observations, &NodeStatus { commit, entries, ..Default::default() }, &|node| node.to_string())
    }

    #[test]
    fn entries_are_told_with_their_values_and_housekeeping_is_not() {
        let narrator = &mut Narrator::default();
        let appended = |first, last| What::Appended(EntriesAppended { first, last });
        let changes = vec![What::Discarded(EntriesDiscarded { from: 4 }), appended(4, 5), appended(6, 6)];
        assert_eq!(lines(narrator, changes, 2), ["overwrites from entry 4", "stores entries 4-5: no-op, x=9"]);
        assert_eq!(lines(narrator, Vec::new(), 4), ["commits entries 3-4"]);
        assert_eq!(lines(narrator, Vec::new(), 6), ["commits entries 5-6: x=9"]);
        assert_eq!(lines(narrator, Vec::new(), 6), [""; 0]);
    }

    #[test]
    fn futile_pre_votes_are_told_once() {
        let asks = || What::RoleChanged(RoleChanged { role: Role::PreCandidate.into(), cause: None });
        let narrator = &mut Narrator::default();
        assert_eq!(lines(narrator, vec![asks(), asks()], 0), ["asks for pre-votes"]);
        assert_eq!(lines(narrator, vec![asks()], 0), [""; 0]);
    }
}
