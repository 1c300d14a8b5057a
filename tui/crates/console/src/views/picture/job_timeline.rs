//! Draws the attempts of the followed job to scale, in two alternating lanes. A block is an attempt, a thick line the
//! rest of a lease, and a thin line a wait.

use raftdeck_cluster::world::work::{
    attempts::{Attempt, Outcome},
    story::Story,
};
use raftdeck_text::{cells::width, format_span_ms, tone::Tone};

use crate::{
    style::text::fit,
    views::widgets::canvas::{Canvas, Span},
};

/// The least time that the width stands for, so that the scale does not jump at the start.
const SPAN_MS_MIN: u64 = 40_000;

/// The columns at the right that only the last words may use, such as `✓ done`.
const MARGIN_CELLS: usize = 8;

/// Minimum distance between two labels of the axis.
const TICK_CELLS_MIN: u64 = 14;

/// The distances between ticks that read well, in seconds.
const TICKS_S: [u64; 12] = [1, 2, 5, 10, 20, 60, 300, 1_200, 3_600, 21_600, 86_400, 604_800];

struct Timeline<'a> {
    story: &'a Story<'a>,
    start_ms: u64,
    span_ms: u64,
    /// Where the story stands: now, or at the job's end.
    until_ms: u64,
    cells: usize,
    /// The rows of the two lanes. The first row has the faults.
    lanes: [usize; 2],
}

pub(super) fn draw(story: &Story<'_>, mut canvas: Canvas<'_>) {
    let Some(cells) = canvas.width().checked_sub(MARGIN_CELLS).filter(|cells| *cells > 0) else { return };
    let start_ms = story.job.submitted_at_ms;
    let until_ms = story.job.finished_at_ms.unwrap_or(story.now_ms).max(start_ms);
    let past_ms = until_ms - start_ms;
    let span_ms = match (story.job.finished_at_ms, story.lease()) {
        (Some(_), _) => past_ms.max(1),
        // Leave room for the lease, but not so much that a long one squeezes the past.
        (None, lease) => (past_ms + lease.map_or(0, |(_, length_ms)| length_ms.min(past_ms / 2))).max(SPAN_MS_MIN),
    };
    let is_tall = canvas.height() > 4;
    let timeline = Timeline { story, start_ms, span_ms, until_ms, cells, lanes: if is_tall { [1, 4] } else { [1, 3] } };
    timeline.draw_waits(&mut canvas);
    for index in 0..story.attempts.len() {
        timeline.draw_attempt(index, &mut canvas);
    }
    timeline.draw_marks(&mut canvas);
    if is_tall {
        timeline.draw_axis(canvas.below(6));
    }
}

impl Timeline<'_> {
    fn column(&self, at_ms: u64) -> usize {
        let column = u128::from(at_ms.saturating_sub(self.start_ms)) * self.cells as u128 / u128::from(self.span_ms);
        1 + (column as usize).min(self.cells)
    }

    fn lane(&self, index: usize) -> usize {
        self.lanes[index % 2]
    }

    /// Draws the line from the submit to the first attempt, and from each attempt to the next or to the present.
    fn draw_waits(&self, canvas: &mut Canvas<'_>) {
        let skin = canvas.skin;
        let glyphs = &skin.glyphs;
        let attempts = &self.story.attempts;
        let mut faint = |column: usize, row: usize, text: String| {
            canvas.overlay(column, row, Span::styled(text, skin.faint()).into());
        };
        let wait_ends = |index: usize| self.column(attempts.get(index).map_or(self.until_ms, |next| next.start_ms));
        faint(0, self.lane(0), glyphs.waiting.to_owned() + &glyphs.shaft.repeat(wait_ends(0) - 1));
        for (index, attempt) in attempts.iter().enumerate() {
            let waits = index + 1 < attempts.len() || self.story.job.finished_at_ms.is_none();
            let Some(end) = attempt.end.filter(|_| waits) else { continue };
            let (column, row) = (self.column(end.at_ms), self.lane(index + 1));
            let corner = if row == self.lanes[1] { glyphs.border.bottom_left } else { glyphs.border.top_left };
            (self.lanes[0] + 1..self.lanes[1]).for_each(|between| faint(column, between, glyphs.bar.to_owned()));
            faint(column, row, corner.to_owned() + &glyphs.shaft.repeat(wait_ends(index + 1).saturating_sub(column)));
        }
    }

    fn draw_attempt(&self, index: usize, canvas: &mut Canvas<'_>) {
        let skin = canvas.skin;
        let attempt = &self.story.attempts[index];
        let row = self.lane(index);
        let stopped_ms = self.story.stop_of(attempt).map(|(at_ms, _)| at_ms);
        let end_ms = attempt.end.map_or(self.until_ms, |end| end.at_ms);
        let (tone, ending) = match attempt.end.map(|end| end.outcome) {
            None if stopped_ms.is_some() => (Tone::Warn, None),
            None => (Tone::Focus, None),
            Some(Outcome::Completed) => (Tone::Good, Some((Tone::Good, skin.glyphs.good, "done"))),
            Some(Outcome::LeaseExpired) => (Tone::Warn, Some((Tone::Bad, skin.glyphs.down, "lease expired"))),
            Some(Outcome::Failed) => (Tone::Warn, Some((Tone::Bad, skin.glyphs.down, "failed"))),
            Some(Outcome::Withdrawn) => (Tone::Dim, Some((Tone::Dim, skin.glyphs.dropped, "ended"))),
        };
        let start = self.column(attempt.start_ms);
        let block_end = self.column(stopped_ms.map_or(end_ms, |at_ms| at_ms.min(end_ms))).max(start + 1);
        let lease_end_ms = if attempt.end.is_some() { end_ms } else { self.story.job.deadline_ms.unwrap_or(end_ms) };
        let lease_end = self.column(lease_end_ms).max(block_end);
        canvas.overlay(start, row, Span::styled(block_text(attempt, block_end - start), skin.solid(tone)).into());
        canvas.overlay(block_end, row, skin.span(tone, skin.glyphs.gauge.repeat(lease_end - block_end)).into());

        if let Some((tone, mark, words)) = ending {
            let next_in_lane =
                self.story.attempts.get(index + 1).and_then(|next| next.end).map(|end| self.column(end.at_ms));
            let text = format!("{mark} {words}");
            let fits = lease_end + width(&text) <= next_in_lane.unwrap_or(canvas.width());
            canvas.text_at(lease_end, row, tone, if fits { &text } else { mark });
        } else if lease_end - block_end > "lease".len() && row == self.lanes[1] {
            canvas.text_at(lease_end - "lease".len(), row - 1, Tone::Dim, "lease");
        }
        // A node may notice only afterwards that it has lost the lease.
        if let Some(stopped_ms) = stopped_ms {
            let text = format!("{} stopped it {}", attempt.worker, skin.glyphs.up);
            let column = if stopped_ms < end_ms {
                block_end.min(self.column(end_ms).max(1) - 1)
            } else {
                self.column(stopped_ms)
            };
            if let Some(start) = (column + 1).checked_sub(width(&text)) {
                canvas.text_at(start, row + 1, Tone::Dim, &text);
            }
        }
    }

    /// Names the faults above the lanes. An older one that would touch a newer one has only its arrow.
    fn draw_marks(&self, canvas: &mut Canvas<'_>) {
        let arrow = canvas.skin.glyphs.below;
        let mut end = canvas.width() + 1;
        for (at_ms, words) in self.story.marks().filter(|(at_ms, _)| *at_ms <= self.until_ms) {
            let column = self.column(at_ms);
            let text = format!("{arrow} {words}");
            let Some(room) = end.checked_sub(column + 1).filter(|room| *room > 0) else { continue };
            let text =
                if room >= width(&text).min(12) { fit(&text, width(&text).min(room), false) } else { arrow.into() };
            canvas.overlay(column, 0, Span::styled(text, canvas.skin.shade(Tone::Bad, 100)).into());
            end = column;
        }
    }

    fn draw_axis(&self, mut canvas: Canvas<'_>) {
        let skin = canvas.skin;
        let mut rule = Vec::from_iter(std::iter::repeat_n(skin.glyphs.link[5], canvas.width()));
        let least_ms = self.span_ms * TICK_CELLS_MIN / self.cells as u64;
        let step_ms = TICKS_S.into_iter().map(|s| s * 1000).find(|ms| *ms >= least_ms).unwrap_or(least_ms.max(1));
        let now = self.column(self.until_ms);
        let ticks = (0..=(self.until_ms - self.start_ms) / step_ms).map(|count| count * step_ms);
        let ticks =
            ticks.map(|ms| (self.column(self.start_ms + ms), if ms == 0 { "0".into() } else { format_span_ms(ms) }));
        let last = match self.story.job.finished_at_ms {
            Some(_) => format_span_ms(self.until_ms - self.start_ms),
            None => "now".to_owned(),
        };
        for (column, label) in ticks.filter(|(column, _)| column + MARGIN_CELLS <= now).chain([(now, last)]) {
            rule[column] = skin.glyphs.link[7];
            canvas.text_at(column.saturating_sub(label.len() / 2), 1, Tone::Dim, &label);
        }
        canvas.overlay(0, 0, Span::styled(String::from_iter(rule), skin.frame()).into());
    }
}

/// Returns the longest description of an attempt that fits in its block, padded to `cells`.
fn block_text(attempt: &Attempt<'_>, cells: usize) -> String {
    let Attempt { number, worker, token, .. } = attempt;
    let texts = [
        format!(" {number}  on {worker}, token {token} "),
        format!(" {worker}, token {token} "),
        format!(" {worker} "),
        format!(" {number} "),
        number.to_string(),
    ];
    fit(&texts.into_iter().find(|text| width(text) <= cells).unwrap_or_default(), cells, false)
}
