//! Callers that leave before their answer, as after a timeout or a closed connection.
//!
//! Invariants:
//! - a request that the scheduler has dropped gets no response;
//! - a waiting claim enters the log only while its caller is there. Nobody would run its jobs, and each would lose an attempt.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_jobs::Reply;
use raftdeck_raft::Index;
use raftdeck_replica::group::{Applied, Ticket};

use super::Cluster;
use crate::violation::Violation;

/// The callers that have left one run of a node.
#[derive(Debug, Default)]
pub(super) struct Departures {
    left: BTreeSet<Ticket>,
    /// For each waiting claim among them, the last index of the log when its caller left.
    claims: BTreeMap<Ticket, Index>,
    dropped: BTreeSet<Ticket>,
}

impl Departures {
    /// Answers the scheduler, which drops the request if its caller is gone.
    pub(super) fn is_gone(&mut self, ticket: Ticket) -> bool {
        let is_gone = self.left.contains(&ticket);
        if is_gone {
            self.dropped.insert(ticket);
        }
        is_gone
    }

    /// Checks a response. `applied` is `None` for a refusal.
    pub(super) fn check(&self, ticket: Ticket, applied: Option<&Applied>) -> Result<(), Violation> {
        if self.dropped.contains(&ticket) {
            let evidence = format!("request {} was dropped, and then answered", ticket.0);
            return Err(Violation::Feature { invariant: "a dropped request gets no response", evidence });
        }
        if let Some(Applied { index, reply: Reply::Claimed(jobs) }) = applied
            && let Some(job) = jobs.first()
            && let Some(left_at) = self.claims.get(&ticket).filter(|left_at| index > *left_at)
        {
            let evidence = format!("job {} was claimed at {index} for a caller that left at {left_at}", job.id);
            return Err(Violation::Feature {
                invariant: "a waiting claim gets no job after its caller has left",
                evidence,
            });
        }
        Ok(())
    }
}

impl Cluster {
    /// Lets the caller of a request leave, unless it has its answer. The workload still sees a response that the node sends.
    pub(crate) fn leave(&mut self, ticket: Ticket, is_waiting_claim: bool) {
        let mut running = self.nodes.values_mut().filter_map(|node| node.up.as_mut());
        let Some(up) = running.find(|up| up.tickets.contains(&ticket)) else { return };
        up.departures.left.insert(ticket);
        // A request among the inputs is already on its way into the log.
        if is_waiting_claim && up.scheduler.inputs().is_empty() {
            up.departures.claims.insert(ticket, up.scheduler.replica().raft().log().last().0);
        }
    }

    /// Counts the requests that schedulers have dropped because their callers had left.
    pub(crate) fn requests_dropped(&self) -> u64 {
        self.requests_dropped
    }
}
