//! Ack: a worker reports that jobs have completed.

use bytes::Bytes;
use raftdeck_state_machine::At;
use raftdeck_types::{
    JobId, LeaseToken, Subject,
    validation::{Invalid, at_most},
};
use serde::{Deserialize, Serialize};

use super::job_op::JobOp;
use crate::{
    job::{
        end::{Outcome, ack_digest},
        event::JobEvent,
    },
    limits::{BULK_BYTES_MAX, LEASES_MAX, RESULT_BYTES_MAX},
    state::{
        Jobs,
        lease::{Check, Lease, LeaseRefusal, Settled, settled_span},
    },
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acks {
    pub acks: Vec<Ack>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ack {
    pub job: JobId,
    /// The token of the claim that leased the job.
    pub token: LeaseToken,
    pub result: Bytes,
    /// The job has no result, and `result` is a text that says why. The codec encodes this as an added field.
    #[serde(skip)]
    pub lacks_result: bool,
}

impl Ack {
    pub fn new(job: JobId, token: LeaseToken, result: Bytes) -> Ack {
        Ack { job, token, result, lacks_result: false }
    }
}

impl JobOp for Acks {
    type Reply = Vec<Result<Settled, LeaseRefusal>>;

    fn describe(&self) -> String {
        format!("complete {}", super::counted(self.acks.len(), "job"))
    }

    fn validate(&self) -> Result<(), Invalid> {
        at_most(Subject::BatchOfAcks, self.acks.len(), LEASES_MAX, " acks")?;
        for ack in &self.acks {
            at_most(Subject::Result, ack.result.len(), RESULT_BYTES_MAX, " bytes")?;
        }
        at_most(Subject::SumOfResults, self.acks.iter().map(|ack| ack.result.len()).sum(), BULK_BYTES_MAX, " bytes")
    }

    fn weight_bytes(&self) -> usize {
        self.acks.iter().map(|ack| 16 + ack.result.len()).sum()
    }

    fn apply(&self, jobs: &mut Jobs, at: At, events: &mut Vec<JobEvent>) -> Self::Reply {
        let settled: Vec<_> = self.acks.iter().map(|ack| jobs.ack(ack, at)).collect();
        let completed = settled_span(self.acks.iter().map(|ack| ack.job), &settled);
        events.extend(completed.map(|jobs| JobEvent::Completed { jobs }));
        settled
    }
}

impl Jobs {
    fn ack(&mut self, ack: &Ack, at: At) -> Result<Settled, LeaseRefusal> {
        let lease = Lease { job: ack.job, token: ack.token };
        match self.check(lease)? {
            Check::Live => {
                let format = self.format;
                let state = self.change(ack.job, at, |job| job.ack(ack, format, at)).state;
                Ok(Settled { state, repeated: false })
            }
            Check::Settled(first) => first.repeat(lease, Outcome::Ack, ack_digest(&ack.result)),
        }
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_types::LogTime;

    use crate::tests::*;

    #[test]
    fn an_ack_completes_the_job_with_its_result() {
        let mut log = TestLog::new();
        let lease = log.running(job());
        assert_eq!(log.ack(lease, "out"), settled(JobState::Completed, false));
        let job = log.job(lease.job);
        assert_eq!((job.end.result.as_ref(), job.completed_token()), (b"out".as_ref(), Some(lease.token)));
        assert_eq!((job.end.finished_at_ms, job.end.finish_seq), (Some(LogTime(1000)), Some(1)));
        assert_eq!(log.history_of(lease.job), ["submitted", "claimed", "completed"]);
        assert_eq!(log.jobs().live_count(), 0);
    }

    #[test]
    fn a_repeated_ack_gets_the_same_answer() {
        let mut log = TestLog::new();
        let lease = log.running(job());
        log.ack(lease, "out").unwrap();
        let hash = log.machine.state_hash();
        assert_eq!(log.ack(lease, "out"), settled(JobState::Completed, REPEATED));
        log.write_all();
        assert!(log.jobs().job(lease.job).is_none(), "the job has left memory");
        assert_eq!(log.ack(lease, "out"), settled(JobState::Completed, REPEATED));
        assert_eq!(log.machine.state_hash(), hash);
    }

    #[test]
    fn the_acks_of_a_batch_are_applied_in_order() {
        let mut log = TestLog::new();
        let Lease { job, token } = log.running(job());
        let ack = Ack::new(job, token, Bytes::new());
        let reply = log.apply(Op::Ack(Acks { acks: vec![ack.clone(), ack] }));
        assert_eq!(
            reply,
            Reply::Acked(vec![settled(JobState::Completed, false), settled(JobState::Completed, REPEATED)])
        );
    }
}
