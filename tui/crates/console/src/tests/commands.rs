//! Commands from keys, forms and the palette, and what the operator reads before they run.

use crossterm::event::KeyCode;
use raftdeck_admin::{
    command::Preview,
    members::{
        add::{Addition, Newcomer},
        remove::{Departure, Removal},
    },
};
use raftdeck_shared::{ids::NodeId, wire};

use super::{
    fixture::{TestConsole, VERBS, acts, asks, jobs, run, set_link, split, status, toast},
    screens::text,
};
use crate::{
    lists,
    model::{Dialog, bindings::Action, form, listing::FeedKind, msg::Effect, view::View},
    update::{actions, commands, palette},
};

/// The command line in the open confirmation dialog, and its preview.
fn asked(console: &TestConsole) -> (String, Preview) {
    let Some(Dialog::Confirm(confirm)) = &console.model.dialog else {
        panic!("no confirmation dialog: {:?}", toast(console))
    };
    (confirm.command.line(&console.model.flags), commands::preview(&console.model, &confirm.command).unwrap().unwrap())
}

/// Confirms a dialog that does not require a typed phrase.
fn confirm(console: &mut TestConsole) -> Vec<Effect> {
    console.press(KeyCode::Tab);
    acts(console.press(KeyCode::Enter))
}

#[test]
fn a_link_form_becomes_a_command() {
    let mut console = TestConsole::healthy();
    console.keys(" jj W");
    let Some(Dialog::Form(form)) = &console.model.dialog else { panic!("no form") };
    assert_eq!(form.words(), ["link", "n1", "n3"], "filled in from the marks");
    console.keys("50ms");
    console.press(KeyCode::Down);
    console.press(KeyCode::Down);
    console.keys("0.5%");
    assert_eq!(console.press(KeyCode::Enter), []);
    let (line, preview) = asked(&console);
    assert_eq!(preview.prompt, "Disturb messages between n1 and n3: delay 50 ms, loss 0.5 %?");
    assert_eq!(preview.note, "The other nodes still form a majority, so commits stay fast. The fault ends after 1m.");
    assert_eq!(line, "raftdeck link n1 n3 --delay 50ms --loss 0.5%");
    assert_eq!(confirm(&mut console), [run(1, "link n1 n3 --delay 50ms --loss 0.5%")]);
    assert!(console.model.marked.is_empty());
    assert_eq!(console.model.shell_command, line);
}

#[test]
fn a_hard_kill_of_a_stopped_node_is_refused_as_in_the_shell() {
    let mut console = TestConsole::healthy();
    console.model.live.set_local(true);
    console.lose(3);
    console.enter("kill n3 --hard");
    assert!(toast(&console).contains("n3 is not running"), "{}", toast(&console));
}

/// The palette highlights the row that Enter runs, and none if Enter runs none.
#[test]
fn the_palette_highlights_the_row_that_enter_runs() {
    let highlighted = |console: &TestConsole| {
        let Some(Dialog::Palette(palette)) = &console.model.dialog else { panic!("no palette") };
        let entries = palette::entries(&console.model, palette);
        palette::highlighted(palette, &entries).map(|at| entries[at].name.to_owned())
    };
    for (typed, row) in [
        ("", None),
        ("kl", None),
        ("kill", Some("kill")),
        ("exit", None),
        ("dum", Some("dump")),
        ("kill n3", None),
        ("zzz", None),
    ] {
        let mut console = TestConsole::healthy();
        console.keys(":");
        console.keys(typed);
        assert_eq!(highlighted(&console).as_deref(), row, "{typed:?}");
    }
    let mut console = TestConsole::healthy();
    console.keys(":");
    console.press(KeyCode::Down);
    assert_eq!(highlighted(&console).as_deref(), Some("kill"), "the first row");
    console.press(KeyCode::Down);
    assert_eq!(highlighted(&console).as_deref(), Some("cut"));
    console.press(KeyCode::Up);
    assert_eq!(highlighted(&console).as_deref(), Some("kill"));
    for (typed, taken) in [("kl", "kill"), ("unt", "until"), ("thm", "theme")] {
        let mut console = TestConsole::healthy();
        console.keys(":");
        console.keys(typed);
        console.press(KeyCode::Tab);
        let Some(Dialog::Palette(palette)) = &console.model.dialog else { panic!("no palette") };
        assert_eq!(palette.field.text(), format!("{taken} "), "{typed:?}");
    }
}

/// A key that acts on the node under the cursor does nothing while that cursor is not on the screen.
#[test]
fn a_command_on_a_node_needs_a_visible_cursor() {
    let keys = "KxrXWDPCTf ";
    let names = ["kill", "cut", "restart", "transfer", "remove", "tab", "close-tab", "mark"];
    for (view, zoomed) in [("3", ""), ("5", ""), ("6", ""), ("7", ""), ("1", "z")] {
        // The lists have keys of their own.
        for key in keys.chars().filter(|key| !matches!((view, *key), ("5", 'P' | 'D') | ("5" | "7", ' '))) {
            let mut console = TestConsole::healthy();
            console.keys(view);
            if !zoomed.is_empty() {
                (0..3).for_each(|_| drop(console.press(KeyCode::Tab)));
                console.keys(zoomed);
            }
            assert_eq!(console.press(KeyCode::Char(key)), [], "{view} {key:?}");
            assert!(console.model.dialog.is_none() && console.model.marked.is_empty(), "{view} {key:?}");
            let where_to = if zoomed.is_empty() { "Press 1 for cluster: " } else { "Press z to end the zoom: " };
            assert!(toast(&console).starts_with(where_to), "{view} {key:?}: {}", toast(&console));
        }
        for name in names {
            let mut console = TestConsole::healthy();
            console.keys(view);
            let effects = console.enter(name);
            if (view, name) == ("1", "remove") {
                assert!(matches!(effects[..], [Effect::Bind { .. }]), "it asks the leader first: {effects:?}");
            } else {
                assert_eq!(effects, [], "{name}");
            }
            let is_asked = matches!(console.model.dialog, Some(Dialog::Confirm(_)));
            let asks = view == "1" && matches!(name, "kill" | "cut" | "remove" | "transfer");
            assert_eq!(is_asked, asks, "{view} {name}");
        }
    }
    // These panes show the node cursor when they are zoomed.
    for tabs in 0..3 {
        let mut console = TestConsole::healthy();
        (0..tabs).for_each(|_| drop(console.press(KeyCode::Tab)));
        console.keys("zK");
        assert!(console.model.dialog.is_some(), "{tabs}");
    }
    // A named node needs no cursor, and jobs have a cursor of their own.
    let mut console = TestConsole::healthy();
    console.keys("3");
    console.enter("kill n3");
    assert_eq!(asked(&console).0, "raftdeck kill n3");
    for (name, wants) in [("cancel", "Press 4 for jobs"), ("heal-one", "Press 7 for faults")] {
        let mut console = TestConsole::healthy();
        console.enter(name);
        assert!(toast(&console).starts_with(wants), "{name}: {}", toast(&console));
    }
}

#[test]
fn a_form_names_its_first_error() {
    let mut console = TestConsole::healthy();
    for (keys, down, typed, wrong) in [
        ("W", 0, "n2", "fill in at least one of delay, jitter, loss, duplicate, reorder"),
        ("W", 0, "n2\t-5ms", "delay: must not begin with -"),
        ("D", 1, "", "fill in one of stall, full, low, fail fsync"),
        ("C", 1, "", "offset: must be filled in"),
        ("C", 0, "-5s", ""),
        ("P", 1, "", ""),
        ("P", 1, "s", "for: expected"),
        ("W", 1, "5ms", "to: must be filled in"),
        ("A", 1, "", "name: must be filled in"),
        ("D", 0, "50", "stall: expected"),
        ("D", 0, "50s", ""),
        ("C", 0, "soon", "offset: expected"),
    ] {
        console.model.dialog = None;
        console.keys(keys);
        (0..down).for_each(|_| drop(console.press(KeyCode::Down)));
        for key in typed.chars() {
            console.press(if key == '\t' { KeyCode::Down } else { KeyCode::Char(key) });
        }
        console.press(KeyCode::Enter);
        match &console.model.dialog {
            Some(Dialog::Form(form)) => {
                let error = match &form.field_errors(&console.model.verbs)[form.focused] {
                    Some(error) => format!("{}: {error}", form.entries[form.focused].label),
                    None => form.error.clone(),
                };
                assert!(error.starts_with(wrong) && !wrong.is_empty(), "{error}");
            }
            Some(Dialog::Confirm(_)) => assert_eq!(wrong, "", "{keys} {typed}"),
            other => panic!("{other:?}"),
        }
    }
}

/// The command line after "same as" is the one that runs, and it names the cluster.
#[test]
fn the_shown_command_line_is_the_command_that_runs() {
    for line in [
        "cut n1 / n2,n3 --one-way --for 30s",
        "link n2 n3 --delay 20ms --jitter 5ms --one-way",
        "disk n3 --fail-fsync --for 2m",
        "freeze n4 --for 10s",
        "clock n1 --offset -5s",
        "timeout n1 n3",
        "transfer n3",
        "snapshot n2",
    ] {
        let mut console = TestConsole::healthy();
        console.model.flags = vec!["--dir".into(), "/c".into()];
        assert_eq!(console.enter(line), [], "{line}: {}", toast(&console));
        assert_eq!(asked(&console).0, format!("raftdeck {line} --dir /c"));
        assert_eq!(console.keys("c"), [Effect::Copy(format!("raftdeck {line} --dir /c"))], "the dialog stays open");
        assert_eq!(confirm(&mut console), [run(1, line)]);
    }
}

#[test]
fn a_preview_describes_the_quorum() {
    let all = "n1 n2 n3 n4 n5 connected: 5 of 5 voters, quorum";
    let keeps = "The leader keeps its quorum: jobs continue.";
    let hits = "n2 is the leader: submits wait until a new leader is elected (usually < 1 s).";
    let fast = "The other nodes still form a majority, so commits stay fast.";
    for (line, after, note) in [
        ("cut n2 / n1,n3,n4,n5 --one-way", "n1 n3 n4 n5 connected: 4 of 5 voters, quorum; n2 cut off", hits),
        ("cut n3 / n4 --one-way", all, keeps),
        ("freeze n2", "n1 n3 n4 n5 connected: 4 of 5 voters, quorum; n2 down", hits),
        ("disk n4 --full", "n1 n2 n3 n5 connected: 4 of 5 voters, quorum; n4 down", keeps),
        ("disk n4 --stall 100ms", all, fast),
        ("disk n4 --stall 520ms", "n1 n2 n3 n5 connected: 4 of 5 voters, quorum; n4 down", fast),
        ("clock n4 --offset 5s", all, "Job times stay right. A leader whose clock is off by 2 s hands over."),
        ("link n2 n3 --loss 100%", all, fast),
    ] {
        let mut console = TestConsole::healthy();
        console.enter(line);
        let (_, preview) = asked(&console);
        // A full disk ends the process, and neither waiting nor `heal` brings it back.
        let (end, undo) = if line.ends_with("--full") { ("", "") } else { (" The fault ends after 1m.", "heal") };
        assert_eq!(preview.note, format!("{note}{end}"), "{line}");
        assert_eq!((preview.after.as_str(), preview.undo.as_str()), (after, undo), "{line}");
        assert!(!preview.loses_quorum && preview.warnings.is_empty(), "{line}");
    }
}

#[test]
fn a_preview_warns_of_a_slow_disk_that_every_majority_needs() {
    let mut console = TestConsole::healthy();
    for id in [4, 5] {
        for at in 1..=3 {
            let mut raw = status(at);
            set_link(&mut raw, 4, wire::LinkState::Down);
            set_link(&mut raw, 5, wire::LinkState::Down);
            console.status(raw);
        }
        console.lose(id);
    }
    console.enter("disk n3 --stall 100ms");
    assert_eq!(
        asked(&console).1.note,
        "Every commit has to wait for this: jobs become slower. The fault ends after 1m."
    );
    console.enter("freeze n3");
    let (_, preview) = asked(&console);
    assert!(preview.loses_quorum);
    assert_eq!(preview.note, "No job is accepted until the fault ends. The fault ends after 1m.");
    assert_eq!(preview.warnings, ["this fault leaves the cluster without a quorum"]);
    console.press(KeyCode::Tab);
    assert_eq!(console.press(KeyCode::Enter), [], "the phrase must be typed");
    console.enter("freeze n3");
    console.keys("freeze n3");
    assert_eq!(console.press(KeyCode::Enter), [run(1, "freeze n3")]);
}

/// Answers the read of the open confirmation.
fn give_facts(console: &mut TestConsole, facts: impl Send + Sync + 'static) {
    let Some(Dialog::Confirm(confirm)) = &console.model.dialog else { panic!("no confirmation: {}", toast(console)) };
    let command_id = confirm.lookup.unwrap();
    let command = confirm.command.clone().with_given_facts(facts);
    commands::handle_lookup(&mut console.model, command_id, Ok(vec![command]));
}

fn removal(id: u64, departure: Departure) -> Removal {
    Removal { id: NodeId(id), name: format!("n{id}"), leads: id == 2, departure }
}

#[test]
fn the_preview_of_an_addition_describes_the_quorum() {
    let mut console = TestConsole::healthy();
    let line = "add west --peer 127.0.0.1:1 --api 127.0.0.1:2";
    console.enter(line);
    let newcomer = Newcomer::Remote(Box::default());
    give_facts(&mut console, Addition { id: NodeId(6), newcomer, is_begun: false, has_groups: false });
    let (_, preview) = asked(&console);
    assert_eq!(preview.after, "n1 n2 n3 n4 n5 west connected: 6 of 6 voters, quorum");
    assert_eq!(preview.note, "It gets its vote when it has caught up; a quorum then needs 4 voters.");
    assert_eq!(confirm(&mut console), [run(2, line)]);
}

#[test]
fn the_preview_of_a_removal_describes_the_quorum() {
    let mut console = TestConsole::healthy();
    console.enter("remove n2");
    give_facts(&mut console, removal(2, Departure::KeepsQuorum));
    let (_, preview) = asked(&console);
    assert_eq!(preview.after, "n1 n3 n4 n5 connected: 4 of 4 voters, quorum");
    assert_eq!(preview.note, "n2 is the leader: it hands over when its removal is committed.");
    assert_eq!(confirm(&mut console), [run(2, "remove n2")]);
}

#[test]
fn a_removal_that_loses_the_quorum_requires_a_typed_phrase() {
    let mut console = split();
    console.enter("remove n1");
    give_facts(&mut console, removal(1, Departure::LosesQuorum("2 of 4 voters".into())));
    let (line, preview) = asked(&console);
    assert_eq!(preview.after, "n2 n3 connected: 2 of 4 voters, NO QUORUM; n4 cut off; n5 down");
    assert_eq!(line, "raftdeck remove n1 --force");
    console.keys("remove n1");
    assert_eq!(console.press(KeyCode::Enter), [run(2, "remove n1 --force")]);
}

#[test]
fn a_command_that_would_be_refused_opens_no_dialog() {
    let mut console = TestConsole::healthy();
    console.status(wire::NodeStatus { faults_enabled: false, ..status(3) });
    console.lose(5);
    let off = "n3: fault injection is off; set enable_faults = true in cluster.toml and restart the nodes";
    for (line, why) in [
        ("disk n3 --full", off),
        ("link n1 n3 --delay 1ms", off),
        ("freeze n5", "n5 is not reachable at "),
        ("cut n5 / n1 --one-way", "n5 is not reachable: nothing was cut"),
        ("cut n1 / n2 / n4 --one-way", "a one-way cut is from one side to another, not between 3 sides"),
        ("link n1 n1 --delay 1ms", "n1 has no link to itself"),
        ("freeze n9", "no node \"n9\": the cluster has n1, n2, n3, n4, n5"),
        ("transfer n2", "n2 is already the leader"),
        ("timeout n1 n2", "n2 is the leader, which has no election timeout"),
        ("heal n5:3", "n5 is not reachable at "),
        ("add n6", "this cluster was not started by `up`"),
        ("add a/b --peer h:1 --api h:2", "invalid value 'a/b' for '<NODE>': node name \"a/b\""),
        ("transfer n3 --connect h:1", "unexpected argument '--connect' found"),
    ] {
        assert_eq!(console.enter(line), [], "{line}");
        assert!(console.model.dialog.is_none(), "{line}");
        assert!(toast(&console).starts_with(why), "{line}: {}", toast(&console));
    }
    for id in 1..=4 {
        console.status(wire::NodeStatus { faults_enabled: false, ..status(id) });
    }
    for key in ["X", "W", "D", "P", "C"] {
        console.keys(key);
        assert!(console.model.dialog.is_none());
        assert!(toast(&console).starts_with("fault injection is off"), "{key}");
    }
}

#[test]
fn healing_a_listed_cut_heals_both_of_its_ends() {
    let mut console = split();
    console.keys("7");
    console.press(KeyCode::Down);
    assert_eq!(console.keys("e"), [run(1, "heal n2:2 n4:12")], "the link n2 - n4");
    assert_eq!(console.model.shell_command, "raftdeck heal n2:2 n4:12");
    assert_eq!(console.model.view, View::Faults);
    assert_eq!(console.keys("3e"), []);
    assert!(toast(&console).ends_with("works there"), "{}", toast(&console));
}

#[test]
fn no_command_runs_in_read_only_mode_or_during_playback() {
    let forms = [&form::CUT, &form::LINK, &form::DISK, &form::FREEZE, &form::CLOCK, &form::ADD].map(Action::Form);
    let others = [Action::OnNodes(crate::lists::nodes::TRANSFER), Action::OnNodes(crate::lists::nodes::REMOVE)];
    let of_lists = lists::ALL.iter().flat_map(|list| list.actions).map(|action| Action::OnRows(action.action));
    let actions: Vec<Action> =
        forms.into_iter().chain(others).chain(of_lists.filter(|action| action.changes_cluster(&VERBS))).collect();
    let mut console = split();
    console.model.read_only = true;
    for action in &actions {
        assert_eq!(actions::run_action(&mut console.model, *action), [], "{action:?}");
        assert!(toast(&console).starts_with("read-only"), "{action:?}");
    }
    for verb in VERBS.iter().filter(|verb| verb.changes_cluster()) {
        assert!(console.model.check_verb(verb).is_err_and(|why| why.starts_with("read-only")), "{}", verb.name);
    }
    for line in ["kill n1", "submit echo x", "keys put a b", "down", "user remove a"] {
        assert_eq!(console.enter(line), []);
        assert!(console.model.dialog.is_none() && toast(&console).starts_with("read-only"), "{line}");
    }
    let mut console = split();
    console.keys("p");
    for action in actions {
        assert_eq!(actions::run_action(&mut console.model, action), [], "{action:?}");
        assert!(toast(&console).contains("you are looking at the past"), "{action:?}: {}", toast(&console));
    }
    assert_eq!(console.enter("heal n1:1"), []);
    assert!(console.model.dialog.is_none() && toast(&console).contains("you are looking at the past"));
}

#[test]
fn transfer_and_remove_act_on_the_node_under_the_cursor() {
    let mut console = TestConsole::healthy();
    console.keys("jjT");
    assert_eq!(
        (asked(&console).1.prompt.as_str(), asked(&console).1.undo.as_str()),
        ("Make n3 the leader?", "transfer n2")
    );
    assert_eq!(confirm(&mut console), [run(1, "transfer n3")]);
    console.keys(":remove");
    console.press(KeyCode::Enter);
    give_facts(&mut console, removal(3, Departure::KeepsQuorum));
    assert_eq!(asked(&console).0, "raftdeck remove n3");
    assert_eq!(asked(&console).1.prompt, "Remove n3 from the cluster?");
}

#[test]
fn a_form_toggles_flags_and_completes_names() {
    let mut console = TestConsole::healthy();
    console.keys("D");
    console.press(KeyCode::Down);
    console.keys("x");
    console.keys(" ");
    let words = |console: &TestConsole| match &console.model.dialog {
        Some(Dialog::Form(form)) => form.words().join(" "),
        other => panic!("{other:?}"),
    };
    assert_eq!(words(&console), "disk n1 --full");
    console.keys(" ");
    assert_eq!(words(&console), "disk n1");
    let mut console = TestConsole::healthy();
    console.keys("X");
    console.press(KeyCode::Down);
    (0..40).for_each(|_| drop(console.press(KeyCode::Backspace)));
    console.keys("n4,n");
    console.press(KeyCode::Right);
    assert_eq!(words(&console), "cut n1 / n4,n1 --one-way");
}

#[test]
fn a_form_does_not_suggest_a_removed_node() {
    let mut console = TestConsole::healthy();
    let membership = wire::Membership { voters: (1..=4).collect(), ..Default::default() };
    for id in 1..=4 {
        console.status(wire::NodeStatus { membership: Some(membership.clone()), ..status(id) });
    }
    console.lose(5);
    console.keys("X");
    let Some(Dialog::Form(form)) = &console.model.dialog else { panic!("no form") };
    assert_eq!(form.words().join(" "), "cut n1 / n2,n3,n4 --one-way");
    assert!(!text(&console.model, 120, 40).contains("known: n1 n2 n3 n4 n5"));
}

/// "same as" is followed by a valid command line or not shown.
#[test]
fn a_form_shows_a_command_line_when_it_is_complete() {
    let mut console = TestConsole::healthy();
    let shown =
        |console: &TestConsole| text(&console.model, 120, 40).contains("same as: raftdeck link n1 n2 --loss 5%");
    console.keys(" j W");
    console.press(KeyCode::Down);
    console.press(KeyCode::Down);
    assert!(!text(&console.model, 120, 40).contains("same as"), "{}", text(&console.model, 120, 40));
    console.keys("5");
    assert!(!shown(&console));
    console.keys("%");
    assert!(shown(&console));
}

/// The leader has two queues, of which one may be paused.
fn queues(console: &mut TestConsole, paused: bool) {
    let mail = wire::QueueStatus {
        name: "mail".into(),
        available: 12,
        scheduled: 1,
        running: 3,
        paused,
        ..Default::default()
    };
    let mut raw = status(2);
    raw.queues.push(mail);
    console.status(raw);
}

#[test]
fn marked_jobs_are_retried_after_a_confirmation() {
    let mut console = TestConsole::healthy();
    console.keys("4");
    assert_eq!(console.keys("r"), []);
    assert_eq!(toast(&console), "no row of jobs under the cursor");
    console.list_jobs(jobs());
    assert_eq!(console.confirmed("r"), [run(2, "retry 312")]);
    assert_eq!(console.confirmed("jjj  r"), [run(4, "retry 308 309")]);
    assert!(console.model.listing(&lists::jobs::LIST).marks.is_empty());
    assert_eq!(console.model.shell_command, "raftdeck retry 308 309");
    assert!(console.model.live.chronicle().outages.is_empty(), "the command is no fault");
    // `c` cancels the open job.
    console.press(KeyCode::Enter);
    assert_eq!(console.confirmed("c"), [run(6, &format!("cancel {}", console.cursor()))]);
}

/// The command carries the filter rather than job ids, because the console only knows one page of ids.
#[test]
fn all_jobs_that_match_are_retried_by_one_command() {
    let mut console = TestConsole::healthy();
    console.keys("4");
    console.list_jobs(jobs());
    console.keys("a");
    assert_eq!(toast(&console), "filter the jobs first: press / or f");
    let effects = console.keys("f");
    assert_eq!(asks(&effects, FeedKind::Count).len(), 1);
    let state = wire::JobState::Discarded.into();
    let group =
        wire::JobGroup { state, handler: "count".into(), error: "refused".into(), jobs: 3_000, ..Default::default() };
    let summary = wire::JobSummary { jobs: 3_077, groups: vec![group], ..Default::default() };
    console.answer(&lists::jobs::LIST, FeedKind::Count, lists::jobs::count_table(&summary));
    let screen = text(&console.model, 120, 40);
    assert!(
        screen.contains("   3000  discarded count: refused") && screen.contains("77  in smaller groups"),
        "{screen}"
    );
    let mut discarded = jobs();
    discarded.jobs.retain(|job| job.state == state);
    console.list_jobs(discarded);
    console.keys("a ");
    assert!(toast(&console).ends_with("add !id:308 to the filter"), "{}", toast(&console));
    let effects = console.keys("mar");
    assert_eq!(acts(console.keys("y")), [], "the jobs are counted first");
    let [Effect::Run { command, .. }] = &console.bind_and_confirm(effects)[..] else { panic!("nothing runs") };
    assert_eq!(command.words(), ["retry", "--query", "state:discarded handler:count"]);
    assert!(!console.model.listing(&lists::jobs::LIST).is_all_marked);
}

/// When a list becomes shorter, its cursor moves to the last row.
#[test]
fn a_command_acts_on_the_job_under_the_displayed_cursor() {
    let mut console = TestConsole::healthy();
    let mut page = jobs();
    console.list_jobs(page.clone());
    console.keys("4jjj");
    page.jobs.truncate(1);
    console.list_jobs(page.clone());
    assert_eq!(console.confirmed("r"), [run(2, "retry 312")]);
}

#[test]
fn the_queue_under_the_cursor_is_paused_and_resumed_after_a_confirmation() {
    let mut console = TestConsole::healthy();
    queues(&mut console, false);
    assert_eq!(console.confirmed("5jP"), [run(2, "pause mail")]);
    assert!(!text(&console.model, 80, 24).contains("paused"));

    queues(&mut console, true);
    for (width, height) in [(80, 24), (120, 40)] {
        let screen = text(&console.model, width, height);
        let line = screen.lines().find(|line| line.contains("mail")).unwrap();
        assert!(line.contains("paused"), "{line}");
        assert!(!screen.lines().any(|line| line.contains("default") && line.contains("paused")));
    }
    let Some(Effect::Bind { commands, .. }) = acts(console.keys("aP")).pop() else { panic!("nothing is read") };
    assert!(commands.iter().all(|command| command.verb.name == "pause"), "a paused queue among others stays paused");
    console.press(KeyCode::Esc);
    assert_eq!(console.confirmed("aP"), [run(5, "resume mail")]);
    assert!(console.model.live.chronicle().outages.is_empty(), "the command is no fault");
}

#[test]
fn pausing_needs_a_queue_under_the_cursor() {
    let mut console = TestConsole::healthy();
    for id in 1..=5 {
        console.status(wire::NodeStatus { queues: Vec::new(), ..status(id) });
    }
    assert_eq!(acts(console.keys("5P")), []);
    assert!(console.model.dialog.is_none());
    assert_eq!(toast(&console), "no row of queues under the cursor");
}

#[test]
fn the_confirmation_dialog_changes_the_duration_of_a_fault() {
    let mut console = TestConsole::healthy();
    console.keys("x");
    console.press(KeyCode::Up);
    assert_eq!(asked(&console).0, "raftdeck cut n1 --for 2m");
    (0..9).for_each(|_| drop(console.press(KeyCode::Down)));
    assert_eq!(confirm(&mut console), [run(1, "cut n1 --for 15s")]);
}
