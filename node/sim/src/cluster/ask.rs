//! Requests of clients and operators. Each has a ticket. Its answer, or that there is none because the node crashed, is
//! among the events of [`Cluster::take_events`].

use raftdeck_jobs::{Job, JobId, JobState, Op, Requeue, SessionCall};
use raftdeck_node::{
    group::{Input, Ticket},
    storage::StorageError,
};
use raftdeck_raft::NodeId;

use super::{Cluster, Node, Steer};
use crate::{event::ClusterEvent, violation::Violation};

/// The first ticket of requests without a number: a scenario numbers only those of its own clients.
pub(super) const UNNUMBERED: u64 = 1 << 32;

/// Whether the request is one of a client of the scenario.
pub(crate) fn is_numbered(ticket: Ticket) -> bool {
    ticket.0 < UNNUMBERED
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
        self.ask(node, |ticket| Input::Request(ticket, op.into(), call))
    }

    /// Like [`Cluster::call`]. A claim waits up to so many ticks for a job.
    ///
    /// # Errors
    /// If a law is broken.
    pub fn wait(&mut self, node: NodeId, op: Op, call: Option<SessionCall>, ticks: u64) -> Result<Ticket, Violation> {
        self.ask(node, |ticket| Input::Wait(ticket, op.into(), call, ticks))
    }

    /// Sends an operation on keys.
    pub(crate) fn request_keys(&mut self, node: NodeId, op: raftdeck_keys::Op) -> Result<Ticket, Violation> {
        self.ask(node, |ticket| Input::Request(ticket, op.into(), None))
    }

    fn ask(&mut self, node: NodeId, input: impl FnOnce(Ticket) -> Input) -> Result<Ticket, Violation> {
        let ticket = self.next_ticket();
        match self.nodes.get_mut(&node).and_then(|n| n.up.as_mut()) {
            None => self.happened(ClusterEvent::Answered(ticket, None)),
            Some(up) => {
                up.tickets.insert(ticket);
                if self.options.round_us > 0 {
                    up.asked.push(input(ticket)); // Part of the next round, whatever starts it.
                } else {
                    self.handle(node, vec![input(ticket)])?;
                }
            }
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
        let has_failed = |job: &Job| matches!(job.state, JobState::Cancelled | JobState::Discarded);
        let held: Vec<Job> =
            jobs.held_before(JobId(u64::MAX), &[JobState::Discarded]).filter(|job| has_failed(job)).cloned().collect();
        let stored = node.disk.failed_jobs(jobs.withdrawn())?.into_iter().filter(|job| jobs.job(job.id).is_none());
        let read = jobs.read_at(machine.applied());
        Ok(held.into_iter().chain(stored).map(|job| Requeue { job: Box::new(job), read }).collect())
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
