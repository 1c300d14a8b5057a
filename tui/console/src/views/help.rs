//! The help of `?`: first the main keys of this place and its legend; after a key, the search of all bindings.

use super::{
    canvas::{Canvas, Line, Span, edited, labelled, window},
    footer,
};
use crate::{
    model::{
        Model, Palette,
        bindings::Action,
        keymap::Row,
        section::Tab,
        view::{Pane, View},
    },
    style::{text::fit, theme::Tone},
    update::palette,
};

const TITLE: &str = "Keys (type to search, down lists all, esc closes)";
const WIDTH_MAX: usize = 100;
const KEYS_MAX: usize = 12;

/// The cells of the frame with its padding, and its rows.
const FRAME_CELLS: usize = 4;
const FRAME_ROWS: usize = 2;

const KEY_CELLS: usize = 9;
const ALL_KEYS_CELLS: usize = 12;
const NAME_CELLS: usize = 16;

/// The bindings that matter while the past is shown.
const OF_THE_PAST: [&str; 11] = [
    "pause",
    "live",
    "event-back",
    "event-on",
    "jump-back",
    "jump-on",
    "step-back",
    "step-on",
    "slower",
    "faster",
    "slow-replay",
];

/// These fill the list in a place that has few keys of its own.
const OF_ANY_PLACE: [&str; 5] = ["problems", "slow-replay", "back", "theme", "mouse"];

pub(super) fn draw(model: &Model, palette: &Palette, mut canvas: Canvas<'_>) {
    if palette.is_selected || !palette.field.text().is_empty() {
        return draw_search(model, palette, canvas);
    }
    let skin = &model.skin;
    let room = canvas.width().min(WIDTH_MAX).saturating_sub(FRAME_CELLS);
    let explain =
        |tone, label: &str, text: &str| labelled(skin.span(tone, fit(label, KEY_CELLS, false)), &Span::raw(text), room);
    let mut lines = Vec::from_iter(keys(model).iter().flat_map(|(key, help)| explain(Tone::Key, key, help)));
    lines.push(Line::default());
    lines.extend(legend(model).iter().flat_map(|(mark, meaning)| explain(Tone::Title, mark, meaning)));
    canvas.popup(TITLE, WIDTH_MAX, lines.len() + FRAME_ROWS).lines(lines);
}

/// Returns the main keys of this place, each with what it does.
fn keys(model: &Model) -> Vec<(String, &str)> {
    if let Some(lesson) = model.lesson.as_ref().filter(|lesson| !lesson.is_free) {
        return lesson.keys();
    }
    let mut rows: Vec<&Row> = if model.playback.is_some() {
        OF_THE_PAST.iter().filter_map(|name| model.keys.named(name)).collect()
    } else {
        footer::main_keys(model)
            .filter(|row| !matches!(row.binding.action, Action::Help | Action::Quit | Action::Pause))
            .collect()
    };
    for row in OF_ANY_PLACE.iter().filter_map(|name| model.keys.named(name)) {
        if rows.iter().all(|listed| listed.binding.name != row.binding.name) {
            rows.push(row);
        }
    }
    rows.into_iter()
        .filter(|row| !row.keys.is_empty())
        .take(KEYS_MAX)
        .map(|row| (row.label(), row.binding.help))
        .collect()
}

/// Returns the marks of this place, each with its meaning.
fn legend(model: &Model) -> Vec<(String, &'static str)> {
    let glyphs = &model.skin.glyphs;
    let leader_and_down = (format!("{} {}", glyphs.leader, glyphs.down), "the leader; a node that is down");
    let term = ("T7".to_owned(), "term 7: each election begins a new term");
    let stale = ("STALE".to_owned(), "a leader of an old term, or without a quorum");
    match model.tab() {
        Tab::View(View::Cluster) if !matches!(model.focus, Pane::Logs | Pane::Links) => vec![
            (
                [glyphs.gauge, glyphs.cross, glyphs.missing].map(|glyph| glyph.repeat(2)).concat(),
                "a log: agrees with the leader's, conflicts with it, lacks entries",
            ),
            ("pre-cand".into(), "it hears no leader, and asks whether it could win an election"),
            term,
            stale,
            ("unseen".into(), "not reachable from here, but connected to other nodes"),
            ("failed".into(), "attempts that have failed; their jobs may be retried"),
        ],
        Tab::View(View::Cluster) | Tab::Picture => vec![
            ("[7] (7)".into(), "an entry of term 7: committed; stored only"),
            ("!6! ...".into(), "conflicts with the leader's log; more entries like these"),
            ("A B".into(), "the sides of a partition; one that can have a leader is green"),
            (format!("{} {} ~", glyphs.heart, glyphs.cut), "a heartbeat; a cut link; a link with another fault"),
            term,
            stale,
        ],
        Tab::View(View::Messages | View::Election) => vec![
            ([glyphs.live, glyphs.shaft, glyphs.right].concat(), "a message, in the row in which it arrived"),
            (glyphs.cut.into(), "a message that was lost"),
            leader_and_down,
            term,
        ],
        Tab::View(_) => vec![
            (format!("{} {}", glyphs.cursor, glyphs.marked), "the row under the cursor; a marked row"),
            ("~".into(), "the text is cut here"),
        ],
    }
}

fn draw_search(model: &Model, palette: &Palette, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let mut canvas = canvas.popup("Keys (type to search, enter runs, esc closes)", WIDTH_MAX, usize::MAX);
    let [before, cursor, after] = edited(skin, &palette.field, canvas.width().saturating_sub(1));
    canvas.line(0, vec![skin.span(Tone::Key, "?"), before, cursor, after]);

    let entries = palette::entries(model, palette);
    let highlighted = palette::highlighted(palette, &entries);
    let mut lines = Vec::new();
    let mut cursor_line = None;
    for (at, entry) in entries.iter().enumerate() {
        let Some(row) = entry.row else { continue };
        if highlighted == Some(at) {
            cursor_line = Some(lines.len());
        }
        let when = row.binding.when;
        let help =
            if when.holds(model.place()) { entry.help.clone() } else { format!("in {}: {}", when.name(), entry.help) };
        let label = fit(&row.labels(), ALL_KEYS_CELLS, false) + &fit(entry.name, NAME_CELLS, false);
        lines.extend(labelled(skin.span(Tone::Key, label), &Span::raw(help), canvas.width()));
    }
    if lines.is_empty() {
        lines.push(skin.span(Tone::Dim, "no key matches").into());
    }
    let mut canvas = canvas.below(1);
    let start = window(lines.len(), canvas.height(), cursor_line.unwrap_or(0));
    canvas.lines(lines.into_iter().skip(start));
    if let Some(line) = cursor_line {
        canvas.cursor(line - start);
    }
}
