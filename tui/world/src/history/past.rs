//! A moment of the past, shown instead of the present.

use super::facts::{History, Moment};
use crate::world::{World, fact::Time};

/// Speeds of playing, in hundredths.
const SPEEDS: [u64; 7] = [1, 10, 50, 100, 200, 500, 1000];
const SPEED_NORMAL: usize = 3;

/// The world is that of the history as of `upto`, and nothing else, so all panes show the same moment.
#[derive(Clone, Debug)]
pub struct Playback {
    pub world: World,
    /// In hybrid time.
    upto: Moment,
    /// The position behind all records up to `upto`.
    pub position: u64,
    /// The same moment as a time of the run, in hundredths of a millisecond, so that the slowest speed moves too.
    at_cms: u64,
    pub playing: bool,
    speed: usize,
    /// When it was last moved by playing.
    pub moved_run_ms: u64,
}

impl Playback {
    pub fn new(history: &History, run_ms: u64, now: Time) -> Playback {
        let upto = history.moment_at(run_ms);
        let position = history.position(upto);
        Playback {
            world: history.world_at(position),
            upto,
            position,
            at_cms: run_ms.saturating_mul(100),
            playing: false,
            speed: SPEED_NORMAL,
            moved_run_ms: now.run_ms,
        }
    }

    pub fn at_ms(&self) -> u64 {
        self.at_cms / 100
    }

    /// The moment as unix time.
    pub fn shown_ms(&self) -> u64 {
        self.upto.at_ms()
    }

    /// The speed, such as `0.5x`.
    pub fn speed(&self) -> String {
        format!("{}x", SPEEDS[self.speed] as f64 / 100.0)
    }

    pub fn change_speed(&mut self, by: isize) {
        self.speed = self.speed.saturating_add_signed(by).min(SPEEDS.len() - 1);
    }

    /// Sets the least speed, but not slow motion, that reaches a time within so many milliseconds.
    pub fn reach(&mut self, run_ms: u64, within_ms: u64) {
        let left_ms = run_ms.saturating_sub(self.at_ms());
        let is_enough = |speed: &usize| within_ms.saturating_mul(SPEEDS[*speed]) >= left_ms.saturating_mul(100);
        self.speed = (SPEED_NORMAL..SPEEDS.len()).find(is_enough).unwrap_or(SPEEDS.len() - 1);
    }

    /// Whether playing will soon need more than has been simulated: within 50 ms at normal speed, which is more than a frame.
    pub fn is_near(&self, upto_ms: u64) -> bool {
        self.playing && upto_ms < self.at_ms() + 10 + SPEEDS[self.speed] / 2
    }

    /// Moves as far as playing does until `now`, but not beyond the end.
    pub fn play(&mut self, history: &History, now: Time, end_ms: u64) {
        let by = now.run_ms.saturating_sub(self.moved_run_ms).saturating_mul(SPEEDS[self.speed]);
        self.moved_run_ms = now.run_ms;
        let at_cms = self.at_cms.saturating_add(by).min(end_ms.saturating_mul(100));
        self.go(history, at_cms, history.moment_at(at_cms / 100));
    }

    pub fn show(&mut self, history: &History, run_ms: u64) {
        self.go(history, run_ms.saturating_mul(100), history.moment_at(run_ms));
    }

    /// Goes to a record, as the newest that is shown.
    pub fn show_record(&mut self, history: &History, position: u64) {
        if let Some((time, moment)) = history.place(position) {
            self.go(history, time.run_ms.saturating_mul(100), moment);
        }
    }

    fn go(&mut self, history: &History, at_cms: u64, upto: Moment) {
        let position = history.position(upto);
        if upto >= self.upto && self.position >= history.first {
            history.forward(&mut self.world, self.position, position);
        } else {
            self.world = history.world_at(position);
        }
        (self.upto, self.position, self.at_cms) = (upto, position, at_cms);
        // Ages are those of the moment, not of the fact before it.
        let passed = self.at_ms().saturating_sub(self.world.now.run_ms);
        self.world.now.run_ms += passed;
        self.world.now.unix_ms += passed;
    }

    /// The history has a new record at this position. Applies it if it belongs to the moment that is shown.
    pub fn add_record(&mut self, history: &History, position: u64) {
        if history.place(position).is_some_and(|(_, moment)| moment <= self.upto) {
            history.forward(&mut self.world, position, position + 1);
            self.position += 1;
        }
    }
}
