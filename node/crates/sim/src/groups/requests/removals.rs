//! An operator removes members without force, while some nodes are down and the cluster files differ.
//!
//! Invariants:
//! - an unforced change is refused exactly if it would lose the quorum;
//! - each removal is in the audit log exactly once, including the removal of the leader;
//! - a dry run gives the same verdict as the real change;
//! - a membership change never changes a setting, even after elections and restarts. Editing the files still does.

pub(crate) mod returns;

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
};

use raftdeck_jobs::{NewJob, Op, Submit};
use raftdeck_raft::{EntryKind, GroupId, Index, NodeId};
use raftdeck_replica::{
    group::{self, Change, ChangeMode, Command, Refused, Ticket},
    scheduler::Proposal,
};
use raftdeck_shared::cluster::{ClusterSettings, JobSettings};
use raftdeck_users::audit::{Note, Trail};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IteratorRandom as _};

use super::{
    client::{SETTLE_MS, check},
    world::World,
};
use crate::{
    cluster::{Cluster, Control, Options, event::ClusterEvent, transcript},
    groups::nodes::Nodes,
    outcome::{Outcome, SwarmOptions},
    violation::Violation,
};

/// The values of `keep_finished`: in the initial majority's files, in the other files, and after the final edit.
const KEEP_AGREED: u64 = 1_000;
const KEEP_OUTVOTED: u64 = 5;
const KEEP_EDITED: u64 = 70;

const REMOVALS_MAX: usize = 8;
const TIMEOUT_MS: u64 = 20_000;

const KEEPS_QUORUM: &str = "no unforced change of members ends a quorum";

/// Runs the removals, and adds the results to the outcome of a seed.
pub(crate) fn run(options: &SwarmOptions, outcome: &mut Outcome) {
    let ended = catch_unwind(AssertUnwindSafe(|| RemovalRun::new(options, outcome)?.remove_voters()));
    outcome.violation = ended.unwrap_or_else(|panic| Err(Violation::from_panic(&*panic))).err();
}

fn note_of_removal(node: NodeId) -> Note {
    Note { trail: Trail::Administration, request: format!("remove {node}").into(), records_refusal: false }
}

struct RemovalRun<'a> {
    world: World,
    voters: BTreeSet<NodeId>,
    answers: BTreeMap<Ticket, Result<Index, Refused>>,
    options: &'a SwarmOptions,
    outcome: &'a mut Outcome,
}

impl<'a> RemovalRun<'a> {
    fn new(options: &'a SwarmOptions, outcome: &'a mut Outcome) -> Result<RemovalRun<'a>, Violation> {
        let mut rng = StdRng::seed_from_u64(!outcome.seed);
        let count = rng.random_range(3..=5);
        let voters = (1..=count).map(NodeId).collect::<BTreeSet<_>>();
        let mut nodes = Nodes::new(count, 1, (voters.len(), 1), || Options::fault_free(count, rng.random()));
        voters.iter().try_for_each(|node| nodes.add(*node))?;
        Ok(RemovalRun { world: World::new(nodes, rng), voters, answers: BTreeMap::new(), options, outcome })
    }

    /// Gives a minority different cluster files, and then removes voters one by one. The setting that the original
    /// majority agreed on must stay in force throughout.
    fn remove_voters(mut self) -> Result<(), Violation> {
        let outvoted = self.draw_voters(self.largest_minority());
        self.edit_files(self.voters.clone(), KEEP_AGREED);
        self.edit_files(outvoted.clone(), KEEP_OUTVOTED);
        self.settle()?;
        self.commit()?;
        for _ in 0..REMOVALS_MAX {
            self.remove_with_nodes_down()?;
            self.restart_some()?;
            self.expect_setting(KEEP_AGREED, "no change of members changes a setting")?;
            if 2 * self.voters.intersection(&outvoted).count() > self.voters.len() {
                self.reached("outvoted-files-became-majority");
            }
            if self.voters.len() == 1 {
                break;
            }
        }
        self.edit_files(self.voters.clone(), KEEP_EDITED);
        self.expect_setting(KEEP_EDITED, "edited files change a setting")
    }

    /// Tries to remove a random voter while a minority may be down, and checks the leader's verdict.
    fn remove_with_nodes_down(&mut self) -> Result<(), Violation> {
        let count = if self.world.rng.random_bool(0.7) { self.largest_minority() } else { 0 };
        let down = self.draw_voters(count);
        for &node in &down {
            // A pause is harder to detect than a crash, because the peers keep their connections.
            if self.world.rng.random_bool(0.5) {
                self.cluster().pause(node);
            } else {
                self.cluster().crash(node);
            }
        }
        // Only sometimes wait. Otherwise the leader has just heard from these nodes, or has only just been elected.
        if self.world.rng.random_bool(0.3) {
            self.settle()?;
        }

        let node = *self.voters.iter().choose(&mut self.world.rng).expect("there are voters");
        let remaining = &self.voters - &BTreeSet::from([node]);
        let keeps_quorum = 2 * remaining.difference(&down).count() > remaining.len();
        let evidence = format!("removal of {node} from {:?}, with {down:?} down", self.voters);
        if self.world.rng.random_bool(0.3) {
            let is_approved = self.request_removal(node, ChangeMode::DryRun)?;
            check(is_approved == keeps_quorum, "a dry run approves exactly the changes that can commit", &evidence)?;
        }
        let is_removed = self.request_removal(node, ChangeMode::Apply)?;
        check(is_removed == keeps_quorum, "the leader makes exactly the changes that can commit", &evidence)?;
        self.reached(if is_removed { "removal-accepted" } else { "removal-refused" });
        if is_removed {
            self.voters = remaining;
        }
        self.commit()?;
        let records = self.records_of_removal(node);
        check(records == usize::from(is_removed), "each removal is audited once", (&evidence, records))?;
        if is_removed {
            self.world.nodes.kill_permanently(node);
        }
        Ok(())
    }

    /// Asks the leader to remove a node. Returns whether the leader accepted the removal.
    fn request_removal(&mut self, node: NodeId, mode: ChangeMode) -> Result<bool, Violation> {
        self.until(|run| {
            let Some(leader) = run.leader() else { return Ok(None) };
            let removal = Change::Remove { node }.with_note(Some(Box::new(note_of_removal(node))));
            let ticket = run.cluster().control(leader, Control::GuardedChange(removal, mode))?;
            match run.until(|run| Ok(run.answers.remove(&ticket)))? {
                Ok(_) => Ok(Some(true)),
                Err(Refused::LosesQuorum(_)) => Ok(Some(false)),
                Err(Refused::AskAgain(_) | Refused::NotLeader { .. }) => Ok(None),
                Err(other) => Err(Violation::Feature { invariant: KEEPS_QUORUM, evidence: other.to_string() }),
            }
        })
    }

    /// Counts the committed audit records of a node's removal.
    fn records_of_removal(&self, node: NodeId) -> usize {
        let commands = self.world.nodes.first().committed_entries().iter().filter_map(|entry| match &entry.kind {
            EntryKind::Command(bytes) => Command::decode(bytes).ok(),
            EntryKind::Noop | EntryKind::Membership(_) => None,
        });
        let calls = commands.flat_map(|command| command.calls);
        calls
            .filter(|call| matches!(&call.op, group::GroupOp::Record(record) if record.0 == note_of_removal(node)))
            .count()
    }

    /// Brings all voters back, and randomly restarts some of them.
    fn restart_some(&mut self) -> Result<(), Violation> {
        for node in self.voters.clone() {
            self.cluster().resume(node)?;
            if self.world.rng.random_bool(0.4) {
                self.cluster().crash(node);
            }
            self.cluster().start(node)?;
        }
        self.commit()
    }

    /// Submits a job, and waits until it is committed.
    fn commit(&mut self) -> Result<(), Violation> {
        self.until(|run| {
            let Some(leader) = run.leader() else { return Ok(None) };
            let job = NewJob { queue: "q".into(), handler: "h".into(), ..NewJob::default() };
            let submit = Op::Submit(Submit::with_options(vec![(job, Vec::new())]));
            let ticket = run.cluster().propose_for_program(leader, Proposal::of(submit.into()))?;
            let outcome = run.until(|run| Ok(run.cluster().take_outcome(ticket)))?;
            Ok(outcome.is_ok().then_some(()))
        })
    }

    fn expect_setting(&mut self, keep_finished: u64, invariant: &'static str) -> Result<(), Violation> {
        self.settle()?;
        for &node in &self.voters {
            let replica = self.world.nodes.first().replica(node).expect("all voters are up");
            let logged = ClusterSettings::parse(&replica.machine().service().placement.agreed().settings);
            let found = logged.ok().map(|settings| settings.jobs.keep_finished);
            check(
                found == Some(keep_finished),
                invariant,
                format_args!("{node} keeps {found:?} jobs, expected {keep_finished}"),
            )?;
        }
        Ok(())
    }

    fn edit_files(&mut self, nodes: BTreeSet<NodeId>, keep_finished: u64) {
        self.world.edit_files(nodes, &JobSettings { keep_finished, ..JobSettings::default() });
    }

    fn largest_minority(&self) -> usize {
        (self.voters.len() - 1) / 2
    }

    fn draw_voters(&mut self, count: usize) -> BTreeSet<NodeId> {
        self.voters.iter().copied().sample(&mut self.world.rng, count).into_iter().collect()
    }

    fn cluster(&mut self) -> &mut Cluster {
        self.world.group(GroupId::FIRST)
    }

    fn leader(&self) -> Option<NodeId> {
        let cluster = self.world.nodes.first();
        cluster.leader().filter(|leader| cluster.is_running(*leader))
    }

    fn reached(&mut self, what: &'static str) {
        *self.outcome.counts.reached.entry(what).or_default() += 1;
    }

    /// Steps until `attempt` returns a result. A timeout means that the quorum was lost.
    fn until<T>(&mut self, mut attempt: impl FnMut(&mut Self) -> Result<Option<T>, Violation>) -> Result<T, Violation> {
        let deadline_ms = self.world.nodes.now_ms() + TIMEOUT_MS;
        while self.world.nodes.now_ms() < deadline_ms {
            if let Some(result) = attempt(self)? {
                return Ok(result);
            }
            self.step()?;
        }
        Err(Violation::Feature { invariant: KEEPS_QUORUM, evidence: format!("no progress for {TIMEOUT_MS} ms") })
    }

    /// Runs long enough for the cluster to settle.
    fn settle(&mut self) -> Result<(), Violation> {
        let end_ms = self.world.nodes.now_ms() + SETTLE_MS;
        while self.world.nodes.now_ms() < end_ms {
            self.step()?;
        }
        Ok(())
    }

    fn step(&mut self) -> Result<(), Violation> {
        self.world.nodes.step()?;
        self.world.update_configs();
        for (at_us, event) in self.cluster().take_events() {
            if self.options.transcript
                && let Some(line) = transcript::line(&event)
            {
                self.outcome.transcript.push(format!("{:>10.1} {line}", at_us as f64 / 1000.0));
            }
            if let ClusterEvent::ControlAnswered(ticket, Some(answer)) = event {
                self.answers.insert(ticket, answer);
            }
        }
        Ok(())
    }
}
