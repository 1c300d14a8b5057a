//! Simulates callers that give up before they get an answer, as after a timeout or a closed connection.
//!
//! Invariants:
//! - a request that the scheduler has dropped gets no response;
//! - a waiting claim is only appended to the log while its caller is still there. Otherwise it would lease jobs that
//!   nobody runs, and each of them would lose an attempt.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_jobs::Reply;
use raftdeck_raft::Index;
use raftdeck_replica::group::{Applied, Ticket};

use super::Cluster;
use crate::violation::Violation;

/// The callers that have left since the node last started.
#[derive(Debug, Default)]
pub(super) struct Departures {
    left: BTreeSet<Ticket>,
    /// For each abandoned waiting claim, the last log index at the time its caller left.
    claims: BTreeMap<Ticket, Index>,
    /// The requests that the scheduler has dropped because their callers had left.
    dropped: BTreeSet<Ticket>,
}

impl Departures {
    /// Returns whether a request's caller has left. The scheduler calls this and drops such requests, so we record the
    /// request as dropped.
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
    /// Makes the caller of an unanswered request leave. If the node responds anyway, the workload still sees the
    /// response.
    pub(crate) fn leave(&mut self, ticket: Ticket, is_waiting_claim: bool) {
        let mut running = self.nodes.values_mut().filter_map(|node| node.up.as_mut());
        let Some(up) = running.find(|up| up.tickets.contains(&ticket)) else { return };
        up.departures.left.insert(ticket);
        // If inputs are pending, the claim may already be on its way into the log, so we cannot check it.
        if is_waiting_claim && up.scheduler.inputs().is_empty() {
            up.departures.claims.insert(ticket, up.scheduler.replica().raft().log().last().0);
        }
    }

    /// Counts the requests that schedulers have dropped because their callers had left.
    pub(crate) fn requests_dropped(&self) -> u64 {
        self.requests_dropped
    }
}
