//! The last minutes, one second per cell (a tenth of a second in a simulation): terms, finished jobs, commit latency, faults, and the
//! time that the screen shows.

use raftdeck_control::text::span_ms;

use super::{
    canvas::{Canvas, Span},
    in_group,
};
use crate::{
    model::Model,
    style::{
        text::span_us,
        theme::{Glyphs, Tone},
    },
    world::timeline::Slice,
};

/// Cells of the labels.
const LABEL: usize = 9;

/// Explains the marks in the last row.
pub(super) fn legend(glyphs: &Glyphs) -> String {
    let (cut, down) = (glyphs.cut, glyphs.down);
    format!("K kill  {cut} fault  H healed  R restart  E election  {down} a node lost  ? no leader")
}

/// Draws three rows in a frame, four if there is room, or two rows without a frame if the height is less than 5.
pub(super) fn draw(model: &Model, canvas: Canvas<'_>) {
    if canvas.height() < 2 || canvas.width() < 2 * LABEL {
        return;
    }
    let kept = match model.history.span() {
        Some((first, last)) => {
            let kept = span_ms(last.run_ms.saturating_sub(first.run_ms));
            format!("Timeline  {kept} kept, from {}", model.skin.zone.clock(first.unix_ms))
        }
        None => "Timeline".into(),
    };
    let mut canvas = canvas.with_frames(Tone::Dim, Tone::Title);
    // The live timeline also has what follows the moment that is shown, but only of its own group.
    let live = &model.live.timeline;
    let is_before = model.live.selected.is_some() && live.at(live.number(model.shown().now.run_ms)).is_none();
    let timeline = if is_before { &model.shown().timeline } else { live };
    let newest = timeline.last().unwrap_or_default();
    let cells = canvas.width().saturating_sub(LABEL + 2 * usize::from(canvas.height() >= 5)) as u64;
    // The shown time is always visible.
    let shown = timeline.number(model.shown().now.run_ms);
    let last = newest.max(shown).min(shown + cells / 2);
    let first = (last + 1).saturating_sub(cells);
    let slices: Vec<Option<(Slice, u64)>> = (first..=last).map(|number| timeline.at(number)).collect();
    let slowest = slices.iter().flatten().filter_map(|(slice, _)| slice.p99_us).max();
    let slowest = slowest.map_or(String::new(), |us| format!("commit p99 up to {}", span_us(us)));
    let mut canvas =
        if canvas.height() >= 5 { canvas.frame(&in_group(model, &kept), Tone::Dim, &slowest) } else { canvas };
    if timeline.last().is_none() {
        return;
    }
    let mut rows = vec![("term", terms(model, &slices)), ("faults", marks(model, &slices, (shown - first) as usize))];
    if canvas.height() >= 3 {
        rows.insert(1, (timeline.unit(), bars(model, slices.iter().map(|slice| slice.map_or(0, |(_, ended)| ended)))));
    }
    if canvas.height() >= 4 {
        let latencies = slices.iter().map(|slice| slice.and_then(|(slice, _)| slice.p99_us).unwrap_or(0));
        rows.insert(2, ("p99", bars(model, latencies)));
    }
    let line = |(label, cells)| [vec![model.skin.span(Tone::Dim, format!(" {label:<8}"))], cells].concat().into();
    canvas.lines(rows.into_iter().map(line));
}

type Slices<'a> = &'a [Option<(Slice, u64)>];

fn terms(model: &Model, slices: Slices<'_>) -> Vec<Span<'static>> {
    let (mut repeats, mut before) = (0, None);
    let cell = |slice: &Option<(Slice, u64)>| {
        let Some((slice, _)) = slice else { return Span::raw(" ") };
        let Some(term) = slice.term else { return model.skin.span(Tone::Bad, "?") };
        // The first slice has a gap only because the console did not know the leader yet.
        let has_gap = slice.gap && before.is_some();
        repeats = if before.replace(term) == Some(term) { repeats + 1 } else { 0 };
        // A term of several digits is written over as many cells, repeatedly.
        let text = if term.0 < 10 { term.0.to_string() } else { format!("{} ", term.0) };
        let digit = text.chars().nth(repeats % text.len()).map(String::from).unwrap_or_default();
        model.skin.span(if has_gap { Tone::Bad } else { Tone::Term(term.0) }, digit)
    };
    slices.iter().map(cell).collect()
}

fn bars(model: &Model, values: impl Iterator<Item = u64> + Clone) -> Vec<Span<'static>> {
    let maximum = values.clone().max().unwrap_or(0).max(1);
    let bar = |value: u64| match value {
        0 => Span::raw(" "),
        _ => Span::raw(model.skin.glyphs.rises[value.saturating_mul(8).div_ceil(maximum).clamp(1, 8) as usize - 1]),
    };
    values.map(bar).collect()
}

fn marks(model: &Model, slices: Slices<'_>, shown: usize) -> Vec<Span<'static>> {
    let cell = |(at, slice): (usize, &Option<(Slice, u64)>)| match slice.and_then(|(slice, _)| slice.mark) {
        _ if at == shown => model.skin.span(Tone::You, model.skin.glyphs.here),
        None => Span::raw(" "),
        Some('E') => model.skin.span(Tone::Warn, "E"),
        Some(mark @ ('H' | 'R')) => model.skin.span(Tone::Good, mark.to_string()),
        Some('X') => model.skin.span(Tone::Bad, model.skin.glyphs.cut),
        Some('!') => model.skin.span(Tone::Bad, model.skin.glyphs.down),
        Some(mark) => model.skin.span(Tone::Bad, mark.to_string()),
    };
    slices.iter().enumerate().map(cell).collect()
}
