//! Buffers a frame and sends it to the terminal in a single write.
//!
//! The terminal library uses the 256-colour escape codes even for the 16 basic colours. Terminals with only 16 colours
//! do not understand those codes, so we rewrite the basic colours to the codes that every terminal supports.

use std::io::{self, Write};

#[derive(Debug)]
pub(super) struct FrameWriter<W> {
    out: W,
    frame: Vec<u8>,
}

impl<W> FrameWriter<W> {
    pub(super) fn new(out: W) -> Self {
        FrameWriter { out, frame: Vec::new() }
    }
}

impl<W: Write> Write for FrameWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.frame.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        let frame = with_basic_colours(&String::from_utf8_lossy(&self.frame));
        self.frame.clear();
        self.out.write_all(frame.as_bytes()).and_then(|()| self.out.flush())
    }
}

/// Rewrites the colour escape sequences (`ESC [ ... m`) in a frame to use the basic codes where possible.
fn with_basic_colours(frame: &str) -> String {
    let mut parts = frame.split("\x1b[");
    let mut text = String::with_capacity(frame.len()) + parts.next().unwrap_or_default();
    for part in parts {
        text += "\x1b[";
        let (parameters, rest) = part.split_at(part.find(|c: char| !c.is_ascii_digit() && c != ';').unwrap_or(0));
        if rest.starts_with('m') && parameters.contains("8;5;") {
            text += &rewrite_parameters(&Vec::from_iter(parameters.split(';'))).join(";");
            text += rest;
        } else {
            text += part;
        }
    }
    text
}

/// Rewrites the parameters of one escape sequence. `38` sets the foreground and `48` the background. They are followed
/// by `5;INDEX` for a palette colour, or by `2;R;G;B`.
fn rewrite_parameters(mut parameters: &[&str]) -> Vec<String> {
    let mut all = Vec::new();
    while !parameters.is_empty() {
        let count = match parameters {
            ["38" | "48", "5", _, ..] => 3,
            ["38" | "48", "2", _, _, _, ..] => 5,
            _ => 1,
        };
        let (group, rest) = parameters.split_at(count);
        // Colours 0-7 have the codes 30-37 (foreground) and 40-47 (background). Colours 8-15 have 90-97 and 100-107.
        let base = if group[0] == "38" { 30 } else { 40 };
        all.push(match group[count - 1].parse::<u8>() {
            Ok(colour @ 0..8) if count == 3 => (base + colour).to_string(),
            Ok(colour @ 8..16) if count == 3 => (base + 60 + (colour - 8)).to_string(),
            _ => group.join(";"),
        });
        parameters = rest;
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_sixteen_colours_get_the_codes_that_every_terminal_knows() {
        for (written, sent) in [
            ("\x1b[38;5;2;48;5;15ma 38;5;2m", "\x1b[32;107ma 38;5;2m"),
            ("x\x1b[38;5;8;49m\x1b[38;5H", "x\x1b[90;49m\x1b[38;5H"),
            ("\x1b[38;5;153;48;5;0m", "\x1b[38;5;153;40m"),
            ("\x1b[38;2;38;5;1m", "\x1b[38;2;38;5;1m"),
        ] {
            assert_eq!(with_basic_colours(written), sent);
        }
    }
}
