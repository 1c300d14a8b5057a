//! A log as a bar: what agrees with the leader, then what conflicts with it, then what is missing.

use super::canvas::Span;
use crate::{
    style::theme::{Skin, Tone},
    world::replication::Difference,
};

/// The scale is logarithmic, so that both one entry and a million show. A lag with this many binary digits empties the bar.
const EMPTY_AT_BITS: usize = 24;

pub(super) fn spans(skin: &Skin, difference: Difference, tone: Tone, cells: usize) -> [Span<'static>; 3] {
    let cells_of = |entries: u64| {
        let bits = (u64::BITS - entries.leading_zeros()) as usize;
        (bits * cells).div_ceil(EMPTY_AT_BITS).min(cells)
    };
    let conflicting = cells_of(difference.conflicting);
    let missing = cells_of(difference.behind).saturating_sub(conflicting);
    [
        skin.span(tone, skin.glyphs.gauge.repeat(cells - conflicting - missing)),
        skin.span(Tone::Bad, skin.glyphs.cross.repeat(conflicting)),
        skin.span(Tone::Warn, skin.glyphs.missing.repeat(missing)),
    ]
}
