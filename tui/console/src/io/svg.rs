//! Draws a screen as an SVG picture, or several screens as an animation.
//!
//! Every cell stays on the grid, whatever font the reader has: each piece of text has a fixed width, and lines and bars are
//! drawn as shapes, because fonts leave gaps between them. A row that several screens share, as most do, is in the file once.

use std::{collections::HashMap, fmt::Write as _};

use ratatui::{
    buffer::{Buffer, Cell},
    style::{Color, Modifier},
};

use crate::style::theme::Theme;

/// Pixels of a cell and of its text: monospaced fonts have an advance of 0.6.
const CELL: (u16, u16) = (9, 18);
const TEXT: u16 = 15;
/// From the top of a cell to the baseline of the text.
const BASE: u16 = 14;
const MARGIN: u16 = 8;

/// The 16 colours of a terminal with a dark background.
const DARK: Inks = Inks {
    ground: "#14181d",
    text: "#d3d7cf",
    sixteen: [
        "#14181d", "#f0524f", "#5cbf5a", "#d9b43f", "#5b8def", "#c678dd", "#3fb8c4", "#c3c7cb", //
        "#767f8a", "#ff7b78", "#7ee07c", "#f2d06b", "#84aaf7", "#dc9cf0", "#6bd6e0", "#ffffff",
    ],
};

/// The 16 colours of a terminal with a light background.
const LIGHT: Inks = Inks {
    ground: "#ffffff",
    text: "#24292f",
    sixteen: [
        "#24292f", "#b3261e", "#1f7a1f", "#8a6100", "#1f4fbf", "#8a2fa8", "#0f7480", "#9aa0a6", //
        "#6b7280", "#d03a32", "#2f9e2f", "#a87a00", "#3f6fdf", "#a84fc8", "#1f94a0", "#ffffff",
    ],
};

struct Inks {
    ground: &'static str,
    text: &'static str,
    sixteen: [&'static str; 16],
}

impl Inks {
    fn of(theme: Theme) -> &'static Inks {
        match theme {
            Theme::Dark | Theme::ColourBlind | Theme::Mono => &DARK,
            Theme::Light => &LIGHT,
        }
    }

    fn name(&self, colour: Color, otherwise: &str) -> String {
        match colour {
            Color::Indexed(n @ 0..=15) => self.sixteen[usize::from(n)].to_owned(),
            // Six steps each of red, green and blue; then greys.
            Color::Indexed(n @ 16..=231) => {
                let step = |of: u8| if of == 0 { 0 } else { 55 + 40 * of };
                let n = n - 16;
                format!("#{:02x}{:02x}{:02x}", step(n / 36), step(n / 6 % 6), step(n % 6))
            }
            Color::Indexed(n @ 232..=255) => format!("#{0:02x}{0:02x}{0:02x}", 8 + 10 * (n - 232)),
            Color::Rgb(r, g, b) => format!("#{r:02x}{g:02x}{b:02x}"),
            // The config file can name one of the sixteen.
            named => match NAMED.as_flattened().iter().position(|one| *one == named) {
                Some(at) => self.sixteen[at].to_owned(),
                None => otherwise.to_owned(),
            },
        }
    }

    /// Returns the foreground and the background of a cell.
    fn of_cell(&self, cell: &Cell) -> (String, String) {
        let (fore, back) = (self.name(cell.fg, self.text), self.name(cell.bg, self.ground));
        if cell.modifier.contains(Modifier::REVERSED) { (back, fore) } else { (fore, back) }
    }
}

/// The colours that have a name, in the order of their numbers.
const NAMED: [[Color; 8]; 2] = {
    use Color::*;
    [
        [Black, Red, Green, Yellow, Blue, Magenta, Cyan, Gray],
        [DarkGray, LightRed, LightGreen, LightYellow, LightBlue, LightMagenta, LightCyan, White],
    ]
};

/// Draws screens of one size, each shown for a time in milliseconds. A single screen is a still picture.
pub(crate) fn svg(screens: &[(Buffer, u64)], theme: Theme) -> String {
    let inks = Inks::of(theme);
    let area = screens.first().map_or_else(Default::default, |(buffer, _)| buffer.area);
    let (wide, high) = (area.width * CELL.0, area.height * CELL.1);
    let (all_wide, all_high) = (wide + 2 * MARGIN, high + 2 * MARGIN);
    let mut known: HashMap<String, usize> = HashMap::new();
    let (mut defs, mut frames) = (String::new(), String::new());
    for (at, (buffer, _)) in screens.iter().enumerate() {
        let _ = write!(frames, "<g transform=\"translate({})\">", at * usize::from(wide));
        for (cells, y) in rows(buffer).zip((0..).step_by(CELL.1.into())) {
            let next = known.len();
            let id = *known.entry(row(cells, inks)).or_insert_with_key(|drawn| {
                let _ = writeln!(defs, "<g id=\"r{next}\">{drawn}</g>");
                next
            });
            let _ = write!(frames, "<use href=\"#r{id}\" y=\"{y}\"/>");
        }
        frames += "</g>\n";
    }
    let (style, class) = motion(screens, wide);
    let Inks { ground, text, .. } = inks;
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{all_wide}\" height=\"{all_high}\" \
         viewBox=\"0 0 {all_wide} {all_high}\">\n\
         <style>text{{font:{TEXT}px ui-monospace,\"DejaVu Sans Mono\",Menlo,Consolas,monospace;white-space:pre;\
         fill:{text}}}{style}</style>\n\
         <defs>\n{defs}</defs>\n\
         <rect width=\"{all_wide}\" height=\"{all_high}\" rx=\"6\" fill=\"{ground}\"/>\n\
         <svg x=\"{MARGIN}\" y=\"{MARGIN}\" width=\"{wide}\" height=\"{high}\"><g{class}>\n{frames}</g></svg>\n</svg>\n"
    )
}

/// The screens are side by side, and the animation moves the visible part.
fn motion(screens: &[(Buffer, u64)], wide: u16) -> (String, &'static str) {
    let whole_ms: u64 = screens.iter().map(|(_, ms)| ms).sum();
    if screens.len() < 2 || whole_ms == 0 {
        return (String::new(), "");
    }
    let (mut style, mut at_ms) = (String::from("@keyframes film{"), 0);
    for (at, (_, ms)) in screens.iter().enumerate() {
        let percent = at_ms as f64 * 100.0 / whole_ms as f64;
        let _ = write!(style, "{percent:.3}%{{transform:translateX(-{}px)}}", at * usize::from(wide));
        at_ms += ms;
    }
    let _ = write!(style, "}}.film{{animation:film {whole_ms}ms steps(1,end) infinite}}");
    (style, " class=\"film\"")
}

pub(crate) fn rows(buffer: &Buffer) -> impl Iterator<Item = &[Cell]> {
    buffer.content.chunks(usize::from(buffer.area.width).max(1))
}

fn row(cells: &[Cell], inks: &Inks) -> String {
    let mut drawn = String::new();
    let mut at = 0;
    // Each word is a text, because some programs drop spaces. Characters beyond ASCII may come from another font, so they
    // are not in one text with others.
    let is_letter = |cell: &Cell| cell.symbol().is_ascii() && cell.symbol() != " ";
    let is_joined =
        |a: &Cell, b: &Cell| a.style() == b.style() && (a.symbol() == b.symbol() || (is_letter(a) && is_letter(b)));
    for run in cells.chunk_by(is_joined) {
        let (left, wide, high) = (at * CELL.0, run.len() as u16 * CELL.0, CELL.1);
        at += run.len() as u16;
        let (fore, back) = inks.of_cell(&run[0]);
        if back != inks.ground {
            let _ = write!(drawn, "<path fill=\"{back}\" d=\"M{left} 0h{wide}v{high}h-{wide}z\"/>");
        }
        let shapes = run.iter().zip(0..).map(|(cell, n)| shape(cell.symbol(), left + n * CELL.0));
        if let Some(path) = shapes.collect::<Option<String>>() {
            let _ = write!(drawn, "<path fill=\"{fore}\" d=\"{path}\"/>");
            continue;
        }
        let text: String = run.iter().map(Cell::symbol).collect();
        let is_underlined = run[0].modifier.contains(Modifier::UNDERLINED);
        if text.trim().is_empty() && !is_underlined {
            continue;
        }
        let text = raftdeck_control::text::values::xml(&text);
        let fill = if fore == inks.text { String::new() } else { format!(" style=\"fill:{fore}\"") };
        let bold = if run[0].modifier.contains(Modifier::BOLD) { " font-weight=\"bold\"" } else { "" };
        let line = if is_underlined { " text-decoration=\"underline\"" } else { "" };
        let _ = write!(drawn, "<text x=\"{left}\" y=\"{BASE}\" textLength=\"{wide}\"{fill}{bold}{line}>{text}</text>");
    }
    drawn
}

/// Returns the path of a line or a bar whose cell begins at `left`; none for text.
fn shape(symbol: &str, left: u16) -> Option<String> {
    // Rectangles: left, top, width and height.
    const ACROSS: [f64; 4] = [0.0, 9.0, 9.0, 1.0];
    const DOWN: [f64; 4] = [4.0, 0.0, 1.0, 18.0];
    const TO_LEFT: [f64; 4] = [0.0, 9.0, 5.0, 1.0];
    const TO_RIGHT: [f64; 4] = [4.0, 9.0, 5.0, 1.0];
    const TO_TOP: [f64; 4] = [4.0, 0.0, 1.0, 10.0];
    const TO_BOTTOM: [f64; 4] = [4.0, 9.0, 1.0, 9.0];
    let (wide, high) = (f64::from(CELL.0), f64::from(CELL.1));
    let rectangles = match symbol.chars().next()? {
        '─' => vec![ACROSS],
        '│' => vec![DOWN],
        '┌' | '╭' => vec![TO_RIGHT, TO_BOTTOM],
        '┐' | '╮' => vec![TO_LEFT, TO_BOTTOM],
        '└' | '╰' => vec![TO_RIGHT, TO_TOP],
        '┘' | '╯' => vec![TO_LEFT, TO_TOP],
        '├' => vec![DOWN, TO_RIGHT],
        '┤' => vec![DOWN, TO_LEFT],
        '━' => vec![[0.0, 8.0, 9.0, 3.0]],
        '┃' => vec![[3.0, 0.0, 3.0, 18.0]],
        '┏' => vec![[3.0, 8.0, 6.0, 3.0], [3.0, 8.0, 3.0, 10.0]],
        '┓' => vec![[0.0, 8.0, 6.0, 3.0], [3.0, 8.0, 3.0, 10.0]],
        '┗' => vec![[3.0, 8.0, 6.0, 3.0], [3.0, 0.0, 3.0, 11.0]],
        '┛' => vec![[0.0, 8.0, 6.0, 3.0], [3.0, 0.0, 3.0, 11.0]],
        '╌' => vec![[2.0, 9.0, 5.0, 1.0]],
        '╎' => vec![[4.0, 2.0, 1.0, 5.0], [4.0, 11.0, 1.0, 5.0]],
        // Each bit of a Braille character is a dot at one of these places.
        braille @ '\u{2801}'..='\u{28ff}' => {
            let dots = [(1, 1), (1, 6), (1, 10), (6, 1), (6, 6), (6, 10), (1, 15), (6, 15)].into_iter().enumerate();
            let set = dots.filter(|(bit, _)| (braille as u32 >> bit) & 1 == 1);
            set.map(|(_, (x, y))| [f64::from(x), f64::from(y), 2.0, 2.0]).collect()
        }
        '░' => (0..6).map(|n| [1.0 + f64::from(n % 2) * 4.0, 2.0 + f64::from(n / 2) * 5.0, 2.0, 2.0]).collect(),
        // Eighths of the height, from below.
        bar @ '▁'..='█' => {
            let part = f64::from(bar as u32 - 0x2580) / 8.0 * high;
            vec![[0.0, high - part, wide, part]]
        }
        // Eighths of the width, from seven down to one.
        bar @ '▉'..='▏' => vec![[0.0, 0.0, f64::from(0x2590 - bar as u32) / 8.0 * wide, high]],
        _ => return None,
    };
    let path = |[x, y, wide, high]: [f64; 4]| format!("M{} {y}h{wide}v{high}h-{wide}z", f64::from(left) + x);
    Some(rectangles.into_iter().map(path).collect())
}

#[cfg(test)]
mod tests {
    use ratatui::{layout::Rect, style::Style};

    use super::*;

    fn screen(line: &str, style: Style) -> Buffer {
        let mut buffer = Buffer::empty(Rect::new(0, 0, 12, 2));
        buffer.set_string(0, 0, line, style);
        buffer
    }

    #[test]
    fn text_is_escaped_and_has_its_position_and_colour() {
        let svg = svg(&[(screen("a<b & c ★", Style::new().fg(Color::Red)), 0)], Theme::Dark);
        let red = DARK.sixteen[1];
        for part in ["a&lt;b", "&amp;", &format!("x=\"72\" y=\"14\" textLength=\"9\" style=\"fill:{red}\">★</text>")]
        {
            assert!(svg.contains(part), "{part}: {svg}");
        }
        assert!(!svg.contains("@keyframes"), "a single screen is not animated");
    }

    #[test]
    fn a_reversed_cell_swaps_its_colours() {
        let svg = svg(&[(screen("x", Style::new().add_modifier(Modifier::REVERSED)), 0)], Theme::Light);
        assert!(svg.contains(&format!("<path fill=\"{}\" d=\"M0 0h9v18h-9z\"/>", LIGHT.text)), "{svg}");
        assert!(svg.contains(&format!("style=\"fill:{}\">x", LIGHT.ground)), "{svg}");
    }

    #[test]
    fn equal_rows_are_stored_once() {
        let screens = [("one", 100), ("two", 300), ("one", 600)].map(|(line, ms)| (screen(line, Style::new()), ms));
        let svg = svg(&screens, Theme::Dark);
        assert_eq!(svg.matches(">one<").count(), 1);
        assert_eq!(svg.matches("href=\"#r0\"").count(), 2);
        let steps = "0.000%{transform:translateX(-0px)}10.000%{transform:translateX(-108px)}40.000%";
        assert!(svg.contains(steps) && svg.contains("animation:film 1000ms"), "{svg}");
    }

    #[test]
    fn line_and_block_characters_are_drawn_up_to_the_edges_of_their_cells() {
        assert_eq!(shape("─", 9).unwrap(), "M9 9h9v1h-9z");
        assert_eq!(shape("│", 0).unwrap(), "M4 0h1v18h-1z");
        assert_eq!(shape("▄", 0).unwrap(), "M0 9h9v9h-9z");
        assert_eq!(shape("▌", 0).unwrap(), "M0 0h4.5v18h-4.5z");
        assert_eq!(shape("x", 0), None);
    }
}
