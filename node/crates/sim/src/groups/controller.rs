//! Runs a placement controller on each node that believes it leads group 1, like `node/src/runtime/controller.rs`. The
//! controller takes a *survey*, in which it asks the nodes about their replicas, and then decides on a change to the
//! placement table.

use std::collections::BTreeMap;

use raftdeck_placement::{Op, Survey, Timeouts, report};
use raftdeck_raft::{NodeId, Term};
use raftdeck_replica::group::Ticket;
use raftdeck_types::Millis;
use rand::{RngExt as _, rngs::StdRng};

use super::{nodes::Nodes, nodes::STEP_MS};
use crate::violation::Violation;

const SURVEY_EVERY_MS: u64 = 200;
const ANSWER_TIMEOUT_MS: u64 = 1_000;

/// The controller of one node in one term.
pub(super) struct Controller {
    node: NodeId,
    /// The time from which we count how long this node has led group 1.
    leading_since_ms: u64,
    /// When we last tried to start a survey.
    surveyed_ms: u64,
    sleeps_until_ms: u64,
    /// A decision that has not been proposed yet. The table and the groups may change in the meantime.
    decision: Option<Op>,
    proposed: Option<Ticket>,
    /// The last survey, if it found nothing to do.
    pub(super) settled: Option<Survey>,
}

impl Controller {
    pub(super) fn new(node: NodeId, now_ms: u64) -> Controller {
        Controller {
            node,
            leading_since_ms: now_ms,
            surveyed_ms: now_ms,
            sleeps_until_ms: 0,
            decision: None,
            proposed: None,
            settled: None,
        }
    }

    /// Proposes the pending decision if there is one, and otherwise takes a new survey when that is due.
    pub(super) fn step(&mut self, nodes: &mut Nodes, timeouts: Timeouts, rng: &mut StdRng) -> Result<(), Violation> {
        // Do nothing while we sleep, our last proposal is unanswered, or our node is not running.
        let now_ms = nodes.now_ms();
        let first_group = nodes.first();
        let must_wait =
            now_ms < self.sleeps_until_ms || self.proposed.is_some_and(|ticket| !first_group.is_answered(ticket));
        if must_wait || !first_group.is_running(self.node) {
            return Ok(());
        }
        let Some(replica) = first_group.replica(self.node) else { return Ok(()) };
        self.sleeps_until_ms = now_ms + SURVEY_EVERY_MS;
        if let Some(op) = self.decision.take() {
            self.proposed = Some(nodes.groups[0].propose_placement(self.node, op)?);
            return Ok(());
        }
        // After a long gap, such as a pause of this node, behave like a newly elected leader. `Survey::start` then returns
        // `None` until we have led for long enough to know which nodes are silent.
        if now_ms - self.surveyed_ms > 2 * ANSWER_TIMEOUT_MS {
            self.leading_since_ms = now_ms;
        }
        self.surveyed_ms = now_ms;
        let Some(table) = first_group.stored_table(self.node) else {
            // There is no table yet, so propose to create it.
            let placement = &replica.machine().service().placement;
            self.decision = placement.creation(nodes.first_table.clone(), replica.raft().membership());
            return Ok(());
        };
        let Some(mut survey) = Survey::start(replica.raft(), table, Millis(now_ms - self.leading_since_ms), timeouts)
        else {
            return Ok(());
        };
        // Survey the nodes. A node that does not answer makes the survey take longer.
        let mut survey_ms = rng.random_range(0..100);
        for node in survey.to_ask() {
            if !first_group.is_reachable_from(node, self.node) {
                survey_ms = rng.random_range(0..ANSWER_TIMEOUT_MS);
                continue;
            }
            let replicas = nodes.groups.iter().filter_map(|group| group.replica(node));
            let reports =
                replicas.filter_map(|r| Some((r.group(), report(r.raft(), &r.machine().service().placement)?)));
            survey.add(node, nodes.zone(node), reports);
        }
        if self.settled.as_ref() != Some(&survey) {
            self.decision = survey.decide();
            self.settled = self.decision.is_none().then_some(survey);
            self.sleeps_until_ms = now_ms + survey_ms;
        }
        Ok(())
    }
}

/// The controllers for a cluster in which every node has a replica of every group, so that replicas never move.
#[derive(Default)]
pub(super) struct Controllers(BTreeMap<(NodeId, Term), Controller>);

impl Controllers {
    pub(super) fn step(&mut self, nodes: &mut Nodes, rng: &mut StdRng) -> Result<(), Violation> {
        if nodes.groups.len() == 1 {
            return Ok(());
        }
        let first_group = nodes.first();
        let Some(leader) = first_group.leader().and_then(|node| Some((node, first_group.replica(node)?.raft().term())))
        else {
            return Ok(());
        };
        let controller = self.0.entry(leader).or_insert_with(|| Controller::new(leader.0, nodes.now_ms()));
        controller.step(
            nodes,
            Timeouts { tick_ms: Millis(STEP_MS), silent_after_ms: Millis(600), dead_after_ms: Millis(3_600_000) },
            rng,
        )
    }
}
