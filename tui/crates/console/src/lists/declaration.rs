//! The types that declare a console list: its columns, data sources and actions.
//!
//! A *verb* is the name of a CLI command, such as `kill`. A row's *arguments* are named values that it carries for
//! actions to use, in addition to the fields that it displays.

use std::mem::discriminant;

pub(crate) use raftdeck_admin::command::operation::{Arity, Operation};
pub(super) use raftdeck_admin::list::column;
use raftdeck_admin::list::{Columns, Resource};
use raftdeck_cluster::world::events::filter::{FieldType, Fields};
use raftdeck_shared::identity::Role;
use raftdeck_types::JobState;

use super::{
    row::Table,
    source::{LocalData, Read},
};

#[derive(Debug)]
pub(crate) struct List {
    /// The list's name. Typing it after `:` opens the list, and the shell command of that name prints it.
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    /// The name of the view that contains this list.
    pub(crate) view: &'static str,
    /// The table's columns. A row's detail page shows all its fields, not just these.
    pub(crate) columns: Columns,
    /// Extra fields that a filter can use besides the columns, or stricter rules for a column's values.
    pub(crate) fields: Fields,
    /// Whether the filter is a job query. If so, the nodes evaluate it, and commands can use it to act on all matching
    /// rows.
    pub(crate) has_query: bool,
    pub(crate) scope: Scope,
    /// Reads the rows from the cluster. Called about once a second while the list is visible.
    pub(crate) read: Option<Read>,
    /// Whether reading the list makes the nodes scan all jobs. If so, we refresh the list much less often.
    pub(crate) is_expensive: bool,
    /// Derives rows from data that the console already has. Used until the cluster answers, and when viewing the past.
    pub(crate) local_rows: Option<fn(&LocalData<'_>) -> Table>,
    /// Reads a single row, with additional fields for its details.
    pub(crate) read_details: Option<Read>,
    /// Counts the rows that match the filter, across all pages.
    pub(crate) count: Option<Read>,
    /// The fields to show first in the details of the row under the cursor.
    pub(crate) details: &'static [&'static str],
    /// The roles that may read the list.
    pub(crate) roles: &'static [Role],
    /// The text to show if there are no rows.
    pub(crate) empty: &'static str,
    /// What the Enter key does. By default it opens the row's detail page.
    pub(crate) open: Option<ListAction>,
    pub(crate) actions: &'static [ListBinding],
}

impl PartialEq for List {
    fn eq(&self, other: &List) -> bool {
        self.name == other.name
    }
}

impl List {
    pub(super) const DEFAULT: List = List {
        name: "",
        about: "",
        view: "admin",
        columns: &[],
        fields: &[],

        has_query: false,
        scope: Scope::Cluster,
        read: None,
        is_expensive: false,
        local_rows: None,
        read_details: None,
        count: None,
        details: &[],
        roles: &Role::ALL,
        empty: "none",
        open: None,
        actions: &[],
    };

    /// Returns a list with the columns and roles of the command line's [`Resource`].
    pub(super) const fn for_resource<R: Resource>() -> List {
        List { columns: R::COLUMNS, roles: R::ROLES, ..List::DEFAULT }
    }

    /// Returns the fields that a filter can name, each with the kind of value it takes.
    pub(crate) fn filter_fields(&self) -> Vec<(&'static str, FieldType)> {
        if self.has_query {
            return raftdeck_shared::query::Query::field_names().map(|name| (name, FieldType::JobQuery)).collect();
        }
        self.fields.iter().copied().chain(self.columns.iter().map(|column| (column.field, FieldType::Any))).collect()
    }
}

/// The part of the cluster that a list covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    Cluster,
    /// The selected group.
    Group,
    /// The selected group's replica on the node under the cursor.
    Replica,
}

/// A key binding of a list. It also works on a row's detail page.
#[derive(Debug)]
pub(crate) struct ListBinding {
    pub(crate) key: &'static [&'static str],
    /// The action's name in the palette and the config file. The footer shows its first word.
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    pub(crate) action: ListAction,
}

pub(super) const fn bind(
    key: &'static [&'static str],
    name: &'static str,
    help: &'static str,
    action: ListAction,
) -> ListBinding {
    ListBinding { key, name, help, action }
}

/// What a key does in a list. Actions that run a command name its verb, whose declaration decides which users are
/// offered the key.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ListAction {
    /// Runs a verb without arguments.
    Run(&'static str),
    /// Applies an operation to the marked rows or, if none are marked, to the row under the cursor.
    Apply(Operation),
    Form(&'static FormSpec),
    /// Shows the row's jobs. If they are already shown, goes back to all jobs.
    JobsOfRow,
    /// Like `JobsOfRow`, but for the jobs in the given state.
    JobsInState(JobState),
    /// Like `JobsOfRow`, but for the failed jobs.
    FailedJobs,
    /// Opens the list that contains whatever the row's problem is about, such as a queue or a node.
    Follow,
    /// Opens the page of the node in the row's `node` argument.
    Node,
    /// Offers to run a problem's remedy command, or opens the error groups of its failed jobs.
    Remedy,
    /// Opens the picture that follows the row's job.
    PictureOfJob,
    /// Stops the row's command.
    Stop,
}

impl ListAction {
    pub(crate) fn verb(self) -> Option<&'static str> {
        match self {
            ListAction::Run(verb) => Some(verb),
            ListAction::Apply(operation) => Some(operation.verb()),
            ListAction::Form(spec) => Some(spec.verb()),
            ListAction::JobsOfRow
            | ListAction::JobsInState(_)
            | ListAction::FailedJobs
            | ListAction::Follow
            | ListAction::Node
            | ListAction::Remedy
            | ListAction::PictureOfJob
            | ListAction::Stop => None,
        }
    }
}

impl PartialEq for ListAction {
    fn eq(&self, other: &ListAction) -> bool {
        match (self, other) {
            (ListAction::Form(a), ListAction::Form(b)) => a == b,
            (ListAction::JobsInState(a), ListAction::JobsInState(b)) => a == b,
            _ => discriminant(self) == discriminant(other) && self.verb() == other.verb(),
        }
    }
}

/// Declares a form that collects the arguments of a command.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FormSpec {
    pub(crate) title: &'static str,
    /// The start of the command line. Each `_` is a placeholder for one of `words`.
    pub(crate) line: &'static str,
    /// The positional arguments, each with the label and the kind of its field.
    pub(crate) words: &'static [(&'static str, FieldKind)],
    /// The options that the form offers. If empty, it offers all of the command's options.
    pub(crate) options: &'static [&'static str],
    /// Whether the form edits the chosen row. If so, the row's arguments prefill the fields with the same names.
    pub(crate) edits: bool,
}

impl FormSpec {
    /// Returns the command's name, which is the part of `line` before the first placeholder.
    pub(crate) fn verb(&self) -> &'static str {
        self.line.split(" _").next().unwrap_or(self.line)
    }

    pub(crate) const fn new(
        title: &'static str,
        line: &'static str,
        words: &'static [(&'static str, FieldKind)],
    ) -> FormSpec {
        FormSpec { title, line, words, options: &[], edits: false }
    }
}

/// The kind of a form field, which determines its initial value and its completions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FieldKind {
    /// Any text, with a hint.
    Text(&'static str),
    /// A known name. The field's label says which kind, such as `queue`.
    Name,
    /// Text whose spaces are preserved.
    Value,
    /// Like `Value`, but may be empty.
    Payload,
    /// A node, prefilled with the marked node at this index, if there is one.
    Node(usize),
    /// A list of nodes, prefilled with the marked nodes.
    Marked,
    /// A list of nodes, prefilled with the nodes that are not marked.
    Others,
}
