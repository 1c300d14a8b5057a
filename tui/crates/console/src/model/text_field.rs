//! The editable line of text that dialogs use.

use crossterm::event::{Event, KeyCode, KeyEvent};
use raftdeck_shared::plain::plain;
use tui_input::{Input, InputRequest, backend::crossterm::to_input_request};

/// Maximum length of the text. Operating systems limit the size of a program's arguments.
pub(crate) const BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Debug, Default)]
pub(crate) struct Field(Input);

impl PartialEq for Field {
    fn eq(&self, other: &Field) -> bool {
        self.split_at_cursor() == other.split_at_cursor()
    }
}

impl Eq for Field {}

impl Field {
    pub(crate) fn new(text: &str) -> Field {
        Field(Input::from(text))
    }

    pub(crate) fn text(&self) -> String {
        self.0.value().to_owned()
    }

    pub(crate) fn split_at_cursor(&self) -> (String, String) {
        let text = self.0.value();
        let cursor = self.0.cursor();
        (text.chars().take(cursor).collect(), text.chars().skip(cursor).collect())
    }

    pub(crate) fn at_end(&self) -> bool {
        self.split_at_cursor().1.is_empty()
    }

    /// Inserts text without its control characters, unless the field would become too long.
    pub(crate) fn insert(&mut self, text: &str) {
        self.insert_verbatim(&plain(text));
    }

    /// Inserts text as it is, unless the field would become too long.
    pub(crate) fn insert_verbatim(&mut self, text: &str) {
        let (before, after) = self.split_at_cursor();
        let before = before + text;
        if before.len() + after.len() <= BYTES_MAX {
            self.0 = Input::new(format!("{before}{after}")).with_cursor(before.chars().count());
        }
    }

    /// Handles a key. Returns false if it changes neither the text nor the cursor.
    pub(crate) fn key(&mut self, key: &KeyEvent) -> bool {
        let before = self.split_at_cursor();
        match to_input_request(&Event::Key(*key)).filter(|_| key.code != KeyCode::Tab) {
            Some(InputRequest::InsertChar(c)) => self.insert(c.encode_utf8(&mut [0; 4])),
            // As in a shell, ctrl-u keeps what follows the cursor.
            Some(InputRequest::DeleteLine) => self.0 = Input::from(&*before.1).with_cursor(0),
            // Yank is ignored because it could exceed the length limit.
            Some(InputRequest::Yank) | None => {}
            Some(request) => drop(self.0.handle(request)),
        }
        self.split_at_cursor() != before
    }
}

#[cfg(test)]
mod tests {
    use crossterm::event::KeyModifiers;

    use super::*;

    fn press(field: &mut Field, code: KeyCode, modifiers: KeyModifiers) {
        field.key(&KeyEvent::new(code, modifiers));
    }

    #[test]
    fn text_is_edited_at_the_cursor() {
        let mut field = Field::new("kil n5");
        for _ in 0..3 {
            press(&mut field, KeyCode::Left, KeyModifiers::NONE);
        }
        press(&mut field, KeyCode::Char('l'), KeyModifiers::NONE);
        assert_eq!(field.text(), "kill n5");
        press(&mut field, KeyCode::Char('u'), KeyModifiers::CONTROL);
        assert_eq!(field.split_at_cursor(), (String::new(), " n5".into()));
    }

    #[test]
    fn pasted_text_is_sanitized_and_limited() {
        let mut field = Field::default();
        field.insert("a\u{1b}]0;x\u{7}b");
        assert_eq!(field.text(), "a]0;xb");
        field.insert(&"y".repeat(10_000));
        field.insert(&"z".repeat(BYTES_MAX));
        assert_eq!(field.text().len(), 10_006);
    }
}
