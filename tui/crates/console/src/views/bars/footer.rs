//! Draws the footer, which lists the keys for the current view, and the *toast*, a short-lived message.

use raftdeck_cluster::world::events::filter::Filter;
use raftdeck_text::{cells::width, tone::Tone};

use crate::{
    model::{Dialog, Hit, Model, Toast, bindings::When, keymap::Key, view::View},
    style::{
        text::{fit, hard_wrap},
        theme::Surface,
    },
    views::{
        dialogs::form,
        main_keys,
        widgets::{
            canvas::{Canvas, Line, field_spans},
            phrase::key_hint,
        },
    },
};

const TOAST_ROWS_MAX: usize = 3;

/// Draws the toast over the sections, which are in the last row of `canvas`. A long one grows upwards, unless a dialog
/// is open. What lasts longer goes in the border above them: the first hint, the progress of a running command, or the
/// goal of a simulation.
pub(crate) fn toast(model: &Model, mut canvas: Canvas<'_>) {
    let pending = model.pending.iter().next_back();
    let (tone, text) = match (&model.toast, pending, model.goal()) {
        (_, _, Some(goal)) => (Tone::You, format!("runs {} ...  {}", goal.describe(), model.shown().script)),
        (Some(hint), _, None) if hint.tone == Tone::Title => (hint.tone, hint.text.clone()),
        (Some(toast), _, None) => return draw_message(model, toast, canvas),
        (None, Some((command_id, pending)), None) => {
            let output = model.outputs.iter().find(|output| output.command_id == *command_id);
            (Tone::Dim, format!("{} ... {}", pending.title, output.map_or("", |output| &output.progress)))
        }
        (None, None, None) => return,
    };
    if model.dialog.is_some() {
        return;
    }
    let row = canvas.height().saturating_sub(2);
    let room = canvas.width().saturating_sub(4);
    let text = text.trim();
    // Pad a text that would run into another.
    let cells = if canvas.has_text(width(text) + 3, row) { room } else { width(text).min(room) };
    let text = model.skin.span(tone, format!(" {} ", fit(text, cells, false)));
    canvas.overlay(1, row, text.patch_style(model.skin.surface(Surface::Card)).into());
}

fn draw_message(model: &Model, toast: &Toast, mut canvas: Canvas<'_>) {
    let cells = canvas.width().saturating_sub(2);
    // The picture shows a success anyway, and a second row would cover the line that tracks a job's progress.
    let is_brief = toast.tone == Tone::Good && model.view == View::Cluster && model.is_picture_layout();
    let rows_max = if is_brief || model.dialog.is_some() { 1 } else { TOAST_ROWS_MAX };
    let rows = hard_wrap(toast.text.trim(), cells);
    let count = rows.len().min(rows_max);
    let first = canvas.height().saturating_sub(count);
    for index in 0..count {
        let text = if index + 1 == count { rows[index..].concat() } else { rows[index].to_owned() };
        let text = model.skin.span(toast.tone, format!(" {} ", fit(text.trim_end(), cells, false)));
        canvas.overlay(0, first + index, text.patch_style(model.skin.surface(Surface::Card)).into());
    }
}

/// Draws the key hints, or the filter being typed. Hints that do not fit are dropped from the end, but a list's open
/// and filter keys always stay. The final key (usually `:`) also stays, unless the footer shows the keys that control
/// the cluster's clock.
pub(crate) fn keys(model: &Model, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    if let Some(Dialog::Filter(field)) = &model.dialog {
        let (_, fields) = model.filter_target().unwrap_or_default();
        // Suggest the field names that the filter accepts, skipping names that contain a space.
        let names = fields.iter().map(|(name, _)| format!(" {name}:")).filter(|name| !name[1..].contains(' '));
        let (tone, hint) = match Filter::new(&field.text(), &fields) {
            Ok(_) => (Tone::Dim, format!("enter keep   esc clear   words !words{}", String::from_iter(names.take(6)))),
            Err(why) => (Tone::Warn, why),
        };
        let [before, cursor, after] = field_spans(skin, field, canvas.width() / 2);
        let hint = skin.span(tone, format!("   {hint}"));
        canvas.line(0, vec![skin.span(Tone::Key, " /"), before, cursor, after, hint]);
        return;
    }
    let context = model.key_context();
    let keys = main_keys::list(model).into_iter().filter(|key| !key.is_in_bar());
    let mut keys = match &model.dialog {
        Some(Dialog::Form(open)) => form::keys(model, open),
        _ => keys.filter_map(|key| Some((key.label, key.word?))).collect(),
    };
    let listing = context.list.filter(|_| model.view != View::Page).map(|list| model.listing(list));
    let marked = match listing.map_or(model.marked.len(), |listing| listing.marks.len()) {
        _ if listing.is_some_and(|listing| listing.is_all_marked) => " all marked ".to_owned(),
        marked if listing.is_some_and(|listing| listing.marking.is_some()) => format!(" marking: {marked} so far "),
        0 => String::new(),
        marked => format!(" {marked} marked "),
    };
    let max_width = canvas.width().saturating_sub(width(&marked));
    // A key has a space before its word, and two spaces separate it from the next key.
    let total =
        |keys: &[(String, &str)]| -> usize { keys.iter().map(|(label, word)| width(label) + word.len() + 3).sum() };
    let basic: &[&str] = if When::Lists.is_active_in(context) { &["open", "filter"] } else { &[] };
    let kept = usize::from(!main_keys::has_clock(model));
    // Drop hints until the rest fit. The extra cell is the space after the last hint, which need not fit.
    while total(&keys) > max_width + 1
        && let Some(last) = keys[..keys.len().saturating_sub(kept)].iter().rposition(|(_, word)| !basic.contains(word))
    {
        keys.remove(last);
    }
    // Spread the hints out if there is room for one more space after each.
    let gap = if total(&keys) + keys.len() <= max_width { "  " } else { " " };
    let mut line = Line::from(skin.span(Tone::Focus, marked));
    for (label, word) in keys {
        if let Ok(key) = Key::parse(&label) {
            canvas.hit(0, line.width() + 1..line.width() + width(&label) + word.len() + 2, Hit::Key(key.event()));
        }
        line.push_span(" ");
        line.extend(key_hint(skin, &label, word).spans);
        line.push_span(gap);
    }
    canvas.line(0, line);
}
