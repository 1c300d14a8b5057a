//! The bar of the five sections below a view, and the tabs of the open one above it.

use ratatui::layout::Rect;

use super::canvas::{Canvas, Line, Span};
use crate::{
    model::{
        Hit, Model,
        section::{SECTIONS, Tab},
        view::View,
    },
    style::{text::fit, theme::Tone},
};

/// The line of a scenario is shown in the bar if it has at least this many cells.
const SCRIPT_CELLS_MIN: usize = 12;

/// A lower screen needs all its rows for the picture.
const HEIGHT_WITH_PICTURE: u16 = 30;

/// The rows of the tabs. The overview and lessons have none.
pub(super) fn height(model: &Model, screen: Rect) -> u16 {
    let has_tabs = match model.tab() {
        Tab::View(View::Cluster) => false,
        Tab::Picture => screen.height >= HEIGHT_WITH_PICTURE,
        tab @ Tab::View(_) => tab.section().tabs.len() > 1,
    };
    u16::from(has_tabs && model.lesson.is_none())
}

pub(super) fn draw(model: &Model, mut canvas: Canvas<'_>) {
    let open = model.tab();
    let mut line = Line::default();
    for &tab in open.section().tabs {
        if tab == open || tab != Tab::View(View::Placement) || model.shown().has_groups() {
            let start = line.width();
            line.extend(entry(model, tab, tab.label(), tab == open));
            canvas.hit(0, start..line.width(), Hit::Action(tab.action()));
        }
    }
    canvas.line(0, line);
}

/// Draws the sections, and the line of the scenario that runs. A lesson explains itself.
pub(super) fn draw_bar(model: &Model, mut canvas: Canvas<'_>) {
    let mut line = Line::default();
    for section in &SECTIONS {
        let start = line.width();
        line.extend(entry(model, section.tabs[0], section.title, section == model.tab().section()));
        canvas.hit(0, start..line.width(), Hit::Action(section.tabs[0].action()));
    }
    let script = &model.shown().script;
    let room = canvas.width().saturating_sub(line.width() + 4);
    if !script.is_empty() && model.lesson.is_none() && room >= SCRIPT_CELLS_MIN {
        line.push_span(model.skin.span(Tone::You, format!("  > {}", fit(script, room, false).trim_end())));
    }
    canvas.line(0, line);
}

fn entry(model: &Model, tab: Tab, title: &str, is_open: bool) -> [Span<'static>; 2] {
    let place = model.place();
    let here = model.keys.rows.iter().find(|row| row.binding.name == tab.name() && row.binding.when.holds(place));
    let key = here.map_or_else(|| model.keys.label(tab.name()), |row| row.label());
    let (key_tone, title_tone) = if is_open { (Tone::Cursor, Tone::Cursor) } else { (Tone::Key, Tone::Plain) };
    [model.skin.span(key_tone, format!(" {key} ")), model.skin.span(title_tone, format!("{title} "))]
}
