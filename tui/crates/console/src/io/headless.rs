//! A console without a terminal: it takes messages from its caller or from a recording, and draws into memory.
//!
//! It uses the same model, keys and views as the real console, but has no event loop: the caller controls time. We use
//! it to render recordings as pictures and to measure the console's performance.

use std::{path::Path, sync::Arc};

use crossterm::event::KeyCode;
use raftdeck_admin::connect::Target;
use raftdeck_cluster::{
    history::{recording, simulation::Simulation},
    snapshot::status::Status,
    world::fact::{NodeMsg, Slot, Time},
};
use raftdeck_look::terminal::Colours;
use raftdeck_scenario::lesson::Lesson;
use raftdeck_shared::wire::{self, observe_event::Event};
use ratatui::{Frame, buffer::Buffer, layout::Rect};

use super::{lesson::simulate, settings::ConsoleArgs, svg};
use crate::{
    model::{
        Model,
        keymap::Key,
        msg::{Body, Effect, Msg},
    },
    update::{playback, update},
    views,
};

/// The Unix time at which a caller-driven session starts: 12:00 UTC.
const UNIX_MS: u64 = 20_000 * 86_400_000 + 43_200_000;

/// Minimum duration of an animation frame.
const FRAME_MS: u64 = 200;

/// Extra time for which an animation's last frame stays on screen.
const LAST_FRAME_MS: u64 = 3_000;

/// How long a lesson's animation shows an event, and how long it shows a page of text. A page gets `PAGE_MS` plus
/// `WORD_MS` for each word.
const EVENT_MS: u64 = 700;
const PAGE_MS: u64 = 1_500;
const WORD_MS: u64 = 250;

/// Time between two frames while the lesson waits for its cluster.
const WAIT_MS: u64 = 500;

#[derive(Debug)]
pub struct Headless {
    pub(crate) model: Model,
}

impl Headless {
    /// Creates a console that has not heard from any node yet.
    pub fn watching(target: Option<&Target>, console_args: &ConsoleArgs) -> Headless {
        let mut model = super::settings::model(target, console_args, Time { run_ms: 0, unix_ms: UNIX_MS });
        // The picture must not depend on the terminal that the command happens to run in.
        model.skin.colours = Colours::True;
        Headless { model }
    }

    /// Opens a recording at its end.
    pub fn replaying(file: &Path, console_args: &ConsoleArgs) -> anyhow::Result<Headless> {
        let records = recording::read(file).map_err(anyhow::Error::msg)?;
        let mut headless = Headless::watching(None, console_args);
        playback::open_recording(&mut headless.model, records);
        headless.seek(u64::MAX);
        Ok(headless)
    }

    /// Applies an event from the node with index `node`, received `run_ms` milliseconds after the start.
    pub fn receive(&mut self, run_ms: u64, node: usize, event: Event) {
        let node_msg = match event {
            Event::Snapshot(raw) => NodeMsg::Snapshot(Arc::new(Status::from_wire(raw))),
            Event::Status(raw) => NodeMsg::Status(Arc::new(Status::from_wire(raw))),
            Event::Observations(wire::Observations { list, sent }) => {
                for message in sent {
                    self.update(run_ms, Body::Node(Slot(node), NodeMsg::Sent(message)));
                }
                for observation in list {
                    self.update(run_ms, Body::Node(Slot(node), NodeMsg::Observed(Arc::new(observation))));
                }
                return;
            }
            Event::Dropped(count) => NodeMsg::Dropped(count),
            Event::StillHere(_) => NodeMsg::Heard,
        };
        self.update(run_ms, Body::Node(Slot(node), node_msg));
    }

    /// Applies a page of a node's journal.
    pub fn load_journal(&mut self, page: wire::JournalPage) {
        self.update(self.model.now.run_ms, Body::Journal(Arc::new(page)));
    }

    /// Seeks to `ms` milliseconds after the start of the recording, and pauses.
    pub fn seek(&mut self, ms: u64) {
        let first = self.model.history.span().map_or(0, |(first, _)| first.run_ms);
        playback::seek(&mut self.model, first.saturating_add(ms));
        if self.model.playing() {
            playback::toggle_pause(&mut self.model);
        }
    }

    pub fn length_ms(&self) -> u64 {
        self.model.history.span().map_or(0, |(first, last)| last.run_ms - first.run_ms)
    }

    /// Presses the named keys, which are separated by spaces, as in `down enter`.
    pub fn press(&mut self, keys: &str) -> Result<(), String> {
        for key in keys.split_whitespace() {
            let event = Key::parse(key)?.event();
            self.update(self.model.now.run_ms, Body::Key(event));
        }
        Ok(())
    }

    pub fn draw(&self, frame: &mut Frame<'_>) {
        views::draw(&self.model, frame);
    }

    pub fn svg(&self, size: (u16, u16)) -> String {
        svg::svg(&[(self.screen(size), 0)], self.model.skin.theme)
    }

    /// Returns an animated SVG of the recording between `from_ms` and `to_ms`.
    pub fn animation(&mut self, size: (u16, u16), from_ms: u64, to_ms: u64) -> String {
        let mut frames: Vec<(Buffer, u64)> = Vec::new();
        for at_ms in (from_ms..=to_ms).step_by(FRAME_MS as usize) {
            self.seek(at_ms);
            // Render as if the recording were playing, so that animations show.
            if let Some(playback) = &mut self.model.playback {
                playback.playing = true;
            }
            let screen = self.screen(size);
            // If the screen has not changed, show the previous frame for longer instead of adding one.
            match frames.last_mut() {
                Some((before, shown_ms)) if *before == screen => *shown_ms += FRAME_MS,
                Some(_) | None => frames.push((screen, FRAME_MS)),
            }
        }
        if let Some((_, shown_ms)) = frames.last_mut() {
            *shown_ms += LAST_FRAME_MS;
        }
        svg::svg(&frames, self.model.skin.theme)
    }

    /// Returns an animation of a simulated lesson, from its first page to the last.
    ///
    /// # Errors
    /// Fails if one of the lesson's expectations does not hold.
    pub async fn lesson(
        simulation: Simulation,
        lesson: &Lesson,
        size: (u16, u16),
        console_args: &ConsoleArgs,
    ) -> anyhow::Result<String> {
        let mut headless = Headless::watching(None, console_args);
        simulate(&mut headless.model, simulation, lesson).await?;
        let mut frames = Vec::new();
        // Act as the reader: capture each screen, then press space, or let time pass if the lesson is waiting.
        while let Some(progress) = &headless.model.lesson {
            let is_waiting = progress.is_waiting();
            let is_over = progress.is_over();
            let words = progress.page().map_or(0, |page| page.words());
            let shown_ms = match (is_waiting, progress.is_replaying()) {
                (true, _) => WAIT_MS,
                (false, true) => EVENT_MS,
                (false, false) => PAGE_MS + WORD_MS * words as u64,
            };
            frames.push((headless.screen(size), shown_ms));
            if is_over {
                break;
            }
            let now_ms = headless.model.now.run_ms + WAIT_MS;
            let space = Body::Key(KeyCode::Char(' ').into());
            headless.update(now_ms, if is_waiting { Body::Tick } else { space });
        }
        Ok(svg::svg(&frames, headless.model.skin.theme))
    }

    fn screen(&self, (width, height): (u16, u16)) -> Buffer {
        let mut buffer = Buffer::empty(Rect::new(0, 0, width, height));
        views::render(&self.model, buffer.area, &mut buffer);
        buffer
    }

    fn update(&mut self, run_ms: u64, body: Body) {
        let at = Time { run_ms, unix_ms: UNIX_MS.saturating_add(run_ms) };
        // There is no cluster to run the effects on.
        let _: Vec<Effect> = update(&mut self.model, Msg { at, body });
    }
}
