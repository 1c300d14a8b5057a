//! A round of a node: it handles inputs, and its effects are checked and executed.

use std::collections::BTreeSet;

use raftdeck_jobs::ClaimedJob;
use raftdeck_jobs::Reply;
use raftdeck_raft::{Envelope, Index, Membership, NodeId, Observation, Observed, Term};
use raftdeck_replica::group::{Applied, Effects, Event as ReplicaEvent, Input, Refused, Replica};
use raftdeck_replica::storage::StorageError;
use raftdeck_scenario::messages::Traffic;

use super::{Cluster, Scheduled, event::ClusterEvent, network::traffic_of};
use crate::violation::Violation;

impl Cluster {
    /// Takes the messages that arrive at a node within the length of a round.
    pub(super) fn take_arrivals(&mut self, to: NodeId) -> Vec<Envelope> {
        if self.options.round_us == 0 {
            return Vec::new();
        }
        let until = (self.now_us + self.options.round_us, u64::MAX);
        let here = |event: &Scheduled| matches!(event, Scheduled::Arrive(envelope) if envelope.to == to);
        let keys: Vec<_> = self.queue.range(..=until).filter(|(_, (_, event))| here(event)).map(|(k, _)| *k).collect();
        let arrived = keys.into_iter().filter_map(|key| match self.queue.remove(&key) {
            Some((_, Scheduled::Arrive(envelope))) => Some(*envelope),
            Some(_) | None => None,
        });
        let network = &self.network;
        arrived.filter(|envelope| network.passes(envelope)).collect()
    }

    /// Runs a round, and another one at once if waiting claims can now get jobs, as the driver does.
    pub(super) fn handle(&mut self, id: NodeId, inputs: Vec<Input>) -> Result<(), Violation> {
        self.round(id, inputs)?;
        let has_work = self.replica(id).is_some_and(Replica::can_wake) && !self.is_paused(id);
        if has_work { self.round(id, Vec::new()) } else { Ok(()) }
    }

    fn round(&mut self, id: NodeId, inputs: Vec<Input>) -> Result<(), Violation> {
        let own = self.said_by(id);
        let Some(up) = self.nodes.get_mut(&id).and_then(|node| node.up.as_mut()) else { return Ok(()) };
        if let Some(waiting) = &mut up.paused {
            waiting.extend(inputs);
            return Ok(());
        }
        let inputs: Vec<Input> = own.into_iter().chain(std::mem::take(&mut up.asked)).chain(inputs).collect();
        self.note_readings(id, &inputs);
        let Some(up) = self.nodes.get_mut(&id).and_then(|node| node.up.as_mut()) else { return Ok(()) };
        let is_asked_to_change = inputs.iter().any(|input| matches!(input, Input::Change(..)));
        let effects = up.replica.handle((self.now_us - up.started_us) / 1000, inputs);
        let Effects { write, send, replies, answers, snapshots, events, diverged } = effects;
        if let Some(index) = diverged {
            return Err(Violation::Diverged { node: id, index });
        }
        up.gathered.extend(write);
        self.checks.look(id, &up.replica)?;
        self.check_log_time(id)?;
        for event in events {
            if let ReplicaEvent::Core(observed, _) = &event {
                let Some(up) = self.nodes[&id].up.as_ref() else { return Ok(()) };
                self.checks.observed(id, &up.replica, observed)?;
                self.check_promotion(id, observed, is_asked_to_change)?;
            }
            self.events.push((self.now_us, ClusterEvent::Observed(id, event)));
        }
        for (ticket, mut reply) in replies {
            if let Ok(Applied { reply: raftdeck_replica::group::Reply::Keys(reply), .. }) = &mut reply
                && let Ok(raftdeck_keys::Outcome::Done(done)) = &mut reply.outcome
            {
                done.for_each_key(&mut |key| _ = self.add_value(id, key));
            }
            if let Some(awaited) = self.passed_on.get_mut(&ticket) {
                *awaited = Some(reply);
                continue;
            }
            if let Some(up) = self.nodes.get_mut(&id).and_then(|n| n.up.as_mut()) {
                up.tickets.remove(&ticket);
            }
            if reply.as_ref().is_ok_and(|applied| matches!(applied.reply, raftdeck_replica::group::Reply::Keys(_))) {
                continue;
            }
            let mut reply = reply.map(Applied::of_jobs);
            if let Ok(Applied { reply: Reply::Claimed(jobs), .. }) = &mut reply
                && self.add_payloads(id, jobs).is_err()
            {
                if let Some(up) = self.nodes.get_mut(&id).and_then(|n| n.up.as_mut()) {
                    up.unreadable = jobs.iter().map(|job| job.id).collect();
                }
                reply = Err(Refused::Unknown);
            }
            self.check_reply(&reply)?;
            self.happened(ClusterEvent::Answered(ticket, Some(reply)));
        }
        for (ticket, answer) in answers {
            if let Some(up) = self.nodes.get_mut(&id).and_then(|n| n.up.as_mut()) {
                up.steering.remove(&ticket);
            }
            self.checks.read_ends(ticket, answer.as_ref().ok().copied())?;
            self.happened(ClusterEvent::Steered(ticket, Some(answer)));
        }
        for envelope in send {
            self.post(&envelope)?;
        }
        self.start_write(id);
        let Some(node) = self.nodes.get_mut(&id).filter(|_| !snapshots.is_empty()) else { return Ok(()) };
        let is_idle = node.tasks.is_empty();
        node.tasks.extend(snapshots);
        if is_idle {
            self.start_task(id);
        }
        Ok(())
    }

    /// Reads the payloads of cold jobs. As the server does, leaves out a job that has none.
    fn add_payloads(&self, id: NodeId, jobs: &mut Vec<ClaimedJob>) -> Result<(), StorageError> {
        let keeps = self.replica(id).is_some_and(|replica| !replica.raft().membership().can_refill());
        for job in jobs.iter_mut().filter(|job| job.absent.is_some()) {
            let stored = self.nodes[&id].disk.job(job.id).or_else(|error| if keeps { Ok(None) } else { Err(error) });
            stored?.iter().for_each(|stored| job.take_payload(stored));
        }
        jobs.retain(|job| job.absent.is_none());
        Ok(())
    }

    fn check_promotion(&self, id: NodeId, observed: &Observed, is_asked_to: bool) -> Result<(), Violation> {
        let Observation::MembershipChanged { index, .. } = observed.what else { return Ok(()) };
        let Some(replica) = self.replica(id).filter(|_| !is_asked_to) else { return Ok(()) };
        self.checks.promoted(id, replica, index, |node, index, term| {
            let is_whole = self.replica(node).is_some_and(|r| !r.raft().is_damaged());
            !is_whole || self.nodes[&node].disk.has(index, term)
        })
    }

    fn check_reply(&mut self, reply: &Result<Applied, Refused>) -> Result<(), Violation> {
        let Ok(Applied { index, reply }) = reply else { return Ok(()) };
        if let Reply::Claimed(jobs) = reply
            && jobs.is_empty()
        {
            return Ok(()); // This may have been answered without a log entry.
        }
        let nodes = &self.nodes;
        let durable = |index: Index, term: Term| -> BTreeSet<NodeId> {
            nodes.iter().filter(|(_, n)| n.disk.has(index, term)).map(|(id, _)| *id).collect()
        };
        let memberships: Vec<&Membership> =
            nodes.values().filter_map(|n| Some(n.up.as_ref()?.replica.raft().membership())).collect();
        self.checks.acknowledged(*index, durable, &memberships)?;
        if let Reply::Submitted(Ok(jobs)) = reply {
            self.acknowledged.extend(jobs.iter().map(|j| j.id));
            for (job, second) in jobs.iter().filter(|job| !job.duplicate).map(|job| (job.id, Index(job.index))) {
                let first = *self.submitted_at.entry(job).or_insert(second);
                if first != second {
                    return Err(Violation::IdReused { job, first, second });
                }
            }
        }
        Ok(())
    }

    fn post(&mut self, envelope: &Envelope) -> Result<(), Violation> {
        self.checks.sent(envelope)?;
        if self.network.hold_up(envelope) {
            return Ok(());
        }
        for (delay_us, envelope) in self.network.fate(envelope, &mut self.rng) {
            if let Some(node) = self.nodes.get_mut(&envelope.to) {
                node.is_needed = true;
                node.work.messages += u64::from(traffic_of(&envelope.body) != Traffic::Heartbeats);
                self.schedule(delay_us, envelope.to, Scheduled::Arrive(Box::new(envelope)));
            }
        }
        Ok(())
    }
}
