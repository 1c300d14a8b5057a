//! Makes the commands for chosen rows, from the ids of their objects.

use raftdeck_shared::{
    ids::{GroupId, NodeId},
    plain::escaped,
};

use super::{cluster::Cluster, command::Command};
use crate::{object::ObjectId, text::row::Row, verbs::Verbs};

/// What an action does to objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    usual: Invocation,
    /// It applies instead if all rows are held. One key never pauses some rows and resumes others.
    inverse: Option<Invocation>,
    pub arity: Arity,
    /// The option that takes the object, if that is no plain argument.
    object_option: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Invocation {
    verb: &'static str,
    flag: Option<&'static str>,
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
    /// The same, and the rows are one argument with commas.
    Joined,
}

/// Where the rows were chosen.
#[derive(Clone, Copy, Debug)]
pub struct Origin<'a> {
    pub verbs: &'a Verbs,
    pub cluster: &'a Cluster,
    pub group: Option<GroupId>,
}

impl Operation {
    pub const fn new(verb: &'static str, arity: Arity) -> Operation {
        Operation { usual: Invocation { verb, flag: None }, inverse: None, arity, object_option: None }
    }

    pub const fn with_flag(mut self, flag: &'static str) -> Operation {
        self.usual.flag = Some(flag);
        self
    }

    pub const fn through_option(self, option: &'static str) -> Operation {
        Operation { object_option: Some(option), ..self }
    }

    pub const fn undone_by(self, verb: &'static str) -> Operation {
        Operation { inverse: Some(Invocation { verb, flag: None }), ..self }
    }

    pub const fn undone_with(self, flag: &'static str) -> Operation {
        Operation { inverse: Some(Invocation { verb: self.usual.verb, flag: Some(flag) }), ..self }
    }

    pub fn verb(self) -> &'static str {
        self.usual.verb
    }

    /// Returns the commands for all rows, or refuses all of them.
    pub fn commands(self, rows: &[Row], origin: Origin<'_>) -> Result<Vec<Command>, String> {
        if self.arity == Arity::One {
            only(self.verb(), rows)?;
        }
        if rows.iter().any(|row| row.objects.is_empty()) {
            return Err(format!("{} needs the id of each row, and one is not known", self.verb()));
        }
        let invocation = match self.inverse {
            Some(inverse) if rows.iter().all(|row| row.is_held) => inverse,
            _ => self.usual,
        };
        let rows_per_command = if self.arity == Arity::Each { 1 } else { usize::MAX };
        rows.chunks(rows_per_command).map(|rows| self.command(invocation, rows, origin)).collect()
    }

    /// The arguments pass the checks of the command line. A name is never taken for an option, whatever it contains.
    fn command(self, invocation: Invocation, rows: &[Row], origin: Origin<'_>) -> Result<Command, String> {
        let mut options = Vec::from_iter(invocation.flag.map(str::to_owned));
        let mut values = Vec::new();
        for object in rows.iter().flat_map(|row| &row.objects) {
            let words = words(object, origin.cluster)?;
            let option = if matches!(object, ObjectId::Jobs(_)) { Some("--query") } else { self.object_option };
            match option {
                Some(option) => options.push(format!("{option}={}", words.concat())),
                None => values.extend(words),
            }
        }
        if self.arity == Arity::Joined {
            values = vec![values.join(",")];
        }
        let name = invocation.verb.split(' ');
        if let Some(group) = origin.group
            && let Some((parser, _)) = origin.verbs.find(name.clone())
            && parser.get_arguments().any(|option| option.get_long() == Some("group"))
        {
            options.push(format!("--group={}", group.0));
        }
        options.push("--".to_owned());
        let mut line = Vec::from_iter(name);
        line.extend(options.iter().chain(&values).map(String::as_str));
        origin.verbs.parse(&line)
    }
}

/// Returns the one target of an action that cannot take several.
pub fn only<'a, T>(action: &str, targets: &'a [T]) -> Result<&'a T, String> {
    match targets {
        [one] => Ok(one),
        _ => Err(format!("{action} takes one row, and {} are marked (esc removes the marks)", targets.len())),
    }
}

fn words(object: &ObjectId, cluster: &Cluster) -> Result<Vec<String>, String> {
    let name = |id: &NodeId| {
        cluster.by_id(*id).map(|node| node.name.clone()).ok_or_else(|| format!("node {} is not known any more", id.0))
    };
    Ok(match object {
        ObjectId::Node(id) => vec![name(id)?],
        ObjectId::Fault { node, number } => vec![format!("{}:{number}", name(node)?)],
        ObjectId::Job(id) => vec![id.to_string()],
        ObjectId::Jobs(query) => vec![query.to_string()],
        ObjectId::Queue(name) | ObjectId::Schedule(name) | ObjectId::Worker(name) | ObjectId::User(name) => {
            vec![name.clone()]
        }
        ObjectId::Token { user, id } => vec![user.clone(), id.clone()],
        ObjectId::Lease(id) => vec![format!("{id:x}")],
        ObjectId::Key(key) => match str::from_utf8(key) {
            Ok(text) if !text.contains('\0') => vec![text.to_owned()],
            _ => return Err(format!("key {} is binary, so no command can name it", escaped(key))),
        },
    })
}
