//! Replaces a replica in a sequence of steps. The node can restart after a crash between any two steps.
//!
//! A replica that only loses its state keeps its log and its vote. Otherwise we delete the log first. That marks the
//! replica as damaged, so it does not vote until it has resynced.

use std::collections::VecDeque;

use raftdeck_placement::Lineage;
use raftdeck_raft::{GroupId, Index, Restart};
use tracing::{info, warn};

use super::{context::Context, receiving::copy_aside, request::Answer};
use crate::{
    group::{Machine, Ticket, placement, recovery::RecoveryRequest},
    storage::{
        StorageError, new_machine,
        rescue::recovery::{OldReplica, RecoveryOutcome},
        tasks::{Done, LogDone, LogTask, StateDone, StateTask, Task},
    },
};

/// Why a replica is replaced.
#[derive(Debug)]
pub(super) enum Reason {
    /// The placement table has moved the replica to another node.
    MovedAway,
    /// The state at this index differs from the majority's.
    Diverged(Index),
    /// The state database is corrupt, but the log is complete, so the next start can rebuild the state.
    Rebuild(StorageError),
    /// The state database is corrupt, and the leader has granted a resync.
    Corrupt,
    /// The state database is writable again, but lacks the changes of the write that failed.
    Rewritten,
    /// The state is outdated and occupies the space that the snapshot needs.
    NoRoom,
    /// An operator is recovering the group from this node.
    Recover(Ticket, Box<(RecoveryRequest, Lineage)>),
}

/// A replacement in progress. Its `steps` are disk tasks, which run one at a time.
#[derive(Debug, Default)]
pub(super) struct Replacement {
    steps: VecDeque<Task>,
    has_begun: bool,
    /// The initial state of the next replica. If `None`, the old replica continues.
    next: Option<(Restart, Machine)>,
    recovery: Option<Recovery>,
}

/// An operator's recovery that this replacement carries out. `kept` is set once the new state has been written.
#[derive(Debug)]
struct Recovery {
    ticket: Ticket,
    request: RecoveryRequest,
    kept: Option<RecoveryOutcome>,
}

impl Replacement {
    /// Plans the steps for `reason`. Returns `None` if an operator's recovery order is refused.
    pub(super) fn plan(cx: &mut Context, reason: Reason) -> Option<Replacement> {
        let mut plan = Replacement::default();
        let delete_log = Task::Log(LogTask::Delete);
        let clear = Task::State(StateTask::Clear);
        let move_aside = |bytes_max| Task::State(StateTask::MoveAside { bytes_max });
        match reason {
            Reason::MovedAway => {
                if placement::may_be_only_copy(&cx.replica) {
                    plan.steps.push_back(Task::State(copy_aside(cx)));
                }
                info!("this replica has moved away; its data is deleted");
                plan.steps.extend([delete_log, clear]);
            }
            Reason::Diverged(index) if !cx.settings.has_other_groups => {
                plan.steps.push_back(Task::State(StateTask::StartOver(index)));
            }
            Reason::Diverged(index) => {
                plan.steps.extend([Task::State(copy_aside(cx)), delete_log, clear]);
                // Watches and logins depend on group 1's state, which was wrong, so the process must exit.
                if cx.settings.group == GroupId::FIRST {
                    plan.steps.push_back(Task::State(StateTask::Exit(StorageError::Diverged(index))));
                } else {
                    warn!("the state as of entry {index} differs from that of a majority; this replica will resync");
                }
            }
            Reason::Rebuild(error) => {
                warn!("{error}; at the next start, the state database is rebuilt from the log");
                plan.steps.extend([move_aside(u64::MAX), Task::State(StateTask::Exit(error))]);
            }
            Reason::Rewritten => {
                let error =
                    StorageError::Corrupt("the state database was rewritten, and the node must start from it".into());
                plan.steps.push_back(Task::State(StateTask::Exit(error)));
            }
            Reason::Corrupt => {
                assert!(!cx.leads(), "a leader gives up its state");
                warn!("the corrupt state database is given up, and this replica will resync from the leader");
                plan.steps.extend([move_aside(cx.spare_disk_bytes()), clear]);
                plan.next = Some(without_state(cx));
            }
            Reason::NoRoom => {
                assert!(cx.raft().may_drop_state(), "a state that the quorum may need is deleted");
                warn!("this outdated state is deleted to make room for the snapshot that replaces it");
                plan.steps.push_back(clear);
                plan.next = Some(without_state(cx));
            }
            Reason::Recover(ticket, request) => {
                let (request, lineage) = *request;
                if let Err(refused) = request.check(&cx.replica, &lineage) {
                    cx.respond(ticket, Err(refused));
                    return None;
                }
                let old_replica = OldReplica::of(cx.raft());
                plan.steps.push_back(Task::State(StateTask::Recover(Box::new((request.clone(), old_replica)))));
                plan.recovery = Some(Recovery { ticket, request, kept: None });
            }
        }
        Some(plan)
    }

    /// Returns whether the first step has started. Until then, finished tasks belong to the old replica.
    pub(super) fn has_begun(&self) -> bool {
        self.has_begun
    }

    pub(super) fn next_task(&mut self) -> Option<Task> {
        self.has_begun = true;
        self.steps.pop_front()
    }

    /// Handles the result of a step. Deleting the log or recovering the group determines what the next replica starts
    /// with.
    pub(super) fn finished(&mut self, cx: &mut Context, done: Done) {
        match (done, &mut self.recovery) {
            (Done::Log(LogDone::Deleted(hard)), _) => {
                self.next = Some((Restart { hard, ..Restart::default() }, new_machine(cx.settings.group)));
            }
            (Done::State(StateDone::Recovered(outcome)), Some(recovery)) => match *outcome {
                Ok(recovered) if !recovery.request.is_dry_run => {
                    self.steps.push_back(Task::Log(LogTask::Append(vec![recovered.write()])));
                    self.next = Some((recovered.found, recovered.machine));
                    recovery.kept = Some(recovered.kept);
                }
                outcome => cx.respond(recovery.ticket, outcome.map(|tried| Answer::Recovered(tried.kept))),
            },
            _ => {}
        }
    }

    /// Completes the replacement after the last step. Returns the initial state of the next replica, if any.
    pub(super) fn end(self, cx: &mut Context) -> Option<(Restart, Machine)> {
        if let Some(Recovery { ticket, request, kept: Some(kept) }) = self.recovery {
            warn!(
                "continues as generation {}, with what this node had up to entry {}",
                request.recovery.generation, kept.last
            );
            cx.respond(ticket, Ok(Answer::Recovered(kept)));
        }
        self.next
    }
}

/// Returns the current log with an empty state. The log on disk will match: writes in flight finish before the first
/// step, and the replica makes no more.
fn without_state(cx: &Context) -> (Restart, Machine) {
    (cx.raft().without_state(), new_machine(cx.settings.group))
}
