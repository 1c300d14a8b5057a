//! Draws a captured terminal with the console's SVG renderer, for the pictures of the manual that show more than the console.
//!
//! Usage: `tmux capture-pane -p -e -N | capture_to_svg COLUMNS ROWS FRAME_MS > picture.svg`
//!
//! Several captures with form feeds between them give a film, in which each lasts `FRAME_MS`.

use std::{
    io::{self, Read as _},
    num::NonZeroU16,
};

use anyhow::bail;
use raftdeck_console::{Theme, io::svg::svg};
use ratatui::{
    buffer::Buffer,
    layout::Rect,
    style::{Color, Modifier, Style},
};

fn colour(colour: vt100::Color) -> Color {
    match colour {
        vt100::Color::Default => Color::Reset,
        vt100::Color::Idx(index) => Color::Indexed(index),
        vt100::Color::Rgb(red, green, blue) => Color::Rgb(red, green, blue),
    }
}

fn style(cell: &vt100::Cell) -> Style {
    let mut modifiers = Modifier::empty();
    modifiers.set(Modifier::BOLD, cell.bold());
    modifiers.set(Modifier::REVERSED, cell.inverse());
    modifiers.set(Modifier::CROSSED_OUT, cell.italic());
    Style::new().fg(colour(cell.fgcolor())).bg(colour(cell.bgcolor())).add_modifier(modifiers)
}

/// The parser ignores "crossed out" (attribute 9), so this replaces it with "italic" (3), which no screen of ours uses.
fn crossed_out_as_italic(capture: &str) -> String {
    ["\x1b[", "\x1b[0;", "\x1b[1;", "\x1b[0;1;"]
        .iter()
        .fold(capture.to_owned(), |text, start| text.replace(&format!("{start}9m"), &format!("{start}3m")))
}

fn screen(capture: &str, columns: NonZeroU16, rows: NonZeroU16) -> Buffer {
    let mut terminal = vt100::Parser::new(rows, columns, 0);
    terminal.process(crossed_out_as_italic(capture.trim_end_matches('\n')).replace('\n', "\r\n").as_bytes());
    let mut buffer = Buffer::empty(Rect::new(0, 0, columns.get(), rows.get()));
    for position in buffer.area.positions() {
        if let Some(cell) = terminal.screen().cell(position.y, position.x) {
            buffer[position].set_symbol(if cell.has_contents() { cell.contents() } else { " " }).set_style(style(cell));
        }
    }
    buffer
}

fn main() -> anyhow::Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [columns, rows, frame_ms] = &arguments[..] else { bail!("usage: capture_to_svg COLUMNS ROWS FRAME_MS") };
    let mut captures = String::new();
    io::stdin().read_to_string(&mut captures)?;

    let mut screens = Vec::new();
    for capture in captures.split('\x0c') {
        screens.push((screen(capture, columns.parse()?, rows.parse()?), frame_ms.parse()?));
    }
    print!("{}", svg(&screens, Theme::Dark));
    Ok(())
}
