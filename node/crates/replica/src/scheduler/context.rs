//! What all parts of the scheduler share: the replica, the time, and the output so far.

use std::sync::Arc;

use raftdeck_raft::{Body, Envelope, Index, NodeId, PeerView, Raft, Restart, RoleKind, Term};
use raftdeck_shared::{cluster::JobSettings, wire::DiskSpace};
use raftdeck_state_machine::Feature;

use super::{message::Message, request::Response, settings::Settings};
use crate::{
    group::{Event, Input, Machine, Replica, Ticket},
    storage::{DatabaseSize, tasks::Task},
};

/// What the host is to do.
#[derive(Debug, Default)]
#[must_use]
pub struct Output {
    /// To be begun now. The end of each is reported to [`Scheduler::finished`](super::Scheduler::finished).
    pub tasks: Vec<Task>,
    pub send: Vec<Envelope>,
    pub responses: Vec<(Ticket, Response)>,
    pub events: Vec<Event>,
    /// The state as of this entry differs from that of a majority. The tasks that follow replace it.
    pub diverged: Option<Index>,
    /// The replica is a new one. The outcome of each request that has no response by now is unknown.
    pub is_renewed: bool,
    /// A state that was replaced. To free a large one takes longer than a run may.
    pub garbage: Option<Box<Machine>>,
}

#[derive(Debug)]
pub(super) struct Context {
    pub(super) settings: Settings,
    pub(super) replica: Replica,
    pub(super) now_ms: u64,
    /// The free space as of the last tick.
    pub(super) disk: DiskSpace,
    /// The state database has everything up to this entry.
    pub(super) persisted: Index,
    /// As of the last write.
    pub(super) state_size: DatabaseSize,
    pub(super) retention_rules: Arc<JobSettings>,
    /// For the next round of the replica.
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
        // In a demonstration, the audience is waiting for the followers to commit.
        if settings.pacing.batches && !settings.raft.always_wait {
            replica.let_commits_of_jobs_wait();
        }
        let inputs = vec![Input::StatePersisted(persisted)];
        Context {
            settings,
            replica,
            now_ms: 0,
            disk,
            persisted,
            state_size: DatabaseSize::default(),
            retention_rules,
            inputs,
            output: Output::default(),
        }
    }

    /// The context of the replica that takes the place of this one.
    pub(super) fn successor(&mut self, found: Restart, machine: Machine) -> Context {
        let mut settings = self.settings.clone();
        // A replica that has lost its entries must not bootstrap its group again.
        settings.raft.bootstrap = found.start.membership.clone();
        settings.raft.seed = settings.raft.seed.wrapping_add(self.now_ms);
        let mut next = Context::new(settings, found, machine, self.disk);
        next.replica.take_over_from(&mut self.replica);
        next.now_ms = self.now_ms;
        next.output = Output { is_renewed: true, ..std::mem::take(&mut self.output) };
        next
    }

    pub(super) fn raft(&self) -> &Raft {
        self.replica.raft()
    }

    pub(super) fn leads(&self) -> bool {
        self.raft().role() == RoleKind::Leader
    }

    /// Whether it leads, and has applied all that earlier leaders have committed.
    pub(super) fn leads_with_all_entries(&self) -> bool {
        self.leads() && self.replica.has_applied_own_term()
    }

    /// Whether this is one of several groups, and only exchanges heartbeats or has no replica here.
    pub(super) fn is_idle_among_groups(&self) -> bool {
        let raft = self.raft();
        let needs_no_election = || self.leads() || raft.in_touch() || !raft.membership().contains(raft.id());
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

    /// The longest election timeout. It is several round trips.
    pub(super) fn election_ms(&self) -> u64 {
        u64::from(self.settings.raft.election_ticks_max) * self.settings.tick_ms
    }

    pub(super) fn respond(&mut self, ticket: Ticket, response: Response) {
        if ticket != Ticket::OWN {
            self.output.responses.push((ticket, response));
        }
    }

    /// Sends a message, unless the peer runs a release that does not know it.
    pub(super) fn send(&mut self, to: NodeId, message: &Message) {
        if !self.replica.format_of(to).has(Feature::Repair) {
            return;
        }
        let raft = self.replica.raft();
        // These messages do not wait for the disk, and only the term of a leader is certainly there.
        let term = if self.leads() { raft.term() } else { Term(0) };
        let body = Body::Repair(message.encode());
        self.output.send.push(Envelope {
            id: 0,
            from: raft.id(),
            storage: raft.storage(),
            to,
            origin: raft.origin(),
            term,
            body,
        });
    }
}
