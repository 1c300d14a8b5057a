//! The help that `?` opens. It starts with the current view's main keys and legend, and typing searches all bindings.

use raftdeck_text::{
    cells::{ELLIPSIS, width},
    tone::Tone,
};

use crate::{
    model::{
        Model, Palette,
        section::Tab,
        view::{Pane, View},
    },
    style::text::fit,
    update::palette,
    views::{
        main_keys::{self, MainKey},
        widgets::canvas::{Canvas, Line, Span, field_spans, scroll_offset, wrap_with_label},
    },
};

const TITLE: &str = "Keys (type to search, down lists all, esc closes)";
const WIDTH_MAX: usize = 100;
const KEYS_MAX: usize = 12;

/// The columns and rows taken up by the frame and its padding.
const FRAME_CELLS: usize = 4;
const FRAME_ROWS: usize = 2;

const KEY_CELLS: usize = 9;
const ALL_KEYS_CELLS: usize = 12;
const NAME_CELLS: usize = 16;

/// Pairs of related bindings, with a shared description. Each pair takes one line, so that the help fits a small
/// screen.
const PAIRS: [(&str, &str, &str); 5] = [
    ("kill", "restart", "kill the marked nodes or the selected one; restart them"),
    ("cut", "heal", "cut them off from the others; heal all faults"),
    ("run-job", "submit", "run a long job on a node, and follow it; submit a job"),
    ("write-x", "read-x", "write the next value of x to the selected node; read x there"),
    ("slower", "faster", "run the clock slower; faster"),
];

/// General keys that fill up the list if the view has few keys of its own.
const GENERAL_KEYS: [&str; 5] = ["problems", "slow-replay", "back", "theme", "mouse"];

pub(crate) fn draw(model: &Model, palette: &Palette, mut canvas: Canvas<'_>) {
    if palette.is_selected || !palette.field.text().is_empty() {
        return draw_search(model, palette, canvas);
    }
    let skin = &model.skin;
    let max_width = canvas.width().min(WIDTH_MAX).saturating_sub(FRAME_CELLS);
    let keys = keys(model);
    let key_cells = keys.iter().map(|key| width(&key.label) + 1).fold(KEY_CELLS, usize::max);
    let explain = |tone, label: &str, text: &str| {
        wrap_with_label(skin.span(tone, fit(label, key_cells, false)), &Span::raw(text), max_width)
    };
    let mut lines = Vec::from_iter(keys.iter().flat_map(|key| explain(Tone::Key, &key.label, &key.help)));
    lines.push(Line::default());
    lines.extend(legend(model).iter().flat_map(|(mark, meaning)| explain(Tone::Title, mark, meaning)));
    canvas.popup(TITLE, WIDTH_MAX, lines.len() + FRAME_ROWS).lines(lines);
}

/// Returns the main keys of the current view, with their descriptions.
fn keys(model: &Model) -> Vec<MainKey> {
    let mut keys = main_keys::list(model);
    // A guided lesson has its own keys, which we list unchanged.
    if model.lesson.as_ref().is_some_and(|lesson| !lesson.is_exploring) {
        return keys;
    }
    keys.retain(|key| !key.is_in_bar());
    for (first, second, help) in PAIRS {
        let position = |name| keys.iter().position(|key| key.name == name);
        if let (Some(first), Some(second)) = (position(first), position(second)) {
            keys[first].label = format!("{} {}", keys[first].label, keys[second].label);
            keys[first].help = help.to_owned();
            keys.remove(second);
        }
    }
    for row in GENERAL_KEYS.iter().filter_map(|name| model.keys.named(name)) {
        if keys.iter().all(|listed| listed.name != row.binding.name) {
            keys.push(MainKey::new(row, None));
        }
    }
    keys.retain(|key| !key.label.trim().is_empty());
    keys.truncate(KEYS_MAX);
    keys
}

/// Returns the glyphs used in the current view, with their meanings.
fn legend(model: &Model) -> Vec<(String, &'static str)> {
    let glyphs = &model.skin.glyphs;
    let leader_and_down = (format!("{} {}", glyphs.leader, glyphs.down), "the leader; a node that is down");
    let term = ("term".to_owned(), "each election begins a new term");
    let stale = ("stale".to_owned(), "a leader of an old term, or one without a majority");
    match model.tab() {
        Tab::View(View::Cluster) if !matches!(model.focus, Pane::Logs | Pane::Links) => vec![
            (
                [glyphs.gauge, glyphs.committed, glyphs.uncommitted].join(" "),
                "older log entries; a committed one; one not committed yet",
            ),
            (
                [glyphs.unequal, glyphs.cross, glyphs.missing].join(" "),
                "an entry that differs from the leader's; a lost one; a missing one",
            ),
            ("colour".into(), "the term; each election begins a new one"),
            stale,
            ("failed".into(), "attempts that have failed; their jobs may be retried"),
        ],
        Tab::View(View::Cluster) | Tab::Picture => vec![
            ("colour".into(), "the term of an entry or a message; each election begins a new one"),
            ("filled".into(), "the node knows that this entry is committed"),
            (format!("{} red", glyphs.unequal), "the leader has another entry there; a committed one rules it out"),
            ("match".into(), "the leader knows that the logs agree up to this index"),
            ("next".into(), "the index of the entry that the leader sends next"),
            stale,
        ],
        Tab::View(View::History) => vec![
            (format!("{} bar", glyphs.leader), "the node leads; a line is a follower, and the colour is the term"),
            (glyphs.candidate.into(), "the node is a candidate"),
            ("amber".into(), "there is no leader"),
            (format!("{} 3", glyphs.below), "three commands that are too close to be named; zoom in"),
        ],
        Tab::View(View::Election) => vec![
            ([glyphs.live, glyphs.shaft, glyphs.right].concat(), "a message, in the row in which it arrived"),
            leader_and_down,
            term,
        ],
        Tab::View(_) => vec![
            (format!("{} {}", glyphs.cursor, glyphs.marked), "the row under the cursor; a marked row"),
            (ELLIPSIS.into(), "the text is cut here"),
        ],
    }
}

/// Fits a text into a column, leaving the last cell empty as a separator.
fn column(text: &str, cells: usize) -> String {
    fit(text, cells - 1, false) + " "
}

fn draw_search(model: &Model, palette: &Palette, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let mut canvas = canvas.popup("Keys (type to search, enter runs, esc closes)", WIDTH_MAX, usize::MAX);
    let [before, cursor, after] = field_spans(skin, &palette.field, canvas.width().saturating_sub(1));
    canvas.line(0, vec![skin.span(Tone::Key, "?"), before, cursor, after]);

    let entries = palette::entries(model, palette);
    let highlighted = palette::highlighted(palette, &entries);
    let mut lines = Vec::new();
    let mut cursor_line = None;
    for (index, entry) in entries.iter().enumerate() {
        let Some(row) = entry.row else { continue };
        if highlighted == Some(index) {
            cursor_line = Some(lines.len());
        }
        let when = row.binding.when;
        let help = if when.is_active_in(model.key_context()) {
            entry.help.clone()
        } else {
            format!("in {}: {}", when.name(), entry.help)
        };
        let label = column(&row.labels(), ALL_KEYS_CELLS) + &column(entry.name, NAME_CELLS);
        lines.extend(wrap_with_label(skin.span(Tone::Key, label), &Span::raw(help), canvas.width()));
    }
    if lines.is_empty() {
        lines.push(skin.span(Tone::Dim, "no key matches").into());
    }
    let mut canvas = canvas.below(1);
    let start = scroll_offset(lines.len(), canvas.height(), cursor_line.unwrap_or(0));
    canvas.lines(lines.into_iter().skip(start));
    if let Some(line) = cursor_line {
        canvas.cursor(line - start);
    }
}
