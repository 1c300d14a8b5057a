//! Quitting abandons no change by accident, and Ctrl-C closes only what is open.

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

use super::fixture::{TestConsole, acts};
use crate::{
    model::msg::{Body, CommandId, Effect},
    update::leaving::report,
};

fn ctrl_c(console: &mut TestConsole) -> Vec<Effect> {
    acts(console.tell(Body::Key(KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL))))
}

fn restarting() -> TestConsole {
    let mut console = TestConsole::healthy();
    console.model.live.set_local(true);
    console.enter("restart --rolling");
    console.keys("y");
    console.tell(Body::Progress(CommandId(1), "restarting n1, then n2".into()));
    console
}

#[test]
fn quitting_waits_for_a_change_and_reports_its_end() {
    let mut console = restarting();
    assert_eq!([ctrl_c(&mut console), ctrl_c(&mut console), console.keys("qqy")], [[], [], []]);
    assert!(console.draw(80, 24).contains("restart --rolling  restarting n1"));
    assert_eq!(console.tell(Body::Done(CommandId(1), Err("n1 did not start".into()))), [Effect::Quit]);
    assert_eq!(report(&console.model), ["failed: restart --rolling: n1 did not start"]);
}

#[test]
fn an_abandoned_change_is_named_with_what_was_left() {
    let mut console = restarting();
    assert_eq!(console.keys("qA"), [Effect::Quit]);
    assert_eq!(report(&console.model)[0], "left unfinished: restart --rolling (restarting n1, then n2)");
}

#[test]
fn a_read_does_not_delay_the_end() {
    let mut console = TestConsole::healthy();
    console.enter("kill n1 --dry-run");
    assert_eq!(acts(console.keys("q")), [], "the first key closes the command's page");
    assert_eq!(acts(console.keys("q")), [Effect::Quit]);
}

#[test]
fn ctrl_c_closes_a_dialog_before_it_quits() {
    for key in ["s", ":", "/", "?", "K"] {
        let mut console = TestConsole::healthy();
        console.keys(key);
        assert_eq!([ctrl_c(&mut console), ctrl_c(&mut console)], [vec![], vec![Effect::Quit]], "{key}");
    }
}
