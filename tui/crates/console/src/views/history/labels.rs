//! Draws a row of labels on History's timeline. Labels that would collide become a count.

use std::{borrow::Cow, ops::Range};

use raftdeck_text::{cells::width, tone::Tone};
use ratatui::layout::Rect;

use crate::views::widgets::canvas::Canvas;

pub(super) struct Label<'a> {
    /// The columns of what it names. The text begins in the first of them.
    pub(super) columns: Range<usize>,
    pub(super) text: Cow<'a, str>,
    pub(super) tone: Tone,
    /// Whether its columns are tinted.
    pub(super) has_band: bool,
}

/// Draws the labels, each after `mark`.
pub(super) fn draw(mut labels: Vec<Label<'_>>, mark: &str, mut canvas: Canvas<'_>) {
    let skin = canvas.skin;
    let area = canvas.area;
    labels.sort_by_key(|label| label.columns.start);
    for label in labels.iter().filter(|label| label.has_band) {
        let band = Rect { x: area.x + label.columns.start as u16, width: label.columns.len() as u16, ..area };
        canvas.region(band).fill(skin.tint(label.tone, 18));
    }
    let mut rest = &labels[..];
    let mut free_from = 0;
    while let Some(first) = rest.first() {
        let mut count = 1;
        let mut text = format!("{mark} {}", first.text);
        let start = first.columns.start;
        let collides =
            |count: usize, text: &str| rest.get(count).is_some_and(|next| next.columns.start <= start + width(text));
        // A command is still known by its verb.
        if mark == skin.glyphs.below && collides(count, &text) {
            text = format!("{mark} {}", first.text.split(' ').next().unwrap_or_default());
        }
        while collides(count, &text) {
            count += 1;
            text = format!("{mark} {count}");
        }
        let (joined, later) = rest.split_at(count);
        let tone = [Tone::You, Tone::Bad].into_iter().find(|tone| joined.iter().any(|label| label.tone == *tone));
        let tone = tone.unwrap_or(first.tone);
        if start + width(&text) <= canvas.width() {
            canvas.text_at(start, 0, tone, &text);
        } else {
            // At the right edge, the words go before the mark if they have room there.
            let turned = format!("{} {mark}", &text[mark.len() + 1..]);
            match (start + 1).checked_sub(width(&turned)).filter(|from| *from >= free_from) {
                Some(from) => canvas.text_at(from, 0, tone, &turned),
                None => canvas.text_at(start, 0, tone, mark),
            }
        }
        free_from = start + width(&text) + 3;
        rest = later;
    }
}
