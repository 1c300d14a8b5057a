//! Payloads and values arrive as they were given, and stay text on the screen.

use crossterm::event::KeyCode;
use proptest::prelude::*;
use raftdeck_shared::plain::{plain, without_colours};

use super::fixture::{TestConsole, toast};
use crate::model::{Dialog, msg::Body};

#[test]
fn a_pasted_payload_keeps_its_lines_and_another_field_warns() {
    let mut console = TestConsole::healthy();
    console.keys("s");
    console.press(KeyCode::Down);
    console.tell(Body::Paste("a:\r\tb\x1b[2J\r".into()));
    let Some(Dialog::Form(form)) = &console.model.dialog else { panic!("no form") };
    assert_eq!(form.entries[1].value(), "a:\n\tb\x1b[2J\n");
    assert!(console.draw(80, 24).contains(r"a:\n\tb\u{1b}[2J\n"));
    console.press(KeyCode::Down);
    console.tell(Body::Paste("a\rb".into()));
    assert_eq!(toast(&console), "the pasted lines were joined by spaces");
}

proptest! {
    #[test]
    fn only_colours_are_removed(text in "[^\x1b]*", colour in "[0-9;:]*", noise in "[\x1b\\[0-9;mJé]*") {
        let coloured = format!("{text}\x1b[{colour}m{text}");
        prop_assert_eq!(without_colours(coloured.as_bytes()), text.repeat(2).into_bytes());
        prop_assert!(!plain(&noise).contains(char::is_control));
    }
}
