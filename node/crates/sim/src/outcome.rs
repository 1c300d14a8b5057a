//! The options and the outcome of running a seed, with one Raft group or several.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_raft::{Observation, RoleKind, Sending, TransferOutcome};

use crate::violation::Violation;

/// A value for [`SwarmOptions::groups`] that lets each seed choose between 1 and 16 groups.
pub const ANY_GROUPS: usize = 0;

#[derive(Clone, Debug)]
pub struct SwarmOptions {
    /// How long faults are injected, in simulated seconds.
    pub seconds: u64,
    /// The number of nodes; if `None`, 3 to 7 at random, or 3 to 20 with several groups.
    pub nodes: Option<u64>,
    /// The number of Raft groups, or [`ANY_GROUPS`]. An observer can only follow a run with a single group.
    pub groups: usize,
    /// Inject only the faults with these numbers. `None` injects all of them.
    pub only: Option<BTreeSet<u32>>,
    /// Whether to record a transcript in [`Outcome::transcript`].
    pub transcript: bool,
}

/// What happened in a run, and how often.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Faults, by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// Situations that the cluster reached, by kind. This shows coverage: a run without snapshots does not test them.
    pub reached: BTreeMap<&'static str, u64>,
    /// The job operations that were committed, by their names in `Op`.
    pub operations: BTreeSet<String>,
    /// Acknowledged requests.
    pub acknowledged: u64,
    /// Acknowledged jobs.
    pub jobs: u64,
    /// Events handled.
    pub events: u64,
    /// Simulated microseconds.
    pub simulated_us: u64,
    /// The numbers of the faults that were injected.
    pub injected: Vec<u32>,
}

/// How a seed ended.
#[derive(Clone, Debug)]
pub struct Outcome {
    pub seed: u64,
    pub counts: Counts,
    /// The broken invariant, if any.
    pub violation: Option<Violation>,
    /// The transcript, if [`SwarmOptions::transcript`] is set.
    pub transcript: Vec<String>,
}

/// Returns the name under which an observation is counted in [`Counts::reached`], or `None` if it is not counted.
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
