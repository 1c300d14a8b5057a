//! Delete: removes finished jobs by id.

use std::collections::BTreeSet;

use raftdeck_state_machine::At;
use raftdeck_types::{
    JobId, Subject,
    validation::{Invalid, at_least_one, at_most},
};
use serde::{Deserialize, Serialize};

use super::job_op::JobOp;
use crate::{
    job::event::{JobEvent, JobSpan},
    limits::BULK_JOBS_MAX,
    state::Jobs,
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delete {
    pub jobs: Vec<JobId>,
}

impl JobOp for Delete {
    /// The jobs that were not deleted because they have not finished.
    type Reply = Vec<JobId>;

    fn describe(&self) -> String {
        format!("delete {}", super::counted(self.jobs.len(), "finished job"))
    }

    fn validate(&self) -> Result<(), Invalid> {
        at_least_one(Subject::ListOfJobs, self.jobs.len())?;
        at_most(Subject::ListOfJobs, self.jobs.len(), BULK_JOBS_MAX, " jobs")
    }

    fn weight_bytes(&self) -> usize {
        8 * self.jobs.len()
    }

    fn apply(&self, jobs: &mut Jobs, at: At, events: &mut Vec<JobEvent>) -> Self::Reply {
        let (live, finished): (Vec<JobId>, Vec<JobId>) = self.jobs.iter().partition(|job| jobs.live.contains_key(job));
        let mut deleted = BTreeSet::new();
        for job in &finished {
            if jobs.was_submitted(*job) {
                jobs.withdraw(*job);
                deleted.insert(*job);
            }
        }
        jobs.statistics.dismiss(&deleted);
        jobs.record_deletion(at);
        events.extend(JobSpan::of(finished).map(|jobs| JobEvent::Deleted { jobs }));
        live
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ops::Op, tests::*};

    #[test]
    fn finished_jobs_are_deleted_and_live_ones_stay() {
        let mut log = TestLog::new();
        let [first, second] = [log.running(job()), log.running(job())].map(|lease| {
            log.ack(lease, "").unwrap();
            lease.job
        });
        let live = log.submit(job()).id;
        log.write_all();
        let hash = log.machine.state_hash();
        let reply = log.apply(Op::Delete(Delete { jobs: vec![first, live, JobId(99)] }));
        assert_eq!(reply, Reply::Deleted { unfinished: vec![live] });
        assert_eq!(log.machine.state_hash(), hash, "the state hash includes deleted jobs");
        assert!(log.jobs().withdrawn().iter().eq([&first]));
        assert_eq!(log.machine.take_changes().records.withdrawn.jobs.len(), 1, "not {second}");
    }

    #[test]
    fn a_job_that_finished_and_was_deleted_between_two_writes_is_gone() {
        let mut log = TestLog::new();
        let (lease, mut tables) = (log.running(job()), tables::Tables::default());
        tables.write(&log.machine.take_changes());
        log.ack(lease, "").unwrap();
        log.apply(Op::Delete(Delete { jobs: vec![lease.job] }));
        tables.write(&log.machine.take_changes());
        assert_eq!(tables.restore().unwrap().state_hash(), log.machine.state_hash());
    }
}
