//! Parses the words that commands, values and lessons have in common.

use raftdeck_types::{GroupId, NodeId};

/// Parses the name of a node.
///
/// # Errors
/// The word is not one of `n1` to `n99`.
pub fn node(word: &str) -> Result<NodeId, String> {
    let id = word.strip_prefix('n').and_then(|digits| digits.parse().ok()).filter(|id| (1..=99).contains(id));
    id.map(NodeId).ok_or_else(|| format!("expected a node such as n1, got {word:?}"))
}

pub(crate) fn group(word: &str) -> Result<GroupId, String> {
    let id = word.strip_prefix('g').and_then(|digits| digits.parse().ok());
    id.map(GroupId).ok_or_else(|| format!("expected a group such as g2, got {word:?}"))
}

pub(crate) fn number(word: &str) -> Result<u64, String> {
    word.parse().map_err(|_| format!("expected a number, got {word:?}"))
}
