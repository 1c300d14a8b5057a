//! The end of a node's log, as ranges of entries with the same term.
//!
//! Each node sends ten statuses a second, each with a few dozen entries, but the term rarely changes within a log.
//! Storing ranges makes the tails small enough to keep minutes of history.
//!
//! Invariant: ranges are ascending and do not overlap.

use raftdeck_shared::ids::{Index, Term};
use serde::{Deserialize, Serialize};

const ENTRIES_MAX: u64 = 4096;

const RANGES_MAX: usize = 64;

/// A run of entries with the same term: (first index, last index, term).
type Range = (Index, Index, Term);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<Range>", into = "Vec<Range>")]
pub struct Tail(Vec<Range>);

impl Tail {
    /// Builds a tail from entries in any order. If two have the same index, the lower term wins.
    pub fn from_entries(mut cells: Vec<(Index, Term)>) -> Tail {
        cells.sort_unstable();
        cells.dedup_by_key(|cell| cell.0);
        let mut tail = Tail::default();
        cells.into_iter().for_each(|(index, term)| tail.push((index, index, term)));
        tail
    }

    /// Appends a range, extending the last range if the new one continues it in the same term.
    fn push(&mut self, (first, last, term): Range) {
        match self.0.last_mut() {
            Some((_, end, range_term)) if *range_term == term && end.0.checked_add(1) == Some(first.0) => *end = last,
            Some(_) | None => self.0.push((first, last, term)),
        }
    }

    /// Merges in a newer tail of the same log. We keep the older entries that the log must still have. If both tails
    /// agree on the newer tail's first entry, that is all of them. Otherwise, it is only those up to the `committed`
    /// index.
    pub fn follow(&mut self, newer: &Tail, last: Index, committed: Index) {
        self.cut(Index(last.0.saturating_add(1)));
        let Some((first, _, term)) = newer.0.first().copied() else { return };
        let is_same = self.term_at(first) == Some(term);
        self.cut(if is_same { first } else { first.min(Index(committed.0.saturating_add(1))) });
        newer.0.iter().for_each(|range| self.push(*range));
        self.0.drain(..self.0.len().saturating_sub(RANGES_MAX));
    }

    /// Returns the indexes at which the term changes or unknown entries begin.
    pub fn changes(&self) -> impl Iterator<Item = u64> {
        self.0.iter().flat_map(|(first, last, _)| [first.0, last.0.saturating_add(1)])
    }

    /// Returns the first index of the last term, if we know of an earlier entry with a different term.
    pub fn newest_term(&self) -> Option<Index> {
        let (_, _, newest) = self.0.last()?;
        let before = self.0.iter().rposition(|(_, _, term)| term != newest)?;
        Some(self.0[before + 1].0)
    }

    pub fn first(&self) -> Option<Index> {
        self.0.first().map(|range| range.0)
    }

    /// Returns the term of the entry at `index`, if the tail includes it.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        let at = self.0.partition_point(|(_, last, _)| *last < index);
        self.0.get(at).filter(|(first, _, _)| *first <= index).map(|(_, _, term)| *term)
    }

    /// Adds an entry, replacing any entries at or after its index.
    pub fn append(&mut self, index: Index, term: Term) {
        self.cut(index);
        self.push((index, index, term));
        self.compact(Index(index.0.saturating_sub(ENTRIES_MAX - 1)));
    }

    /// Removes the entries before this index.
    pub(crate) fn compact(&mut self, oldest: Index) {
        self.0.retain_mut(|(first, last, _)| {
            *first = (*first).max(oldest);
            first <= last
        });
    }

    /// Removes the entry at `from` and all later entries.
    pub fn cut(&mut self, from: Index) {
        self.0.retain_mut(|(first, last, _)| {
            *last = (*last).min(Index(from.0.saturating_sub(1)));
            first <= last
        });
    }

    /// Returns the index and term of every entry in the tail, oldest first.
    pub fn cells(&self) -> impl Iterator<Item = (Index, Term)> + '_ {
        self.0.iter().flat_map(|(first, last, term)| (first.0..=last.0).map(|index| (Index(index), *term)))
    }
}

impl From<Tail> for Vec<Range> {
    fn from(tail: Tail) -> Vec<Range> {
        tail.0
    }
}

impl TryFrom<Vec<Range>> for Tail {
    type Error = String;

    fn try_from(ranges: Vec<Range>) -> Result<Tail, String> {
        let ordered =
            ranges.iter().all(|(first, last, _)| first <= last) && ranges.windows(2).all(|pair| pair[0].1 < pair[1].0);
        let cells =
            ranges.iter().fold(0_u64, |sum, (first, last, _)| sum.saturating_add(last.0.saturating_sub(first.0)));
        if !ordered || cells > ENTRIES_MAX {
            return Err(format!("a log tail must be ascending and of at most {ENTRIES_MAX} entries"));
        }
        Ok(Tail(ranges))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tail(cells: &[(u64, u64)]) -> Tail {
        Tail::from_entries(cells.iter().map(|(index, term)| (Index(*index), Term(*term))).collect())
    }

    #[test]
    fn ranges_have_the_terms_of_their_entries() {
        let cells = [(9, 3), (7, 2), (8, 2), (12, 3), (8, 2), (u64::MAX, 3), (10, 3)];
        let tail = tail(&cells);
        assert_eq!(tail.0.len(), 4, "7-8, 9-10, 12, the last: {tail:?}");
        for (index, term) in cells {
            assert_eq!(tail.term_at(Index(index)), Some(Term(term)), "{index}");
        }
        assert_eq!((tail.term_at(Index(11)), tail.term_at(Index(6))), (None, None));
        assert_eq!(tail.cells().count(), 6);
    }

    #[test]
    fn a_log_is_extended_overwritten_and_truncated() {
        let mut grown = tail(&[(7, 2), (8, 2)]);
        grown.append(Index(9), Term(2));
        grown.append(Index(10), Term(3));
        assert_eq!(grown, tail(&[(7, 2), (8, 2), (9, 2), (10, 3)]));
        grown.append(Index(9), Term(4));
        assert_eq!(grown, tail(&[(7, 2), (8, 2), (9, 4)]), "a newer leader replaces the entries from there on");
        grown.cut(Index(8));
        assert_eq!(grown, tail(&[(7, 2)]));
        (8..=9_000).for_each(|index| grown.append(Index(index), Term(2)));
        assert_eq!((grown.cells().count() as u64, grown.term_at(Index(9_000))), (ENTRIES_MAX, Some(Term(2))));
        grown.cut(Index(0));
        assert_eq!(grown, Tail::default());
    }

    #[test]
    fn older_entries_stay_known_while_the_log_must_have_them() {
        let mut log = tail(&[(7, 2), (8, 2), (9, 3)]);
        log.follow(&tail(&[(9, 3), (10, 3)]), Index(10), Index(7));
        assert_eq!(log, tail(&[(7, 2), (8, 2), (9, 3), (10, 3)]));
        assert_eq!((log.newest_term(), log.changes().collect::<Vec<_>>()), (Some(Index(9)), vec![7, 9, 9, 11]));
        let mut replaced = log.clone();
        replaced.follow(&tail(&[(9, 4)]), Index(9), Index(8));
        assert_eq!(replaced, tail(&[(7, 2), (8, 2), (9, 4)]), "entry 9 was replaced");
        log.follow(&tail(&[(90, 4)]), Index(90), Index(8));
        assert_eq!(log, tail(&[(7, 2), (8, 2), (90, 4)]), "what was not committed may have been replaced meanwhile");
        log.follow(&Tail::default(), Index(0), Index(0));
        assert_eq!((log.newest_term(), log), (None, Tail::default()), "the disk was emptied");
    }

    #[test]
    fn invalid_and_huge_ranges_are_refused() {
        for text in ["[[5,4,1]]", "[[1,5,1],[5,6,2]]", "[[0,18446744073709551615,1]]"] {
            assert!(serde_json::from_str::<Tail>(text).is_err(), "{text}");
        }
        let text = "[[1,4,1],[5,6,2]]";
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Tail>(text).unwrap()).unwrap(), text);
    }
}
