//! What History shows: its range of time, its cursor, and the episodes that match its filter.
//!
//! History is always about the newest moment that the console knows, also while other views show the past.

use std::ops::Range;

use raftdeck_cluster::world::{
    chronicle::episodes::Episode,
    fact::Time,
    figures::{DAY_MS, HOUR_MS, MINUTE_MS},
};

use super::{Model, view::View};

/// The ranges, each with its name.
pub(crate) const RANGES: [(u64, &str); 7] = [
    (MINUTE_MS, "1 min"),
    (2 * MINUTE_MS, "2 min"),
    (10 * MINUTE_MS, "10 min"),
    (HOUR_MS, "1 h"),
    (6 * HOUR_MS, "6 h"),
    (DAY_MS, "1 day"),
    (7 * DAY_MS, "7 days"),
];

/// Until the operator zooms, the range is the shortest one that has this many of the newest episodes.
const EPISODES_IN_VIEW: usize = 12;

/// Where the operator is in History.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    /// An index into [`RANGES`], once the operator has zoomed.
    pub(crate) zoom: Option<usize>,
    /// `None` follows the newest episode.
    pub(crate) cursor_ms: Option<u64>,
}

pub(crate) struct HistoryView<'a> {
    /// The episodes that match the filter, oldest first.
    pub(crate) episodes: Vec<&'a Episode>,
    /// The index of the last episode at or before the cursor.
    pub(crate) selected: Option<usize>,
    pub(crate) cursor_ms: Option<u64>,
    /// An index into [`RANGES`].
    pub(crate) zoom: usize,
    pub(crate) window: Range<u64>,
}

impl<'a> HistoryView<'a> {
    pub(crate) fn episode(&self) -> Option<&'a Episode> {
        self.episodes.get(self.selected?).copied()
    }
}

impl Model {
    pub(crate) fn history_view(&self) -> HistoryView<'_> {
        let all = &self.live.chronicle().episodes;
        let filter = self.filters.get(View::History.name()).filter(|filter| !filter.is_empty());
        let matches = |episode: &&Episode| {
            filter.is_none_or(|filter| filter.matches(&format!("{} {}", episode.cause, episode.outcome), |_| None))
        };
        let episodes = Vec::from_iter(all.iter().filter(matches));

        // A node's clock may be ahead of ours.
        let now_ms = self.live.now.unix_ms.max(all.last().map_or(0, |newest| newest.at_ms));
        let position = self.browse.history;
        let oldest_ms = episodes.get(episodes.len().saturating_sub(EPISODES_IN_VIEW)).map_or(now_ms, |old| old.at_ms);
        let fitting = RANGES.iter().position(|(range_ms, _)| now_ms - oldest_ms < *range_ms);
        let zoom = position.zoom.or(fitting).unwrap_or(RANGES.len() - 1);
        let range_ms = RANGES[zoom].0;
        let end_ms = match position.cursor_ms {
            Some(cursor_ms) if cursor_ms.saturating_add(range_ms) <= now_ms => cursor_ms + range_ms / 2,
            _ => now_ms.saturating_add(1).max(range_ms),
        };

        let cursor_ms = position.cursor_ms.or(episodes.last().map(|newest| newest.at_ms));
        let until_cursor = episodes.partition_point(|episode| Some(episode.at_ms) <= cursor_ms);
        let selected = until_cursor.checked_sub(1);
        HistoryView { episodes, selected, cursor_ms, zoom, window: end_ms.saturating_sub(range_ms)..end_ms }
    }

    /// Returns true if the console still has the messages and statuses of an episode.
    pub(crate) fn can_replay(&self, episode: &Episode) -> bool {
        let has_kept =
            |(first, last): (Time, Time)| last.unix_ms.saturating_sub(episode.at_ms) <= last.run_ms - first.run_ms;
        self.history.span().is_some_and(has_kept)
    }
}
