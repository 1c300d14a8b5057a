//! The worst problems, on the first screen: what has one, for how long, what it is, and what to do.

use raftdeck_control::{
    cluster::diagnosis::{Finding, Kind, Severity},
    text::span_ms,
};

use super::canvas::{Canvas, Line, Span};
use crate::{
    lists::problems::{LIST, row_id, tone},
    model::{Hit, Model, bindings::Action},
    style::{
        text::{fit, fit_name, width},
        theme::Tone,
    },
};

const OBJECT_CELLS_MAX: usize = 16;

/// The cells of the mark and the age, with the spaces around them.
const FIXED_CELLS: usize = 10;
const GAP: usize = 2;

/// A headline is not cut below this width to make room for its remedy.
const HEADLINE_CELLS_MIN: usize = 34;

/// The widths of a line.
#[derive(Clone, Copy)]
struct Cells<'a> {
    all: &'a [Finding],
    object: usize,
    /// Of the headline and the remedy together.
    text: usize,
    longest_headline: usize,
}

impl Cells<'_> {
    fn of(findings: &[Finding], pane: usize) -> Cells<'_> {
        let object =
            findings.iter().map(|finding| width(finding.object.name())).max().unwrap_or(0).min(OBJECT_CELLS_MAX);
        let longest_headline = findings.iter().map(|finding| width(&finding.headline())).max().unwrap_or(0);
        Cells { all: findings, object, text: pane.saturating_sub(2 + FIXED_CELLS + object), longest_headline }
    }

    fn needs_two_lines(self, finding: &Finding) -> bool {
        width(&finding.headline()) + GAP + finding.kind.hint().len() > self.text
    }
}

pub(super) fn draw(model: &Model, findings: &[Finding], canvas: Canvas<'_>) {
    let skin = &model.skin;
    let rows = canvas.height().saturating_sub(2);
    let shown = &findings[..findings.len().min(rows)];
    let cells = Cells::of(shown, canvas.width());
    let key = model.keys.label(LIST.name);
    let state = match findings.len() - shown.len() {
        0 if findings.is_empty() => String::new(),
        0 => format!("{key} opens them"),
        hidden => format!("{hidden} more: {key} opens all"),
    };
    let mut canvas = canvas.with_frames(Tone::Dim, findings.first().map_or(Tone::Title, tone));
    let mut canvas = canvas.frame("Problems", Tone::Plain, &state);

    if findings.is_empty() && model.shown().live() > 0 {
        canvas.text(0, Tone::Good, &format!(" {} none", skin.glyphs.good));
    }
    // Each problem gets one line before any gets a second.
    let mut spare = rows - shown.len();
    let mut row = 0;
    let indent = || Span::raw(" ".repeat(FIXED_CELLS + cells.object));
    for finding in shown {
        let is_wrapped = spare > 0 && finding.kind != Kind::FaultInjected && cells.needs_two_lines(finding);
        let mut lines = vec![first_line(model, finding, cells, is_wrapped)];
        if is_wrapped {
            lines.push(Line::from(vec![indent(), skin.span(Tone::Key, remedy(model, finding, cells.text))]));
        }
        for effect in &finding.effects {
            let object = if effect.object == finding.object { String::new() } else { format!("{}: ", effect.object) };
            let text = format!("{} {object}{}", skin.glyphs.border.bottom_left, effect.headline());
            lines.push(Line::from(vec![indent(), Span::raw(fit(&text, cells.text, false))]));
        }
        // What follows from an injected fault is intended.
        lines.truncate(if finding.kind == Kind::FaultInjected { 1 } else { 1 + spare });
        spare -= lines.len() - 1;
        for line in lines {
            canvas.line(row, line);
            canvas.hit(row, 0..usize::MAX, Hit::Row(&LIST, row_id(finding)));
            row += 1;
        }
    }
}

fn remedy(model: &Model, finding: &Finding, room: usize) -> String {
    if finding.kind == Kind::FaultInjected && model.allows(Action::Heal) {
        return format!("{} heals", model.keys.label("heal"));
    }
    let remedy = finding.remedy();
    if remedy.len() <= room { remedy } else { finding.kind.hint().to_owned() }
}

fn first_line(model: &Model, finding: &Finding, cells: Cells<'_>, is_wrapped: bool) -> Line<'static> {
    let skin = &model.skin;
    let names = Vec::from_iter(cells.all.iter().map(|finding| finding.object.name()));
    let mark = if finding.severity() == Severity::Critical { skin.glyphs.down } else { "!" };
    let age = finding.since_ms.map(|since_ms| span_ms(model.shown().now.unix_ms.saturating_sub(since_ms).max(1000)));
    let mut line = Line::from(vec![
        skin.span(tone(finding), format!(" {mark} {}", fit_name(finding.object.name(), &names, cells.object, false))),
        Span::raw(format!("{:>5}  ", age.unwrap_or_default())),
    ]);
    if is_wrapped {
        line.push_span(fit(&finding.headline(), cells.text, false));
        return line;
    }
    let beside_hint = cells.text.saturating_sub(GAP + finding.kind.hint().len());
    let headline = cells.longest_headline.min(beside_hint.max(HEADLINE_CELLS_MIN));
    let room = cells.text.saturating_sub(headline + GAP);
    line.push_span(fit(&finding.headline(), headline, false) + &" ".repeat(GAP));
    line.push_span(skin.span(Tone::Key, fit(&remedy(model, finding, room), room, false)));
    line
}
