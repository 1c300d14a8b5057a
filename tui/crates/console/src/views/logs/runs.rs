//! Draws the logs at normal speed, as runs of entries with their counts. The widths are fixed, so that only the numbers
//! change. A line marks the first index at which the logs differ.

use raftdeck_cluster::world::{
    log::runs::{Counts, RunTerms, Runs},
    overview::Overview,
};
use raftdeck_text::{cells::width, tone::Tone};
use ratatui::layout::Rect;

use crate::{
    model::Model,
    style::{
        text::{entries, with_commas},
        theme::Fill,
    },
    views::widgets::{
        canvas::{Canvas, Line},
        log_cell,
        phrase::sentence,
    },
};

/// The numbers change no more often than this, so that they can be read.
const SAMPLE_MS: u64 = 250;

/// The width of the count of uncommitted entries.
const OPEN_CELLS: usize = 6;

pub(super) struct Folded<'a> {
    model: &'a Model,
    counted_run_ms: u64,
    pub(super) runs: Runs,
    /// The widths of the two runs. The first is 0 if all entries are in the second.
    older_cells: usize,
    newer_cells: usize,
}

impl<'a> Folded<'a> {
    /// Returns false if the entries should be shown one by one.
    pub(super) fn is_wanted(model: &Model) -> bool {
        let is_slow = model.shown().is_slow_motion() || model.is_teaching();
        model.is_picture_layout() && !is_slow && model.logs_pane_end.is_none()
    }

    pub(super) fn new(model: &'a Model, overview: &Overview, cells: usize) -> Folded<'a> {
        let world = model.shown();
        let now_ms = world.now.run_ms;
        let is_fresh = |(at_ms, _): &&(u64, Runs)| model.is_live() && (*at_ms..at_ms + SAMPLE_MS).contains(&now_ms);
        let last = model.last_frame.runs.as_ref().filter(is_fresh).cloned();
        let (counted_run_ms, runs) = last.unwrap_or_else(|| (now_ms, world.runs(overview)));
        let older_cells = if runs.divide > 1 { cells / 3 } else { 0 };
        let newer_cells = cells.saturating_sub(older_cells + 3 + OPEN_CELLS + 1);
        Folded { model, counted_run_ms, runs, older_cells, newer_cells }
    }

    fn newer_start(&self) -> usize {
        if self.older_cells > 0 { self.older_cells + 3 } else { 0 }
    }

    /// Names the terms in the upper border, and the indexes in the row below it. `canvas` begins at the first run.
    pub(super) fn draw_titles(&self, has_index_row: bool, mut canvas: Canvas<'_>) {
        let Runs { divide, differing, terms, commit, .. } = &self.runs;
        let RunTerms { before_divide: older, at_divide: first, last } = terms;
        let world = self.model.shown();
        let skin = &self.model.skin;
        canvas.drawn.runs = Some((self.counted_run_ms, self.runs.clone()));
        let start = self.newer_start();
        let end = start + self.newer_cells;
        let row = usize::from(has_index_row);
        canvas.text_at(
            start.saturating_sub(1),
            row,
            Tone::Title,
            &format!("{}{} ", " ".repeat(start.min(1)), with_commas(*divide)),
        );
        if !has_index_row {
            return;
        }
        if let Some(term) = older.filter(|_| self.older_cells > 0) {
            let earlier = if term.0 > 1 { "up to " } else { "" };
            canvas.text_at(0, 0, Tone::Term(term.0), &format!(" {earlier}term {} ", term.0));
        }
        if let Some(last) = last {
            let earlier = if *first == Some(*last) || last.0 == 1 { "" } else { "up to " };
            canvas.text_at(start.saturating_sub(1), 0, Tone::Term(last.0), &format!(" {earlier}term {} ", last.0));
        }
        let mut ending_at =
            |end: usize, text: String| canvas.text_at(end.saturating_sub(text.len()), 1, Tone::Dim, &text);
        if self.older_cells > 0 {
            ending_at(1, "1".into());
            ending_at(self.older_cells, with_commas(divide - 1));
        }
        if commit > divide {
            ending_at(end, with_commas(*commit));
        }
        let names = Vec::from_iter(differing.iter().filter_map(|slot| world.node(*slot)).map(|node| &*node.name));
        let verdict = match &names[..] {
            [] => skin.span(Tone::Good, "all agree"),
            [name] => skin.span(Tone::Bad, format!("{name} differs")),
            names => skin.span(Tone::Bad, format!("{} differ", names.join(" "))),
        };
        let digits = with_commas(self.runs.last).len() + 1;
        let mut between = |start: usize, cells: usize, line: Line<'_>| {
            if line.width() + 2 * digits <= cells {
                canvas.overlay(start + (cells - line.width()) / 2, 1, line);
            }
        };
        between(start, self.newer_cells, verdict.into());
        if !names.is_empty() {
            between(0, self.older_cells, skin.span(Tone::Good, "all agree").into());
        }
    }

    /// Draws the line before the first index that differs, through all rows of `canvas`.
    pub(super) fn draw_divide(&self, mut canvas: Canvas<'_>) {
        if !self.runs.differing.is_empty() && self.older_cells > 0 {
            for row in 0..canvas.height() {
                canvas.text_at(self.older_cells + 1, row, Tone::Plain, self.model.skin.glyphs.bar);
            }
        }
    }

    /// Draws one log. `canvas` begins at the first run.
    pub(super) fn draw_log(&self, counts: &Counts, mut canvas: Canvas<'_>) {
        let skin = &self.model.skin;
        let older = self.runs.terms.before_divide.unwrap_or(counts.last_term).0;
        let newest = self.runs.terms.last.unwrap_or(counts.last_term).0;
        let start = self.newer_start();
        let mut run = |start: usize, cells: usize, term: u64, fill: Fill, text: &str| {
            canvas.overlay(start, 0, log_cell::run(skin, term, fill, text, cells));
        };
        let counted = |count: u64, cells: usize| {
            if entries(count).len() <= cells { entries(count) } else { with_commas(count) }
        };
        if counts.older > 0 {
            // Conflicting entries take the place of the uncommitted ones.
            let has_more = counts.conflicting > 0 && counts.uncommitted > 0;
            let more = if has_more { format!(" +{}", counts.uncommitted) } else { String::new() };
            let text = counted(counts.older, self.older_cells.saturating_sub(more.len())) + &more;
            run(0, self.older_cells, older, Fill::Committed, &text);
        }
        // A log that has stopped at the divide has room for what else it holds.
        let stuck_cells = if counts.newer > 0 { OPEN_CELLS } else { self.newer_cells.clamp(1, 14) };
        let open_start = if counts.newer > 0 || counts.conflicting == 0 { start + self.newer_cells + 1 } else { start };
        if counts.newer > 0 {
            let term = newest.min(counts.last_term.0);
            run(start, self.newer_cells, term, Fill::Committed, &counted(counts.newer, self.newer_cells));
        }
        if counts.conflicting > 0 {
            let fill = if counts.is_lost { Fill::Lost } else { Fill::Differs };
            run(open_start, stuck_cells, counts.last_term.0, fill, &counted(counts.conflicting, stuck_cells - 1));
        } else if counts.uncommitted > 0 {
            run(open_start, OPEN_CELLS, counts.last_term.0, Fill::Uncommitted, &format!("+{}", counts.uncommitted));
        }
        if counts.newer == 0 && counts.conflicting > 0 {
            let from = format!("from term {}", counts.last_term.0);
            let room = (self.newer_cells + OPEN_CELLS).saturating_sub(stuck_cells);
            let texts = [format!("{from}, up to {}", with_commas(counts.last())), from];
            if let Some(text) = texts.iter().find(|text| width(text) <= room) {
                let area = Rect { x: canvas.area.x + (start + stuck_cells + 1) as u16, ..canvas.area };
                canvas.region(area).overlay(0, 0, sentence(skin, Tone::Dim, text));
            }
        }
    }
}
