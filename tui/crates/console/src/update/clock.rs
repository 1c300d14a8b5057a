//! Controls the clock of a slow-motion cluster. We follow the operator's keys, and slow down to leave time for reading
//! each *caption*, the sentence below the cluster picture that explains what is happening.
//!
//! Keys only change the [`Mode`]. [`sync_nodes`] derives the speed from the mode, and sets or renews the nodes' clocks.

use raftdeck_cluster::world::{events::caption::Caption, messages::traffic::AnimationMode};
use raftdeck_shared::{ids::NodeId, wire::ClusterClock};
use raftdeck_text::tone::Tone;

use crate::model::{
    Model,
    bindings::Direction,
    clock::{Mode, ShownCaption},
    msg::Effect,
    view::View,
};

const NORMAL: u32 = ClusterClock::NORMAL_SPEED;
/// The speeds that the operator can choose, in percent.
const SPEEDS: [u32; 6] = [10, 25, 50, NORMAL, 200, 400];
const SKIPPING_SPEED: u32 = 200;

/// How long a caption stays on screen when the chosen speed is normal or slower.
const READING_MS: u64 = 2_200;
/// The factor by which the clock slows while a caption is read. It is large enough that a message does not quite arrive
/// in that time.
const READING_SLOWDOWN: u32 = 8;

/// The nodes' reports of a single event all arrive within this time. Until then, a new caption may still be corrected.
const SETTLING_MS: u64 = 300;

/// A span of cluster time longer than any election timeout. It limits a step, and a caption not shown for this long
/// counts as new again.
pub(super) const QUIET_PERIOD_MS: u64 = 7_000;

/// The part of its way that a message travels before a step ends. It moves on until the next tick stops the clock.
const MID_FLIGHT: f32 = 0.42;

/// How often we resend a speed other than normal. The setting expires on the nodes unless it is renewed.
const RENEW_EVERY_MS: u64 = 500;

pub(crate) fn toggle(model: &mut Model) {
    let is_stopped = model.is_time_stopped();
    take_over(model, if is_stopped { Mode::Running } else { Mode::Stopped });
}

/// Runs the clock to the next caption, but for at most `limit_ms`.
pub(crate) fn step(model: &mut Model, limit_ms: u64) {
    let caption = model.live_caption(&model.live.overview());
    // After a key that was pressed while time stood, the caption's messages have yet to leave.
    let sentence = if is_in_mid_flight(model, &caption) { caption.text } else { String::new() };
    take_over(model, Mode::Stepping { sentence, until_ms: model.live.cluster_ms() + limit_ms });
}

pub(crate) fn change_speed(model: &mut Model, direction: Direction) {
    if model.clock.mode == Mode::Following {
        let is_stopped = model.is_time_stopped();
        take_over(model, if is_stopped { Mode::Stopped } else { Mode::Running });
    }
    let before = model.clock.speed_percent;
    let next = match direction {
        Direction::Back => SPEEDS.into_iter().rfind(|speed| *speed < before),
        Direction::Forward => SPEEDS.into_iter().find(|speed| *speed > before),
    };
    model.clock.speed_percent = next.unwrap_or(before);
}

/// Sets the mode, taking control of the clock even if another console set it last.
pub(crate) fn take_over(model: &mut Model, mode: Mode) {
    if mode != Mode::Stopped {
        model.opened_message = None;
    }
    model.clock.mode = mode;
    // Treat the latest setting as our own, so that `is_set_by_other` no longer reports it.
    model.clock.sent = model.live.clock.newest();
}

/// Tells the sender of the selected message to drop it.
pub(crate) fn drop_message(model: &mut Model) -> Result<Vec<Effect>, String> {
    if !model.may_set_clock() {
        return Err("dropping a message needs slow motion, enabled faults, and the right to inject them".into());
    }
    let flight =
        model.opened_flight().ok_or_else(|| format!("select a message first, with {}", model.keys.label("message")))?;
    if !flight.can_be_dropped() {
        return Err("this message is no longer on its way".into());
    }
    let sender = model.live.by_id(NodeId(flight.message.from)).ok_or("its sender is unknown")?;
    Ok(vec![Effect::DropMessage { api: sender.api.clone(), message: flight.message }])
}

/// Handles a node's refusal of a clock setting: reports it, and stops trying to set the clock.
pub(crate) fn handle_refusal(model: &mut Model, why: &str) {
    model.clock.mode = Mode::Following;
    model.notify(Tone::Bad, format!("cannot set the clock: {why}"));
}

/// Returns an effect that sets the nodes' clocks, if the speed must change or the setting needs renewing.
pub(crate) fn sync_nodes(model: &mut Model) -> Option<Effect> {
    if !model.may_set_clock() {
        return None;
    }
    if is_set_by_other(model) {
        model.clock.mode = Mode::Following;
    }
    track_caption(model);
    let speed_percent = wanted_speed(model)?;
    let is_renewal_due = speed_percent != NORMAL && model.now.run_ms >= model.clock.sent_run_ms + RENEW_EVERY_MS;
    if speed_percent == model.live.speed_percent() && !is_renewal_due {
        return None;
    }
    Some(Effect::SetClock(new_setting(model, speed_percent)))
}

/// Returns the setting that restores normal speed when the console exits, if this console has changed the speed.
pub(crate) fn release(model: &mut Model) -> Option<ClusterClock> {
    let owns_changed_speed = model.may_set_clock() && model.live.speed_percent() != NORMAL && !is_set_by_other(model);
    owns_changed_speed.then(|| new_setting(model, NORMAL))
}

/// Creates a clock setting with the given speed, and records it as sent.
fn new_setting(model: &mut Model, speed_percent: u32) -> ClusterClock {
    let setting = model.live.clock.newest().continued(model.now.unix_ms, speed_percent);
    // Apply the setting locally, so that the picture reacts to the key before the nodes confirm it.
    model.live.clock.learn(setting);
    model.clock.sent = setting;
    model.clock.sent_run_ms = model.now.run_ms;
    setting
}

/// Returns true if another console holds the clock, or has set it since this console started.
fn is_set_by_other(model: &Model) -> bool {
    let newest = model.live.clock.newest();
    let began_ms = model.now.unix_ms.saturating_sub(model.now.run_ms);
    let is_current = newest.since_ms > began_ms + SETTLING_MS || model.live.speed_percent() != NORMAL;
    newest.since_ms != model.clock.sent.since_ms && is_current
}

/// Returns the speed that the clock should have now, or `None` if another console controls it.
fn wanted_speed(model: &Model) -> Option<u32> {
    let chosen = model.clock.speed_percent;
    Some(match (&model.clock.mode, &model.clock.shown_caption) {
        (Mode::Following, _) => return None,
        (Mode::Stopped, _) => 0,
        (Mode::Skipping, _) => chosen.max(SKIPPING_SPEED),
        // The next caption is waiting, so stop time until the current one has been read.
        (Mode::Running, Some(shown_caption)) if shown_caption.has_successor => 0,
        (Mode::Running, Some(shown_caption)) if shown_caption.is_new && !is_read(model, shown_caption) => {
            // Slow down for reading, but never run faster than the chosen speed.
            chosen.min(chosen.max(NORMAL) / READING_SLOWDOWN)
        }
        (Mode::Running | Mode::Stepping { .. }, _) => chosen,
    })
}

/// Returns true if the caption has been shown long enough. Higher speeds allow proportionally less time.
fn is_read(model: &Model, shown_caption: &ShownCaption) -> bool {
    let needed_ms = READING_MS * u64::from(NORMAL) / u64::from(model.clock.speed_percent.max(NORMAL));
    model.now.run_ms >= shown_caption.since_run_ms + needed_ms
}

/// Returns true unless the messages that a caption is about have only just left, and would stick to their sender.
fn is_in_mid_flight(model: &Model, caption: &Caption) -> bool {
    let flights = model.live.flights(AnimationMode::Still, |message| caption.subject.includes(message));
    let travelling = flights.iter().filter(|flight| flight.progress < 1.0).map(|flight| flight.progress);
    travelling.reduce(f32::max).is_none_or(|progress| progress >= MID_FLIGHT)
}

/// Ends a step when the caption changes, and chooses which caption to show while time runs.
fn track_caption(model: &mut Model) {
    let overview = model.live.overview();
    let caption = model.live_caption(&overview);
    let text = &caption.text;
    let cluster_ms = model.live.cluster_ms();
    if let Mode::Stepping { sentence, until_ms } = &model.clock.mode
        && ((sentence != text && is_in_mid_flight(model, &caption)) || cluster_ms >= *until_ms)
    {
        model.clock.mode = Mode::Stopped;
    }
    model.clock.recent_captions.retain(|_, shown_ms| cluster_ms.saturating_sub(*shown_ms) < QUIET_PERIOD_MS);
    let has_picture = model.view == View::Cluster && model.is_picture_layout() && !model.last_frame.cards.is_empty();
    // Workers and other clients run in real time. Unless this is a demo, we therefore only slow the cluster down while
    // it has no leader and cannot serve them anyway.
    let may_slow_down = model.live.is_throwaway() || overview.leader.is_none();
    if !has_picture || !may_slow_down || model.playback.is_some() || model.clock.mode != Mode::Running {
        model.clock.recent_captions.insert(text.clone(), cluster_ms);
        model.clock.shown_caption = None;
        return;
    }
    let is_new = !model.clock.recent_captions.contains_key(text);
    // A caption that has only just appeared may still be corrected. After that, a new caption stays until it is read.
    let shown_caption = match model.clock.shown_caption.take() {
        Some(shown_caption) if shown_caption.caption == caption => {
            ShownCaption { has_successor: false, ..shown_caption }
        }
        Some(shown_caption) if shown_caption.is_new && model.now.run_ms < shown_caption.since_run_ms + SETTLING_MS => {
            ShownCaption { caption, ..shown_caption }
        }
        // Keep an unread caption on screen, unless it is a repeat and the next caption is new.
        Some(shown_caption) if !is_read(model, &shown_caption) && (shown_caption.is_new || !is_new) => {
            ShownCaption { has_successor: is_new, ..shown_caption }
        }
        _ => ShownCaption { caption, since_run_ms: model.now.run_ms, is_new, has_successor: false },
    };
    model.clock.recent_captions.insert(shown_caption.caption.text.clone(), cluster_ms);
    model.clock.shown_caption = Some(shown_caption);
}
