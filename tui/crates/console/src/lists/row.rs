//! A page of the rows of a list.

use std::sync::Arc;

use raftdeck_admin::list::Missing;
pub(crate) use raftdeck_admin::list::row::{Row, Value, lines};
use raftdeck_cluster::world::{events::filter::Filter, fact::Fact};
use raftdeck_shared::wire::ListReply;
use raftdeck_text::tone::Tone;

/// What a source returns.
#[derive(Debug, Default)]
pub struct Table {
    pub(crate) rows: Vec<Row>,
    /// Where the next page begins, if there is one.
    pub(crate) next: Option<String>,
    /// There are rows that no page has, so not all can be marked.
    pub(crate) is_partial: bool,
    /// For the right end of the title.
    pub(crate) state: String,
    /// Lines above the rows.
    pub(crate) notes: Vec<(Tone, String)>,
    /// What the history keeps of it.
    pub(crate) fact: Option<Fact>,
    /// What a search has found so far, if it has not ended. The console asks for more as long as it shows the list.
    pub(crate) so_far: Option<Arc<ListReply>>,
}

impl FromIterator<Row> for Table {
    fn from_iter<I: IntoIterator<Item = Row>>(rows: I) -> Table {
        Table { rows: rows.into_iter().collect(), ..Table::default() }
    }
}

impl Table {
    /// Notes which rows are left out, if any are.
    pub(super) fn lacking(self, tone: Tone, note: Option<String>) -> Table {
        Table { is_partial: self.is_partial || note.is_some(), ..self }.noting(tone, note)
    }

    pub(super) fn without(self, missing: &[Missing]) -> Table {
        missing.iter().fold(self, |table, missing| table.lacking(Tone::Bad, Some(missing.to_string())))
    }

    pub(super) fn noting(mut self, tone: Tone, note: Option<String>) -> Table {
        self.notes.extend(note.map(|note| (tone, note)));
        self
    }
}

pub(crate) fn matches(row: &Row, filter: &Filter) -> bool {
    let text = Vec::from_iter(row.fields.iter().filter_map(|(_, value, _)| value.searched())).join(" ");
    let field = |name: &str| row.get(name).and_then(|(value, _)| value.searched());
    filter.wants(&text, |name| row.given(name).map(str::to_owned).or_else(|| field(name)))
}
