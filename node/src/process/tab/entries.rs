//! Tells what a node in slow motion has stored and applied, in the words of the console's picture.

use raftdeck_shared::{
    describe,
    etcd::REGISTER_KEY,
    wire::{EntrySummary, NodeStatus, Observation, Role, observation::What},
};

#[derive(Debug, Default)]
pub(super) struct Entries {
    /// The last entry that we have told of as applied. `None` before the first status.
    applied: Option<u64>,
}

impl Entries {
    /// Returns a line for each change. `status` has the summaries of the last entries.
    pub(super) fn changes(&mut self, observations: &[Observation], status: &NodeStatus) -> Vec<String> {
        let name = |first, last| name(first, last, &status.entries);
        let mut lines = Vec::new();
        for observation in observations {
            match &observation.what {
                Some(What::Discarded(old)) => lines.push(format!("overwrote its log from entry {} on", old.from)),
                Some(What::Appended(new)) => lines.push(format!("stored {}", name(new.first, new.last))),
                _ => {}
            }
        }
        if let Some(before) = self.applied.replace(status.applied).filter(|before| *before < status.applied) {
            let verb = if status.role() == Role::Leader { "committed" } else { "applied" };
            lines.push(format!("{verb} {}", name(before + 1, status.applied)));
        }
        lines
    }
}

/// Names a range of entries, with what they hold if we know that of each: `entries 4 and 5: no-op, x=3`.
fn name(first: u64, last: u64, summaries: &[EntrySummary]) -> String {
    let range = match last - first {
        0 => format!("entry {first}"),
        1 => format!("entries {first} and {last}"),
        _ => format!("entries {first} to {last}"),
    };
    let content = |index: u64| {
        let summary = summaries.iter().find(|summary| summary.index == index)?;
        let write = summary.x.as_ref().map(|value| format!("{REGISTER_KEY}={value}"));
        Some(write.unwrap_or_else(|| describe::purpose(summary.purpose()).to_owned()))
    };
    match (first..=last).map(content).collect::<Option<Vec<_>>>() {
        Some(contents) => format!("{range}: {}", contents.join(", ")),
        None => range,
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::wire::{EntriesAppended, EntriesDiscarded, EntryPurpose};

    use super::*;

    #[test]
    fn entries_are_told_once_with_what_they_hold() {
        let no_op = EntrySummary { index: 4, purpose: EntryPurpose::NewLeader.into(), ..Default::default() };
        let write = EntrySummary { index: 5, x: Some("9".into()), ..Default::default() };
        let status =
            |applied| NodeStatus { applied, entries: vec![no_op.clone(), write.clone()], ..Default::default() };
        let repair =
            [What::Discarded(EntriesDiscarded { from: 4 }), What::Appended(EntriesAppended { first: 4, last: 5 })]
                .map(|what| Observation { what: Some(what), ..Default::default() });
        let mut entries = Entries::default();
        assert_eq!(
            entries.changes(&repair, &status(1)),
            ["overwrote its log from entry 4 on", "stored entries 4 and 5: no-op, x=9"]
        );
        assert_eq!(entries.changes(&[], &status(4)), ["applied entries 2 to 4"]);
        assert_eq!(entries.changes(&[], &status(5)), ["applied entry 5: x=9"]);
        assert!(entries.changes(&[], &status(5)).is_empty());
    }
}
