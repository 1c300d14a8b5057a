//! Requests of clients and operators. Each has a ticket. Its answer, or that there is none because the node crashed, is
//! among the events of [`Cluster::take_events`].

use raftdeck_jobs::{Job, JobId, JobState, Op, Requeue, SessionCall};
use raftdeck_raft::NodeId;
use raftdeck_replica::{
    group::{self, Guard, Input, Ticket},
    storage::StorageError,
};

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

fn guard_for(op: &group::Op) -> Guard {
    let group::Op::Jobs(op) = op else { return Guard::new([], &Default::default()) };
    Guard::new(
        op.new_jobs().map(|job| job.handler.to_string()).filter(|name| !name.starts_with(UNDECLARED)),
        &Default::default(),
    )
}

impl Cluster {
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
    /// If a law is broken.
    pub fn request(&mut self, node: NodeId, op: Op) -> Result<Ticket, Violation> {
        self.call(node, op, None)
    }

    /// Like [`Cluster::request`], as a call of a session if one is given.
    ///
    /// # Errors
    /// If a law is broken.
    pub fn call(&mut self, node: NodeId, op: Op, call: Option<SessionCall>) -> Result<Ticket, Violation> {
        self.ask(node, op.into(), None, call, None)
    }

    /// Like [`Cluster::call`]. A claim waits up to so many ticks for a job.
    ///
    /// # Errors
    /// If a law is broken.
    pub fn wait(&mut self, node: NodeId, op: Op, call: Option<SessionCall>, ticks: u64) -> Result<Ticket, Violation> {
        self.ask(node, op.into(), None, call, Some(ticks))
    }

    /// Sends an operation on keys.
    ///
    /// # Errors
    /// If a law is broken.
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
        if let Err(refused) = guard_for(&op).check(&up.replica, &op, user) {
            self.happened(ClusterEvent::Answered(ticket, Some(Err(refused))));
            return Ok(ticket);
        }
        up.tickets.insert(ticket);
        let input = match wait_ticks {
            None => Input::Request(ticket, op, call),
            Some(ticks) => Input::Wait(ticket, op, call, ticks),
        };
        if self.options.round_us > 0 {
            up.asked.push(input); // Part of the next round, whatever starts it.
        } else {
            self.handle(node, vec![input])?;
        }
        Ok(ticket)
    }

    /// Reads the jobs of a node that were cancelled or discarded, as a leader reads them before it retries one.
    ///
    /// # Errors
    /// If the state database is damaged.
    pub(crate) fn read_failed(&self, node: NodeId) -> Result<Vec<Requeue>, StorageError> {
        let Some((node, up)) = self.nodes.get(&node).and_then(|node| Some((node, node.up.as_ref()?))) else {
            return Ok(Vec::new());
        };
        let (machine, jobs) = (up.replica.machine(), &up.replica.machine().service().jobs);
        let held = jobs.held_before(JobId(u64::MAX), &[JobState::Discarded]).map(|job| job.id);
        let stored = node.disk.failed_jobs(jobs.withdrawn())?.into_iter().map(|job| job.id);
        let mut failed = Vec::new();
        for id in held.chain(stored.filter(|id| jobs.job(*id).is_none())) {
            let mut lookup = jobs.look_up(id, machine.applied());
            lookup.complete(|id| node.disk.job(id))?;
            if let Op::Requeue(requeue) = lookup.retry() {
                failed.push(requeue);
            }
        }
        Ok(failed)
    }

    /// Reads a job from the state database of a node that is up.
    pub(crate) fn stored_job(&self, node: NodeId, id: JobId) -> Result<Option<Job>, StorageError> {
        self.nodes[&node].disk.job(id)
    }

    /// Sends any other request to a node.
    ///
    /// # Errors
    /// If a law is broken.
    pub fn steer(&mut self, node: NodeId, steer: Steer) -> Result<Ticket, Violation> {
        let ticket = self.next_ticket();
        let input = match steer {
            Steer::Read => {
                self.checks.read_begins(ticket);
                Input::Read(ticket)
            }
            Steer::Transfer(target) => Input::Transfer(ticket, target),
            Steer::Change(change) => Input::Change(ticket, change),
            Steer::Compact => Input::Compact(ticket),
        };
        match self.nodes.get_mut(&node).and_then(|n| n.up.as_mut()) {
            None => self.happened(ClusterEvent::Steered(ticket, None)),
            Some(up) => {
                up.steering.insert(ticket);
                self.handle(node, vec![input])?;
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
            let count = up.replica.unanswered() + up.tickets.len() + up.steering.len();
            (count > 0).then_some(Violation::Unanswered { node: *node, count })
        };
        self.nodes.iter().find_map(unanswered).map_or(Ok(()), Err)
    }
}
