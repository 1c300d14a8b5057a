//! Failed jobs keep the results of their parents, which retention deletes.

use bytes::Bytes;
use raftdeck_jobs::{Ack, Acks, Claim, Delete, Failure, Failures, IfFailed, JobId, JobOption, Op};
use raftdeck_replica::{
    group::GroupOp,
    storage::jobs::{failed_bytes, kept_input},
};
use raftdeck_state_machine::{Feature, Footprint as _, LogFormat};
use raftdeck_types::Millis;

use super::retention::{DAY_MS, Leader, job_in, keep};

const ROWS: Bytes = Bytes::from_static(&[7; 5_000]);

impl Leader {
    /// Submits a job to a queue of its own.
    fn submit_to(&mut self, queue: &str, parents: &[u64]) -> u64 {
        let after = |parent: &u64| JobOption::After { job: JobId(*parent), if_failed: IfFailed::Cancel };
        self.submit(vec![(job_in(queue), parents.iter().map(after).collect())])[0]
    }

    /// Runs a job, which completes with a result, or fails without one.
    fn finish(&mut self, job: u64, result: Option<Bytes>) {
        let job = JobId(job);
        let queues = vec![self.node.machine.service().jobs.job(job).unwrap().queue.clone()];
        let handlers = vec!["echo".into()];
        let claim = Claim {
            worker: "w".into(),
            queues,
            handlers,
            max_jobs: 1,
            lease_ms: Millis::MINUTE,
            round_robin: false,
            terms: Default::default(),
        };
        self.apply([Op::Claim(claim)]);
        let token = self.node.machine.service().jobs.token_at(self.node.machine.applied());
        let failure = Failure { job, token, error: "boom".into(), retry_after_ms: None, non_retryable: true };
        self.apply([match result {
            Some(result) => Op::Ack(Acks { acks: vec![Ack::new(job, token, result)] }),
            None => Op::Fail(Failures { failures: vec![failure] }),
        }]);
        self.wait(1);
    }

    fn kept(&self, parent: u64) -> Option<Bytes> {
        kept_input(&self.node.state, JobId(parent)).unwrap().flatten()
    }

    fn purge(&mut self, job: u64) {
        self.apply([Op::Delete(Delete { jobs: vec![JobId(job)] })]);
        self.settle();
    }
}

#[test]
fn a_result_stays_on_disk_until_its_last_failed_reader_is_deleted() {
    let mut leader = Leader::new(LogFormat::NEWEST, keep(100));
    let parent = leader.submit_to("parent", &[]);
    let children = [(); 2].map(|()| leader.submit_to("children", &[parent]));
    leader.finish(parent, Some(ROWS));
    leader.settle();
    leader.wait(2 * DAY_MS);
    assert_eq!(leader.settle().iter().find(|job| **job == parent), None);
    // After a restart, memory holds no long result.
    let mut leader = leader.restart();
    for child in children {
        leader.finish(child, None);
    }
    leader.settle();
    let mut leader = leader.restart();
    assert_eq!(leader.node.machine.service().jobs.kept_results().count(), 0);
    leader.purge(children[0]);
    assert_eq!(leader.kept(parent), Some(ROWS));
    leader.purge(children[1]);
    assert_eq!(leader.kept(parent), None);
}

#[test]
fn a_cancelled_job_keeps_the_results_of_parents_that_complete_before_and_after() {
    let mut leader = Leader::new(LogFormat::NEWEST, keep(100));
    let parents @ [early, failing, late, purged] = ["a", "b", "c", "d"].map(|queue| leader.submit_to(queue, &[]));
    let child = leader.submit_to("child", &parents);
    leader.finish(early, Some(ROWS));
    leader.finish(failing, None);
    leader.settle();
    leader.finish(late, Some(ROWS));
    leader.finish(purged, Some(ROWS));
    leader.purge(purged);
    leader.wait(2 * DAY_MS);
    assert_eq!(leader.settle(), [failing, child]);
    assert_eq!(parents.map(|parent| leader.kept(parent)), [Some(ROWS), None, Some(ROWS), Some(ROWS)]);
}

#[test]
fn jobs_that_failed_before_the_upgrade_keep_the_results_that_are_left() {
    let mut leader = Leader::new(LogFormat(Feature::RequiredInputs.since().0 - 1), keep(100));
    let parent = leader.submit_to("parent", &[]);
    let child = leader.submit_to("child", &[parent]);
    leader.finish(parent, Some(ROWS));
    leader.finish(child, None);
    leader.settle();
    leader.apply([GroupOp::Upgrade(LogFormat::NEWEST)]);
    leader.wait(2 * DAY_MS);
    assert_eq!((leader.settle(), leader.kept(parent)), (vec![child], Some(ROWS)));
}

#[test]
fn inputs_take_no_memory_and_the_size_of_failed_jobs_is_estimated() {
    let mut leader = Leader::new(LogFormat::NEWEST, keep(100));
    let mut memory = Vec::new();
    for result in [Bytes::new(), ROWS] {
        let parent = leader.submit_to("parent", &[]);
        let child = leader.submit_to("child", &[parent]);
        leader.finish(parent, Some(result));
        leader.finish(child, None);
        leader.settle();
        memory.push(leader.node.machine.service().jobs.heap_bytes());
    }
    assert!(memory[1] < memory[0] + 1_000, "{memory:?}");
    assert!((100..1_000).contains(&failed_bytes(&leader.node.state).unwrap()));
}
