//! Draws graphs: shaded area graphs with one column per value, and one-row sparklines for tables.

use raftdeck_text::tone::Tone;
use ratatui::{layout::Position, style::Modifier};

use super::canvas::{Canvas, Span};
use crate::style::theme::Skin;

/// An area's colour intensity at its base and at its far edge, in percent.
const SHADE_AT_BASE: usize = 34;
const SHADE_AT_EDGE: usize = 92;

/// Block characters can fill a cell in steps of one eighth.
const EIGHTHS: usize = 8;

/// A peak counts as a burst if it exceeds the usual high value by `BURST_FACTOR`. The scale then ends at the usual high
/// value times `HEADROOM_FACTOR`.
const BURST_FACTOR: f64 = 1.5;
const HEADROOM_FACTOR: f64 = 1.25;

/// The percentile that defines the usual high value.
const USUAL_PERCENT: usize = 80;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::views) enum Growth {
    Up,
    Down,
}

/// Returns the top of a graph's scale. Bursts are clipped, so that they do not flatten the rest of the graph.
pub(in crate::views) fn ceiling(values: impl Iterator<Item = f64>) -> f64 {
    let mut values = Vec::from_iter(values.filter(|value| *value > 0.0));
    values.sort_by(f64::total_cmp);
    let Some(peak) = values.last() else { return 0.0 };
    let usual = values[values.len() * USUAL_PERCENT / 100];
    if *peak > BURST_FACTOR * usual { HEADROOM_FACTOR * usual } else { *peak }
}

/// Draws an area graph. `top` is the value at the far edge, and larger values are marked with an arrow.
pub(in crate::views) fn draw_area(
    values: impl Iterator<Item = Option<f64>>,
    top: f64,
    tone: Tone,
    growth: Growth,
    mut canvas: Canvas<'_>,
) {
    let skin = canvas.skin;
    let area = canvas.area;
    let rows = canvas.height();
    // The colour gets stronger with the distance from the base, in steps of half a cell.
    let shade_of_half = |half: usize| {
        let percent = SHADE_AT_BASE + (SHADE_AT_EDGE - SHADE_AT_BASE) * half / (2 * rows - 1);
        if rows == 1 { SHADE_AT_EDGE as u8 } else { percent as u8 }
    };
    let first = |mark: &str| mark.chars().next().unwrap_or(' ');
    let rise = |eighths: usize| first(skin.glyphs.bars[eighths - 1]);
    for (x, value) in (area.left()..area.right()).zip(values) {
        let Some(value) = value else { continue };
        let height = (value / top * (rows * EIGHTHS) as f64).ceil() as usize;
        for level in 0..height.div_ceil(EIGHTHS).min(rows) {
            let y = if growth == Growth::Up { area.bottom() - 1 - level as u16 } else { area.top() + level as u16 };
            let near = shade_of_half(2 * level);
            let far = shade_of_half(2 * level + 1);
            let filled = (height - level * EIGHTHS).min(EIGHTHS);
            let (style, character) = match growth {
                _ if value > top && level + 1 == rows && rows > 1 => {
                    let arrow = if growth == Growth::Up { skin.glyphs.up } else { skin.glyphs.below };
                    (skin.shade(tone, 100), first(arrow))
                }
                Growth::Down if !skin.glyphs.has_blocks => (skin.shade(tone, far), ':'),
                // A full cell shows two shades: the character colours the lower half, and the background the upper.
                Growth::Up if filled == EIGHTHS && skin.is_painted() && skin.glyphs.has_blocks => {
                    (skin.shade(tone, near).patch(skin.tint(tone, far)), '▄')
                }
                Growth::Down if filled == EIGHTHS && skin.is_painted() => {
                    (skin.shade(tone, far).patch(skin.tint(tone, near)), '▄')
                }
                // Our block characters all rise from the bottom. To fill a cell from the top, draw its empty part in
                // reverse video.
                Growth::Down if filled < EIGHTHS => {
                    (skin.shade(tone, near).add_modifier(Modifier::REVERSED), rise(EIGHTHS - filled))
                }
                Growth::Up | Growth::Down => (skin.shade(tone, near), rise(filled)),
            };
            canvas.cell(Position::new(x, y), style, character);
        }
    }
}

/// Returns a one-row graph, scaled to its own peak, with the newest value on the right.
pub(in crate::views) fn sparkline(skin: &Skin, values: &[Option<u64>], tone: Tone, cells: usize) -> Span<'static> {
    // Stop short of the full cell height, to leave a gap below the row above.
    const RISE_MAX: u128 = 5;
    let values = &values[values.len().saturating_sub(cells)..];
    let peak = values.iter().flatten().copied().max().unwrap_or(0).max(1);
    let rise = |value: u64| skin.glyphs.bars[(u128::from(value) * RISE_MAX).div_ceil(peak.into()) as usize];
    let bars: String = values.iter().map(|value| value.map_or(" ", rise)).collect();
    let percent = if matches!(tone, Tone::Warn | Tone::Bad) { 100 } else { 60 };
    Span::styled(" ".repeat(cells - values.len()) + &bars, skin.shade(tone, percent))
}
