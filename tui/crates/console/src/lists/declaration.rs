//! What a list declares.

use std::mem::discriminant;

pub(crate) use raftdeck_admin::command::operation::{Arity, Operation};
pub(super) use raftdeck_admin::list::column;
use raftdeck_admin::list::{Columns, Resource};
use raftdeck_cluster::world::events::filter::{Fields, Takes};
use raftdeck_shared::identity::Role;
use raftdeck_types::JobState;

use super::{
    row::Table,
    source::{Known, Read},
};

#[derive(Debug)]
pub(crate) struct List {
    /// Opens it after `:`, and prints it in a shell.
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    /// The name of the view that it is part of.
    pub(crate) view: &'static str,
    /// The page of a row has all its fields.
    pub(crate) columns: Columns,
    /// What a filter can name beside the columns, or more strictly.
    pub(crate) fields: Fields,
    /// Its filter is a query for jobs: the nodes evaluate it, and commands take it for all rows that match.
    pub(crate) has_query: bool,
    pub(crate) scope: Scope,
    /// Asks the cluster for its rows, once a second while it is shown.
    pub(crate) read: Option<Read>,
    /// To read it, the nodes look at all jobs. It is therefore read as rarely as a count.
    pub(crate) is_costly: bool,
    /// Its rows as far as they follow from what the console has: until the cluster has answered, and in the past.
    pub(crate) known: Option<fn(&Known<'_>) -> Table>,
    /// Asks for one row with more fields than the list has.
    pub(crate) read_details: Option<Read>,
    /// Counts the rows that match a filter, on all pages.
    pub(crate) count: Option<Read>,
    /// The fields that come first in the details of the row under the cursor.
    pub(crate) details: &'static [&'static str],
    /// Who may read it.
    pub(crate) roles: &'static [Role],
    /// Stands for its rows if there are none.
    pub(crate) empty: &'static str,
    /// What enter does instead of opening the page of the row.
    pub(crate) open: Option<Does>,
    pub(crate) actions: &'static [RowAction],
}

impl PartialEq for List {
    fn eq(&self, other: &List) -> bool {
        self.name == other.name
    }
}

impl List {
    pub(super) const PLAIN: List = List {
        name: "",
        about: "",
        view: "admin",
        columns: &[],
        fields: &[],

        has_query: false,
        scope: Scope::Cluster,
        read: None,
        is_costly: false,
        known: None,
        read_details: None,
        count: None,
        details: &[],
        roles: &Role::ALL,
        empty: "none",
        open: None,
        actions: &[],
    };

    /// Takes the columns and the roles from the declaration that the command line uses.
    pub(super) const fn of<R: Resource>() -> List {
        List { columns: R::COLUMNS, roles: R::ROLES, ..List::PLAIN }
    }

    pub(crate) fn filter_fields(&self) -> Vec<(&'static str, Takes)> {
        if self.has_query {
            return raftdeck_shared::query::Query::field_names().map(|name| (name, Takes::JobQuery)).collect();
        }
        self.fields.iter().copied().chain(self.columns.iter().map(|column| (column.field, Takes::Any))).collect()
    }
}

/// What a list is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    Cluster,
    /// The selected group.
    Group,
    /// The selected group on the node under the cursor.
    Replica,
}

/// A key of a list, which also works on the page of a row.
#[derive(Debug)]
pub(crate) struct RowAction {
    pub(crate) key: &'static [&'static str],
    /// For the palette and the config file. Its first word is in the footer.
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    pub(crate) does: Does,
}

pub(super) const fn on(key: &'static [&'static str], name: &'static str, help: &'static str, does: Does) -> RowAction {
    RowAction { key, name, help, does }
}

/// What a key does. An action that runs commands names the verb whose declaration decides to whom the key is offered.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Does {
    /// Runs a verb without arguments.
    Run(&'static str),
    /// Changes the marked rows, or else the one under the cursor.
    Apply(Operation),
    Form(&'static FormSpec),
    /// Shows the jobs to which the row leads. If they are shown already, shows all jobs.
    JobsOfRow,
    /// The same for the jobs in a state.
    JobsInState(JobState),
    /// Opens the list that has the object of a problem.
    Follow,
    /// Opens the page of the node in the argument `node`.
    Node,
    /// Shows the cluster at the time in the argument `at_ms`.
    Moment,
    /// Asks about the command that is the remedy of a problem, or opens the error groups of its failed jobs.
    Remedy,
    /// Stops the command of the row.
    Stop,
}

impl Does {
    pub(crate) fn verb(self) -> Option<&'static str> {
        match self {
            Does::Run(verb) => Some(verb),
            Does::Apply(operation) => Some(operation.verb()),
            Does::Form(spec) => Some(spec.verb()),
            Does::JobsOfRow
            | Does::JobsInState(_)
            | Does::Follow
            | Does::Node
            | Does::Moment
            | Does::Remedy
            | Does::Stop => None,
        }
    }
}

impl PartialEq for Does {
    fn eq(&self, other: &Does) -> bool {
        match (self, other) {
            (Does::Form(a), Does::Form(b)) => a == b,
            (Does::JobsInState(a), Does::JobsInState(b)) => a == b,
            _ => discriminant(self) == discriminant(other) && self.verb() == other.verb(),
        }
    }
}

/// What a form asks for.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FormSpec {
    pub(crate) title: &'static str,
    /// The beginning of the command line. Each `_` is one of the words.
    pub(crate) line: &'static str,
    pub(crate) words: &'static [(&'static str, Word)],
    /// The options that it offers; all if there is none here.
    pub(crate) options: &'static [&'static str],
    /// It changes the one chosen row, whose arguments fill the fields of the same names.
    pub(crate) edits: bool,
}

impl FormSpec {
    pub(crate) fn verb(&self) -> &'static str {
        self.line.split(" _").next().unwrap_or(self.line)
    }

    pub(crate) const fn new(
        title: &'static str,
        line: &'static str,
        words: &'static [(&'static str, Word)],
    ) -> FormSpec {
        FormSpec { title, line, words, options: &[], edits: false }
    }
}

/// The kind of a word, which decides its first value and the names that complete it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Word {
    /// Any text, with a hint.
    Text(&'static str),
    /// One of the known names of the kind that its label says.
    Name,
    /// Text that is taken with its spaces.
    Value,
    /// The same, and it may be empty.
    Payload,
    /// The marked node at this place.
    Node(usize),
    Marked,
    /// All other nodes.
    Others,
}
