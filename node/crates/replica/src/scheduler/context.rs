//! What all parts of the scheduler share: the replica, the time, and the output so far.

use std::sync::Arc;

use raftdeck_raft::{Body, Condition, Envelope, Index, NodeId, PeerView, Raft, Restart, RoleKind, Term};
use raftdeck_shared::{cluster::JobSettings, wire::DiskSpace};
use raftdeck_types::{Millis, Uptime};

use super::{message::Message, request::Response, settings::Settings};
use crate::{
    group::{Event, Input, Machine, Replica, Ticket},
    storage::{DatabaseSize, tasks::Task},
};

/// The work that the host must carry out after a run.
#[derive(Debug, Default)]
#[must_use]
pub struct Output {
    /// Tasks to start now. The host reports each completion to [`Scheduler::finished`](super::Scheduler::finished).
    pub tasks: Vec<Task>,
    pub send: Vec<Envelope>,
    pub responses: Vec<(Ticket, Response)>,
    pub events: Vec<Event>,
    /// Set if our state at this index differs from the majority's. The following tasks replace the state.
    pub diverged: Option<Index>,
    /// True if the replica has been replaced. All requests that are still unanswered have an unknown outcome.
    pub is_renewed: bool,
    /// A replaced state for the host to drop. Freeing a large state would make the run take too long.
    pub garbage: Option<Box<Machine>>,
}

/// The state that every part of the scheduler can read and change.
#[derive(Debug)]
pub(super) struct Context {
    pub(super) settings: Settings,
    pub(super) replica: Replica,
    pub(super) now: Uptime,
    /// The free space as of the last tick.
    pub(super) disk: DiskSpace,
    /// The index of the last entry that the state database reflects.
    pub(super) persisted: Index,
    /// The size of the state database after the last write.
    pub(super) state_size: DatabaseSize,
    pub(super) retention_rules: Arc<JobSettings>,
    /// Inputs for the replica's next round.
    pub(super) inputs: Vec<Input>,
    pub(super) output: Output,
}

impl Context {
    pub(super) fn new(settings: Settings, found: Restart, machine: Machine, disk: DiskSpace) -> Context {
        let persisted = found.applied;
        let retention_rules =
            Arc::new(settings.config.as_ref().map(|config| config.retention_of(&machine)).unwrap_or_default());
        let mut replica = Replica::new(settings.group, settings.raft.clone(), found, machine, settings.compaction);
        replica.set_guard(settings.guard.clone());
        // Demonstrations don't delay commits, because the audience is waiting to see the followers commit.
        if settings.pacing.batches && !settings.raft.always_wait {
            replica.let_commits_of_jobs_wait();
        }
        let inputs = vec![Input::StatePersisted(persisted)];
        Context {
            settings,
            replica,
            now: Uptime::ZERO,
            disk,
            persisted,
            state_size: DatabaseSize::default(),
            retention_rules,
            inputs,
            output: Output::default(),
        }
    }

    /// Creates the context for the replica that replaces this one.
    pub(super) fn successor(&mut self, found: Restart, machine: Machine) -> Context {
        let mut settings = self.settings.clone();
        // A replica that has lost its entries must not bootstrap its group again.
        settings.raft.bootstrap = found.start.membership.clone();
        settings.raft.seed = settings.raft.seed.wrapping_add(self.now.0);
        let mut next = Context::new(settings, found, machine, self.disk);
        next.replica.take_over_from(&mut self.replica);
        next.now = self.now;
        next.output = Output { is_renewed: true, ..std::mem::take(&mut self.output) };
        next
    }

    pub(super) fn condition(&self) -> Condition {
        self.replica.condition()
    }

    pub(super) fn raft(&self) -> &Raft {
        self.replica.raft()
    }

    pub(super) fn leads(&self) -> bool {
        self.raft().role() == RoleKind::Leader
    }

    /// Returns whether this node leads and has applied everything that earlier leaders committed.
    pub(super) fn leads_with_all_entries(&self) -> bool {
        self.leads() && self.replica.has_applied_own_term()
    }

    /// Returns whether this is one of several groups, and either only exchanges heartbeats or has no replica here.
    pub(super) fn is_idle_among_groups(&self) -> bool {
        let raft = self.raft();
        let needs_no_election = || self.leads() || raft.has_recent_contact() || !raft.membership().contains(raft.id());
        self.settings.has_other_groups && raft.log().last().0 == self.persisted && needs_no_election()
    }

    /// The followers of this leader that have answered within an election timeout.
    pub(super) fn live_followers(&self) -> impl Iterator<Item = (NodeId, PeerView)> {
        let silent_ticks_max = u64::from(self.settings.raft.election_ticks_max);
        self.raft()
            .followers()
            .filter(move |(_, view)| view.last_contact_ticks_ago.is_some_and(|ticks| ticks <= silent_ticks_max))
    }

    /// The disk space that this node can use before it is low.
    pub(super) fn spare_disk_bytes(&self) -> u64 {
        self.disk.free_bytes.saturating_sub(self.disk.limit_bytes)
    }

    /// Returns the longest election timeout, which covers several round trips.
    pub(super) fn election_ms(&self) -> Millis {
        u64::from(self.settings.raft.election_ticks_max) * self.settings.tick_ms
    }

    /// Queues the response to a request, unless the request was this node's own.
    pub(super) fn respond(&mut self, ticket: Ticket, response: Response) {
        if ticket != Ticket::OWN {
            self.output.responses.push((ticket, response));
        }
    }

    /// Sends a message to a peer's scheduler.
    pub(super) fn send(&mut self, to: NodeId, message: &Message) {
        let raft = self.replica.raft();
        // These messages are sent without waiting for the disk, and only a leader's term is sure to be durable.
        let term = if self.leads() { raft.term() } else { Term(0) };
        let body = Body::Repair(message.encode());
        self.output.send.push(Envelope {
            id: 0,
            from: raft.id(),
            storage: raft.storage(),
            to,
            origin: raft.origin(),
            term,
            witnessed: None,
            body,
        });
    }
}
