//! The scheduler drives the [`Replica`] of one group on one node, and decides when each piece of work runs.
//!
//! The scheduler has no clock and does no I/O. Its *host*, either the server's driver or the simulator, reports what
//! has happened, calls [`Scheduler::run`], and carries out the [`Output`]:
//!
//! ```text
//! request, input, tick, finished ──> run ──> tasks for the disk, messages, responses, events
//!                          ^                   │
//!                          └───────────────────┘
//! ```
//!
//! | part | decides |
//! |---|---|
//! | `request_queue` | which requests wait: for a batch, for a leader, or under backpressure |
//! | `state_writes` | when the state database is written |
//! | `retention` | which settings enter the log, and when finished jobs are deleted |
//! | `sending`, `thawing`, `receiving` | snapshots and backups, and what is kept for them |
//! | `archive_reads` | when old entries are read for a follower |
//! | `space` | which writes stop when the disk is almost full |
//! | `collecting` | when segments are emptied and removed |
//! | `scrubbing`, `repair` | when records are checked, and which peer is asked for a corrupt one |
//! | `resync`, `replacement` | whether a replica may be discarded, and the steps that replace it |
//! | `rollback` | when a group stops voting because another has found its node rolled back |
//! | `handover` | when a leader with a bad disk or slow links lets another node lead |
//! | `distance` | whether another voter has much faster links to a majority |
//! | `sleep` | how long the host may sleep if nothing happens |
//! | `budget` | this group's share of each node's memory |
//!
//! Invariants:
//! - at most one task of each kind is in flight. Log writes that queue up meanwhile are batched into one transaction;
//! - the state database is not written between the end of a snapshot transfer and the installation, or after a failed
//!   write. In both cases, the changes in memory no longer follow on from the database;
//! - a replica that is being replaced handles no input, and the replacement starts only when the disk is idle;
//! - the data retained for a follower or a backup is bounded. At the bound, we give up on the follower or backup
//!   instead of refusing clients.

mod api_reach;
mod archive_reads;
mod budget;
mod collecting;
mod context;
mod distance;
mod handover;
mod message;
mod receiving;
mod repair;
mod replacement;
mod request;
mod request_queue;
mod resync;
mod retention;
mod rollback;
mod run;
mod scrubbing;
mod sending;
mod settings;
mod sleep;
mod space;
mod state_writes;
mod thawing;

use std::collections::BTreeMap;

use bytes::Bytes;
use raftdeck_placement::{Reconciler, Table};
use raftdeck_raft::{Body, Database, Envelope, GroupId, Index, NodeId, Rejection, Restart, Witnessed, Write};
use raftdeck_shared::{cluster::JobSettings, wire::DiskSpace};
use raftdeck_state_machine::LogFormat;
use raftdeck_types::{LogTime, Uptime};

use self::{
    archive_reads::ArchiveReads,
    collecting::Collecting,
    context::Context,
    handover::Handover,
    message::Message,
    receiving::Receiving,
    repair::Repairs,
    replacement::{Reason, Replacement},
    request_queue::RequestQueue,
    resync::{Grants, Resync},
    retention::Retention,
    rollback::Rollbacks,
    scrubbing::Scrubbing,
    sending::Sending,
    space::SpaceGuard,
    state_writes::StateWrites,
};
pub use self::{
    budget::Budget,
    context::Output,
    repair::release_unreadable,
    request::{Answer, Control, Proposal, Request, Response},
    rollback::RollbackAlarm,
    settings::{Pacing, Settings},
    space::SnapshotGate,
};
use crate::{
    config::ConfigSources,
    group::{Guard, Input, Machine, Refused, Replica, Ticket, bootstrap::BootstrapState, placement},
    storage::{
        StorageError,
        tasks::{Access, Done, FileDone, LogDone, StateDone},
    },
};

/// Drives one replica and schedules its disk tasks. See the module documentation.
#[derive(Debug)]
pub struct Scheduler {
    cx: Context,
    /// When the replica was created. The replica's own clock counts from this time.
    replica_since_ms: Uptime,
    /// True if the last round may have left jobs for waiting claims.
    may_wake: bool,
    has_ticked: bool,
    in_flight: InFlight,
    /// Log writes queued behind the write in flight.
    log_writes: Vec<Write>,
    /// The memory that each node has for the jobs and keys of all its replicas.
    node_memory: BTreeMap<NodeId, u64>,
    requests: RequestQueue,
    state_writes: StateWrites,
    retention: Retention,
    sending: Sending,
    receiving: Receiving,
    archive_reads: ArchiveReads,
    space_guard: SpaceGuard,
    collecting: Collecting,
    scrubbing: Scrubbing,
    repairs: Repairs,
    resync: Resync,
    grants: Grants,
    rollbacks: Rollbacks,
    handover: Handover,
    reconciler: Reconciler,
    /// Why the replica must be replaced. Set until the replacement can start.
    to_replace: Option<Reason>,
    replacement: Option<Replacement>,
}

/// The kinds of tasks that the host is performing.
#[derive(Debug, Default, PartialEq, Eq)]
struct InFlight {
    log: bool,
    state: bool,
    file: bool,
}

/// The health of a replica's storage, as reported to operators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// Records for which no peer has sent a good copy yet.
    pub corrupt_records: usize,
    /// Records that were rewritten from a peer's copy.
    pub repaired_records: u64,
    /// The replica cannot store entries until it gets a snapshot or more disk space.
    pub is_held_up: bool,
    /// The size of a snapshot that this follower needs but has no room for.
    pub oversized_snapshot_bytes: Option<u64>,
    /// A follower of this leader that responds, but has failed to store the snapshot we offered it.
    pub stuck_follower: Option<NodeId>,
    /// How many jobs `keep_finished_mb` recently deleted from queues with their own retention.
    pub jobs_deleted_early: u64,
}

/// Inputs from the host. They take effect in the next [`Scheduler::run`].
impl Scheduler {
    /// Creates a scheduler from the state found on disk. The host must pass monotonic times that count from now.
    #[must_use]
    pub fn new(settings: Settings, found: Restart, machine: Machine, disk: DiskSpace) -> Scheduler {
        let mut scheduler = Scheduler::with_context(Context::new(settings, found, machine, disk));
        scheduler.set_node_memory(scheduler.cx.settings.raft.id, scheduler.cx.settings.budget.state_bytes);
        scheduler
    }

    fn with_context(cx: Context) -> Scheduler {
        Scheduler {
            replica_since_ms: cx.now,
            may_wake: false,
            has_ticked: false,
            in_flight: InFlight::default(),
            log_writes: Vec::new(),
            node_memory: BTreeMap::new(),
            requests: RequestQueue::default(),
            state_writes: StateWrites::default(),
            retention: Retention::default(),
            sending: Sending::default(),
            receiving: Receiving::default(),
            archive_reads: ArchiveReads::default(),
            space_guard: SpaceGuard::default(),
            collecting: Collecting::default(),
            scrubbing: Scrubbing::default(),
            repairs: Repairs::default(),
            resync: Resync::default(),
            grants: Grants::default(),
            rollbacks: Rollbacks::new(&cx),
            handover: Handover::default(),
            reconciler: cx.settings.reconciler(),
            to_replace: None,
            replacement: None,
            cx,
        }
    }

    /// Queues a request. The response will carry the same ticket.
    ///
    /// # Errors
    /// Returns an error if the request is refused immediately. No further response follows.
    pub fn request(&mut self, ticket: Ticket, request: Request) -> Result<(), Refused> {
        match request {
            Request::Op(proposal) => self.requests.add_operation(ticket, proposal),
            Request::Control(control) => self.requests.add_control(ticket, control),
            Request::Backup => self.sending.add_backup(&self.cx, ticket),
            Request::Repair(record) => self.repairs.add_waiter(&mut self.cx, ticket, &record),
            Request::WriteThrough(index) => {
                self.state_writes.write_through(index);
                self.cx.respond(ticket, Ok(Answer::Index(index)));
                Ok(())
            }
            Request::Recover(_) if self.to_replace.is_some() => {
                Err(Refused::AskAgain("the replica is being replaced".into()))
            }
            Request::Recover(order) => {
                self.to_replace = Some(Reason::Recover(ticket, order));
                Ok(())
            }
        }
    }

    /// Queues a message from a peer, or another network or clock event.
    pub fn input(&mut self, input: Input) {
        // To its peers, a replica that is being replaced is down.
        if self.replacement.is_some() && matches!(input, Input::Message(_) | Input::Clock(..)) {
            return;
        }
        if let Input::Message(envelope) = &input {
            match &envelope.body {
                Body::Repair(bytes) => return self.message_received(envelope, bytes),
                Body::Append(append) if self.space_guard.drops_append(&mut self.cx, append) => return,
                Body::Appended { .. } | Body::Rejected(Rejection { wants_snapshot: None, .. }) => {
                    self.sending.follower_responded(envelope.from);
                }
                Body::SnapshotOffer(meta) => self.receiving.note_origin(meta.id(), envelope.origin),
                // The follower can store a snapshot now, but the one we made for it is gone.
                Body::SnapshotWanted { .. } if !self.sending.is_frozen() => {
                    self.sending.follower_responded(envelope.from);
                }
                _ => {}
            }
        }
        // The link has just been opened or closed. If we are the witness of the peer's rollback, its other groups must
        // learn of that before their first election.
        if let Input::LinkLost(peer) = input
            && self.cx.settings.has_other_groups
        {
            self.cx.inputs.push(Input::Remind(peer));
        }
        self.cx.inputs.push(input);
    }

    /// Restores what the replica knew about the disks of its peers. The host reads this from `storage::witnessed` at
    /// the start, and writes the replica's knowledge there when it changes.
    pub fn set_witnessed(&mut self, witnessed: Witnessed) {
        self.cx.replica.set_witnessed(witnessed);
    }

    /// Reports that `count` ticks have passed. `unix_ms` is the wall clock. `has_slept` means that the process was
    /// suspended for an election timeout.
    pub fn tick(&mut self, count: u64, has_slept: bool, unix_ms: LogTime, disk: DiskSpace) {
        self.cx.disk = disk;
        if self.replacement.is_some() {
            return;
        }
        self.has_ticked = true;
        self.handover.count_ticks(count, self.is_state_busy());
        let node = self.cx.raft().id();
        let readings = [Input::Clock(node, unix_ms), Input::DiskSpace(node, disk.is_low().then_some(disk))];
        let skipped = (count > 1).then(|| Input::SkippedTicks(count - 1));
        let ticks = has_slept.then_some(Input::Slept).into_iter().chain(readings).chain(skipped).chain([Input::Tick]);
        // The ticks go first, because they passed before the other inputs arrived.
        self.cx.inputs.splice(..0, ticks);
    }

    /// Tells `leader` that the host could not reach its api port.
    pub fn forward_failed(&mut self, leader: NodeId) {
        self.cx.send(leader, &Message::ForwardFailed);
    }

    /// Reports that a peer has connected. `state_bytes` is the peer's memory for jobs and keys, or 0 if unknown.
    pub fn hello(&mut self, peer: NodeId, format: LogFormat, state_bytes: u64) {
        self.cx.replica.peer_reads(peer, format);
        // A peer that missed a recovery must learn of it before the peer's first election timeout.
        if self.cx.raft().was_recovered() {
            self.cx.inputs.push(Input::Connected(peer));
        }
        self.sending.follower_responded(peer);
        if state_bytes > 0 {
            self.set_node_memory(peer, state_bytes);
        }
    }

    /// Updates the declared handlers and the limits of the key-value store.
    pub fn set_guard(&mut self, guard: Guard) {
        self.cx.replica.set_guard(guard.clone());
        self.cx.settings.guard = guard;
    }

    /// Updates the configuration after a change to a file, to the settings in group 1's log, or to a peer's report.
    pub fn set_config(&mut self, config: ConfigSources) {
        self.cx.settings.config = Some(config);
        self.retention.config_changed();
    }

    /// Reports that a task has finished. After a task on the state database, the host must call [`Scheduler::run`]
    /// before anyone reads the replica, because the database may have been replaced.
    pub fn finished(&mut self, now: Uptime, done: Done) {
        self.cx.now = now;
        let in_flight = match done {
            Done::Log(_) => &mut self.in_flight.log,
            Done::State(_) => &mut self.in_flight.state,
            Done::File(_) => &mut self.in_flight.file,
        };
        assert!(*in_flight, "a task has ended that was not in flight");
        *in_flight = false;
        if let Some(replacement) = self.replacement.as_mut().filter(|replacement| replacement.has_begun()) {
            return replacement.finished(&mut self.cx, done);
        }
        match done {
            Done::Log(LogDone::Appended(seq)) => self.cx.inputs.push(Input::Persisted(seq)),
            Done::Log(LogDone::Read(entries)) => self.archive_reads.read_finished(&mut self.cx, entries),
            Done::Log(LogDone::Moved) => self.collecting.task_finished(),
            Done::Log(LogDone::Deleted(_)) => unreachable!("only a replacement deletes the log"),
            Done::State(done) => self.state_task_finished(done),
            Done::File(done) => self.file_task_finished(done),
        }
    }

    /// Moves this group one step towards the placement table. With several groups, the host calls this between runs,
    /// about ten times a second. `others` lists the memory that each other group with queues uses on this node.
    pub fn follow_table(
        &mut self,
        now: Uptime,
        table: &Table,
        bootstrap_state: &BootstrapState,
        others: &[(GroupId, u64)],
    ) {
        if self.is_replacing() || !self.cx.inputs.is_empty() {
            return;
        }
        let is_disk_idle = self.is_disk_idle();
        let Context { replica, settings, inputs, .. } = &mut self.cx;
        for (&node, &bytes) in &self.node_memory {
            let limit =
                settings.budget.limit_by_table(table, (settings.group, settings.raft.id), (node, bytes), others);
            replica.set_memory_limit(node, limit);
        }
        bootstrap_state.apply_to(replica, table);
        let step = placement::next_input(
            &mut self.reconciler,
            replica,
            table,
            now.to_replica(self.replica_since_ms),
            Ticket::OWN,
        );
        if is_disk_idle && placement::has_moved_away(replica, table) {
            self.begin_replacement(Reason::MovedAway);
        } else {
            inputs.extend(step);
        }
    }

    /// Caches key values that were read for a client, evicting older values.
    pub fn keep_values(&mut self, values: &[(u64, Bytes)]) {
        self.cx.replica.keep_values(values);
    }

    /// Records a node's memory for jobs and keys, and passes this group's share of it to the replica.
    fn set_node_memory(&mut self, node: NodeId, bytes: u64) {
        if self.node_memory.insert(node, bytes) != Some(bytes) {
            let share = self.cx.settings.budget.share(self.cx.settings.group, bytes, 0);
            self.cx.replica.set_memory_limit(node, share);
        }
    }

    /// Handles a [`Message`] from a peer's scheduler.
    fn message_received(&mut self, envelope: &Envelope, bytes: &[u8]) {
        // Ids and indexes are only comparable between logs with the same origin.
        if envelope.origin != self.cx.raft().origin() {
            return;
        }
        let Some(message) = Message::decode(bytes) else { return };
        let peer = envelope.from;
        match message {
            Message::CopyWanted(record) => self.repairs.copy_wanted(peer, record),
            Message::Copy(record, copy) => self.repairs.copy_received(peer, record, copy),
            Message::ResyncWanted { asked_ms } => {
                // If our own state is corrupt, we cannot resync the follower, and we may need the follower's copies.
                if !self.cx.condition().needs_new_database() && self.repairs.is_empty() {
                    self.grants.request_received(&mut self.cx, &mut self.sending, peer, asked_ms);
                }
            }
            Message::Ping { sent_ms, wants_comparison } => {
                self.handover.distance.ping_received(&mut self.cx, peer, sent_ms, wants_comparison);
            }
            Message::Pong { sent_ms, is_near_majority } => {
                self.handover.distance.pong_received(&self.cx, peer, sent_ms, is_near_majority);
            }
            Message::SizeWanted => {
                // The size is unknown (0) until the first write.
                if let snapshot_bytes @ 1.. = self.cx.state_size.used_bytes {
                    self.cx.send(peer, &Message::Size { snapshot_bytes });
                }
            }
            // Our database is still shrinking, which may free enough space without a snapshot.
            Message::Size { .. } if self.state_writes.is_shrinking => {}
            Message::Size { snapshot_bytes } => self.space_guard.compare_sizes(&mut self.cx, snapshot_bytes),
            Message::ForwardFailed => {
                self.handover.api_reach.complaint_received(peer, self.cx.raft().membership(), self.cx.now);
            }
            Message::Unfit => self.handover.peer_is_unfit(&self.cx, peer),
            Message::ResyncGranted { asked_ms } => self.resync.granted(envelope.term, asked_ms),
        }
    }

    /// Passes the result of a state database task to the part of the scheduler that needs it.
    fn state_task_finished(&mut self, done: StateDone) {
        let cx = &mut self.cx;
        self.handover.state_task_finished();
        match done {
            StateDone::Written { changes, has_more, size, wal_bytes, expired, rules } => {
                cx.state_size = size;
                self.collecting.task_finished();
                self.state_writes.written(cx, changes.as_deref(), has_more, !expired.expiries.is_empty());
                self.retention.record_expired(cx, expired, rules);
                self.sending.limit_wal(cx, wal_bytes);
            }
            StateDone::Loaded { seqs, values } => {
                if !cx.replica.take_awaited(&seqs, &values) {
                    self.found_corruption(
                        StorageError::Corrupt("the state database lacks the value of a key".into()),
                        Access::Load,
                    );
                }
            }
            StateDone::Scrubbed(scrubbed) => {
                self.scrubbing.advance(cx, scrubbed.next, scrubbed.bytes);
                self.repairs.add_all(cx, scrubbed.corrupt);
            }
            StateDone::Moved(corrupt) => {
                self.collecting.task_finished();
                self.repairs.add_all(cx, corrupt);
            }
            StateDone::CopyRead { peer, record, copy: Some(copy) } => cx.send(peer, &Message::Copy(record, copy)),
            StateDone::Checked { record, peer, verdict } => self.repairs.checked(cx, &record, peer, verdict),
            StateDone::Frozen { bytes } => self.sending.frozen(bytes),
            StateDone::Installed => {
                self.receiving.installed(cx);
                self.database_replaced();
            }
            StateDone::Rewritten if !cx.condition().can_use_database() => {
                self.to_replace.get_or_insert(Reason::Rewritten);
            }
            StateDone::Rewritten => {
                self.resync.rewritten(cx);
                self.scrubbing = Scrubbing::default();
            }
            StateDone::Corrupt(error, access) => self.found_corruption(error, access),
            StateDone::CopyRead { copy: None, .. } | StateDone::Ended => {}
            StateDone::Recovered(_) => unreachable!("only a replacement recovers a group"),
        }
    }

    /// Passes the result of a file task to the part of the scheduler that needs it.
    fn file_task_finished(&mut self, done: FileDone) {
        let cx = &mut self.cx;
        match done {
            FileDone::Sealed(sealed) => self.sending.sealed(cx, sealed),
            // If the file was thawed during the seal, the error does not mean that it is corrupt.
            FileDone::NotSealed { .. } if !self.sending.is_sealing() => {}
            FileDone::NotSealed { error, corrupt } => {
                // Corruption that names no record is in the structure of the database, so copies of records cannot
                // repair it.
                let is_structural = corrupt.is_empty() && error.is_corruption();
                self.repairs.add_all(cx, corrupt.iter().cloned());
                let may_be_repaired = self.repairs.may_repair_soon(cx, &corrupt);
                if self.sending.not_sealed(cx, &error) && !may_be_repaired {
                    self.handover.transfer_leadership(cx, "it cannot make a snapshot");
                }
                if is_structural {
                    self.resync.note_corruption(cx, error);
                }
            }
            FileDone::ChunkRead { to, id, chunk } => self.sending.chunk_read(cx, to, id, chunk),
            FileDone::Begun { meta, stored, state_bytes } => self.receiving.begun(cx, meta, stored, state_bytes),
            FileDone::Stored { id, stored, growth_bytes } => self.receiving.stored(cx, id, stored, growth_bytes),
            FileDone::Checkpointed => self.sending.checkpointed(),
            FileDone::Discarded => {}
            FileDone::SegmentsRemoved => self.collecting.task_finished(),
            FileDone::RoomMade => self.receiving.space_freed(cx),
            FileDone::Verified { meta, machine } => self.receiving.verified(cx, meta, machine),
        }
    }

    /// Starts the cheapest repair that can work: fetch one record from a peer, rebuild from our own log, or, as a last
    /// resort, resync.
    fn found_corruption(&mut self, error: StorageError, access: Access) {
        match (error, access) {
            (StorageError::CorruptRecord(record, _), Access::Load) => self.repairs.add_blocking(&mut self.cx, record),
            (StorageError::CorruptRecord(record, _), Access::Background) => {
                self.repairs.add_all(&mut self.cx, [record]);
            }
            (error, Access::Background) => self.resync.note_corruption(&mut self.cx, error),
            (error, Access::Write | Access::Load) => {
                self.cx.replica.set_database(Database::Failed);
                self.resync.note_corruption(&mut self.cx, error);
            }
        }
    }

    /// Resets everything that referred to the old state database, after the file has been replaced.
    fn database_replaced(&mut self) {
        self.sending.database_replaced(&mut self.cx);
        self.repairs.database_replaced(&mut self.cx);
        self.scrubbing = Scrubbing::default();
        self.resync.database_replaced(&mut self.cx);
    }
}

/// Queries for the host.
impl Scheduler {
    /// Whether the host must call [`Scheduler::run`] again without waiting for an event.
    #[must_use]
    pub fn has_work(&self) -> bool {
        if self.replacement.is_some() {
            return self.is_disk_idle();
        }
        !self.cx.inputs.is_empty()
            || self.may_wake
            || self.cx.replica.has_unapplied()
            || self.requests.has_due(&self.cx, self.delays_new_data())
    }

    #[must_use]
    pub fn replica(&self) -> &Replica {
        &self.cx.replica
    }

    /// Returns the index of the last entry that the state database reflects.
    #[must_use]
    pub fn persisted(&self) -> Index {
        self.cx.persisted
    }

    /// Returns the retention rules that this replica would use as leader to find expired jobs.
    #[must_use]
    pub fn retention_rules(&self) -> &JobSettings {
        &self.cx.retention_rules
    }

    /// Returns the inputs queued for the next run, not including requests.
    #[must_use]
    pub fn inputs(&self) -> &[Input] {
        &self.cx.inputs
    }

    #[must_use]
    pub fn is_disk_idle(&self) -> bool {
        self.in_flight == InFlight::default() && self.log_writes.is_empty()
    }

    #[must_use]
    pub fn is_replacing(&self) -> bool {
        self.to_replace.is_some() || self.replacement.is_some()
    }

    #[must_use]
    pub fn health(&self) -> Health {
        Health {
            corrupt_records: self.repairs.len(),
            repaired_records: self.repairs.repaired,
            is_held_up: self.receiving.is_active() || self.space_guard.is_dropping_appends(&self.cx),
            oversized_snapshot_bytes: self.receiving.oversized_snapshot_bytes(&self.cx),
            stuck_follower: self.sending.stuck_follower(&self.cx),
            jobs_deleted_early: self.retention.jobs_deleted_early(self.cx.now),
        }
    }
}
