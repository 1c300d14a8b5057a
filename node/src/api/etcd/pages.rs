//! Caches the number of keys remaining after a page of a range read.
//!
//! Each reply includes the count of its entire range. Recounting for every page would make paging take quadratic time.

use std::{collections::VecDeque, sync::Mutex};

use raftdeck_keys::{Found, Range, Span};

/// Maximum number of cached counts. If more clients than this are paging at once, some must recount.
const REMAINDERS_MAX: usize = 256;

/// The remainder of a range after a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Remainder {
    span: Span,
    pub(crate) revision: i64,
    pub(crate) count: i64,
}

#[derive(Debug, Default)]
pub(crate) struct Pages(Mutex<VecDeque<Remainder>>);

impl Pages {
    /// Takes the cached remainder if `range` continues an earlier page. For a read at the current revision, the caller
    /// must check that the store has not changed since.
    pub(crate) fn take(&self, range: &Range) -> Option<Remainder> {
        if !range.is_page() {
            return None;
        }
        let mut remainders = self.0.lock().expect("no holder panics");
        let index = remainders.iter().rposition(|remainder| {
            remainder.span == range.span && range.revision_or(remainder.revision) == remainder.revision
        })?;
        remainders.remove(index)
    }

    /// Caches the remainder of a read, if it has more pages.
    pub(crate) fn insert(&self, range: &Range, found: &Found, current_revision: i64) {
        if !found.more || !range.is_page() {
            return;
        }
        let Some(last) = found.keys.last() else { return };
        // The next page starts at the smallest key after the last one, which is that key followed by a zero byte.
        let span = Span { key: [&last.key[..], b"\0"].concat().into(), end: range.span.end.to_vec().into() };
        let mut remainders = self.0.lock().expect("no holder panics");
        if remainders.len() == REMAINDERS_MAX {
            remainders.pop_front();
        }
        remainders.push_back(Remainder {
            span,
            revision: range.revision_or(current_revision),
            count: found.count - found.keys.len() as i64,
        });
    }
}
