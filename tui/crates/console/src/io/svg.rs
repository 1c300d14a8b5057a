//! Draws a screen as an SVG picture, or several screens as an animation.
//!
//! Cells must stay on the grid whatever font the viewer has. So each piece of text has a fixed width, and lines and
//! bars are drawn as shapes, because fonts leave gaps between them. Most rows repeat across screens, and are stored
//! only once.

use std::{
    collections::{BTreeMap, HashMap},
    fmt::Write as _,
};

use raftdeck_look::{colour::Rgb, palette};
use ratatui::{
    buffer::{Buffer, Cell},
    style::{Color, Modifier},
};

use crate::style::theme::Theme;

/// The cell size and the font size, in pixels. A monospaced character is 0.6 times as wide as the font size.
const CELL: (u16, u16) = (9, 18);
const FONT_SIZE: u16 = 15;
/// The distance from the top of a cell to the text's baseline, in pixels.
const BASELINE: u16 = 14;
const MARGIN: u16 = 8;

/// The width of a thin line. A line of one pixel vanishes in places when a page scales the picture down.
const LINE: f64 = 1.4;

/// The 16 basic colours, for themes that rely on the terminal's palette.
const BASIC_COLOURS: [&str; 16] = [
    "#14181d", "#f0524f", "#5cbf5a", "#d9b43f", "#5b8def", "#c678dd", "#3fb8c4", "#c3c7cb", //
    "#767f8a", "#ff7b78", "#7ee07c", "#f2d06b", "#84aaf7", "#dc9cf0", "#6bd6e0", "#ffffff",
];

struct DefaultColours {
    background: String,
    text: String,
}

fn hex(Rgb(red, green, blue): Rgb) -> String {
    format!("#{red:02x}{green:02x}{blue:02x}")
}

/// Returns the colour as a hex string, or `otherwise` for the terminal's default colour.
fn css_colour(colour: Color, otherwise: &str) -> String {
    match colour {
        Color::Indexed(index) => Rgb::of_index(index).map_or_else(|| BASIC_COLOURS[usize::from(index)].to_owned(), hex),
        Color::Rgb(red, green, blue) => hex(Rgb(red, green, blue)),
        // The config file can set one of the 16 basic colours by name.
        named => NAMED
            .as_flattened()
            .iter()
            .position(|one| *one == named)
            .map_or(otherwise, |at| BASIC_COLOURS[at])
            .to_owned(),
    }
}

impl DefaultColours {
    fn for_theme(theme: Theme) -> DefaultColours {
        let palette = if theme == Theme::Light { &palette::LIGHT } else { &palette::DARK };
        DefaultColours { background: hex(palette.background), text: hex(palette.text) }
    }

    fn cell_colours(&self, cell: &Cell) -> (String, String) {
        let fore = css_colour(cell.fg, &self.text);
        let back = css_colour(cell.bg, &self.background);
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

/// Renders screens of equal size as an animated SVG. Each comes with its duration in milliseconds. A single screen
/// gives a still picture.
pub fn svg(screens: &[(Buffer, u64)], theme: Theme) -> String {
    let defaults = DefaultColours::for_theme(theme);
    let area = screens.first().map_or_else(Default::default, |(buffer, _)| buffer.area);
    let width = area.width * CELL.0;
    let height = area.height * CELL.1;
    let total_width = width + 2 * MARGIN;
    let total_height = height + 2 * MARGIN;
    // Define each distinct row once, and let the screens refer to it by id.
    let mut row_ids: HashMap<String, usize> = HashMap::new();
    let mut defs = String::new();
    let mut frames = String::new();
    for (index, (buffer, _)) in screens.iter().enumerate() {
        let _ = write!(frames, "<g transform=\"translate({})\">", index * usize::from(width));
        for (cells, y) in rows(buffer).zip((0..).step_by(CELL.1.into())) {
            let next = row_ids.len();
            let id = *row_ids.entry(row(cells, &defaults)).or_insert_with_key(|drawn| {
                let _ = writeln!(defs, "<g id=\"r{next}\">{drawn}</g>");
                next
            });
            let _ = write!(frames, "<use href=\"#r{id}\" y=\"{y}\"/>");
        }
        frames += "</g>\n";
    }
    let (style, class) = animation_css(screens, width);
    let DefaultColours { background, text } = defaults;
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{total_width}\" height=\"{total_height}\" \
         viewBox=\"0 0 {total_width} {total_height}\">\n\
         <style>text{{font:{FONT_SIZE}px ui-monospace,\"DejaVu Sans Mono\",Menlo,Consolas,monospace;white-space:pre;\
         fill:{text}}}path{{shape-rendering:crispEdges}}{style}</style>\n\
         <defs>\n{defs}</defs>\n\
         <rect width=\"{total_width}\" height=\"{total_height}\" rx=\"6\" fill=\"{background}\"/>\n\
         <svg x=\"{MARGIN}\" y=\"{MARGIN}\" width=\"{width}\" height=\"{height}\"><g{class}>\n{frames}</g></svg>\n</svg>\n"
    )
}

/// Returns the animation's CSS and class. The screens lie side by side, and the animation moves each into view.
fn animation_css(screens: &[(Buffer, u64)], width: u16) -> (String, &'static str) {
    let total_ms: u64 = screens.iter().map(|(_, ms)| ms).sum();
    if screens.len() < 2 || total_ms == 0 {
        return (String::new(), "");
    }
    let mut style = String::from("@keyframes film{");
    let mut at_ms = 0;
    for (index, (_, ms)) in screens.iter().enumerate() {
        let percent = at_ms as f64 * 100.0 / total_ms as f64;
        let _ = write!(style, "{percent:.3}%{{transform:translateX(-{}px)}}", index * usize::from(width));
        at_ms += ms;
    }
    let _ = write!(style, "}}.film{{animation:film {total_ms}ms steps(1,end) infinite}}");
    (style, " class=\"film\"")
}

pub(crate) fn rows(buffer: &Buffer) -> impl Iterator<Item = &[Cell]> {
    buffer.content.chunks(usize::from(buffer.area.width).max(1))
}

/// Renders one row of cells as SVG elements.
fn row(cells: &[Cell], defaults: &DefaultColours) -> String {
    // Merge all backgrounds of one colour into one path, and likewise all shapes. Shapes are drawn on top.
    let mut paths: [BTreeMap<String, String>; 2] = Default::default();
    let mut left = 0;
    for run in cells.chunk_by(|a, b| defaults.cell_colours(a).1 == defaults.cell_colours(b).1) {
        let width = run.len() as u16 * CELL.0;
        let (_, back) = defaults.cell_colours(&run[0]);
        if back != defaults.background {
            let _ = write!(paths[0].entry(back).or_default(), "M{left} 0h{width}v{}h-{width}z", CELL.1);
        }
        left += width;
    }

    // Emit each word as its own element, because some viewers drop spaces. Non-ASCII characters may come from a
    // fallback font, so they do not share an element with other characters.
    let is_letter = |cell: &Cell| cell.symbol().is_ascii() && cell.symbol() != " ";
    let is_joined =
        |a: &Cell, b: &Cell| a.style() == b.style() && (a.symbol() == b.symbol() || (is_letter(a) && is_letter(b)));
    let mut texts = String::new();
    let mut right = 0;
    for run in cells.chunk_by(is_joined) {
        let left = right;
        let width = run.len() as u16 * CELL.0;
        right += width;
        let (fore, _) = defaults.cell_colours(&run[0]);
        if let Some(path) = shape(run[0].symbol(), left, run.len() as u16) {
            *paths[1].entry(fore).or_default() += &path;
            continue;
        }
        let text: String = run.iter().map(Cell::symbol).collect();
        if text.trim().is_empty() {
            continue;
        }
        let text = raftdeck_text::values::escape_xml(&text);
        let fill = if fore == defaults.text { String::new() } else { format!(" style=\"fill:{fore}\"") };
        let bold = if run[0].modifier.contains(Modifier::BOLD) { " font-weight=\"bold\"" } else { "" };
        let _ = write!(texts, "<text x=\"{left}\" y=\"{BASELINE}\" textLength=\"{width}\"{fill}{bold}>{text}</text>");
        if run[0].modifier.contains(Modifier::CROSSED_OUT) {
            *paths[1].entry(fore).or_default() += &shape("─", left, run.len() as u16).unwrap_or_default();
        }
    }
    paths
        .iter()
        .flatten()
        .map(|(colour, path)| format!("<path fill=\"{colour}\" d=\"{path}\"/>"))
        .chain([texts])
        .collect()
}

/// Returns the path for a line or bar symbol repeated over `cells` cells from `left`, or `None` if the symbol is text.
fn shape(symbol: &str, left: u16, cells: u16) -> Option<String> {
    // The pieces of box-drawing characters, as rectangles within a cell: left, top, width and height.
    const ACROSS: [f64; 4] = [0.0, 9.0, 9.0, LINE];
    const DOWN: [f64; 4] = [4.0, 0.0, LINE, 18.0];
    const TO_LEFT: [f64; 4] = [0.0, 9.0, 4.0 + LINE, LINE];
    const TO_RIGHT: [f64; 4] = [4.0, 9.0, 5.0, LINE];
    const TO_TOP: [f64; 4] = [4.0, 0.0, LINE, 9.0 + LINE];
    const TO_BOTTOM: [f64; 4] = [4.0, 9.0, LINE, 9.0];
    let width = f64::from(CELL.0);
    let height = f64::from(CELL.1);
    let rectangles = match symbol.chars().next()? {
        '─' => vec![ACROSS],
        '│' => vec![DOWN],
        '┌' | '╭' => vec![TO_RIGHT, TO_BOTTOM],
        '┐' | '╮' => vec![TO_LEFT, TO_BOTTOM],
        '└' | '╰' => vec![TO_RIGHT, TO_TOP],
        '┘' | '╯' => vec![TO_LEFT, TO_TOP],
        '├' => vec![DOWN, TO_RIGHT],
        '┤' => vec![DOWN, TO_LEFT],
        '┬' => vec![ACROSS, TO_BOTTOM],
        '┴' => vec![ACROSS, TO_TOP],
        '┼' => vec![ACROSS, DOWN],
        '▀' => vec![[0.0, 0.0, width, height / 2.0]],
        '■' => vec![[0.0, 5.0, 8.0, 8.0]],
        '━' => vec![[0.0, 8.0, 9.0, 3.0]],
        '┃' => vec![[3.0, 0.0, 3.0, 18.0]],
        '┏' => vec![[3.0, 8.0, 6.0, 3.0], [3.0, 8.0, 3.0, 10.0]],
        '┓' => vec![[0.0, 8.0, 6.0, 3.0], [3.0, 8.0, 3.0, 10.0]],
        '┗' => vec![[3.0, 8.0, 6.0, 3.0], [3.0, 0.0, 3.0, 11.0]],
        '┛' => vec![[0.0, 8.0, 6.0, 3.0], [3.0, 0.0, 3.0, 11.0]],
        '╌' => vec![[2.0, 9.0, 5.0, LINE]],
        '╎' => vec![[4.0, 2.0, LINE, 5.0], [4.0, 11.0, LINE, 5.0]],
        // Each bit of a Braille character is a dot at one of these places.
        braille @ '\u{2801}'..='\u{28ff}' => {
            let dots = [(1, 1), (1, 6), (1, 10), (6, 1), (6, 6), (6, 10), (1, 15), (6, 15)].into_iter().enumerate();
            let set = dots.filter(|(bit, _)| (braille as u32 >> bit) & 1 == 1);
            set.map(|(_, (x, y))| [f64::from(x), f64::from(y), 2.0, 2.0]).collect()
        }
        // Block characters fill one to eight eighths of the cell, from the bottom.
        bar @ '▁'..='█' => {
            let filled = f64::from(bar as u32 - 0x2580) / 8.0 * height;
            vec![[0.0, height - filled, width, filled]]
        }
        _ => return None,
    };
    let mut path = String::new();
    for [x, y, rect_width, height] in rectangles {
        // A rectangle that spans the cell's full width can cover the whole run at once.
        let (copies, rect_width) =
            if rect_width >= width { (1, width * f64::from(cells)) } else { (cells, rect_width) };
        for copy in 0..copies {
            let _ = write!(path, "M{} {y}h{rect_width}v{height}h-{rect_width}z", f64::from(left + copy * CELL.0) + x);
        }
    }
    Some(path)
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
        let red = BASIC_COLOURS[1];
        for part in ["a&lt;b", "&amp;", &format!("x=\"72\" y=\"14\" textLength=\"9\" style=\"fill:{red}\">★</text>")]
        {
            assert!(svg.contains(part), "{part}: {svg}");
        }
        assert!(!svg.contains("@keyframes"), "a single screen is not animated");
    }

    #[test]
    fn a_reversed_cell_swaps_its_colours() {
        let svg = svg(&[(screen("x", Style::new().add_modifier(Modifier::REVERSED)), 0)], Theme::Light);
        assert!(svg.contains(&format!("<path fill=\"{}\" d=\"M0 0h9v18h-9z\"/>", hex(palette::LIGHT.text))), "{svg}");
        assert!(svg.contains(&format!("style=\"fill:{}\">x", hex(palette::LIGHT.background))), "{svg}");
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
        assert_eq!(shape("─", 9, 2).unwrap(), "M9 9h18v1.4h-18z");
        assert_eq!(shape("│", 0, 1).unwrap(), "M4 0h1.4v18h-1.4z");
        assert_eq!(shape("▄", 0, 1).unwrap(), "M0 9h9v9h-9z");
        assert_eq!(shape("▀", 0, 1).unwrap(), "M0 0h9v9h-9z");
        assert_eq!(shape("x", 0, 1), None);
    }
}
