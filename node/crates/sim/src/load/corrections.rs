//! Simulates a developer who runs a failing schedule by hand and replaces its definition, and checks the results.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_jobs::{
    Claim, Failure, Failures, Fire, HistoryKind, JobId, JobState, Jobs, Op, Overlap, Reply, RunOutcome, RunRefusal,
    RunSchedule,
};
use raftdeck_raft::NodeId;
use raftdeck_replica::group::{Applied, Machine, Ticket};
use raftdeck_types::Millis;
use rand::{RngExt as _, rngs::StdRng};

use super::operator::each_second;
use crate::{cluster::Cluster, violation::Violation};

/// The name of the schedule, and of its queue, handler and worker.
const NAME: &str = "corrected";

/// One in this many workloads includes this developer, starting with the seed `FIRST_SEED`.
const EVERY: u64 = 28;
const FIRST_SEED: u64 = 19;

#[derive(Debug, Default)]
pub(super) struct Corrections {
    pending: BTreeSet<Ticket>,
    /// The indexes of the entries that are known to have changed the schedule's definition.
    replacements: BTreeSet<u64>,
    /// For each job seen so far, the index of the entry that submitted it.
    submitted: BTreeMap<JobId, u64>,
    /// The log index and the job of the last manual run.
    last_run: Option<(u64, JobId)>,
}

impl Corrections {
    pub(super) fn for_seed(seed: u64) -> Option<Corrections> {
        (seed % EVERY == FIRST_SEED).then(Corrections::default)
    }

    /// Checks a node's state, and sends it a random request.
    pub(super) fn send_random_request(
        &mut self,
        cluster: &mut Cluster,
        node: NodeId,
        rng: &mut StdRng,
    ) -> Result<(), Violation> {
        let Some(machine) = cluster.replica(node).map(|replica| replica.machine()) else { return Ok(()) };
        self.check(machine)
            .map_err(|(invariant, job)| Violation::Feature { invariant, evidence: format!("job {job} on {node}") })?;
        let op = draw(&machine.service().jobs, rng);
        self.pending.insert(cluster.request(node, op)?);
        Ok(())
    }

    pub(super) fn handle_answer(&mut self, ticket: Ticket, applied: &Applied) -> Result<(), Violation> {
        if !self.pending.remove(&ticket) {
            return Ok(());
        }
        let index = applied.index.0;
        match &applied.reply {
            Reply::Scheduled(Ok(outcome)) if outcome.changed => _ = self.replacements.insert(index),
            Reply::ScheduleRan(Ok(run)) => self.last_run = Some((index, run.job)),
            Reply::ScheduleRan(Err(RunRefusal::Overlapped { job, state: JobState::Retryable }))
            | Reply::ScheduleRetried(RunOutcome { job, .. }) => {
                let replaced = self.replacements.range(..index).next_back();
                // The job that blocked this run must not have been submitted before the last change of the definition.
                if self.submitted.get(job).zip(replaced).is_some_and(|(submitted, replaced)| submitted < replaced) {
                    let invariant = "a job in backoff from a replaced definition blocks no run";
                    return Err(Violation::Feature { invariant, evidence: format!("{applied:?}") });
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks the invariants. On failure, returns the broken invariant and the job that shows it.
    fn check(&mut self, machine: &Machine) -> Result<(), (&'static str, JobId)> {
        let jobs = &machine.service().jobs;
        let last_job = jobs.schedule(NAME).and_then(|(_, state)| state.last_job);
        for job in jobs.live().filter(|job| job.queue == NAME) {
            self.submitted.insert(job.id, job.submit_index);
            // A retry by the operator can revive an older, cancelled job.
            let is_retried =
                job.history_dropped > 0 || job.history.iter().any(|event| event.what == HistoryKind::Retried);
            if Some(job.id) != last_job && !is_retried {
                return Err(("a schedule without overlap has one unfinished job", job.id));
            }
        }
        if let Some((_, job)) = self.last_run.take_if(|(index, _)| *index <= machine.applied())
            && jobs.schedule_history(NAME).filter(|(_, fire)| *fire == Fire::Submitted(job)).count() != 1
        {
            return Err(("a manual run is in the history once", job));
        }
        Ok(())
    }
}

/// Chooses the next request: defines the schedule, runs it by hand, or claims or fails its last job.
fn draw(jobs: &Jobs, rng: &mut StdRng) -> Op {
    let state = jobs.schedule(NAME).map(|(_, state)| state);
    if state.is_none() || rng.random_bool(0.25) {
        let mut set = each_second(NAME);
        set.replace = true;
        set.schedule.overlap = Overlap::Skip;
        set.schedule.job.queue = NAME.into();
        set.schedule.job.priority = rng.random_range(0..3);
        return set.into();
    }
    if rng.random_bool(0.4) {
        return Op::RunSchedule(RunSchedule { name: NAME.into() });
    }
    let last = state.and_then(|state| jobs.job(state.last_job?));
    match last.and_then(|job| Some((job.id, job.lease.as_ref()?.token))) {
        Some((job, token)) => {
            let failure = Failure {
                job,
                token,
                error: "wrong".into(),
                retry_after_ms: Some(Millis(2_000)),
                non_retryable: false,
            };
            Op::Fail(Failures { failures: vec![failure] })
        }
        None => Op::Claim(Claim {
            worker: NAME.into(),
            queues: vec![NAME.into()],
            handlers: vec![NAME.into()],
            max_jobs: 1,
            lease_ms: Millis(1_500),
            round_robin: false,
            terms: Default::default(),
        }),
    }
}
