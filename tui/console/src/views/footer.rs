//! The last line, with the keys that work here, and the message of the console.

use super::canvas::{Canvas, Line, Span, edited};
use crate::{
    lists::nodes::TIMEOUT,
    model::{
        Dialog, Hit, Model, Source,
        bindings::{Action, Place, When},
        keymap::{Key, Row},
        view::{Pane, View},
    },
    style::{
        text::{fit, fold, width},
        theme::Tone,
    },
    world::filter::Filter,
};

/// Most rows of a message.
const TOAST_ROWS_MAX: usize = 3;

/// Draws the message, or what is in progress, into the last rows.
pub(super) fn toast(model: &Model, mut canvas: Canvas<'_>) {
    let pending = model.pending.iter().next_back();
    let (tone, text) = match (&model.toast, pending, model.goal()) {
        (_, _, Some(goal)) => (Tone::You, format!(" runs {} ...  {}", goal.describe(), model.shown().script)),
        (Some(toast), _, None) => (toast.tone, format!(" {}", toast.text)),
        (None, Some((act, pending)), None) => {
            let output = model.outputs.iter().find(|output| output.act == *act);
            (Tone::Dim, format!(" {} ... {}", pending.title, output.map_or("", |output| &output.progress)))
        }
        (None, None, None) => return,
    };
    // The stage shows a success itself, and a second row would cover the job that it follows.
    let is_brief = tone == Tone::Good && model.view == View::Cluster && model.is_stage();
    let text = if is_brief { fit(text.trim(), canvas.width().saturating_sub(4), false) } else { text };
    let rows = fold(text.trim(), canvas.width().saturating_sub(4));
    let first = canvas.height().saturating_sub(rows.len().min(TOAST_ROWS_MAX));
    let cells = if let [only] = &rows[..] { width(only.trim_end()) } else { canvas.width().saturating_sub(4) };
    for (at, row) in rows.into_iter().take(TOAST_ROWS_MAX).enumerate() {
        canvas.text_at(1, first + at, tone, &format!(" {} ", fit(row.trim_end(), cells, false)));
    }
}

/// Draws the keys, or the filter that is being typed. If not all keys fit, the last three (command, help, quit) are kept,
/// and in a list those that open and filter.
pub(super) fn keys(model: &Model, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    if let Some(Dialog::Filter(field)) = &model.dialog {
        let (_, fields) = model.filtered().unwrap_or_default();
        let names = fields.iter().map(|(name, _)| format!(" {name}:")).filter(|name| !name[1..].contains(' '));
        let (tone, hint) = match Filter::new(&field.text(), &fields) {
            Ok(_) => (Tone::Dim, format!("enter keep   esc clear   words !words{}", String::from_iter(names.take(6)))),
            Err(why) => (Tone::Warn, why),
        };
        let [before, cursor, after] = edited(skin, field, canvas.width() / 2);
        let hint = skin.span(tone, format!("   {hint}"));
        canvas.line(0, vec![skin.span(Tone::Key, " /"), before, cursor, after, hint]);
        return;
    }
    let place = model.place();
    let mut keys: Vec<(String, &str)> = match (&model.lesson, &model.playback) {
        (Some(lesson), _) if !lesson.is_free => lesson.keys(),
        (_, Some(_)) => time(model),
        (_, None) => main_keys(model).filter_map(|row| Some((row.label(), word(model, row)?))).collect(),
    };
    let has_lesson_keys = model.lesson.as_ref().is_some_and(|lesson| !lesson.is_free);
    if model.keys_set_clock() && model.view == View::Cluster && model.is_stage() && !has_lesson_keys {
        let pause = model.keys.label("pause");
        keys.retain(|(label, _)| *label != pause);
        let toggle = (pause, if model.is_time_stopped() { "run" } else { "stop" });
        keys.splice(..0, [toggle, (model.keys.label("event-on"), "step")]);
    }
    let listing = place.list.filter(|_| model.view != View::Page).map(|list| model.listing(list));
    let marked = match listing.map_or(model.marked.len(), |listing| listing.marks.len()) {
        _ if listing.is_some_and(|listing| listing.is_all_marked) => " all marked ".to_owned(),
        marked if listing.is_some_and(|listing| listing.marking.is_some()) => format!(" marking: {marked} so far "),
        0 => String::new(),
        marked => format!(" {marked} marked "),
    };
    let room = canvas.width().saturating_sub(width(&marked));
    // A key has a space before its word, and two spaces separate it from the next key.
    let total =
        |keys: &[(String, &str)]| -> usize { keys.iter().map(|(label, word)| width(label) + word.len() + 3).sum() };
    let basic: &[&str] = if When::Lists.holds(place) { &["open", "filter"] } else { &[] };
    while total(&keys) > room + 1
        && let Some(last) = keys[..keys.len().saturating_sub(3)].iter().rposition(|(_, word)| !basic.contains(word))
    {
        keys.remove(last);
    }
    let mut line = Line::from(skin.span(Tone::You, marked));
    for (label, word) in keys {
        if let Ok(key) = Key::parse(&label) {
            canvas.hit(0, line.width() + 1..line.width() + width(&label) + word.len() + 2, Hit::Key(key.event()));
        }
        line.extend([Span::raw(" "), skin.span(Tone::Key, label), Span::raw(format!(" {word} "))]);
    }
    canvas.line(0, line);
}

/// The main keys of the open view: those that have a word for the footer, are allowed, and have an effect here.
pub(super) fn main_keys(model: &Model) -> impl Iterator<Item = &Row> {
    let place = model.place();
    model.keys.rows.iter().filter(move |Row { binding, keys }| {
        binding.footer.is_some()
            && !keys.is_empty()
            && binding.when.holds(place)
            && has_effect(model, binding.action, place)
            && model.allows(binding.action)
    })
}

/// The word of a key in the footer. The overview leaves its rarer keys to the help.
fn word(model: &Model, row: &Row) -> Option<&'static str> {
    match row.binding.action {
        Action::Stage if model.is_stage() => Some("tables"),
        Action::Palette if model.view == View::Cluster => Some("go to"),
        Action::Mark | Action::Zoom | Action::Pause if model.is_overview() && !model.zoom => None,
        _ => row.binding.footer,
    }
}

/// Some keys work everywhere, but have an effect only in some views.
fn has_effect(model: &Model, action: Action, place: Place) -> bool {
    let is_list = When::Lists.holds(place);
    match action {
        Action::Mark | Action::Open | Action::Filter | Action::NextPane | Action::Zoom
            if place.view == View::Cluster && model.is_stage() =>
        {
            false
        }
        Action::Mark => When::Node.holds(place) || place.list.is_some_and(|list| is_list && !list.actions.is_empty()),
        Action::Open => is_list || matches!(place.view, View::Cluster | View::Messages),
        Action::Filter if model.is_overview() => model.focus == Pane::Events,
        Action::Filter => model.filtered().is_some(),
        Action::NextPane => place.view.lists().count() != 1,
        Action::Heal | Action::Form(_) => {
            place.list.is_none()
                || matches!(
                    (action, place.view),
                    (Action::Heal, View::Faults) | (Action::Form(_), View::Jobs | View::Queues)
                )
        }
        // Beside the actions of a list, this would read as a pause of the row.
        Action::Pause => place.list.is_none(),
        Action::OnNodes(operation) if operation == TIMEOUT => model.is_stage(),
        Action::Back | Action::Copy => place.view == View::Page,
        _ => true,
    }
}

/// Returns the keys that move through time. They are shown while the past is.
fn time(model: &Model) -> Vec<(String, &'static str)> {
    let label = |name: &str| model.keys.label(name);
    let two = |a: &str, b: &str| format!("{} {}", label(a), label(b));
    let play = match model.goal() {
        Some(_) => "stop",
        None if model.playing() => "pause",
        None => "play",
    };
    let end = match &model.source {
        Source::Cluster => "live",
        Source::Recording => "end",
        Source::Simulation(run) if run.ending.is_none() && model.shown().now.run_ms >= run.upto_ms => "run on",
        Source::Simulation(_) => "newest",
    };
    let mut keys = vec![
        (label("pause"), play),
        (label("live"), end),
        (two("event-back", "event-on"), "event"),
        (two("jump-back", "jump-on"), "fault"),
        (two("step-back", "step-on"), "100ms"),
        (two("slower", "faster"), "speed"),
        (label("slow-replay"), "replay"),
        (label("palette"), "command"),
        (label("help"), "help"),
        (label("quit"), "quit"),
    ];
    if model.view == View::Cluster && model.is_stage() {
        keys.insert(2, (label("message"), "message"));
    } else if model.view == View::Cluster {
        keys.insert(2, (label("stage"), "picture"));
    }
    keys
}
