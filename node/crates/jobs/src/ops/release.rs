//! Release and snooze: a worker gives back jobs because it is stopping or they cannot run yet. This costs no attempt.

use raftdeck_state_machine::At;
use raftdeck_types::{
    Millis, Subject,
    validation::{Invalid, at_most},
};

use super::job_op::JobOp;
use crate::{
    job::{Job, event::JobEvent},
    limits::{LEASES_MAX, RETRY_MS_MAX},
    state::{
        Jobs,
        lease::{Check, Lease, LeaseRefusal, Settled, settled_span},
    },
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    pub leases: Vec<Lease>,
    /// How long the jobs wait before they are available again. 0 is a release, and anything else a snooze.
    pub delay_ms: Millis,
    /// Why the jobs' arguments do not fit the worker's function. If set, `delay_ms` has no effect.
    pub misfit: Option<String>,
}

impl JobOp for Release {
    type Reply = Vec<Result<Settled, LeaseRefusal>>;

    fn describe(&self) -> String {
        let verb = if self.delay_ms == Millis::ZERO { "release" } else { "snooze" };
        format!("{verb} {}", super::counted(self.leases.len(), "job"))
    }

    fn validate(&self) -> Result<(), Invalid> {
        at_most(Subject::Snooze, self.delay_ms, RETRY_MS_MAX, " ms")?;
        at_most(Subject::BatchOfLeases, self.leases.len(), LEASES_MAX, " leases")
    }

    fn weight_bytes(&self) -> usize {
        (16 + self.misfit.as_ref().map_or(0, String::len)) * self.leases.len()
    }

    fn apply(&self, jobs: &mut Jobs, at: At, events: &mut Vec<JobEvent>) -> Self::Reply {
        let released: Vec<_> = self.leases.iter().map(|lease| jobs.release(*lease, self, at)).collect();
        let span = settled_span(self.leases.iter().map(|lease| lease.job), &released);
        events.extend(span.map(|jobs| JobEvent::Released { jobs }));
        released
    }
}

impl Jobs {
    fn release(&mut self, lease: Lease, release: &Release, at: At) -> Result<Settled, LeaseRefusal> {
        match self.check(lease)? {
            Check::Live => {
                let change = |job: &mut Job| match &release.misfit {
                    Some(misfit) => job.give_back(misfit, at),
                    None => job.release(release.delay_ms, at),
                };
                let state = self.change(lease.job, at, change).state;
                Ok(Settled { state, repeated: false })
            }
            Check::Settled(_) => Err(self.stale(lease)),
        }
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_types::Millis;

    use crate::tests::*;

    fn release(log: &mut TestLog, lease: Lease) -> Result<Settled, LeaseRefusal> {
        match log.apply(Op::Release(Release { leases: vec![lease], delay_ms: Millis::ZERO, misfit: None })) {
            Reply::Released(released) => released[0],
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_released_job_is_available_at_once_and_keeps_its_attempts() {
        let mut log = TestLog::new();
        let lease = log.running(NewJob { max_attempts: 1, ..job() });
        assert_eq!(release(&mut log, lease), settled(JobState::Available, false));
        let again = log.claim_from(&[], &["h"], 1);
        assert_eq!((again[0].id, again[0].attempt), (lease.job, 1));
        assert!(again[0].token > lease.token);
        assert_eq!(log.history_of(lease.job), ["submitted", "claimed", "released", "claimed"]);
    }

    #[test]
    fn a_lease_is_released_once() {
        let mut log = TestLog::new();
        let lease = log.running(job());
        release(&mut log, lease).unwrap();
        assert_eq!(release(&mut log, lease).unwrap_err().to_string(), "stale lease: job 1 is available");
        assert_eq!(log.ack(lease, "").unwrap_err().to_string(), "stale lease: job 1 is available");
    }

    #[test]
    fn a_released_job_that_was_to_be_cancelled_is_cancelled() {
        let mut log = TestLog::new();
        let lease = log.running(job());
        log.cancel(lease.job).unwrap();
        assert_eq!(release(&mut log, lease), settled(JobState::Cancelled, false));
    }
}
