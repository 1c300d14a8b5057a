//! Builds commands for the rows selected in the console, using the ids of their objects.

use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::ids::NodeId;

use super::{change::Change, parsed::Command, verbs::Verbs};
use crate::{
    failure::Failure,
    list::{object::ObjectId, row::Row},
};

/// A change that the console can build directly from ids. No parsing is involved, so names can't be misinterpreted.
pub trait ForRows: Change {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure>;

    /// Returns the command-line arguments equivalent to a value built by [`ForRows::for_rows`].
    fn arguments(&self) -> Vec<String>;
}

/// The selected objects that one command acts on.
#[derive(Debug)]
pub struct SelectedRows<'a> {
    pub objects: Vec<ObjectId>,
    /// Whether all the rows are paused or drained. If so, a command that can undo itself does that instead.
    pub are_paused: bool,
    cluster: &'a Snapshot,
}

impl SelectedRows<'_> {
    /// Returns the error for when a list offers a command on the wrong kind of object.
    pub fn expected(&self, what: &str) -> Failure {
        format!("this action takes {what}").into()
    }

    pub fn name_of(&self, id: NodeId) -> Result<String, Failure> {
        let node = self.cluster.by_id(id).ok_or_else(|| format!("node {} is not known any more", id.0))?;
        Ok(node.name.clone())
    }

    pub fn nodes(&self) -> Result<Vec<String>, Failure> {
        let name = |object: &ObjectId| match object {
            ObjectId::Node(id) => self.name_of(*id),
            _ => Err(self.expected("nodes")),
        };
        self.objects.iter().map(name).collect()
    }

    pub fn node(&self) -> Result<String, Failure> {
        let [ObjectId::Node(id)] = &self.objects[..] else { return Err(self.expected("one node")) };
        self.name_of(*id)
    }

    pub fn queue(&self) -> Result<String, Failure> {
        let [ObjectId::Queue(name)] = &self.objects[..] else { return Err(self.expected("one queue")) };
        Ok(name.clone())
    }

    pub fn schedule(&self) -> Result<String, Failure> {
        let [ObjectId::Schedule(name)] = &self.objects[..] else { return Err(self.expected("one schedule")) };
        Ok(name.clone())
    }

    pub fn user(&self) -> Result<String, Failure> {
        let [ObjectId::User(name)] = &self.objects[..] else { return Err(self.expected("one user")) };
        Ok(name.clone())
    }

    /// Returns the name and the queue of a task.
    pub fn task(&self) -> Result<(String, String), Failure> {
        let [ObjectId::Task { name, queue }] = &self.objects[..] else { return Err(self.expected("one task")) };
        Ok((name.clone(), queue.clone()))
    }

    pub fn worker(&self) -> Result<String, Failure> {
        let [ObjectId::Worker(name)] = &self.objects[..] else { return Err(self.expected("one worker")) };
        Ok(name.clone())
    }
}

/// A command that a list offers for its rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    verb: &'static str,
    /// The verb to run instead if all rows are paused. A single keypress never pauses some rows and resumes others.
    inverse: Option<&'static str>,
    pub arity: Arity,
}

/// How an operation handles a selection of several rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arity {
    /// Only a single row is allowed.
    One,
    /// Run a separate command for each row.
    Each,
    /// Run one command for all rows, so that the preview shows their combined effect.
    Together,
}

impl Operation {
    pub const fn new(verb: &'static str, arity: Arity) -> Operation {
        Operation { verb, inverse: None, arity }
    }

    /// Sets the verb to run instead if all the rows are paused.
    pub const fn undone_by(self, verb: &'static str) -> Operation {
        Operation { inverse: Some(verb), ..self }
    }

    pub fn verb(self) -> &'static str {
        self.verb
    }

    /// Builds the commands for all rows. Fails entirely if any row is refused.
    pub fn commands(self, rows: &[Row], verbs: &Verbs, cluster: &Snapshot) -> Result<Vec<Command>, Failure> {
        if self.arity == Arity::One {
            only(self.verb, rows)?;
        }
        if rows.iter().any(|row| row.objects.is_empty()) {
            return Err(format!("{} needs the id of each row, and one is not known", self.verb).into());
        }
        let are_paused = rows.iter().all(|row| row.is_paused);
        let name = match self.inverse {
            Some(inverse) if are_paused => inverse,
            _ => self.verb,
        };
        let verb = verbs.named(name).ok_or_else(|| format!("no such command: {name}"))?;
        let command = |rows: &[Row]| {
            let objects = rows.iter().flat_map(|row| &row.objects).cloned().collect();
            Command::for_rows(verb, &SelectedRows { objects, are_paused, cluster })
        };
        let rows_per_command = if self.arity == Arity::Each { 1 } else { usize::MAX };
        rows.chunks(rows_per_command).map(command).collect()
    }
}

/// Returns the sole target of an action, or an error if there isn't exactly one.
pub fn only<'a, T>(action: &str, targets: &'a [T]) -> Result<&'a T, String> {
    match targets {
        [one] => Ok(one),
        _ => Err(format!("{action} takes one row, and {} are marked (esc removes the marks)", targets.len())),
    }
}
