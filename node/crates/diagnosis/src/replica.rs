//! Rules for one group's replica on this node and, if it is the leader, for its followers.

use std::collections::VecDeque;

use raftdeck_raft::{Condition, Wait};
use raftdeck_shared::wire::{MB, Problem, problem::Fix};
use raftdeck_shared::{describe, wire::shortfall::Reason};
use raftdeck_types::{LogTime, Millis};

use crate::{Kind, capacity::Resource};

/// A follower counts as silent if it has not answered for this long.
const SILENT_MS: Millis = Millis(3_000);

/// A follower is behind if it lacks entries committed this long ago. A limit in entries would depend on the load.
const LAG_MS: Millis = Millis(10_000);

/// We report frequent elections if there are more than this many within `ELECTIONS_WINDOW_MS`.
const ELECTIONS_MAX: usize = 4;
const ELECTIONS_WINDOW_MS: Millis = Millis(15 * 60_000);

/// A group counts as stable again once its leader has lasted this long.
const STABLE_MS: Millis = Millis(120_000);

/// The problem text for a group that is *held* (does no work) after a restore. It is also shown as the reason why each
/// of the group's jobs waits.
pub const HELD: &str = "held since its restore: nothing is claimed, scheduled or deleted";

/// The resource name in the problem that reports jobs deleted before their retention ended.
pub(crate) const FINISHED_BYTES: &str = "finished_bytes";

#[derive(Clone, Debug, Default)]
pub struct ReplicaSample {
    pub node: u64,
    pub now: LogTime,
    pub term: u64,
    /// Whether the term began with a transfer of leadership.
    pub is_transferred: bool,
    pub commit: u64,
    /// Whether the replica has lost contact with the leader or, if it is the leader, with a majority.
    pub is_out_of_touch: bool,
    pub condition: Condition,
    pub corrupt_records: usize,
    /// The size of a snapshot that the replica needs but has no disk space for.
    pub oversized_snapshot_bytes: Option<u64>,
    /// How many jobs `keep_finished_mb` recently deleted from queues with their own retention.
    pub jobs_deleted_early: u64,
    /// Failed connection attempts to the peers that are now connected. This changes when one of them restarts.
    pub connection_failures: u64,
    /// This and the following fields are only set on the leader.
    pub followers: Vec<FollowerSample>,
    pub commit_stalled_ms: Option<Millis>,
    pub voters: Vec<u64>,
    /// The members that should vote, but could not help to commit a submit.
    pub missing_voters: Vec<(u64, Reason)>,
    /// The member with the least memory, if that memory is full.
    pub refuses_for_memory_of: Option<u64>,
    /// A node that is low on disk space, if no majority has room.
    pub refuses_for_disk_of: Option<u64>,
    /// Why the key-value store refuses new keys, if it does.
    pub full_store: Option<String>,
    pub is_held: bool,
}

#[derive(Clone, Debug, Default)]
pub struct FollowerSample {
    pub node: u64,
    pub matched: u64,
    pub silent_ms: Millis,
    /// Whether the follower is receiving a snapshot and making progress.
    pub is_loading_snapshot: bool,
    pub needs_snapshot: bool,
    /// The log index at which the follower's state was found to differ from the leader's.
    pub differs_at: Option<u64>,
}

#[derive(Debug)]
struct Commit {
    at_ms: LogTime,
    index: u64,
}

/// What the rules need to remember from a replica's earlier samples.
#[derive(Debug, Default)]
pub struct ReplicaHistory {
    /// The commit indexes of the last `LAG_MS`, oldest first.
    commits: VecDeque<Commit>,
    /// The commit index as of `LAG_MS` ago.
    old_commit: u64,
    elections_ms: VecDeque<LogTime>,
    term: u64,
    connection_failures: u64,
}

impl ReplicaHistory {
    /// Adds a sample, and applies the rules to it.
    pub fn problems(&mut self, sample: &ReplicaSample) -> Vec<Problem> {
        self.add(sample);
        let rules = [
            commits_stalled,
            lost_data,
            corrupt,
            no_room_for_snapshot,
            quorum_at_risk,
            writes_refused,
            full_store,
            deletes_early,
            held,
        ];
        let mut problems: Vec<Problem> = rules.iter().filter_map(|rule| rule(sample)).collect();
        problems.extend(self.cut_off(sample));
        problems.extend(self.frequent_elections(sample));
        for follower in &sample.followers {
            problems.extend(silent(sample, follower).or_else(|| self.behind(sample, follower)));
            problems.extend(diverged(follower));
        }
        problems
    }

    fn add(&mut self, sample: &ReplicaSample) {
        let now = sample.now;
        self.commits.push_back(Commit { at_ms: now, index: sample.commit });
        while let Some(old) = self.commits.pop_front_if(|commit| now.abs_diff(commit.at_ms) >= LAG_MS) {
            self.old_commit = old.index;
        }
        // Count a new term as an election once we are in contact with its leader. The first term we see does not count.
        if !sample.is_out_of_touch && sample.term != self.term {
            if self.term > 0 && !sample.is_transferred {
                self.elections_ms.push_back(now);
            }
            self.term = sample.term;
        }
        // Start counting afresh when a peer restarts, since a rolling restart may move the leadership once per node.
        if sample.connection_failures != self.connection_failures {
            self.connection_failures = sample.connection_failures;
            self.elections_ms.clear();
        }
        self.elections_ms.retain(|at_ms| now.abs_diff(*at_ms) < ELECTIONS_WINDOW_MS);
    }

    /// Reports a replica that has no contact with a leader. That is normal before the first election, and for a new
    /// leader that is still waiting for its first replies.
    fn cut_off(&self, sample: &ReplicaSample) -> Option<Problem> {
        let is_new_leader = !sample.followers.is_empty() && sample.term != self.term;
        let is_cut_off = sample.is_out_of_touch && sample.term > 0 && !is_new_leader;
        is_cut_off.then(|| Kind::CutOff.problem(sample.node, "cut off: no contact with a leader"))
    }

    fn frequent_elections(&self, sample: &ReplicaSample) -> Option<Problem> {
        let count = self.elections_ms.len();
        if count <= ELECTIONS_MAX || sample.now.abs_diff(*self.elections_ms.back()?) >= STABLE_MS {
            return None;
        }
        let problem = Kind::FrequentElections.problem(sample.node, format!("the leader has changed {count} times"));
        Some(Problem { since_ms: self.elections_ms.front()?.0, ..problem })
    }

    fn behind(&self, sample: &ReplicaSample, follower: &FollowerSample) -> Option<Problem> {
        if follower.matched >= self.old_commit || follower.is_loading_snapshot {
            return None;
        }
        let lag = sample.commit.saturating_sub(follower.matched);
        let problem = Kind::FollowerBehind.problem(follower.node, format!("does not catch up: {lag} entries behind"));
        let fix = if follower.needs_snapshot { Fix::SpeedUpSnapshot } else { Fix::Unspecified };
        Some(Problem { since_ms: (sample.now - LAG_MS).0, fix: fix.into(), ..problem })
    }
}

fn commits_stalled(sample: &ReplicaSample) -> Option<Problem> {
    let since_ms = sample.now - sample.commit_stalled_ms?;
    let problem = Kind::CommitsStalled.problem(sample.node, "nothing commits, although entries are pending");
    (!sample.is_out_of_touch).then_some(Problem { since_ms: since_ms.0, ..problem })
}

fn held(sample: &ReplicaSample) -> Option<Problem> {
    sample.is_held.then(|| Kind::Held.problem(sample.node, HELD))
}

fn lost_data(sample: &ReplicaSample) -> Option<Problem> {
    let (kind, detail) = match sample.condition.waits_for()? {
        Wait::Operator => (Kind::SecondCopy, "halted: it has a second copy of its group"),
        Wait::NewGeneration => (Kind::Resyncing, "is from before a recovery, and waits for a snapshot"),
        Wait::Confirmation => (
            Kind::RolledBack,
            "has gone back in time, as after a restore of its machine, and does not vote until it is resynced",
        ),
        Wait::Data => (Kind::Resyncing, "lacks data, and has no vote until it has caught up"),
        Wait::Leader | Wait::Membership => return None,
    };
    Some(kind.problem(sample.node, detail))
}

fn corrupt(sample: &ReplicaSample) -> Option<Problem> {
    if sample.condition.needs_new_database() {
        return Some(Kind::Corrupt.problem(sample.node, "its state database is corrupt, and waits for a resync"));
    }
    let count = sample.corrupt_records;
    (count > 0).then(|| Kind::Corrupt.problem(sample.node, format!("corrupt records wait for a good copy: {count}")))
}

fn no_room_for_snapshot(sample: &ReplicaSample) -> Option<Problem> {
    let mb = sample.oversized_snapshot_bytes?.div_ceil(MB);
    Some(Kind::LowDisk.problem(sample.node, format!("no disk space for a snapshot of {mb} MB")))
}

/// Reports that some voters are missing, and that the rest are only just a majority.
fn quorum_at_risk(sample: &ReplicaSample) -> Option<Problem> {
    let silent = sample.followers.iter().filter(|follower| follower.silent_ms >= SILENT_MS);
    let silent = silent.filter(|follower| sample.voters.contains(&follower.node)).map(|follower| (follower.node, None));
    let missing = Vec::from_iter(silent.chain(sample.missing_voters.iter().map(|(node, why)| (*node, Some(*why)))));
    let present = sample.voters.iter().filter(|voter| missing.iter().all(|(node, _)| node != *voter)).count();
    let (node, why) = *missing.first()?;
    (present == sample.voters.len() / 2 + 1).then(|| Kind::QuorumAtRisk.problem(node, at_risk(why)))
}

/// Returns the detail of [`Kind::QuorumAtRisk`]. It names a shortfall that a count of the votes would not show.
#[must_use]
pub fn at_risk(why: Option<Reason>) -> String {
    match why {
        Some(why @ (Reason::Certificate | Reason::Disk | Reason::Behind)) => {
            format!("{}: one more failure stops submits", describe::shortfall(why))
        }
        _ => "one more failure loses the quorum".to_owned(),
    }
}

fn writes_refused(sample: &ReplicaSample) -> Option<Problem> {
    if let Some(node) = sample.refuses_for_disk_of {
        return Some(Kind::WritesRefused.problem(node, "writes are refused: no majority has disk space"));
    }
    sample.refuses_for_memory_of.map(out_of_memory)
}

fn full_store(sample: &ReplicaSample) -> Option<Problem> {
    let why = sample.full_store.as_ref()?;
    let problem = Kind::LimitReached.problem(sample.node, format!("puts are refused: {why}"));
    Some(Problem { resource: Resource::KeyStore.name().to_owned(), ..problem })
}

fn deletes_early(sample: &ReplicaSample) -> Option<Problem> {
    let jobs = sample.jobs_deleted_early;
    let detail = format!("keep_finished_mb has deleted {jobs} jobs of queues with their own retention");
    (jobs > 0).then(|| Problem { resource: FINISHED_BYTES.to_owned(), ..Kind::NearLimit.problem(sample.node, detail) })
}

pub fn out_of_memory(node: u64) -> Problem {
    Kind::WritesRefused.problem(node, "writes are refused: memory is full")
}

fn silent(sample: &ReplicaSample, follower: &FollowerSample) -> Option<Problem> {
    let since_ms = sample.now - follower.silent_ms;
    let problem = Kind::Silent.problem(follower.node, "does not answer the leader");
    (follower.silent_ms >= SILENT_MS).then_some(Problem { since_ms: since_ms.0, ..problem })
}

fn diverged(follower: &FollowerSample) -> Option<Problem> {
    let index = follower.differs_at?;
    Some(Kind::Diverged.problem(follower.node, format!("its state differs from the leader's as of entry {index}")))
}
