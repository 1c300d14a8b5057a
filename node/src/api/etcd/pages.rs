//! Caches the number of keys remaining after a page of a range read.
//!
//! Each reply includes the count of its entire range. Recounting for every page would make paging take quadratic time.

use std::{collections::VecDeque, sync::Mutex};

use raftdeck_keys::{Found, Range, Span};

/// Maximum number of cached counts. If more clients than this are paging at once, some must recount.
const RESTS_MAX: usize = 256;

/// The remainder of a range after a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rest {
    span: Span,
    pub(crate) revision: i64,
    pub(crate) count: i64,
}

#[derive(Debug, Default)]
pub(crate) struct Pages(Mutex<VecDeque<Rest>>);

impl Pages {
    /// Takes the cached remainder if `range` continues an earlier page. For a read at the current revision, the caller
    /// must check that the store has not changed since.
    pub(crate) fn take(&self, range: &Range) -> Option<Rest> {
        let mut rests = range.is_page().then(|| self.0.lock().expect("no holder panics"))?;
        let place = rests
            .iter()
            .rposition(|rest| rest.span == range.span && range.revision_or(rest.revision) == rest.revision)?;
        rests.remove(place)
    }

    /// Caches the remainder of a read, if it has more pages. `now` is the store's current revision.
    pub(crate) fn note(&self, range: &Range, found: &Found, now: i64) {
        let Some(last) = found.keys.last().filter(|_| found.more && range.is_page()) else { return };
        // The next page starts at the smallest key after the last one, which is that key followed by a zero byte.
        let span = Span { key: [&last.key[..], b"\0"].concat().into(), end: range.span.end.to_vec().into() };
        let mut rests = self.0.lock().expect("no holder panics");
        if rests.len() == RESTS_MAX {
            rests.pop_front();
        }
        rests.push_back(Rest { span, revision: range.revision_or(now), count: found.count - found.keys.len() as i64 });
    }
}
