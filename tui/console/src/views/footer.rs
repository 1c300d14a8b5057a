//! The last two lines, the views and the keys that work here; and the message of the console above them.

use super::canvas::{Canvas, Line, Span, edited};
use crate::{
    model::{
        Dialog, Model, Source,
        bindings::{Action, NODE, Place},
        keymap::Row,
        lists,
        view::View,
    },
    style::{
        text::{fit, width},
        theme::Tone,
    },
    world::filter::Filter,
};

/// The line of a scenario is shown beside the views if it has at least this many cells.
const SCRIPT_MIN: usize = 16;

/// Draws the message, or what is in progress, into the last row.
pub(super) fn toast(model: &Model, mut canvas: Canvas<'_>) {
    let pending = model.pending.values().next_back();
    let (tone, text) = match (&model.toast, pending, model.goal()) {
        (_, _, Some(goal)) => (Tone::You, format!(" runs {} ...  {}", goal.describe(), model.shown().script)),
        (Some(toast), _, None) => (toast.tone, format!(" {}", toast.text)),
        (None, Some((what, _)), None) => (Tone::Dim, format!(" {what} ...")),
        (None, None, None) => return,
    };
    let (width, last) = (canvas.width(), canvas.height().saturating_sub(1));
    let text = text + " ";
    canvas.text_at(1, last, tone, &fit(&text, self::width(&text).min(width.saturating_sub(2)), false));
}

/// Draws the views, and the line of the scenario that runs.
pub(super) fn tabs(model: &Model, mut canvas: Canvas<'_>) {
    let has_groups = model.shown().has_groups();
    let views = View::ALL.into_iter().filter(|view| has_groups || *view != View::Placement);
    let spaced: usize = views.clone().map(|view| width(&model.keys.label(view.name())) + view.name().len() + 3).sum();
    let gap = if spaced > canvas.width() { "" } else { " " };
    let pad = if has_groups && spaced - View::ALL.len() > canvas.width() { "" } else { " " };
    let mut line = Line::default();
    for view in views {
        let gap = if view == View::Cluster { " " } else { gap };
        let is_open = view == model.view || (view, model.view) == (View::Jobs, View::Job);
        line.push_span(model.skin.span(Tone::Key, format!("{gap}{}", model.keys.label(view.name()))));
        line.push_span(
            model.skin.span(if is_open { Tone::Cursor } else { Tone::Dim }, format!("{pad}{} ", view.name())),
        );
    }
    let script = &model.shown().script;
    let room = canvas.width().saturating_sub(line.width() + 4);
    if !script.is_empty() && room + 4 > SCRIPT_MIN {
        line.push_span(model.skin.span(Tone::You, format!("  > {}", fit(script, room, false).trim_end())));
    }
    canvas.line(0, line);
}

/// Draws the keys, or the filter that is being typed. If not all keys fit, the last three (command, help, quit) are kept.
pub(super) fn keys(model: &Model, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    if let Some(Dialog::Filter(field)) = &model.dialog {
        let (tone, hint) = match Filter::new(&field.text(), lists::fields(model.view)) {
            Ok(_) => (Tone::Dim, "words !words node:n2 term>6   enter keep   esc clear".into()),
            Err(why) => (Tone::Warn, why),
        };
        let [before, cursor, after] = edited(skin, field);
        let hint = skin.span(tone, format!("   {hint}"));
        canvas.line(0, vec![skin.span(Tone::Key, " /"), before, cursor, after, hint]);
        return;
    }
    let place = model.place();
    let is_useful = |row: &&Row| {
        let allowed = !row.binding.action.changes_cluster() || !model.read_only;
        row.binding.when.holds(place) && has_effect(row.binding.action, place) && !row.keys.is_empty() && allowed
    };
    let mut keys: Vec<(String, &str)> = match (&model.lesson, &model.playback) {
        (Some(lesson), _) if !lesson.is_free => lesson.keys(),
        (_, Some(_)) => time(model),
        (_, None) => {
            let useful = model.keys.rows.iter().filter(is_useful);
            useful.filter_map(|row| Some((row.label(), row.binding.footer?))).collect()
        }
    };
    let marked = match model.view {
        View::Jobs | View::Job => model.browse.jobs_marked.len(),
        View::Cluster
        | View::Messages
        | View::Election
        | View::Queues
        | View::Log
        | View::Faults
        | View::Flow
        | View::Keys
        | View::Placement => model.marked.len(),
    };
    let marked = match model.browse.jobs_all {
        true => " all marked ".to_owned(),
        false if marked == 0 => String::new(),
        false => format!(" {marked} marked "),
    };
    let room = canvas.width().saturating_sub(width(&marked));
    let total = |keys: &[(String, &str)], gap: usize| -> usize {
        keys.iter().map(|(label, word)| width(label) + word.len() + 1 + gap).sum()
    };
    let gap = if total(&keys, 2) <= room { 2 } else { 1 };
    while keys.len() > 3 && total(&keys, gap) > room {
        keys.remove(keys.len() - 4);
    }
    let mut line = Line::from(skin.span(Tone::You, marked));
    for (label, word) in keys {
        line.extend([
            Span::raw(" "),
            skin.span(Tone::Key, label),
            Span::raw(format!(" {word}{}", " ".repeat(gap - 1))),
        ]);
    }
    canvas.line(0, line);
}

/// Some keys work everywhere, but have an effect only in some views.
fn has_effect(action: Action, place: Place) -> bool {
    match action {
        Action::Mark => NODE.holds(place) || place.view == View::Jobs,
        Action::Open => {
            !matches!(place.view, View::Election | View::Log | View::Job | View::Flow | View::Keys | View::Placement)
        }
        Action::Filter => matches!(place.view, View::Cluster | View::Messages | View::Jobs | View::Log),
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
    vec![
        (label("pause"), play),
        (two("step-back", "step-on"), "100ms"),
        (two("event-back", "event-on"), "event"),
        (two("jump-back", "jump-on"), "fault"),
        (two("slower", "faster"), "speed"),
        (label("live"), end),
        (label("palette"), "command"),
        (label("help"), "help"),
        (label("quit"), "quit"),
    ]
}
