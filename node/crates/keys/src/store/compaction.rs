//! Compaction, which gives up the history of the keys before a revision.

use super::{Counters, Keys};
use crate::{
    Outcome, Refusal,
    limits::{ALMOST_FULL_BYTES, CHANGE_WORK, TICK_CHANGES_MAX},
};

impl Keys {
    /// Marks the history before `revision` as compacted. Later ticks remove it.
    pub(super) fn compact(&mut self, revision: i64) -> Result<Outcome, Refusal> {
        let Counters { revision: newest, compacted, .. } = self.counters();
        if revision <= compacted {
            return Err(Refusal::Compacted);
        }
        if revision > newest {
            return Err(Refusal::FutureRevision);
        }
        // Values replaced by the newest revision are kept for watchers until the next revision. A full store may never
        // get another revision, so we skip one to free them.
        let skips_revision = revision == newest && self.history.bytes >= ALMOST_FULL_BYTES;
        let compacted = if skips_revision { revision + 1 } else { revision };
        self.update_counters(|counters| {
            *counters = Counters { revision: newest.max(compacted), compacted, ..*counters }
        });
        Ok(Outcome::Compacted)
    }

    /// Garbage-collects the next batch of compacted history.
    pub(super) fn collect_garbage(&mut self) {
        let Counters { compacted, cleaned, .. } = self.counters();
        if self.history.has_garbage(cleaned, compacted) {
            let before = self.change_count();
            let cleaned = self.history.collect_garbage(cleaned, compacted, TICK_CHANGES_MAX);
            self.update_counters(|counters| counters.cleaned = cleaned);
            self.pieces.spend((before - self.change_count()) * CHANGE_WORK);
        }
    }
}
