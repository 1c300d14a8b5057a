//! A simulated cluster, driven by a queue of events in virtual time.
//!
//! An event is a tick, the arrival of a message, or the completion of a disk task. [`Cluster::step`] pops the next
//! event, passes it to the node's scheduler, and queues the resulting events. Faults are not events: they change the
//! state of the network, the disks or the clocks. The caller can collect what happened with [`Cluster::take_events`],
//! or attach an observer that is told immediately (see `watch`).

pub(crate) mod ask;
mod audit;
mod clocks;
mod config;
pub(crate) mod event;
mod faults;
mod forgery;
mod invariants;
mod leaving;
pub(crate) mod network;
pub(crate) mod observer;
pub(crate) mod placed;
mod process;
mod programs;
pub(crate) mod renewal;
mod rollback;
mod round;
mod tasks;
pub(crate) mod transcript;
mod watch;

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    mem::discriminant,
    ops::RangeInclusive,
};

use raftdeck_jobs::{JobId, Logged};
use raftdeck_keys::Span;
use raftdeck_placement::{Placement, Table};
use raftdeck_raft::{EntryKind, Envelope, GroupId, Index, NodeId, RoleKind, StorageId, Write};
pub use raftdeck_replica::scheduler::Control;
use raftdeck_replica::{
    group::{Command, GroupOp, Input, LogCompaction, Outcome, Replica, Reply, Ticket},
    scheduler::{Pacing, Scheduler, SnapshotGate},
    storage::tasks::{LogTask, Task},
};
use raftdeck_shared::{cluster::Timing, wire::DiskSpace};
use raftdeck_types::{LogTime, Millis};
use rand::{SeedableRng as _, rngs::StdRng};

use self::{
    event::{ClusterEvent, TICK_US},
    invariants::Checks,
    network::{Network, NetworkConditions},
    observer::ObserverState,
    tasks::Lane,
};
use crate::{
    disk::{Disk, vfs::Drive},
    violation::Violation,
};

/// The start of virtual time in Unix milliseconds.
pub(crate) const EPOCH_MS: u64 = 1_700_000_000_000;

#[derive(Clone, Debug)]
pub struct Options {
    /// The number of nodes; all are voters.
    pub nodes: u64,
    /// The seed of all random numbers.
    pub seed: u64,
    pub conditions: NetworkConditions,
    /// The duration of a disk write in microseconds.
    pub disk_us: RangeInclusive<u64>,
    /// Maximum number of entries in an append. A small value reveals bugs that batching hides.
    pub batch_entries_max: usize,
    /// Messages that arrive within this many microseconds are handled in a single round, as on a busy node.
    pub round_us: u64,
    /// Whether the members are bound to their data directories from the start. Otherwise the first leader binds them.
    pub bound: bool,
    /// Heartbeats and election timeouts.
    pub timing: Timing,
    /// How much of the log is kept.
    pub compaction: LogCompaction,
    /// Batching, and the intervals of background work.
    pub pacing: Pacing,
    /// Whether tasks on the state database complete instantly. Otherwise they take as long as a log write.
    pub is_state_instant: bool,
    /// The memory budget of each node.
    pub budget_bytes: u64,
    /// A node is low on disk space if its drive has fewer free bytes than this.
    pub free_bytes_min: u64,
    /// The fraction of truncating writes during which the node crashes.
    pub crash_truncating: f64,
    /// The fraction of snapshots in which one byte reads back wrong after sealing.
    pub corrupt_snapshots: f64,
    /// If set, each node draws the size of its segments from this, and which batches go there. Otherwise all nodes have
    /// the limits of a server, which few simulated batches reach.
    pub segment_bytes: Option<RangeInclusive<u64>>,
}

impl Options {
    /// Returns options without faults: a message takes 0.5 ms and a write 0.2 ms. Batching is off, so that transcripts
    /// are easy to follow.
    #[must_use]
    pub fn fault_free(nodes: u64, seed: u64) -> Options {
        Options {
            nodes,
            seed,
            conditions: NetworkConditions::fault_free(),
            disk_us: 200..=200,
            batch_entries_max: 1024,
            round_us: 0,
            bound: true,
            timing: Timing::default(),
            compaction: LogCompaction::default(),
            pacing: Pacing {
                batches: false,
                leader_wait_ms: Millis::ZERO,
                write_every_ms: Millis(100),
                scrub_bytes_per_s: 2_000_000,
            },
            is_state_instant: true,
            budget_bytes: 8 << 30,
            free_bytes_min: 0,
            crash_truncating: 0.0,
            corrupt_snapshots: 0.0,
            segment_bytes: None,
        }
    }
}

/// An event in the queue. `LinkLost` and `Reset` tell the node `at` that its connection to `peer` has ended. A reset
/// also implies that the peer's process is gone.
#[derive(Clone, Debug)]
enum Scheduled {
    Tick(NodeId),
    Arrive(Box<Envelope>),
    LinkLost { at: NodeId, peer: NodeId },
    Reset { at: NodeId, peer: NodeId },
    FlashEnds { node: NodeId, by_ms: i64, crashes: bool },
    TaskEnds(NodeId, Lane),
}

#[derive(Debug)]
struct RunningNode {
    scheduler: Scheduler,
    started_us: u64,
    tasks: BTreeMap<Lane, Task>,
    /// Tasks that are due to complete, but are blocked by a fault.
    stuck: Vec<Lane>,
    /// Whether an operator is waiting for a recovery. Tasks then complete instantly.
    is_recovering: bool,
    /// Whether the next round contains a membership change requested by an operator.
    has_requested_change: bool,
    /// Unanswered state machine operations.
    tickets: BTreeSet<Ticket>,
    /// Claim replies that are held back until their unreadable jobs have been returned to the queue.
    held_claims: BTreeMap<Ticket, raftdeck_replica::group::Outcome<raftdeck_jobs::Reply>>,
    departures: leaving::Departures,
    /// Unanswered `Control` requests.
    control_tickets: BTreeSet<Ticket>,
    /// Inputs queued while the process is paused. `None` while it is running.
    paused: Option<Vec<Input>>,
    paused_at: u64,
    /// The last tick delivered to the scheduler. `slept_ticks` counts the ticks that have passed since.
    last_tick: u64,
    slept_ticks: u64,
    /// When to sync the mark, the file that records how far the log has been written. `None` if the log has not been
    /// written since the last sync.
    mark_due_us: Option<u64>,
}

impl RunningNode {
    /// Converts virtual time to the scheduler's time: milliseconds since the node started.
    fn ms_at(&self, now_us: u64) -> u64 {
        (now_us - self.started_us) / 1000
    }

    /// Returns the log writes that have begun but not completed.
    fn writes_in_flight(&self) -> &[Write] {
        match self.tasks.get(&Lane::Log) {
            Some(Task::Log(LogTask::Append(writes))) => writes,
            _ => &[],
        }
    }
}

/// How a node's clock differs from virtual time.
#[derive(Clone, Copy, Debug)]
struct Clock {
    /// The length of a tick, as a percentage of the normal length.
    tick_percent: u64,
    /// How far the wall clock is ahead.
    ahead_ms: i64,
}

#[derive(Debug)]
struct Node {
    disk: Disk,
    /// Whether the disk is stalled, so that log writes never complete.
    disk_held: bool,
    /// Whether the disk hangs, so that no task completes at all.
    disk_hangs: bool,
    /// Overrides the duration of a write.
    disk_us: Option<u64>,
    low_disk: Option<DiskSpace>,
    has_expired_certificate: bool,
    clock: Clock,
    /// The data directory of a founding member; `None` for a node that joined later.
    bootstrapped: Option<StorageId>,
    /// The offset of a byte in the snapshot that reads back wrong.
    misread_byte: Option<usize>,
    /// The run number. Incremented on each start, so that events from before a restart can be ignored.
    run: u64,
    up: Option<RunningNode>,
    /// Whether the node is switched off. It then ignores attempts to start it.
    is_off: bool,
    /// Whether this replica needs to run: it is a founder of its group, or has been sent a message.
    is_needed: bool,
    /// The data directory and placement that this node's replica of group 1 had at startup.
    first_group_at_start: (StorageId, Placement),
    /// Whether the node started as a new member. Each group has its own simulated disk, so this can differ by group.
    joins: bool,
    work: placed::Work,
    snapshot_gate: SnapshotGate,
    rollback: rollback::RollbackState,
}

/// A simulated cluster. A method that runs a node returns a [`Violation`] if that breaks an invariant.
#[derive(Debug)]
pub struct Cluster {
    options: Options,
    group: GroupId,
    /// The initial placement table, if there are several groups.
    first_table: Option<Table>,
    tick_us: u64,
    rng: StdRng,
    now_us: u64,
    /// Pending events, keyed by time and then by sequence number. Each event is stored with its node's run number.
    queue: BTreeMap<(u64, u64), (u64, Scheduled)>,
    last_event: u64,
    requests_dropped: u64,
    nodes: BTreeMap<NodeId, Node>,
    network: Network,
    checks: Checks,
    readings: clocks::Readings,
    last_ticket: u64,
    /// The last ticket used for an internal request, as opposed to one from a scenario's clients.
    last_internal_ticket: u64,
    acknowledged: BTreeSet<JobId>,
    /// The log entry that created each acknowledged job.
    submitted_at: BTreeMap<JobId, Index>,
    /// How many times the group has been recovered.
    generation: u32,
    is_restored: bool,
    /// The number of jobs that this generation or restored cluster started with.
    jobs_at_base: u64,
    events: Vec<(u64, ClusterEvent)>,
    events_handled: u64,
    /// The node whose disk was damaged most recently. `damaged_at` is the commit index at that time.
    damaged: Option<NodeId>,
    damaged_at: Index,
    /// The node with a corrupt disk.
    corrupt: Option<NodeId>,
    snapshots_lost: u64,
    /// Nodes that announce a log format other than this release's.
    formats: BTreeMap<NodeId, u32>,
    /// The observer, if one is attached.
    watch: Option<ObserverState>,
    /// Requests from simulated programs, each with its reply once that has arrived.
    program_replies: BTreeMap<Ticket, Option<Outcome<Reply>>>,
    /// The key ranges that programs are watching on each node.
    pub(crate) watched: BTreeMap<NodeId, Vec<Span>>,
}

impl Cluster {
    /// Starts all nodes.
    ///
    /// # Errors
    /// If a node does not start.
    pub fn new(options: Options) -> Result<Cluster, Violation> {
        let mut cluster = Cluster::without_nodes(options);
        for id in (1..=cluster.options.nodes).map(NodeId) {
            let node = cluster.add_node(id);
            let first = node.disk.start().map_err(|e| Violation::Storage { node: id, error: e.to_string() })?;
            node.bootstrapped = Some(first.storage);
        }
        for id in cluster.ids() {
            cluster.start(id)?;
        }
        Ok(cluster)
    }

    fn without_nodes(options: Options) -> Cluster {
        Cluster {
            group: GroupId::FIRST,
            first_table: None,
            tick_us: TICK_US,
            rng: StdRng::seed_from_u64(options.seed),
            now_us: 0,
            queue: BTreeMap::new(),
            last_event: 0,
            requests_dropped: 0,
            nodes: BTreeMap::new(),
            network: Network::new(options.conditions.clone()),
            checks: Checks::default(),
            readings: clocks::Readings::default(),
            last_ticket: 0,
            last_internal_ticket: ask::FIRST_INTERNAL_TICKET,
            acknowledged: BTreeSet::new(),
            submitted_at: BTreeMap::new(),
            generation: 0,
            is_restored: false,
            jobs_at_base: 0,
            events: Vec::new(),
            events_handled: 0,
            damaged: None,
            damaged_at: Index(0),
            corrupt: None,
            snapshots_lost: 0,
            formats: BTreeMap::new(),
            watch: None,
            program_replies: BTreeMap::new(),
            watched: BTreeMap::new(),
            options,
        }
    }

    fn add_node(&mut self, id: NodeId) -> &mut Node {
        let Options { seed, segment_bytes, .. } = &self.options;
        self.nodes.entry(id).or_insert_with(|| Node {
            disk: Disk::new(id, *seed, segment_bytes.clone()),
            disk_held: false,
            disk_hangs: false,
            disk_us: None,
            low_disk: None,
            has_expired_certificate: false,
            clock: Clock { tick_percent: 100, ahead_ms: 0 },
            bootstrapped: None,
            misread_byte: None,
            run: 0,
            up: None,
            is_off: false,
            is_needed: false,
            first_group_at_start: Default::default(),
            joins: false,
            work: placed::Work::default(),
            snapshot_gate: SnapshotGate::default(),
            rollback: rollback::RollbackState::default(),
        })
    }

    /// Handles the next event.
    pub fn step(&mut self) -> Result<(), Violation> {
        let done = self.handle_next_event();
        // After a violation, show the observer the final status of every node.
        if let (Err(_), Some(watch)) = (&done, &mut self.watch) {
            watch.request_all_statuses();
        }
        self.notify_observer();
        done
    }

    /// Pops the next event, advances time to it, and passes it to its node.
    fn handle_next_event(&mut self) -> Result<(), Violation> {
        let Some(((at, _), (run, event))) = self.queue.pop_first() else { return Ok(()) };
        self.now_us = at;
        self.events_handled += 1;
        let (node, input) = match event {
            Scheduled::Tick(node) => (node, Input::Tick),
            Scheduled::LinkLost { at, peer } => (at, Input::LinkLost(peer)),
            Scheduled::Reset { at, peer } => (at, Input::PeerGone(peer)),
            Scheduled::Arrive(envelope) => {
                if !self.network.passes(&envelope) || !self.is_up(envelope.to) {
                    return Ok(());
                }
                let to = envelope.to;
                if let Some(watch) = &mut self.watch {
                    watch.record_contact(&envelope, at);
                }
                let arrived = std::iter::once(*envelope).chain(self.take_arrivals(to));
                let inputs =
                    |message: Envelope| self.readings_of(message.from).into_iter().chain([Input::Message(message)]);
                let round = arrived.flat_map(inputs).collect();
                return self.handle(to, round);
            }
            Scheduled::FlashEnds { node, by_ms, crashes } => {
                if crashes {
                    // A message carries its sender's clock as of its arrival. So keep the clock wrong while messages
                    // are in flight.
                    self.crash(node);
                    self.schedule(clocks::FLASH_US, node, Scheduled::FlashEnds { node, by_ms, crashes: false });
                } else {
                    self.step_clock(node, -by_ms);
                }
                return Ok(());
            }
            Scheduled::TaskEnds(node, _) if self.nodes[&node].run != run => return Ok(()),
            Scheduled::TaskEnds(node, lane) => {
                return self.end_task(node, lane).and_then(|()| self.handle(node, Vec::new()));
            }
        };
        // Ignore events that were scheduled before the node last crashed.
        if self.nodes[&node].run != run || !self.is_up(node) {
            return Ok(());
        }
        if !matches!(input, Input::Tick) {
            return self.handle(node, vec![input]);
        }
        self.schedule(self.tick_us * self.nodes[&node].clock.tick_percent / 100, node, Scheduled::Tick(node));
        if self.is_paused(node) {
            return Ok(());
        }
        if self.up_mut(node).and_then(|up| up.mark_due_us.take_if(|due_us| *due_us <= at)).is_some() {
            self.sync_mark(node);
        }
        self.store_witnessed(node);
        let Some(up) = self.up_mut(node) else { return Ok(()) };
        up.slept_ticks += 1;
        // Like a real server, the node sleeps until its next deadline or event.
        if up.slept_ticks < up.scheduler.sleep_ticks(up.last_tick) {
            return Ok(());
        }
        self.run_scheduler(node)
    }

    /// Handles all events of the next `us` microseconds.
    pub fn run_for(&mut self, us: u64) -> Result<(), Violation> {
        let until = self.now_us + us;
        while !self.run_to_event(until)? {}
        Ok(())
    }

    /// Runs until there is a new event for [`Cluster::take_events`], or until the time `until`. Returns whether `until`
    /// was reached.
    pub(crate) fn run_to_event(&mut self, until: u64) -> Result<bool, Violation> {
        let seen = self.events.len();
        while self.queue.first_key_value().is_some_and(|((at, _), _)| *at <= until) {
            self.step()?;
            if self.events.len() > seen {
                return Ok(false);
            }
        }
        self.now_us = until;
        self.notify_observer();
        if let Some(watch) = &mut self.watch {
            watch.catch_up(until);
        }
        Ok(true)
    }

    /// Returns the virtual time since the start, in microseconds.
    #[must_use]
    pub fn now_us(&self) -> u64 {
        self.now_us
    }

    /// Returns the number of events handled so far.
    #[must_use]
    pub fn events(&self) -> u64 {
        self.events_handled
    }

    /// Returns how many messages were lost, duplicated and replayed.
    #[must_use]
    pub fn message_faults(&self) -> &BTreeMap<&'static str, u64> {
        &self.network.counts
    }

    /// Returns the number of snapshots that were discarded as corrupt.
    #[must_use]
    pub fn snapshots_lost(&self) -> u64 {
        self.snapshots_lost
    }

    /// Returns the ids of all nodes, including non-members.
    #[must_use]
    pub fn ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    #[must_use]
    pub fn is_up(&self, id: NodeId) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.up.is_some())
    }

    fn is_paused(&self, id: NodeId) -> bool {
        self.nodes.get(&id).and_then(|n| n.up.as_ref()).is_some_and(|up| up.paused.is_some())
    }

    /// Returns the inputs that accompany each message from a node: its wall clock, its disk and its certificate.
    fn readings_of(&self, id: NodeId) -> [Input; 3] {
        [
            Input::Clock(id, LogTime(self.wall_ms(id))),
            Input::DiskSpace(id, Some(self.disk_space(id)).filter(DiskSpace::is_low)),
            Input::CertificateExpired(id, self.nodes.get(&id).is_some_and(|node| node.has_expired_certificate)),
        ]
    }

    fn wall_ms(&self, id: NodeId) -> u64 {
        let ahead_ms = self.nodes.get(&id).map_or(0, |node| node.clock.ahead_ms);
        (EPOCH_MS + self.now_us / 1000).saturating_add_signed(ahead_ms)
    }

    fn disk_space(&self, id: NodeId) -> DiskSpace {
        let free_bytes = self.drive(id).and_then(Drive::free_bytes).map_or(1 << 50, |bytes| bytes as u64);
        let measured = DiskSpace { free_bytes, limit_bytes: self.options.free_bytes_min };
        self.nodes.get(&id).and_then(|node| node.low_disk).unwrap_or(measured)
    }

    fn up_mut(&mut self, id: NodeId) -> Option<&mut RunningNode> {
        self.nodes.get_mut(&id)?.up.as_mut()
    }

    /// Returns a node's scheduler, if the node is up.
    #[must_use]
    pub fn scheduler(&self, id: NodeId) -> Option<&Scheduler> {
        self.nodes.get(&id)?.up.as_ref().map(|up| &up.scheduler)
    }

    /// Returns a node's replica, if the node is up.
    #[must_use]
    pub fn replica(&self, id: NodeId) -> Option<&Replica> {
        self.scheduler(id).map(Scheduler::replica)
    }

    /// Returns a node's drive, so that the caller can schedule faults on it, or damage it while the node is down.
    #[must_use]
    pub fn drive(&self, id: NodeId) -> Option<&Drive> {
        self.nodes.get(&id).map(|node| node.disk.drive())
    }

    /// Returns the leader with the highest term among the nodes that are up.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        let leaders = self.ids().into_iter().filter_map(|id| Some((self.replica(id)?.raft(), id)));
        leaders
            .filter(|(raft, _)| raft.role() == RoleKind::Leader)
            .max_by_key(|(raft, _)| raft.term())
            .map(|(_, id)| id)
    }

    /// Returns all nodes that consider themselves leader, including stale leaders.
    #[must_use]
    pub fn leaders(&self) -> Vec<NodeId> {
        let leads = |id: &NodeId| self.replica(*id).is_some_and(|r| r.raft().role() == RoleKind::Leader);
        self.ids().into_iter().filter(leads).collect()
    }

    /// Returns the jobs whose submission was acknowledged.
    #[must_use]
    pub fn acknowledged(&self) -> &BTreeSet<JobId> {
        &self.acknowledged
    }

    /// Returns the highest index that was ever committed.
    #[must_use]
    pub fn committed(&self) -> Index {
        self.checks.committed()
    }

    /// Returns all entries that were ever committed.
    pub(crate) fn committed_entries(&self) -> &[raftdeck_raft::Entry] {
        self.checks.committed_entries()
    }

    /// Returns the names of the `Logged` variants that occur among the committed job operations.
    pub(crate) fn committed_operations(&self) -> BTreeSet<String> {
        let commands = self.committed_entries().iter().filter_map(|entry| match &entry.kind {
            EntryKind::Command(bytes) => Command::decode(bytes).ok(),
            EntryKind::Noop | EntryKind::Membership(_) => None,
        });
        let calls = Vec::from_iter(commands.flat_map(|command| command.calls));
        let mut kinds = HashSet::new();
        let names = calls.iter().filter_map(|call| {
            let GroupOp::Jobs(op) = &call.op else { return None };
            let form = Logged::of(op, call.user.as_deref());
            // A variant's name is the start of its debug output. Format each variant only once.
            if kinds.insert(discriminant(&form)) {
                format!("{form:?}").split('(').next().map(String::from)
            } else {
                None
            }
        });
        names.collect()
    }

    /// Returns a number that changes each time the node starts.
    pub(crate) fn run_number(&self, id: NodeId) -> u64 {
        self.nodes[&id].run
    }

    /// Takes the events since the last call, each with its time.
    pub fn take_events(&mut self) -> Vec<(u64, ClusterEvent)> {
        self.notify_observer();
        if let Some(watch) = &mut self.watch {
            watch.reset_event_position();
        }
        std::mem::take(&mut self.events)
    }

    /// Records an event for [`Cluster::take_events`].
    fn record_event(&mut self, what: ClusterEvent) {
        self.events.push((self.now_us, what));
    }

    /// Queues an event to happen after `after_us`, and records the node's current run number with it.
    fn schedule(&mut self, after_us: u64, node: NodeId, event: Scheduled) {
        let run = self.nodes.get(&node).map_or(0, |n| n.run);
        self.last_event += 1;
        self.queue.insert((self.now_us + after_us, self.last_event), (run, event));
    }
}
