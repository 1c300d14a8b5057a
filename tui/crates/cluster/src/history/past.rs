//! Plays back the console's history, like a video player: the user can pause, seek and change the speed.
//!
//! Times named `run_ms` count from the start of the console. A *position* is the index of a record in the history.

use super::{
    facts::{History, Moment},
    replay::Replay,
};
use crate::world::{World, fact::Time, messages::traffic::ReplayAnimation};

/// The playback speeds, in percent.
const SPEEDS: [u64; 7] = [1, 10, 50, 100, 200, 500, 1000];
/// The index of 100% in [`SPEEDS`].
const SPEED_NORMAL: usize = 3;

/// The playback state. `world` reflects exactly the history up to `upto`, so all panes show the same moment.
#[derive(Clone, Debug)]
pub struct Playback {
    pub world: World,
    /// The moment shown, in hybrid time.
    upto: Moment,
    /// The position after all records up to `upto`.
    pub position: u64,
    /// The same moment as run time, in hundredths of a millisecond so that even the slowest speed makes progress.
    at_cms: u64,
    pub playing: bool,
    speed: usize,
    /// The slow replay in progress. Any manual seek ends it.
    replay: Option<Replay>,
    /// When playback last advanced.
    pub moved_run_ms: u64,
}

impl Playback {
    pub fn new(history: &History, run_ms: u64, now: Time) -> Playback {
        let upto = history.moment_at(run_ms);
        let position = history.position(upto);
        let mut playback = Playback {
            world: history.world_at(position),
            upto,
            position,
            at_cms: run_ms.saturating_mul(100),
            playing: false,
            speed: SPEED_NORMAL,
            replay: None,
            moved_run_ms: now.run_ms,
        };
        playback.show(history, run_ms);
        playback
    }

    pub fn at_ms(&self) -> u64 {
        self.at_cms / 100
    }

    /// Returns the moment shown, as Unix time.
    pub fn shown_ms(&self) -> u64 {
        self.upto.at_ms()
    }

    /// Formats the speed, such as `0.5x`.
    pub fn speed(&self) -> String {
        format!("{}x", SPEEDS[self.speed] as f64 / 100.0)
    }

    pub fn change_speed(&mut self, step: isize) {
        self.speed = self.speed.saturating_add_signed(step).min(SPEEDS.len() - 1);
    }

    /// Picks the lowest speed, at least normal speed, that reaches `run_ms` within `within_ms`.
    pub fn reach(&mut self, run_ms: u64, within_ms: u64) {
        let left_ms = run_ms.saturating_sub(self.at_ms());
        let is_enough = |speed: &usize| within_ms.saturating_mul(SPEEDS[*speed]) >= left_ms.saturating_mul(100);
        self.speed = (SPEED_NORMAL..SPEEDS.len()).find(is_enough).unwrap_or(SPEEDS.len() - 1);
    }

    /// Returns true if playback will soon pass `upto_ms`. At normal speed we look about 50 ms (over a frame) ahead.
    pub fn is_near(&self, upto_ms: u64) -> bool {
        self.playing && upto_ms < self.at_ms() + 10 + SPEEDS[self.speed] / 2
    }

    /// Advances playback by the time that has passed until `now`, but not beyond `end_ms`.
    pub fn play(&mut self, history: &History, now: Time, end_ms: u64) {
        // Milliseconds times a speed in percent gives hundredths of a millisecond, the unit of `at_cms`.
        let step = now.run_ms.saturating_sub(self.moved_run_ms).saturating_mul(SPEEDS[self.speed]);
        self.moved_run_ms = now.run_ms;
        // Skip periods in which the cluster's clock was stopped, since there is nothing to play.
        let skipped = history.clock.stopped_for_ms(self.world.now.unix_ms).saturating_mul(100);
        let at_cms = self.at_cms.saturating_add(step).saturating_add(skipped).min(end_ms.saturating_mul(100));
        let upto = history.moment_at(at_cms / 100);
        let Some(mut replay) = self.replay.take() else { return self.seek(history, at_cms, upto) };
        // A slow replay freezes time at each interesting record. Once such a stop is over, move on to the next one.
        if !replay.advance_stop(step.div_ceil(100)) {
            let has_messages = !self.world.traffic.is_empty();
            if let Some(position) = replay.begin_next_stop(history, self.position..history.position(upto), has_messages)
            {
                self.show_record(history, position);
            } else {
                self.seek(history, at_cms, upto);
                self.playing = self.at_ms() < replay.until_ms.min(end_ms);
            }
        }
        self.replay = self.playing.then_some(replay);
    }

    /// Starts a slow replay, which pauses when it ends.
    pub fn start_replay(&mut self, history: &History, replay: Replay) {
        self.show(history, replay.from_ms);
        self.replay = Some(replay);
        self.speed = SPEED_NORMAL;
        self.playing = true;
    }

    pub fn is_replaying(&self) -> bool {
        self.replay.is_some()
    }

    /// Returns the progress of the messages being animated, if a slow replay has frozen time to show them.
    pub fn animation(&self) -> Option<ReplayAnimation> {
        self.replay.as_ref()?.animation()
    }

    pub fn show(&mut self, history: &History, run_ms: u64) {
        self.seek(history, run_ms.saturating_mul(100), history.moment_at(run_ms));
    }

    /// Seeks so that the record at `position` is the newest one shown.
    pub fn show_record(&mut self, history: &History, position: u64) {
        if let Some((time, moment)) = history.time_and_moment(position) {
            self.seek(history, time.run_ms.saturating_mul(100), moment);
        }
    }

    fn seek(&mut self, history: &History, at_cms: u64, upto: Moment) {
        self.replay = None;
        let position = history.position(upto);
        // Going forwards, we can keep the current world, unless the records that follow it may have been dropped.
        if upto >= self.upto && self.position > history.first {
            history.forward(&mut self.world, self.position, position);
        } else {
            self.world = history.world_at(position);
        }
        self.upto = upto;
        self.position = position;
        self.at_cms = at_cms;
        self.world.clock.clone_from(&history.clock);
        // Advance the world's clock, so that ages are relative to the moment shown rather than to the last fact.
        let passed = self.at_ms().saturating_sub(self.world.now.run_ms);
        self.world.now.run_ms += passed;
        self.world.now.unix_ms += passed;
    }

    /// Call this after the history has added a record, and possibly dropped others. Applies the new record if it is not
    /// later than the moment shown.
    pub fn add_record(&mut self, history: &History, new: Moment) {
        if new <= self.upto
            && let Some(position) = history.position(new).checked_sub(1)
            && history.time_and_moment(position).is_some_and(|(_, moment)| moment == new)
        {
            history.forward(&mut self.world, position, position + 1);
        }
        self.position = history.position(self.upto);
    }
}
