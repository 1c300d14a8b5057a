//! Advances a lesson in response to the keys of the user (the *reader*) and the reports of the *runner*, the thread
//! that runs the lesson's commands. See `model::lesson` for steps and pages.

use crossterm::event::{KeyCode, KeyEvent};
use raftdeck_cluster::{history::simulation::Stop, world::fact::Fact};
use raftdeck_scenario::part::Part;
use raftdeck_text::tone::Tone;

use super::{clock, playback};
use crate::model::{
    Model,
    bindings::Direction,
    clock::Mode,
    lesson::{News, Order, Phase, Text},
    msg::Effect,
    view::View,
};

/// Handles a report from the runner.
pub(crate) fn take(model: &mut Model, news: News) {
    let now_ms = model.now.run_ms;
    let is_replay = matches!(news, News::Part(Part::Replay));
    follow_runner(model, &news);
    if let News::Acts(text, action) = &news {
        model.add_fact(Fact::Script { text: text.clone(), action: *action });
    }
    let Some(lesson) = model.lesson.as_mut() else { return };
    match news {
        News::Acts(..) => {
            // Commands before the first page only set up the cluster, and belong to no step.
            lesson.has_acted = !lesson.pages.is_empty();
            lesson.acts_since.get_or_insert(now_ms);
        }
        News::Ready => lesson.phase = Phase::Ready,
        News::Ended => lesson.phase = Phase::Ended,
        News::Wrong(why) => (lesson.phase, lesson.turns) = (Phase::Wrong(why), false),
        News::Part(part) => lesson.add(part, now_ms),
    }
    turn(model);
    // The request for a replay may arrive after its page is already on screen.
    if is_replay && model.lesson.as_ref().is_some_and(|lesson| lesson.at.is_some_and(|at| at + 1 == lesson.pages.len()))
    {
        replay(model);
    }
}

/// Sets the mode of the cluster's clock. Does nothing unless the lesson runs in slow motion.
fn set_time(model: &mut Model, mode: Mode) {
    if model.lesson.as_ref().is_some_and(|lesson| lesson.stops_time) {
        clock::take_over(model, mode);
    }
}

/// In slow motion, lets time run while the runner executes commands, and stops it while waiting for the reader.
fn follow_runner(model: &mut Model, news: &News) {
    let before_ms = model.now.run_ms.saturating_sub(1);
    let Some(lesson) = model.lesson.as_mut().filter(|lesson| lesson.stops_time) else { return };
    match news {
        News::Acts(..) if lesson.pages.is_empty() => set_time(model, Mode::Skipping),
        News::Acts(..) if lesson.acts_since.is_none() => {
            // Time is about to move, so pin the earlier pages to the moment they describe.
            for page in &mut lesson.pages {
                page.at_ms.get_or_insert(before_ms);
            }
            set_time(model, Mode::Running);
        }
        News::Ready | News::Ended | News::Wrong(_) if !lesson.is_free => set_time(model, Mode::Stopped),
        _ => {}
    }
}

/// Shows the next page, if it exists and time has reached it.
pub(crate) fn turn(model: &mut Model) {
    let shown_ms = model.playback.as_ref().map(|playback| playback.at_ms());
    let Some(lesson) = model.lesson.as_mut().filter(|lesson| lesson.turns && !lesson.is_free) else { return };
    let next = lesson.at.map_or(0, |at| at + 1);
    let Some(page) = lesson.pages.get(next) else { return };
    if page.at_ms.is_none_or(|at_ms| shown_ms.is_none_or(|shown_ms| shown_ms >= at_ms)) {
        show(model, next);
    }
}

/// Shows a page, switching to the moment and the view that it describes.
pub(crate) fn show(model: &mut Model, at: usize) {
    let Some(lesson) = model.lesson.as_mut() else { return };
    (lesson.at, lesson.turns, lesson.replays_to, lesson.is_free) = (Some(at), false, None, false);
    let Some(page) = lesson.pages.get_mut(at) else { return };
    match &mut page.text {
        Text::Ask(..) => lesson.guess = None,
        Text::Answer(_, _, guessed) => *guessed = guessed.or(lesson.guess),
        Text::Say(_) | Text::Try(_) => {}
    }
    let (at_ms, replays, look) = (page.at_ms, page.replays, page.look.clone());
    if let Some((view, pane, nodes)) = look {
        model.view = view;
        model.is_layout_switched = false;
        model.focus = pane.unwrap_or_default();
        let first = model.live.nodes.iter().position(|node| node.id.is_some_and(|id| nodes.contains(&id)));
        model.cursor = first.unwrap_or(model.cursor);
    }
    go(model, at_ms);
    set_time(model, Mode::Stopped);
    if replays {
        replay(model);
    }
}

/// Pauses the screen at `at_ms`, or shows the present if it is `None`.
fn go(model: &mut Model, at_ms: Option<u64>) {
    match at_ms {
        Some(at_ms) => {
            playback::to(model, at_ms);
            playback::hold(model);
        }
        None => model.playback = None,
    }
}

/// Starts an event-by-event replay of the page's commands. It begins where the commands began or, in the election view,
/// at the first campaign after that.
fn replay(model: &mut Model) {
    let acts = model.lesson.as_ref().and_then(|lesson| lesson.page()?.acts);
    let Some((since_ms, until_ms)) = acts else { return };
    go(model, Some(since_ms));
    if model.view == View::Election && playback::is_followed(model, Stop::CAMPAIGN, until_ms) {
        playback::jump(model, Direction::Forward, Stop::CAMPAIGN);
    }
    replay_to(model, until_ms);
}

/// Returns what a replay stops at: every observation in the messages view, and only notable events elsewhere.
fn step_of(model: &Model) -> Stop {
    if model.view == View::Messages { Stop::OBSERVATION } else { Stop::EVENT }
}

/// Continues the replay until `until_ms`, or ends it if no event is left before then.
fn replay_to(model: &mut Model, until_ms: u64) {
    let is_followed = playback::is_followed(model, step_of(model), until_ms);
    if let Some(lesson) = &mut model.lesson {
        lesson.replays_to = is_followed.then_some(until_ms);
    }
}

/// Advances to the next event, the next page or the next step.
pub(crate) fn next(model: &mut Model) -> Vec<Effect> {
    let Some(lesson) = model.lesson.as_mut() else { return Vec::new() };
    if let Some(until_ms) = lesson.replays_to {
        playback::jump(model, Direction::Forward, step_of(model));
        replay_to(model, until_ms);
        return Vec::new();
    }
    let next = lesson.at.map_or(0, |at| at + 1);
    if next < lesson.pages.len() {
        let at_ms = lesson.pages[next].at_ms;
        // A second press skips the wait and shows the page immediately.
        if std::mem::replace(&mut lesson.turns, true) {
            show(model, next);
            return Vec::new();
        }
        turn(model);
        if let Some(at_ms) = at_ms.filter(|_| model.lesson.as_ref().is_some_and(|lesson| lesson.turns)) {
            playback::play_to(model, at_ms);
        }
        return Vec::new();
    }
    // The reader has seen every page so far, so the runner must produce more.
    let order = match lesson.phase {
        Phase::Ready => Order::Act,
        Phase::Ended if lesson.step + 1 < lesson.steps.len() => Order::Begin(lesson.step + 1),
        Phase::Ended => {
            model.notify(Tone::Good, "The lesson is over. x: try it yourself   esc: leave");
            return Vec::new();
        }
        Phase::Busy | Phase::Wrong(_) => {
            let waits = lesson.phase == Phase::Busy;
            lesson.turns = waits;
            // The runner is still working. In slow motion, start the clock, or speed it up if it is already running.
            if waits && lesson.stops_time {
                model.playback = None;
                let is_stopped = model.is_time_stopped();
                set_time(model, if is_stopped { Mode::Running } else { Mode::Skipping });
            } else if waits && model.playback.is_some() && !model.playing() {
                playback::pause(model); // Resumes playback until there is a page.
            }
            return Vec::new();
        }
    };
    begin(model, order)
}

/// Sends an order to the runner, and shows the present until there is a page to read.
fn begin(model: &mut Model, order: Order) -> Vec<Effect> {
    let Some(lesson) = model.lesson.as_mut() else { return Vec::new() };
    (lesson.phase, lesson.turns, lesson.is_free) = (Phase::Busy, true, false);
    if let Order::Begin(step) | Order::Restart(step) = order {
        (lesson.step, lesson.has_acted) = (step, false);
        lesson.is_altered = false;
        // Drop the pages of any earlier attempt at this step.
        lesson.pages.retain(|page| page.step != step);
        lesson.at = lesson.pages.len().checked_sub(1);
    }
    model.playback = None;
    if matches!(order, Order::Restart(_)) {
        set_time(model, Mode::Skipping);
    }
    vec![Effect::Lesson(order)]
}

/// Handles a key press during a lesson. Returns `None` if the key should have its normal meaning.
pub(crate) fn key(model: &mut Model, event: &KeyEvent) -> Option<Vec<Effect>> {
    let lesson = model.lesson.as_mut()?;
    let has_left_once = std::mem::take(&mut lesson.leaves);
    if !event.modifiers.difference(crossterm::event::KeyModifiers::SHIFT).is_empty() {
        return None;
    }
    // While the reader explores, only Esc is ours. It returns to the lesson.
    if lesson.is_free {
        if event.code != KeyCode::Esc {
            return None;
        }
        match lesson.at {
            Some(at) => show(model, at),
            None => lesson.is_free = false,
        }
        return Some(Vec::new());
    }
    let is_choice = |letter: char| match lesson.page().map(|page| &page.text) {
        Some(Text::Ask(_, choices)) => choices.iter().any(|(known, _)| *known == letter),
        _ => false,
    };
    Some(match event.code {
        KeyCode::Char(' ') | KeyCode::PageDown => next(model),
        KeyCode::Char(letter) if is_choice(letter) => {
            lesson.guess = Some(letter);
            Vec::new()
        }
        KeyCode::Backspace | KeyCode::PageUp | KeyCode::Char('b') => {
            if let Some(before) = lesson.at.and_then(|at| at.checked_sub(1)) {
                show(model, before);
            }
            Vec::new()
        }
        KeyCode::Char('r') if lesson.wrong().is_some() || lesson.is_altered => {
            let step = lesson.step;
            begin(model, Order::Restart(step))
        }
        KeyCode::Char('s') => {
            replay(model);
            Vec::new()
        }
        KeyCode::Char('x') => {
            lesson.is_free = true;
            if !lesson.is_simulated {
                model.playback = None;
            }
            set_time(model, Mode::Running);
            Vec::new()
        }
        KeyCode::Esc if has_left_once => super::leaving::quit(model),
        KeyCode::Esc => {
            lesson.leaves = true;
            model.notify(Tone::Warn, "Press esc again to leave the lesson; its cluster is removed");
            Vec::new()
        }
        _ => return None,
    })
}
