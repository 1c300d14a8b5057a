//! Requests of clients and operators. Each has a ticket. Its answer, or that there is none because the node crashed, is
//! among the events of [`Cluster::take_events`].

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

use super::{Cluster, Node, Steer, event::ClusterEvent};
use crate::violation::Violation;

/// The first ticket of requests without a number: a scenario numbers only those of its own clients.
pub(super) const UNNUMBERED: u64 = 1 << 32;

/// Whether the request is one of a client of the scenario.
pub(crate) fn is_numbered(ticket: Ticket) -> bool {
    ticket.0 < UNNUMBERED
}

/// The names of the handlers that the cluster file does not declare begin with this.
pub(crate) const UNDECLARED: &str = "undeclared";

impl Cluster {
    /// Whether the answer to a request is among the events that were not taken yet.
    pub(crate) fn has_answered(&self, request: Ticket) -> bool {
        self.events.iter().any(|(_, event)| matches!(event, ClusterEvent::Answered(ticket, _) if *ticket == request))
    }

    /// Sends requests without taking a number.
    pub(crate) fn unnumbered<T>(&mut self, send: impl FnOnce(&mut Cluster) -> T) -> T {
        std::mem::swap(&mut self.last_ticket, &mut self.last_unnumbered);
        let sent = send(self);
        std::mem::swap(&mut self.last_ticket, &mut self.last_unnumbered);
        sent
    }

    pub(super) fn next_ticket(&mut self) -> Ticket {
        self.last_ticket += 1;
        Ticket(self.last_ticket)
    }

    /// Sends an operation to a node.
    ///
    /// # Errors
    /// If an invariant is broken.
    pub fn request(&mut self, node: NodeId, op: Op) -> Result<Ticket, Violation> {
        self.call(node, op, None)
    }

    /// Like [`Cluster::request`], as a call of a session if one is given.
    ///
    /// # Errors
    /// If an invariant is broken.
    pub fn call(&mut self, node: NodeId, op: Op, call: Option<SessionCall>) -> Result<Ticket, Violation> {
        self.ask(node, op.into(), None, call, None)
    }

    /// Like [`Cluster::call`]. A claim waits up to so many ticks for a job.
    ///
    /// # Errors
    /// If an invariant is broken.
    pub fn wait(&mut self, node: NodeId, op: Op, call: Option<SessionCall>, ticks: u64) -> Result<Ticket, Violation> {
        self.ask(node, op.into(), None, call, Some(ticks))
    }

    /// Sends an operation on keys.
    ///
    /// # Errors
    /// If an invariant is broken.
    pub fn request_keys(&mut self, node: NodeId, op: raftdeck_keys::Op) -> Result<Ticket, Violation> {
        self.ask(node, op.into(), None, None, None)
    }

    /// Sends an operation of a user, as with TLS.
    pub(crate) fn request_as(&mut self, node: NodeId, user: &str, mut op: Op) -> Result<Ticket, Violation> {
        op.assign_to(user);
        self.ask(node, op.into(), Some(user), None, None)
    }

    fn ask(
        &mut self,
        node: NodeId,
        op: group::Op,
        user: Option<&str>,
        call: Option<SessionCall>,
        wait_ticks: Option<u64>,
    ) -> Result<Ticket, Violation> {
        let ticket = self.next_ticket();
        let Some(up) = self.nodes.get_mut(&node).and_then(|n| n.up.as_mut()) else {
            self.happened(ClusterEvent::Answered(ticket, None));
            return Ok(ticket);
        };
        up.tickets.insert(ticket);
        let audit = super::audit::note(&op, up.scheduler.replica());
        let wait = wait_ticks.map(|ticks| Duration::from_micros(ticks * self.tick_us));
        self.enqueue(
            node,
            ticket,
            Request::Op(Proposal { op, session: call, wait, user: user.map(Into::into), audit }),
        )?;
        // Otherwise it is part of the next round, whatever starts that.
        if self.options.round_us == 0 {
            self.handle(node, Vec::new())?;
        }
        Ok(ticket)
    }

    /// Gives a request to the scheduler of a node, if that is up.
    fn enqueue(&mut self, node: NodeId, ticket: Ticket, request: Request) -> Result<(), Violation> {
        match self.up_mut(node).map(|up| up.scheduler.request(ticket, request)) {
            Some(Err(refused)) => self.respond(node, ticket, Err(refused)),
            Some(Ok(())) | None => Ok(()),
        }
    }

    /// Sends an operation whose reply is kept for a program, instead of being an event.
    pub(super) fn ask_for_program(&mut self, node: NodeId, op: group::Op) -> Result<Ticket, Violation> {
        self.propose_for_program(node, Proposal::of(op))
    }

    pub(crate) fn propose_for_program(
        &mut self,
        node: NodeId,
        proposal: Proposal<group::Op>,
    ) -> Result<Ticket, Violation> {
        let ticket = self.unnumbered(Cluster::next_ticket);
        self.passed_on.insert(ticket, None);
        self.enqueue(node, ticket, Request::Op(proposal))?;
        self.handle(node, Vec::new()).map(|()| ticket)
    }

    /// Reads the jobs of a node that were cancelled or discarded, as a leader reads them before it retries one.
    ///
    /// # Errors
    /// If the state database is damaged.
    pub(crate) fn read_failed(&self, node: NodeId) -> Result<Vec<Requeue>, StorageError> {
        let Some((node, up)) = self.nodes.get(&node).and_then(|node| Some((node, node.up.as_ref()?))) else {
            return Ok(Vec::new());
        };
        let (machine, jobs) = (up.scheduler.replica().machine(), &up.scheduler.replica().machine().service().jobs);
        let query = Query::default().in_states(&[JobState::Cancelled, JobState::Discarded]);
        let mut failed = Vec::new();
        for id in node.disk.search(jobs, &query)? {
            let mut lookup = jobs.look_up(id, machine.applied());
            lookup.complete(|id| node.disk.job(id))?;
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

    /// `None` if the node is down.
    pub(crate) fn read_state<T>(&self, node: NodeId, read: impl FnOnce(&Connection, &StateStore) -> T) -> Option<T> {
        self.nodes[&node].disk.read_state(read)
    }

    /// Takes the reply that was kept for a program, if it has come.
    pub(crate) fn take_outcome(&mut self, ticket: Ticket) -> Option<group::Outcome<group::Reply>> {
        let outcome = self.passed_on.get_mut(&ticket)?.take()?;
        self.passed_on.remove(&ticket);
        Some(outcome)
    }

    pub(crate) fn set_config(&mut self, node: NodeId, config: ConfigSources) {
        if let Some(up) = self.up_mut(node) {
            up.scheduler.set_config(config);
        }
    }

    /// Sends any other request to a node.
    ///
    /// # Errors
    /// If an invariant is broken.
    pub fn steer(&mut self, node: NodeId, steer: Steer) -> Result<Ticket, Violation> {
        let ticket = self.next_ticket();
        if matches!(steer, Steer::Read) {
            self.checks.read_begins(ticket);
        }
        match self.nodes.get_mut(&node).and_then(|n| n.up.as_mut()) {
            None => self.happened(ClusterEvent::Steered(ticket, None)),
            Some(up) => {
                up.steering.insert(ticket);
                up.is_asked_to_change |= matches!(steer, Steer::Change(_));
                self.enqueue(node, ticket, Request::Control(steer))?;
                self.handle(node, Vec::new())?;
            }
        }
        Ok(ticket)
    }

    /// Checks that every caller of a node that is up got an answer.
    ///
    /// # Errors
    /// If one did not.
    pub fn all_answered(&self) -> Result<(), Violation> {
        let unanswered = |(node, n): (&NodeId, &Node)| {
            let up = n.up.as_ref()?;
            let count = up.scheduler.replica().unanswered() + up.tickets.len() + up.steering.len();
            (count > 0).then_some(Violation::Unanswered { node: *node, count })
        };
        self.nodes.iter().find_map(unanswered).map_or(Ok(()), Err)
    }
}
