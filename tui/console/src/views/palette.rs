//! The list of `:` and `?`: all actions by name, with their keys. `?` also explains the marks of the screen.

use super::{
    canvas::{Canvas, Line, Span, edited, labelled, window},
    timeline,
};
use crate::{
    model::{Model, Palette},
    style::{text::fit, theme::Tone},
    update::{command_line, palette},
};

pub(super) fn draw(model: &Model, palette: &Palette, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let title = if palette.help { "Keys (type to search, enter runs, esc closes)" } else { "Command (tab completes)" };
    let height = if palette.help { canvas.height() } else { 16 };
    let mut canvas = canvas.popup(title, 92, height);
    let [before, cursor, after] = edited(skin, &palette.field);
    canvas.line(0, vec![skin.span(Tone::Key, ":"), before, cursor, after]);
    let (width, height) = (canvas.width(), canvas.height());
    let mut notes = if palette.help { marks(model, width) } else { with_argument(model, width) };
    if height <= notes.len() + 8 {
        notes.clear();
    }
    let rows = palette::rows(model, palette);
    let room = height.saturating_sub(1 + notes.len());
    let highlighted = palette::highlighted(model, palette);
    let start = window(rows.len(), room, highlighted.unwrap_or(palette.at));
    for (at, row) in rows.iter().enumerate().skip(start).take(room) {
        let label = if palette.help { row.labels() } else { row.label() };
        let label = skin.span(Tone::Key, fit(&label, 12, false));
        let name = skin.span(Tone::Title, fit(row.binding.name, 14, false));
        canvas.line(1 + at - start, vec![label, name, fit(row.binding.help, width.saturating_sub(26), false).into()]);
        if highlighted == Some(at) {
            canvas.cursor(1 + at - start);
        }
    }
    canvas.below(height - notes.len()).lines(notes);
}

fn with_argument(model: &Model, width: usize) -> Vec<Line<'static>> {
    let names: Vec<&str> = command_line::usages().map(|(name, _)| name).collect();
    let text = model.skin.span(Tone::Dim, format!("with an argument: {}", names.join(", ")));
    [vec![Line::default()], labelled(Span::raw(""), &text, width)].concat()
}

fn marks(model: &Model, width: usize) -> Vec<Line<'static>> {
    let glyphs = &model.skin.glyphs;
    let marks = glyphs.legend(&["leader", "down", "cut", "missing", "slow", "unknown"]);
    let timeline = timeline::legend(glyphs);
    let rows = [
        ("marks", marks.as_str()),
        ("[7] (7)", "entry of term 7: committed; stored only"),
        ("!6! ...", "conflicts with the leader's log; more entries like those beside it"),
        ("STALE ldr", "leader of an old term, or without a quorum"),
        ("idle", "connected; followers do not exchange messages"),
        ("unseen ?", "not reachable from here, but connected to other nodes"),
        ("timeline", &timeline),
    ];
    let label = |mark| model.skin.span(Tone::Title, fit(mark, 12, false));
    let lines = rows.into_iter().flat_map(|(mark, meaning)| labelled(label(mark), &Span::raw(meaning), width));
    std::iter::once(Line::default()).chain(lines).collect()
}
