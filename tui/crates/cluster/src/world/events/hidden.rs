//! The kinds of messages that the operator can hide.

/// The kinds of messages that the message view can hide.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hidden {
    Appends,
    Votes,
    Jobs,
}
