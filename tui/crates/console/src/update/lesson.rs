//! Advances a lesson in response to the keys of the user (the *reader*) and the reports of the *runner*, the thread
//! that runs the lesson's commands. See `model::lesson` for steps and pages.

use crossterm::event::{KeyCode, KeyEvent};
use raftdeck_cluster::{history::simulation::Stop, world::fact::Fact};
use raftdeck_scenario::part::LessonLine;
use raftdeck_text::tone::Tone;

use super::{clock, playback};
use crate::model::{
    Model,
    bindings::Direction,
    clock::Mode,
    lesson::{Phase, RunnerReport, RunnerRequest, Text},
    msg::Effect,
    view::View,
};

pub(crate) fn handle_report(model: &mut Model, report: RunnerReport) {
    let now_ms = model.now.run_ms;
    let is_replay = matches!(report, RunnerReport::LessonLine(LessonLine::Replay));
    follow_runner(model, &report);
    if let RunnerReport::CommandStarted(text, action) = &report {
        model.add_fact(Fact::Script { text: text.clone(), action: *action });
    }
    let Some(lesson) = model.lesson.as_mut() else { return };
    match report {
        RunnerReport::CommandStarted(..) => {
            // Commands before the first page only set up the cluster, and belong to no step.
            lesson.has_run_commands = !lesson.pages.is_empty();
            lesson.commands_since_ms.get_or_insert(now_ms);
        }
        RunnerReport::Ready => lesson.phase = Phase::Ready,
        RunnerReport::Ended => lesson.phase = Phase::Ended,
        RunnerReport::Failed(why) => (lesson.phase, lesson.wants_next_page) = (Phase::Failed(why), false),
        RunnerReport::LessonLine(part) => lesson.add(part, now_ms),
    }
    turn_page_if_due(model);
    // The request for a replay may arrive after its page is already on screen.
    if is_replay
        && model
            .lesson
            .as_ref()
            .is_some_and(|lesson| lesson.page_index.is_some_and(|index| index + 1 == lesson.pages.len()))
    {
        replay(model);
    }
}

/// Sets the mode of the cluster's clock. Does nothing unless the lesson runs in slow motion.
fn set_clock_mode(model: &mut Model, mode: Mode) {
    if model.lesson.as_ref().is_some_and(|lesson| lesson.stops_time) {
        clock::take_over(model, mode);
    }
}

/// In slow motion, lets time run while the runner executes commands, and stops it while waiting for the reader.
fn follow_runner(model: &mut Model, report: &RunnerReport) {
    let before_ms = model.now.run_ms.saturating_sub(1);
    let Some(lesson) = model.lesson.as_mut().filter(|lesson| lesson.stops_time) else { return };
    match report {
        RunnerReport::CommandStarted(..) if lesson.pages.is_empty() => set_clock_mode(model, Mode::Skipping),
        RunnerReport::CommandStarted(..) if lesson.commands_since_ms.is_none() => {
            // Time is about to move, so pin the earlier pages to the moment they describe.
            for page in &mut lesson.pages {
                page.at_ms.get_or_insert(before_ms);
            }
            set_clock_mode(model, Mode::Running);
        }
        RunnerReport::Ready | RunnerReport::Ended | RunnerReport::Failed(_) if !lesson.is_exploring => {
            set_clock_mode(model, Mode::Stopped);
        }
        _ => {}
    }
}

/// Shows the next page, if it exists and time has reached it.
pub(crate) fn turn_page_if_due(model: &mut Model) {
    let shown_ms = model.playback.as_ref().map(|playback| playback.at_ms());
    let Some(lesson) = model.lesson.as_mut().filter(|lesson| lesson.wants_next_page && !lesson.is_exploring) else {
        return;
    };
    let next = lesson.page_index.map_or(0, |index| index + 1);
    let Some(page) = lesson.pages.get(next) else { return };
    if page.at_ms.is_none_or(|at_ms| shown_ms.is_none_or(|shown_ms| shown_ms >= at_ms)) {
        show_page(model, next);
    }
}

/// Shows a page, switching to the moment and the view that it describes.
pub(crate) fn show_page(model: &mut Model, index: usize) {
    let Some(lesson) = model.lesson.as_mut() else { return };
    lesson.page_index = Some(index);
    lesson.wants_next_page = false;
    lesson.replay_until_ms = None;
    lesson.is_exploring = false;
    let Some(page) = lesson.pages.get_mut(index) else { return };
    match &mut page.text {
        Text::Ask(..) => lesson.guess = None,
        Text::Answer(_, _, guessed) => *guessed = guessed.or(lesson.guess),
        Text::Say(_) | Text::Try(_) => {}
    }
    let at_ms = page.at_ms;
    let replays = page.replays;
    let layout = page.layout.clone();
    let follows_job = page.follows_job;
    if let Some((view, pane, nodes)) = layout {
        model.view = view;
        model.is_layout_switched = false;
        model.focus = pane.unwrap_or_default();
        let first = model.live.nodes.iter().position(|node| node.id.is_some_and(|id| nodes.contains(&id)));
        model.cursor = first.unwrap_or(model.cursor);
    }
    show_moment(model, at_ms);
    model.chosen_job = if follows_job { model.shown().entries.newest_job() } else { None };
    set_clock_mode(model, Mode::Stopped);
    if replays {
        replay(model);
    }
}

/// Pauses the screen at `at_ms`, or shows the present if it is `None`.
fn show_moment(model: &mut Model, at_ms: Option<u64>) {
    match at_ms {
        Some(at_ms) => {
            playback::seek(model, at_ms);
            playback::pause(model);
        }
        None => model.playback = None,
    }
}

/// Starts an event-by-event replay of the page's commands. It begins where the commands began or, in the election view,
/// at the first campaign after that.
fn replay(model: &mut Model) {
    let command_times = model.lesson.as_ref().and_then(|lesson| lesson.page()?.command_times);
    let Some((since_ms, until_ms)) = command_times else { return };
    show_moment(model, Some(since_ms));
    if model.view == View::Election && playback::has_stop_before(model, Stop::CAMPAIGN, until_ms) {
        playback::jump(model, Direction::Forward, Stop::CAMPAIGN);
    }
    replay_to(model, until_ms);
}

/// Continues the replay until `until_ms`, or ends it if no event is left before then.
fn replay_to(model: &mut Model, until_ms: u64) {
    let has_next_event = playback::has_stop_before(model, Stop::EVENT, until_ms);
    if let Some(lesson) = &mut model.lesson {
        lesson.replay_until_ms = has_next_event.then_some(until_ms);
    }
}

/// Advances to the next event, the next page or the next step.
pub(crate) fn advance(model: &mut Model) -> Vec<Effect> {
    let Some(lesson) = model.lesson.as_mut() else { return Vec::new() };
    if let Some(until_ms) = lesson.replay_until_ms {
        playback::jump(model, Direction::Forward, Stop::EVENT);
        replay_to(model, until_ms);
        return Vec::new();
    }
    let next = lesson.page_index.map_or(0, |index| index + 1);
    if next < lesson.pages.len() {
        let at_ms = lesson.pages[next].at_ms;
        // A second press skips the wait and shows the page immediately.
        let is_second_press = lesson.wants_next_page;
        lesson.wants_next_page = true;
        if is_second_press {
            show_page(model, next);
            return Vec::new();
        }
        turn_page_if_due(model);
        let is_still_waiting = model.lesson.as_ref().is_some_and(|lesson| lesson.wants_next_page);
        if is_still_waiting && let Some(at_ms) = at_ms {
            playback::play_to(model, at_ms);
        }
        return Vec::new();
    }
    // The reader has seen every page so far, so the runner must produce more.
    let request = match lesson.phase {
        Phase::Ready => RunnerRequest::RunCommands,
        Phase::Ended if lesson.step + 1 < lesson.steps.len() => RunnerRequest::Begin(lesson.step + 1),
        Phase::Ended => {
            model.notify(Tone::Good, "The lesson is over. x: try it yourself   esc: leave");
            return Vec::new();
        }
        Phase::Busy | Phase::Failed(_) => {
            let is_waiting = lesson.phase == Phase::Busy;
            lesson.wants_next_page = is_waiting;
            // The runner is still working. In slow motion, start the clock, or speed it up if it is already running.
            if is_waiting && lesson.stops_time {
                model.playback = None;
                let is_stopped = model.is_time_stopped();
                set_clock_mode(model, if is_stopped { Mode::Running } else { Mode::Skipping });
            } else if is_waiting && model.playback.is_some() && !model.playing() {
                playback::toggle_pause(model); // Resumes playback until there is a page.
            }
            return Vec::new();
        }
    };
    send_request(model, request)
}

/// Sends a request to the runner, and shows the present until there is a page to read.
fn send_request(model: &mut Model, request: RunnerRequest) -> Vec<Effect> {
    let Some(lesson) = model.lesson.as_mut() else { return Vec::new() };
    lesson.phase = Phase::Busy;
    lesson.wants_next_page = true;
    lesson.is_exploring = false;
    if let RunnerRequest::Begin(step) | RunnerRequest::Restart(step) = request {
        lesson.step = step;
        lesson.has_run_commands = false;
        lesson.is_altered = false;
        // Drop the pages of any earlier attempt at this step.
        lesson.pages.retain(|page| page.step != step);
        lesson.page_index = lesson.pages.len().checked_sub(1);
    }
    model.playback = None;
    if matches!(request, RunnerRequest::Restart(_)) {
        set_clock_mode(model, Mode::Skipping);
    }
    vec![Effect::Lesson(request)]
}

/// Handles a key press during a lesson. Returns `None` if the key should have its normal meaning.
pub(crate) fn key(model: &mut Model, event: &KeyEvent) -> Option<Vec<Effect>> {
    let lesson = model.lesson.as_mut()?;
    let has_left_once = std::mem::take(&mut lesson.is_exit_armed);
    if !event.modifiers.difference(crossterm::event::KeyModifiers::SHIFT).is_empty() {
        return None;
    }
    // While the reader explores, only Esc is ours. It returns to the lesson.
    if lesson.is_exploring {
        if event.code != KeyCode::Esc {
            return None;
        }
        match lesson.page_index {
            Some(index) => show_page(model, index),
            None => lesson.is_exploring = false,
        }
        return Some(Vec::new());
    }
    let is_choice = |letter: char| match lesson.page().map(|page| &page.text) {
        Some(Text::Ask(_, choices)) => choices.iter().any(|(known, _)| *known == letter),
        _ => false,
    };
    Some(match event.code {
        KeyCode::Char(' ') | KeyCode::PageDown => advance(model),
        KeyCode::Char(letter) if is_choice(letter) => {
            lesson.guess = Some(letter);
            Vec::new()
        }
        KeyCode::Backspace | KeyCode::PageUp | KeyCode::Char('b') => {
            if let Some(before) = lesson.page_index.and_then(|index| index.checked_sub(1)) {
                show_page(model, before);
            }
            Vec::new()
        }
        KeyCode::Char('r') if lesson.failure().is_some() || lesson.is_altered => {
            let step = lesson.step;
            send_request(model, RunnerRequest::Restart(step))
        }
        KeyCode::Char('s') => {
            replay(model);
            Vec::new()
        }
        KeyCode::Char('x') => {
            lesson.is_exploring = true;
            if !lesson.is_simulated {
                model.playback = None;
            }
            set_clock_mode(model, Mode::Running);
            Vec::new()
        }
        KeyCode::Esc if has_left_once => super::leaving::quit(model),
        KeyCode::Esc => {
            lesson.is_exit_armed = true;
            model.notify(Tone::Warn, "Press esc again to leave the lesson; its cluster is removed");
            Vec::new()
        }
        _ => return None,
    })
}
