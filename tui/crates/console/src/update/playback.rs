//! Moves through time: pause, play, step, jump, and back to the present.
//!
//! In a recording, "the present" is its end. In a simulation, it is the latest simulated moment, and moving beyond that
//! makes the simulation run further.

use raftdeck_cluster::{
    history::{
        facts::History,
        past::Playback,
        simulation::{Goal, Simulation, SimulationBatch, SimulationProgress, Stop},
    },
    world::{World, fact::Record},
};
use raftdeck_text::{tone::Tone, zone::Zone};

use crate::model::{Model, Source, bindings::Direction};

pub(super) const STEP_MS: u64 = 100;

/// How long `play_to` aims to take. This is about the length of an election in slow motion.
const PLAY_TO_MS: u64 = 6_000;

fn end_ms(model: &Model) -> u64 {
    match &model.source {
        Source::Simulation(run) => run.upto_ms,
        Source::Cluster | Source::Recording => model.history.span().map_or(0, |(_, last)| last.run_ms),
    }
}

/// Returns the latest time that playback can reach. A node's clock may put the history ahead of our own clock.
fn present_ms(model: &Model) -> u64 {
    match &model.source {
        Source::Cluster => end_ms(model).max(model.live.now.run_ms),
        Source::Recording | Source::Simulation(_) => end_ms(model),
    }
}

/// Advances playback. At the end, a running cluster goes back to live, while a simulation waits for more output.
pub(crate) fn advance(model: &mut Model) {
    let end_ms = end_ms(model);
    let Some(playback) = model.playback.as_mut().filter(|playback| playback.playing) else { return };
    playback.play(&model.history, model.now, end_ms);
    let expects_more = matches!(&model.source, Source::Simulation(run) if run.ending.is_none());
    if playback.at_ms() >= end_ms && !expects_more && playback.playing && !playback.is_replaying() {
        go_to_end(model);
    }
}

pub(crate) fn open_recording(model: &mut Model, records: Vec<Record>) {
    (model.history, model.live) = History::of_records(records.into_iter());
    model.source = Source::Recording;
    seek(model, 0);
    toggle_pause(model);
}

pub(crate) fn open_simulation(model: &mut Model, simulation: Simulation, first: SimulationBatch) {
    model.skin.zone = Zone::Utc; // A simulation's time of day is the time since its start.
    model.live = World::default();
    model.history = History::of_simulation(model.live.clone());
    model.source = Source::Simulation(Box::new(SimulationProgress::new(simulation)));
    add_simulator_output(model, first);
    seek(model, 0);
}

pub(crate) fn needs_simulation(model: &Model) -> bool {
    let Source::Simulation(run) = &model.source else { return false };
    let is_near = model.playback.as_ref().is_some_and(|playback| playback.is_near(run.upto_ms));
    run.ending.is_none() && (run.goal.is_some() || is_near)
}

/// Adds the simulator's output to the history. If the simulation is running towards a *goal* (an event, a time or its
/// end), shows the latest moment until the goal is reached, and then pauses at the goal.
pub(crate) fn add_simulator_output(model: &mut Model, batch: SimulationBatch) {
    for record in batch.records {
        model.add_record(record);
    }
    let Source::Simulation(run) = &mut model.source else { return };
    run.upto_ms = run.upto_ms.max(batch.upto_ms);
    run.ending = batch.ending.map(|ending| match ending.ok {
        true => (Tone::Good, ending.message),
        false => (Tone::Bad, format!("BROKEN: {}", ending.message)),
    });
    let upto_ms = run.upto_ms;
    let ending = run.ending.clone();
    let Some(goal) = run.goal else { return };
    // Search the new records for the goal's event, and note where the next search should begin.
    let found = match goal {
        Goal::Stop { stop, from } => {
            run.goal = Some(Goal::Stop { stop, from: model.history.end() });
            model.history.find(from, false, stop.matches)
        }
        Goal::Time(_) | Goal::End => None,
    };
    match (goal, found, ending) {
        (Goal::Time(ms), ..) if upto_ms >= ms => seek(model, ms),
        (_, Some(position), _) => show_record(model, position),
        (_, None, ending) => {
            seek(model, upto_ms);
            let Some((tone, message)) = ending else { return };
            let missed = match goal {
                Goal::Stop { stop, .. } if tone == Tone::Good => format!("; no {} came", stop.name),
                Goal::Stop { .. } | Goal::Time(_) | Goal::End => String::new(),
            };
            model.notify(tone, message + &missed);
        }
    }
    pause(model);
}

/// Toggles between pause and play. If a simulation is running towards a goal, cancels the goal instead.
pub(crate) fn toggle_pause(model: &mut Model) {
    if let Source::Simulation(run) = &mut model.source
        && run.goal.take().is_some()
    {
        return;
    }
    let end_ms = present_ms(model);
    // If we are showing the present, pause there.
    let Some(playback) = &mut model.playback else {
        model.playback = Some(Playback::new(&model.history, end_ms, model.now));
        return;
    };
    playback.playing = !playback.playing;
    playback.moved_run_ms = model.now.run_ms;
    // Pressing play at the end of a recording or a finished simulation starts again from the beginning.
    let is_over = match &model.source {
        Source::Cluster => false,
        Source::Recording => true,
        Source::Simulation(run) => run.ending.is_some(),
    };
    if playback.playing && playback.at_ms() >= end_ms && is_over {
        seek(model, 0);
    }
}

/// Plays up to `run_ms`, fast enough to get there within a few seconds.
pub(crate) fn play_to(model: &mut Model, run_ms: u64) {
    if !model.playing() {
        toggle_pause(model);
    }
    if let Some(playback) = &mut model.playback {
        playback.reach(run_ms, PLAY_TO_MS);
    }
}

/// Jumps to the latest moment. If a simulation is already there, runs it to its end.
pub(crate) fn go_to_end(model: &mut Model) {
    let Some(playback) = &mut model.playback else { return };
    let was_playing = std::mem::take(&mut playback.playing);
    let ending = match &mut model.source {
        Source::Cluster => {
            model.playback = None;
            return;
        }
        Source::Recording => None,
        Source::Simulation(run) if run.ending.is_none() && !was_playing && playback.at_ms() >= run.upto_ms => {
            run.set_goal(Goal::End);
            return;
        }
        Source::Simulation(run) => run.ending.clone(),
    };
    let end_ms = end_ms(model);
    seek(model, end_ms);
    if let Some((tone, message)) = ending {
        model.notify(tone, message);
    }
}

/// Seeks to `run_ms`, clamped to the history. A simulation runs further if needed.
pub(crate) fn seek(model: &mut Model, run_ms: u64) {
    let Some((first, _)) = model.history.span() else { return };
    let end_ms = present_ms(model);
    if let Source::Simulation(run) = &mut model.source
        && run_ms > end_ms
    {
        run.set_goal(Goal::Time(run_ms));
    }
    let run_ms = run_ms.clamp(first.run_ms, end_ms.max(first.run_ms));
    let playback = model.playback.get_or_insert_with(|| Playback::new(&model.history, run_ms, model.now));
    playback.show(&model.history, run_ms);
    playback.moved_run_ms = model.now.run_ms;
}

fn show_record(model: &mut Model, position: u64) {
    if let Some(playback) = &mut model.playback {
        playback.show_record(&model.history, position);
    }
}

/// Pauses, and moves 100 ms back or forward.
pub(crate) fn step(model: &mut Model, direction: Direction) {
    pause(model);
    let at_ms = model.playback.as_ref().map_or(0, Playback::at_ms);
    seek(model, if direction == Direction::Back { at_ms.saturating_sub(STEP_MS) } else { at_ms + STEP_MS });
}

/// Jumps to the next or previous record that matches `stop`. A simulation runs until there is one.
pub(crate) fn jump(model: &mut Model, direction: Direction, stop: Stop) {
    pause(model);
    let Some(playback) = &model.playback else { return };
    let found = match direction {
        Direction::Forward => model.history.find(playback.position, false, stop.matches),
        // Skip the record that is currently shown.
        Direction::Back => model.history.find(playback.position.saturating_sub(1), true, stop.matches),
    };
    if let Some(position) = found {
        show_record(model, position);
        return;
    }
    let ending = match (&mut model.source, direction) {
        (Source::Simulation(run), Direction::Forward) if run.ending.is_none() => {
            run.set_goal(Goal::Stop { stop, from: model.history.end() });
            return;
        }
        (Source::Simulation(run), Direction::Forward) => run.ending.as_ref().map(|(_, message)| format!("{message}; ")),
        _ => None,
    };
    let text = match direction {
        Direction::Back => format!("no earlier {} (start of history)", stop.name),
        Direction::Forward => format!("{}no later {}", ending.unwrap_or_default(), stop.name),
    };
    model.notify(Tone::Warn, text);
}

/// Returns true if a record that matches `stop` lies between the moment shown and `until_ms`.
pub(crate) fn has_stop_before(model: &Model, stop: Stop, until_ms: u64) -> bool {
    let Some(playback) = &model.playback else { return false };
    let next = model.history.find(playback.position, false, stop.matches);
    next.and_then(|position| model.history.time_and_moment(position)).is_some_and(|(time, _)| time.run_ms <= until_ms)
}

pub(crate) fn change_speed(model: &mut Model, direction: Direction) {
    match &mut model.playback {
        Some(playback) => playback.change_speed(if direction == Direction::Back { -1 } else { 1 }),
        None => model.notify(Tone::Warn, "only the past has a speed: press p or [ first"),
    }
}

/// Pauses playback and cancels the simulation's goal, if any.
pub(crate) fn pause(model: &mut Model) {
    if let Source::Simulation(run) = &mut model.source {
        run.goal = None;
    }
    match &mut model.playback {
        Some(playback) => playback.playing = false,
        None => toggle_pause(model),
    }
}
