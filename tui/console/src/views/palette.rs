//! The list of `:` and `?`: all actions and verbs by name, with their keys; or what may follow in a command line. `?` also explains the
//! marks of the screen.

use super::{
    canvas::{Canvas, Line, Span, edited, labelled, window},
    timeline,
};
use crate::{
    model::{Model, Palette},
    style::{
        text::{clean, fit},
        theme::Tone,
    },
    update::{command_line, palette},
};

pub(super) fn draw(model: &Model, palette: &Palette, mut canvas: Canvas<'_>) {
    let (skin, line) = (&model.skin, palette.field.text());
    let title = if palette.help {
        "Keys (type to search, enter runs, esc closes)"
    } else {
        "Command (tab completes, up recalls)"
    };
    let height = if palette.help { canvas.height() } else { 16 };
    let mut canvas = canvas.popup(title, 110, height);
    let (width, height) = (canvas.width(), canvas.height());
    let [before, cursor, after] = edited(skin, &palette.field, width.saturating_sub(1));
    canvas.line(0, vec![skin.span(Tone::Key, ":"), before, cursor, after]);
    if line.contains(' ') && !palette.help {
        let hints = command_line::hints(model, &line);
        let usage = hints.usage.iter().flat_map(|text| labelled(Span::raw(""), &skin.span(Tone::Dim, text), width));
        let words = hints.words.iter().map(|(word, meaning)| {
            Line::from(vec![skin.span(Tone::Title, format!("{:<19} ", clean(word))), meaning.clone().into()])
        });
        return canvas.below(1).lines(usage.chain(words));
    }
    let notes = Some(marks(model, width)).filter(|notes| palette.help && height > notes.len() + 14).unwrap_or_default();
    let entries = palette::entries(model, palette);
    let (room, highlighted) = (height.saturating_sub(1 + notes.len()), palette::highlighted(palette, &entries));
    let start = window(entries.len(), room, highlighted.unwrap_or(palette.at));
    for (at, entry) in entries.iter().enumerate().skip(start).take(room) {
        let label = entry.row.map(|row| if palette.help { row.labels() } else { row.label() }).unwrap_or_default();
        let place = entry.row.map_or("", |row| row.binding.when.name());
        canvas.line(
            1 + at - start,
            vec![
                skin.span(Tone::Key, fit(&label, if palette.help { 12 } else { 10 }, false)),
                skin.span(Tone::Title, fit(entry.name, 16, false)),
                skin.span(Tone::Dim, fit(place, if palette.help { 10 } else { 0 }, false)),
                fit(&entry.help, width.saturating_sub(if palette.help { 38 } else { 26 }), false).into(),
            ],
        );
        if highlighted == Some(at) {
            canvas.cursor(1 + at - start);
        }
    }
    canvas.below(height - notes.len()).lines(notes);
}

fn marks(model: &Model, width: usize) -> Vec<Line<'static>> {
    let glyphs = &model.skin.glyphs;
    let marks = glyphs.legend(&["leader", "down", "cut", "missing", "slow", "unknown"]);
    let timeline = timeline::legend(glyphs);
    let rows = [
        ("marks", marks.as_str()),
        ("[7] (7)", "entry of term 7: committed; stored only"),
        ("!6! ...", "conflicts with the leader's log; more entries like those beside it"),
        ("A B", "the sides of a partition; one that can have a leader is green"),
        ("waiting", "jobs that could start now, in all groups; the graph has a second to a cell"),
        ("STALE ldr", "leader of an old term, or without a quorum"),
        ("idle", "connected; followers do not exchange messages"),
        ("unseen ?", "not reachable from here, but connected to other nodes"),
        ("timeline", &timeline),
    ];
    let label = |mark| model.skin.span(Tone::Title, fit(mark, 12, false));
    let lines = rows.into_iter().flat_map(|(mark, meaning)| labelled(label(mark), &Span::raw(meaning), width));
    std::iter::once(Line::default()).chain(lines).collect()
}
