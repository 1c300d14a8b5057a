//! The verbs of the command line after `:`.

use std::time::Duration;

use crossterm::event::KeyCode;
use raftdeck_admin::command::Runs;
use raftdeck_shared::ids::GroupId;

use super::fixture::{TestConsole, VERBS, acts, run, toast};
use crate::model::{
    Dialog,
    msg::{Body, CommandId, Effect},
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
    schedule backfill s --from 0; schedule run s; \
    cert client c --role viewer; user set u --role viewer; user disable u; user remove u; \
    token create u; token revoke u 1; keys get k; keys put k v; keys delete k; keys revoke 1f; keys watch k; heal n1; \
    config apply f; config address n1 --api h:1; \
    forget t q; share set u --jobs 1; share remove u; share free u";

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
        let verb = verbs.named(name).unwrap_or_else(|| panic!("{name} is not in the table of verbs"));
        let example = EXAMPLES.split("; ").find(|line| line.starts_with(&format!("{name} ")));
        let mut console = TestConsole::healthy();
        console.model.live.set_local(true);
        let started = acts(console.enter(&example.map_or(format!("{name} --json"), str::to_owned)));
        let is_asked = matches!(console.model.dialog, Some(Dialog::Confirm(_)));
        let takes_nothing_away =
            ["submit", "load", "up", "schedule resume", "token create", "heal"].contains(&verb.name);
        if let Runs::InShellOnly(why) = verb.runs {
            assert_eq!(toast(&console), format!("{name} does not run in the console: {why}"));
        } else if !verb.changes_cluster() || takes_nothing_away {
            assert!(matches!(started[..], [Effect::Run { .. }]), "{name}: {}", toast(&console));
        } else {
            assert!(is_asked && matches!(started[..], [] | [Effect::Bind { .. }]), "{name}: {}", toast(&console));
        }
    }
    assert!(verbs.iter().all(|verb| names.iter().any(|name| name == verb.name)), "the table has a verb too many");
}

#[test]
fn an_adjusted_command_is_the_one_that_its_words_mean() {
    let verbs = TestConsole::healthy().model.verbs;
    for verb in verbs.iter().filter(|verb| !matches!(verb.runs, Runs::InShellOnly(_))) {
        let line = EXAMPLES.split("; ").find(|line| line.starts_with(&format!("{} ", verb.name))).unwrap_or(verb.name);
        let mut command = verbs.parse(&Vec::from_iter(line.split(' '))).unwrap();
        for number in [2, 3] {
            command.default_to_group(GroupId(number));
            command.set_duration(Duration::from_secs(number));
            command.force();
        }
        let words = Vec::from_iter(command.words().iter().map(String::as_str));
        let (parser, _) = verbs.find(verb.name.split(' ')).unwrap();
        let acts_on_one_group =
            parser.get_arguments().any(|option| option.get_id() == "group" && option.is_global_set());
        assert_eq!(words.ends_with(&["--group", "2"]), acts_on_one_group, "{line}");
        assert_eq!(format!("{:?}", verbs.parse(&words).unwrap()), format!("{command:?}"));
    }
}

#[test]
fn what_stops_nodes_asks_first() {
    let mut console = TestConsole::healthy();
    console.model.live.set_local(true);
    assert_eq!(console.enter("restart --rolling"), []);
    assert_eq!(console.keys("y"), [run(1, "restart --rolling")]);
    assert!(matches!(console.enter("down")[..], [Effect::Bind { .. }]));
    assert_eq!([console.keys("y"), console.press(KeyCode::Enter)], [[], []]);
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
        ("schedule ru", "schedule run "),
        ("schedule add s --cat", "schedule add s --catch-up"),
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

    let effects = console.enter("retry --error \"on purpose\"");
    assert_eq!(console.bind_and_confirm(effects), [run(2, "retry --error 'on purpose'")]);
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
    console.tell(Body::Done(CommandId(1), Ok("first line\nsecond line".into())));
    assert_eq!(toast(&console), "first line; second line");
    console.enter("watch");
    console.tell(Body::Output(CommandId(2), "one\n\x1b[2Jtwo\n".into()));
    assert!(console.draw(80, 24).contains("│\\u{1b}[2Jtwo"));
    console.model.toast = None;
    assert_eq!((console.press(KeyCode::Esc), console.model.view), (vec![Effect::Stop(CommandId(2))], View::Cluster));
}

#[test]
fn a_refused_submit_keeps_what_was_typed() {
    let mut console = TestConsole::healthy();
    console.keys("sec");
    (0..2).for_each(|_| drop(console.press(KeyCode::Tab)));
    console.keys("-x ");
    let Some(Dialog::Form(form)) = &mut console.model.dialog else { panic!("no form") };
    form.focused = form.entries.iter().position(|entry| entry.label == "delay").unwrap();
    console.keys("5m");
    let [Effect::Run { command, .. }] = &console.press(KeyCode::Enter)[..] else { panic!("{}", console.draw(80, 24)) };
    assert_eq!(command.words(), ["submit", "echo", "--delay", "5m", "--", "-x "]);
    console.tell(Body::Done(CommandId(1), Err("the queue is full".into())));
    let screen = console.draw(80, 24);
    assert!(["the queue is full", "-x ", "5m"].iter().all(|text| screen.contains(text)), "{screen}");
}

#[test]
fn only_commands_that_supervise_nodes_or_the_simulator_get_a_process() {
    let children = VERBS.iter().filter(|verb| verb.runs == Runs::InChild).map(|verb| verb.name);
    assert_eq!(Vec::from_iter(children), ["up", "scenario", "sim", "chaos"]);
}

#[test]
fn the_shown_words_of_a_command_parse_to_the_same_command() {
    let odd = [
        "keys put k -1.5",
        "keys --group 2 delete --prefix a",
        "submit echo --bulk a b --json",
        "user add u --role viewer --queue a,b",
    ];
    for line in EXAMPLES.split("; ").chain(odd) {
        let command = VERBS.parse(&Vec::from_iter(line.split(' '))).unwrap();
        assert_eq!(VERBS.parse(&Vec::from_iter(command.words().iter().map(String::as_str))).as_ref(), Ok(&command));
    }
    assert_eq!(
        VERBS.parse(&["keys", "--group", "2", "get", "a"]).unwrap().words(),
        ["keys", "get", "a", "--group", "2"]
    );
}

#[test]
fn a_title_has_no_payload_and_no_value() {
    for (line, title) in [
        ("submit --queue q echo secret", "submit echo"),
        ("keys put k secret", "keys put k"),
        ("schedule add s echo secret --cron x", "schedule add s"),
    ] {
        assert_eq!(VERBS.parse(&Vec::from_iter(line.split(' '))).unwrap().title(), title);
    }
}

#[test]
fn a_confirmation_takes_no_yes_until_its_own_read_has_ended() {
    let mut console = TestConsole::healthy();
    let Some(Effect::Bind { command_id, commands }) = acts(console.enter("keys delete a")).pop() else {
        panic!("nothing is read")
    };
    assert_eq!(console.keys("y"), []);
    assert!(console.draw(80, 24).contains("reading what it would affect"));
    assert_eq!(console.press(KeyCode::Esc), [Effect::Stop(command_id)]);

    let asked = console.enter("keys delete b");
    console.tell(Body::Bound(command_id, Ok(commands)));
    assert_eq!(console.keys("y"), [], "that was the answer to the first question");
    assert_eq!(console.bind_and_confirm(asked), [run(3, "keys delete b")]);

    console.enter("keys delete c");
    console.tell(Body::Bound(CommandId(4), Err("there is no key".into())));
    assert!(console.model.dialog.is_none());
    assert_eq!(toast(&console), "there is no key");
}

#[test]
fn a_kill_promises_a_restart_only_for_local_nodes() {
    for is_local in [true, false] {
        let mut console = TestConsole::healthy();
        console.model.live.set_local(is_local);
        console.keys("K");
        assert_eq!(console.draw(80, 24).contains("restart n1"), is_local);
    }
}

#[test]
fn a_long_command_shows_its_progress_and_can_be_stopped() {
    let mut console = TestConsole::healthy();
    console.enter("submit echo --bulk files");
    console.tell(Body::Progress(CommandId(1), "submitting jobs 3/10".into()));
    assert!(console.draw(80, 24).contains("submit echo ... submitting jobs 3/10"));
    console.enter("commands");
    assert_eq!(acts(console.keys("c")), [Effect::Stop(CommandId(1))]);
}
