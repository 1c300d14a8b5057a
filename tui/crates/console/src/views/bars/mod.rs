//! The lines above and below every view.

pub(super) mod footer;
pub(super) mod header;
pub(super) mod tabs;
pub(super) mod tally;
pub(super) mod verdict;
