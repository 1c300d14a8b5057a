//! Finds the unfinished import that an input continues.
//!
//! Each group records how many of its lines it has, and their digest. An input continues an import if it begins with
//! those lines, whatever its name. If it has the import's id or some of its lines, but not all, we cannot tell which
//! lines are new, and refuse it.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_shared::{
    ids::GroupId,
    wire::{ImportProgress, UnfinishedImport},
};

use super::input::{Input, Item, digest_of};
use crate::failure::Failure;

/// An import, and what each group has recorded of it.
#[derive(Clone, Debug, Default)]
pub(super) struct Record {
    pub(super) id: u64,
    pub(super) groups: BTreeMap<GroupId, ImportProgress>,
}

/// Where a run begins.
#[derive(Clone, Debug)]
pub(super) struct Start {
    pub(super) record: Record,
    /// The imports to forget first.
    pub(super) abandoned: Vec<Record>,
}

/// Adds an item to a count of lines, and returns the new count.
pub(super) fn count(progress: &mut ImportProgress, item: &Item) -> ImportProgress {
    progress.lines += 1;
    progress.digest = digest_of(&[&progress.digest.to_le_bytes(), &item.digest.to_le_bytes()]);
    *progress
}

impl Record {
    pub(super) fn is_complete(&self) -> bool {
        self.groups.values().any(|progress| progress.complete)
    }

    pub(super) fn lines_in(&self, group: GroupId) -> u64 {
        self.groups.get(&group).map_or(0, |progress| progress.lines)
    }

    /// Returns whether an earlier run has submitted the line that gives its group this count.
    pub(super) fn covers(&self, group: GroupId, counted: ImportProgress) -> bool {
        self.is_complete() || counted.lines <= self.lines_in(group)
    }
}

impl Start {
    pub(super) fn find(input: &Input, unfinished: &[UnfinishedImport], starts_over: bool) -> Result<Start, Failure> {
        let id = input.id()?;
        let mut records: BTreeMap<u64, Record> = BTreeMap::new();
        for UnfinishedImport { id, group, progress } in unfinished.iter().copied() {
            let record = records.entry(id).or_insert(Record { id, ..Record::default() });
            record.groups.insert(GroupId(group), progress.unwrap_or_default());
        }
        let found = if records.is_empty() { BTreeSet::new() } else { digests_in(input, unfinished)? };
        let is_found = |progress: &ImportProgress| found.contains(&(progress.digest, progress.complete));
        let mut related = Vec::from_iter(records.into_values());
        related.retain(|record| record.id == id || record.groups.values().any(is_found));
        let new = Record { id, ..Record::default() };
        if starts_over {
            return Ok(Start { record: new, abandoned: related });
        }
        // A complete import is over, except for the input that it has submitted.
        let is_over = |record: &Record| record.groups.values().any(|progress| progress.complete && !is_found(progress));
        let (abandoned, mut open): (Vec<_>, Vec<_>) = related.into_iter().partition(is_over);
        open.sort_by_key(|record| record.id == id);
        let record = open.pop().unwrap_or(new);
        if !record.is_complete() && !record.groups.values().all(is_found) {
            let lines: u64 = record.groups.values().map(|progress| progress.lines).sum();
            return Err(format!(
                "an unfinished import of {} has submitted {lines} lines, and this input does not begin with them; \
                 restore those lines to continue it, or submit all lines with --start-over",
                input.name
            )
            .into());
        }
        Ok(Start { record, abandoned })
    }
}

/// Returns the recorded digests that the input has, each with whether it covers the whole input.
fn digests_in(input: &Input, unfinished: &[UnfinishedImport]) -> Result<BTreeSet<(u64, bool)>, Failure> {
    let recorded = BTreeSet::from_iter(unfinished.iter().filter_map(|import| Some(import.progress?.digest)));
    let mut found = BTreeSet::new();
    let mut whole = ImportProgress::default();
    let mut groups: BTreeMap<GroupId, ImportProgress> = BTreeMap::new();
    let mut bulks = input.bulks()?;
    while let Some(item) = bulks.next_item()? {
        count(&mut whole, &item);
        let digest = count(groups.entry(item.group).or_default(), &item).digest;
        if recorded.contains(&digest) {
            found.insert((digest, false));
        }
    }
    found.insert((whole.digest, true));
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn input(payloads: &str) -> Input {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = payloads.chars().map(|payload| format!("{{\"handler\":\"h\",\"payload\":\"{payload}\"}}\n"));
        std::fs::write(&file, String::from_iter(lines)).unwrap();
        Input::open(file.path(), 1, Default::default(), false).unwrap()
    }

    fn stopped_after(payloads: &str, id: u64, complete: bool) -> [UnfinishedImport; 1] {
        let mut progress = ImportProgress { complete, ..ImportProgress::default() };
        for item in input(payloads).bulks().unwrap().next_bulk().unwrap().unwrap() {
            count(&mut progress, &item);
        }
        [UnfinishedImport { id, group: 1, progress: Some(progress) }]
    }

    #[test]
    fn an_input_continues_the_import_whose_lines_it_begins_with() {
        let abc = input("abc");
        let own = abc.id().unwrap();
        // Each outcome has the lines to skip, and the number of imports to forget.
        for (submitted, id, is_complete, starts_over, expected) in [
            ("ab", own, false, false, Some((2, 0))),
            ("ab", 1, false, false, Some((2, 0))),
            ("ax", 1, false, false, Some((0, 0))),
            ("ax", own, false, false, None),
            ("ax", own, false, true, Some((0, 1))),
            ("ab", 1, false, true, Some((0, 1))),
            ("abc", own, true, false, Some((3, 0))),
            ("ab", own, true, false, Some((0, 1))),
        ] {
            let start = Start::find(&abc, &stopped_after(submitted, id, is_complete), starts_over).ok();
            let outcome = start.map(|start| (start.record.lines_in(GroupId::FIRST), start.abandoned.len()));
            assert_eq!(outcome, expected, "{submitted} {is_complete} {starts_over}");
        }
    }
}
