//! A pipeline whose second stage has no worker, while the first stage returns more results than fit into memory.
//!
//! Meanwhile a node is down, the parents are purged, all nodes restart, and a bit flips in a stored result. Then the
//! second stage runs.
//!
//! Invariants:
//! - the state of each node stays within its memory limit, also after a restart or a snapshot;
//! - no request is refused for lack of memory;
//! - each child gets the results of its parents, and no result is kept afterwards.

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
};

use bytes::Bytes;
use raftdeck_jobs::{
    Ack, Acks, Claim, ClaimedJob, IfFailed, JobId, JobOption, NewJob, Op, Purge, Reply, Submit,
    limits::RESULT_BYTES_MAX,
};
use raftdeck_raft::NodeId;
use raftdeck_replica::group::{LogCompaction, Refused};
use raftdeck_types::Millis;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IteratorRandom as _};

use crate::{
    cluster::{Cluster, Options, event::ClusterEvent, transcript},
    disk::corruption,
    outcome::{Outcome, SwarmOptions},
    violation::Violation,
};

/// The memory budget of a node. Its state may use about a quarter of it.
const BUDGET_BYTES: u64 = 2 << 20;

/// How many bytes the log retains. The state database also counts as behind once its next write exceeds this size.
const LOG_RETAINED_BYTES: usize = 16 << 10;

/// The number of jobs in each stage. The results of the first stage are about three times the limit of a state.
const STAGE_JOBS: usize = 36;

/// The handlers of the two stages.
const PARENT: &str = "extract";
const CHILD: &str = "load";

const STEP_US: u64 = 10_000;
const LEASE_MS: u64 = 10_000;

/// How long the client waits for an answer before it retries on the current leader.
const TIMEOUT_US: u64 = 2_000_000;

/// Maximum duration of the whole run.
const RUN_US_MAX: u64 = 180_000_000;

/// Runs a stalled pipeline, and adds its results to the outcome of a seed.
pub(crate) fn run(options: &SwarmOptions, outcome: &mut Outcome) {
    let ended = catch_unwind(AssertUnwindSafe(|| PipelineRun::new(options, outcome)?.phases()));
    outcome.violation = ended.unwrap_or_else(|panic| Err(Violation::from_panic(&*panic))).err();
}

struct PipelineRun<'a> {
    outcome: &'a mut Outcome,
    has_transcript: bool,
    rng: StdRng,
    group: Cluster,
}

impl<'a> PipelineRun<'a> {
    fn new(options: &SwarmOptions, outcome: &'a mut Outcome) -> Result<PipelineRun<'a>, Violation> {
        let mut rng = StdRng::seed_from_u64(!outcome.seed);
        let mut compaction = LogCompaction::new(10_000, LOG_RETAINED_BYTES);
        compaction.behind_bytes = LOG_RETAINED_BYTES;
        let group = Cluster::new(Options {
            compaction,
            disk_us: 50..=rng.random_range(200..10_000),
            is_state_instant: false,
            budget_bytes: BUDGET_BYTES,
            ..Options::fault_free(3, rng.random())
        })?;
        Ok(PipelineRun { outcome, has_transcript: options.transcript, rng, group })
    }

    fn phases(&mut self) -> Result<(), Violation> {
        let parents = self.submit_stage(PARENT, &[])?;
        let children = self.submit_stage(CHILD, &parents)?;

        // The node that is down will get the results in a snapshot.
        let down = self.group.ids().into_iter().choose(&mut self.rng).expect("there are nodes");
        self.group.crash(down);
        let results = self.run_parents()?;
        self.group.start(down)?;
        self.ask(&Op::Purge(Purge { queue: None, state: None, older_than_ms: Millis::ZERO }))?;
        self.submit_stage("unrelated", &[])?;
        self.until_all_keep(STAGE_JOBS)?;

        for node in self.group.ids() {
            self.group.crash(node);
            self.group.start(node)?;
        }
        self.until_all_keep(STAGE_JOBS)?;
        let damaged = parents[self.rng.random_range(0..STAGE_JOBS)].0.cast_signed();
        let leader = self.leader()?;
        let is_flipped = self.group.corrupt_state(leader, |_, conn| corruption::flip_result(conn, damaged));
        assert_eq!(is_flipped, Some(Ok(true)), "{leader} has not stored the result of job {damaged}");

        self.run_children(children, &results)?;
        self.until_all_keep(0)?;
        *self.outcome.counts.reached.entry("stalled-pipeline").or_default() += 1;
        Ok(())
    }

    /// Submits the jobs of a stage. Each waits for one of the `parents` in turn, and sometimes also for the next.
    fn submit_stage(&mut self, handler: &str, parents: &[JobId]) -> Result<Vec<JobId>, Violation> {
        let mut jobs = Vec::new();
        for number in 0..STAGE_JOBS {
            let idempotency_key = Some(format!("{handler}-{number}"));
            let job = NewJob { handler: handler.into(), idempotency_key, ..NewJob::default() };
            let awaited = parents.iter().skip(number).take(self.rng.random_range(1..=2));
            jobs.push((job, awaited.map(|job| JobOption::After { job: *job, if_failed: IfFailed::Cancel }).collect()));
        }
        match self.ask(&Op::Submit(Submit::with_options(jobs)))? {
            Reply::Submitted(Ok(submitted)) => Ok(submitted.iter().map(|job| job.id).collect()),
            other => Err(broken(format!("the submit of stage {handler} got {other:?}"))),
        }
    }

    /// Completes all parents with long results, and returns those.
    fn run_parents(&mut self) -> Result<BTreeMap<JobId, Bytes>, Violation> {
        let mut results = BTreeMap::new();
        while results.len() < STAGE_JOBS {
            for job in self.claim(PARENT)? {
                let mut result = vec![0_u8; self.rng.random_range(RESULT_BYTES_MAX / 2..=RESULT_BYTES_MAX)];
                self.rng.fill(&mut result[..]);
                let result = Bytes::from(result);
                self.ack(&job, result.clone())?;
                results.insert(job.id, result);
            }
        }
        Ok(results)
    }

    /// Completes all children, and checks the results that they get.
    fn run_children(&mut self, mut children: Vec<JobId>, results: &BTreeMap<JobId, Bytes>) -> Result<(), Violation> {
        while !children.is_empty() {
            for child in self.claim(CHILD)? {
                assert!(!child.parents.is_empty(), "job {} has lost its parents", child.id);
                let wrong = child.parents.iter().find(|parent| parent.result.as_ref() != results.get(&parent.id));
                if let Some(parent) = wrong {
                    return Err(Violation::WrongResult { child: child.id, parent: parent.id });
                }
                self.ack(&child, Bytes::new())?;
                children.retain(|id| *id != child.id);
            }
        }
        Ok(())
    }

    fn claim(&mut self, handler: &str) -> Result<Vec<ClaimedJob>, Violation> {
        let claim = Claim {
            worker: "w".into(),
            queues: Vec::new(),
            handlers: vec![handler.into()],
            max_jobs: 4,
            lease_ms: Millis(LEASE_MS),
            round_robin: false,
            terms: Default::default(),
        };
        match self.ask(&Op::Claim(claim))? {
            Reply::Claimed(jobs) => Ok(jobs),
            other => Err(broken(format!("a claim got {other:?}"))),
        }
    }

    fn ack(&mut self, job: &ClaimedJob, result: Bytes) -> Result<(), Violation> {
        self.ask(&Op::Ack(Acks { acks: vec![Ack::new(job.id, job.token, result)] })).map(drop)
    }

    /// Sends an operation to the leader until it gets a reply.
    fn ask(&mut self, op: &Op) -> Result<Reply, Violation> {
        loop {
            let leader = self.leader()?;
            let ticket = self.group.request(leader, op.clone())?;
            for _ in 0..TIMEOUT_US / STEP_US {
                let answer = self.step()?.into_iter().find_map(|event| match event {
                    ClusterEvent::Answered(answered, answer) if answered == ticket => Some(answer),
                    _ => None,
                });
                match answer {
                    Some(Some(Ok(applied))) => return Ok(applied.reply),
                    Some(Some(Err(refused @ Refused::NoMemory(..)))) => return Err(broken(refused.to_string())),
                    Some(_) => break,
                    None => {}
                }
            }
        }
    }

    /// Waits for a leader.
    fn leader(&mut self) -> Result<NodeId, Violation> {
        loop {
            if let Some(leader) = self.group.leader() {
                return Ok(leader);
            }
            self.step()?;
        }
    }

    /// Waits until every node keeps this many results, and has written its state.
    fn until_all_keep(&mut self, count: usize) -> Result<(), Violation> {
        let has_them = |group: &Cluster, node: NodeId| {
            group.scheduler(node).is_some_and(|scheduler| {
                let machine = scheduler.replica().machine();
                machine.service().jobs.kept_results().count() == count && scheduler.persisted().0 == machine.applied()
            })
        };
        while !self.group.ids().into_iter().all(|node| has_them(&self.group, node)) {
            self.step()?;
        }
        Ok(())
    }

    /// Advances the cluster by one step, checks the memory of all nodes, and returns what has happened.
    fn step(&mut self) -> Result<Vec<ClusterEvent>, Violation> {
        self.group.run_for(STEP_US)?;
        if self.group.now_us() > RUN_US_MAX {
            return Err(broken(format!("it has not finished in time; {}", self.group.describe())));
        }
        let mut events = Vec::new();
        for (at_us, event) in self.group.take_events() {
            if self.has_transcript
                && let Some(line) = transcript::line(&event)
            {
                self.outcome.transcript.push(format!("{:>10.1} pipeline {line}", at_us as f64 / 1000.0));
            }
            events.push(event);
        }
        for node in self.group.ids() {
            let Some(replica) = self.group.replica(node) else { continue };
            let found = (replica.machine().service().memory_bytes() + replica.machine().overhead_bytes()) as usize;
            let limit = replica.memory_use().limit as usize;
            if found > limit {
                return Err(Violation::Unbounded { node, what: "a state", found, limit });
            }
        }
        Ok(events)
    }
}

fn broken(evidence: String) -> Violation {
    Violation::Feature { invariant: "a stalled pipeline stops no other work, and finishes later", evidence }
}
