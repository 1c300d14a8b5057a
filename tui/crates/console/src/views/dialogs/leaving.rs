//! Lists the commands that the console is waiting for before it exits.

use raftdeck_text::tone::Tone;

use super::confirm::Text;
use crate::{
    model::Model,
    update::leaving::{ABANDON, unfinished},
    views::widgets::canvas::Canvas,
};

/// Maximum number of commands to list by name. The rest are only counted.
const NAMED_MAX: usize = 4;

pub(crate) fn draw(model: &Model, mut canvas: Canvas<'_>) {
    let mut text = Text::new(model, &canvas);
    text.add("", Tone::Title, "The console quits when these commands have ended:");
    for output in unfinished(model).take(NAMED_MAX) {
        text.add("  ", Tone::Warn, &format!("{:.60}  {}", output.title, output.progress));
    }
    if let more @ 1.. = unfinished(model).skip(NAMED_MAX).count() {
        text.add("  ", Tone::Warn, &format!("and {more} more"));
    }
    text.gap();
    text.add("", Tone::Key, &format!("esc stay   {ABANDON} abandon them and quit now"));
    canvas.popup("Still running", text.width + 4, text.lines.len() + 2).lines(text.lines);
}
