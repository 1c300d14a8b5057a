//! Writes the screen to files: as text, as text with terminal colours (`cat` shows it), and as an SVG picture.

use std::{
    fmt::Write as _,
    fs, io,
    path::{Path, PathBuf},
};

use ratatui::{
    backend::IntoCrossterm as _,
    buffer::{Buffer, Cell},
    style::{Color, Style},
};

use super::svg::{rows, svg};
use crate::style::theme::Theme;

/// Returns the screen as text, without spaces at the ends of lines.
pub(crate) fn text(buffer: &Buffer) -> String {
    rows(buffer).map(|row| row.iter().map(Cell::symbol).collect::<String>().trim_end().to_owned() + "\n").collect()
}

/// Returns the screen as text with the escape codes of its colours.
fn ansi(buffer: &Buffer) -> String {
    let mut out = String::new();
    for row in rows(buffer) {
        for run in row.chunk_by(|a, b| a.style() == b.style()) {
            let text: String = run.iter().map(Cell::symbol).collect();
            // Leave out default colours, which need no escape code.
            let chosen = |colour: Option<Color>| colour.filter(|colour| *colour != Color::Reset);
            let Style { fg, bg, add_modifier, .. } = run[0].style();
            let style = Style { fg: chosen(fg), bg: chosen(bg), add_modifier, ..Style::new() };
            let _ = write!(out, "{}", style.into_crossterm().apply(text));
        }
        out.push('\n');
    }
    out
}

/// Writes the three files to `directory`, with the timestamp in their names. Returns the path of the text file.
pub(crate) fn write(buffer: Buffer, theme: Theme, directory: &Path, unix_ms: u64) -> io::Result<PathBuf> {
    let path = directory.join(format!("raftdeck-screen-{unix_ms}.txt"));
    let text = text(&buffer);
    let ansi = ansi(&buffer);
    for (kind, content) in [("txt", text), ("ansi", ansi), ("svg", svg(&[(buffer, 0)], theme))] {
        io::Write::write_all(&mut fs::File::create_new(path.with_extension(kind))?, content.as_bytes())?;
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use ratatui::{layout::Rect, style::Modifier};

    use super::*;

    #[test]
    fn ansi_output_has_the_styles_of_the_cells() {
        let mut buffer = Buffer::empty(Rect::new(0, 0, 6, 2));
        buffer.set_string(0, 0, "ok", Style::new().fg(Color::Green));
        buffer.set_string(
            2,
            0,
            "!",
            Style::new().fg(Color::Indexed(208)).add_modifier(Modifier::BOLD | Modifier::REVERSED),
        );
        assert_eq!(text(&buffer), "ok!\n\n");
        assert_eq!(ansi(&buffer), "\x1b[38;5;2mok\x1b[39m\x1b[38;5;208m\x1b[1m\x1b[7m!\x1b[0m   \n      \n");
    }

    #[test]
    fn an_existing_screenshot_is_not_overwritten() {
        let directory = tempfile::tempdir().unwrap();
        let buffer = Buffer::empty(Rect::new(0, 0, 2, 1));
        let path = write(buffer.clone(), Theme::Dark, directory.path(), 7).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "\n");
        assert!(fs::read_to_string(path.with_extension("svg")).unwrap().starts_with("<svg "));
        assert!(write(buffer, Theme::Dark, directory.path(), 7).is_err());
    }
}
