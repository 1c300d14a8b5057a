//! How far each unfinished import has got in this group.
//!
//! A bulk of an import advances the record in the same entry, so the record is exact however the importer ends. It
//! does not expire. The importer deletes it once all lines are submitted.

use raftdeck_state_machine::{At, Table};
use raftdeck_types::{Name, scoped};
use serde::{Deserialize, Serialize};

use super::Jobs;
use crate::limits::IMPORTS_MAX;

/// The lines that an import has submitted to one group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportProgress {
    pub lines: u64,
    /// The importer's digest of those lines.
    pub digest: u64,
    /// All groups have their lines, and this record covers the whole input. It only remains to forget the import.
    pub is_complete: bool,
}

/// What a submit does to the record of its import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportStep {
    /// Empty in a cluster without users.
    pub user: Name,
    pub id: u64,
    pub change: ImportChange,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImportChange {
    /// The submit is refused unless the record has `from_lines`, so that two runs cannot both submit a line.
    Advance {
        from_lines: u64,
        to: ImportProgress,
    },
    Forget,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct ImportRow {
    id: u64,
    progress: ImportProgress,
    /// The entry of the last step.
    index: u64,
}

/// The records, by user and id.
#[derive(Clone, Debug)]
pub(crate) struct ImportTable;

impl Table for ImportTable {
    const NAME: &'static str = "imports";
    type Key = Name;
    type Value = ImportRow;
}

fn key(user: &str, id: u64) -> Name {
    scoped(user, &id.to_string())
}

impl Jobs {
    /// Returns a user's unfinished imports, each with its id.
    pub fn imports_of(&self, user: &str) -> impl Iterator<Item = (u64, ImportProgress)> {
        self.import_rows(user).map(|row| (row.id, row.progress))
    }

    fn import_rows(&self, user: &str) -> impl Iterator<Item = &ImportRow> {
        let prefix = scoped(user, "");
        self.imports.after(&prefix).take_while(move |(key, _)| key.starts_with(&*prefix)).map(|(_, row)| row)
    }

    /// Returns whether a step starts from the present record.
    pub(crate) fn is_next_step(&self, step: &ImportStep) -> bool {
        let lines = self.imports.get(&key(&step.user, step.id)).map_or(0, |row| row.progress.lines);
        match step.change {
            ImportChange::Advance { from_lines, .. } => from_lines == lines,
            ImportChange::Forget => true,
        }
    }

    /// Applies a step. If the user then has too many unfinished imports, forgets the one that stopped first.
    pub(crate) fn record_import(&mut self, ImportStep { user, id, change }: &ImportStep, at: At) {
        let ImportChange::Advance { from_lines, to } = *change else {
            self.imports.remove(&key(user, *id));
            return;
        };
        self.imports.insert(key(user, *id), ImportRow { id: *id, progress: to, index: at.index });
        if from_lines == 0 && self.import_rows(user).count() > IMPORTS_MAX {
            let oldest = self.import_rows(user).min_by_key(|row| row.index).expect("there are many").id;
            self.imports.remove(&key(user, oldest));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ImportChange, ImportProgress, ImportStep};
    use crate::{limits::IMPORTS_MAX, tests::*};

    fn step(log: &mut TestLog, (user, id): (&str, u64), change: ImportChange, jobs: Vec<NewJob>) -> Option<String> {
        let import = Some(Box::new(ImportStep { user: user.into(), id, change }));
        log.apply(Op::Submit(Submit { import, ..Submit::of(jobs) })).refusal()
    }

    fn advance(from_lines: u64, lines: u64) -> ImportChange {
        ImportChange::Advance { from_lines, to: ImportProgress { lines, ..ImportProgress::default() } }
    }

    fn lines_of(log: &TestLog, user: &str) -> Vec<u64> {
        log.jobs().imports_of(user).map(|(_, progress)| progress.lines).collect()
    }

    #[test]
    fn a_record_advances_exactly_with_its_jobs_and_does_not_expire() {
        let mut log = TestLog::new();
        let limits = QueueLimits { waiting: Some(3), ..QueueLimits::default() };
        log.apply(Op::SetLimits(SetLimits { queue: "default".into(), limits }));
        assert_eq!(step(&mut log, ("a", 7), advance(0, 2), vec![job(); 2]), None);
        assert!(step(&mut log, ("a", 7), advance(0, 1), vec![job()]).unwrap().contains("another run"));
        assert!(step(&mut log, ("a", 7), advance(2, 4), vec![job(); 2]).unwrap().contains("the limit is 3"));
        log.wait(400 * 86_400_000).tick();
        assert_eq!((lines_of(&log, "a"), log.jobs().live_count()), (vec![2], 2));
        assert!(lines_of(&log, "").is_empty() && lines_of(&log, "ab").is_empty());
        assert_eq!(step(&mut log, ("a", 7), ImportChange::Forget, Vec::new()), None);
        assert!(lines_of(&log, "a").is_empty());
    }

    #[test]
    fn too_many_imports_cost_only_their_users_oldest() {
        let mut log = TestLog::new();
        step(&mut log, ("b", 0), advance(0, 1), Vec::new());
        for id in 1..=IMPORTS_MAX as u64 + 1 {
            step(&mut log, ("a", id), advance(0, id), Vec::new());
        }
        assert_eq!((lines_of(&log, "a").into_iter().min(), lines_of(&log, "b")), (Some(2), vec![1]));
    }
}
