//! The options and the outcome of a seed, with one group or several.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_raft::{Observation, RoleKind, Sending, TransferOutcome};

use crate::violation::Violation;

/// As [`SwarmOptions::groups`]: each seed draws 1 to 16.
pub const ANY_GROUPS: usize = 0;

/// The options of a run.
#[derive(Clone, Debug)]
pub struct SwarmOptions {
    /// Simulated seconds with faults.
    pub seconds: u64,
    /// The number of nodes; if `None`, 3 to 7 at random, or 3 to 20 with several groups.
    pub nodes: Option<u64>,
    /// The number of Raft groups, or [`ANY_GROUPS`]. An observer can follow only a run with one.
    pub groups: usize,
    /// The numbers of the faults to keep; all if `None`.
    pub only: Option<BTreeSet<u32>>,
    /// Whether to record a transcript in [`Outcome::transcript`].
    pub transcript: bool,
}

/// What happened in a run, and how often.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Faults, by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// Situations that the cluster reached, by kind. Seeds that never send a snapshot prove nothing about snapshots.
    pub reached: BTreeMap<&'static str, u64>,
    /// The operations on jobs that were committed, by their names in `Op`.
    pub operations: BTreeSet<String>,
    /// Acknowledged requests.
    pub acknowledged: u64,
    /// Acknowledged jobs.
    pub jobs: u64,
    /// Events.
    pub events: u64,
    /// Simulated microseconds.
    pub simulated_us: u64,
    /// The numbers of the faults that happened.
    pub injected: Vec<u32>,
}

/// How a seed ended.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The seed.
    pub seed: u64,
    /// What happened.
    pub counts: Counts,
    /// The broken invariant, if any.
    pub violation: Option<Violation>,
    /// The transcript, if [`SwarmOptions::transcript`] is set.
    pub transcript: Vec<String>,
}

/// The situation that an observation shows, if it is counted.
pub(crate) fn reached(what: &Observation) -> Option<&'static str> {
    match what {
        Observation::Became { role: RoleKind::Leader, .. } => Some("elected"),
        Observation::Became { cause: raftdeck_raft::Cause::MajoritySilent, .. } => Some("stepped-down"),
        Observation::Became { cause: raftdeck_raft::Cause::Removed, .. } => Some("removed-leader"),
        Observation::Truncated { .. } => Some("truncated"),
        Observation::MembershipChanged { joint: true, .. } => Some("joint"),
        Observation::MembershipChanged { joint: false, .. } => Some("membership"),
        Observation::TransferEnded { outcome: TransferOutcome::Done { .. }, .. } => Some("transferred"),
        Observation::TransferEnded { .. } => Some("transfer-failed"),
        Observation::Compacted { .. } => Some("compacted"),
        Observation::Sending { how: Sending::Snapshot, .. } => Some("snapshot-offered"),
        Observation::SnapshotInstalled { .. } => Some("snapshot-installed"),
        Observation::Damaged { .. } => Some("damaged"),
        Observation::Resynced { .. } => Some("refilled"),
        Observation::MessageRefused { .. } => Some("refused"),
        Observation::FounderMissing { .. } => Some("founder-missing"),
        Observation::Became { .. }
        | Observation::TermRaised { .. }
        | Observation::LeaderFound { .. }
        | Observation::VoteCast { .. }
        | Observation::VoteReceived { .. }
        | Observation::Appended { .. }
        | Observation::Committed { .. }
        | Observation::Sending { .. }
        | Observation::StateDiffers { .. }
        | Observation::TransferStarted { .. } => None,
    }
}
