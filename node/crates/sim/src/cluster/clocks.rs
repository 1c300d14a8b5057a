//! Checks log time, the replicated clock that decides when delays end. Log time may only run ahead of virtual time as
//! far as the clocks of a majority did, as observed by one node at about the same moment. Once all clocks are right,
//! log time must be right too, and nothing may wait for a time that was taken back.

use std::collections::BTreeMap;

use raftdeck_jobs::{Fire, Job, JobState};
use raftdeck_raft::NodeId;
use raftdeck_replica::group::Input;
use raftdeck_types::{LogTime, Millis};

use super::{Cluster, EPOCH_MS, Scheduled};
use crate::{load::operator::EACH_SECOND, violation::Violation};

/// A node treats clock readings that differ by less than this as equal.
const SLACK_MS: i64 = 2_000;

/// No simulated client asks for a longer delay or expiry.
const DELAY_MS_MAX: u64 = 2_000;

/// How long [`Cluster::flash_clock`] lasts: several heartbeats.
pub(super) const FLASH_US: u64 = 300_000;

/// Returns how far ahead a job's run-at time can rightly be.
fn longest_wait_ms(job: &Job) -> u64 {
    match job.state {
        JobState::Available | JobState::Running => 0,
        _ if job.attempt == 0 => DELAY_MS_MAX,
        // The default backoff, with its jitter.
        _ => (u64::from(job.attempt).pow(4) + 15) * 1_100,
    }
}

#[derive(Debug, Default)]
pub(super) struct Readings {
    /// The clocks that each node has recently seen running ahead. The inner map is keyed by the clock's owner and its
    /// lead in milliseconds, and holds the virtual time of the reading in microseconds.
    ahead: BTreeMap<NodeId, BTreeMap<(NodeId, i64), u64>>,
    /// How far log time may be ahead.
    allowed_ms: i64,
}

impl Cluster {
    /// Returns how far a wall clock time is ahead of virtual time.
    fn ahead_ms(&self, unix_ms: u64) -> i64 {
        unix_ms.cast_signed() - (EPOCH_MS + self.now_us / 1000).cast_signed()
    }

    /// Shifts all wall clocks by the same amount, as a time server would.
    pub fn step_clocks(&mut self, by_ms: i64) {
        self.nodes.values_mut().for_each(|node| node.clock.ahead_ms += by_ms);
    }

    /// Briefly sets a node's wall clock ahead. With `crashes`, the node crashes before its peers see the clock
    /// corrected.
    pub(crate) fn flash_clock(&mut self, node: NodeId, by_ms: i64, crashes: bool) {
        self.step_clock(node, by_ms);
        self.schedule(FLASH_US, node, Scheduled::FlashEnds { node, by_ms, crashes });
    }

    pub(super) fn step_clock(&mut self, id: NodeId, by_ms: i64) {
        if let Some(node) = self.nodes.get_mut(&id) {
            node.clock.ahead_ms += by_ms;
        }
    }

    /// Allows the log time that a node starts with, which may come from another cluster's backup.
    pub(super) fn inherit_log_time(&mut self, log_ms: u64) {
        self.readings.allowed_ms = self.readings.allowed_ms.max(self.ahead_ms(log_ms) - SLACK_MS);
    }

    /// Records the clock readings among the inputs that a node is about to handle.
    pub(super) fn note_readings(&mut self, id: NodeId) {
        for input in self.nodes[&id].up.iter().flat_map(|up| up.scheduler.inputs()) {
            if let Input::Clock(owner, unix_ms) = input
                && let ahead_ms @ 1.. = self.ahead_ms(unix_ms.0)
            {
                self.readings.ahead.entry(id).or_default().insert((*owner, ahead_ms), self.now_us);
            }
        }
        self.allow_log_time(id);
    }

    /// Raises the allowed lead of log time to what a majority of voters has recently reported to this node.
    fn allow_log_time(&mut self, id: NodeId) {
        let (Some(readings), Some(node)) = (self.readings.ahead.get_mut(&id), self.nodes.get(&id)) else { return };
        // Readings stay relevant for an election timeout on a slow clock, plus a short pause of the process.
        // The factor of 25 converts milliseconds and a percentage to microseconds (10), and allows 2.5 timeouts.
        let max_age_us = self.options.timing.election_max_ms * 25 * node.clock.tick_percent.max(100);
        readings.retain(|_, at_us| self.now_us - *at_us <= max_age_us);
        let Some(up) = &node.up else { return };
        let membership = up.scheduler.replica().raft().membership();
        if !membership.voters.is_empty() {
            // Take each voter's largest lead, and find the lead that a majority of the voters has reached.
            let largest_lead =
                |voter| readings.range((voter, 0)..=(voter, i64::MAX)).next_back().map_or(0, |((_, ms), _)| *ms);
            self.readings.allowed_ms = self.readings.allowed_ms.max(membership.majority_value(largest_lead));
        }
    }

    /// Checks the leader's state some seconds after all clocks were corrected and an entry was committed.
    pub(crate) fn check_time_is_right(&self) -> Result<(), Violation> {
        let Some(node) = self.leader() else { return Ok(()) };
        let machine = self.replica(node).expect("a leader is up").machine();
        let ahead_ms = self.ahead_ms(machine.now().0);
        if ahead_ms > SLACK_MS {
            return Err(Violation::TimeAhead { node, ahead_ms, allowed_ms: 0 });
        }
        let broken = |evidence| Err(Violation::Feature { invariant: "nothing waits for a false future", evidence });
        let jobs = &machine.service().jobs;
        for job in jobs.live() {
            let wait_ms = job.run_at_ms - machine.now();
            let expiry_ms = job.expires_at_ms().unwrap_or(LogTime::ZERO) - machine.now();
            if wait_ms > Millis(longest_wait_ms(&job)) || expiry_ms > Millis(DELAY_MS_MAX) {
                let (id, state) = (job.id, job.state);
                return broken(format!("job {id} is {state}, due in {wait_ms} ms, and expires in {expiry_ms} ms"));
            }
        }
        for (name, _, state) in jobs.schedules_after("").filter(|(name, ..)| *name == EACH_SECOND) {
            let wait_ms = state.next_ms.unwrap_or(LogTime::ZERO) - machine.now();
            // The schedule passes over the times that it ran while the clocks were ahead.
            let history = jobs.schedule_history(name).filter(|(_, fire)| *fire != Fire::Missed);
            let passed = history.filter(|(time_ms, _)| machine.now() < *time_ms && Some(*time_ms) < state.next_ms);
            if wait_ms > Millis(1_000 * (1 + passed.count() as u64)) {
                return broken(format!("schedule {name} runs next in {wait_ms} ms"));
            }
        }
        Ok(())
    }

    /// Returns how often log time has gone back, according to the leader.
    pub(crate) fn rewinds(&self) -> u64 {
        let leader = self.leader().and_then(|leader| self.replica(leader));
        leader.map_or(0, |replica| replica.machine().service().jobs.rewinds().count() as u64)
    }

    /// Checks a node's log time after a round.
    pub(super) fn check_log_time(&mut self, id: NodeId) -> Result<(), Violation> {
        self.allow_log_time(id); // The membership may have changed.
        let ahead_ms = self.replica(id).map_or(0, |replica| self.ahead_ms(replica.machine().now().0));
        let allowed_ms = self.readings.allowed_ms;
        if ahead_ms <= allowed_ms + SLACK_MS {
            Ok(())
        } else {
            Err(Violation::TimeAhead { node: id, ahead_ms, allowed_ms })
        }
    }
}
