//! Quiet: a worker finishes its running jobs and gets no new ones, for example before its machine is replaced.

use raftdeck_state_machine::At;
use raftdeck_types::{
    Name, Subject,
    validation::{Invalid, name},
};
use serde::{Deserialize, Serialize};

use super::job_op::JobOp;
use crate::{WorkerRefusal, job::event::JobEvent, state::Jobs};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quiet {
    /// The worker's name. With TLS, this is `USER/WORKER`.
    pub worker: Name,
    /// False lets the worker take jobs again.
    pub quiet: bool,
}

impl JobOp for Quiet {
    /// Whether the worker is quiet.
    type Reply = Result<bool, WorkerRefusal>;

    fn describe(&self) -> String {
        format!("{} worker {}", if self.quiet { "quiet" } else { "wake" }, self.worker)
    }

    fn validate(&self) -> Result<(), Invalid> {
        // Validate the user and the worker separately, since a name cannot contain a slash.
        self.worker.splitn(2, '/').try_for_each(|part| name(Subject::WorkerName, part))
    }

    fn apply(&self, jobs: &mut Jobs, _: At, _: &mut Vec<JobEvent>) -> Self::Reply {
        // A worker that is shutting down counts as unknown.
        let unknown = || WorkerRefusal::Unknown(self.worker.clone());
        let worker = jobs.workers.table.get_mut(&self.worker).filter(|worker| !worker.stopping).ok_or_else(unknown)?;
        worker.quiet = self.quiet;
        Ok(self.quiet)
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_types::Millis;

    use crate::tests::*;

    #[test]
    fn a_quiet_worker_gets_no_jobs_and_learns_that_from_its_heartbeat() {
        let mut log = TestLog::new();
        log.apply(Op::Register(Register { worker: "w1".into(), ..Register::default() }));
        let lease = log.running(job());
        log.submit(job());
        log.apply(Op::Quiet(Quiet { worker: "w1".into(), quiet: true }));
        assert_eq!(log.claim_from(&[], &["h"], 1), []);
        let reply = log.apply(Op::Heartbeat(Heartbeat { leases: vec![lease], lease_ms: Millis(30_000) }));
        assert!(matches!(reply, Reply::QuietHeartbeats(renewed) if renewed[0].is_ok()));
        log.apply(Op::Quiet(Quiet { worker: "w1".into(), quiet: false }));
        assert_eq!(log.claim().job, JobId(2));
    }
}
