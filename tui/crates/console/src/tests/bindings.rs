//! What each key does to the model, and the effects that it starts.

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use raftdeck_cluster::world::fact::Slot;
use raftdeck_shared::{ids::NodeId, wire};
use raftdeck_text::tone::Tone;

use super::{
    fixture::{TestConsole, UNIX_MS, acts, asks, election, jobs, role, run, seen, set_link, split, status, toast},
    screens::text,
};
use crate::{
    model::{
        Dialog,
        listing::FeedKind,
        msg::{Body, CommandId, Effect},
        view::{Pane, View},
    },
    update::commands,
};

fn events(console: &TestConsole) -> Vec<String> {
    console.model.live.filtered_events(console.model.shows_all_events, None).into_iter().map(|l| l.text).collect()
}

#[test]
fn kill_asks_for_confirmation_and_selects_cancel() {
    let mut console = TestConsole::healthy();
    assert_eq!(console.keys("K"), []);
    assert!(matches!(console.model.dialog, Some(Dialog::Confirm(_))));
    assert_eq!(console.press(KeyCode::Enter), [], "the focus is on Cancel");
    assert!(console.model.dialog.is_none());
    console.keys("K");
    console.press(KeyCode::Tab);
    assert_eq!(console.press(KeyCode::Enter), [run(1, "kill n1")]);
    assert_eq!(events(&console), ["YOU kill n1"]);
    console.tell(Body::Done(CommandId(1), Err("faults are not enabled on n1".into())));
    assert_eq!(toast(&console), "kill n1 failed: faults are not enabled on n1");
    assert!(console.model.pending.is_empty());
}

#[test]
fn a_kill_that_loses_the_quorum_requires_a_typed_phrase() {
    let mut console = split();
    console.keys("K");
    let Some(Dialog::Confirm(confirm)) = console.model.dialog.clone() else { panic!("no dialog") };
    let preview = commands::preview(&console.model, &confirm.command).unwrap().unwrap();
    assert_eq!(preview.now, "n1 n2 n3 connected: 3 of 5 voters, quorum; n4 cut off; n5 down");
    assert_eq!(preview.after, "n2 n3 connected: 2 of 5 voters, NO QUORUM; n4 cut off; n1 n5 down");
    assert_eq!(
        preview.note,
        "No job is accepted until you restart enough of n1 n5. You can restart a node only on its host."
    );
    console.press(KeyCode::Tab);
    console.keys("kill n");
    assert_eq!(console.press(KeyCode::Enter), [], "not the whole phrase");
    assert_eq!(console.keys("1"), []);
    assert_eq!(console.press(KeyCode::Enter), [run(1, "kill n1")]);
}

#[test]
fn a_cut_isolates_the_marked_nodes() {
    let mut console = TestConsole::healthy();
    console.lose(5);
    console.keys(" ");
    console.press(KeyCode::Down);
    console.keys(" x");
    console.press(KeyCode::Up);
    console.press(KeyCode::Tab);
    let effects = console.press(KeyCode::Enter);
    assert_eq!(effects, [run(1, "cut n1,n2 --for 2m")]);
    assert_eq!(events(&console).last().map(String::as_str), Some("YOU cut n1,n2 --for 2m"));
}

#[test]
fn a_cut_needs_two_sides() {
    let mut console = TestConsole::new(1);
    console.keys("x");
    assert!(console.model.dialog.is_none());
    assert!(toast(&console).ends_with("there is none left to cut it from"));
    let mut console = TestConsole::new(5);
    console.keys("x");
    assert!(console.model.dialog.is_none());
    assert_eq!(toast(&console), "neither n1 nor n2 is reachable: nothing was cut");
}

#[test]
fn a_kill_or_cut_is_refused_when_fault_injection_is_off() {
    let mut console = TestConsole::healthy();
    for id in 1..=5 {
        console.status(wire::NodeStatus { faults_enabled: false, ..status(id) });
    }
    for (key, error) in [("K", "n1: fault injection is off"), ("x", "n1: fault injection is off")] {
        console.keys(key);
        assert!(console.model.dialog.is_none());
        assert!(toast(&console).starts_with(error), "{}", toast(&console));
    }
}

#[test]
fn restart_explains_why_it_is_refused() {
    let mut console = TestConsole::healthy();
    assert_eq!(console.keys("H"), [run(1, "heal")]);
    assert_eq!(console.keys("r"), []);
    assert!(toast(&console).contains("not started by `up`"));
    console.model.live.set_local(true);
    console.run_ms += 1_000;
    assert_eq!(console.keys("r"), []);
    assert_eq!(toast(&console), "n1 is already running; `restart --rolling` restarts running nodes");
    console.lose(1);
    console.run_ms += 1_000;
    assert_eq!(console.keys("r"), [run(2, "restart n1")]);
}

#[test]
fn restart_spares_an_unreachable_node_that_the_quorum_needs() {
    let mut console = TestConsole::healthy();
    console.model.live.set_local(true);
    for id in [1, 4, 5] {
        console.lose(id);
    }
    for mut raw in [status(2), status(3)] {
        set_link(&mut raw, 4, wire::LinkState::Down);
        set_link(&mut raw, 5, wire::LinkState::Down);
        console.status(raw);
    }
    assert_eq!(console.keys("r"), []);
    assert!(toast(&console).starts_with("n1 is already running"), "{}", toast(&console));
}

#[test]
fn read_only_mode_refuses_keys_that_change_the_cluster() {
    let mut console = split();
    console.model.read_only = true;
    for key in "KxHrs".chars() {
        assert_eq!(console.press(KeyCode::Char(key)), []);
        assert!(console.model.dialog.is_none());
        assert!(toast(&console).starts_with("read-only"), "{key}");
    }
}

#[test]
fn the_submit_form_completes_handler_names() {
    let mut console = TestConsole::healthy();
    console.keys("sec");
    console.press(KeyCode::Right);
    console.press(KeyCode::Tab);
    console.keys("hello quick k");
    assert_eq!(console.press(KeyCode::Enter), [run(1, "submit echo 'hello quick k'")]);
    console.tell(Body::Output(CommandId(1), "job 313 submitted\n".into()));
    console.tell(Body::Done(CommandId(1), Ok(String::new())));
    assert_eq!((toast(&console), &events(&console)[..]), ("job 313 submitted", &["YOU submit echo".to_owned()][..]));
    console.keys("s");
    assert_eq!(console.press(KeyCode::Enter), []);
    let Some(Dialog::Form(form)) = &console.model.dialog else { panic!("the form was closed") };
    assert_eq!(form.field_errors(&console.model.verbs)[0].as_deref(), Some("must be filled in"));
}

#[test]
fn control_c_quits_in_every_state() {
    for keys in ["", "K", "s", "?", ":", "/", "p"] {
        let mut console = split();
        console.keys(keys);
        let control_c = KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL);
        console.model.keys.set("quit", &[], |_| false).unwrap();
        console.model.keys.set("suspend", &[], |_| false).unwrap();
        let control_z = KeyEvent::new(KeyCode::Char('z'), KeyModifiers::CONTROL);
        assert_eq!(console.tell(Body::Key(control_z)), [Effect::Suspend], "the config file cannot disable it");
        if console.model.dialog.is_some() {
            assert_eq!(console.tell(Body::Key(control_c)), [], "it closes the dialog of {keys:?}");
        }
        assert_eq!(console.tell(Body::Key(control_c)), [Effect::Quit], "after {keys:?}");
    }
}

#[test]
fn the_event_list_and_the_log_stop_following_when_scrolled() {
    let mut console = TestConsole::healthy();
    election().into_iter().for_each(|o| console.observe(o));
    console.press(KeyCode::BackTab);
    console.press(KeyCode::Up);
    assert!(console.model.events_pane_end.is_some());
    console.keys("G");
    assert_eq!(console.model.events_pane_end, None);
    console.press(KeyCode::BackTab);
    console.press(KeyCode::BackTab);
    console.press(KeyCode::Left);
    assert_eq!(console.model.logs_pane_end.map(|i| i.0), Some(1842));
    console.press(KeyCode::Right);
    assert_eq!(console.model.logs_pane_end, None);
}

#[test]
fn tab_cycles_through_the_panes() {
    let mut console = TestConsole::healthy();
    let mut seen = Vec::new();
    for _ in 0..4 {
        seen.push(console.model.focus);
        console.press(KeyCode::Tab);
    }
    assert_eq!(seen, [Pane::Nodes, Pane::Logs, Pane::Links, Pane::Events]);
    console.press(KeyCode::BackTab);
    assert_eq!(console.model.focus, Pane::Events);
}

#[test]
fn a_toast_disappears_and_needs_no_further_tick() {
    let mut console = TestConsole::healthy();
    assert!(console.model.tick_interval().is_none(), "an idle, healthy cluster needs no tick");
    console.model.notify(Tone::Good, "done");
    assert!(console.model.tick_interval().is_some());
    console.run_ms += 60_000;
    console.tell(Body::Tick);
    assert!(console.model.toast.is_none() && console.model.tick_interval().is_none());
}

#[test]
fn the_palette_runs_commands_and_names_errors() {
    let mut console = split();
    console.keys(":kill n2");
    console.press(KeyCode::Enter);
    assert!(matches!(&console.model.dialog, Some(Dialog::Confirm(_))), "{:?}", console.model.toast);
    console.press(KeyCode::Esc);
    console.keys(":hea");
    assert_eq!(console.press(KeyCode::Enter), [run(1, "heal")]);
    console.keys(":kill n9");
    console.press(KeyCode::Enter);
    assert_eq!(toast(&console), "no node \"n9\": the cluster has n1, n2, n3, n4, n5");
    console.keys(":xyzzy");
    console.press(KeyCode::Enter);
    assert_eq!(toast(&console), "no such command: xyzzy");
    console.keys("?zoom");
    console.press(KeyCode::Enter);
    assert!(console.model.zoom);
    console.model.read_only = true;
    for text in [":kill n2", ":heal", ":cut n1"] {
        console.keys(text);
        assert_eq!(console.press(KeyCode::Enter), [], "{text}");
        assert!(console.model.dialog.is_none(), "{text}");
        console.model.dialog = None;
    }
}

#[test]
fn the_cursor_stays_on_its_node_when_the_order_changes() {
    let mut console = TestConsole::healthy();
    console.keys("jjj");
    assert_eq!(console.model.cursor, 3);
    console.keys("k");
    assert_eq!(console.model.cursor, 2);
    console.keys(":sort role");
    console.press(KeyCode::Enter);
    assert_eq!(console.model.cursor, 2, "the cursor is still on the same node");
    console.keys("g");
    assert_eq!(console.model.cursor, 1, "the leader is first");
    console.keys("O");
    console.keys("G");
    assert_eq!(console.model.cursor, 1, "the leader is last in reverse order");
}

#[test]
fn a_filter_applies_while_it_is_typed_and_esc_clears_it() {
    let mut console = TestConsole::healthy();
    election().into_iter().for_each(|o| console.observe(o));
    let shown = |console: &TestConsole| {
        console.model.live.filtered_events(console.model.shows_all_events, console.model.filter()).len()
    };
    assert_eq!(shown(&console), 6);
    console.keys("/votes");
    assert_eq!(shown(&console), 4);
    console.keys(" node:n4");
    console.press(KeyCode::Enter);
    assert_eq!((shown(&console), console.model.dialog.is_none()), (0, true), "n4 refused its vote, which is hidden");
    console.press(KeyCode::Esc);
    assert_eq!(shown(&console), 6);
}

#[test]
fn an_invalid_filter_is_explained_and_the_last_valid_one_stays() {
    let mut console = TestConsole::healthy();
    election().into_iter().for_each(|o| console.observe(o));
    let shown = |console: &TestConsole| {
        console.model.live.filtered_events(console.model.shows_all_events, console.model.filter()).len()
    };
    console.keys("/votes");
    assert_eq!(shown(&console), 4);
    for typed in [" term>", "abc"] {
        console.keys(typed);
        assert_eq!(shown(&console), 4, "`votes` is the last valid filter");
        let screen = super::screens::text(&console.model, 100, 30);
        let prompt = screen.lines().last().unwrap_or_default();
        assert!(prompt.contains("is not a filter: expected term:6, term>6 or term<6"), "{prompt}");
    }
    console.press(KeyCode::Enter);
    assert!(console.model.dialog.is_some(), "the prompt stays open");
    (0..3).for_each(|_| drop(console.press(KeyCode::Backspace)));
    console.keys("99");
    assert_eq!(shown(&console), 0);
    console.press(KeyCode::Enter);
    assert!(console.model.dialog.is_none());
    console.keys(":filter state:flying");
    console.press(KeyCode::Enter);
    assert_eq!(shown(&console), 0, "`state:` is a field of jobs, so events are searched for the text");
    console.keys("4:filter state:flying");
    console.press(KeyCode::Enter);
    assert!(toast(&console).starts_with("\"flying\" is not a job state; the states are "), "{}", toast(&console));
    assert!(console.model.filter().is_none());
}

#[test]
fn copy_takes_the_command_of_the_open_dialog() {
    let mut console = TestConsole::healthy();
    assert_eq!(console.keys("y"), [Effect::Copy("n1 127.0.0.1:7101".into())]);
    console.model.flags = vec!["--dir".into(), "/c".into()];
    console.keys("K");
    assert_eq!(console.keys("c"), [Effect::Copy("raftdeck kill n1 --dir /c".into())]);
    assert!(console.model.dialog.is_some(), "the dialog stays open");
}

#[test]
fn y_means_yes_and_n_means_no() {
    let mut console = TestConsole::healthy();
    assert_eq!(console.keys("Kn"), []);
    assert_eq!((toast(&console), console.model.dialog.is_none()), ("cancelled: nothing was done", true));
    assert_eq!(console.keys("Ky"), [run(1, "kill n1")]);
    let mut console = split();
    assert_eq!(console.keys("Ky"), []);
    assert!(console.model.dialog.is_some(), "a kill that loses the quorum asks for a phrase");
}

#[test]
fn esc_goes_back_through_the_views() {
    let mut console = TestConsole::healthy();
    console.press(KeyCode::Enter);
    assert_eq!(console.model.view, View::Log);
    console.press(KeyCode::Esc);
    assert_eq!(console.model.view, View::Cluster);
    console.keys("34254");
    let mut views = Vec::new();
    for _ in 0..4 {
        console.press(KeyCode::Esc);
        views.push(console.model.view);
    }
    assert_eq!(views, [View::Queues, View::Cluster, View::History, View::Cluster]);
    console.keys("16/n1");
    console.press(KeyCode::Enter);
    console.press(KeyCode::Esc);
    assert_eq!((console.model.view, console.model.filter().is_none()), (View::Log, true), "first the filter ends");
    console.keys("1p");
    assert!(console.model.playback.is_some());
    (0..3).for_each(|_| drop(console.press(KeyCode::Esc)));
    assert!(console.model.playback.is_none(), "at last, the present is shown");
}

#[test]
fn the_cursor_begins_on_the_leader_and_stays_there() {
    let mut console = TestConsole::new(5);
    console.model.is_cursor_placed = false;
    (1..=5).for_each(|id| console.snapshot(status(id)));
    console.tell(Body::Tick);
    assert_eq!(console.model.cursor, 1);
    console.status(wire::NodeStatus { term: 8, role: wire::Role::Leader.into(), ..status(3) });
    console.tell(Body::Tick);
    assert_eq!(console.model.cursor, 1, "it does not move to another leader");
}

#[test]
fn errors_in_the_config_file_are_shown_one_after_the_other() {
    let mut console = TestConsole::healthy();
    console.model.notices = vec!["c.toml:1: a".into(), "c.toml:2: b".into()];
    console.tell(Body::Tick);
    assert_eq!(toast(&console), "c.toml:1: a");
    console.run_ms += 60_000;
    console.tell(Body::Tick);
    assert_eq!(toast(&console), "c.toml:1: a", "a failure stays until the next key");
    console.press(KeyCode::Down);
    console.tell(Body::Tick);
    assert_eq!(toast(&console), "c.toml:2: b");
}

#[test]
fn an_open_view_requests_its_data_once_a_second() {
    let mut console = TestConsole::healthy();
    assert_eq!(asks(&console.keys("4"), FeedKind::Rows).len(), 1);
    assert!(console.model.tick_interval().is_some());
    console.run_ms = 1_000;
    assert_eq!(console.tell(Body::Tick), [], "the question is still open");
    assert_eq!(asks(&console.list_jobs(jobs()), FeedKind::Rows).len(), 1);
    console.list_jobs(jobs());
    console.run_ms = 1_400;
    assert_eq!(console.tell(Body::Tick), []);
    console.run_ms = 2_000;
    assert_eq!(asks(&console.tell(Body::Tick), FeedKind::Rows).len(), 1);
    let log = |node: u64| Effect::ReadLog {
        slot: Slot(node as usize - 1),
        id: NodeId(node),
        api: format!("127.0.0.1:710{node}"),
    };
    assert_eq!(console.keys("6"), [log(1)]);
    assert_eq!(console.press(KeyCode::Tab), [log(2)]);
    console.tell(Body::Log(Slot(0), Ok(vec!["a late reply of another node".into()])));
    assert!(console.model.browse.log.lines.is_empty());
    console.keys("1");
    console.run_ms = 5_000;
    assert_eq!(console.tell(Body::Tick), []);
    console.keys("p4");
    assert_eq!(console.tell(Body::Tick), [], "playback sends no requests");
}

#[test]
fn marked_jobs_are_cancelled_together_after_a_confirmation() {
    let mut console = TestConsole::healthy();
    console.keys("4");
    assert_eq!(console.keys("c"), []);
    assert_eq!(toast(&console), "no row of jobs under the cursor");
    console.list_jobs(jobs());
    console.keys("/queue:mail");
    console.press(KeyCode::Enter);
    assert!(console.draw(80, 24).contains("loading"), "the nodes have not answered yet");
    let mut of_mail = jobs();
    of_mail.jobs.retain(|job| job.queue == "mail");
    console.list_jobs(of_mail);
    assert_eq!(console.confirmed("  c"), [run(2, "cancel 309 312")]);
    console.keys("k");
    console.press(KeyCode::Enter);
    assert_eq!(console.model.query(&crate::lists::jobs::LIST, FeedKind::Details).from, "309");
    assert_eq!(console.model.view, View::Page);
    console.press(KeyCode::Esc);
    assert_eq!(console.model.view, View::Jobs);
}

/// A screen that is too small does not show dialogs, so a key could confirm a kill unseen.
#[test]
fn a_screen_that_is_too_small_accepts_only_quit() {
    let mut console = TestConsole::healthy();
    console.tell(Body::Resize(40, 10));
    let before = (console.model.view, console.model.focus, console.model.cursor);
    for effects in [console.keys("4jK"), console.press(KeyCode::Tab), console.press(KeyCode::Enter), console.keys("H")]
    {
        assert!(effects.is_empty(), "{effects:?}");
    }
    console.tell(Body::Wheel(3));
    assert_eq!((console.model.view, console.model.focus, console.model.cursor), before);
    assert!(console.model.dialog.is_none());
    assert_eq!(console.keys("q"), [Effect::Quit]);
    console.tell(Body::Resize(120, 40));
    console.keys("K");
    assert!(console.model.dialog.is_none(), "the larger screen is not drawn yet");
    console.model.set_screen_size(120, 40);
    console.run_ms += 1_000;
    console.keys("K");
    assert!(console.model.dialog.is_some());
    console.tell(Body::Resize(59, 40));
    console.tell(Body::Paste("kill n1".into()));
    assert_eq!(
        [console.press(KeyCode::Tab), console.press(KeyCode::Enter)],
        [[], []],
        "the dialog is no longer visible"
    );
    assert_eq!(console.keys("q"), [Effect::Quit]);
    console.model.set_screen_size(59, 40);
    assert_eq!(console.press(KeyCode::Enter), []);
    console.model.set_screen_size(60, 16);
    console.press(KeyCode::Tab);
    assert_eq!(console.press(KeyCode::Enter), [run(1, "kill n1")], "the dialog is still open");
}

/// The palette runs a similar command only after it was selected.
#[test]
fn the_palette_refuses_an_unknown_command() {
    let mut console = TestConsole::healthy();
    for typed in ["noeds", "halt", "rm", "reset", "ex", "lk", "heall", "leader"] {
        console.keys(":");
        console.keys(typed);
        assert_eq!(console.press(KeyCode::Enter), [], "{typed}");
        assert!(console.model.dialog.is_none(), "{typed}");
        assert_eq!(toast(&console), format!("no such command: {typed}"));
    }
    console.keys(":");
    assert_eq!(console.press(KeyCode::Enter), []);
    assert!(console.model.dialog.is_none(), "an empty line opens no dialog");
    console.keys(":until");
    assert_eq!(console.press(KeyCode::Enter), []);
    assert!(toast(&console).starts_with("until needs an argument: election, leader"), "{}", toast(&console));
    console.keys(":hl");
    console.press(KeyCode::Down);
    let found = console.press(KeyCode::Enter);
    assert_eq!(found, [run(1, "heal")], "the selected row runs");
    console.keys(":hll");
    console.press(KeyCode::Down);
    console.press(KeyCode::Backspace);
    assert_eq!(console.press(KeyCode::Enter), [], "typing clears the selection");
    for (typed, effect) in
        [("exit", Effect::Quit), ("quit", Effect::Quit), ("REPAINT", Effect::Repaint), ("du", Effect::Screenshot)]
    {
        let mut console = TestConsole::healthy();
        console.keys(":");
        console.keys(typed);
        assert_eq!(console.press(KeyCode::Enter), [effect], "{typed}");
    }
}

#[test]
fn marks_are_cleared_by_esc_by_another_view_and_by_a_command() {
    let footer = |console: &TestConsole| text(&console.model, 80, 24).lines().last().unwrap_or_default().to_owned();
    let marked = || {
        let mut console = TestConsole::healthy();
        console.press(KeyCode::Char(' '));
        console.press(KeyCode::Down);
        console.press(KeyCode::Char(' '));
        assert!(footer(&console).contains(" 2 marked "), "{}", footer(&console));
        console
    };
    let mut console = marked();
    console.press(KeyCode::Esc);
    assert!(console.model.marked.is_empty() && !footer(&console).contains("marked"));
    let mut console = marked();
    console.keys("4");
    assert!(console.model.marked.is_empty() && !footer(&console).contains("marked"));
    let mut console = marked();
    console.keys("K");
    console.press(KeyCode::Tab);
    console.press(KeyCode::Enter);
    assert!(!console.model.pending.is_empty() && console.model.marked.is_empty(), "the kill has started");
}

/// The leader replies with the newest jobs only, so it must apply the filter itself.
#[test]
fn the_filter_for_jobs_is_sent_to_the_leader() {
    let mut console = TestConsole::healthy();
    let mut raw = status(2);
    raw.queues.push(wire::QueueStatus { name: "Mail".into(), completed: 1_500, ..Default::default() });
    console.status(raw);
    // The second row is the queue Mail.
    console.keys("5j");
    let effects = console.press(KeyCode::Enter);
    let [(_, request)] = &asks(&effects, FeedKind::Rows)[..] else { panic!("{effects:?}") };
    assert_eq!((console.model.view, &*request.query.filter.text), (View::Jobs, "queue:Mail"));
    assert_eq!(asks(&effects, FeedKind::Count).len(), 1);
}

#[test]
fn the_list_of_jobs_continues_on_the_next_page() {
    let mut console = TestConsole::healthy();
    console.keys("4");
    let first = wire::ListReply { next_before: 301, ..jobs() };
    console.list_jobs(first.clone());
    let from = |effects: &[Effect]| {
        Vec::from_iter(asks(effects, FeedKind::Rows).into_iter().map(|(_, request)| request.query.from))
    };
    assert_eq!(console.keys("G"), []);
    assert_eq!(from(&console.keys("jj")), ["<301"]);
    console.list_jobs(wire::ListReply {
        jobs: Vec::from_iter([300, 299].map(|id| wire::Job { id, ..Default::default() })),
        ..Default::default()
    });
    assert_eq!(console.cursor(), "300");
    assert_eq!(from(&console.keys("k")), [""]);
    console.list_jobs(first);
    assert_eq!((console.cursor(), acts(console.keys("k"))), ("301".into(), vec![]));
}

#[test]
fn a_new_word_is_added_to_the_filter() {
    let mut console = TestConsole::healthy();
    console.keys("4/queue:mail");
    console.press(KeyCode::Enter);
    console.keys("/state:discarded");
    console.press(KeyCode::Enter);
    assert_eq!(console.model.filter().map(|filter| filter.text.as_str()), Some("queue:mail state:discarded"));
}

#[test]
fn esc_returns_from_the_log_to_the_cluster() {
    let mut console = TestConsole::healthy();
    console.press(KeyCode::Enter);
    assert_eq!(console.model.view, View::Log);
    console.press(KeyCode::Esc);
    assert_eq!(console.model.view, View::Cluster);
}

/// A node that is cut off requests pre-votes twice a second, but those do not count as elections.
#[test]
fn a_jump_to_the_previous_election_skips_pre_votes() {
    let mut console = TestConsole::healthy();
    let changes = |seq, at, new: wire::Role| seen(seq, 4, UNIX_MS + at, 7, role(new, None));
    console.run_ms = 100;
    console.keys("H");
    for seq in 1..=20 {
        console.run_ms = 500 * seq;
        console.observe(changes(seq, 500 * seq, wire::Role::PreCandidate));
    }
    console.keys("{");
    assert_eq!(console.model.shown().now.run_ms, 100, "the heal before the pre-votes");
}

/// The header counts the same waiting jobs as the table of queues, delayed ones too.
/// It does not warn of discarded jobs, which may have been purged.
#[test]
fn the_header_counts_jobs_like_the_table() {
    let mut console = TestConsole::healthy();
    let mut raw = status(2);
    (raw.queues[0].available, raw.queues[0].scheduled, raw.queues[0].discarded) = (17, 3, 5);
    console.status(raw);
    console.keys("4");
    let header = |width| String::from_iter(text(&console.model, width, 24).lines().take(2));
    assert!(
        [80, 120, 200]
            .iter()
            .all(|width| header(*width).contains("20 waiting") && !header(*width).contains("discarded")),
        "{}\n{}",
        header(120),
        header(80)
    );
}

/// Regression: term 10 was shown as `[0]`, and 11 as `1`.
#[test]
fn terms_with_two_digits_are_shown_in_full() {
    let mut console = TestConsole::healthy();
    for id in [1, 2, 3, 4, 5, 1, 2] {
        console.run_ms += 1_000;
        let mut raw = wire::NodeStatus { term: 11, ..status(id) };
        raw.log_tail.iter_mut().for_each(|cell| cell.term = if cell.index > 1835 { 11 } else { 10 });
        console.status(raw);
    }
    console.run_ms = 20_000;
    console.press(KeyCode::Tab);
    let screen = text(&console.model, 120, 40);
    assert!(screen.contains(" t10   t11 ") && screen.contains("term 11"), "{screen}");
    assert!(screen.contains("follower    11"), "{screen}");
}

/// The process of a removed node may continue to run.
#[test]
fn a_removed_node_that_still_runs_is_not_shown_as_a_follower() {
    let mut console = TestConsole::healthy();
    let membership = wire::Membership { voters: (1..=4).collect(), ..Default::default() };
    for id in 1..=4 {
        console.status(wire::NodeStatus { membership: Some(membership.clone()), commit: 1842, ..status(id) });
    }
    let screen = text(&console.model, 120, 40);
    let n5 = screen.lines().find(|line| line.contains(" n5 ")).unwrap_or_default();
    assert!(n5.contains("removed") && !n5.contains("follower"), "{n5}");
}
