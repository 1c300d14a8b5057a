//! The pane of problems in the overview of a cluster without fault injection. Each problem has its remedy below it.

use raftdeck_cluster::diagnosis::Finding;
use raftdeck_text::{cells::width, format_span_ms, tone::Tone};

use super::problems::{effects, remedy};
use crate::{
    lists::problems::{LIST, row_id},
    model::{Hit, Model, production, view::Pane},
    style::text::{fit_name, shorten},
    views::{
        main_keys::can_fix,
        widgets::{
            canvas::{Canvas, Line, Span, wrap_within},
            phrase::key_hint,
            table::tint_row,
        },
    },
};

const OBJECT_CELLS_MAX: usize = 12;

/// The width of the age, with the space before it.
const AGE_CELLS: usize = 6;

/// The most rows that the description, the effects or the remedy of one problem may take.
const PARAGRAPH_ROWS_MAX: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Detail {
    /// Two rows: the problem, and a remedy that fits.
    Brief,
    Full,
}

struct Problems<'a> {
    model: &'a Model,
    findings: &'a [Finding],
    names: Vec<&'a str>,
    selected: usize,
    max_width: usize,
}

impl<'a> Problems<'a> {
    fn new(model: &'a Model, findings: &'a [Finding], max_width: usize) -> Problems<'a> {
        let names = findings.iter().map(|finding| finding.object.name()).collect();
        Problems { model, findings, names, selected: model.problem_cursor(findings), max_width }
    }

    fn lines(&self, index: usize, detail: Detail) -> Vec<Line<'static>> {
        let model = self.model;
        let skin = &model.skin;
        let finding = &self.findings[index];
        let tone = production::tone(finding);
        let rows = if detail == Detail::Full { PARAGRAPH_ROWS_MAX } else { 1 };
        let object_cells = self.names.iter().map(|name| width(name)).max().unwrap_or(0).min(OBJECT_CELLS_MAX);
        let cursor = if index == self.selected { skin.glyphs.cursor } else { " " };
        let mark = if tone == Tone::Bad { skin.glyphs.down } else { "!" };
        let object = fit_name(self.names[index], &self.names, object_cells, false);
        let label = skin.strong(tone, format!("{cursor} {mark} {object}  "));
        let indent = " ".repeat(label.width());

        let text = skin.span(if tone == Tone::Bad { Tone::Title } else { Tone::Plain }, finding.headline());
        let mut lines = wrap_within(label, &text, self.max_width.saturating_sub(AGE_CELLS + 1), rows);
        if detail == Detail::Full {
            let effect =
                |text: String| Line::from(skin.span(Tone::Dim, shorten(&format!("{indent}{text}"), self.max_width)));
            lines.extend(effects(model, finding).take(rows).map(effect));
        }
        let label = skin.span(tone, format!("{indent}{} ", skin.glyphs.leads_to));
        let cells = self.max_width.saturating_sub(label.width() + 1);
        let advice = remedy(model, finding, if detail == Detail::Full { usize::MAX } else { cells });
        lines.extend(wrap_within(label, &Span::raw(advice), self.max_width.saturating_sub(1), rows));
        lines
    }

    /// Returns the lines of each problem in as much detail as `rows` allows. The selected one is the last to lose it.
    fn blocks(&self, rows: usize) -> Vec<Vec<Line<'static>>> {
        let all = || 0..self.findings.len();
        let mut blocks = Vec::from_iter(all().map(|index| self.lines(index, Detail::Brief)));
        let mut spare = rows.saturating_sub(blocks.iter().map(Vec::len).sum());
        for index in std::iter::once(self.selected).chain(all().filter(|index| *index != self.selected)) {
            let full = self.lines(index, Detail::Full);
            if let Some(left) = (spare + blocks[index].len()).checked_sub(full.len()) {
                blocks[index] = full;
                spare = left;
            }
        }
        blocks
    }
}

/// Returns the pane's height at this width: the least that has every problem, and the most that it can use.
pub(super) fn heights(model: &Model, findings: &[Finding], pane_width: usize) -> (usize, usize) {
    if findings.is_empty() {
        return (3, 3);
    }
    let blocks = Problems::new(model, findings, pane_width.saturating_sub(2)).blocks(usize::MAX / 2);
    (2 + 2 * findings.len(), 2 + blocks.iter().map(Vec::len).sum::<usize>())
}

pub(in crate::views) fn draw(model: &Model, findings: &[Finding], mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let title = Pane::Problems.title();
    if findings.is_empty() {
        return canvas.frame(title, Tone::Dim, "").text(0, Tone::Good, &format!("  {} none", skin.glyphs.good));
    }
    let problems = Problems::new(model, findings, canvas.width().saturating_sub(2));
    let rows = canvas.height().saturating_sub(2);
    let blocks = problems.blocks(rows);
    let total: usize = blocks.iter().map(Vec::len).sum();
    let gap = usize::from(total + blocks.len() - 1 <= rows);
    // If they overflow, all problems have two rows, and the list scrolls with the cursor.
    let count = if total <= rows { blocks.len() } else { (rows / 2).max(1) };
    let first = (problems.selected + 1).saturating_sub(count);

    let key = model.keys.label("pane");
    let note = match blocks.len() - count {
        0 if blocks.len() > 1 && model.focus == Pane::Nodes => format!("worst first; {key} selects"),
        0 => "worst first".to_owned(),
        hidden if model.focus == Pane::Nodes => format!("{hidden} more; {key} selects"),
        hidden => format!("{hidden} more"),
    };
    let mut inside = canvas.frame(title, Tone::Dim, &note);
    let mut top = 0;
    for (index, block) in blocks.into_iter().enumerate().skip(first).take(count) {
        let finding = &findings[index];
        let is_selected = index == problems.selected;
        let first_row = top;
        for line in block {
            tint_row(&mut inside, top, production::tone(finding));
            inside.line(top, line);
            if is_selected && model.focus == Pane::Problems {
                inside.cursor(top);
            }
            inside.hit(top, 0..usize::MAX, Hit::Row(&LIST, row_id(finding)));
            top += 1;
        }
        if let Some(since_ms) = finding.since_ms {
            let age = format_span_ms(model.shown().now.unix_ms.saturating_sub(since_ms).max(1000));
            inside.overlay_right(1, first_row, skin.span(Tone::Dim, age).into());
        }
        let fix = key_hint(skin, &model.keys.label("fix"), "runs this");
        if is_selected
            && can_fix(model, finding)
            && !inside.has_text(inside.width().saturating_sub(fix.width() + 3), top - 1)
        {
            inside.overlay_right(1, top - 1, fix);
        }
        top += gap;
    }
}
