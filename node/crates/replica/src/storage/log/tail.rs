//! A group's log as a plain value, for replaying onto a copy of a state.

use raftdeck_raft::{Entry, EntryKind, Index, LogStart, Membership, Raft, Term};

/// A start position, and the log entries that follow it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tail {
    /// The start of the log. Its membership is empty if unknown.
    pub start: LogStart,
    pub entries: Vec<Entry>,
    /// The storage id of the file that the log was read from. `None` for the log of a running replica.
    pub owner: Option<String>,
}

impl Tail {
    /// Copies the log of a running replica.
    #[must_use]
    pub fn of(raft: &Raft) -> Tail {
        let log = raft.log();
        Tail { start: log.start().clone(), entries: log.range(Index(0), log.last().0).to_vec(), owner: None }
    }

    /// Returns the last term and index. As in an election, the log with the greater end is more up to date.
    pub(crate) fn end(&self) -> (Term, Index) {
        self.entries.last().map_or((self.start.term, self.start.index), |last| (last.term, last.index))
    }

    /// Returns the log position of a state at `index`, or `None` if the log lacks that entry.
    pub(crate) fn position_at(&self, index: Index) -> Option<LogStart> {
        let count = usize::try_from(index.0.checked_sub(self.start.index.0)?).ok()?;
        let applied = self.entries.get(..count)?;
        let term = applied.last().map_or(self.start.term, |last| last.term);
        Some(LogStart { index, term, membership: newest_membership(&self.start, applied).clone() })
    }

    /// Returns the part of this log after `state`, if the two share a history. `owner` is the state's storage id.
    pub(crate) fn after(&self, state: &LogStart, owner: Option<&str>) -> Option<Tail> {
        let own = self.position_at(state.index)?;
        // A membership includes the voters' storage ids, so a file from another cluster cannot match by chance.
        let is_related = self.owner.is_none() || self.owner.as_deref() == owner || own.membership == state.membership;
        if own.term != state.term || !is_related {
            return None;
        }
        let entries = self.entries.iter().filter(|entry| entry.index > state.index).cloned().collect();
        let start = if own.membership.voters.is_empty() { state.clone() } else { own };
        Some(Tail { start, entries, owner: self.owner.clone() })
    }

    /// Like [`Tail::after`], but if the state is older than this log's start, tries to bridge the gap with `others`.
    pub(crate) fn bridged_after(&self, state: &LogStart, owner: Option<&str>, others: &[Tail]) -> Option<Tail> {
        // Take `other`'s entries from the state up to our start, and continue with our own.
        let bridge_through = |other: &Tail| {
            let mut bridge = other.after(state, owner)?;
            let rest = self.after(&bridge.position_at(self.start.index)?, other.owner.as_deref())?;
            bridge.entries.retain(|entry| entry.index <= self.start.index);
            bridge.entries.extend(rest.entries);
            Some(bridge)
        };
        self.after(state, owner).or_else(|| others.iter().find_map(bridge_through))
    }
}

/// The membership as of the last entry.
pub(crate) fn newest_membership<'a>(start: &'a LogStart, entries: &'a [Entry]) -> &'a Membership {
    let newest = entries.iter().rev().find_map(|entry| match &entry.kind {
        EntryKind::Membership(membership) => Some(&**membership),
        EntryKind::Noop | EntryKind::Command(_) => None,
    });
    newest.unwrap_or(&start.membership)
}
