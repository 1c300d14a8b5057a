//! Handles the keys of the cluster picture, which draws the nodes and the messages between them. The cluster view shows
//! either the overview or the picture as its main pane (`is_picture_layout`).

use raftdeck_shared::wire::SentMessage;

use super::{clock, navigation, playback};
use crate::model::{
    Model, Source,
    bindings::{Action, Direction},
    clock::Mode,
    view::{Pane, View},
};
use raftdeck_cluster::{
    history::{facts::KEPT_MS, replay::Replay, simulation::Stop},
    world::node::Node,
};

/// The election timeout to assume if no node reports one, as in a single-node cluster.
const ELECTION_TIMEOUT_MS: u64 = 600;

/// How long before its cause the replay of an episode begins.
const LEAD_IN_MS: u64 = 100;

/// Maps PageDown and PageUp, which a presenter's clicker sends, to steps through time. Applies only in the picture of a
/// slow-motion cluster.
pub(super) fn map_clicker_key(model: &Model, action: Action) -> Action {
    if !(model.may_set_clock()
        && model.view == View::Cluster
        && model.is_picture_layout()
        && model.focus == Pane::Nodes)
    {
        return action;
    }
    match action {
        Action::PageUp => Action::Event(Direction::Back),
        // A clicker has no key for returning to the present, so stepping past the last event does that.
        Action::PageDown if model.playback.is_some() && !playback::has_stop_before(model, Stop::EVENT, u64::MAX) => {
            Action::Live
        }
        Action::PageDown => Action::Event(Direction::Forward),
        _ => action,
    }
}

pub(crate) fn switch_layout(model: &mut Model) {
    let was_picture_layout = model.is_picture_layout();
    model.is_replay_shown = false;
    // Ending a replay may already have switched the layout. Only flip the toggle if it has not.
    if model.is_picture_layout() == was_picture_layout {
        model.is_layout_switched = !model.is_layout_switched;
    }
    show_picture(model);
}

pub(crate) fn open(model: &mut Model) {
    navigation::open_view(model, View::Cluster);
    if !model.is_picture_layout() {
        switch_layout(model);
    }
}

pub(crate) fn open_overview(model: &mut Model) {
    navigation::open_view(model, View::Cluster);
    if model.is_picture_layout() {
        switch_layout(model);
    }
    model.focus = Pane::Nodes;
}

/// Focuses the nodes, and closes anything that would cover them.
fn show_picture(model: &mut Model) {
    model.focus = Pane::Nodes;
    model.zoom = false;
    model.shows_matrix = false;
}

/// Toggles the matrix of links. The focus moves with it, because a narrow overview shows the matrix only while it is
/// focused.
pub(crate) fn switch_matrix(model: &mut Model) {
    model.shows_matrix = !model.shows_matrix;
    model.focus = if model.shows_matrix { Pane::Links } else { Pane::Nodes };
}

/// Moves the focus to the next pane. In the picture layout, the nodes and the links are a single pane.
pub(crate) fn cycle_focus(model: &mut Model, by: isize) {
    model.focus = model.focus.cycled(by);
    let is_missing = match model.focus {
        Pane::Problems => model.selected_problem().is_none(),
        Pane::Links => model.is_picture_layout(),
        Pane::Groups => !model.shown().has_groups(),
        Pane::Nodes | Pane::Logs | Pane::Events => false,
    };
    if is_missing {
        cycle_focus(model, by);
    }
}

/// Returns the longest election timeout of any node, but no more than the history keeps.
fn election_timeout_ms(model: &Model) -> u64 {
    let timeouts = model.live.nodes.iter().filter_map(Node::last_status).map(|status| status.election_timeout_ms);
    timeouts.fold(ELECTION_TIMEOUT_MS, u64::max).min(KEPT_MS)
}

/// Replays the last election or fault before the moment shown. If there is none, replays the most recent one.
pub(crate) fn replay(model: &mut Model) -> Result<(), String> {
    let timeout_ms = election_timeout_ms(model);
    let positions = model.playback.as_ref().map(|playback| playback.position).into_iter().chain([model.history.end()]);
    let found = positions.into_iter().find_map(|before| Replay::of_last(&model.history, before, timeout_ms));
    let replay = found.ok_or(match model.source {
        Source::Cluster => "this console has seen no election and no fault lately",
        Source::Recording | Source::Simulation(_) => "there was no election and no fault so far",
    })?;
    start_replay(model, replay);
    Ok(())
}

/// Replays what happened between two run times, with a little before and after.
pub(super) fn replay_around(model: &mut Model, from_ms: u64, until_ms: u64) {
    let timeout_ms = election_timeout_ms(model);
    let aftermath_ms = if from_ms == until_ms { 2 * timeout_ms } else { timeout_ms / 2 };
    start_replay(model, Replay::between(from_ms.saturating_sub(LEAD_IN_MS), until_ms.saturating_add(aftermath_ms)));
}

fn start_replay(model: &mut Model, replay: Replay) {
    navigation::open_view(model, View::Cluster);
    show_picture(model);
    playback::pause(model);
    model.is_replay_shown = true;
    if let Some(playback) = &mut model.playback {
        playback.start_replay(&model.history, replay);
        playback.moved_run_ms = model.now.run_ms;
    }
}

/// Selects a message in the picture, and stops time so that the message stays there.
pub(crate) fn open_message(model: &mut Model, message: SentMessage) {
    if model.keys_control_clock() {
        clock::take_over(model, Mode::Stopped);
    } else {
        playback::pause(model);
    }
    model.toast = None;
    model.opened_message = Some(message);
}

/// Selects the next message in the picture, wrapping around to the first.
pub(crate) fn open_next_message(model: &mut Model) -> Result<(), String> {
    let drawn = &model.last_frame.flights;
    let next =
        drawn.iter().position(|flight| Some(flight.message) == model.opened_message).map_or(0, |index| index + 1);
    let flight = drawn.get(next).or(drawn.first()).ok_or("the picture has no message now")?;
    open_message(model, flight.message);
    Ok(())
}
