//! An operator's bulk actions. The operator selects jobs with a query on any node, and acts on them with its next
//! request. The jobs may change in between.
//!
//! Invariant: a bulk cancel of available jobs never stops a job that has started running since it was selected.

use raftdeck_jobs::{BulkChange, BulkStep, HistoryKind, Job, JobChange, JobId, JobState, Op};
use raftdeck_raft::{Index, NodeId};
use raftdeck_replica::group::Ticket;
use raftdeck_shared::query::Query;
use rand::{RngExt as _, rngs::StdRng};

use crate::{cluster::Cluster, violation::Violation};

#[derive(Debug, Default)]
pub(super) struct BulkActions {
    selected: Option<BulkStep>,
    /// The last bulk cancel and its jobs. `applied` is the index of its entry, once it is answered.
    last_cancel: Option<(Ticket, Vec<JobId>)>,
    applied: Option<Index>,
    /// The jobs that the operator has cancelled individually, possibly in the same entry as a bulk cancel.
    pub(super) cancelled_by_id: Vec<JobId>,
}

impl BulkActions {
    /// Sends the action for the previous selection, and then makes a new selection.
    pub(super) fn send_random_request(
        &mut self,
        cluster: &mut Cluster,
        node: NodeId,
        rng: &mut StdRng,
    ) -> Result<(), Violation> {
        if let Some(step) = self.selected.take() {
            let ticket = cluster.request(node, Op::BulkStep(step.clone()))?;
            if step.change == BulkChange::Cancel {
                self.last_cancel = Some((ticket, step.selection.jobs));
                self.applied = None;
            }
        }
        let (change, state) = match rng.random_range(0..10) {
            0..6 => (BulkChange::Cancel, JobState::Available),
            6 => (BulkChange::Other(JobChange::Unsuspend), JobState::Suspended),
            7 => (BulkChange::Other(JobChange::Terminate), JobState::Retryable),
            _ => (BulkChange::Delete, JobState::Cancelled),
        };
        let selection = cluster.select(node, &Query::default().in_states(&[state]));
        self.selected = selection.map(|selection| BulkStep { change, selection });
        Ok(())
    }

    pub(super) fn handle_answer(&mut self, ticket: Ticket, index: Index) {
        if self.last_cancel.as_ref().is_some_and(|(last_cancel, _)| *last_cancel == ticket) {
            self.applied = Some(index);
        }
    }

    /// Checks that the last bulk cancel did not ask a running job to stop.
    pub(super) fn check(&self, cluster: &Cluster, node: NodeId) -> Result<(), Violation> {
        let (Some((_, ids)), Some(index), Some(replica)) = (&self.last_cancel, self.applied, cluster.replica(node))
        else {
            return Ok(());
        };
        let was_stopped = |job: &Job| {
            job.history.iter().any(|event| event.index == index.0 && event.what == HistoryKind::CancelRequested)
        };
        let mut jobs = ids.iter().filter_map(|id| replica.machine().service().jobs.job(*id));
        match jobs.find(|job| was_stopped(job) && !self.cancelled_by_id.contains(&job.id)) {
            None => Ok(()),
            Some(job) => Err(Violation::Feature {
                invariant: "a bulk action affects only jobs that still match",
                evidence: format!("job {} on {node}", job.id),
            }),
        }
    }
}
