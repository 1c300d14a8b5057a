//! Checks that nothing expires early: job leases, key leases, attempts, sessions and worker registrations.
//!
//! A client measures each duration in virtual time from when it sent the request, independently of any node's clock.

use std::collections::BTreeMap;

use raftdeck_jobs::{HistoryKind, JobId, LeaseToken, Name, Op, Reply, SessionCall, SessionId, limits::WORKER_TTL_MS};
use raftdeck_keys::LeaseId;
use raftdeck_raft::NodeId;
use raftdeck_replica::group::{Applied, Machine, Ticket};
use raftdeck_state_machine::SESSION_TTL_MS;

use crate::{cluster::Cluster, violation::Violation};

/// The tolerance for rounding: each leader rounds its time to milliseconds.
const SLACK_US: u64 = 10_000;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Expiring {
    Lease(JobId, LeaseToken),
    Attempt(JobId, LeaseToken),
    KeyLease(LeaseId),
    Session(SessionId),
    Registration(Name),
}

/// The earliest virtual time at which an item may expire.
#[derive(Clone, Copy, Debug)]
struct Deadline {
    until_us: u64,
    /// The log index from which the item exists. `None` until we have seen it.
    since: Option<u64>,
}

/// The expiry times that the cluster has promised to its clients.
#[derive(Debug, Default)]
pub(super) struct ExpiryChecker {
    /// Pending requests, each with the time it was sent.
    pending: BTreeMap<Ticket, (Op, u64)>,
    deadlines: BTreeMap<Expiring, Deadline>,
}

impl ExpiryChecker {
    pub(super) fn record_request(&mut self, ticket: Ticket, op: Op, now_us: u64) {
        self.pending.insert(ticket, (op, now_us));
    }

    /// Requests a key lease, which is never renewed.
    pub(super) fn grant(&mut self, cluster: &mut Cluster, node: NodeId, ttl_s: u32) -> Result<(), Violation> {
        let lease = LeaseId(cluster.now_us().cast_signed() + (1 << 40));
        let deadline = Deadline { until_us: cluster.now_us() + u64::from(ttl_s) * 1_000_000, since: None };
        self.deadlines.insert(Expiring::KeyLease(lease), deadline);
        cluster.request_keys(node, raftdeck_keys::Op::Grant { lease, ttl_s: ttl_s.into() }).map(drop)
    }

    /// Records the expiry times that an answer promises.
    pub(super) fn handle_answer(&mut self, ticket: Ticket, applied: &Applied) {
        let Some((op, sent_us)) = self.pending.remove(&ticket) else { return };
        let mut deadline = |item, ms: u64| {
            self.deadlines.insert(item, Deadline { until_us: sent_us + ms * 1000, since: Some(applied.index.0) });
        };
        match (op, &applied.reply) {
            (Op::Claim(claim), Reply::Claimed(jobs)) => {
                for job in jobs {
                    deadline(Expiring::Lease(job.id, job.token), claim.lease_ms.0);
                    job.timeout_ms.into_iter().for_each(|ms| deadline(Expiring::Attempt(job.id, job.token), ms.0));
                }
            }
            (Op::Heartbeat(heartbeat), Reply::Heartbeats(renewed) | Reply::QuietHeartbeats(renewed)) => {
                for (lease, _) in heartbeat.leases.iter().zip(renewed).filter(|(_, renewed)| renewed.is_ok()) {
                    deadline(Expiring::Lease(lease.job, lease.token), heartbeat.lease_ms.0);
                }
            }
            (Op::Register(register), Reply::Worker(Ok(_))) => {
                deadline(Expiring::Registration(register.worker), WORKER_TTL_MS.0);
            }
            (_, Reply::SessionOpened { session }) => deadline(Expiring::Session(*session), SESSION_TTL_MS.0),
            _ => {}
        }
    }

    /// Checks that nothing has expired early in a node's state.
    pub(super) fn check(&mut self, cluster: &Cluster, node: NodeId) -> Result<(), Violation> {
        let Some(machine) = cluster.replica(node).map(|replica| replica.machine()) else { return Ok(()) };
        self.deadlines.retain(|_, deadline| cluster.now_us() + SLACK_US < deadline.until_us);
        for (item, deadline) in &mut self.deadlines {
            // A missing item only counts as expired if this node has applied the entry from which the item exists.
            if !item.has_expired(machine) {
                deadline.since.get_or_insert(machine.applied());
            } else if deadline.since.is_some_and(|since| since <= machine.applied()) {
                let early_ms = (deadline.until_us - cluster.now_us()) / 1000;
                return Err(Violation::EndedEarly { what: format!("{item:?}"), node, early_ms });
            }
        }
        Ok(())
    }
}

impl Expiring {
    /// Whether this item has expired. Only meaningful if the state machine once had it.
    fn has_expired(&self, machine: &Machine) -> bool {
        let state = machine.service();
        // Search the history of one attempt: from the claim at the token's index up to the next claim.
        let attempt_has = |job: &JobId, token: &LeaseToken, item| {
            let history = state.jobs.job(*job).into_iter().flat_map(|job| job.history.clone());
            let later =
                history.skip_while(|event| (event.what, event.index) != (HistoryKind::Claimed, token.0)).skip(1);
            later.take_while(|event| event.what != HistoryKind::Claimed).any(|event| event.what == item)
        };
        match self {
            Self::Lease(job, token) => attempt_has(job, token, HistoryKind::LeaseExpired),
            Self::Attempt(job, token) => attempt_has(job, token, HistoryKind::TimedOut),
            Self::KeyLease(lease) => !state.keys.leases().any(|other| other == *lease),
            Self::Session(session) => !machine.is_new_call(SessionCall { session: *session, seq: u64::MAX }),
            Self::Registration(worker) => !state.jobs.workers().any(|(name, ..)| name == worker),
        }
    }
}
