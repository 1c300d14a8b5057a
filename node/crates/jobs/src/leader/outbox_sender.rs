//! Decides what a leader sends to other Raft groups, and what the receiver proposes. See also `state/outbox.rs`.
//!
//! A job can wait for a *parent* job in another group. Its group then sends a *watch*, which asks the parent's group to
//! report when the parent has finished.
//!
//! The sending leader takes a [`Departure`] from its [`OutboxSender`], and completes it to an [`OutboxBatch`]. The
//! receiving leader turns the batch into an [`Arrival`] and proposes its operation. Once that is committed, the sender
//! proposes the [receipt](OutboxBatch::receipt).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftdeck_types::{JobId, Millis, Uptime};
use serde::{Deserialize, Serialize};

use super::lookup::Lookup;
use crate::{
    job::options::Parent,
    limits::PARENT_RESULTS_BYTES_MAX,
    ops::{Deliver, DeliverResults, Delivered, MESSAGES_MAX, Op, Relay},
    state::{
        Jobs,
        outbox::{LateEvent, Message, MessageKind},
        results::{AbsentResult, KeptResult, Parents},
    },
};

/// How often a group resends the watches for the parents of its blocked jobs.
pub const REMIND_EVERY_MS: Millis = Millis(5_000);

/// A batch of messages or events for one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OutboxBatch {
    /// Messages from the outbox.
    Commands(Vec<Message>),
    /// Watches that were delivered before. We resend them because a group that was recovered may have lost them.
    Reminders(Vec<Message>),
    Events(Vec<LateEvent>),
    /// Messages from the outbox, along with the results of completed parents.
    Results(Vec<Message>, BTreeMap<JobId, Bytes>),
}

impl OutboxBatch {
    /// Returns the receiving group, or `None` if the batch is not valid in a cluster with `groups` groups.
    pub fn to(&self, groups: u64) -> Option<u64> {
        // In a cluster with several groups, only groups 2 and up hold queues.
        let has_queues = |group: u64| (2..=groups).contains(&group);
        let receivers: Vec<Option<u64>> = match self {
            OutboxBatch::Commands(messages) | OutboxBatch::Reminders(messages) | OutboxBatch::Results(messages, _) => {
                let is_valid =
                    |message: &Message| has_queues(message.parent.group()) && has_queues(message.child.group());
                messages.iter().map(|message| is_valid(message).then(|| message.to())).collect()
            }
            OutboxBatch::Events(events) => {
                events.iter().map(|event| has_queues(event.to).then_some(event.to)).collect()
            }
        };
        // The batch must be non-empty and within the size limit, and all of its items must have the same receiver.
        let to = *receivers.first()?;
        let is_valid = receivers.len() <= MESSAGES_MAX && receivers.iter().all(|other| *other == to);
        if is_valid { to } else { None }
    }

    /// Returns the operation that removes the batch from the sender's outbox.
    pub fn receipt(self) -> Option<Op> {
        match self {
            OutboxBatch::Commands(messages) | OutboxBatch::Results(messages, _) => {
                Some(Op::Delivered(Delivered(messages)))
            }
            OutboxBatch::Reminders(_) => None,
            OutboxBatch::Events(events) => Some(Op::Relay(Relay::Confirm(events))),
        }
    }
}

/// A batch that is about to be sent, but may lack results that are only in the state database.
#[derive(Clone, Debug)]
pub struct Departure {
    batch: OutboxBatch,
    absent: BTreeMap<JobId, AbsentResult>,
}

impl Departure {
    fn of(batch: OutboxBatch) -> Departure {
        Departure { batch, absent: BTreeMap::new() }
    }

    /// Returns the parents whose results the leader must read.
    pub fn absent_results(&self) -> impl Iterator<Item = JobId> {
        self.absent.keys().copied()
    }

    /// Returns the batch with the results that were read. A message whose result could not be read stays in the outbox.
    /// Returns `None` if that leaves nothing to send.
    pub fn into_batch(self, stored: &BTreeMap<JobId, Bytes>) -> Option<OutboxBatch> {
        let OutboxBatch::Results(mut messages, mut results) = self.batch else { return Some(self.batch) };
        for (parent, absent) in self.absent {
            match absent.verify(parent, stored.get(&parent)) {
                Some(result) => drop(results.insert(parent, result)),
                None => messages.retain(|message| message.parent != parent),
            }
        }
        (!messages.is_empty()).then_some(OutboxBatch::Results(messages, results))
    }
}

/// Tracks a leader's batches in flight. Each receiver gets one batch at a time, and does not hold up other receivers.
#[derive(Clone, Debug, Default)]
pub struct OutboxSender {
    /// The receivers that have a batch in flight.
    busy: BTreeSet<u64>,
    /// For each receiver, when the next reminders are due and the parent after which they resume.
    reminders: BTreeMap<u64, (Uptime, JobId)>,
}

impl OutboxSender {
    /// Returns the batches to send now, each with its receiver. `now` can come from any monotonic clock.
    pub fn take(&mut self, jobs: &Jobs, groups: u64, now: Uptime) -> Vec<(u64, Departure)> {
        let mut batches = Vec::new();
        for to in 2..=groups {
            if to == jobs.next_id.group() || self.busy.contains(&to) {
                continue;
            }
            if let Some(batch) = self.next(jobs, to, now) {
                self.busy.insert(to);
                batches.push((to, batch));
            }
        }
        batches
    }

    /// Records that the delivery to a group has ended, with or without success.
    pub fn ended(&mut self, to: u64) {
        self.busy.remove(&to);
    }

    /// Returns the next batch for a receiver. Due reminders come first, then events, and then messages.
    fn next(&mut self, jobs: &Jobs, to: u64, now: Uptime) -> Option<Departure> {
        let (due_ms, after) = self.reminders.entry(to).or_insert((now + REMIND_EVERY_MS, JobId(0)));
        // Periodically resend our watches, one page at a time. Start over after the last page.
        if now >= *due_ms {
            let watches = Vec::from_iter(jobs.watches(to, *after).take(MESSAGES_MAX));
            *due_ms = now + REMIND_EVERY_MS;
            *after = watches.get(MESSAGES_MAX - 1).map_or(JobId(0), |last| last.parent);
            if !watches.is_empty() {
                return Some(Departure::of(OutboxBatch::Reminders(watches)));
            }
        }
        if jobs.is_outbox_empty() {
            return None;
        }
        let events = Vec::from_iter(jobs.late_events(to).take(MESSAGES_MAX));
        if !events.is_empty() {
            return Some(Departure::of(OutboxBatch::Events(events)));
        }
        // Attach the results of finished parents to their messages, as long as they fit into one log entry.
        let mut messages = Vec::new();
        let mut results = BTreeMap::new();
        let mut absent = BTreeMap::new();
        let mut bytes = 0;
        for message in jobs.outbox(to).take(MESSAGES_MAX) {
            if message.kind == MessageKind::Finished
                && let Some(kept) = jobs.results.get(message.parent)
            {
                bytes += kept.len();
                if bytes > PARENT_RESULTS_BYTES_MAX {
                    break;
                }
                match kept {
                    KeptResult::InMemory(result) => drop(results.insert(message.parent, result.clone())),
                    KeptResult::OnDisk(result) => _ = absent.insert(message.parent, *result),
                }
            }
            messages.push(message);
        }
        match (messages.is_empty(), results.is_empty() && absent.is_empty()) {
            (true, _) => None,
            (false, true) => Some(Departure::of(OutboxBatch::Commands(messages))),
            (false, false) => Some(Departure { batch: OutboxBatch::Results(messages, results), absent }),
        }
    }
}

/// A batch that the receiving leader is processing.
#[derive(Clone, Debug)]
pub struct Arrival {
    batch: OutboxBatch,
    /// Lookups of the watched parents. The leader must complete them before it calls `op`.
    pub lookups: Vec<Lookup>,
}

impl Jobs {
    /// Starts processing a batch. The leader must have applied everything that was committed before the batch arrived.
    pub fn arrival(&self, mut batch: OutboxBatch, applied: u64) -> Arrival {
        let mut lookups = Vec::new();
        if let OutboxBatch::Commands(messages) | OutboxBatch::Reminders(messages) | OutboxBatch::Results(messages, _) =
            &mut batch
        {
            // Skip watches that we already have.
            messages.retain(|message| !self.outbox.has_watch(message));
            for watch in messages.iter_mut().filter(|message| message.kind == MessageKind::Watch) {
                // Our answer may replace an earlier answer that is still in the outbox, so carry over its state.
                watch.state = self.outbox.unsent_answer(watch);
                lookups.push(self.look_up_parent(watch.parent, applied));
            }
        }
        Arrival { batch, lookups }
    }
}

impl Arrival {
    /// Returns the operation to propose (`None` if the batch has nothing new), and the watches to process again
    /// afterwards. A watch is repeated if its parent may complete before the operation is applied, or if the parent's
    /// result does not fit into the operation.
    pub fn op(self) -> (Option<Op>, Option<OutboxBatch>) {
        let (sent, mut results) = match self.batch {
            OutboxBatch::Events(events) => return (Some(Op::Relay(Relay::Receive(events))), None),
            OutboxBatch::Commands(messages) | OutboxBatch::Reminders(messages) => (messages, BTreeMap::new()),
            OutboxBatch::Results(messages, results) => (messages, results),
        };
        results.extend(Parents::from_iter(&self.lookups).results);
        // Fill in the state of each watched parent. There is one lookup per watch, in the same order.
        let mut lookups = self.lookups.iter();
        let mut messages = Vec::new();
        let mut repeats = Vec::new();
        for mut message in sent {
            if message.kind == MessageKind::Watch
                && let Some(lookup) = lookups.next()
            {
                // If the parent has a result that did not fit, leave this watch for the next operation.
                if lookup.result().is_some() && !results.contains_key(&message.parent) {
                    repeats.push(message);
                    continue;
                }
                match lookup.awaited_parent() {
                    Parent::Finished(state) => message.state = Some(state),
                    Parent::Live => repeats.push(message),
                    _ => {}
                }
            }
            messages.push(message);
        }
        let op = match (messages.is_empty(), results.is_empty()) {
            (true, _) => None,
            (false, true) => Some(Op::Deliver(Deliver(messages))),
            (false, false) => Some(Op::DeliverResults(DeliverResults(Deliver(messages), results))),
        };
        (op, (!repeats.is_empty()).then_some(OutboxBatch::Reminders(repeats)))
    }
}
