//! Events that report what happens inside a node, and why. The console, the simulator and scenario tests read them.
//!
//! Observations are plain data, which the consumer turns into text. They never influence the node. A `message` field
//! holds the id of the [`Envelope`](crate::Envelope) that caused the event.

use crate::{Index, MessageRefusal, NodeId, RoleKind, Sending, Term, VoteRefusal};

/// An observation and the term in which it was made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Observed {
    /// The node's term after the observed change.
    pub term: Term,
    pub what: Observation,
}

/// Something that happened inside a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Observation {
    /// The node changed its role.
    Became { role: RoleKind, cause: Cause },
    /// The node entered a higher term.
    TermRaised { cause: Cause },
    /// The group's first election is blocked: a majority granted the pre-vote, but `founder` did not.
    FounderMissing {
        founder: NodeId,
        /// True if the founder refused because it has or had entries. False if it did not respond.
        has_entries: bool,
    },
    /// The node learned which node leads its term.
    LeaderFound { leader: NodeId, message: u64 },
    /// The node answered a candidate.
    VoteCast {
        candidate: NodeId,
        /// The term in which the candidate campaigns.
        asked: Term,
        /// Whether this is a pre-vote.
        pre: bool,
        /// Why the vote was refused; `None` if it was granted.
        refused: Option<VoteRefusal>,
        message: u64,
    },
    /// A candidate received an answer.
    VoteReceived { voter: NodeId, pre: bool, refused: Option<VoteRefusal>, message: u64 },
    /// Entries were added to the log; they may not be on disk yet.
    Appended {
        first: Index,
        last: Index,
        /// The message that carried the entries. `None` on the leader that created them.
        message: Option<u64>,
    },
    /// Entries that conflict with the leader's log were removed.
    Truncated {
        /// The first removed entry; all after it were removed too.
        from: Index,
        message: u64,
    },
    /// The commit index advanced.
    Committed { index: Index },
    /// The node refused a message that no correct node of its group sends.
    MessageRefused { from: NodeId, why: MessageRefusal, message: u64 },
    /// A follower's state machine differs from the leader's as of an entry.
    StateDiffers { peer: NodeId, index: Index },
    /// The leader changed how it sends to a follower.
    Sending { peer: NodeId, how: Sending, cause: Cause },
    /// The membership changed, because a membership entry was appended or truncated.
    MembershipChanged { index: Index, joint: bool },
    /// The leader began to transfer its leadership.
    TransferStarted {
        target: NodeId,
        /// Whether a caller asked for the transfer; otherwise the leader's own disk has stalled.
        asked_for: bool,
    },
    /// A transfer of leadership ended.
    TransferEnded {
        /// The intended new leader.
        target: NodeId,
        outcome: TransferOutcome,
    },
    /// Entries were removed from the log because the state machine has them on disk.
    Compacted { index: Index },
    /// A snapshot replaced the log and the state machine.
    SnapshotInstalled {
        /// The last entry that the snapshot contains.
        index: Index,
    },
    /// The disk has lost acknowledged entries. The node cannot vote until a leader has sent them again.
    Damaged {
        /// The node has acknowledged entries up to this index.
        until: Index,
    },
    /// The lost entries are restored: the node votes again.
    Resynced {
        /// The log equals the leader's up to this index.
        index: Index,
    },
}

/// How a transfer of leadership ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TransferOutcome {
    /// The target leads.
    Done { term: Term },
    /// Another node leads.
    OtherLeads { leader: NodeId },
    /// The target did not become leader in time.
    TimedOut,
}

/// The reason for a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Cause {
    /// The node heard no leader for its election timeout.
    ElectionTimeout { ticks: u32 },
    /// The leader's host reports that the leader's process is gone.
    LeaderGone { leader: NodeId },
    /// An operator has made this node campaign.
    Ordered,
    /// A majority would vote for this node.
    PreVoteWon { votes: usize },
    /// A majority has voted for this node.
    ElectionWon { votes: usize },
    /// Too many voters refused: this campaign can no longer be won.
    CampaignLost,
    /// A message had a higher term.
    HigherTerm { from: NodeId, message: u64 },
    /// Another node leads this term.
    OtherLeads { leader: NodeId, message: u64 },
    /// A follower acknowledged or rejected an append.
    Answer { message: u64 },
    /// Messages to a follower are presumed lost, because the response timed out or the link broke.
    SilentInFlight,
    /// A new leader does not know the state of its followers' logs yet.
    NewLeader,
    /// The leader does not know the state of a new member's log yet.
    NewMember,
    /// The follower needs entries that were compacted.
    LogCompacted,
    /// The leader has not heard from a majority for an election timeout.
    MajoritySilent,
    /// The leader was removed from the group.
    Removed,
    /// This node has lost entries that a peer knows it had.
    RolledBack,
    /// The leader asked this node to take over.
    TransferAsked { from: NodeId, message: u64 },
}
