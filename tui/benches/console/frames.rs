//! Time to draw a frame: from a model that has reached its maximum size to the bytes for the terminal. A typical change is
//! what five busy nodes send between two frames.

use std::{
    io::{self, Write},
    time::Instant,
};

use raftdeck_console::io::headless::Headless;
use ratatui::{Terminal, TerminalOptions, Viewport, backend::CrosstermBackend, layout::Rect};

use crate::{Figure, memory};

const SIZES: [(u16, u16); 3] = [(80, 24), (120, 40), (200, 60)];

/// Frames of each kind; the median is reported.
const FRAMES: u64 = 201;

/// Time between two frames.
const FRAME_MS: u64 = 33;

/// Time for which nodes send events before the measurement, so that all bounded lists are full.
const WARM_UP_MS: u64 = 20_000;

/// A terminal that discards its output.
pub(crate) struct Discard;

impl Write for Discard {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) fn terminal((width, height): (u16, u16)) -> Terminal<CrosstermBackend<Discard>> {
    let viewport = Viewport::Fixed(Rect::new(0, 0, width, height));
    Terminal::with_options(CrosstermBackend::new(Discard), TerminalOptions { viewport })
        .expect("a fixed viewport needs no terminal")
}

pub(crate) fn draw_us(terminal: &mut Terminal<CrosstermBackend<Discard>>, headless: &Headless) -> f64 {
    let start = Instant::now();
    terminal.draw(|frame| headless.draw(frame)).expect("writing cannot fail");
    start.elapsed().as_secs_f64() * 1e6
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

pub(crate) fn measure() -> Vec<Figure> {
    let (mut headless, mut nodes) = memory::headless(5);
    memory::send_events(&mut headless, &mut nodes, 0, WARM_UP_MS);
    let mut now_ms = WARM_UP_MS;
    let mut figures = Vec::new();
    for size in SIZES {
        let full = (0..FRAMES).map(|_| draw_us(&mut terminal(size), &headless)).collect();
        let mut reused = terminal(size);
        let change = (0..FRAMES).map(|_| {
            memory::send_events(&mut headless, &mut nodes, now_ms, now_ms + FRAME_MS);
            now_ms += FRAME_MS;
            draw_us(&mut reused, &headless)
        });
        let name = format!("frame {}x{}", size.0, size.1);
        let change = median(change.collect());
        figures.push(Figure { what: format!("{name}, full redraw"), value: median(full), unit: "us" });
        figures.push(Figure { what: format!("{name}, typical change"), value: change, unit: "us" });
    }
    figures
}
