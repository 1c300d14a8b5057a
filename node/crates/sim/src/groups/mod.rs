//! Runs a seed with several Raft groups.
//!
//! Faults hit whole nodes while clients send requests and an operator changes the cluster. Then all faults end, and the
//! groups must settle into a good placement without having lost any acknowledged job.
//!
//! A seed may also choose a single group. There is then no placement table and no controller, and membership changes
//! are injected as faults.

mod controller;
mod cross_group;
mod disaster;
pub(crate) mod endurance;
mod invariants;
mod nodes;
mod operator;
pub(crate) mod requests;
mod routines;
pub(crate) mod stalled_pipeline;

use std::{
    collections::BTreeMap,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
};

use raftdeck_placement::{Table, Timeouts};
use raftdeck_raft::{GroupId, Index, NodeId, Term};
use raftdeck_replica::group::Event;
use raftdeck_scenario::messages::Traffic;
use raftdeck_shared::cluster::Timing;
use raftdeck_types::Millis;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use self::{
    controller::Controller,
    cross_group::CrossGroupWorkload,
    disaster::RecoveryOperator,
    nodes::{Nodes, STEP_MS},
    routines::Routine,
};
use crate::{
    cluster::{Cluster, event::ClusterEvent, placed::Work, transcript},
    faults::{
        inject::{Injected, inject_at, repair_node},
        plan::{Kind, Plan},
    },
    load::Workload,
    outcome::{ANY_GROUPS, Counts, Outcome, SwarmOptions, reached},
    violation::Violation,
};

/// How long a healed cluster has to settle.
const SETTLE_MS: u64 = 60_000;

/// Faults that are held back until a replica is moving, and then hit the controller.
const CONTROLLER_FAULTS: [(Kind, &str); 3] = [
    (Kind::CrashLeader, "controller-killed-in-move"),
    (Kind::IsolateLeader, "controller-cut-off-in-move"),
    (Kind::PauseLeader, "controller-paused-in-move"),
];

/// Runs one seed: first the phase with faults, and then the phase in which the cluster must settle.
pub(crate) fn run(seed: u64, options: &SwarmOptions) -> Outcome {
    let mut run = GroupsRun::new(seed, options);
    let ended = catch_unwind(AssertUnwindSafe(|| run.run_fault_phase().and_then(|()| run.run_settle_phase())));
    let ended = ended.unwrap_or_else(|panic| Err(Violation::from_panic(&*panic)));
    let violation = ended.and(run.take_events()).err();
    run.collect_counts();
    Outcome { seed, counts: run.counts, violation, transcript: run.transcript }
}

struct GroupsRun<'a> {
    seed: u64,
    options: &'a SwarmOptions,
    rng: StdRng,
    plan: Plan,
    timeouts: Timeouts,
    nodes: Nodes,
    controllers: BTreeMap<(NodeId, Term), Controller>,
    /// The newest table that any node has had.
    table: Table,
    /// Nodes whose placement table is frozen: they get heartbeats from group 1, but no entries.
    frozen: Vec<NodeId>,
    routine: Option<Routine>,
    /// Set once a group has lost its majority.
    recovery_operator: Option<RecoveryOperator>,
    /// One workload per group. If there are several groups, group 1 has no queues.
    workloads: Vec<Workload>,
    /// The log base of each group at the time its workload started.
    bases: Vec<Index>,
    cross_group: CrossGroupWorkload,
    counts: Counts,
    transcript: Vec<String>,
}

impl GroupsRun<'_> {
    fn new(seed: u64, options: &SwarmOptions) -> GroupsRun<'_> {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut plan = Plan::draw(&mut rng, seed);
        // Each group has a disk of its own here, so there is no machine to take a snapshot of.
        plan.kinds.retain(|kind| *kind != Kind::RollBack);
        let groups = match options.groups {
            // Favour small numbers of groups, which run faster.
            ANY_GROUPS => [1, 2, 2, 2, 3, 3, 4, rng.random_range(5..=16)][rng.random_range(0..8)],
            groups => groups,
        };
        if groups > 1 {
            // With several groups, only the operator changes the membership, through the placement table.
            plan.kinds.retain(|kind| !matches!(kind, Kind::AddNode | Kind::RemoveNode | Kind::ReplaceVoters));
        }
        // Favour small clusters, where faults are more likely to hit a moving replica.
        let maximum = if rng.random_bool(0.3) { 20 } else { 7 };
        let count = options.nodes.unwrap_or(rng.random_range(3..=maximum));
        let nodes = Nodes::draw(count, groups, &plan, &mut rng);
        let silent_after_ms = 2 * Timing::default().election_max_ms;
        GroupsRun {
            timeouts: Timeouts {
                tick_ms: Millis(STEP_MS),
                silent_after_ms: Millis(silent_after_ms),
                dead_after_ms: Millis(1000 * rng.random_range(1..=4)),
            },
            controllers: BTreeMap::new(),
            frozen: Vec::new(),
            routine: None,
            recovery_operator: None,
            table: nodes.first_table.clone(),
            workloads: (0..groups as u64)
                .map(|group_index| Workload::new(seed.wrapping_add(group_index), true))
                .collect(),
            bases: vec![Index(0); groups],
            cross_group: CrossGroupWorkload::new(seed),
            counts: Counts::default(),
            transcript: Vec::new(),
            seed,
            options,
            rng,
            plan,
            nodes,
        }
    }

    /// Runs the phase with faults, while clients and the operator send requests.
    fn run_fault_phase(&mut self) -> Result<(), Violation> {
        self.nodes.first().ids().into_iter().try_for_each(|node| self.nodes.add(node))?;
        // Each fault gets its own generator, so that skipping one fault does not change the others.
        let mut schedule = StdRng::seed_from_u64(self.rng.random());
        // A third of the seeds allow disasters and restores, which are the highest numbers in the `match` below. These
        // can lose data, so such seeds check less.
        let kinds = if schedule.random_bool(0.33) { 28 } else { 23 };
        // A fault from `CONTROLLER_FAULTS` is deferred until a replica is moving.
        let mut next_ms = self.plan.every_us / 1000;
        let mut number = 0;
        let mut deferred_fault = None;
        while self.nodes.now_ms() < self.options.seconds * 1000 {
            if self.rng.random_bool(0.3) {
                let group_index = self.rng.random_range(self.queue_groups());
                self.update_base(group_index);
                self.workloads[group_index].send_random_request(&mut self.nodes.groups[group_index], &mut self.rng)?;
            }
            self.cross_group.send_random_request(&self.nodes.groups);
            if self.nodes.now_ms() >= next_ms {
                next_ms += schedule.random_range(1..=self.plan.every_us / 2000 + 200);
                number += 1;
                let rng = &mut StdRng::seed_from_u64(schedule.random());
                if self.options.only.as_ref().is_none_or(|only| only.contains(&number)) {
                    self.counts.injected.push(number);
                    match rng.random_range(0..kinds) {
                        0 => deferred_fault = Some((number, CONTROLLER_FAULTS[rng.random_range(0..3)].0)),
                        1..8 => {
                            self.inject(number, &self.plan.clone(), rng.random_range(0..self.nodes.groups.len()))?;
                        }
                        // Repair more often than with a single group, because moves need more working nodes.
                        8..11 => self.inject(number, &Plan { repairs: 1.0, ..self.plan.clone() }, 0)?,
                        11 => self.freeze_tables(number, rng),
                        20..23 => self.routine = self.routine.take().or_else(|| Routine::draw(&self.nodes, rng)),
                        23..27 => self.destroy_majority(number, rng),
                        27 => self.restore(number, rng)?,
                        _ => operator::act(&mut self.nodes, rng)?
                            .into_iter()
                            .for_each(|act| self.note_fault(number, act)),
                    }
                }
            } else if let Some((number, kind)) =
                deferred_fault.take_if(|_| self.is_moving() && self.rng.random_bool(0.1))
            {
                self.inject(number, &Plan { kinds: vec![kind], repairs: 0.0, ..self.plan.clone() }, 0)?;
            }
            if let Some(leader) = self.nodes.first().leader() {
                self.frozen.iter().for_each(|node| self.nodes.groups[0].cut_one_way(leader, *node, Traffic::Entries));
            }
            self.step()?;
        }
        Ok(())
    }

    /// Returns the positions of the groups that have queues.
    fn queue_groups(&self) -> Range<usize> {
        let count = self.nodes.groups.len();
        if count > 1 { 1..count } else { 0..count }
    }

    /// Makes a random group lose its majority, and lets the operator start recovering groups.
    fn destroy_majority(&mut self, number: u32, rng: &mut StdRng) {
        let Some((recovery_operator, fault)) = disaster::destroy_majority(&mut self.nodes, rng) else { return };
        self.recovery_operator.get_or_insert(recovery_operator);
        self.note_fault(number, fault);
    }

    /// Backs up the cluster, restores the backup into a new cluster, and continues the run there.
    fn restore(&mut self, number: u32, rng: &mut StdRng) -> Result<(), Violation> {
        let count = self.options.nodes.unwrap_or(rng.random_range(3..=6));
        let mut new = Nodes::draw(count, self.nodes.groups.len(), &self.plan, rng);
        if !new.restore(&self.nodes)? {
            return Ok(());
        }
        self.collect_counts();
        self.table = new.first_table.clone();
        self.nodes = new;
        (self.controllers, self.frozen, self.routine, self.recovery_operator) = Default::default();
        self.cross_group = CrossGroupWorkload::new(rng.random());
        self.note_fault(number, ("backup-and-restore", NodeId(1)));
        self.nodes.first().ids().into_iter().try_for_each(|node| self.nodes.add(node))
    }

    /// Advances the operator's long-running routines and recoveries.
    fn step_operator(&mut self) -> Result<(), Violation> {
        let nodes = &mut self.nodes;
        let rng = &mut self.rng;
        self.routine.take_if(|routine| routine.is_over(nodes.now_ms()));
        let acts = [
            self.routine.as_mut().map(|routine| routine.step(nodes, rng)).transpose()?,
            self.recovery_operator.as_mut().map(|recovery_operator| recovery_operator.step(nodes, rng)).transpose()?,
        ];
        for (name, node) in acts.into_iter().flatten().flatten() {
            *self.counts.faults.entry(name).or_default() += 1;
            self.log_line(|| format!("operator: {name} {node}"));
        }
        Ok(())
    }

    /// Leaves some nodes with a stale placement table, as if they were waiting for a large snapshot of group 1.
    fn freeze_tables(&mut self, number: u32, rng: &mut StdRng) {
        self.frozen = self.nodes.first().ids();
        self.frozen.retain(|node| !self.table.groups()[&GroupId::FIRST].uses(*node) && rng.random_bool(0.6));
        self.frozen.clone().into_iter().for_each(|node| self.note_fault(number, ("freeze-table", node)));
    }

    /// Injects the same fault into all groups. A fault that targets a leader hits the leader of `target_group`.
    fn inject(&mut self, number: u32, plan: &Plan, target_group: usize) -> Result<(), Violation> {
        let leader = self.nodes.groups[target_group].leader();
        let controller = self.nodes.first().leader();
        let mut losable = self.nodes.first().ids();
        losable.retain(|node| self.nodes.may_lose(*node));
        let mut injected = Injected::Nothing;
        for group in &mut self.nodes.groups {
            injected = inject_at(group, plan, (self.seed, number), leader, |_, node| losable.contains(&node))?;
        }
        match injected {
            Injected::Fault(kind, node) => {
                self.note_fault(number, (kind.name(), node));
                if controller == Some(node)
                    && self.is_moving()
                    && let Some((_, name)) = CONTROLLER_FAULTS.iter().find(|(fault, _)| *fault == kind)
                {
                    self.record_situation(name);
                }
            }
            Injected::Repaired => self.log_line(|| format!("fault {number}: some faults end")),
            Injected::Nothing => {}
        }
        Ok(())
    }

    /// Ends all faults. The cluster must then accept a job in each group, and settle.
    fn run_settle_phase(&mut self) -> Result<(), Violation> {
        self.log_line(|| "everything is healed".into());
        for group in &mut self.nodes.groups {
            group.stop_truncation_crashes();
            group.correct_clocks();
            group.heal();
            group.set_conditions(self.plan.healed_network());
        }
        self.run_repaired()?;
        self.nodes.groups.iter_mut().try_for_each(Cluster::find_corruption)?;
        let healed_ms = self.nodes.now_ms();
        let jobs: Vec<usize> = self.nodes.groups.iter().map(|group| group.acknowledged().len()).collect();
        loop {
            self.run_repaired()?;
            for (workload, group) in self.workloads.iter_mut().zip(&mut self.nodes.groups) {
                workload.resume(group)?;
            }
            // `settled` holds the first reason why the cluster has not settled yet.
            let mut settled = invariants::check_settled(&self.nodes, &self.table)
                .and(self.cross_group.check_settled(&self.nodes.groups));
            if self.routine.is_some() || self.controllers.values().any(|controller| controller.settled.is_none()) {
                settled = settled.and(Err((GroupId::FIRST, "the controller or the operator is busy".into())));
            }
            let first = self.queue_groups().start;
            for (group, before) in self.nodes.groups.iter_mut().zip(&jobs).skip(first) {
                if group.acknowledged().len() == *before
                    && let Some(leader) = group.leader()
                {
                    Workload::submit(group, leader)?;
                    settled = settled.and(Err((group.group(), "no submit was acknowledged".into())));
                }
            }
            let Err((id, why)) = settled else {
                return self.nodes.groups.iter().try_for_each(Cluster::check_nothing_lost);
            };
            if self.nodes.now_ms() - healed_ms >= SETTLE_MS {
                let row = &self.table.groups()[&id];
                let replicas = self.nodes.groups[id.position()].describe();
                let why = format!("group {}: {why}; {row:?}; {replicas}", id.0);
                return Err(Violation::NotSettled { waited_ms: SETTLE_MS, healed: "everything".into(), why });
            }
        }
    }

    /// Repairs all nodes and runs for a moment. We repair repeatedly, because a scheduled disk fault may fire late.
    fn run_repaired(&mut self) -> Result<(), Violation> {
        for group in &mut self.nodes.groups {
            group.ids().into_iter().try_for_each(|node| repair_node(group, node))?;
        }
        (0..8).try_for_each(|_| self.step())
    }

    fn step(&mut self) -> Result<(), Violation> {
        self.nodes.step()?;
        self.take_events()?;
        self.cross_group.step(&mut self.nodes.groups)?.into_iter().for_each(|name| self.record_situation(name));
        self.step_operator()?;
        if self.nodes.groups.len() == 1 {
            return Ok(());
        }
        self.check_table()?;
        // Keep one controller running for each node that believes it leads group 1.
        let first = self.nodes.first();
        let now_ms = self.nodes.now_ms();
        let with_term = |node| Some((node, first.replica(node)?.raft().term()));
        let leaders: Vec<_> = first.leaders().into_iter().filter_map(with_term).collect();
        let ended = self.controllers.extract_if(.., |leader, _| !leaders.contains(leader));
        if ended.filter(|((node, _), _)| first.is_up(*node)).count() > 0 && self.is_moving() {
            self.record_situation("controller-deposed-in-move");
        }
        for leader in leaders {
            let controller = self.controllers.entry(leader).or_insert_with(|| Controller::new(leader.0, now_ms));
            controller.step(&mut self.nodes, self.timeouts, &mut self.rng)?;
        }
        Ok(())
    }

    /// Checks the newest placement table, and counts its changes.
    fn check_table(&mut self) -> Result<(), Violation> {
        let first = self.nodes.first();
        let tables = first.ids().into_iter().filter_map(|node| first.stored_table(node));
        if let Some(new) =
            tables.max_by_key(|table| table.epoch()).filter(|new| new.epoch() > self.table.epoch()).cloned()
        {
            let old = std::mem::replace(&mut self.table, new.clone());
            for ((id, new), old) in new.groups().iter().zip(old.groups().values()).filter(|((_, new), old)| new != old)
            {
                self.log_line(|| format!("g{} is placed: {new:?}", id.0));
                if new.replicas != old.replicas {
                    self.record_situation("move-completed");
                } else if new.moving.is_some_and(|moving| moving.abandoned) {
                    self.record_situation("move-abandoned");
                }
            }
            if new.nodes().len() != old.nodes().len() {
                self.record_situation(if new.nodes().len() > old.nodes().len() {
                    "node-added"
                } else {
                    "node-removed"
                });
            }
        }
        invariants::check_voters_are_listed(&self.nodes, &self.table, self.recovery_operator.as_ref())
    }

    fn is_moving(&self) -> bool {
        self.table.groups().values().any(|row| row.moving.is_some())
    }

    /// Returns a group's log base, the index after which its current history starts. If a recovery or restore has
    /// changed the base, resets the expectations of the workload.
    fn update_base(&mut self, group_index: usize) -> Index {
        let base = self.nodes.groups[group_index].base();
        if self.bases[group_index] != base {
            self.bases[group_index] = base;
            self.workloads[group_index].reset(self.seed.wrapping_add(group_index as u64));
        }
        base
    }

    /// Passes each group's new events to the workloads and the transcript.
    fn take_events(&mut self) -> Result<(), Violation> {
        for group_index in 0..self.nodes.groups.len() {
            let base = self.update_base(group_index);
            for (_, event) in self.nodes.groups[group_index].take_events() {
                if self.options.transcript
                    && let Some(line) = transcript::line(&event)
                {
                    self.log_line(|| format!("g{} {line}", group_index + 1));
                }
                let event = match event {
                    // Replicas that were given up as lost may still answer. Treat those outcomes as unknown.
                    ClusterEvent::Answered(ticket, Some(Ok(applied))) if applied.index < base => {
                        ClusterEvent::Answered(ticket, None)
                    }
                    event => event,
                };
                self.workloads[group_index]
                    .handle_event(&event)?
                    .into_iter()
                    .for_each(|name| self.record_situation(name));
                self.cross_group.handle_event(&self.nodes.groups, group_index, &event)?;
                match event {
                    ClusterEvent::Answered(ticket, Some(Ok(applied))) => {
                        self.counts.acknowledged += 1;
                        self.workloads[group_index].handle_answer(ticket, &applied, &mut self.rng)?;
                    }
                    ClusterEvent::Observed(_, Event::Core(observed, _)) => {
                        reached(&observed.what).into_iter().for_each(|name| self.record_situation(name));
                    }
                    ClusterEvent::DiskFailed(..) => self.record_situation("disk-failed"),
                    ClusterEvent::Answered(..) | ClusterEvent::Observed(..) | ClusterEvent::ControlAnswered(..) => {}
                }
            }
        }
        Ok(())
    }

    /// Adds the statistics of the current cluster to the run's counts.
    fn collect_counts(&mut self) {
        let (Nodes { groups, deleted, .. }, counts) = (&self.nodes, &mut self.counts);
        counts.simulated_us = groups[0].now_us();
        for group in groups {
            counts.events += group.events();
            counts.operations.extend(group.committed_operations());
            counts.jobs += group.acknowledged().len() as u64;
            group.message_faults().iter().for_each(|(name, times)| *counts.faults.entry(name).or_default() += times);
        }
        let busiest = |key: fn(Work) -> u64| {
            groups[0]
                .ids()
                .into_iter()
                .map(|node| groups.iter().map(|group| key(group.work(node))).sum())
                .max()
                .unwrap_or(0)
        };
        counts.reached.insert("busiest-node-entries", busiest(|work| work.entries));
        counts.reached.insert("busiest-node-messages", busiest(|work| work.messages));
        *counts.reached.entry("replica-deleted").or_default() += *deleted;
    }

    fn note_fault(&mut self, number: u32, (name, node): (&'static str, NodeId)) {
        *self.counts.faults.entry(name).or_default() += 1;
        self.log_line(|| format!("fault {number}: {name} {node}"));
    }

    /// Counts that the run has reached a situation of interest.
    fn record_situation(&mut self, situation: &'static str) {
        *self.counts.reached.entry(situation).or_default() += 1;
    }

    fn log_line(&mut self, line: impl FnOnce() -> String) {
        if self.options.transcript {
            self.transcript.push(format!("{:>10} {}", self.nodes.now_ms(), line()));
        }
    }
}
