//! Draws the navigation. Views are grouped into five *sections*, which are listed in a bar below the view. The open
//! section's views appear as tabs above it. The views that need every row have their tabs in the bar instead.

use std::ops::Range;

use raftdeck_text::tone::Tone;

use crate::{
    model::{
        Hit, Model,
        bindings::Action,
        keymap::Key,
        section::{SECTIONS, Tab},
        view::View,
    },
    style::{text::fit, theme::Surface},
    views::{
        main_keys,
        widgets::{
            canvas::{Canvas, Line, Span},
            phrase::key_hint,
        },
    },
};

/// Minimum free width for showing the line that a running scenario is executing.
const SCRIPT_CELLS_MIN: usize = 12;

/// Below this width, the sections have only their titles.
const WIDTH_WITH_LONG_TITLES: usize = 80;

/// Returns the height of the tab row. The overview, the picture, History and lessons have none.
pub(crate) fn height(model: &Model) -> u16 {
    let has_tabs = match model.tab() {
        Tab::View(View::Cluster | View::History) | Tab::Picture => false,
        tab @ Tab::View(_) => tab.section().tabs.len() > 1,
    };
    u16::from(has_tabs && model.lesson.is_none())
}

pub(crate) fn draw(model: &Model, mut canvas: Canvas<'_>) {
    let open = model.tab();
    let mut line = Line::default();
    for &tab in open.section().tabs {
        let start = line.width();
        line.extend(entry(model, tab.name(), tab.label(), tab == open));
        canvas.hit(0, start..line.width(), Hit::Action(tab.action()));
    }
    canvas.line(0, line);
}

/// Draws the sections, and the help and quit keys. Between them is the running scenario's current line (except in a
/// lesson), or else the way to the section's other views.
pub(crate) fn draw_bar(model: &Model, mut canvas: Canvas<'_>) {
    let script = if model.lesson.is_none() { model.shown().script.as_str() } else { "" };
    let is_tight = canvas.width() < WIDTH_WITH_LONG_TITLES + if script.is_empty() { 0 } else { SCRIPT_CELLS_MIN };
    let mut line = Line::default();
    for section in &SECTIONS {
        let start = line.width();
        let title = [section.title, if is_tight { "" } else { section.more }].concat();
        line.extend(entry(model, section.binding, &title, section == model.tab().section()));
        canvas.hit(0, start..line.width(), Hit::Action(section.tabs[0].action()));
    }
    canvas.fill(model.skin.surface(Surface::Bar));
    // Add the help and quit keys from the right edge. If they would overlap the sections, the quit key goes first.
    let mut end = canvas.width();
    let mut keys = Vec::from_iter(main_keys::list(model).into_iter().filter(main_keys::MainKey::is_in_bar));
    let hint_of = |key: &main_keys::MainKey| key_hint(&model.skin, &key.label, key.word.unwrap_or_default());
    if line.width() + keys.iter().map(|key| hint_of(key).width() + 2).sum::<usize>() > end + 1 {
        keys.retain(|key| key.word == Some("help"));
    }
    for key in keys.iter().rev() {
        let hint = hint_of(key);
        let Some(start) = end.checked_sub(hint.width() + 1).filter(|start| *start >= line.width()) else { break };
        if let Ok(key) = Key::parse(&key.label) {
            canvas.hit(0, start..end - 1, Hit::Key(key.event()));
        }
        canvas.overlay(start, 0, hint);
        end = start - 1;
    }
    let max_width = end.saturating_sub(line.width() + 4);
    if !script.is_empty() && max_width >= SCRIPT_CELLS_MIN {
        line.push_span(model.skin.span(Tone::You, format!("  > {}", fit(script, max_width, false).trim_end())));
    } else if model.lesson.is_none() {
        draw_other_views(model, line.width()..end.saturating_sub(1), &mut canvas);
    }
    canvas.line(0, line);
}

/// Draws the key that cycles the section's views at the end of `columns`. If there is no row of tabs, names the other
/// views as far as there is room.
fn draw_other_views(model: &Model, columns: Range<usize>, canvas: &mut Canvas<'_>) {
    let open = model.tab();
    let others = Vec::from_iter(open.section().tabs.iter().filter(|tab| **tab != open));
    let key = model.keys.label("next-view");
    if others.is_empty() || key.is_empty() {
        return;
    }
    let mut line = key_hint(&model.skin, &key, "views");
    let mut hits = vec![(0..line.width(), Action::NextTab)];
    let named = Vec::from_iter(others.iter().map(|tab| (entry(model, tab.name(), tab.label(), false), tab.action())));
    let named_cells: usize = named.iter().flat_map(|(spans, _)| spans).map(Span::width).sum();
    if height(model) == 0 && line.width() + named_cells + 2 < columns.len() {
        line.push_span(model.skin.span(Tone::Dim, ":"));
        for (spans, action) in named {
            let start = line.width();
            line.extend(spans);
            hits.push((start..line.width(), action));
        }
    }
    let Some(start) = columns.end.checked_sub(line.width()).filter(|start| *start >= columns.start) else { return };
    for (own, action) in hits {
        canvas.hit(0, start + own.start..start + own.end, Hit::Action(action));
    }
    canvas.overlay(start, 0, line);
}

/// Returns the spans of a tab or section. `binding` is the name of the key binding that opens it.
fn entry(model: &Model, binding: &str, title: &str, is_open: bool) -> [Span<'static>; 2] {
    let skin = &model.skin;
    let context = model.key_context();
    // Several bindings may share a name, so prefer the binding that applies in the current view.
    let here = model.keys.rows.iter().find(|row| row.binding.name == binding && row.binding.when.is_active_in(context));
    let key = here.map_or_else(|| model.keys.label(binding), |row| row.label());
    let key = if key.is_empty() { " ".to_owned() } else { format!(" {key} ") };
    if is_open {
        [key, format!("{title} ")].map(|text| skin.span(Tone::Title, text).patch_style(skin.selection()))
    } else {
        [skin.span(Tone::Key, key), skin.span(Tone::Dim, format!("{title} "))]
    }
}
