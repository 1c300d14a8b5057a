//! Decides what the cell of one entry says, and how it is filled.

use raftdeck_cluster::world::{
    World,
    log::entries::{EntryId, EntryState},
    node::Node,
    overview::Overview,
    work::story::Story,
};
use raftdeck_shared::wire::EntryPurpose;

use crate::{style::theme::Fill, views::widgets::log_cell::Content};

/// How long a newly committed entry is highlighted, in cluster time.
const COMMIT_HIGHLIGHT_MS: u64 = 600;

pub(super) fn content(world: &World, story: Option<&Story<'_>>, entry: EntryId) -> Content {
    if story.is_some_and(|story| story.has_refused(entry)) {
        return Content::Value("refused".into());
    }
    // Only the job's history tells that an entry has ended its lease. That entry is the committed one at its index.
    let is_expiry = story.is_some_and(|story| story.expires_at(entry.index)) && world.is_committed(entry);
    match world.entries.value(entry) {
        Some(value) if !is_expiry || world.entries.purpose(entry) != Some(EntryPurpose::Fail) => Content::Value(value),
        _ if is_expiry => Content::Value("expire".into()),
        _ if world.entries.is_housekeeping(entry) => Content::Housekeeping,
        _ => Content::Unknown,
    }
}

/// Returns the fill of an entry that a node has, or has just overwritten.
pub(crate) fn fill(world: &World, overview: &Overview, node: &Node, entry: EntryId) -> Fill {
    let is_stored = node.entry_at(entry.index) == Some(entry);
    if is_stored && node.last_status().is_some_and(|status| entry.index.0 <= status.commit) {
        let is_new = |(before, at): (u64, _)| entry.index.0 > before && world.age_ms(at) < COMMIT_HIGHLIGHT_MS;
        let last_commit = node.last_commit.map(|(before, at)| (before, at.unix_ms));
        return if last_commit.is_some_and(is_new) { Fill::JustCommitted } else { Fill::Committed };
    }
    match world.entry_state(overview, entry) {
        Some(EntryState::Lost(_)) => Fill::Lost,
        Some(EntryState::Differs(_)) => Fill::Differs,
        Some(EntryState::Committed(_) | EntryState::Stored(_)) | None => Fill::Uncommitted,
    }
}
