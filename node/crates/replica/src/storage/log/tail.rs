//! The log of a group as a plain value, to be applied to a copy of a state.

use raftdeck_raft::{Entry, EntryKind, Index, LogStart, Membership, Raft, Term};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tail {
    /// Its membership is empty if it is not known.
    pub start: LogStart,
    pub entries: Vec<Entry>,
    /// The storage id of the file that it was read from. The log of a running replica has none.
    pub owner: Option<String>,
}

impl Tail {
    #[must_use]
    pub fn of(raft: &Raft) -> Tail {
        let log = raft.log();
        Tail { start: log.start().clone(), entries: log.range(Index(0), log.last().0).to_vec(), owner: None }
    }

    /// As in an election, the greater end has more of what was committed.
    pub(crate) fn end(&self) -> (Term, Index) {
        self.entries.last().map_or((self.start.term, self.start.index), |last| (last.term, last.index))
    }

    /// The position of a state as of an entry; `None` if the log lacks that entry.
    pub(crate) fn position_at(&self, index: Index) -> Option<LogStart> {
        let applied = self.entries.get(..usize::try_from(index.0.checked_sub(self.start.index.0)?).ok()?)?;
        let term = applied.last().map_or(self.start.term, |last| last.term);
        Some(LogStart { index, term, membership: newest_membership(&self.start, applied).clone() })
    }

    /// The part after a state, if the two have the same history. `owner` is the storage id of the state.
    pub(crate) fn after(&self, state: &LogStart, owner: Option<&str>) -> Option<Tail> {
        let own = self.position_at(state.index)?;
        // A membership has the storage ids of the voters, so a file of another cluster does not match by chance.
        let is_related = self.owner.is_none() || self.owner.as_deref() == owner || own.membership == state.membership;
        if own.term != state.term || !is_related {
            return None;
        }
        let entries = self.entries.iter().filter(|entry| entry.index > state.index).cloned().collect();
        let start = if own.membership.voters.is_empty() { state.clone() } else { own };
        Some(Tail { start, entries, owner: self.owner.clone() })
    }

    /// As [`Tail::after`]. If the state is older than the start of this log, one of the `others` may lead there.
    pub(crate) fn bridged_after(&self, state: &LogStart, owner: Option<&str>, others: &[Tail]) -> Option<Tail> {
        let through = |other: &Tail| {
            let mut bridge = other.after(state, owner)?;
            let rest = self.after(&bridge.position_at(self.start.index)?, other.owner.as_deref())?;
            bridge.entries.retain(|entry| entry.index <= self.start.index);
            bridge.entries.extend(rest.entries);
            Some(bridge)
        };
        self.after(state, owner).or_else(|| others.iter().find_map(through))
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
