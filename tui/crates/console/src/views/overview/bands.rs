//! Draws the overview graph's time axis, and the labelled bands behind the graph that mark elections and faults.

use std::ops::Range as Columns;

use raftdeck_cluster::world::{events::timeline::TimelineEvent, figures::MINUTE_MS};
use raftdeck_text::tone::Tone;
use ratatui::layout::Rect;

use crate::{
    model::{Model, range::Range},
    views::widgets::canvas::{Canvas, Line, Span},
};

/// Minimum distance between two labels on the time axis.
const TICK_CELLS_MIN: u16 = 20;

/// A vertical stripe behind the graph, covering the time of a fault or an election.
#[derive(Clone)]
struct Band {
    columns: Columns<u16>,
    tone: Tone,
    label: String,
}

pub(crate) struct Bands {
    plot: Rect,
    range: Range,
    faults: Vec<Band>,
    elections: Vec<Band>,
}

impl Bands {
    pub(crate) fn new(model: &Model, range: Range, plot: Rect) -> Bands {
        let world = model.shown();
        let now_ms = world.now.unix_ms;
        let start_ms = now_ms.saturating_sub(range.ms);
        // Maps a time to a screen column. The present is at the right edge.
        let column = |at_ms: u64| {
            let ago_ms = now_ms.saturating_sub(at_ms).min(range.ms - 1);
            plot.right().saturating_sub(1 + (ago_ms * u64::from(plot.width) / range.ms) as u16)
        };
        let periods = world.fault_periods().into_iter().filter(|period| period.until_ms.unwrap_or(now_ms) > start_ms);
        let faults = periods.map(|period| Band {
            columns: column(period.from_ms)..column(period.until_ms.unwrap_or(now_ms)) + 1,
            tone: if period.until_ms.is_some() { Tone::Dim } else { Tone::Bad },
            label: period.label(),
        });
        let elections = world.timeline.marks().filter_map(|(at_ms, mark)| match mark {
            TimelineEvent::Elected(term) if (start_ms..=now_ms).contains(&at_ms) => Some(Band {
                columns: column(at_ms)..column(at_ms) + 1,
                tone: Tone::Term(term.0),
                label: format!("term {}", term.0),
            }),
            _ => None,
        });
        // Of several elections in one column, only the newest can be seen.
        let elections = Vec::from_iter(elections);
        let visible = elections.chunk_by(|a, b| a.columns == b.columns).filter_map(<[Band]>::last);
        Bands { plot, range, faults: faults.collect(), elections: visible.cloned().collect() }
    }

    fn area(&self, band: &Band) -> Rect {
        Rect { x: band.columns.start, width: band.columns.len() as u16, ..self.plot }.intersection(self.plot)
    }

    /// Draws the fault bands. Call this before drawing the graph's areas, which cover the bands.
    pub(crate) fn draw_faults(&self, canvas: &mut Canvas<'_>) {
        let skin = canvas.skin;
        for band in &self.faults {
            let area = self.area(band);
            if skin.is_painted() {
                canvas.region(area).fill(skin.tint(band.tone, if band.tone == Tone::Bad { 18 } else { 13 }));
            } else {
                let first_row = skin.glyphs.missing.repeat(area.width.into());
                canvas.region(area).text(0, band.tone, &first_row);
            }
        }
    }

    pub(crate) fn draw_elections(&self, canvas: &mut Canvas<'_>) {
        let skin = canvas.skin;
        // Without background colours, draw a vertical line instead (the link glyph that goes up and down).
        let character = if skin.is_painted() { ' ' } else { skin.glyphs.link[0b1010] };
        for band in &self.elections {
            for position in self.area(band).positions() {
                canvas.cell(position, skin.shade(band.tone, 100).patch(skin.tint(band.tone, 60)), character);
            }
        }
    }

    /// Draws the bands' labels and the time axis. The labels go in the plot's first row if `has_own_row` is set.
    /// Otherwise they share the time axis below the plot.
    pub(crate) fn draw_labels(&self, has_own_row: bool, canvas: &mut Canvas<'_>) {
        let skin = canvas.skin;
        let axis =
            Rect { x: self.plot.x.saturating_sub(1), y: self.plot.bottom(), width: self.plot.width + 1, height: 1 };
        let mut axis = LabelRow { area: axis, taken: Vec::new() };
        let mut own_row = LabelRow { area: Rect { height: 1, ..self.plot }, taken: Vec::new() };
        let row = if has_own_row { &mut own_row } else { &mut axis };
        if has_own_row {
            row.taken.extend(self.elections.iter().map(|band| band.columns.clone()));
        }

        // Place the newest labels first, because labels that do not fit are dropped.
        for band in self.faults.iter().rev() {
            let label = Line::from(skin.span(band.tone, format!(" {} ", band.label)));
            let cells = label.width() as u16;
            let Columns { start, end } = band.columns;
            // Try positions inside the band first, then at its start, then further left.
            let inside = (start..=end.saturating_sub(cells)).rev();
            let before = (start.saturating_sub(cells + 2)..=end.saturating_sub(cells)).rev();
            row.place(label, inside.chain([start, start + 1, start + 2]).chain(before), canvas);
        }
        for (index, band) in self.elections.iter().enumerate().rev() {
            let mut label = Line::from(skin.span(band.tone, format!(" {} ", band.label)));
            if has_own_row {
                label.push_span(Span::styled("election ", skin.shade(band.tone, 100)));
            }
            let cells = label.width() as u16;
            let Columns { start, end } = band.columns;
            // Stay to the right of the previous election's band, or the label would seem to belong to that election.
            let leftmost = self.elections[..index].last().map_or(0, |previous| previous.columns.end);
            let further_left = (start.saturating_sub(2 * cells).max(leftmost)..=start.saturating_sub(cells)).rev();
            let near = if has_own_row { end } else { start.saturating_sub(1) };
            row.place(label, [near].into_iter().chain(further_left), canvas);
        }

        // Divide the time axis into four, two or one intervals, depending on its width.
        let ticks = [4, 2].into_iter().find(|ticks| self.plot.width / ticks >= TICK_CELLS_MIN).unwrap_or(1);
        for tick in 0..=ticks {
            let ago_ms = self.range.ms * u64::from(ticks - tick) / u64::from(ticks);
            let ago = match ago_ms {
                0 => "now".to_owned(),
                1..=MINUTE_MS => format!("{} s", ago_ms / 1000),
                _ => format!("{} min", ago_ms as f64 / MINUTE_MS as f64),
            };
            let label = Line::from(skin.span(Tone::Dim, format!(" {ago}{} ", if tick == 0 { " ago" } else { "" })));
            let cells = label.width() as u16;
            let start = (axis.area.x + axis.area.width * tick / ticks).saturating_sub(cells / 2);
            let start = start.min(axis.area.right().saturating_sub(cells)).max(axis.area.x);
            axis.place(label, [start].into_iter(), canvas);
        }
    }
}

/// A row of labels. It remembers which columns are taken, so that labels do not overlap.
struct LabelRow {
    area: Rect,
    taken: Vec<Columns<u16>>,
}

impl LabelRow {
    /// Draws a label at the first free position in `starts`, if there is one.
    fn place(&mut self, label: Line<'_>, mut starts: impl Iterator<Item = u16>, canvas: &mut Canvas<'_>) {
        let cells = label.width() as u16;
        let is_free = |start: &u16| {
            let is_inside = *start >= self.area.x && start + cells <= self.area.right();
            is_inside && self.taken.iter().all(|taken| taken.end <= *start || taken.start >= start + cells)
        };
        if let Some(start) = starts.find(is_free) {
            self.taken.push(start..start + cells);
            canvas.region(self.area).overlay((start - self.area.x).into(), 0, label);
        }
    }
}
