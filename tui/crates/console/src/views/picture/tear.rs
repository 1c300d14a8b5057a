//! Draws a network partition: a tinted, labelled area for each side, and a zigzag line (the *tear*) between the sides.
//!
//! The tear is drawn with Braille characters, which give each cell a grid of two by four dots.

use raftdeck_text::tone::Tone;
use ratatui::layout::{Position, Rect};

use super::Picture;
use crate::views::widgets::canvas::{Canvas, Line, Span};

/// The bit of each dot of a Braille character, by column and row.
const DOTS: [[u32; 4]; 2] = [[0x01, 0x02, 0x04, 0x40], [0x08, 0x10, 0x20, 0x80]];
const BLANK_BRAILLE: u32 = 0x2800;

/// The corners of the zigzag, which repeat downwards: (dots below the previous corner, percent across).
const CORNERS: [(usize, usize); 8] = [(7, 0), (6, 85), (7, 30), (5, 100), (8, 5), (6, 70), (5, 25), (8, 95)];

/// The thickness of the tear, in dots.
const THICKNESS: usize = 3;

pub(super) fn draw_sides(picture: &Picture<'_>, canvas: &mut Canvas<'_>) {
    let skin = &picture.model.skin;
    let network = &picture.overview.network;
    for (area, side) in picture.geometry.sides.iter().zip(&picture.sides) {
        let ids = Vec::from_iter(side.iter().filter_map(|card| picture.nodes[*card].1.id));
        let share = network.voters.count(|voter| ids.contains(&voter) && network.up.contains(&voter));
        let (tone, name, ability) = if ids.iter().any(|node| network.can_lead(*node)) {
            (Tone::Good, "MAJORITY", "can commit")
        } else if 2 * share.have < share.of {
            (Tone::Bad, "MINORITY", "cannot commit")
        } else {
            (Tone::Bad, "NO QUORUM", "cannot commit")
        };
        let mut region = canvas.region(*area);
        region.fill(skin.wash(tone, 9));
        region.row(0).fill(skin.wash(tone, 19));
        let count = format!("{} of {}", share.have, share.of);
        // Leave room for the tear, which overlaps the edge of the side.
        let max_width = region.width().saturating_sub(name.len() + 5);
        let details =
            [format!("  {count}, {ability}"), format!(" {count}")].into_iter().find(|text| text.len() <= max_width);
        region.overlay_centred(0, Line::from(vec![skin.strong(tone, name), Span::raw(details.unwrap_or_default())]));
    }
}

/// Draws a tear from the top down. `opened` is the fraction to draw, from 0 to 1.
pub(super) fn draw_tear(tear: Rect, opened: f32, canvas: &mut Canvas<'_>) {
    let skin = canvas.skin;
    let free_dots = usize::from(tear.width) * DOTS.len() - THICKNESS;
    // For each row of dots, find the column of the tear's leftmost dot.
    let starts = Vec::from_iter(zigzag().take(usize::from(tear.height) * 4).map(|percent| free_dots * percent / 100));
    let rows = (f32::from(tear.height) * opened).ceil() as usize;
    for (y, starts) in (tear.y..).zip(starts.chunks(4)).take(rows) {
        if !skin.glyphs.has_blocks {
            let slant = if starts[3] >= starts[0] { '\\' } else { '/' };
            canvas.cell(Position::new(tear.x + starts[2].div_ceil(2) as u16, y), skin.style(Tone::Bad), slant);
            continue;
        }
        let mut cells = vec![0; tear.width.into()];
        for (row, start) in starts.iter().enumerate() {
            for dot in *start..start + THICKNESS {
                cells[dot / 2] |= DOTS[dot % 2][row];
            }
        }
        for (x, bits) in (tear.x..).zip(cells).filter(|(_, bits)| *bits > 0) {
            let character = char::from_u32(BLANK_BRAILLE + bits).expect("each of the 256 patterns is a character");
            canvas.cell(Position::new(x, y), skin.shade(Tone::Bad, 100).patch(skin.tint(Tone::Bad, 20)), character);
        }
    }
}

/// Returns the zigzag's horizontal position for each row of dots, in percent, by interpolating between its corners.
fn zigzag() -> impl Iterator<Item = usize> {
    let legs = CORNERS.into_iter().cycle().zip(CORNERS.into_iter().cycle().skip(1));
    legs.flat_map(|((_, from), (dots, to))| (0..dots).map(move |dot| (from * (dots - dot) + to * dot) / dots))
}
