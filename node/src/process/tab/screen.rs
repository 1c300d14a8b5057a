//! Renders a node's state and log lines as terminal escape codes.
//!
//! The banner stays at the top, and the newest lines fill the rows below it. Lines that no longer fit are scrolled off
//! the top untruncated, so the terminal's scrollback holds the whole log. A scrolling region would be simpler, but most
//! terminals keep no scrollback for one.

use std::collections::VecDeque;

use raftdeck_look::{
    banner::{self, Outage},
    terminal::{self, Colours},
};

use super::{
    line::{DIM, Line},
    state::State,
};

/// If fewer rows than this are available for log lines, long lines are truncated instead of wrapped.
const WRAPPING_ROWS_MIN: usize = 12;

/// The last screen leaves this many rows free, so that an error and the shell's prompt do not push the banner away.
const ROWS_AFTER_EXIT: usize = 4;

/// Erases from the second row first. Erasing from the first cell makes some terminals copy the screen to scrollback.
const ERASE_SCREEN: &str = "\x1b[2;1H\x1b[J\x1b[H\x1b[2K";

/// Synchronised output: the terminal shows everything between these two codes at once, which avoids flicker.
const BEGIN_UPDATE: &str = "\x1b[?2026h";
const END_UPDATE: &str = "\x1b[?2026l";

#[derive(Debug)]
pub(super) struct Screen {
    colours: Colours,
    /// The lines that have not been moved to the scrollback yet, oldest first.
    lines: VecDeque<Line>,
    state: Option<State>,
    title: String,
    /// The terminal size when the banner was last drawn, or `None` if the banner is not on screen.
    drawn_size: Option<(usize, usize)>,
    has_changed: bool,
    hides_log: bool,
    /// How many rows stay empty below the lines.
    spare_rows: usize,
}

impl Screen {
    pub(super) fn new(colours: Colours) -> Screen {
        Screen {
            colours,
            lines: VecDeque::new(),
            state: None,
            title: String::new(),
            drawn_size: None,
            has_changed: false,
            hides_log: false,
            spare_rows: 0,
        }
    }

    pub(super) fn add(&mut self, line: Line) {
        if !self.hides_log || line.is_for_audience() {
            self.lines.push_back(line);
            self.has_changed = true;
        }
    }

    pub(super) fn hide_log(&mut self) {
        self.hides_log = true;
        self.lines.clear();
        self.has_changed = true;
    }

    pub(super) fn show(&mut self, state: State) {
        self.has_changed |= self.state.as_ref() != Some(&state);
        self.state = Some(state);
    }

    /// Notes that the watcher has drawn over the screen, because the node did not report its state in time.
    pub(super) fn mark_silent(&mut self) {
        self.state = self.state.as_ref().map(|state| state.after(Outage::Silent));
        self.title.clear();
        self.has_changed = true;
    }

    /// Returns the escape codes that update the terminal. A shared terminal (`size` is `None`) gets no banner.
    pub(super) fn draw(&mut self, size: Option<(usize, usize)>) -> String {
        let mut codes = String::new();
        if let Some(state) = self.state.as_ref().filter(|state| state.title != self.title) {
            self.title.clone_from(&state.title);
            codes += &terminal::title_sequence(&self.title);
        }
        let has_changed = std::mem::take(&mut self.has_changed);
        match size {
            Some(size) if has_changed || self.drawn_size != Some(size) => codes += &self.draw_pinned(size),
            Some(_) => {}
            None => {
                // The node was moved to the background. Its lines are already on screen, so do not repeat them.
                if self.drawn_size.take().is_some() {
                    self.lines.clear();
                }
                codes += &self.scroll(self.lines.len());
            }
        }
        codes
    }

    /// Returns the final update, which leaves the cursor at the start of an empty row.
    pub(super) fn finish(mut self, size: Option<(usize, usize)>) -> String {
        if let Some(down) = self.state.as_ref().map(|state| state.after(Outage::Down)) {
            self.show(down);
            self.spare_rows = ROWS_AFTER_EXIT;
        }
        let codes = self.draw(size);
        if self.drawn_size.is_some() { codes + "\r\n" } else { codes }
    }

    /// Redraws the whole screen, with the banner at the top.
    fn draw_pinned(&mut self, (columns, rows): (usize, usize)) -> String {
        // Lay out as many of the newest lines as fit below the banner.
        let mut free_rows = rows - self.state.as_ref().map_or(0, |_| banner::height(rows));
        if free_rows >= WRAPPING_ROWS_MIN {
            free_rows -= self.spare_rows;
        }
        let mut shown: VecDeque<String> = VecDeque::new();
        let mut kept = 0;
        for line in self.lines.iter().rev() {
            let wrapped = self.rows_of(line, columns, if free_rows >= WRAPPING_ROWS_MIN { free_rows } else { 1 });
            if shown.len() + wrapped.len() > free_rows {
                break;
            }
            wrapped.into_iter().rev().for_each(|row| shown.push_front(row));
            kept += 1;
        }

        let mut codes = BEGIN_UPDATE.to_owned();
        // Wherever the cursor is, this many line feeds push everything above it into the scrollback.
        let feeds = "\n".repeat(rows - 1);
        if self.drawn_size.replace((columns, rows)).is_none() {
            codes += &feeds;
        }
        codes += ERASE_SCREEN;
        // Print the lines that no longer fit, and push them into the scrollback.
        if kept < self.lines.len() {
            codes += &self.scroll(self.lines.len() - kept);
            codes += &feeds;
        }
        let banner = self.state.as_ref().map(|state| state.banner.draw(columns, banner::height(rows), self.colours));
        // Turn off automatic wrapping (`?7l`) while writing each row, so that it cannot spill into the next.
        let all = banner.into_iter().chain(shown.into_iter().map(|row| format!("\x1b[?7l{row}\x1b[?7h")));
        format!("{codes}\x1b[H{}{END_UPDATE}", Vec::from_iter(all).join("\r\n"))
    }

    /// Removes the oldest `count` lines and returns them as ordinary output, without cursor movement.
    fn scroll(&mut self, count: usize) -> String {
        let lines = Vec::from_iter(self.lines.drain(..count));
        lines.iter().map(|line| self.paint(DIM, &line.time) + &self.paint(line.colour, &line.text) + "\n").collect()
    }

    /// Wraps a line into at most `rows_max` rows. A truncated line ends with `~`.
    fn rows_of(&self, line: &Line, columns: usize, rows_max: usize) -> Vec<String> {
        // Omit timestamps in narrow panes.
        let time = if columns >= 3 * line.time.len() { &line.time } else { "" };
        let mut text = Vec::from_iter(line.text.chars());
        let cells = columns - time.len();
        if text.len() > cells * rows_max {
            text.splice(cells * rows_max - 1.., ['~']);
        }
        let parts = text.chunks(cells).enumerate();
        let rows = parts.map(|(index, part)| {
            let margin = if index == 0 { self.paint(DIM, time) } else { " ".repeat(time.len()) };
            margin + &self.paint(line.colour, &String::from_iter(part))
        });
        rows.collect()
    }

    fn paint(&self, colour: &str, text: &str) -> String {
        if self.colours == Colours::None { text.to_owned() } else { format!("\x1b[{colour}m{text}\x1b[0m") }
    }
}
