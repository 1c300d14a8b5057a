//! Messages between Raft groups, which let a job wait for a parent in another group.
//!
//! The log entry that causes a message also adds it to the outbox. The leader keeps sending the message until the
//! receiver has committed it and the sender has recorded that (`ops/deliver.rs`). `leader/outbox_sender.rs` decides
//! what to send when.
//!
//! The waiting job is the *child*. Its group sends a *watch*, and the parent's group sends an *answer* when the parent
//! has finished.
//!
//! A message may arrive late or twice. It still takes effect only once, because it names the last child that it applies
//! to, and a child only waits again if it is retried. To cover retries, retrying a parent withdraws any answers about
//! it that have not been confirmed yet.

use raftdeck_state_machine::{Table, Tracked, footprint};
use raftdeck_types::{JobId, JobState, LogTime, Name};
use serde::{Deserialize, Serialize};

use super::Jobs;
use crate::{index::recent::Recent, job::options::Condition};

/// A message for another group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub kind: MessageKind,
    pub parent: JobId,
    /// The message applies to all jobs in the child's group, up to this id, that wait for the parent.
    pub child: JobId,
    /// The parent's final state, if known. For a watch, the receiving leader fills this in from its state database.
    pub state: Option<JobState>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MessageKind {
    /// Asks the parent's group to answer when the parent has finished.
    Watch,
    /// The answer to a watch: the parent has finished.
    Finished,
}

impl Message {
    /// Returns the receiving group.
    pub fn to(&self) -> u64 {
        match self.kind {
            MessageKind::Watch => self.parent.group(),
            MessageKind::Finished => self.child.group(),
        }
    }

    fn key(&self) -> Name {
        format!("{} {}", self.to(), self.parent).into()
    }
}

/// The messages to send, keyed by receiver and parent.
#[derive(Clone, Debug)]
pub(crate) struct OutboxTable;

impl Table for OutboxTable {
    const NAME: &'static str = "outbox";
    type Key = Name;
    type Value = Message;
}

/// For each live job that other groups watch, the highest child id in each of those groups.
#[derive(Clone, Debug)]
pub(crate) struct WatchedTable;

impl Table for WatchedTable {
    const NAME: &'static str = "watched_jobs";
    type Key = u64;
    type Value = Vec<JobId>;

    fn heap_bytes(children: &Vec<JobId>) -> u64 {
        (children.len().max(4) * size_of::<JobId>()) as u64
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Outbox {
    pub(crate) messages: Tracked<OutboxTable>,
    pub(crate) watched: Tracked<WatchedTable>,
    pub(crate) events: Tracked<LateEventTable>,
}

footprint!(Outbox { messages, watched, events });

impl Outbox {
    pub(crate) fn watch(&mut self, parent: JobId, child: JobId) {
        self.send(Message { kind: MessageKind::Watch, parent, child, state: None });
    }

    /// Queues an answer for each group that watches a finished job. Returns whether there were any.
    pub(crate) fn finished(&mut self, parent: JobId, state: JobState) -> bool {
        let Some(children) = self.watched.get(&parent.0).cloned() else { return false };
        self.watched.remove(&parent.0);
        for child in children {
            self.answer(parent, child, state);
        }
        true
    }

    pub(super) fn answer(&mut self, parent: JobId, child: JobId, state: JobState) {
        self.send(Message { kind: MessageKind::Finished, parent, child, state: Some(state) });
    }

    /// Returns whether the outbox still has an answer about this parent.
    pub(crate) fn has_answer(&self, parent: JobId) -> bool {
        self.answers(parent).next().is_some()
    }

    fn answers(&self, parent: JobId) -> impl Iterator<Item = Message> {
        // Skip from one receiver to the next. All keys of a receiver sort before its number followed by "!".
        let receiver_after = |key: &str| self.messages.after(key).next().map(|(_, message)| message.to());
        let receivers = std::iter::successors(receiver_after(""), move |to| receiver_after(&format!("{to}!")));
        let messages = receivers.filter_map(move |to| self.messages.get(format!("{to} {parent}").as_str()).copied());
        messages.filter(|message| message.kind == MessageKind::Finished)
    }

    /// Turns the unconfirmed answers about a retried job back into watches.
    pub(crate) fn withdraw_answers(&mut self, parent: JobId) {
        for answer in Vec::from_iter(self.answers(parent)) {
            self.messages.remove(&answer.key());
            self.add_watcher(parent, answer.child);
        }
    }

    /// Records that a child's group watches a parent. We only keep the highest child id of each group.
    fn add_watcher(&mut self, parent: JobId, child: JobId) {
        let mut children = self.watched.get(&parent.0).cloned().unwrap_or_default();
        match children.iter_mut().find(|known| known.group() == child.group()) {
            Some(known) => *known = child.max(*known),
            None => children.push(child),
        }
        self.watched.insert(parent.0, children);
    }

    /// Queues a message, unless the outbox already has one about this parent that covers the same child.
    fn send(&mut self, message: Message) {
        if self.messages.get(&message.key()).is_none_or(|unsent| unsent.child < message.child) {
            self.messages.insert(message.key(), message);
        }
    }

    /// Returns whether a message is a watch that this group has already recorded.
    pub(crate) fn has_watch(&self, watch: &Message) -> bool {
        let covers = |known: &JobId| known.group() == watch.child.group() && *known >= watch.child;
        watch.kind == MessageKind::Watch
            && self.watched.get(&watch.parent.0).is_some_and(|known| known.iter().any(covers))
    }

    /// Returns the parent's final state, if the outbox still has an answer for the group that sent this watch.
    pub(crate) fn unsent_answer(&self, watch: &Message) -> Option<JobState> {
        self.messages.get(&Message { kind: MessageKind::Finished, ..*watch }.key())?.state
    }

    /// Removes a delivered message, unless it has been replaced by one that covers more jobs.
    pub(crate) fn delivered(&mut self, message: &Message) {
        if self.messages.get(&message.key()) == Some(message) {
            self.messages.remove(&message.key());
        }
    }
}

impl Jobs {
    pub fn is_outbox_empty(&self) -> bool {
        self.outbox.messages.is_empty() && self.outbox.events.is_empty()
    }

    /// Returns the messages that are waiting to be sent to a group.
    pub fn outbox(&self, group: u64) -> impl Iterator<Item = Message> {
        let from = self.outbox.messages.after(format!("{group} ").as_str());
        from.map(|(_, message)| *message).take_while(move |message| message.to() == group)
    }

    /// Returns the other groups that have jobs waiting for this live job.
    pub fn watchers(&self, parent: JobId) -> impl Iterator<Item = u64> {
        self.outbox.watched.get(&parent.0).into_iter().flatten().map(|child| child.group())
    }

    /// Builds the watch for a parent in another group, if any jobs wait for it.
    pub fn watch(&self, parent: JobId) -> Option<Message> {
        let child = self.blocked.waiting_for(&Condition::Finished(parent), self.next_id).next_back()?;
        Some(Message { kind: MessageKind::Watch, parent, child, state: None })
    }

    /// Builds the watches for all awaited parents in a group, starting after the parent `after`.
    pub(crate) fn watches(&self, group: u64, after: JobId) -> impl Iterator<Item = Message> {
        // Seek past all children of one parent to find the next parent, and stop at the end of the group's ids.
        let next_awaited = |after| self.blocked.waiting.range((Condition::Finished(after), JobId(u64::MAX))..).next();
        let next = move |after: JobId| match next_awaited(after) {
            Some((Condition::Finished(parent), _)) if parent.group() == group => self.watch(*parent),
            _ => None,
        };
        std::iter::successors(next(after.max(JobId(group * JobId::PER_GROUP - 1))), move |watch| next(watch.parent))
    }

    /// Returns whether a job belongs to another group. Group 1 only has jobs if it is the only group.
    pub fn is_remote(&self, job: JobId) -> bool {
        self.next_id.group() != 1 && job.group() != self.next_id.group()
    }

    /// Resends the watches for all remote parents. A backup copies the groups one after another, so a message that was
    /// in flight may be missing from both copies.
    pub(crate) fn watch_parents_again(&mut self) {
        for (condition, child) in self.blocked.waiting.iter() {
            match condition {
                Condition::Finished(parent) if self.is_remote(*parent) => self.outbox.watch(*parent, *child),
                _ => {}
            }
        }
    }

    /// Applies a message from another group.
    pub(crate) fn receive(&mut self, message: Message) {
        let Message { kind, parent, child, state } = message;
        match kind {
            MessageKind::Watch if self.live.contains_key(&parent) => self.outbox.add_watcher(parent, child),
            MessageKind::Watch => {
                let outcome = self.recents.get(parent).map(Recent::state_for_dependents).or(state);
                // If the parent completed after the lookup, the leader reads its result and proposes the watch again.
                let is_outdated = outcome != state && outcome == Some(JobState::Completed);
                if !(is_outdated && self.is_result_missing(parent)) {
                    self.outbox.send(Message { kind: MessageKind::Finished, state: outcome, ..message });
                }
            }
            MessageKind::Finished => {
                self.blocked.signal(&Condition::Finished(parent), state, JobId(child.0.saturating_add(1)));
                if state == Some(JobState::Completed) {
                    self.offer_result(parent, None);
                }
            }
        }
    }
}

/// An event for a group that was down when the event was sent, see `ops/relay.rs`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LateEvent {
    pub to: u64,
    pub event: Name,
    /// When the event was last sent.
    pub at_ms: LogTime,
}

impl LateEvent {
    pub(crate) fn key(&self) -> Name {
        format!("{} {}", self.to, self.event).into()
    }
}

/// The events to send, by receiver and name.
#[derive(Clone, Debug)]
pub(crate) struct LateEventTable;

impl Table for LateEventTable {
    const NAME: &'static str = "late_events";
    type Key = Name;
    type Value = LateEvent;
}
