//! A follower decodes each entry on arrival, so that it can refuse an entry that it could not apply. This module caches
//! the decoded command until the entry is applied, so that the check costs nothing extra.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftdeck_raft::{Entry, EntryKind, Index};

use crate::group::{Call, Command};

/// Maximum size of the cache. Commands that don't fit, as when a follower catches up, are decoded twice.
const CACHE_BYTES_MAX: usize = 2 << 20;

/// The cache of decoded commands, by log index.
#[derive(Clone, Debug, Default)]
pub(super) struct CheckedCommands {
    cache: BTreeMap<Index, CachedCommand>,
    cache_bytes: usize,
}

/// A decoded command, and the bytes that it was decoded from.
#[derive(Clone, Debug)]
struct CachedCommand {
    encoded: Bytes,
    command: Command,
}

impl CachedCommand {
    /// Estimates the memory that this command uses in the cache.
    fn bytes(&self) -> usize {
        self.encoded.len() + self.command.calls.len() * size_of::<Call>()
    }
}

impl CheckedCommands {
    /// Returns whether this release can apply an entry, and caches the decoded command if there is room.
    pub(super) fn check(&mut self, entry: &Entry) -> bool {
        let EntryKind::Command(encoded) = &entry.kind else { return true };
        let Ok(command) = Command::decode(encoded) else { return false };
        let cached = CachedCommand { encoded: encoded.clone(), command };
        if self.cache_bytes + cached.bytes() <= CACHE_BYTES_MAX {
            self.cache_bytes += cached.bytes();
            if let Some(replaced) = self.cache.insert(entry.index, cached) {
                self.cache_bytes -= replaced.bytes();
            }
        }
        true
    }

    /// Returns the command of a committed entry, and evicts the cached commands up to its index.
    pub(super) fn take(&mut self, entry: &Entry) -> Option<Command> {
        let EntryKind::Command(encoded) = &entry.kind else { return None };
        while let Some(first) = self.cache.first_entry().filter(|first| *first.key() <= entry.index) {
            let cached = first.remove();
            self.cache_bytes -= cached.bytes();
            // The core may have refused the checked entry, or replaced it.
            if cached.encoded == *encoded {
                return Some(cached.command);
            }
        }
        Some(Command::decode(encoded).expect("entries are checked when they arrive, and at the start"))
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_jobs::{NewJob, Op, Submit};
    use raftdeck_raft::Term;
    use raftdeck_types::Stamp;

    use super::*;

    fn submit(bytes: usize) -> Command {
        Command::of(
            Stamp(1),
            Op::Submit(Submit::of(vec![NewJob { payload: vec![1; bytes].into(), ..NewJob::default() }])),
            None,
        )
    }

    fn entry(index: u64, command: &Command) -> Entry {
        Entry { index: Index(index), term: Term(1), kind: EntryKind::Command(command.encode()) }
    }

    #[test]
    fn the_committed_entry_is_applied_whatever_was_checked_at_its_index() {
        let mut commands = CheckedCommands::default();
        assert!(commands.check(&entry(1, &submit(1))));
        assert!(commands.check(&entry(1, &submit(2))));
        assert_eq!(commands.take(&entry(1, &submit(1))), Some(submit(1)));
        assert_eq!(commands.cache_bytes, 0);
    }

    #[test]
    fn commands_beyond_the_bound_are_decoded_again() {
        let mut commands = CheckedCommands::default();
        let command = submit(CACHE_BYTES_MAX / 3);
        assert!((1..=5).all(|index| commands.check(&entry(index, &command))));
        assert_eq!(commands.cache.len(), 2);
        assert_eq!(commands.take(&entry(5, &submit(7))), Some(submit(7)));
        assert_eq!(commands.cache_bytes, 0);
    }
}
