//! The tasks that workers have declared, by name and queue.
//!
//! The state machine does not read a declaration's options or arguments. A node fills the options into a submit before
//! it proposes the submit.

use bytes::Bytes;
use raftdeck_state_machine::{At, Footprint as _, Table};
use raftdeck_types::{Name, scoped};
use serde::{Deserialize, Serialize};

use super::{
    Jobs,
    ledger::{ResourceKind, user_of_worker},
};
use crate::Submit;

/// A task, as a worker declares it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    pub handler: Name,
    pub queue: Name,
    /// These two are encoded messages of the wire.
    pub options: Bytes,
    pub arguments: Bytes,
    /// The worker's user may only use certain queues.
    pub is_of_limited_user: bool,
}

impl Task {
    pub(crate) fn bytes(&self) -> usize {
        self.handler.len() + self.queue.len() + self.options.len() + self.arguments.len()
    }

    pub(crate) fn key(&self) -> Name {
        scoped(&self.handler, &self.queue)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declaration {
    pub task: Task,
    pub worker: Name,
    /// The entry that first declared this name for this queue.
    first_index: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct TaskTable;

impl Table for TaskTable {
    const NAME: &'static str = "tasks";
    type Key = Name;
    type Value = Declaration;

    fn heap_bytes(Declaration { task, worker, first_index: _ }: &Declaration) -> u64 {
        let names = task.handler.heap_bytes() + task.queue.heap_bytes() + worker.heap_bytes();
        names + (task.options.len() + task.arguments.len()) as u64
    }
}

impl Jobs {
    /// Returns the declarations whose keys follow this one, with their keys.
    pub fn declarations_after(&self, key: &Name) -> impl Iterator<Item = (&Name, &Declaration)> {
        self.tasks.after(key)
    }

    /// Returns a number that changes with the declarations.
    pub fn declarations_digest(&self) -> u64 {
        self.tasks.digest()
    }

    /// Returns the tasks of this name, by queue.
    pub fn tasks_named<'a>(&'a self, handler: &'a str) -> impl Iterator<Item = &'a Task> {
        self.declarations_named(handler).map(|declaration| &declaration.task)
    }

    fn declarations_named<'a>(&'a self, handler: &'a str) -> impl Iterator<Item = &'a Declaration> {
        let from_name = self.tasks.after(handler).map(|(_, declaration)| declaration);
        from_name.take_while(move |declaration| declaration.task.handler == handler)
    }

    /// Returns whether one of a submit's tasks was declared after the node had filled in the options.
    pub fn has_missed_declaration(&self, submit: &Submit) -> bool {
        let Some(known_index) = submit.declared_through else { return false };
        let mut declarations = submit.jobs.iter().flat_map(|(job, _)| self.declarations_named(&job.handler));
        declarations.any(|declaration| declaration.first_index > known_index)
    }

    /// Records a declaration, unless another worker that started later still runs. During a deploy, the old workers
    /// would otherwise bring their declarations back with each renewal of their registrations.
    pub(crate) fn declare(&mut self, task: &Task, worker: &Name, has_just_started: bool, at: At) {
        let key = task.key();
        let before = self.tasks.get(&key);
        if let Some(before) = before {
            let is_of_other = before.worker != *worker;
            let other_runs = is_of_other && self.workers.table.get(&before.worker).is_some_and(|other| !other.stopping);
            if (other_runs && !has_just_started) || (!is_of_other && before.task == *task) {
                return;
            }
        }
        let first_index = before.map_or(at.index, |before| before.first_index);
        let payer = self.payer_of_registration(worker);
        self.ledger.charge(payer.as_ref(), ResourceKind::RegisteredHandlers, &key, key.len() + task.bytes());
        self.tasks.insert(key, Declaration { task: task.clone(), worker: worker.clone(), first_index });
    }

    /// Returns the user who pays for what outlives a worker. That is the worker's user, if it has a share.
    pub(crate) fn payer_of_registration(&self, worker: &str) -> Option<Name> {
        user_of_worker(worker).filter(|user| self.ledger.shares.get(*user).is_some()).map(Name::from)
    }

    /// Returns whether there was such a declaration.
    pub(crate) fn forget_task(&mut self, key: &Name) -> bool {
        self.ledger.refund(ResourceKind::RegisteredHandlers, key);
        self.tasks.remove(key).is_some()
    }

    /// Forgets a registered handler, and the tasks of its name.
    pub(crate) fn forget_handler(&mut self, name: &Name) {
        self.workers.handlers.remove(name);
        self.ledger.refund(ResourceKind::RegisteredHandlers, name);
        for key in Vec::from_iter(self.tasks_named(name).map(Task::key)) {
            self.forget_task(&key);
        }
    }
}
