//! Sends requests from clients and operators to simulated nodes. Each request gets a ticket, and its answer later
//! appears in [`Cluster::take_events`]. If the node crashed, that answer is `None`.

use std::time::Duration;

use raftdeck_jobs::{Job, JobId, JobState, Op, Requeue, Selection, SessionCall};
use raftdeck_raft::NodeId;
use raftdeck_replica::{
    config::ConfigSources,
    group::{self, Ticket},
    scheduler::{Proposal, Request},
    storage::StateStore,
    storage::StorageError,
};
use raftdeck_shared::query::Query;
use tokio_rusqlite::rusqlite::Connection;

use super::{Cluster, Control, Node, event::ClusterEvent};
use crate::violation::Violation;

/// Tickets for the simulator's internal requests start here. They have a separate range, so that the
/// requests of a scenario's own clients get consecutive tickets.
pub(super) const FIRST_INTERNAL_TICKET: u64 = 1 << 32;

/// Whether the ticket belongs to one of the scenario's own clients.
pub(crate) fn is_client_ticket(ticket: Ticket) -> bool {
    ticket.0 < FIRST_INTERNAL_TICKET
}

/// Handlers whose names have this prefix are treated as not declared in the cluster file.
pub(crate) const UNDECLARED: &str = "undeclared";

impl Cluster {
    /// Whether the answer to a request is waiting in [`Cluster::take_events`].
    pub(crate) fn has_answered(&self, request: Ticket) -> bool {
        self.events.iter().any(|(_, event)| matches!(event, ClusterEvent::Answered(ticket, _) if *ticket == request))
    }

    /// Runs `send` with internal tickets, so that its requests do not use up the scenario's client numbers.
    pub(crate) fn with_internal_tickets<T>(&mut self, send: impl FnOnce(&mut Cluster) -> T) -> T {
        std::mem::swap(&mut self.last_ticket, &mut self.last_internal_ticket);
        let sent = send(self);
        std::mem::swap(&mut self.last_ticket, &mut self.last_internal_ticket);
        sent
    }

    pub(super) fn next_ticket(&mut self) -> Ticket {
        self.last_ticket += 1;
        Ticket(self.last_ticket)
    }

    /// Sends an operation to a node.
    pub fn request(&mut self, node: NodeId, op: impl Into<group::GroupOp>) -> Result<Ticket, Violation> {
        self.send_op(node, op.into(), None, None, None)
    }

    /// Like [`Cluster::request`], but optionally as part of a session.
    pub fn call(&mut self, node: NodeId, op: Op, call: Option<SessionCall>) -> Result<Ticket, Violation> {
        self.send_op(node, op.into(), None, call, None)
    }

    /// Like [`Cluster::call`], but a claim waits up to `ticks` ticks for a job.
    pub fn wait(&mut self, node: NodeId, op: Op, call: Option<SessionCall>, ticks: u64) -> Result<Ticket, Violation> {
        self.send_op(node, op.into(), None, call, Some(ticks))
    }

    /// Sends an operation to the key-value store.
    pub fn request_keys(&mut self, node: NodeId, op: raftdeck_keys::Op) -> Result<Ticket, Violation> {
        self.send_op(node, op.into(), None, None, None)
    }

    /// Sends an operation on behalf of a user, as if authenticated by TLS.
    pub(crate) fn request_as(&mut self, node: NodeId, user: &str, mut op: Op) -> Result<Ticket, Violation> {
        op.assign_to(user);
        self.send_op(node, op.into(), Some(user), None, None)
    }

    fn send_op(
        &mut self,
        node: NodeId,
        op: group::GroupOp,
        user: Option<&str>,
        call: Option<SessionCall>,
        wait_ticks: Option<u64>,
    ) -> Result<Ticket, Violation> {
        let ticket = self.next_ticket();
        let Some(up) = self.nodes.get_mut(&node).and_then(|n| n.up.as_mut()) else {
            self.record_event(ClusterEvent::Answered(ticket, None));
            return Ok(ticket);
        };
        up.tickets.insert(ticket);
        let audit = super::audit::note(&op);
        let wait = wait_ticks.map(|ticks| Duration::from_micros(ticks * self.tick_us));
        self.enqueue(
            node,
            ticket,
            Request::Op(Proposal { op, session: call, wait, user: user.map(Into::into), audit }),
        )?;
        // Run the node's scheduler now, unless we simulate a busy node that batches its inputs (`round_us` > 0). On
        // such a node, the request stays queued until some other event runs the scheduler.
        if self.options.round_us == 0 {
            self.handle(node, Vec::new())?;
        }
        Ok(ticket)
    }

    /// Passes a request to a node's scheduler, if the node is up.
    fn enqueue(&mut self, node: NodeId, ticket: Ticket, request: Request) -> Result<(), Violation> {
        match self.up_mut(node).map(|up| up.scheduler.request(ticket, request)) {
            Some(Err(refused)) => self.respond(node, ticket, Err(refused)),
            Some(Ok(())) | None => Ok(()),
        }
    }

    /// Sends an operation on behalf of simulated code that polls for its own reply with `take_outcome`. The reply does
    /// not appear in [`Cluster::take_events`].
    pub(super) fn request_for_program(&mut self, node: NodeId, op: group::GroupOp) -> Result<Ticket, Violation> {
        self.propose_for_program(node, Proposal::of(op))
    }

    pub(crate) fn propose_for_program(
        &mut self,
        node: NodeId,
        proposal: Proposal<group::GroupOp>,
    ) -> Result<Ticket, Violation> {
        let ticket = self.with_internal_tickets(Cluster::next_ticket);
        self.program_replies.insert(ticket, None);
        self.enqueue(node, ticket, Request::Op(proposal))?;
        self.handle(node, Vec::new()).map(|()| ticket)
    }

    /// Reads a node's cancelled and discarded jobs, in the same way as a leader does before it retries a job.
    ///
    /// # Errors
    /// If the state database is damaged.
    pub(crate) fn read_failed(&self, node: NodeId) -> Result<Vec<Requeue>, StorageError> {
        let Some((node, up)) = self.nodes.get(&node).and_then(|node| Some((node, node.up.as_ref()?))) else {
            return Ok(Vec::new());
        };
        let machine = up.scheduler.replica().machine();
        let jobs = &up.scheduler.replica().machine().service().jobs;
        let query = Query::default().in_states(&[JobState::Cancelled, JobState::Discarded]);
        let mut failed = Vec::new();
        for id in node.disk.search(jobs, &query)? {
            let mut lookup = jobs.look_up(id, machine.applied());
            node.disk.complete(&mut lookup)?;
            failed.extend(lookup.retry().record);
        }
        Ok(failed)
    }

    /// Selects jobs on a node for a bulk action. `None` if the node is down, or cannot read its disk.
    pub(crate) fn select(&self, node: NodeId, query: &Query) -> Option<Selection> {
        let machine = self.replica(node)?.machine();
        let jobs = &machine.service().jobs;
        Some(Selection {
            jobs: self.nodes[&node].disk.search(jobs, query).ok()?,
            read: jobs.read_at(machine.applied()),
            ignores_progress: query.ignores_progress(),
            bytes: 0,
        })
    }

    /// Reads a job from the state database of a node that is up.
    pub(crate) fn stored_job(&self, node: NodeId, id: JobId) -> Result<Option<Job>, StorageError> {
        self.nodes[&node].disk.job(id)
    }

    /// Runs `read` on a node's state database. Returns `None` if the node is down.
    pub(crate) fn read_state<T>(&self, node: NodeId, read: impl FnOnce(&Connection, &StateStore) -> T) -> Option<T> {
        self.nodes[&node].disk.read_state(read)
    }

    /// Takes the reply to a program's request, if it has arrived.
    pub(crate) fn take_outcome(&mut self, ticket: Ticket) -> Option<group::Outcome<group::Reply>> {
        let outcome = self.program_replies.get_mut(&ticket)?.take()?;
        self.program_replies.remove(&ticket);
        Some(outcome)
    }

    pub(crate) fn set_config(&mut self, node: NodeId, config: ConfigSources) {
        if let Some(up) = self.up_mut(node) {
            up.scheduler.set_config(config);
        }
    }

    /// Sends a control request to a node, such as a read, a membership change or a leadership transfer.
    pub fn control(&mut self, node: NodeId, control: Control) -> Result<Ticket, Violation> {
        let ticket = self.next_ticket();
        if matches!(control, Control::Read) {
            self.checks.read_begins(ticket);
        }
        match self.nodes.get_mut(&node).and_then(|n| n.up.as_mut()) {
            None => self.record_event(ClusterEvent::ControlAnswered(ticket, None)),
            Some(up) => {
                up.control_tickets.insert(ticket);
                up.has_requested_change |= matches!(control, Control::Change(_));
                self.enqueue(node, ticket, Request::Control(control))?;
                self.handle(node, Vec::new())?;
            }
        }
        Ok(ticket)
    }

    /// Checks that no running node has left a request unanswered.
    ///
    /// # Errors
    /// If a request is still unanswered.
    pub fn all_answered(&self) -> Result<(), Violation> {
        let unanswered = |(node, n): (&NodeId, &Node)| {
            let up = n.up.as_ref()?;
            let count = up.scheduler.replica().unanswered() + up.tickets.len() + up.control_tickets.len();
            (count > 0).then_some(Violation::Unanswered { node: *node, count })
        };
        self.nodes.iter().find_map(unanswered).map_or(Ok(()), Err)
    }
}
