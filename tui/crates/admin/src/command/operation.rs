//! Makes the commands for chosen rows, from the ids of their objects.

use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::ids::NodeId;

use super::{change::Change, parsed::Command, verbs::Verbs};
use crate::{
    failure::Failure,
    list::{object::ObjectId, row::Row},
};

/// A change that the console builds from ids. Nothing is parsed on the way, so no name can be taken for anything else.
pub trait ForRows: Change {
    fn for_rows(chosen: &Chosen<'_>) -> Result<Self, Failure>;

    /// Returns the arguments with which the command line does the same as a value from [`ForRows::for_rows`].
    fn arguments(&self) -> Vec<String>;
}

/// The objects of one command.
#[derive(Debug)]
pub struct Chosen<'a> {
    pub objects: Vec<ObjectId>,
    /// All their rows are held, as a drained node is. A command that has its own inverse then takes that.
    pub are_held: bool,
    cluster: &'a Snapshot,
}

impl Chosen<'_> {
    /// The error of a list that offers a command for objects that it does not take.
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

    pub fn worker(&self) -> Result<String, Failure> {
        let [ObjectId::Worker(name)] = &self.objects[..] else { return Err(self.expected("one worker")) };
        Ok(name.clone())
    }
}

/// What an action does to objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    verb: &'static str,
    /// It applies instead if all rows are held. One key never pauses some rows and resumes others.
    inverse: Option<&'static str>,
    pub arity: Arity,
}

/// How an operation takes several rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arity {
    /// It refuses them.
    One,
    /// Each row gets a command.
    Each,
    /// One command takes all rows, so that its preview shows their joint effect.
    Together,
}

impl Operation {
    pub const fn new(verb: &'static str, arity: Arity) -> Operation {
        Operation { verb, inverse: None, arity }
    }

    pub const fn undone_by(self, verb: &'static str) -> Operation {
        Operation { inverse: Some(verb), ..self }
    }

    pub fn verb(self) -> &'static str {
        self.verb
    }

    /// Returns the commands for all rows, or refuses all of them.
    pub fn commands(self, rows: &[Row], verbs: &Verbs, cluster: &Snapshot) -> Result<Vec<Command>, Failure> {
        if self.arity == Arity::One {
            only(self.verb, rows)?;
        }
        if rows.iter().any(|row| row.objects.is_empty()) {
            return Err(format!("{} needs the id of each row, and one is not known", self.verb).into());
        }
        let are_held = rows.iter().all(|row| row.is_paused);
        let name = match self.inverse {
            Some(inverse) if are_held => inverse,
            _ => self.verb,
        };
        let verb = verbs.named(name).ok_or_else(|| format!("no such command: {name}"))?;
        let command = |rows: &[Row]| {
            let objects = rows.iter().flat_map(|row| &row.objects).cloned().collect();
            Command::for_rows(verb, &Chosen { objects, are_held, cluster })
        };
        let rows_per_command = if self.arity == Arity::Each { 1 } else { usize::MAX };
        rows.chunks(rows_per_command).map(command).collect()
    }
}

/// Returns the one target of an action that cannot take several.
pub fn only<'a, T>(action: &str, targets: &'a [T]) -> Result<&'a T, String> {
    match targets {
        [one] => Ok(one),
        _ => Err(format!("{action} takes one row, and {} are marked (esc removes the marks)", targets.len())),
    }
}
