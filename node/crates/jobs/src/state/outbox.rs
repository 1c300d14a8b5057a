//! Commands between Raft groups. They let a job wait for a job of another group.
//!
//! The log entry that causes a command also puts it into the outbox. Each leader sends what it finds there, until the receiver
//! has committed it and the sender has recorded that (`ops/deliver.rs`). So a command may arrive twice, or late. It takes effect
//! once, because it names the last job that it is for, and that job waits again only if it is retried. For this case, the retry of a
//! parent takes back the answers that are not confirmed. `outbox_sender.rs` decides what is sent when.

use raftdeck_state_machine::{Table, Tracked, footprint};
use raftdeck_types::{JobId, JobState, Name};
use serde::{Deserialize, Serialize};

use super::Jobs;
use crate::job::options::Condition;

/// A command for another group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub kind: MessageKind,
    pub parent: JobId,
    /// Stands for all jobs of its group, up to this one, that wait for the parent.
    pub child: JobId,
    /// How the parent has finished, if that is known. For a watch, the receiving leader looks into its state database.
    pub state: Option<JobState>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MessageKind {
    /// Asks the parent's group to answer when the parent has finished.
    Watch,
    /// That answer.
    Finished,
}

impl Message {
    /// The group that receives it.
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

/// The commands to send, by receiver and parent.
#[derive(Clone, Debug)]
pub(crate) struct OutboxTable;

impl Table for OutboxTable {
    const NAME: &'static str = "outbox";
    type Key = Name;
    type Value = Message;
}

/// For each live job that other groups watch, the last child in each of them.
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

    /// Answers the groups that watch a job. Returns whether there are any.
    pub(crate) fn finished(&mut self, parent: JobId, state: JobState) -> bool {
        let Some(children) = self.watched.get(&parent.0).cloned() else { return false };
        self.watched.remove(&parent.0);
        for child in children {
            self.send(Message { kind: MessageKind::Finished, parent, child, state: Some(state) });
        }
        true
    }

    /// Whether some group has still to learn how a job has finished.
    pub(crate) fn has_answer(&self, parent: JobId) -> bool {
        self.answers(parent).next().is_some()
    }

    fn answers(&self, parent: JobId) -> impl Iterator<Item = Message> {
        // The keys of a receiver sort before its number followed by "!".
        let receiver_after = |key: &str| self.messages.after(key).next().map(|(_, message)| message.to());
        let receivers = std::iter::successors(receiver_after(""), move |to| receiver_after(&format!("{to}!")));
        let messages = receivers.filter_map(move |to| self.messages.get(format!("{to} {parent}").as_str()).copied());
        messages.filter(|message| message.kind == MessageKind::Finished)
    }

    /// Turns the answers about a job that is live again into watches.
    pub(crate) fn take_back(&mut self, parent: JobId) {
        for answer in Vec::from_iter(self.answers(parent)) {
            self.messages.remove(&answer.key());
            self.add_watcher(parent, answer.child);
        }
    }

    fn add_watcher(&mut self, parent: JobId, child: JobId) {
        let mut children = self.watched.get(&parent.0).cloned().unwrap_or_default();
        match children.iter_mut().find(|known| known.group() == child.group()) {
            Some(known) => *known = child.max(*known),
            None => children.push(child),
        }
        self.watched.insert(parent.0, children);
    }

    fn send(&mut self, message: Message) {
        if self.messages.get(&message.key()).is_none_or(|unsent| unsent.child < message.child) {
            self.messages.insert(message.key(), message);
        }
    }

    /// Whether a command is a watch that this group has recorded already.
    pub(crate) fn has_watch(&self, watch: &Message) -> bool {
        let covers = |known: &JobId| known.group() == watch.child.group() && *known >= watch.child;
        watch.kind == MessageKind::Watch
            && self.watched.get(&watch.parent.0).is_some_and(|known| known.iter().any(covers))
    }

    /// How the parent of a watch has ended, if an answer to the same group is still in the outbox.
    pub(crate) fn unsent_answer(&self, watch: &Message) -> Option<JobState> {
        self.messages.get(&Message { kind: MessageKind::Finished, ..*watch }.key())?.state
    }

    /// Removes a command, unless one for more jobs has replaced it.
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

    /// The commands that wait to be sent to a group.
    pub fn outbox(&self, group: u64) -> impl Iterator<Item = Message> {
        let from = self.outbox.messages.after(format!("{group} ").as_str());
        from.map(|(_, message)| *message).take_while(move |message| message.to() == group)
    }

    /// The other groups in which jobs wait for a live job.
    pub fn watchers(&self, parent: JobId) -> impl Iterator<Item = u64> {
        self.outbox.watched.get(&parent.0).into_iter().flatten().map(|child| child.group())
    }

    /// The watch for a parent in another group, if jobs wait for it.
    pub fn watch(&self, parent: JobId) -> Option<Message> {
        let child = self.blocked.waiting_for(&Condition::Finished(parent), self.next_id).next_back()?;
        Some(Message { kind: MessageKind::Watch, parent, child, state: None })
    }

    /// The watches for the parents in a group that come after a job.
    pub(crate) fn watches(&self, group: u64, after: JobId) -> impl Iterator<Item = Message> {
        let next = move |after: JobId| match self
            .blocked
            .waiting
            .range((Condition::Finished(after), JobId(u64::MAX))..)
            .next()
        {
            Some((Condition::Finished(parent), _)) if parent.group() == group => self.watch(*parent),
            _ => None,
        };
        std::iter::successors(next(after.max(JobId(group * JobId::PER_GROUP - 1))), move |watch| next(watch.parent))
    }

    /// Whether a job belongs to another group. Group 1 has jobs only if it is the only group.
    pub fn is_remote(&self, job: JobId) -> bool {
        self.next_id.group() != 1 && job.group() != self.next_id.group()
    }

    /// Asks again for all parents in other groups. A backup copies one group after the other, so a command may be in neither copy.
    pub(crate) fn watch_parents_again(&mut self) {
        for (condition, child) in self.blocked.waiting.iter() {
            match condition {
                Condition::Finished(parent) if self.is_remote(*parent) => self.outbox.watch(*parent, *child),
                _ => {}
            }
        }
    }

    pub(crate) fn receive(&mut self, message: Message) {
        let Message { kind, parent, child, state } = message;
        match kind {
            MessageKind::Watch if self.live.contains_key(&parent) => self.outbox.add_watcher(parent, child),
            // It has completed since the leader read it. The leader reads its result, and proposes the watch again.
            MessageKind::Watch if state != Some(JobState::Completed) && self.lacks_result(parent) => {}
            MessageKind::Watch => {
                let state = self.recents.get(parent).map(|recent| recent.state).or(state);
                self.outbox.send(Message { kind: MessageKind::Finished, state, ..message });
            }
            MessageKind::Finished => {
                self.blocked.signal(&Condition::Finished(parent), state, JobId(child.0.saturating_add(1)));
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LateEvent {
    pub to: u64,
    pub event: Name,
    /// When it happened last.
    pub at_ms: u64,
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
