//! Runs a node's scheduler, checks its output against the invariants, and delivers its messages, replies and tasks. A
//! *round* is one run of the scheduler, in which it handles all its pending inputs as a batch.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftdeck_jobs::{ClaimedJob, JobId, Reply};
use raftdeck_keys::KeyValue;
use raftdeck_raft::{Envelope, Index, Membership, NodeId, Observation, Observed, Term};
use raftdeck_replica::{
    group::{self, Applied, Event as ReplicaEvent, Input, Outcome, Refused, Ticket},
    scheduler::{Answer, Output, Proposal, Request, Response, release_unreadable},
    storage::StorageError,
};
use raftdeck_scenario::messages::Traffic;
use raftdeck_types::{LogTime, Uptime};

use super::{Cluster, Node, Scheduled, event::ClusterEvent, network::traffic_of, tasks::Lane};
use crate::violation::Violation;

impl Cluster {
    /// Takes all messages that arrive at a node within one round, so that they are handled as a batch.
    pub(super) fn take_arrivals(&mut self, to: NodeId) -> Vec<Envelope> {
        if self.options.round_us == 0 {
            return Vec::new();
        }
        let until = (self.now_us + self.options.round_us, u64::MAX);
        let is_for_node = |event: &Scheduled| matches!(event, Scheduled::Arrive(envelope) if envelope.to == to);
        let keys: Vec<_> =
            self.queue.range(..=until).filter(|(_, (_, event))| is_for_node(event)).map(|(k, _)| *k).collect();
        let arrived = keys.into_iter().filter_map(|key| match self.queue.remove(&key) {
            Some((_, Scheduled::Arrive(envelope))) => Some(*envelope),
            Some(_) | None => None,
        });
        let network = &self.network;
        arrived.filter(|envelope| network.passes(envelope)).collect()
    }

    /// Passes inputs to a node and runs its scheduler. A paused node only queues them.
    pub(super) fn handle(&mut self, id: NodeId, inputs: Vec<Input>) -> Result<(), Violation> {
        let own = self.readings_of(id);
        let Some(up) = self.up_mut(id) else { return Ok(()) };
        if let Some(waiting) = &mut up.paused {
            waiting.extend(inputs);
            return Ok(());
        }
        own.into_iter().chain(inputs).for_each(|input| up.scheduler.input(input));
        self.run_scheduler(id)
    }

    /// Runs a node's scheduler until it has nothing left to do but wait.
    pub(super) fn run_scheduler(&mut self, id: NodeId) -> Result<(), Violation> {
        self.wake(id);
        loop {
            let instant = self.run_once(id)?;
            instant.iter().try_for_each(|lane| self.end_task(id, *lane))?;
            if self.scheduler(id).is_none_or(|scheduler| instant.is_empty() && !scheduler.has_work()) {
                return Ok(());
            }
        }
    }

    /// Delivers the ticks that passed while the node was asleep.
    fn wake(&mut self, id: NodeId) {
        let unix_ms = self.wall_ms(id);
        let disk = self.disk_space(id);
        let Some(Node { up: Some(up), work, .. }) = self.nodes.get_mut(&id) else { return };
        work.wakeups += 1;
        let count = std::mem::take(&mut up.slept_ticks);
        if count > 0 {
            up.last_tick += count;
            up.scheduler.tick(count, false, LogTime(unix_ms), disk);
        }
    }

    /// Runs one round of the scheduler. Returns the lanes whose new tasks complete instantly.
    fn run_once(&mut self, id: NodeId) -> Result<Vec<Lane>, Violation> {
        self.note_readings(id);
        let Some(up) = self.nodes.get_mut(&id).and_then(|node| node.up.as_mut()) else { return Ok(Vec::new()) };
        let has_requested_change = std::mem::take(&mut up.has_requested_change)
            || up.scheduler.inputs().iter().any(|input| matches!(input, Input::Change(..)));
        let Output { tasks, send, responses, events, diverged, is_renewed, .. } =
            up.scheduler.run(Uptime(up.ms_at(self.now_us)), |ticket| {
                let is_gone = up.departures.is_gone(ticket);
                if is_gone && up.tickets.remove(&ticket) {
                    self.requests_dropped += 1;
                    self.events.push((self.now_us, ClusterEvent::Answered(ticket, None)));
                }
                is_gone
            });
        // Check the invariants before any of the output takes effect.
        if let Some(index) = diverged {
            return Err(Violation::Diverged { node: id, index });
        }
        if is_renewed {
            self.note_start(id)?;
        }
        self.checks.check_node(id, self.nodes[&id].up.as_ref().expect("the node is up").scheduler.replica())?;
        self.check_log_time(id)?;
        for event in events {
            if let ReplicaEvent::Core(observed, _) = &event {
                self.checks.check_observation(
                    id,
                    self.nodes[&id].up.as_ref().expect("the node is up").scheduler.replica(),
                    observed,
                )?;
                self.check_promotion(id, observed, has_requested_change)?;
            }
            self.events.push((self.now_us, ClusterEvent::Observed(id, event)));
        }
        for (ticket, response) in responses {
            self.respond(id, ticket, response)?;
        }
        if is_renewed {
            self.drop_callers(id);
        }
        send.iter().try_for_each(|envelope| self.send_message(envelope))?;
        Ok(tasks.into_iter().filter_map(|task| self.begin_task(id, task)).collect())
    }

    /// Handles a scheduler's response. Control requests are answered here, and operations in `reply`.
    pub(super) fn respond(&mut self, id: NodeId, ticket: Ticket, response: Response) -> Result<(), Violation> {
        let is_control = self.up_mut(id).is_some_and(|up| up.control_tickets.remove(&ticket));
        let answer = match response {
            Ok(Answer::Index(index)) => Ok(index),
            Err(refused) if is_control => Err(refused),
            Ok(Answer::Applied(applied)) => return self.reply(id, ticket, Ok(applied)),
            Err(refused) => return self.reply(id, ticket, Err(refused)),
            Ok(other) => unreachable!("nobody has asked for {other:?}"),
        };
        self.checks.read_ends(ticket, answer.as_ref().ok().copied())?;
        self.record_event(ClusterEvent::ControlAnswered(ticket, Some(answer)));
        Ok(())
    }

    /// Handles the reply to a state machine operation: loads any values and payloads from disk, checks the invariants,
    /// and passes the reply to the caller.
    fn reply(&mut self, id: NodeId, ticket: Ticket, mut reply: Outcome<group::Reply>) -> Result<(), Violation> {
        if let Ok(Applied { reply: group::Reply::Keys(reply), .. }) = &mut reply
            && let Ok(raftdeck_keys::Outcome::Done(done)) = &mut reply.outcome
        {
            done.for_each_key(&mut |key| _ = self.add_value(id, key));
        }
        // Replies to simulated programs are stored until the program polls for them.
        if let Some(awaited) = self.program_replies.get_mut(&ticket) {
            *awaited = Some(reply);
            return Ok(());
        }
        if let Some(up) = self.up_mut(id) {
            up.tickets.remove(&ticket);
            // If this is the result of giving back unreadable jobs (see below), release the held claim reply.
            if let Some(claimed) = up.held_claims.remove(&ticket) {
                self.record_event(ClusterEvent::Answered(ticket, reply.is_ok().then_some(claimed)));
                return Ok(());
            }
        }
        if reply.as_ref().is_ok_and(|applied| matches!(applied.reply, group::Reply::Keys(_))) {
            return Ok(());
        }
        let mut reply = reply.map(Applied::of_jobs);
        let unreadable = match &mut reply {
            Ok(Applied { reply: Reply::Claimed(jobs), .. }) => self.add_payloads(id, jobs),
            _ => Vec::new(),
        };
        self.check_reply(&reply)?;
        if let Some(up) = self.up_mut(id) {
            up.departures.check(ticket, reply.as_ref().ok())?;
        }
        if unreadable.is_empty() {
            self.record_event(ClusterEvent::Answered(ticket, Some(reply)));
            return Ok(());
        }
        // Like a real server, hold the reply until the unreadable jobs are back in their queues. If giving them back
        // fails, the outcome of the claim is unknown.
        let up = self.up_mut(id).expect("the node is up");
        if up.scheduler.request(ticket, Proposal::of(release_unreadable(&unreadable)).into()).is_ok() {
            up.tickets.insert(ticket);
            up.held_claims.insert(ticket, reply);
        } else {
            self.record_event(ClusterEvent::Answered(ticket, None));
        }
        Ok(())
    }

    /// Loads the payloads and parent results that are not in memory from disk. Removes and returns the jobs whose input
    /// cannot be read. Unlike a real server, this does not wait for a repair.
    fn add_payloads(&mut self, id: NodeId, jobs: &mut Vec<ClaimedJob>) -> Vec<ClaimedJob> {
        let mut requests = Vec::new();
        for job in jobs.iter_mut().filter(|job| job.absent.is_some()) {
            match self.nodes[&id].disk.job(job.id) {
                Ok(Some(stored)) => job.take_payload(&stored),
                Err(StorageError::CorruptRecord(record, _)) => requests.push(Request::Repair(record)),
                Ok(None) | Err(_) => {}
            }
        }
        for request in requests {
            // If the corruption has been known for a while, the request is refused at once, but the repair continues.
            let _ = self.up_mut(id).expect("the node is up").scheduler.request(Ticket::OWN, request);
        }
        let results = self.read_results(id, jobs.iter().flat_map(ClaimedJob::absent_results).collect());
        for job in jobs.iter_mut() {
            job.take_results(&results);
        }
        jobs.extract_if(.., |job| !job.is_complete()).collect()
    }

    /// Reads the results that a node keeps for the children of these parents. Skips any that cannot be read, and starts
    /// their repair.
    pub(crate) fn read_results(&mut self, id: NodeId, parents: BTreeSet<JobId>) -> BTreeMap<JobId, Bytes> {
        let mut results = BTreeMap::new();
        for parent in parents {
            match self.read_state(id, |conn, store| store.parent_result(conn, parent)) {
                Some(Ok(Some(result))) => drop(results.insert(parent, result)),
                Some(Err(StorageError::CorruptRecord(record, _))) => {
                    let up = self.up_mut(id).expect("the node is up");
                    let _ = up.scheduler.request(Ticket::OWN, Request::Repair(record));
                }
                _ => {}
            }
        }
        results
    }

    /// Loads a key's value if it is not in memory, as a node does before it replies. Returns false if that fails.
    pub(crate) fn add_value(&self, id: NodeId, key: &mut KeyValue) -> bool {
        let keys = self.replica(id).map(|replica| &replica.machine().service().keys);
        if !key.is_absent() {
            return true;
        }
        let Some((position, change)) = keys.and_then(|keys| keys.stored_as(key)) else { return false };
        let stored = || self.nodes[&id].disk.values(&[position]).ok()?.pop().map(|(_, value)| value);
        let value = if change.is_absent() { stored() } else { Some(change.value.clone()) };
        let Some(value) = value else { return false };
        key.value = value;
        key.absent_bytes = 0;
        true
    }

    /// Checks that an automatic membership change does not promote a learner too early. Changes that an operator asked
    /// for (`is_requested`) are exempt.
    fn check_promotion(&self, id: NodeId, observed: &Observed, is_requested: bool) -> Result<(), Violation> {
        let Observation::MembershipChanged { index, .. } = observed.what else { return Ok(()) };
        if is_requested {
            return Ok(());
        }
        let Some(replica) = self.replica(id) else { return Ok(()) };
        self.checks.check_promotions(id, replica, index, |node, index, term| {
            let is_undamaged = self.replica(node).is_some_and(|r| !r.raft().is_damaged());
            !is_undamaged || self.nodes[&node].disk.has(index, term)
        })
    }

    /// Checks that a reply's log entry is durable on a majority, and that no job id is assigned twice.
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
        let rafts = || nodes.values().filter_map(|n| Some(n.up.as_ref()?.scheduler.replica().raft()));
        let memberships: Vec<&Membership> = rafts().map(|raft| raft.membership()).collect();
        let committed: Vec<&Membership> = rafts().map(|raft| raft.log().membership_at(raft.commit())).collect();
        self.checks.check_acknowledged(*index, durable, &memberships, &committed)?;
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

    /// Sends a message over the simulated network, and schedules its arrivals.
    fn send_message(&mut self, envelope: &Envelope) -> Result<(), Violation> {
        self.checks.check_sent(envelope)?;
        if self.network.hold_if_clogged(envelope) {
            return Ok(());
        }
        let arrivals = self.network.plan_deliveries(envelope, &mut self.rng);
        if let Some(watch) = &mut self.watch {
            // The arrivals may include replays of older messages. The observer is only told about this message.
            let own = arrivals.iter().find(|(_, arriving)| arriving == envelope && self.network.passes(envelope));
            watch.sent(envelope, own.map(|(delay_us, _)| *delay_us));
        }
        for (delay_us, envelope) in arrivals {
            if let Some(node) = self.nodes.get_mut(&envelope.to) {
                node.is_needed = true;
                if traffic_of(&envelope.body) == Traffic::Heartbeats {
                    node.work.heartbeats += 1;
                } else {
                    node.work.messages += 1;
                }
                self.schedule(delay_us, envelope.to, Scheduled::Arrive(Box::new(envelope)));
            }
        }
        Ok(())
    }
}
