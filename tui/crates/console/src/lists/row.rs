//! [`Table`], one page of a list's rows.

use std::sync::Arc;

use raftdeck_admin::list::Missing;
pub(crate) use raftdeck_admin::list::row::{Row, Value, lines};
use raftdeck_cluster::world::{events::filter::Filter, fact::Fact};
use raftdeck_shared::wire::{ListReply, Task};
use raftdeck_text::tone::Tone;

/// A page of rows and its annotations, as returned by a list's data source.
#[derive(Debug, Default)]
pub struct Table {
    pub(crate) rows: Vec<Row>,
    /// Where the next page begins, if there is one.
    pub(crate) next: Option<String>,
    /// Whether some rows are missing from all pages. If so, the user cannot mark all rows.
    pub(crate) is_partial: bool,
    /// Status text for the right end of the title.
    pub(crate) state: String,
    /// Lines to show above the rows.
    pub(crate) notes: Vec<(Tone, String)>,
    /// The declarations behind the rows of tasks, for the submit form.
    pub(crate) tasks: Vec<Task>,
    /// The data to save in the console's history.
    pub(crate) fact: Option<Fact>,
    /// The partial result of an unfinished search. The console continues the search while the list is visible.
    pub(crate) partial_reply: Option<Arc<ListReply>>,
}

impl FromIterator<Row> for Table {
    fn from_iter<I: IntoIterator<Item = Row>>(rows: I) -> Table {
        Table { rows: rows.into_iter().collect(), ..Table::default() }
    }
}

impl Table {
    /// If there is a note about missing rows, adds it and marks the table as partial.
    pub(super) fn with_omission_note(self, tone: Tone, note: Option<String>) -> Table {
        Table { is_partial: self.is_partial || note.is_some(), ..self }.with_note(tone, note)
    }

    /// Adds a note for each part of the list that could not be read. Any such note marks the table as partial.
    pub(super) fn with_read_failures(self, missing: &[Missing]) -> Table {
        missing.iter().fold(self, |table, missing| table.with_omission_note(Tone::Bad, Some(missing.to_string())))
    }

    pub(super) fn with_note(mut self, tone: Tone, note: Option<String>) -> Table {
        self.notes.extend(note.map(|note| (tone, note)));
        self
    }
}

/// Returns true if the row matches the filter. Plain words are searched for in all fields. `name:value` is compared
/// with the row's argument of that name, or else with its field.
pub(crate) fn matches(row: &Row, filter: &Filter) -> bool {
    let text = Vec::from_iter(row.fields.iter().filter_map(|(_, value, _)| value.searched())).join(" ");
    let field = |name: &str| row.get(name).and_then(|(value, _)| value.searched());
    filter.matches(&text, |name| row.argument_value(name).map(str::to_owned).or_else(|| field(name)))
}
