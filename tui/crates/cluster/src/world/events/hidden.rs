//! The categories of Raft messages that the operator can hide in the console.

/// A category of rows in the messages view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hidden {
    Appends,
    Votes,
    Jobs,
}
