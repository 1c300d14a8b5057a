//! Remembers how many keys follow a page.
//!
//! Each reply has the count of its whole range. To count the rest for every page would take a time that grows with the square of the keys.

use std::{collections::VecDeque, sync::Mutex};

use raftdeck_keys::{Found, Range, Span};

/// So many clients can read in pages at a time, before one must count again.
const RESTS_MAX: usize = 256;

/// The keys of a range that come after a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rest {
    span: Span,
    pub(crate) revision: i64,
    pub(crate) count: i64,
}

#[derive(Debug, Default)]
pub(crate) struct Pages(Mutex<VecDeque<Rest>>);

impl Pages {
    /// Returns what is known of a range, if it continues a page. For the current keys, that holds only if there was no change since.
    pub(crate) fn take(&self, range: &Range) -> Option<Rest> {
        let mut rests = range.is_page().then(|| self.0.lock().expect("no holder panics"))?;
        let place = rests
            .iter()
            .rposition(|rest| rest.span == range.span && range.revision_or(rest.revision) == rest.revision)?;
        rests.remove(place)
    }

    /// Notes the reply to a read. `now` is the revision of the store.
    pub(crate) fn note(&self, range: &Range, found: &Found, now: i64) {
        let Some(last) = found.keys.last().filter(|_| found.more && range.is_page()) else { return };
        let span = Span { key: [&last.key[..], b"\0"].concat().into(), end: range.span.end.to_vec().into() };
        let mut rests = self.0.lock().expect("no holder panics");
        if rests.len() == RESTS_MAX {
            rests.pop_front();
        }
        rests.push_back(Rest { span, revision: range.revision_or(now), count: found.count - found.keys.len() as i64 });
    }
}
