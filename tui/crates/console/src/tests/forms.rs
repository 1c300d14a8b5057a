//! The submit form with a task's declared arguments.

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use raftdeck_shared::wire;

use super::fixture::{TestConsole, acts, run};
use crate::{
    lists::{self, row::Table},
    model::{
        listing::FeedKind,
        msg::{Body, Effect},
    },
};

fn task(handler: &str, queue: &str, arguments: &[(&str, &str, bool)]) -> wire::Task {
    let argument = |&(name, kind, optional): &(&str, &str, bool)| wire::Argument {
        name: name.into(),
        r#type: kind.into(),
        optional,
        default: String::new(),
    };
    let job = wire::NewJob {
        handler: handler.into(),
        queue: queue.into(),
        max_attempts: Some(5),
        timeout_ms: Some(90_000),
        ..Default::default()
    };
    wire::Task { job: Some(job), arguments: arguments.iter().map(argument).collect(), ..Default::default() }
}

/// Opens the form, and types into its fields. A tab moves to the next one.
fn typed(keys: &str) -> TestConsole {
    let mut console = TestConsole::healthy();
    let tasks = vec![
        task("invoice", "bills", &[("order", "int", false), ("queue", "str", false), ("due", "date", true)]),
        task("twice", "a", &[("first", "int", false)]),
        task("twice", "b", &[("second", "int", false)]),
    ];
    console.keys("s");
    console.answer(&lists::tasks::LIST, FeedKind::Rows, Table { tasks, ..Table::default() });
    for key in keys.chars() {
        console.press(if key == '\t' { KeyCode::Down } else { KeyCode::Char(key) });
    }
    console
}

fn row(console: &mut TestConsole, label: &str) -> String {
    let screen = console.draw(80, 24);
    screen.lines().find(|row| row.starts_with(&format!("│ {label} "))).unwrap_or_else(|| panic!("{screen}")).to_owned()
}

#[test]
fn the_arguments_make_the_payload_and_the_declared_options_are_defaults() {
    let mut console = typed("invoice\t-12\t007");
    assert!(["5 ", "as the task declares"].iter().all(|text| row(&mut console, "max attempts").contains(text)));
    assert!(row(&mut console, "timeout").contains("90s"));
    assert_eq!(acts(console.press(KeyCode::Enter)), [run(1, r#"submit invoice '{"order":-12,"queue":"007"}'"#)]);
}

#[test]
fn an_error_stands_beside_its_field_and_nowhere_else() {
    let mut console = typed("invoice\t79.90");
    assert!(!row(&mut console, "order").contains("must be"), "the field is still being typed");
    console.press(KeyCode::Tab);
    assert!(row(&mut console, "order").contains("✗ must be a whole number"));
    assert_eq!(acts(console.press(KeyCode::Enter)), []);
    assert_eq!(console.draw(80, 24).matches("must be a whole number").count(), 1);
    assert!(row(&mut console, "queue").contains("must be filled in"));
}

#[test]
fn what_was_typed_survives_another_handler_and_a_closed_form() {
    let mut console = typed("invoice\t1204");
    console.press(KeyCode::Up);
    console.press(KeyCode::Backspace);
    assert!(row(&mut console, "payload").contains("input of the job"));
    console.keys("e");
    console.press(KeyCode::Esc);
    console.keys("s");
    assert!(row(&mut console, "order").contains("1204"));
}

#[test]
fn the_arguments_can_be_edited_as_json() {
    let mut console = typed("invoice\t12");
    let effects = console.tell(Body::Key(KeyEvent::new(KeyCode::Char('o'), KeyModifiers::CONTROL)));
    assert_eq!(acts(effects), [Effect::Edit(r#"{"order":12}"#.into())]);
    console.tell(Body::Edited(r#"{"other":1}"#.into()));
    assert_eq!(acts(console.press(KeyCode::Enter)), [run(1, r#"submit invoice '{"other":1}'"#)]);
}

#[test]
fn among_tasks_of_one_name_only_the_queue_decides() {
    assert!(row(&mut typed("twice"), "payload").contains("input of the job"));
    assert!(row(&mut typed("twice\t\tb"), "second").contains("a whole number"));
}
