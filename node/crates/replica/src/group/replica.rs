//! A replica combines one group's consensus core with the state machine that applies its log.
//!
//! Like the core, a replica does no I/O. [`Replica::handle`] takes the inputs since the last call, and returns what to
//! write, send and answer. Only the [scheduler](crate::scheduler) touches the replica, so there are no locks.
//!
//! Each call of [`Replica::handle`] is a *round* (`round`). `admission` decides which requests enter the log,
//! `proposals` packs them into entries, and `apply` applies the committed entries. `pending` gives up on requests after
//! a loss of leadership, and `persistence` serves the state database.
//!
//! Invariants:
//! - a message that promises durability is only sent once the write it depends on is durable;
//! - a request is answered when its entry is applied. It is refused as *not done* only when another leader's entry is
//!   applied at its index. If a former leader learns neither soon, the outcome is unknown;
//! - the state machine only learns the time from the leader's stamps (`log_time`);
//! - the state database only receives states that the local log on disk can reproduce. While the database is behind, we
//!   only apply entries that are on the local disk. Otherwise a node that never catches up would never write its state;
//! - state database writes are bounded in size. Once the changes in memory reach the bound, the next entry waits.

mod admission;
mod apply;
mod checked;
mod pending;
mod persistence;
mod proposals;
mod repeats;
mod round;
mod sharing;
mod shortfall;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use raftdeck_raft::{
    Condition, Config, Database, Entry, Envelope, GroupId, Index, NodeId, Raft, Restart, Term, Witnessed, WriteSeq,
};
use raftdeck_state_machine::{LogFormat, SessionCall};
use raftdeck_types::LogTime;

pub use self::admission::Prediction;
pub(crate) use self::proposals::{COMMAND_CALLS_MAX, COMMAND_FULL_BYTES};
use super::{
    GroupOp, Guard, Machine,
    compaction::{LogCompaction, LogHold},
    comparison::Comparison,
    disk_space::DiskSpaces,
    formats::{Formats, Support},
    lag::Lag,
    log_time::LogClock,
    long_poll::LongPolls,
    membership,
    memory::{MemoryLimits, MemoryUse, OVERHEAD_SHARE},
    outage::Outage,
    progress::StallDetector,
    quorum_guard::QuorumGuard,
    reads::Reads,
};
use crate::storage::segments::Source;

/// Messages that may be sent once write `after` is on disk.
#[derive(Clone, Debug)]
struct AwaitingFsync {
    after: WriteSeq,
    messages: Vec<Envelope>,
}

/// The requests that wait for an entry.
#[derive(Clone, Debug)]
struct Callers {
    tickets: repeats::Tickets,
    since_tick: u64,
}

/// The consensus core and the state machine of one group. See the module documentation.
#[derive(Clone, Debug)]
pub struct Replica {
    group: GroupId,
    raft: Raft,
    machine: Machine,
    /// Requests that wait for their entry to be applied. There may be several at one index, from different terms: a
    /// leader may lose leadership and the end of its log, and be elected again.
    waiting: BTreeMap<(Index, Term), Callers>,
    /// Where to find the calls that we have admitted but not yet applied, so that retries can share their outcome.
    originals: BTreeMap<SessionCall, repeats::Original>,
    checked: checked::CheckedCommands,
    /// Committed entries that are not applied yet, for example because the last call used up its share of work.
    unapplied: VecDeque<Entry>,
    /// The row ids of the key values that must be loaded before the first unapplied entry can be applied.
    awaited: Vec<u64>,
    /// The bytes of the entries that were applied since the state database last took the changes.
    unwritten_entry_bytes: usize,
    /// Those of these entries that may have the payloads of new jobs.
    sources: Vec<Source>,
    database: Database,
    /// The state that a snapshot or another replica has replaced.
    replaced: Option<Box<Machine>>,
    /// Messages that wait for a log write to become durable.
    held: VecDeque<AwaitingFsync>,
    durable: WriteSeq,
    log_time: LogClock,
    /// A tick entry of this leader that is not applied yet.
    tick_in_flight: Option<Index>,
    /// See [`Replica::set_retention_due`].
    retention_due_ms: Option<LogTime>,
    ticks: u64,
    /// Ticks after losing leadership until pending requests are answered with `Refused::Unknown`.
    unknown_after_ticks: u64,
    /// The longest election timeout.
    election_ticks: u64,
    /// Like `unknown_after_ticks`, for a deposed leader. It is short because the next leader may not reach this node,
    /// and callers should retry there.
    deposed_after_ticks: u64,
    /// The tick at which this deposed leader gives up on its pending requests.
    give_up_at_tick: Option<u64>,
    /// The term in which this node led at the end of the last round.
    led_in: Option<Term>,
    /// Until this tick, a loss of leadership counts as a completed transfer.
    handing_over_until_tick: u64,
    outage: Outage,
    progress: StallDetector,
    lag: Lag,
    reads: Reads,
    changes: membership::Changes,
    quorum_guard: QuorumGuard,
    long_polls: LongPolls,
    arrivals: sharing::Arrivals,
    compaction: LogCompaction,
    comparison: Comparison,
    disk_spaces: DiskSpaces,
    /// The nodes that have said that their certificate has expired.
    expired_certificates: BTreeSet<NodeId>,
    formats: Formats,
    memory_limits: MemoryLimits,
    guard: Guard,
    /// Settings that the cluster files agree on, waiting to be added to the next entry.
    agreement: Vec<GroupOp>,
    /// See [`Replica::let_commits_of_jobs_wait`].
    commits_of_jobs_wait: bool,
}

impl Replica {
    /// Creates a replica from the state found on disk. `machine` must have applied the log up to `found.applied`.
    #[must_use]
    pub fn new(group: GroupId, config: Config, found: Restart, machine: Machine, compaction: LogCompaction) -> Self {
        assert_eq!(found.applied, Index(machine.applied()), "core and machine start at different indexes");
        let election_ticks = u64::from(config.election_ticks_max);
        let unknown_after_ticks = 4 * election_ticks;
        let deposed_after_ticks = u64::from(config.heartbeat_ticks);
        let disk_spaces = DiskSpaces::new(config.election_ticks_max);
        let log_time = LogClock::new(machine.stamp_ms(), machine.stamp_offset_ms(), config.election_ticks_max);
        let lag = Lag::new(&config);
        let mut raft = Raft::new(config, found);
        raft.set_origin(machine.service().placement.origin());
        Replica {
            group,
            raft,
            machine,
            waiting: BTreeMap::new(),
            originals: BTreeMap::new(),
            checked: checked::CheckedCommands::default(),
            unapplied: VecDeque::new(),
            awaited: Vec::new(),
            unwritten_entry_bytes: 0,
            sources: Vec::new(),
            database: Database::Sound,
            replaced: None,
            held: VecDeque::new(),
            durable: WriteSeq(0),
            log_time,
            tick_in_flight: None,
            retention_due_ms: None,
            ticks: 0,
            unknown_after_ticks,
            election_ticks,
            deposed_after_ticks,
            give_up_at_tick: None,
            led_in: None,
            handing_over_until_tick: 0,
            outage: Outage::default(),
            progress: StallDetector::new(election_ticks),
            reads: Reads::default(),
            changes: membership::Changes::default(),
            quorum_guard: QuorumGuard::default(),
            long_polls: LongPolls::default(),
            arrivals: sharing::Arrivals::default(),
            compaction,
            comparison: Comparison::default(),
            lag,
            disk_spaces,
            expired_certificates: BTreeSet::new(),
            formats: Formats::default(),
            memory_limits: MemoryLimits::default(),
            guard: Guard::default(),
            agreement: Vec::new(),
            commits_of_jobs_wait: false,
        }
    }

    /// Takes over from the replica that this one replaces, keeping what the peers have reported.
    pub fn take_over_from(&mut self, old: &mut Self) {
        std::mem::swap(&mut self.formats, &mut old.formats);
        std::mem::swap(&mut self.memory_limits, &mut old.memory_limits);
        std::mem::swap(&mut self.disk_spaces, &mut old.disk_spaces);
        std::mem::swap(&mut self.expired_certificates, &mut old.expired_certificates);
        self.replaced = Some(Box::new(std::mem::take(&mut old.machine)));
        // What we witnessed belongs to our log, which may have been deleted for being wrong.
        if self.raft.log().last().0 > Index(0) {
            self.set_witnessed(old.raft.witnessed().clone());
        }
    }

    /// Restores what this replica knew about the disks of its peers.
    pub(crate) fn set_witnessed(&mut self, witnessed: Witnessed) {
        self.raft.set_witnessed(witnessed);
    }

    #[must_use]
    pub fn progress(&self) -> &StallDetector {
        &self.progress
    }

    /// Lets followers learn of a commit with the next append or heartbeat, if the entry only changes jobs. Only the
    /// leader answers requests for jobs. Other commits cannot wait, because followers serve watches and key reads, and
    /// check users' permissions.
    pub(crate) fn let_commits_of_jobs_wait(&mut self) {
        self.commits_of_jobs_wait = true;
    }

    /// Sets which entries the log keeps for followers.
    pub fn keep_log(&mut self, hold: LogHold) {
        self.compaction.hold = hold;
    }

    /// Records the newest format of log entries that a peer reads.
    pub fn peer_reads(&mut self, peer: NodeId, format: LogFormat) {
        self.formats.record(peer, format);
    }

    /// Records how much memory a node (possibly this one) has for this group's state.
    pub fn set_memory_limit(&mut self, node: NodeId, bytes: u64) {
        self.memory_limits.set(node, bytes);
    }

    #[must_use]
    pub fn memory_use(&self) -> MemoryUse {
        let (limit, node) = self.memory_limits.smallest(&self.raft);
        let bytes = self.machine.service().memory_bytes()
            + self.overhead_bytes(limit)
            + self.compaction.counted_bytes(&self.raft);
        MemoryUse { bytes, limit, node }
    }

    /// Returns the part of the state's internal overhead that counts against `limit`.
    fn overhead_bytes(&self, limit: u64) -> u64 {
        self.machine.overhead_bytes().min(limit / OVERHEAD_SHARE)
    }

    /// Returns the memory that the state leaves unused.
    fn free_bytes(&self) -> u64 {
        let (limit, _) = self.memory_limits.smallest(&self.raft);
        limit.saturating_sub(self.machine.service().memory_bytes() + self.overhead_bytes(limit))
    }

    #[must_use]
    pub fn condition(&self) -> Condition {
        self.raft.condition(self.database)
    }

    /// Returns whether all nodes can read entries of this format.
    pub(super) fn support(&self, format: LogFormat) -> Support {
        self.formats.support(&self.raft, self.machine.format(), format)
    }

    /// Takes the replaced state for the caller to drop. Freeing a large state would make a step take too long.
    pub fn take_replaced(&mut self) -> Option<Box<Machine>> {
        self.replaced.take()
    }

    /// Returns whether there may be a job for a waiting long poll.
    #[must_use]
    pub fn can_wake(&self) -> bool {
        self.long_polls.can_wake(self.machine.service())
    }

    /// Returns the followers whose state differs from this leader's, with the index at which it differs.
    #[must_use]
    pub fn differing(&self) -> &BTreeMap<NodeId, Index> {
        self.comparison.differing()
    }

    #[must_use]
    pub fn group(&self) -> GroupId {
        self.group
    }

    #[must_use]
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    pub(crate) fn raft_mut(&mut self) -> &mut Raft {
        &mut self.raft
    }

    /// By how many milliseconds this node's clock is ahead, or behind if negative; 0 if it is right. A node whose clock
    /// is off does not lead if another can.
    #[must_use]
    pub fn clock_off_by_ms(&self) -> i64 {
        self.log_time.off_by_ms()
    }

    #[must_use]
    pub fn machine(&self) -> &Machine {
        &self.machine
    }
}
