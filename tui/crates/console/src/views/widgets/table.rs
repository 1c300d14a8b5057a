//! A table that drops columns on a narrow screen, and has a margin for the cursor and marks.

use raftdeck_text::{cells::width, tone::Tone};

use super::canvas::{Canvas, Line, Span};
use crate::style::{text::fit, theme::Skin};

/// The cells before the first column, which hold the cursor and a mark.
pub(in crate::views) const MARGIN: usize = 2;

/// A table column. The caller uses `key` to decide what goes in the column's cells.
pub(in crate::views) struct Column<K> {
    pub(in crate::views) key: K,
    pub(in crate::views) title: String,
    pub(in crate::views) width: usize,
    pub(in crate::views) is_number: bool,
    /// If not all columns fit, the column with the highest weight is dropped first. Weight 0 is never dropped.
    pub(in crate::views) weight: u8,
}

pub(in crate::views) struct Table<K> {
    pub(in crate::views) columns: Vec<Column<K>>,
    pub(in crate::views) gap: usize,
    max_width: usize,
}

impl<K> Table<K> {
    /// Creates a table, dropping columns until it fits in `max_width` cells. One cell at the right edge is left empty.
    pub(in crate::views) fn new(columns: Vec<Column<K>>, gap: usize, max_width: usize) -> Table<K> {
        let mut table = Table { columns, gap, max_width };
        while table.width() > max_width {
            let heaviest = (0..table.columns.len()).max_by_key(|index| table.columns[*index].weight);
            let Some(heaviest) = heaviest.filter(|index| table.columns[*index].weight > 0) else { break };
            table.columns.remove(heaviest);
        }
        table
    }

    fn width(&self) -> usize {
        let cells: usize = self.columns.iter().map(|column| column.width).sum();
        MARGIN + cells + self.gap * self.columns.len().saturating_sub(1) + 1
    }

    pub(in crate::views) fn spare(&self) -> usize {
        self.max_width.saturating_sub(self.width())
    }

    /// Widens the first column whose key matches to at most `cells` cells, as far as the spare width allows.
    pub(in crate::views) fn widen(&mut self, matches: impl Fn(&K) -> bool, cells: usize) {
        let spare = self.spare();
        if let Some(column) = self.columns.iter_mut().find(|column| matches(&column.key)) {
            column.width += cells.saturating_sub(column.width).min(spare);
        }
    }

    pub(in crate::views) fn column_offsets(&self) -> impl Iterator<Item = (usize, &Column<K>)> {
        self.columns.iter().scan(MARGIN, |next, column| {
            let start = *next;
            *next += column.width + self.gap;
            Some((start, column))
        })
    }

    /// Writes the column titles into a panel's upper border, which saves a row. `canvas` is the panel without its side
    /// borders. Titles that would touch the panel's own title or note are omitted.
    pub(in crate::views) fn draw_titles_in_border(&self, title: &str, note: &str, canvas: &mut Canvas<'_>) {
        let free_from = MARGIN + width(title) + 2;
        let free_until = canvas.width().saturating_sub(if note.is_empty() { 1 } else { width(note) + 4 });
        for (start, column) in self.column_offsets().filter(|(_, column)| !column.title.is_empty()) {
            let cells = width(&column.title);
            let start = if column.is_number { (start + column.width).saturating_sub(cells) } else { start };
            if start >= free_from && start + cells <= free_until {
                canvas.text_at(start - 1, 0, Tone::Dim, &format!(" {} ", column.title));
            }
        }
    }

    /// Builds a row, calling `cell` for each column. A cell with a single span is padded or truncated to fit. A cell
    /// with several spans must already have the column's width.
    pub(in crate::views) fn row(
        &self,
        margin: [Span<'static>; MARGIN],
        cell: impl Fn(&Column<K>) -> Line<'static>,
    ) -> Line<'static> {
        let mut row = Line::from_iter(margin);
        for column in &self.columns {
            let mut cell = cell(column);
            if let [only] = &mut cell.spans[..] {
                only.content = fit(&only.content, column.width, column.is_number).into();
            }
            row.extend(cell.spans);
            row.push_span(" ".repeat(self.gap));
        }
        row
    }
}

/// Returns a row's left margin, which shows whether the row is selected and whether it is marked.
pub(in crate::views) fn margin(skin: &Skin, is_selected: bool, is_marked: bool) -> [Span<'static>; MARGIN] {
    [
        skin.span(Tone::You, if is_selected { skin.glyphs.cursor } else { " " }),
        skin.span(Tone::Focus, if is_marked { skin.glyphs.marked } else { " " }),
    ]
}

/// Tints a row's background if the tone is an error or a warning.
pub(in crate::views) fn tint_row(canvas: &mut Canvas<'_>, row: usize, tone: Tone) {
    let tint = match tone {
        Tone::Bad => canvas.skin.wash(tone, 20),
        Tone::Warn => canvas.skin.tint(tone, 11),
        _ => return,
    };
    canvas.row(row).fill(tint);
}
