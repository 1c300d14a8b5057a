//! The confirmation shown before a command runs: the cluster, the affected objects, and their state before and after.

use raftdeck_admin::command::Preview;
use raftdeck_shared::plain::plain;
use raftdeck_text::tone::Tone;

use crate::{
    model::{Button, Confirm, Hit, Model},
    style::text::hard_wrap,
    update::commands,
    views::widgets::canvas::{Canvas, Line, Span},
};

const WIDTH_MAX: usize = 84;
const CANCEL_LABEL: &str = "[ Cancel ]";
const CONFIRM_LABEL: &str = "[ Do it ]";

/// The lines of a dialog. Text is wrapped and never truncated, because two names may differ only at the end.
pub(crate) struct Text<'a> {
    model: &'a Model,
    pub(crate) width: usize,
    pub(crate) lines: Vec<Line<'static>>,
}

impl<'a> Text<'a> {
    pub(crate) fn new(model: &'a Model, canvas: &Canvas<'_>) -> Text<'a> {
        Text { model, width: canvas.width().min(WIDTH_MAX).saturating_sub(4), lines: Vec::new() }
    }

    /// Appends wrapped text, with `label` before its first line and the other lines indented to match.
    pub(crate) fn add(&mut self, label: &str, tone: Tone, text: &str) {
        if text.is_empty() {
            return;
        }
        let skin = &self.model.skin;
        for (index, part) in hard_wrap(&plain(text), self.width.saturating_sub(label.len())).into_iter().enumerate() {
            let label = if index == 0 { label.to_owned() } else { " ".repeat(label.len()) };
            self.lines.push(Line::from(vec![skin.span(Tone::Dim, label), skin.span(tone, part.to_owned())]));
        }
    }

    pub(crate) fn gap(&mut self) {
        self.lines.push(Line::default());
    }

    /// Appends the command's warnings, the state before and after it, and how to undo it.
    fn add_effect(&mut self, preview: &Preview) {
        // A command is dangerous if the user must type a phrase to confirm it, so its outcome is red.
        let after = if preview.needs_phrase() { Tone::Bad } else { Tone::Good };
        let note = if preview.hits_leader && !preview.needs_phrase() { Tone::Warn } else { after };
        for warning in preview.all_warnings().chain(&preview.partial_failure) {
            self.add("warning: ", Tone::Bad, warning);
        }
        self.add("now    ", Tone::Plain, &preview.now);
        self.add("after  ", after, &preview.after);
        for change in &preview.changes {
            self.add("       ", Tone::Warn, &change.to_string());
        }
        self.add("       ", note, &preview.note);
        self.add("undo   ", Tone::Dim, &preview.undo);
    }
}

pub(crate) fn draw(model: &Model, confirm: &Confirm, mut canvas: Canvas<'_>) {
    let title = format!("Confirm on {}", model.context.as_ref().unwrap_or(&model.live.cluster_id));
    let mut text = Text::new(model, &canvas);
    // Show a placeholder while we are still looking up what the command affects, or if it can no longer run.
    let preview = match commands::preview(model, &confirm.command) {
        Ok(preview) if confirm.lookup.is_none() => preview,
        unready => {
            text.add("", Tone::Title, &confirm.command.title());
            match unready {
                Ok(_) if text.model.is_time_stopped() => {
                    let run = model.keys.label("pause");
                    text.add(
                        "",
                        Tone::Warn,
                        &format!("the preview waits while time is stopped; {run} lets it run, esc cancels"),
                    );
                }
                Ok(_) => text.add("", Tone::Dim, "reading what it would affect ...  esc cancels"),
                Err(why) => text.add("", Tone::Bad, &format!("no longer possible: {why}")),
            }
            return canvas.popup("Preview", text.width + 4, text.lines.len() + 2).lines(text.lines);
        }
    };
    // Only the description scrolls. The frame, the buttons and the line above them take four rows.
    let max_rows = canvas.height().saturating_sub(4);
    // Build one screen more than is visible, which is enough to scroll down a page.
    describe(&mut text, confirm, confirm.top + 2 * max_rows);
    let Text { width, mut lines, .. } = text;
    let top_max = lines.len().saturating_sub(max_rows);
    let top = confirm.top.min(top_max);
    lines.drain(..top);
    lines.truncate(max_rows);
    lines.push(model.skin.span(Tone::Warn, if top < top_max { "more below: pgdn, pgup" } else { "" }).into());
    let (last, start) = buttons(model, confirm, preview.as_ref().is_some_and(Preview::needs_phrase), width);
    lines.push(last);
    let mut canvas = canvas.popup(&title, width + 4, lines.len() + 2);
    canvas.drawn.top_max = Some(top_max);
    canvas.lines(lines);
    let row = canvas.height().saturating_sub(1);
    let cancel_end = start + CANCEL_LABEL.len();
    let confirm_start = cancel_end + 1;
    canvas.hit(row, start..cancel_end, Hit::Button(Button::Cancel));
    canvas.hit(row, confirm_start..confirm_start + CONFIRM_LABEL.len(), Hit::Button(Button::Confirm));
}

/// Adds each command's preview, stopping at `lines_max` because thousands of rows may be marked.
fn describe(text: &mut Text<'_>, confirm: &Confirm, lines_max: usize) {
    let cluster = commands::snapshot(text.model);
    let is_alone = confirm.more.is_empty();
    if !is_alone {
        text.add("", Tone::You, &format!("{} changes, one for each marked row:", confirm.more.len() + 1));
    }
    let mut first: Option<Preview> = None;
    for command in [&confirm.command].into_iter().chain(&confirm.more) {
        if text.lines.len() >= lines_max {
            return;
        }
        let Ok(Some(mut preview)) = command.preview(&cluster) else {
            text.add("", Tone::Title, &command.title());
            continue;
        };
        match &first {
            // Do not repeat what the first preview has already said.
            Some(first) => {
                for (field, first_text) in [
                    (&mut preview.after, &first.after),
                    (&mut preview.note, &first.note),
                    (&mut preview.undo, &first.undo),
                ] {
                    if field == first_text {
                        field.clear();
                    }
                }
            }
            None => text.gap(),
        }
        text.add("", Tone::Title, &preview.prompt);
        if is_alone {
            text.gap();
        }
        text.add_effect(&preview);
        first.get_or_insert(preview);
    }
    if is_alone {
        text.gap();
        text.add("same as: ", Tone::Dim, &confirm.command.restricted_line(&cluster, &text.model.flags));
    }
    if confirm.command.duration().is_some() {
        text.add("", Tone::Dim, "up, down: change how long it lasts");
    }
}

/// Returns the dialog's last line, which has the prompt and the buttons, and the column where the buttons start.
fn buttons(model: &Model, confirm: &Confirm, needs_phrase: bool, width: usize) -> (Line<'static>, usize) {
    let skin = &model.skin;
    let chosen = confirm.focused_button(needs_phrase);
    let button = |button, text| skin.span(if chosen == Some(button) { Tone::Cursor } else { Tone::Plain }, text);
    let buttons =
        [button(Button::Cancel, CANCEL_LABEL), " ".into(), button(Button::Confirm, CONFIRM_LABEL), " ".into()];
    let mut last = Line::default();
    if needs_phrase {
        last.extend([
            Span::raw("type "),
            skin.span(Tone::Bad, confirm.command.phrase()),
            Span::raw(" to continue: "),
            skin.span(Tone::Title, confirm.typed.text()),
            skin.span(Tone::Cursor, " "),
            Span::raw("  "),
        ]);
    } else {
        for (key, word) in [("y", "yes  "), ("n", "no  "), ("c", "copy the command")] {
            last.extend([skin.span(Tone::Key, key), Span::raw(format!(" {word}"))]);
        }
    }
    let gap = width.saturating_sub(last.width() + buttons.iter().map(Span::width).sum::<usize>());
    last.push_span(" ".repeat(gap));
    let start = last.width();
    last.extend(buttons);
    (last, start)
}
