//! What a scenario can do to the messages between nodes.

/// A kind of forged message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forgery {
    /// A request for a vote in the highest term that can be written.
    Term,
    /// An append that replaces the last committed entry.
    Entry,
    /// An append of an entry that is no command.
    Garbage,
}

/// The messages that a cut or a clog concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Traffic {
    /// All messages.
    All,
    /// Vote requests and their answers.
    Votes,
    /// Appends, their answers and snapshots.
    Entries,
    /// Heartbeats and their answers.
    Heartbeats,
    /// Requests to campaign, in a transfer of leadership.
    Orders,
}

/// How delayed messages arrive when a link is unclogged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arrival {
    /// In order.
    Once,
    /// In order, and then all of them again.
    Twice,
    /// In reverse order.
    Backwards,
    /// Not at all.
    Never,
}
