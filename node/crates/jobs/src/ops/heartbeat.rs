//! Heartbeat: a worker extends the leases of its running jobs, and learns whether it should stop any of them.

use raftdeck_state_machine::At;
use raftdeck_types::{
    LogTime, Millis, Subject,
    validation::{Invalid, at_most, lease},
};
use serde::{Deserialize, Serialize};

use super::job_op::JobOp;
use crate::{
    job::event::JobEvent,
    limits::LEASES_MAX,
    state::{
        Jobs,
        lease::{Check, Lease, LeaseRefusal},
    },
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    pub leases: Vec<Lease>,
    /// The new deadlines are this far in the future.
    pub lease_ms: Millis,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewed {
    pub deadline_ms: LogTime,
    /// The worker is asked to stop and to report a failure.
    pub cancel_requested: bool,
}

impl JobOp for Heartbeat {
    type Reply = Vec<Result<Renewed, LeaseRefusal>>;

    fn describe(&self) -> String {
        format!("renew {}", super::counted(self.leases.len(), "lease"))
    }

    fn validate(&self) -> Result<(), Invalid> {
        at_most(Subject::Heartbeat, self.leases.len(), LEASES_MAX, " leases")?;
        lease(self.lease_ms)
    }

    fn weight_bytes(&self) -> usize {
        12 * self.leases.len()
    }

    fn apply(&self, jobs: &mut Jobs, at: At, _: &mut Vec<JobEvent>) -> Self::Reply {
        self.leases.iter().map(|&lease| jobs.renew(lease, self.lease_ms, at)).collect()
    }
}

impl Heartbeat {
    /// Returns whether the worker that holds these leases has been told to take no new jobs.
    pub(super) fn is_quiet(&self, jobs: &Jobs) -> bool {
        let worker = |lease: &Lease| {
            let live = jobs.live.unpacked(lease.job)?.lease.as_ref().filter(|live| live.token == lease.token)?;
            jobs.workers.table.get(&live.worker)
        };
        self.leases.iter().filter_map(worker).any(|worker| worker.quiet)
    }
}

impl Jobs {
    fn renew(&mut self, lease: Lease, lease_ms: Millis, at: At) -> Result<Renewed, LeaseRefusal> {
        match self.check(lease)? {
            Check::Live => {
                let steady_ms = self.skipped.to_steady(at.now);
                let job = self.change(lease.job, at, |job| job.renew(lease_ms, steady_ms));
                let deadline_ms = at.now + lease_ms;
                Ok(Renewed { deadline_ms, cancel_requested: job.cancel_requested })
            }
            Check::Settled(_) => Err(self.stale(lease)),
        }
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_types::LogTime;

    use crate::tests::*;

    #[test]
    fn a_heartbeat_extends_the_deadline_and_adds_no_history() {
        let mut log = TestLog::new();
        let lease = log.running(job());
        assert_eq!(log.jobs().next_due_ms(), Some(LogTime(31_000)));
        let renewed = log.wait(20_000).heartbeat(lease);
        assert_eq!(renewed, Ok(Renewed { deadline_ms: LogTime(51_000), cancel_requested: false }));
        assert_eq!(log.jobs().next_due_ms(), Some(LogTime(51_000)));
        assert_eq!(log.wait(29_999).tick(), 0);
        assert_eq!(log.wait(1).tick(), 1);
        assert_eq!(log.history_of(lease.job), ["submitted", "claimed", "lease_expired"]);
    }
}
