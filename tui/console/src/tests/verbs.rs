//! The verbs of the command line after `:`.

use crossterm::event::KeyCode;
use raftdeck_control::verbs::table::{Kind, Verb};

use super::fixture::{TestConsole, acts, run, toast};
use crate::model::{
    Dialog,
    msg::{ActId, Body, Effect},
    view::View,
};

fn typed(console: &TestConsole) -> String {
    let Some(Dialog::Palette(palette)) = &console.model.dialog else { panic!("no palette") };
    palette.field.text()
}

/// Arguments with which a verb is complete, if it needs any.
const EXAMPLES: &str = "submit echo; job 1 --output; cancel 1; retry 1; terminate 1; suspend 1; unsuspend 1; quiet w; pause q; resume q; \
    limit q --none; event e; purge 1; restart --rolling; add n6; remove n5; transfer n1; drain n1; move 1 n1 n2; snapshot n1; kill n1; \
    cut n1; link n1 n2 --loss 1%; disk n1 --full; freeze n1; clock n1 --offset 1s; timeout n1; backup f; record f; scenario f; \
    schedule add s echo --cron x; schedule history s; schedule pause s; schedule resume s; schedule remove s; \
    schedule backfill s --from 0; cert client c --role viewer; user set u --role viewer; user disable u; user remove u; \
    token create u; token revoke u 1; keys get k; keys put k v; keys delete k; keys revoke 1f; keys watch k; heal n1";

#[test]
fn every_verb_runs_or_says_why_not() {
    let verbs = TestConsole::healthy().model.verbs;
    let second = |verb: &clap::Command| {
        Vec::from_iter(verb.get_subcommands().map(|second| format!("{} {}", verb.get_name(), second.get_name())))
    };
    let names = Vec::from_iter(
        verbs
            .all()
            .flat_map(|verb| if verb.has_subcommands() { second(verb) } else { vec![verb.get_name().to_owned()] }),
    );
    assert!(names.len() > 80, "{names:?}");
    for name in &names {
        let verb = Verb::named(name).unwrap_or_else(|| panic!("{name} is not in the table of verbs"));
        let example = EXAMPLES.split("; ").find(|line| line.starts_with(&format!("{name} ")));
        let mut console = TestConsole::healthy();
        console.model.is_local = true;
        let started = acts(console.enter(&example.map_or(format!("{name} --json"), str::to_owned)));
        let is_asked = matches!(console.model.dialog, Some(Dialog::Confirm(_)));
        match verb.kind {
            Kind::Elsewhere(why) => assert_eq!(toast(&console), format!("{name} does not run in the console: {why}")),
            Kind::Reads | Kind::Adds | Kind::Reports => {
                assert!(matches!(started[..], [Effect::Run { .. }]), "{name}: {}", toast(&console));
            }
            Kind::Asks(_) | Kind::TakesQuorum(_) => {
                assert!(is_asked && started.is_empty(), "{name}: {}", toast(&console));
            }
            Kind::Command => assert!(is_asked != (name == "heal"), "{name}: {}", toast(&console)),
        }
    }
    assert!(
        Verb::all().iter().all(|verb| verb.name == "keys" || names.iter().any(|name| name == verb.name)),
        "the table has a verb too many"
    );
}

#[test]
fn what_stops_nodes_asks_first() {
    let mut console = TestConsole::healthy();
    console.model.is_local = true;
    assert_eq!(console.enter("restart --rolling"), []);
    assert_eq!(console.keys("y"), [run(1, "restart --rolling")]);
    assert_eq!([console.enter("down"), console.keys("y"), console.press(KeyCode::Enter)], [[], [], []]);
    console.enter("down");
    console.keys("down");
    assert_eq!(console.press(KeyCode::Enter), [run(2, "down")]);
}

#[test]
fn a_name_of_a_key_does_not_hide_the_verb() {
    let mut console = TestConsole::healthy();
    assert_eq!(console.enter("suspend"), []);
    assert!(toast(&console).contains("<ID>"), "{}", toast(&console));
    assert_eq!(console.enter("up"), [run(1, "up")]);
    for (line, why) in [
        ("keys put a b -- sh", "runs no program"),
        ("submit echo -", "means stdin"),
        ("status --dir x", "unexpected argument '--dir'"),
    ] {
        assert_eq!(console.enter(line), []);
        assert!(toast(&console).contains(why), "{}", toast(&console));
    }
}

#[test]
fn a_line_has_usage_completion_and_history() {
    let mut console = TestConsole::healthy();
    for (line, completed) in [
        ("link n1 n3 --de", "link n1 n3 --delay "),
        ("link n1 ", "link n1 n1 "),
        ("cut n1,n4", "cut n1,n4 "),
        ("schedule pa", "schedule pause "),
        ("schedule r", "schedule re"),
        ("jobs --state di", "jobs --state discarded "),
        ("pause d", "pause default "),
        ("theme l", "theme light "),
    ] {
        console.model.dialog = None;
        console.keys(&format!(":{line}"));
        console.press(KeyCode::Tab);
        assert_eq!(typed(&console), completed);
    }
    console.model.dialog = None;
    console.keys(":link ");
    assert!(console.draw(80, 24).contains("link [OPTIONS]"));

    console.enter("retry --error \"on purpose\"");
    assert_eq!(console.keys("y"), [run(1, "retry --error 'on purpose'")]);
    console.enter("kill --help");
    assert!(console.draw(80, 24).contains("--hard"));
    console.keys(":");
    for (key, line) in [
        (KeyCode::Up, "kill --help"),
        (KeyCode::Up, "retry --error \"on purpose\""),
        (KeyCode::Down, "kill --help"),
        (KeyCode::Down, ""),
    ] {
        console.press(key);
        assert_eq!(typed(&console), line);
    }
}

#[test]
fn the_whole_output_is_shown() {
    let mut console = TestConsole::healthy();
    console.keys("H");
    console.tell(Body::Done(ActId(1), Ok("n1: 1 fault healed\nn3: 2 faults healed".into())));
    assert_eq!(toast(&console), "n1: 1 fault healed; n3: 2 faults healed");
    console.enter("watch");
    console.tell(Body::Output(ActId(2), "one\n\x1b[2Jtwo\n".into()));
    assert!(console.draw(80, 24).contains("│\\u{1b}[2Jtwo"));
    console.model.toast = None;
    assert_eq!((console.press(KeyCode::Esc), console.model.view), (vec![Effect::Stop(ActId(2))], View::Cluster));
}

#[test]
fn a_refused_submit_keeps_what_was_typed() {
    let mut console = TestConsole::healthy();
    let line = "submit echo --queue default --delay 5m --priority 5 --max-attempts 25 -- '-x '";
    console.keys("sec");
    (0..2).for_each(|_| drop(console.press(KeyCode::Tab)));
    console.keys("-x ");
    let Some(Dialog::Form(form)) = &mut console.model.dialog else { panic!("no form") };
    form.at = form.entries.iter().position(|entry| entry.label == "delay").unwrap();
    console.keys("5m");
    let [Effect::Run { command, .. }] = &console.press(KeyCode::Enter)[..] else { panic!("{}", console.draw(80, 24)) };
    let mut words = [command.words().to_vec(), raftdeck_control::verbs::split(line).unwrap()];
    assert_eq!(words[0][words[0].len() - 2..], ["--", "-x "]);
    words.iter_mut().for_each(|words| words.sort());
    assert_eq!(words[0], words[1]);
    console.tell(Body::Done(ActId(1), Err("the queue is full".into())));
    let screen = console.draw(80, 24);
    assert!(["the queue is full", "-x ", "5m"].iter().all(|text| screen.contains(text)), "{screen}");
}
