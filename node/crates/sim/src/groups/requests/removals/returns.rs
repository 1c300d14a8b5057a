//! A majority is lost. The operator recovers the group and removes the lost nodes, which then unexpectedly come back.
//!
//! Invariant: if any of the lost nodes reaches a recovered node, they all halt, and none of them ever becomes leader.
//!
//! The run also salvages the disk of each lost node, with one unreadable block.

use std::{
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
};

use raftdeck_placement::{Lineage, Recovery};
use raftdeck_raft::{GroupId, NodeId};
use raftdeck_replica::group::{
    Change,
    recovery::{RecoveryRequest, Source},
};
use raftdeck_types::WallTime;
use rand::RngExt as _;

use super::{RemovalRun, SETTLE_MS, check};
use crate::{
    cluster::Control,
    disk::bad_blocks,
    outcome::{Outcome, SwarmOptions},
    violation::Violation,
};

const ALL_HALT: &str = "nodes that return after a recovery form no second cluster";

/// Runs the recovery and the return, and adds the results to the outcome of a seed.
pub(crate) fn run(options: &SwarmOptions, outcome: &mut Outcome) {
    let ended = catch_unwind(AssertUnwindSafe(|| RemovalRun::new(options, outcome)?.recover_and_return()));
    outcome.violation = ended.unwrap_or_else(|panic| Err(Violation::from_panic(&*panic))).err();
}

impl RemovalRun<'_> {
    fn recover_and_return(mut self) -> Result<(), Violation> {
        for _ in 0..self.world.rng.random_range(1..40) {
            self.commit()?;
        }
        self.settle()?;
        let lost = self.draw_voters(self.voters.len() / 2 + 1);
        let survivor = *self.voters.difference(&lost).next().expect("a minority is left");
        for &node in &lost {
            self.cluster().crash(node);
            let drive = self.world.nodes.first().drive(node).expect("the node exists");
            bad_blocks::check_salvage(drive, &mut self.world.rng)?;
            self.reached("salvage-with-read-error");
        }
        self.settle()?;
        self.recover_on(survivor, &lost)?;
        for &node in &lost {
            self.remove_by_force(node)?;
        }
        // The leader keeps sending to removed nodes for a while, so wait for that to end.
        self.settle()?;

        for &node in &lost {
            self.cluster().start(node)?;
        }
        self.expect_all_halt(&lost)?;
        self.reached("removed-majority-returned");

        // The lost nodes must stay halted even when the recovered nodes are gone.
        for node in self.voters.clone() {
            self.cluster().crash(node);
        }
        for &node in &lost {
            self.cluster().start(node)?;
        }
        self.expect_no_leader_among(&lost)
    }

    fn recover_on(&mut self, node: NodeId, lost: &BTreeSet<NodeId>) -> Result<(), Violation> {
        let recovery_request = RecoveryRequest {
            recovery: Recovery { group: GroupId::FIRST, node, generation: 1, silent: lost.clone() },
            source: Source::Replica,
            unix_ms: WallTime(self.world.nodes.now_ms()),
            is_dry_run: false,
            unchecked_user: None,
            file_settings: None,
            row: None,
            other_log: None,
        };
        self.until(|run| {
            // The node may have crashed in the middle of the previous attempt.
            run.cluster().start(node)?;
            let is_done =
                run.cluster().generation() > 0 || run.cluster().recover(&recovery_request, &Lineage::default())?;
            Ok(is_done.then_some(()))
        })?;
        self.commit()
    }

    fn remove_by_force(&mut self, node: NodeId) -> Result<(), Violation> {
        self.until(|run| {
            let Some(leader) = run.leader() else { return Ok(None) };
            let is_member =
                run.cluster().replica(leader).is_some_and(|replica| replica.raft().membership().contains(node));
            if is_member {
                run.cluster().control(leader, Control::Change(Change::Remove { node }))?;
            }
            Ok((!is_member).then_some(()))
        })
    }

    fn expect_all_halt(&mut self, lost: &BTreeSet<NodeId>) -> Result<(), Violation> {
        self.expect_no_leader_among(lost)?;
        for &node in lost {
            let is_halted = self.cluster().replica(node).is_some_and(|replica| replica.raft().is_superseded());
            check(is_halted, ALL_HALT, format_args!("{node} has not learned of the recovery"))?;
        }
        Ok(())
    }

    fn expect_no_leader_among(&mut self, lost: &BTreeSet<NodeId>) -> Result<(), Violation> {
        let end_ms = self.world.nodes.now_ms() + 2 * SETTLE_MS;
        while self.world.nodes.now_ms() < end_ms {
            self.step()?;
            let leader = self.cluster().leaders().into_iter().find(|leader| lost.contains(leader));
            check(leader.is_none(), ALL_HALT, format_args!("{leader:?} leads"))?;
        }
        Ok(())
    }
}
