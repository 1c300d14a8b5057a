//! One run of the scheduler: give the replica a round, check the health of the disk, and choose the next tasks.

use raftdeck_raft::{Restart, SnapshotTask};
use raftdeck_types::Uptime;

use super::{
    Scheduler,
    context::Output,
    replacement::{Reason, Replacement},
    request::Answer,
};
use crate::{
    group::{Effects, Machine, Refused, Ticket},
    storage::tasks::{FileTask, LogTask, StateTask, Task},
};

impl Scheduler {
    /// Lets the replica handle all queued inputs in one round, and starts the tasks that are due.
    ///
    /// `is_gone` reports whether a request's caller has disconnected. If so, that request gets no response.
    pub fn run(&mut self, now: Uptime, mut is_gone: impl FnMut(Ticket) -> bool) -> Output {
        self.cx.now = now;
        let has_ticked = std::mem::take(&mut self.has_ticked);
        if self.replacement.is_none() {
            if self.retention.update(&mut self.cx) {
                self.state_writes.force_next_write();
            }
            let delays_new_data = self.delays_new_data();
            self.requests.admit(&mut self.cx, has_ticked, delays_new_data, &mut is_gone);
            self.rollbacks.before_round(&mut self.cx);
            self.round(is_gone);
            self.rollbacks.after_round(&self.cx);
            self.supervise();
            self.collecting.supervise(&self.cx, has_ticked);
        }
        self.begin_log_task();
        if self.replacement.is_some() {
            self.continue_replacement();
        } else {
            self.begin_tasks(has_ticked);
        }
        std::mem::take(&mut self.cx.output)
    }

    /// Lets the replica handle the queued inputs (a *round*), and distributes the effects.
    fn round(&mut self, is_gone: impl FnMut(Ticket) -> bool) {
        assert!(self.replacement.is_none(), "a replica that is being replaced handles input");
        let cx = &mut self.cx;
        let has_new_work = !cx.inputs.is_empty() || cx.replica.has_unapplied();
        if !has_new_work && !self.may_wake {
            return;
        }
        cx.replica.keep_log(self.sending.log_hold(cx));
        let effects = cx.replica.handle_for(cx.now.to_replica(self.replica_since_ms), cx.inputs.drain(..), is_gone);
        // Only ask for another round if this one had new inputs or entries.
        self.may_wake = has_new_work && cx.replica.can_wake();
        self.requests.note_leader(cx);

        // Queue the writes and snapshot work as disk tasks, and pass everything else on to the host.
        let Effects { write, send, send_archived, replies, answers, snapshots, events, diverged } = effects;
        self.log_writes.extend(write);
        cx.output.send.extend(send);
        self.archive_reads.add(send_archived);
        cx.output.events.extend(events);
        cx.output.garbage = cx.replica.take_replaced();
        for (ticket, reply) in replies {
            cx.respond(ticket, reply.map(Answer::Applied));
        }
        for (ticket, answer) in answers {
            cx.respond(ticket, answer.map(Answer::Index));
        }
        for task in snapshots {
            match task {
                SnapshotTask::Take { at_least } => self.sending.snapshot_wanted(at_least),
                SnapshotTask::Read { to, id, offset } => self.sending.chunk_wanted(cx, to, id, offset),
                SnapshotTask::Begin(meta) => self.receiving.offered(meta),
                SnapshotTask::Store(chunk) => self.receiving.store(chunk),
                SnapshotTask::Install(meta) => self.receiving.verify(meta),
            }
        }
        cx.output.diverged = diverged;
        // A diverged replica must be replaced. That overrides a pending recovery, whose caller we refuse.
        let Some(index) = diverged else { return };
        let overridden = self.to_replace.replace(Reason::Diverged(index));
        if let Some(Reason::Recover(ticket, _)) = overridden {
            cx.respond(
                ticket,
                Err(Refused::NotNow("the state of this replica differs from that of a majority".into())),
            );
        }
    }

    /// Handles timeouts and disk problems.
    fn supervise(&mut self) {
        self.handover.distance.supervise(&mut self.cx);
        let unfit_reason = self.unfit_reason();
        let cx = &mut self.cx;
        let overdue = self.repairs.overdue(cx).cloned();
        self.resync.set_overdue(cx, overdue);
        self.repairs.ask_peers(cx);
        self.sending.supervise(cx);
        self.state_writes.has_stuck_follower = self.sending.stuck_follower(cx).is_some();
        self.receiving.supervise(cx);
        self.handover.update_unfit_nodes(cx, unfit_reason);
        if self.receiving.is_installing() {
            return; // The snapshot replaces the replica first.
        }
        let resync = if self.receiving.needs_own_space(cx) { Some(Reason::NoRoom) } else { self.resync.ask_leader(cx) };
        if let Some(reason) = self.to_replace.take().or(resync).or_else(|| self.resync.reason_to_rebuild(cx)) {
            self.begin_replacement(reason);
        }
    }

    /// Returns the reason why this node should not lead, if any.
    fn unfit_reason(&self) -> Option<&'static str> {
        if self.cx.condition().needs_new_database() {
            Some("its state database is corrupt")
        } else if self.handover.is_state_hanging(&self.cx) || self.sending.is_checkpoint_hanging(&self.cx) {
            Some("its state database hangs")
        } else if !self.cx.disk.has_room_for(0) {
            Some("its disk is almost full")
        } else if self.cx.replica.has_expired_certificate() {
            Some("its certificate has expired")
        } else if self.handover.distance.is_distant() {
            Some("its links to a majority are slow")
        } else if self.handover.api_reach.is_unreachable(self.cx.now) {
            Some("a majority cannot reach its api port")
        } else if !self.cx.leads() && self.cx.replica.has_apply_backlog() {
            // As leader, we could not answer until we caught up. An existing leader limits its backlog by backpressure.
            Some("its state database is far behind its log")
        } else {
            None
        }
    }

    pub(super) fn is_state_busy(&self) -> bool {
        self.in_flight.state || self.sending.holds_writes()
    }

    /// Returns whether to apply backpressure until the state database's current task ends. Without backpressure, each
    /// write would be larger than the last, and would delay log flushes for seconds.
    fn is_state_behind(&self) -> bool {
        self.is_state_busy() && self.cx.replica.is_state_behind()
    }

    /// Returns whether this leader delays requests that add data. Claims, renewals and results are never delayed,
    /// because leases keep running.
    pub(super) fn delays_new_data(&self) -> bool {
        self.cx.leads() && self.is_state_behind()
    }

    /// Returns whether this follower delays its log writes, and with them its acknowledgements. Without a leader we
    /// never delay, because the write may be a vote.
    fn delays_log_writes(&self) -> bool {
        let replica = &self.cx.replica;
        // A replica that cannot write its state keeps serving its group while its log fits in memory.
        let is_full = || !replica.condition().can_use_database() && replica.memory_use().reaches_percent(100);
        self.replacement.is_none()
            && !self.cx.leads()
            && (self.is_state_behind() || is_full())
            && replica.raft().has_recent_contact()
    }

    /// Starts the next log task, if none is in flight: a read for a lagging follower, all queued writes, or else a
    /// move out of a segment.
    fn begin_log_task(&mut self) {
        if self.in_flight.log {
            return;
        }
        let is_write_waiting = !self.log_writes.is_empty() && !self.delays_log_writes();
        if self.replacement.is_none()
            && let Some(read) = self.archive_reads.next_task(is_write_waiting)
        {
            self.begin(Task::Log(read));
        } else if is_write_waiting {
            let writes = std::mem::take(&mut self.log_writes);
            self.begin(Task::Log(LogTask::Append(writes)));
        } else if self.replacement.is_none()
            && let Some(task) = self.collecting.next_log_task()
        {
            self.begin(Task::Log(task));
        }
    }

    /// Starts the next state database task and the next file task, unless one of that kind is in flight.
    fn begin_tasks(&mut self, has_ticked: bool) {
        if !self.is_state_busy()
            && let Some(task) = self.next_state_task(has_ticked)
        {
            self.state_writes.note_task(&task);
            self.begin(Task::State(task));
        }
        if !self.in_flight.file
            && let Some(task) = self.next_file_task()
        {
            self.begin(Task::File(task));
        }
    }

    fn next_file_task(&mut self) -> Option<FileTask> {
        let task = self.collecting.next_file_task().or_else(|| self.receiving.next_file_task());
        // Don't read the database file if it is about to be replaced.
        if self.receiving.is_installing() { task } else { task.or_else(|| self.sending.next_file_task(&self.cx)) }
    }

    /// Chooses the next state database task. Writes alternate with all other work, so that neither starves under load.
    fn next_state_task(&mut self, has_ticked: bool) -> Option<StateTask> {
        if self.receiving.is_installing() {
            return self.receiving.next_state_task(&self.cx);
        }
        if self.state_writes.was_last_task_a_write() {
            self.next_other_task().or_else(|| self.state_writes.next_task(&mut self.cx, has_ticked))
        } else {
            self.state_writes.next_task(&mut self.cx, has_ticked).or_else(|| self.next_other_task())
        }
    }

    /// Returns the most urgent state database task other than a write. Values that the next entry needs come first.
    fn next_other_task(&mut self) -> Option<StateTask> {
        let cx = &self.cx;
        if !cx.replica.awaited().is_empty() && cx.condition().can_use_database() && !self.repairs.blocks_apply() {
            return Some(StateTask::LoadValues(cx.replica.awaited().to_vec()));
        }
        if !self.sending.uses_file()
            && let Some(rewrite) = self.resync.next_task(cx)
        {
            return Some(rewrite);
        }
        self.sending
            .next_state_task(cx, self.state_writes.is_shrinking)
            .or_else(|| self.repairs.next_task())
            .or_else(|| self.collecting.next_state_task())
            .or_else(|| self.scrubbing.next_task(cx))
    }

    /// Hands a task to the host, and marks its kind as in flight.
    fn begin(&mut self, task: Task) {
        if matches!(task, Task::State(StateTask::Write { .. })) {
            let is_current = self.cx.condition().can_use_database() && !self.receiving.is_installing();
            assert!(is_current, "the changes in memory do not continue the state database");
        }
        if self.replacement.as_ref().is_some_and(Replacement::has_begun) {
            assert!(self.is_disk_idle(), "a step of a replacement overlaps another task");
        }
        let in_flight = match task {
            Task::Log(_) => &mut self.in_flight.log,
            Task::State(_) => &mut self.in_flight.state,
            Task::File(_) => &mut self.in_flight.file,
        };
        assert!(!*in_flight, "two tasks of one kind are in flight");
        *in_flight = true;
        self.cx.output.tasks.push(task);
    }

    pub(super) fn begin_replacement(&mut self, reason: Reason) {
        assert!(!self.receiving.is_installing(), "a snapshot is replacing this replica already");
        self.replacement = Replacement::plan(&mut self.cx, reason);
    }

    /// Once the disk is idle, starts the replacement's next step, or switches to the new replica after the last step.
    fn continue_replacement(&mut self) {
        if !self.is_disk_idle() {
            return;
        }
        let Some(mut replacement) = self.replacement.take() else { return };
        if let Some(task) = replacement.next_task() {
            self.replacement = Some(replacement);
            self.begin(task);
        } else if let Some((found, machine)) = replacement.end(&mut self.cx) {
            self.switch_replica(found, machine);
        }
    }

    /// Switches to a new replica. Only our knowledge of the peers carries over.
    fn switch_replica(&mut self, found: Restart, machine: Machine) {
        let node_memory = std::mem::take(&mut self.node_memory);
        let next = self.cx.successor(found, machine);
        *self = Scheduler { node_memory, rollbacks: self.rollbacks, ..Scheduler::with_context(next) };
    }
}
