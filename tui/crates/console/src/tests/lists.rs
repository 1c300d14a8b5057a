//! What all lists have: a cursor that stays, filter, sort, marks, pages of details, the age of their data, and the mouse.

use crossterm::event::KeyCode;
use raftdeck_shared::wire;

use super::{
    fixture::{TestConsole, UNIX_MS, VERBS, acts, asks, job, jobs, run, split, status, toast},
    screens::answer_flow,
};
use crate::{
    lists::{self, declaration::ListAction, row::Table},
    model::{
        Dialog,
        bindings::{self, Action},
        form::Form,
        listing::FeedKind,
        msg::{Body, Effect},
        view::View,
    },
};

fn page(ids: impl IntoIterator<Item = u64>) -> wire::ListReply {
    let jobs: Vec<_> = ids.into_iter().map(|id| wire::Job { id, ..jobs().jobs[0].clone() }).collect();
    wire::ListReply { more: true, next_before: jobs.last().map_or(0, |job| job.id), jobs, ..Default::default() }
}

#[test]
fn each_list_is_in_a_view_and_each_command_of_it_is_a_verb() {
    for list in lists::ALL {
        assert!(
            View::containing(list).lists().any(|known| known == *list)
                && (list.read.is_some() || list.local_rows.is_some()),
            "{}",
            list.name
        );
        for action in list.actions {
            if let Some(verb) = action.action.verb() {
                assert!(VERBS.named(verb).is_some(), "{verb}");
            }
        }
        let mut console = TestConsole::healthy();
        console.enter(list.name);
        assert_eq!(console.model.list(), Some(*list));
    }
}

#[test]
fn the_cursor_stays_on_its_job_when_newer_ones_arrive() {
    let mut console = TestConsole::healthy();
    console.keys("4");
    console.list_jobs(page([3, 2, 1]));
    console.list_jobs(page([4, 3, 2]));
    assert_eq!(console.cursor(), "3");
    console.list_jobs(page((3..=30).rev()));
    assert_eq!(console.cursor(), "30", "until it is moved, the newest rows stay in view");
    console.list_jobs(page([4, 3, 2]));
    console.keys("j");
    console.list_jobs(page([5, 4, 3]));
    assert_eq!(console.cursor(), "3");

    let effects = console.list_jobs(page([9, 8, 7]));
    assert_eq!(
        (console.cursor(), &*asks(&effects, FeedKind::Rows)[0].1.query.from),
        ("3".into(), "5"),
        "its page is held"
    );
    console.list_jobs(page([5, 4, 3, 2]));
    assert_eq!(console.confirmed("c"), [run(2, "cancel 3")]);
    console.keys("g");
    console.list_jobs(page([9, 8, 7]));
    assert_eq!(console.cursor(), "9");
}

#[test]
fn data_that_is_older_than_two_seconds_says_so() {
    let mut console = TestConsole::healthy();
    console.keys("4");
    console.list_jobs(jobs());
    for (run_ms, says) in [(2_000, false), (2_100, true)] {
        console.run_ms = run_ms;
        console.tell(Body::Tick);
        assert_eq!(console.draw(80, 24).contains("s old"), says);
    }
    console.tell(Body::Table("jobs", FeedKind::Rows, Default::default(), Err("no leader".into())));
    let screen = console.draw(80, 24);
    assert!(screen.contains("2.1s old: no leader") && screen.contains(" 312 "), "{screen}");
    console.keys("8");
    answer_flow(&mut console);
    assert!(!console.draw(80, 24).contains("s old"));
}

fn with_queues(names: &[(&str, u64)]) -> TestConsole {
    let mut console = TestConsole::healthy();
    let queue =
        |&(name, available): &(&str, u64)| wire::QueueStatus { name: name.into(), available, ..Default::default() };
    console.status(wire::NodeStatus { queues: names.iter().map(queue).collect(), ..status(2) });
    console.keys("5");
    console
}

#[test]
fn a_list_is_filtered_and_sorted_and_its_marked_rows_get_a_command_each() {
    let mut console = with_queues(&[("-odd", 1), ("mail", 30), ("reports", 200)]);
    let ids = |console: &TestConsole| {
        Vec::from_iter(console.model.listed(&lists::queues::LIST).rows().map(|row| row.id.clone()))
    };
    console.keys("joo");
    assert_eq!(
        (ids(&console), console.cursor()),
        (["reports", "mail", "-odd"].map(String::from).into(), "mail".into())
    );
    console.enter("filter available<100");
    assert_eq!(ids(&console), ["mail", "-odd"]);
    assert_eq!(console.confirmed("aP"), [run(2, "pause -- -odd"), run(3, "pause mail")]);
    console.keys("3m/");
    assert_eq!((toast(&console), console.model.dialog.is_none()), ("this view has nothing to filter", true));
}

#[test]
fn one_key_runs_a_schedule() {
    let mut console = TestConsole::healthy();
    console.keys("8");
    answer_flow(&mut console);
    let asked = console.keys("r");
    assert_eq!(console.bind_and_confirm(asked), [run(2, "schedule run report")]);
}

#[test]
fn schedules_limits_and_workers_have_their_actions() {
    let mut console = TestConsole::healthy();
    console.keys("8");
    answer_flow(&mut console);
    let asked = console.keys("P");
    assert_eq!(console.bind_and_confirm(asked), [run(2, "schedule pause report")]);
    console.keys("je0");
    let asked = console.press(KeyCode::Enter);
    assert_eq!(console.bind_and_confirm(asked), [run(4, "limit mail --running 50")]);
    assert_eq!(console.confirmed("jjP"), [run(6, "quiet --off w1")]);
}

#[test]
fn a_key_is_edited_only_if_nothing_of_it_would_be_lost() {
    let mut console = TestConsole::healthy();
    console.enter("keys");
    let key = |key: &'static str, value: Option<&'static str>, lease| wire::KeyRow {
        whole_key: key.into(),
        whole_value: value.map(Into::into),
        lease,
        ..Default::default()
    };
    let keys = vec![
        key("a b", Some(" x"), 0),
        key("long", None, 0),
        key("binary", Some("1\0"), 0),
        key("leased", Some("x"), 7),
        key("lines", Some("-a\nb"), 0),
    ];
    console.answer(
        &lists::keys::LIST,
        FeedKind::Rows,
        lists::keys::table(&wire::KeysSummary { keys, ..Default::default() }),
    );
    console.keys("e!");
    let asked = console.press(KeyCode::Enter);
    assert_eq!(console.bind_and_confirm(asked), [run(2, "keys put 'a b' ' x!' --if-revision 0")]);
    for _ in 0..3 {
        console.keys("je");
        assert!(
            console.model.dialog.is_none() && toast(&console).starts_with("this cannot be edited here"),
            "{}",
            toast(&console)
        );
    }
    console.keys("je!");
    let asked = console.press(KeyCode::Enter);
    assert_eq!(console.bind_and_confirm(asked), [run(4, "keys put lines '-a\nb!' --if-revision 0")]);
}

#[test]
fn the_page_of_a_job_has_its_time_and_all_its_output() {
    let mut console = TestConsole::healthy();
    console.enter("job 312");
    let result: String = (1..=3000).map(|line| format!("line-{line}\n")).collect();
    let job = wire::Job { payload: r#"{"to":"a"}"#.into(), result: result.clone().into(), ..job() };
    console.answer(&lists::jobs::LIST, FeedKind::Details, lists::jobs::details_table(job.clone(), UNIX_MS));
    let screen = console.draw(80, 40);
    assert!(
        screen.contains("  \"to\": \"a\"") && screen.contains("line-1 ") && screen.contains("more below"),
        "{screen}"
    );
    console.keys("G");
    assert!(console.draw(80, 24).contains("line-3000"));
    console.keys("k");
    assert!(!console.draw(80, 24).contains("line-3000"));
    assert_eq!(acts(console.keys("y")), [Effect::Copy(result)]);

    console.keys("g");
    let waiting = wire::Job { state: wire::JobState::Scheduled.into(), run_at_ms: 1_935_817_689_000, ..job };
    console.answer(&lists::jobs::LIST, FeedKind::Details, lists::jobs::details_table(waiting, UNIX_MS));
    assert!(console.draw(80, 24).contains("runs at      2031-05-06 07:08:09 UTC, in 2404d"));
    console.enter("job 999");
    let query = console.model.query(&lists::jobs::LIST, FeedKind::Details);
    console.tell(Body::Table("jobs", FeedKind::Details, query, Err("job 999: no such job".into())));
    let screen = console.draw(80, 24);
    assert!(screen.contains("no such job") && !screen.contains("loading") && !screen.contains("line-1"), "{screen}");
}

/// Clicks on the last occurrence of `text` on the screen.
fn click(console: &mut TestConsole, text: &str) -> Vec<Effect> {
    let screen = console.draw(120, 40);
    let places =
        screen.lines().zip(0..).filter_map(|(line, row)| Some((line[..line.find(text)?].chars().count(), row)));
    let (column, row) = places.last().unwrap_or_else(|| panic!("no {text:?} in\n{screen}"));
    acts(console.tell(Body::Click(column as u16, row)))
}

#[test]
fn a_click_selects_and_the_next_one_opens() {
    let mut console = TestConsole::healthy();
    click(&mut console, "n3  follower");
    click(&mut console, "K kill");
    assert_eq!(click(&mut console, "Do it"), [run(1, "kill n3")]);
    click(&mut console, "4 Jobs");
    console.list_jobs(jobs());
    click(&mut console, "309  ! retryable");
    assert_eq!((console.model.view, console.cursor()), (View::Jobs, "309".into()));
    click(&mut console, "attempt  age");
    assert_eq!(console.model.listed(&lists::jobs::LIST).get(0).unwrap().id, "312");
    click(&mut console, "309  ! retryable");
    assert_eq!(console.model.view, View::Page);
}

#[test]
fn a_viewer_is_named_and_is_offered_only_what_it_may_do() {
    let mut console = TestConsole::healthy();
    let caller = wire::Origin { user: "ann".into(), role: "viewer".into(), ..Default::default() };
    console.snapshot(wire::NodeStatus { caller: Some(caller), ..status(1) });
    let screen = console.draw(80, 24);
    assert!(screen.contains("demo-5") && screen.contains("ann (viewer)") && !screen.contains("K kill"), "{screen}");
    console.keys("K");
    assert_eq!(
        (toast(&console), console.model.dialog.is_none()),
        ("kill needs the role admin, and ann is viewer", true)
    );
    assert_eq!(console.enter("users"), []);
    assert!(console.draw(80, 24).contains("users needs the role admin"));
    assert!(console.model.live.nodes[0].last_status().unwrap().caller.is_none(), "a recording does not name the user");
}

#[test]
fn the_help_begins_with_the_keys_of_the_view() {
    let mut console = TestConsole::healthy();
    console.keys("4");
    console.answer(&lists::jobs::LIST, FeedKind::Rows, Table::default());
    console.keys("?");
    assert!(matches!(console.model.dialog, Some(Dialog::Palette(_))));
    let screen = console.draw(80, 24);
    assert!(
        screen.lines().skip_while(|line| !line.contains("Keys (")).nth(1).unwrap().contains("cancel")
            && !screen.contains("kill"),
        "{screen}"
    );
}

#[test]
fn a_partition_has_sides_and_a_quorum_without_a_spare_vote_says_so() {
    let screen = split().draw(160, 40);
    let cut_off = Vec::from_iter(screen.lines().filter(|line| line.contains("cut off,")));
    assert!(
        matches!(cut_off[..], [row] if row.contains(" n4 ")) && screen.contains("one more failure stops it"),
        "{screen}"
    );
}

#[test]
fn a_small_screen_keeps_the_leader_and_the_node_that_is_down() {
    let mut console = TestConsole::new(20);
    for id in 1..=20 {
        let role = if id == 20 { wire::Role::Leader } else { wire::Role::Follower }.into();
        console.snapshot(wire::NodeStatus { role, leader: 20, voters: (1..=20).collect(), ..status(id) });
    }
    console.lose(13);
    console.enter("sort name");
    for (keys, row) in [("", "{}  "), ("\t\t", "│ {}")] {
        for key in keys.chars() {
            console.press(if key == '\t' { KeyCode::Tab } else { KeyCode::Char(key) });
        }
        let screen = console.draw(80, 24);
        let body = String::from_iter(screen.lines().skip(2));
        assert!(["n20", "n13"].iter().all(|name| body.contains(&row.replace("{}", name))), "{screen}");
    }
}

#[test]
fn a_node_that_was_removed_is_not_announced() {
    let mut console = TestConsole::new(3);
    let address = |node: u64| wire::MemberAddress {
        node,
        name: format!("n{node}"),
        api: format!("127.0.0.1:710{node}"),
        ..Default::default()
    };
    let membership = Some(wire::Membership { voters: (1..=3).collect(), ..Default::default() });
    console.snapshot(wire::NodeStatus { membership, known: (1..=4).map(address).collect(), ..status(2) });
    assert_eq!((console.model.live.nodes.len(), console.model.live.events.is_empty()), (3, true));
}

#[test]
fn a_new_filter_removes_the_marks() {
    let mut console = with_queues(&[("mail", 30), ("reports", 200)]);
    console.keys("a");
    console.enter("filter rep");
    assert_eq!(console.confirmed("P"), [run(2, "pause reports")]);
}

#[test]
fn a_queue_opens_its_own_jobs_and_not_those_of_one_that_differs_in_case() {
    let mut console = with_queues(&[("Q1", 1), ("q1", 1)]);
    console.keys("j");
    let effects = console.press(KeyCode::Enter);
    let [(_, request)] = &asks(&effects, FeedKind::Rows)[..] else { panic!("{effects:?}") };
    assert_eq!(request.query.filter.query.queues(), ["q1"]);
}

fn page_of_one_job(more: bool) -> wire::ListReply {
    let jobs = vec![wire::Job { id: 7, queue: "mail".into(), ..Default::default() }];
    wire::ListReply { jobs, more, next_before: 7, scanned: 900, ..Default::default() }
}

#[test]
fn a_long_search_shows_its_progress_and_goes_on_until_the_filter_is_cleared() {
    let mut console = TestConsole::healthy();
    console.keys("4");
    console.list_jobs(page_of_one_job(false));
    console.enter("filter payload:1042");
    assert!(console.model.row().is_none(), "the rows before may not match");
    let unfinished = || lists::jobs::unfinished_table(page_of_one_job(true).into(), 0);
    let effects = console.answer(&lists::jobs::LIST, FeedKind::Rows, unfinished());
    assert_eq!(
        asks(&effects, FeedKind::Rows)[0].1.partial_reply.as_ref().map(|partial_reply| partial_reply.next_before),
        Some(7)
    );
    assert!(console.draw(80, 24).contains("searching: 1 found in 900 jobs (esc stops)"));
    let searched = console.model.query(&lists::jobs::LIST, FeedKind::Rows);
    console.press(KeyCode::Esc);
    let effects = console.tell(Body::Table("jobs", FeedKind::Rows, searched, Ok(unfinished().into())));
    assert_eq!(asks(&effects, FeedKind::Rows)[0].1.partial_reply, None);
}

#[test]
fn one_page_of_several_is_not_sorted_and_a_group_that_is_down_is_named() {
    let mut console = TestConsole::healthy();
    console.keys("4");
    console.list_jobs(wire::ListReply { unavailable_groups: vec![3], ..page_of_one_job(true) });
    console.enter("sort ran");
    let screen = console.draw(80, 24);
    assert!(screen.contains("not sorted: there are other pages") && !screen.contains("by ran"), "{screen}");
    assert!(screen.contains("group g3 does not answer: its jobs are left out"), "{screen}");
}

#[test]
fn the_log_is_that_of_the_node_under_the_cursor() {
    let mut console = TestConsole::healthy();
    console.enter("log n1");
    console.tell(Body::Log(raftdeck_cluster::world::fact::Slot(0), Ok(vec!["only in n1".into()])));
    assert!(console.draw(80, 24).contains("only in n1"));
    console.enter("node n2");
    assert!(!console.draw(80, 24).contains("only in n1"));
}

#[test]
fn a_command_that_follows_something_ends_when_its_page_is_left() {
    let mut console = TestConsole::healthy();
    console.enter("watch");
    assert_eq!(acts(console.keys("1")), [Effect::Stop(crate::model::msg::CommandId(1))]);
}

#[test]
fn refused_credentials_are_no_outage() {
    let mut console = TestConsole::healthy();
    for id in 1..=5 {
        let why = "the token is revoked".to_owned();
        let cause = Some(raftdeck_cluster::world::node::Disconnect::AccessRefused);
        console.node(id, raftdeck_cluster::world::fact::NodeMsg::Retrying { at_run_ms: 500, why, cause });
    }
    let screen = console.draw(80, 24);
    assert!(
        screen.contains("Access refused   the token is revoked")
            && !screen.contains("quorum")
            && !screen.to_lowercase().contains("down"),
        "{screen}"
    );
}

#[test]
fn a_job_is_told_by_its_error_its_attempts_and_its_payload() {
    let mut console = TestConsole::healthy();
    console.keys("4");
    console.list_jobs(jobs());
    let event = |after_ms: u64, attempt, what: &str, note: &str| wire::JobEvent {
        at_ms: UNIX_MS - 30_000 + after_ms,
        attempt,
        what: what.into(),
        note: note.into(),
        index: 0,
    };
    let history = vec![
        event(100, 1, "claimed", "shop-1"),
        event(1_300, 1, "failed", "HTTP 503"),
        event(9_300, 2, "claimed", "shop-2"),
        event(14_300, 2, "timed_out", "took too long"),
        event(14_300, 2, "discarded", ""),
    ];
    let state = wire::JobState::Discarded.into();
    let failed = wire::Job { error: "no luck".into(), state, history, submitted_at_ms: UNIX_MS - 30_000, ..job() };
    console.answer(&lists::jobs::LIST, FeedKind::Details, lists::jobs::details_table(failed, UNIX_MS));
    for (width, height) in [(80, 24), (120, 40), (200, 60)] {
        let screen = Vec::from_iter(console.draw(width, height).split_whitespace()).join(" ");
        for words in
            ["✗ no luck", "r retries it", "+100ms 1.2s shop-1 HTTP 503", "+9.3s 5.0s shop-2 took too long", "Payload"]
        {
            assert!(screen.contains(words), "{words}:\n{}", console.draw(width, height));
        }
        assert!(screen.contains("─ 8.0s ─"), "{screen}");
    }
}

#[test]
fn a_click_on_a_chip_shows_the_jobs_in_its_state() {
    let mut console = TestConsole::healthy();
    console.keys("4");
    click(&mut console, " available ");
    assert_eq!(console.model.filter().unwrap().query.states(), [raftdeck_types::JobState::Available]);
    click(&mut console, " all ");
    assert!(console.model.filter().is_none());
}

#[test]
fn each_option_of_a_form_has_a_hint_that_fits_its_field() {
    let mut wrong = Vec::new();
    for binding in bindings::ALL.iter() {
        let (Action::Form(spec) | Action::OnRows(ListAction::Form(spec))) = binding.action else { continue };
        for entry in Form::new(spec, &VERBS, (&[], &[]), |_| None).entries.iter().skip(spec.words.len()) {
            if !(1..=50).contains(&entry.hint.len()) {
                wrong.push(format!("{} --{}: {:?}", spec.verb(), entry.label, entry.hint));
            }
        }
    }
    assert_eq!(wrong, [""; 0]);
}

#[test]
fn the_chips_keep_their_places_while_their_numbers_change() {
    for (width, height) in [(80, 24), (120, 40)] {
        let names = [(0, 0), (7, 0), (123_456_789, 0), (7, 3)].map(|(available, blocked)| {
            let mut console = TestConsole::healthy();
            let jobs = |state| match state {
                raftdeck_types::JobState::Available => available,
                raftdeck_types::JobState::Blocked if width > 80 => blocked,
                _ => 0,
            };
            let queues = vec![wire::QueueStatus::new("default".into(), false, jobs)];
            console.status(wire::NodeStatus { queues, ..super::fixture::status(2) });
            console.keys("4");
            let screen = console.draw(width, height);
            let (before, _) = screen.lines().find_map(|row| row.split_once("discarded")).unwrap();
            before.to_owned()
        });
        assert!(names.iter().all(|row| *row == names[0]), "{names:#?}");
    }
}
