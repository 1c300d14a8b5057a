//! Chooses which entries the logs pane shows: the newest ones, and the point where the logs diverge.
//!
//! A *run* is a range of consecutive, similar entries. We *fold* a long run by replacing its middle with a single
//! column, so that the divergence stays on screen however many entries follow it.

use std::collections::BTreeSet;

use raftdeck_shared::ids::Index;

/// The number of columns in a folded run: its first entry, the fold, and its last entry.
const FOLDED_RUN_COLUMNS: u64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Column {
    Entry(Index),
    /// Replaces a range of omitted entries. The index is that of one of them, and determines the column's style.
    Fold(Index),
}

impl Column {
    pub(crate) fn index(self) -> Index {
        let (Column::Entry(index) | Column::Fold(index)) = self;
        index
    }
}

/// Returns columns for the newest entries that fit in `max_columns`, ending at index `last`.
pub(crate) fn newest(last: u64, max_columns: usize) -> Vec<Column> {
    let first = last.saturating_sub((max_columns as u64).saturating_sub(1)).max(1);
    (first..=last).take(max_columns).map(|index| Column::Entry(Index(index))).collect()
}

/// Returns the columns for entries `first` to `last`, folded to fit `max_columns`. Each index in `starts` begins a run
/// of similar entries. The oldest runs are folded first.
pub(crate) fn folded(starts: &BTreeSet<u64>, first: u64, last: u64, max_columns: usize) -> Vec<Column> {
    if max_columns == 0 || last.saturating_sub(first) < max_columns as u64 {
        return newest(last, max_columns);
    }
    let starts = || std::iter::once(first).chain(starts.range(first + 1..=last).copied());
    let ends = starts().skip(1).map(|next| next - 1).chain([last]);
    let runs: Vec<(u64, u64)> = starts().zip(ends).collect();
    let length = |(first, last): &(u64, u64)| last - first + 1;
    // Every run gets enough columns for its folded form. The spare columns then unfold runs, newest first.
    let mut spare =
        (max_columns as u64).saturating_sub(runs.iter().map(|run| length(run).min(FOLDED_RUN_COLUMNS)).sum());
    let mut columns = Vec::new();
    for run in runs.iter().rev() {
        let hidden = length(run).saturating_sub(FOLDED_RUN_COLUMNS);
        let begins = if hidden <= spare { run.0 } else { run.1 - spare };
        columns.extend((begins..=run.1).rev().map(|index| Column::Entry(Index(index))));
        if begins > run.0 {
            columns.extend([Column::Fold(Index(run.0 + 1)), Column::Entry(Index(run.0))]);
        }
        spare = spare.saturating_sub(hidden);
    }
    columns.reverse();
    // If there are too many runs even when folded, omit the middle.
    if columns.len() > max_columns {
        // Keep the oldest two fifths, which show the divergence, then one fold, then the newest columns.
        let kept = max_columns * 2 / 5;
        let rest = columns.len() - max_columns.saturating_sub(kept + 1);
        if let Some(Column::Entry(index) | Column::Fold(index)) = columns.get(kept).copied() {
            columns.splice(kept..rest, [Column::Fold(index)]);
        }
    }
    columns
}

/// Makes sure that the `pinned` entries are shown, evicting the oldest other entries to keep the number of columns.
/// Returns the columns unchanged if the pinned entries alone do not fit.
pub(crate) fn with_pinned(columns: Vec<Column>, pinned: &BTreeSet<Index>) -> Vec<Column> {
    if pinned.iter().all(|index| columns.contains(&Column::Entry(*index))) {
        return columns;
    }
    let mut entries = pinned.clone();
    entries.extend(columns.iter().filter(|column| matches!(column, Column::Entry(_))).map(|column| column.index()));
    loop {
        // Rebuild the columns, with a fold in each gap between entries.
        let mut wanted: Vec<Column> = Vec::new();
        for index in &entries {
            let next = wanted.last().map(|before| before.index().next());
            wanted.extend(next.filter(|next| next < index).map(Column::Fold));
            wanted.push(Column::Entry(*index));
        }
        if wanted.len() <= columns.len() {
            return wanted;
        }
        let Some(oldest) = entries.difference(pinned).next().copied() else { return columns };
        entries.remove(&oldest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The indexes of the columns, with 0 for a fold.
    fn shown(starts: &[u64], first: u64, last: u64, max_columns: usize) -> Vec<u64> {
        let columns = folded(&starts.iter().copied().collect(), first, last, max_columns);
        let index = |column: Column| if let Column::Entry(index) = column { index.0 } else { 0 };
        columns.into_iter().map(index).collect()
    }

    #[test]
    fn nothing_is_folded_if_all_fits() {
        assert_eq!(shown(&[7], 5, 12, 10), (3..=12).collect::<Vec<_>>());
        assert_eq!(shown(&[], 1, 4, 10), [1, 2, 3, 4]);
    }

    /// n4 was cut off at entry 1842, and two followers are a little behind.
    #[test]
    fn the_place_where_logs_part_stays_in_view() {
        for last in [3000, 3100] {
            let columns = shown(&[1842, 1844, last - 2], 1840, last, 16);
            let expected: Vec<u64> = (1840..=1844).chain([0]).chain(last - 9..=last).collect();
            assert_eq!(columns, expected);
        }
    }

    #[test]
    fn later_entries_do_not_push_out_a_pinned_one() {
        let columns = with_pinned(newest(40, 4), &[Index(3)].into());
        assert_eq!(
            columns,
            [Column::Entry(Index(3)), Column::Fold(Index(4)), Column::Entry(Index(39)), Column::Entry(Index(40))]
        );
    }

    #[test]
    fn the_columns_never_exceed_the_room() {
        for max_columns in 0..40 {
            for step in [1, 2, 5, 40] {
                let starts: Vec<u64> = (100..200).step_by(step).collect();
                assert!(shown(&starts, 90, 220, max_columns).len() <= max_columns, "{max_columns} {step}");
            }
        }
    }
}
