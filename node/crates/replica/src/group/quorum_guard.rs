//! Delays a membership change until the voters that must commit it have shown that they are healthy.
//!
//! A membership takes effect as soon as it is appended, so a membership without a healthy majority stops the group. The
//! time of last contact proves nothing: a node may have just died, and a new leader assumes that it has heard from
//! every follower. Each request therefore gets its own round of heartbeats.

use std::collections::BTreeSet;

use raftdeck_placement::check_majority;
use raftdeck_raft::{Index, NodeId, Raft, ReadRound, Term};
use raftdeck_types::{Millis, ReplicaTime};
use tracing::debug;

use super::{
    effects::{Answers, Refused},
    input::{Change, ChangeMode, Waiting},
    membership::{self, Changes},
    progress::StallDetector,
};

/// How long voters may take to respond. It is well below the timeout of the call, so that the caller gets the refusal.
const ROLL_CALL_TIMEOUT_MS: Millis = Millis(2_000);

/// Holds the membership changes that wait for the voters to respond.
#[derive(Clone, Debug, Default)]
pub(super) struct QuorumGuard {
    pending: Vec<Pending>,
}

/// A change that waits for the replies to its heartbeat `round` (the roll call), which began in `term`.
#[derive(Clone, Debug)]
struct Pending {
    waiting: Waiting,
    change: Change,
    mode: ChangeMode,
    term: Term,
    round: ReadRound,
    /// The commit index when the request arrived. A voter that cannot reach it would block every later entry.
    commit: Index,
    deadline_ms: ReplicaTime,
}

impl QuorumGuard {
    pub(super) fn unanswered(&self) -> usize {
        self.pending.len()
    }

    /// Starts a round of heartbeats, and holds the change until [`QuorumGuard::decide`] starts or refuses it.
    pub(super) fn hold(
        &mut self,
        raft: &mut Raft,
        waiting: Waiting,
        change: Change,
        mode: ChangeMode,
        now: ReplicaTime,
    ) -> Result<(), Refused> {
        let Some(round) = raft.begin_roll_call() else { return Err(Refused::NotLeader { leader: raft.leader() }) };
        let deadline_ms = now + ROLL_CALL_TIMEOUT_MS;
        self.pending.push(Pending {
            waiting,
            change,
            mode,
            term: raft.term(),
            round,
            commit: raft.commit(),
            deadline_ms,
        });
        Ok(())
    }

    /// Starts the pending changes that pass their check, and refuses those that fail it or time out.
    pub(super) fn decide(
        &mut self,
        raft: &mut Raft,
        progress: &StallDetector,
        changes: &mut Changes,
        now: ReplicaTime,
        answers: &mut Answers,
    ) {
        for pending in std::mem::take(&mut self.pending) {
            let ticket = pending.waiting.ticket;
            match (pending.check(raft, progress), pending.mode) {
                (Ok(()), ChangeMode::Apply) => changes.begin(raft, pending.waiting, pending.change, answers),
                (Ok(()), ChangeMode::DryRun) => answers.push((ticket, Ok(raft.commit()))),
                (Err(Refused::LosesQuorum(_)), _) if now < pending.deadline_ms => self.pending.push(pending),
                (Err(refused), _) => {
                    debug!("refused {:?}: {refused}", pending.change);
                    answers.push((ticket, Err(refused)));
                }
            }
        }
    }
}

impl Pending {
    /// Checks that the healthy nodes form a majority both before and after the change.
    fn check(&self, raft: &Raft, progress: &StallDetector) -> Result<(), Refused> {
        // Another change may have overtaken this one, so plan from the current membership each time.
        let next = membership::plan(raft, self.change.clone())?;
        // Rounds are numbered within a term.
        if raft.term() != self.term {
            return Err(Refused::AskAgain("this leader has just been elected".into()));
        }
        let healthy = self.healthy_nodes(raft, progress);
        // A joint membership needs a majority of both the new and the old voters.
        check_majority(&next.voters, &healthy).map_err(Refused::LosesQuorum)?;
        check_majority(&raft.membership().voters, &healthy).map_err(Refused::LosesQuorum)
    }

    /// Returns the nodes that have answered the roll call, are up to date and are not stalled. The leader needs no roll
    /// call, but may be stalled too.
    fn healthy_nodes(&self, raft: &Raft, progress: &StallDetector) -> BTreeSet<NodeId> {
        let mut healthy = BTreeSet::from([raft.id()]);
        for (node, view) in raft.followers() {
            let has_responded = view.read_round >= self.round;
            if has_responded && view.holds(self.commit) {
                healthy.insert(node);
            }
        }
        for node in progress.stalled_nodes() {
            healthy.remove(&node);
        }
        healthy
    }
}
