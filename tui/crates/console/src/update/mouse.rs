//! Handles mouse clicks. A click selects an item. A second click opens it, or marks a card in the picture.

use ratatui::layout::Position;

use super::{actions::run_action, commands, dialog, groups, navigation, picture, rows};
use crate::model::{Hit, Model, bindings::Action, msg::Effect, view::Pane};

pub(crate) fn click(model: &mut Model, column: u16, row: u16) -> Vec<Effect> {
    // Areas can overlap, and later ones are on top. The first hit may be a pane, and the last is the clicked item.
    let hits = model.last_frame.hits.iter().filter(|(area, _)| area.contains(Position::new(column, row)));
    let hits = Vec::from_iter(hits.map(|(_, hit)| hit.clone()));
    // A click that moves the focus to another pane does not also open a node or a group.
    let was_focused = hits.iter().all(|hit| !matches!(hit, Hit::Pane(pane) if *pane != model.focus));
    if let Some(Hit::Pane(pane)) = hits.first()
        && model.dialog.is_none()
    {
        model.focus = *pane;
    }
    let is_on_card = model.last_frame.cards.iter().any(|(card, _)| card.contains(Position::new(column, row)));
    match hits.last().cloned() {
        Some(Hit::Button(button)) => return dialog::press(model, button),
        // A dialog is open but not drawn yet, so the click hit something that it covers.
        _ if model.dialog.is_some() => {}
        Some(Hit::Key(key)) => return super::key(model, &key),
        Some(Hit::Action(action)) => return run_action(model, action),
        Some(Hit::Node(slot)) if slot.0 == model.cursor && is_on_card => navigation::toggle(&mut model.marked, slot),
        Some(Hit::Node(slot)) if slot.0 == model.cursor && was_focused && !model.is_picture_layout() => {
            return run_action(model, Action::Open);
        }
        Some(Hit::Node(slot)) => (model.cursor, model.is_cursor_placed) = (slot.0, true),
        Some(Hit::Message(message)) => picture::open_message(model, message),
        Some(Hit::Group(group)) if group == model.live.group() && model.focus == Pane::Groups && was_focused => {
            return run_action(model, Action::Open);
        }
        Some(Hit::Group(group)) => {
            let selected = groups::select(model, group).map(|()| Vec::new());
            return commands::effects_or_warn(model, selected);
        }
        Some(Hit::Row(list, id)) if model.is_production_overview() => {
            let before = model.listing_mut(list).cursor.replace(id.clone());
            if before == Some(id) && was_focused {
                return run_action(model, Action::Open);
            }
        }
        Some(Hit::Row(list, id)) => {
            let is_selected = model.list() == Some(list) && model.listing(list).cursor.as_ref() == Some(&id);
            rows::show(model, list);
            model.listing_mut(list).cursor = Some(id);
            if is_selected {
                return run_action(model, Action::Open);
            }
        }
        Some(Hit::Column(list, column)) if model.listing(list).sort == Some(column) => {
            model.listing_mut(list).is_reversed ^= true;
        }
        Some(Hit::Column(list, column)) => rows::sort(model, list, Some(column)),
        Some(Hit::Moment(at_ms)) if model.browse.history.cursor_ms == Some(at_ms) => {
            return run_action(model, Action::Open);
        }
        Some(Hit::Moment(at_ms)) => model.browse.history.cursor_ms = Some(at_ms),
        Some(Hit::Zoom(zoom)) => model.browse.history.zoom = Some(zoom),
        Some(Hit::Pane(_)) | None => {}
    }
    Vec::new()
}
