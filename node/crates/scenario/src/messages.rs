//! The ways in which a scenario can interfere with messages between nodes.

/// A kind of forged message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forgery {
    /// A vote request with the highest possible term.
    Term,
    /// An append that replaces the last committed entry.
    Entry,
    /// An append of an entry that is not a valid command.
    Garbage,
}

/// The messages that a cut or a clog affects.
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
    /// Orders to campaign during a leadership transfer.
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
