//! Handles keys in an open confirmation, form or filter. The palette's keys are in [`palette`].
//!
//! In a confirmation, `y` accepts and `n` cancels, and the focus starts on Cancel. If the confirmation asks for a
//! phrase to be typed, `y` and `n` are ordinary letters, and Enter does not accept until the phrase is correct.

use std::{sync::Arc, time::Duration};

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use raftdeck_admin::command::Preview;
use raftdeck_cluster::world::events::filter::Filter;
use raftdeck_text::tone::Tone;

use super::{clock, commands, copy, leaving, navigation, palette};
use crate::model::{
    Button, Confirm, Dialog, Model,
    form::{Form, SUBMIT},
    msg::Effect,
    text_field::{BYTES_MAX, Field},
};

/// The fault durations, in seconds, that the up and down keys step through in a confirmation.
const DURATIONS_S: [u64; 6] = [15, 30, 60, 120, 300, 600];

const SCROLL_LINES: usize = 5;

/// Handles a key in the open dialog. We take the dialog out of the model, so a handler must put it back to keep it
/// open.
pub(crate) fn key(model: &mut Model, key: &KeyEvent) -> Vec<Effect> {
    let Some(open) = model.dialog.take() else { return Vec::new() };
    if key.code == KeyCode::Esc {
        match open {
            Dialog::Filter(_) => _ = navigation::set_filter(model, ""), // The empty filter is valid.
            Dialog::Form(form) => keep_draft(model, Some(form)),
            Dialog::Confirm(confirm) => keep_draft(model, confirm.form),
            Dialog::Palette(_) | Dialog::Leaving(_) => {}
        }
        return Vec::new();
    }
    match open {
        Dialog::Palette(palette) => palette::key(model, palette, key),
        Dialog::Filter(field) => {
            filter_key(model, field, key);
            Vec::new()
        }
        Dialog::Confirm(confirm) => confirm_key(model, *confirm, key),
        Dialog::Leaving(_) => {
            model.dialog = Some(open);
            leaving::key(key)
        }
        Dialog::Form(form) => form_key(model, form, key),
    }
}

/// Keeps a closed form for the next time that it opens, unless it has only what it was opened with.
fn keep_draft(model: &mut Model, form: Option<Form>) {
    if let Some(form) = form.filter(Form::is_edited) {
        model.draft = Some(Form { error: String::new(), ..form });
    }
}

/// Inserts pasted text into the open dialog's focused field.
pub(crate) fn paste(model: &mut Model, text: &str) {
    if text.len() > BYTES_MAX {
        return model.notify(Tone::Warn, format!("the pasted text has {} bytes, the limit is {BYTES_MAX}", text.len()));
    }
    // Terminals send the line breaks of a paste as carriage returns.
    let pasted = text.replace("\r\n", "\n").replace('\r', "\n");
    let text = pasted.trim_end_matches('\n');
    let has_lines = text.contains('\n');
    // A payload or value keeps its line breaks. Only a single line loses its trailing newline.
    if let Some(Dialog::Form(form)) = &mut model.dialog
        && form.entries[form.focused].is_verbatim
    {
        let field = &mut form.entries[form.focused].text;
        let bytes = field.text().len() + pasted.len();
        if bytes > BYTES_MAX {
            return model.notify(Tone::Warn, format!("the field would have {bytes} bytes, the limit is {BYTES_MAX}"));
        }
        return field.insert_verbatim(if has_lines { &pasted } else { text });
    }
    if has_lines && model.dialog.is_some() {
        model.notify(Tone::Warn, "the pasted lines were joined by spaces");
    }
    match &mut model.dialog {
        Some(Dialog::Confirm(confirm)) if confirm.lookup.is_some() => {}
        Some(Dialog::Confirm(confirm)) => confirm.typed.insert(text),
        Some(Dialog::Form(form)) if !form.entries[form.focused].is_flag => form.entries[form.focused].text.insert(text),
        Some(Dialog::Palette(palette)) => palette.field.insert(text),
        Some(Dialog::Filter(field)) => {
            field.insert(text);
            let typed = field.text();
            apply_typed_filter(model, &typed);
        }
        Some(Dialog::Form(_) | Dialog::Leaving(_)) | None => {}
    }
}

pub(crate) fn set_edited_text(model: &mut Model, text: &str) {
    if let Some(Dialog::Form(form)) = &mut model.dialog {
        form.entries[form.focused].text = Field::new(text);
    }
}

/// Applies the filter while it is typed. The prompt stays open until the text is a valid filter.
fn filter_key(model: &mut Model, mut field: Field, key: &KeyEvent) {
    if key.code == KeyCode::Enter && navigation::set_filter(model, &field.text()).is_ok() {
        return;
    }
    if field.key(key) {
        apply_typed_filter(model, &field.text());
    }
    model.dialog = Some(Dialog::Filter(field));
}

/// Applies the typed filter. If the text is invalid, the previous filter stays active and the prompt shows the error.
fn apply_typed_filter(model: &mut Model, text: &str) {
    if !Filter::is_unfinished(text, &model.filter_target().unwrap_or_default().1) {
        let _ = navigation::set_filter(model, text);
    }
}

fn confirm_key(model: &mut Model, mut confirm: Confirm, key: &KeyEvent) -> Vec<Effect> {
    // Check the command again, since the cluster may have changed while the dialog was open.
    let needs_phrase = match commands::preview(model, &confirm.command) {
        Ok(preview) => preview.as_ref().is_some_and(Preview::needs_phrase),
        Err(why) => return commands::effects_or_warn(model, Err(format!("nothing was done: {why}"))),
    };
    let is_key = |name| model.keys.bindings_of(key).any(|row| row.binding.name == name);
    let waits_for_time = confirm.lookup.is_some() && model.is_time_stopped() && model.may_set_clock();
    match key.code {
        // The lookup is a read, which needs time to run.
        _ if waits_for_time && is_key("pause") => clock::toggle(model),
        _ if waits_for_time && is_key("event-on") => clock::step(model, clock::QUIET_PERIOD_MS),
        KeyCode::Char('n') if !needs_phrase => return cancel(model, confirm),
        // We are still looking up what the command would affect, so the operator can only cancel.
        _ if confirm.lookup.is_some() => {}
        KeyCode::Char('y') if !needs_phrase => return accept(model, confirm),
        KeyCode::Char('c') if !needs_phrase => {
            model.dialog = Some(Dialog::Confirm(Box::new(confirm)));
            return copy::copy(model).unwrap_or_default();
        }
        KeyCode::Enter => match confirm.focused_button(needs_phrase) {
            Some(Button::Confirm) => return accept(model, confirm),
            Some(Button::Cancel) => return cancel(model, confirm),
            None => {}
        },
        KeyCode::PageUp => confirm.top = confirm.top.saturating_sub(SCROLL_LINES),
        KeyCode::PageDown => {
            confirm.top = (confirm.top + SCROLL_LINES).min(model.last_frame.top_max.unwrap_or_default());
        }
        KeyCode::Up | KeyCode::Down => {
            if let Some(duration) = confirm.command.duration() {
                let mut durations = DURATIONS_S.into_iter().map(Duration::from_secs);
                let longer = durations.clone().find(|candidate| *candidate > duration);
                let shorter = durations.rfind(|candidate| *candidate < duration);
                let chosen = if key.code == KeyCode::Up { longer } else { shorter };
                confirm.command.set_duration(chosen.unwrap_or(duration));
            }
        }
        _ if needs_phrase => {
            confirm.typed.key(key);
        }
        KeyCode::Tab | KeyCode::BackTab | KeyCode::Left | KeyCode::Right => {
            confirm.button = match confirm.button {
                Button::Cancel => Button::Confirm,
                Button::Confirm => Button::Cancel,
            };
        }
        _ => {}
    }
    model.dialog = Some(Dialog::Confirm(Box::new(confirm)));
    Vec::new()
}

pub(crate) fn press(model: &mut Model, button: Button) -> Vec<Effect> {
    let Some(Dialog::Confirm(confirm)) = &mut model.dialog else { return Vec::new() };
    confirm.button = button;
    key(model, &if button == Button::Confirm { KeyCode::Enter } else { KeyCode::Esc }.into())
}

fn accept(model: &mut Model, Confirm { command, more, form, .. }: Confirm) -> Vec<Effect> {
    let cluster = Arc::new(commands::snapshot(model));
    let mut all = [vec![command], more].concat();
    for command in &mut all {
        command.confirm(Arc::clone(&cluster));
    }
    commands::start(model, all, form.as_ref())
}

fn cancel(model: &mut Model, confirm: Confirm) -> Vec<Effect> {
    keep_draft(model, confirm.form);
    model.notify(Tone::Plain, "cancelled: nothing was done");
    Vec::new()
}

impl Confirm {
    /// Returns the button that Enter would press, or `None` while the typed phrase is wrong.
    pub(crate) fn focused_button(&self, needs_phrase: bool) -> Option<Button> {
        match (needs_phrase, self.typed.text().trim()) {
            (false, _) => Some(self.button),
            (true, "") => Some(Button::Cancel),
            (true, typed) => (typed == self.command.phrase()).then_some(Button::Confirm),
        }
    }
}

/// Runs the form's command. If a field has an error, moves the focus there instead.
fn submit_form(model: &mut Model, mut form: Form) -> Vec<Effect> {
    form.error.clear();
    if let Some(index) = form.field_errors(&model.verbs).iter().position(Option::is_some) {
        form.focused = index;
        form.is_checked = true;
    } else {
        let command = form.command(&model.verbs);
        match command.and_then(|command| commands::confirm_or_start(model, vec![command], Some(form.clone()))) {
            Ok(effects) => return effects,
            Err(why) => form.error = why,
        }
    }
    model.dialog = Some(Dialog::Form(form));
    Vec::new()
}

/// Gives an open submit form the boxes of the task that it names.
pub(super) fn fit_form_to_task(model: &mut Model) {
    let Some(Dialog::Form(form)) = &model.dialog else { return };
    let task = model.task_of(form);
    if *form.spec != SUBMIT || task == form.task.as_deref() {
        return;
    }
    let task = task.cloned();
    if let Some(Dialog::Form(form)) = &mut model.dialog {
        form.fit_to(task, &model.verbs);
    }
}

fn form_key(model: &mut Model, mut form: Form, key: &KeyEvent) -> Vec<Effect> {
    form.is_checked = false;
    let count = form.entries.len();
    let has_arguments = form.has_arguments();
    let names = model.names(&form.entries[form.focused].kind);
    let entry = &mut form.entries[form.focused];
    match (key.code, entry.completion(&names)) {
        (KeyCode::Enter, _) => return submit_form(model, form),
        // Ctrl-O opens a payload or value in the external editor.
        (KeyCode::Char('o'), _) if key.modifiers == KeyModifiers::CONTROL && (entry.is_verbatim || has_arguments) => {
            if has_arguments {
                form.edit_as_json();
            }
            let text = form.entries[form.focused].value();
            model.dialog = Some(Dialog::Form(form));
            return vec![Effect::Edit(text)];
        }
        (KeyCode::Tab, Some(completed)) if !entry.value().is_empty() => entry.text = Field::new(&completed),
        (KeyCode::Tab | KeyCode::Down, _) => form.focused = (form.focused + 1) % count,
        (KeyCode::BackTab | KeyCode::Up, _) => form.focused = (form.focused + count - 1) % count,
        (KeyCode::Char(_) | KeyCode::Backspace | KeyCode::Delete, _) if entry.is_flag => {
            // Space toggles a flag and `y` sets it. Any other of these keys clears it.
            let is_set = key.code == KeyCode::Char(' ') && entry.value().is_empty();
            entry.text = Field::new(if is_set || key.code == KeyCode::Char('y') { "yes" } else { "" });
        }
        (KeyCode::Right, Some(completed)) => entry.text = Field::new(&completed),
        _ => {
            // The first key, if it is a character, replaces the default value rather than appending to it.
            if std::mem::take(&mut entry.is_default) && matches!(key.code, KeyCode::Char(_)) {
                entry.text = Field::new("");
            }
            entry.text.key(key);
        }
    }
    model.dialog = Some(Dialog::Form(form));
    Vec::new()
}
