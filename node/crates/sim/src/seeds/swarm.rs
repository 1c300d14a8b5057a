//! Runs a single seed: a cluster under random faults, all derived from one number.
//!
//! A run has three phases:
//!
//! 1. *Safety.* Faults are injected while clients send requests. The invariants are checked after every event.
//! 2. *Liveness.* All clocks are corrected and a random majority is healed, while the other nodes stay broken or get
//!    worse. The majority must elect a leader and acknowledge a job within a time limit. Without this phase, a cluster
//!    that does nothing would pass.
//! 3. *Recovery.* Everything is healed. There must be one leader, and all members must have the same log and state,
//!    with every acknowledged job. Every learner must be promoted, every queue resumed and every caller answered. After
//!    that the term must stay the same, and a delayed job must become available on time. Log time must have
//!    returned to the clocks.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
};

use raftdeck_jobs::{HistoryKind, JobState};
use raftdeck_raft::{Index, Membership, NodeId, RoleKind, StorageId, Term};
use raftdeck_replica::group::Event;
use raftdeck_scenario::{action::ActionKind, messages::Traffic, observer::Observer};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IteratorRandom as _};

use crate::{
    cluster::{Cluster, event::ClusterEvent, observer::ObserverLeft, transcript},
    faults::{
        inject::{Injected, inject, repair_node},
        plan::Plan,
    },
    groups,
    load::{Workload, watchers::Watchers},
    outcome::{Counts, Outcome, SwarmOptions, reached},
    violation::Violation,
};

/// How long a healed cluster has to recover.
const SETTLE_US: u64 = 30_000_000;

/// How long a recovered cluster must keep its leader.
const STABLE_US: u64 = 3_000_000;

/// The delay of a job that a recovered cluster must make available within [`STABLE_US`].
const DELAY_MS: u64 = 1_000;

/// One in this many seeds is followed by an endurance run with lasting faults.
const ENDURANCE_EVERY: u64 = 4;

/// With several groups, one in this many seeds is followed by a run of cross-group requests.
const REQUESTS_EVERY: u64 = 4;

/// With one group, one in this many seeds is followed by a run of unforced removals. Another is followed by a recovery
/// after which the lost nodes come back.
const REMOVALS_EVERY: u64 = 8;

/// With one group, one in this many seeds is followed by a run of a stalled pipeline.
const STALLED_PIPELINE_EVERY: u64 = 8;

/// Runs one seed. A panic in the simulated code is reported as a violation.
#[must_use]
pub fn run_seed(seed: u64, options: &SwarmOptions) -> Outcome {
    let mut outcome = if options.groups == 1 { run_watched(seed, options, None) } else { groups::run(seed, options) };
    if outcome.violation.is_none() && seed.is_multiple_of(ENDURANCE_EVERY) {
        groups::endurance::run(options, &mut outcome);
    }
    if outcome.violation.is_none() && options.groups == 1 && seed % STALLED_PIPELINE_EVERY == 2 {
        groups::stalled_pipeline::run(options, &mut outcome);
    }
    if outcome.violation.is_none() && options.groups != 1 && seed % REQUESTS_EVERY == 1 {
        groups::requests::run(options, &mut outcome);
    }
    if outcome.violation.is_none() && options.groups == 1 && seed % REMOVALS_EVERY == 3 {
        groups::requests::removals::run(options, &mut outcome);
    }
    if outcome.violation.is_none() && options.groups == 1 && seed % REMOVALS_EVERY == 7 {
        groups::requests::removals::returns::run(options, &mut outcome);
    }
    outcome
}

/// Runs the three phases for a single group, optionally with an observer. Unwinds with [`ObserverLeft`] if it leaves.
pub(crate) fn run_watched(seed: u64, options: &SwarmOptions, observer: Option<Observer>) -> Outcome {
    let mut run = match SeedRun::new(seed, options) {
        Ok(run) => run,
        Err(violation) => {
            let counts = Counts::default();
            let transcript = Vec::new();
            return Outcome { seed, counts, violation: Some(violation), transcript };
        }
    };
    let ended = catch_unwind(AssertUnwindSafe(|| {
        if let Some(observer) = observer {
            let nodes = run.cluster.ids().len();
            let kinds = Vec::from_iter(BTreeSet::from_iter(&run.plan.kinds).into_iter().map(|kind| kind.name()));
            let intro = format!("# seed {seed}: {nodes} nodes, faults: {}", kinds.join(", "));
            run.cluster.attach_observer(observer, false, [intro]);
        }
        run.phases()
    }));
    let ended = ended.unwrap_or_else(|panic| {
        if panic.is::<ObserverLeft>() {
            resume_unwind(panic);
        }
        Err(Violation::from_panic(&*panic))
    });
    run.finish_transcript();
    run.collect_counts();
    let counts = run.counts;
    let transcript = run.transcript;
    let violation = ended.err();
    Outcome { seed, counts, violation, transcript }
}

struct SeedRun<'a> {
    seed: u64,
    options: &'a SwarmOptions,
    rng: StdRng,
    /// A separate generator for the times of faults, so that skipping one fault does not move the others.
    schedule: StdRng,
    plan: Plan,
    cluster: Cluster,
    workload: Workload,
    watchers: Option<Watchers>,
    counts: Counts,
    transcript: Vec<String>,
}

impl SeedRun<'_> {
    fn new(seed: u64, options: &SwarmOptions) -> Result<SeedRun<'_>, Violation> {
        let mut rng = StdRng::seed_from_u64(seed);
        let plan = Plan::draw(&mut rng, seed);
        let nodes = options.nodes.unwrap_or_else(|| rng.random_range(3..=7));
        let cluster = Cluster::new(plan.options(nodes, rng.random()))?;
        let schedule = StdRng::seed_from_u64(rng.random());
        let counts = Counts::default();
        let transcript = Vec::new();
        let watchers = Watchers::for_seed(seed);
        let workload = Workload::new(seed, watchers.is_none());
        Ok(SeedRun { seed, options, rng, schedule, plan, cluster, workload, watchers, counts, transcript })
    }

    fn phases(&mut self) -> Result<(), Violation> {
        self.run_fault_phase()?;
        let stable_term = self.run_liveness_phase()?;
        self.run_recovery_phase(stable_term)?;
        let members = Vec::from_iter(self.cluster.members());
        self.watchers.as_mut().map_or(Ok(()), |watchers| watchers.finish(&self.cluster, &members))
    }

    fn collect_counts(&mut self) {
        self.counts.simulated_us = self.cluster.now_us();
        self.counts.events = self.cluster.events();
        self.counts.jobs = self.cluster.acknowledged().len() as u64;
        self.counts.operations = self.cluster.committed_operations();
        self.counts.faults.extend(self.cluster.message_faults());
        self.counts.reached.extend(self.watchers.iter().flat_map(|watchers| &watchers.reached));
        self.cluster.count_segment_situations(&mut self.counts.reached);
        self.counts.reached.insert("snapshot-lost", self.cluster.snapshots_lost());
        self.counts.reached.insert("time-went-back", self.cluster.rewinds());
        self.counts.reached.insert("caller-left", self.cluster.requests_dropped());
    }

    /// Phase 1: injects faults while clients send requests.
    fn run_fault_phase(&mut self) -> Result<(), Violation> {
        let end = self.options.seconds * 1_000_000;
        let mut next_fault = self.plan.every_us;
        let mut number = 0;
        let mut next_request = 0;
        while self.cluster.now_us() < end {
            let until = next_fault.min(next_request).max(self.cluster.now_us() + 1);
            self.cluster.run_for(until - self.cluster.now_us())?;
            self.handle_events()?;
            if self.cluster.now_us() >= next_request {
                self.workload.send_random_request(&mut self.cluster, &mut self.rng)?;
                next_request = self.cluster.now_us() + self.rng.random_range(1_000..100_000);
            }
            if let Some(watchers) = &mut self.watchers {
                watchers.step(&mut self.cluster)?;
            }
            if self.cluster.now_us() >= next_fault {
                self.inject(number)?;
                number += 1;
                next_fault += self.schedule.random_range(1..=2 * self.plan.every_us);
            }
        }
        Ok(())
    }

    /// Injects the fault with this number, unless the options skip it.
    fn inject(&mut self, number: u32) -> Result<(), Violation> {
        if self.options.only.as_ref().is_some_and(|only| !only.contains(&number)) {
            return Ok(());
        }
        self.counts.injected.push(number);
        let now_us = self.cluster.now_us();
        let injected = inject(&mut self.cluster, &self.plan, self.seed, number)?;
        match injected {
            Injected::Fault(kind, node) => {
                *self.counts.faults.entry(kind.name()).or_default() += 1;
                let line = format!("fault {number}: {} {node}", kind.name());
                self.cluster.announce(kind.action(), || line.clone());
                self.log_line(now_us, || line);
            }
            Injected::Repaired => {
                let line = format!("fault {number}: some faults end");
                self.cluster.announce(ActionKind::Repair, || line.clone());
                self.log_line(now_us, || line);
            }
            Injected::Nothing => {}
        }
        Ok(())
    }

    fn log_line(&mut self, at_us: u64, line: impl FnOnce() -> String) {
        if self.options.transcript {
            self.transcript.push(format!("{:>10.1} {}", at_us as f64 / 1000.0, line()));
        }
    }

    /// Adds the remaining events to the transcript, such as those that led up to a violation.
    fn finish_transcript(&mut self) {
        for (at_us, event) in self.cluster.take_events() {
            if let Some(line) = transcript::line(&event) {
                self.log_line(at_us, || line);
            }
        }
    }

    /// Passes the cluster's new events to the workload and the transcript, and counts the situations reached.
    fn handle_events(&mut self) -> Result<(), Violation> {
        for (at_us, event) in self.cluster.take_events() {
            if let Some(line) = transcript::line(&event)
                && self.options.transcript
            {
                self.log_line(at_us, || line);
            }
            if let Some(reached) = self.workload.handle_event(&event)? {
                *self.counts.reached.entry(reached).or_default() += 1;
            }
            let reached = match event {
                ClusterEvent::Answered(ticket, Some(Ok(applied))) => {
                    self.counts.acknowledged += 1;
                    self.workload.handle_answer(ticket, &applied, &mut self.rng)?;
                    continue;
                }
                ClusterEvent::Observed(_, Event::Core(observed, _)) => reached(&observed.what),
                ClusterEvent::ControlAnswered(_, Some(Ok(_))) => Some("steered"),
                ClusterEvent::DiskFailed(..) => Some("disk-failed"),
                ClusterEvent::Answered(..) | ClusterEvent::Observed(..) | ClusterEvent::ControlAnswered(..) => None,
            };
            if let Some(reached) = reached {
                *self.counts.reached.entry(reached).or_default() += 1;
            }
        }
        Ok(())
    }

    /// Phase 2: heals a random majority, which must elect a leader and acknowledge a job. The other nodes are either
    /// down, or can send but not receive. Returns the term that must stay unchanged from then on, if any.
    fn run_liveness_phase(&mut self) -> Result<Option<Term>, Violation> {
        self.cluster.stop_truncation_crashes();
        self.cluster.correct_clocks();
        for id in self.cluster.ids() {
            // Start all nodes, since we can only see the memberships of running ones.
            repair_node(&mut self.cluster, id)?;
        }
        self.cluster.find_corruption()?;
        let Some(majority) = self.draw_majority() else { return Ok(None) };
        let highest = self.highest_term();
        *self.counts.reached.entry("majority-healed").or_default() += 1;
        let named = majority.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ");
        self.cluster.announce(ActionKind::Repair, || {
            format!("{named} are healed, the others not: they must elect a leader and acknowledge a job")
        });
        for id in self.cluster.ids() {
            if majority.contains(&id) {
                repair_node(&mut self.cluster, id)?;
            } else if self.rng.random_bool(0.5) {
                self.cluster.crash(id);
            } else {
                self.cluster.resume(id)?;
                for other in &majority {
                    self.cluster.cut_one_way(*other, id, Traffic::All);
                }
            }
        }
        self.cluster.heal_among(&majority);
        self.cluster.set_conditions(self.plan.healed_network());
        let healed_at = self.cluster.now_us();
        let acknowledged = self.cluster.acknowledged().len();
        while self.cluster.acknowledged().len() == acknowledged {
            self.cluster.run_for(200_000)?;
            self.handle_events()?;
            let waited_us = self.cluster.now_us() - healed_at;
            if waited_us >= SETTLE_US && !self.is_majority(&majority) {
                // A learner was promoted at the last moment, so the healed nodes are no longer a majority.
                return Ok(None);
            }
            if waited_us >= SETTLE_US {
                let healed = format!("{majority:?}");
                let why = format!("no submit was acknowledged; {}", self.cluster.describe());
                return Err(Violation::NotSettled { waited_ms: waited_us / 1000, healed, why });
            }
            self.workload.resume(&mut self.cluster)?;
            for id in &majority {
                repair_node(&mut self.cluster, *id)?; // A scheduled disk fault may only just have fired.
                let leads = self.cluster.replica(*id).is_some_and(|r| r.raft().role() == RoleKind::Leader);
                if leads {
                    Workload::submit(&mut self.cluster, *id)?;
                }
            }
        }
        self.check_leader_is_stable(&majority, highest)
    }

    /// Checks that the healed majority keeps its leader when another node comes back and then loses its link to that
    /// leader. Returns the term, which must also survive the return of all nodes. Returns `None` if some node knew a
    /// higher term, or if the membership has grown so that the healed nodes are no longer a majority.
    fn check_leader_is_stable(
        &mut self,
        majority: &BTreeSet<NodeId>,
        highest: Term,
    ) -> Result<Option<Term>, Violation> {
        self.run_without_faults()?;
        let Some(leader) = self.cluster.leader().filter(|leader| majority.contains(leader)) else { return Ok(None) };
        let stable_term = self.cluster.replica(leader).map(|r| r.raft().term()).unwrap_or_default();
        let highest = highest.max(self.highest_term());
        let outside: Vec<NodeId> = self.cluster.ids().into_iter().filter(|id| !majority.contains(id)).collect();
        if let Some(node) = outside.into_iter().choose(&mut self.rng) {
            repair_node(&mut self.cluster, node)?;
            self.cluster.heal_among(&majority.iter().copied().chain([node]).collect::<BTreeSet<_>>());
            self.run_without_faults()?;
            self.cluster.cut(leader, node);
        }
        self.run_without_faults()?;
        if stable_term < highest || !self.is_majority(majority) {
            return Ok(None);
        }
        *self.counts.reached.entry("content").or_default() += 1;
        self.check_term_unchanged(stable_term).map(|()| Some(stable_term))
    }

    /// Whether these nodes form a majority in each of their own memberships.
    fn is_majority(&self, majority: &BTreeSet<NodeId>) -> bool {
        majority.iter().all(|id| {
            let membership = self.cluster.replica(*id).map(|r| r.raft().membership());
            membership.is_some_and(|m| m.voters.is_empty() || m.majority_of(|n| majority.contains(&n)))
        })
    }

    fn run_without_faults(&mut self) -> Result<(), Violation> {
        self.cluster.run_for(STABLE_US)?;
        self.handle_events()
    }

    fn highest_term(&self) -> Term {
        let replicas = self.cluster.ids().into_iter().filter_map(|id| self.cluster.replica(id));
        replicas.map(|r| r.raft().term()).max().unwrap_or_default()
    }

    /// Checks that there is still a leader in term `from`.
    fn check_term_unchanged(&self, from: Term) -> Result<(), Violation> {
        match self.cluster.leader().and_then(|leader| self.cluster.replica(leader)).map(|r| r.raft().term()) {
            Some(term) if term == from => Ok(()),
            other => Err(Violation::Disturbed { from, to: other.unwrap_or_default(), status: self.cluster.describe() }),
        }
    }

    /// Picks random undamaged nodes until they form a majority in the membership of every node.
    fn draw_majority(&mut self) -> Option<BTreeSet<NodeId>> {
        let replicas: Vec<_> = self.cluster.ids().into_iter().filter_map(|id| self.cluster.replica(id)).collect();
        let memberships: Vec<Membership> = replicas.iter().map(|r| r.raft().membership().clone()).collect();
        let mut candidates: BTreeMap<NodeId, StorageId> = replicas
            .iter()
            .filter(|r| r.raft().is_intact() && r.raft().log().last().0 > Index(0))
            .filter(|r| !self.cluster.is_behind_after_rollback(r.raft().id()))
            .map(|r| (r.raft().id(), r.raft().storage()))
            .collect();
        let directories = candidates.clone();
        let mut majority: BTreeSet<NodeId> = BTreeSet::new();
        let enough = |majority: &BTreeSet<NodeId>| {
            let counts = |m: &Membership, n: NodeId| majority.contains(&n) && m.counts(n, directories[&n]);
            memberships.iter().filter(|m| !m.voters.is_empty()).all(|m| m.majority_of(|n| counts(m, n)))
        };
        while !enough(&majority) {
            let next = candidates.keys().copied().choose(&mut self.rng)?;
            candidates.remove(&next);
            majority.insert(next);
        }
        Some(majority)
    }

    /// Phase 3: heals everything. The cluster must recover with every acknowledged job, and keep its leader. If
    /// `stable_term` is set, the leader of that term must still be in office.
    fn run_recovery_phase(&mut self, stable_term: Option<Term>) -> Result<(), Violation> {
        self.cluster.heal();
        self.cluster
            .announce(ActionKind::Repair, || "everything is healed: the cluster must recover with every job".into());
        self.cluster.set_conditions(self.plan.healed_network());
        for id in self.cluster.ids() {
            repair_node(&mut self.cluster, id)?;
        }
        let healed_at = self.cluster.now_us();
        if stable_term.is_none() && self.plan.moves_clocks() {
            // The clocks may only just have been corrected. Nodes trust their old readings for two more seconds, so a
            // leader may still hand over because of its clock.
            self.run_without_faults()?;
        }
        loop {
            self.cluster.run_for(200_000)?;
            self.handle_events()?;
            for id in self.cluster.ids() {
                repair_node(&mut self.cluster, id)?;
            }
            self.workload.resume(&mut self.cluster)?;
            let Err(why) = self.cluster.check_settled() else { break };
            let waited_us = self.cluster.now_us() - healed_at;
            if waited_us >= SETTLE_US {
                let waited_ms = waited_us / 1000;
                let healed = "everything".into();
                let why = format!("{why}; {}", self.cluster.describe());
                return Err(Violation::NotSettled { waited_ms, healed, why });
            }
        }
        if let Some(term) = stable_term {
            self.check_term_unchanged(term)?;
        }
        let term = |run: &Self| run.cluster.leader().and_then(|l| Some(run.cluster.replica(l)?.raft().term()));
        let before = term(self);
        self.run_without_faults()?;
        if term(self) != before {
            let why = format!("the term changed from {before:?} to {:?}; {}", term(self), self.cluster.describe());
            return Err(Violation::NotSettled { waited_ms: STABLE_US / 1000, healed: "everything".into(), why });
        }
        self.check_delayed_job()?;
        self.cluster.check_time_is_right()?;
        self.cluster.all_answered()?;
        self.cluster.check_settled_segments()?;
        self.cluster.check_nothing_lost()
    }

    /// Checks that a delayed job becomes available on time, however wrong the clocks were before.
    fn check_delayed_job(&mut self) -> Result<(), Violation> {
        let Some(leader) = self.cluster.leader() else { return Ok(()) };
        Workload::submit_delayed(&mut self.cluster, leader, DELAY_MS)?;
        self.run_without_faults()?;
        let live = self.cluster.replica(leader).into_iter().flat_map(|replica| replica.machine().service().jobs.live());
        // A job that was suspended between two attempts may still have a long backoff.
        let live = live.filter(|job| job.history.iter().all(|event| event.what != HistoryKind::Unsuspended));
        match live.filter(|job| job.state == JobState::Scheduled).map(|job| job.id).max() {
            None => Ok(()),
            Some(job) => {
                let why = format!("job {job} still waits for the end of its delay; {}", self.cluster.describe());
                Err(Violation::NotSettled { waited_ms: STABLE_US / 1000, healed: "everything".into(), why })
            }
        }
    }
}
