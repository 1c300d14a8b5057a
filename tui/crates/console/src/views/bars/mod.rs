//! The header, tabs and footer that surround every view.

pub(super) mod footer;
pub(super) mod header;
pub(super) mod tabs;
pub(super) mod tally;
pub(super) mod verdict;
