//! Handles the keys of History.

use raftdeck_cluster::world::messages::votes::Election;

use super::{navigation, picture, playback};
use crate::model::{Model, bindings::Action, history::RANGES, view::View};

/// How many episodes page up and page down move.
const PAGE: isize = 10;

/// Handles the actions that have a special meaning in History. Returns false for any other action.
pub(super) fn handle(model: &mut Model, action: Action) -> Result<bool, String> {
    match action {
        Action::PageUp => step(model, -PAGE),
        Action::PageDown => step(model, PAGE),
        Action::Left => move_cursor(model, -1),
        Action::Right => move_cursor(model, 1),
        Action::Faster => zoom(model, -1),
        Action::Slower => zoom(model, 1),
        Action::Open => replay(model)?,
        Action::Live => {
            model.browse.history.cursor_ms = None;
            playback::go_to_end(model);
        }
        _ => return Ok(false),
    }
    Ok(true)
}

/// Selects the episode `by` rows further down. Beyond the last one, the cursor follows new episodes again.
pub(super) fn step(model: &mut Model, by: isize) {
    let view = model.history_view();
    let to = view.selected.map_or(0, |selected| selected.saturating_add_signed(by));
    model.browse.history.cursor_ms = view.episodes.get(to).map(|episode| episode.at_ms);
}

fn move_cursor(model: &mut Model, columns: i64) {
    let view = model.history_view();
    let column_ms = RANGES[view.zoom].0 / model.last_frame.lane_cells.max(1) as u64;
    let now_ms = model.live.now.unix_ms;
    let from_ms = view.cursor_ms.filter(|cursor_ms| view.window.contains(cursor_ms)).unwrap_or(now_ms);
    let oldest_ms = now_ms.saturating_sub(RANGES[RANGES.len() - 1].0);
    let to_ms = from_ms.saturating_add_signed(columns * column_ms as i64).clamp(oldest_ms, now_ms);
    model.browse.history.cursor_ms = Some(to_ms);
}

fn zoom(model: &mut Model, by: isize) {
    let view = model.history_view();
    let zoom = view.zoom.saturating_add_signed(by).min(RANGES.len() - 1);
    // Pin the cursor if the new range would lose it.
    let is_lost = |cursor_ms: u64| cursor_ms.saturating_add(RANGES[zoom].0) <= model.live.now.unix_ms;
    if view.cursor_ms.is_some_and(is_lost) {
        model.browse.history.cursor_ms = view.cursor_ms;
    }
    model.browse.history.zoom = Some(zoom);
}

/// Replays the selected episode in the picture. One without a fault or an election opens the overview at its moment.
fn replay(model: &mut Model) -> Result<(), String> {
    let episode = model.history_view().episode().ok_or("no episode is selected")?.clone();
    if !model.can_replay(&episode) {
        return Err(
            "this episode cannot be replayed: the console was not open then, or it is over ten minutes old".into()
        );
    }
    let (_, end) = model.history.span().unwrap_or_default();
    let run_ms = |unix_ms: u64| end.run_ms.saturating_sub(end.unix_ms.saturating_sub(unix_ms));
    playback::seek(model, run_ms(episode.at_ms));
    playback::pause(model);
    if episode.campaigns.is_none() && !episode.is_risk_to_jobs {
        navigation::open_view(model, View::Cluster);
        return Ok(());
    }
    let end_ms = episode.campaigns.and_then(|campaigns| campaigns.period.until_ms).unwrap_or(episode.at_ms);
    picture::replay_around(model, run_ms(episode.at_ms), run_ms(end_ms));
    Ok(())
}

/// Makes the view of elections open on the last election of the selected episode, if it has one.
pub(super) fn select_election(model: &mut Model) {
    let chronicle = model.live.chronicle();
    let own = model.history_view().episode().and_then(|episode| chronicle.elections(episode).pop());
    let is_own = |other: &Election| own.as_ref().is_some_and(|own| own.term == other.term && !other.pre);
    model.browse.election = model.shown().elections().iter().position(is_own).unwrap_or_default();
}
