//! Snapshots of every screen as text, at five sizes. They contain characters only; `roles` adds a map of the styles.

use std::sync::Arc;

use crossterm::event::KeyCode;
use raftdeck_admin::{
    queues::{limits, throttled::Wait},
    schedules, workers,
};
use raftdeck_cluster::world::fact::{Fact, KeysRead, Slot};
use raftdeck_scenario::action::ActionKind;
use raftdeck_shared::wire;
use raftdeck_text::tone::Tone;
use ratatui::{
    Terminal,
    backend::TestBackend,
    buffer::Buffer,
    style::{Color, Modifier},
};

use super::fixture::{TestConsole, UNIX_MS, election, job, jobs, log, seen, set_link, split, status};
use crate::{
    io::screenshot,
    lists::{self, row::Table},
    model::{Model, listing::FeedKind, msg::Body, view::View},
    style::{glyphs::ASCII, theme::Theme},
    views,
};

const SIZES: [(u16, u16); 5] = [(80, 24), (120, 40), (200, 60), (40, 10), (1, 1)];

pub(super) fn buffer(model: &Model, width: u16, height: u16) -> Buffer {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).expect("a test backend does not fail");
    terminal.draw(|frame| drop(views::draw(model, frame))).expect("a test backend does not fail");
    terminal.backend().buffer().clone()
}

pub(super) fn text(model: &Model, width: u16, height: u16) -> String {
    screenshot::text(&buffer(model, width, height))
}

/// The style of each cell as a letter: `.` plain, `b` bold, `d` dim, `g` good, `w` warning, `x` bad, `f` focus,
/// `C` reversed; a digit is the colour of a term.
fn roles(model: &Model, width: u16, height: u16) -> String {
    // Painted themes have too many shades for letters.
    let mut model = model.clone();
    model.skin.theme = Theme::Terminal;
    let buffer = buffer(&model, width, height);
    let tones = [
        ('d', Tone::Dim),
        ('f', Tone::Focus),
        ('g', Tone::Good),
        ('w', Tone::Warn),
        ('x', Tone::Bad),
        ('b', Tone::Title),
        ('0', Tone::Term(0)),
        ('1', Tone::Term(1)),
        ('2', Tone::Term(2)),
        ('3', Tone::Term(3)),
        ('4', Tone::Term(4)),
        ('5', Tone::Term(5)),
    ];
    let letter = |x: u16, y: u16| {
        let cell = &buffer[(x, y)];
        if cell.modifier.contains(Modifier::REVERSED) {
            return 'C';
        }
        let same = |tone: Tone| {
            let style = model.skin.style(tone);
            let (fg, bg) = (style.fg.unwrap_or(Color::Reset), style.bg.unwrap_or(Color::Reset));
            (fg, bg, style.add_modifier) == (cell.fg, cell.bg, cell.modifier)
        };
        tones.iter().find(|(_, tone)| same(*tone)).map_or('.', |(letter, _)| *letter)
    };
    let lines = (0..height).map(|y| (0..width).map(|x| letter(x, y)).collect::<String>() + "\n");
    lines.collect()
}

pub(super) fn snapshot(name: &str, text: &str) {
    insta::with_settings!({ prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!(name.to_owned(), text);
    });
}

/// Compares all states with one snapshot for each size.
fn all_sizes(name: &str, states: &[(&str, &Model)]) {
    for (width, height) in SIZES {
        let screens = states.iter().map(|(state, model)| format!("== {state}\n{}", text(model, width, height)));
        snapshot(&format!("{name}_{width}x{height}"), &screens.collect::<String>());
    }
}

fn with_election(mut console: TestConsole) -> TestConsole {
    election().into_iter().for_each(|o| console.observe(o));
    console
}

fn node_down() -> TestConsole {
    let mut console = with_election(TestConsole::healthy());
    console.run_ms = 100;
    console.lose(5);
    console.run_ms = 1_340;
    console.tell(Body::Tick);
    console
}

fn no_leader() -> TestConsole {
    let mut console = node_down();
    for id in 1..=4 {
        let role = if id == 3 { wire::Role::Candidate } else { wire::Role::Follower };
        console.status(wire::NodeStatus { role: role.into(), leader: 0, term: 8, ..status(id) });
    }
    console.run_ms = 1_900;
    console.tell(Body::Tick);
    console
}

fn fifty() -> TestConsole {
    let mut console = TestConsole::new(50);
    for id in 1..=50 {
        let mut raw = status(id);
        raw.voters = (1..=50).collect();
        console.snapshot(raw);
    }
    console
}

/// A split cluster, played back three seconds before the present.
fn playback() -> TestConsole {
    let mut console = split();
    console.keys("p");
    for _ in 0..30 {
        console.keys(",");
    }
    console
}

#[test]
fn cluster() {
    let consoles = [
        ("normal", with_election(TestConsole::healthy())),
        ("no data", TestConsole::new(5)),
        ("node down", node_down()),
        ("no leader", no_leader()),
        ("split, with a stale leader", with_election(split())),
        ("fifty nodes", fifty()),
        ("playback", playback()),
    ];
    let states: Vec<(&str, &Model)> = consoles.iter().map(|(name, console)| (*name, &console.model)).collect();
    all_sizes("cluster", &states);
}

#[test]
fn dialogs() {
    let opened = |mut console: TestConsole, keys: &str| {
        console.keys(keys);
        console
    };
    let consoles = [
        ("confirmation of a kill that loses the quorum", opened(opened(split(), "K"), "kill n")),
        ("cut", opened(TestConsole::healthy(), "x")),
        ("submit", opened(TestConsole::healthy(), "sec")),
        ("link fault", opened(TestConsole::healthy(), "W")),
        ("disk fault, invalid", {
            let mut console = opened(TestConsole::healthy(), "D50");
            console.press(KeyCode::Enter);
            console
        }),
        ("one-way cut from the palette", {
            let mut console = opened(TestConsole::healthy(), ":cut n2 / n1,n3,n4 --one-way --for 30s");
            console.press(KeyCode::Enter);
            console
        }),
        ("palette", opened(TestConsole::healthy(), ":ev")),
        ("help", opened(TestConsole::healthy(), "?")),
        ("filter", opened(with_election(TestConsole::healthy()), "/votes !n3")),
        ("zoom on events", {
            let mut console = with_election(TestConsole::healthy());
            console.press(KeyCode::BackTab);
            opened(console, "z")
        }),
    ];
    let states: Vec<(&str, &Model)> = consoles.iter().map(|(name, console)| (*name, &console.model)).collect();
    all_sizes("dialogs", &states);
}

/// The views that have a snapshot for each state of the cluster, with their keys.
const VIEWS: [(&str, View); 6] = [
    ("3", View::History),
    ("3m", View::Election),
    ("4", View::Jobs),
    ("5", View::Queues),
    ("6", View::Log),
    ("7", View::Faults),
];

/// Opens a view and answers its requests.
fn with_view(mut console: TestConsole, key: &str) -> TestConsole {
    console.keys(key);
    assert!(VIEWS.contains(&(key, console.model.view)), "{key} opens {:?}", console.model.view);
    console.list_jobs(jobs());
    let lines = (1..=60).map(|n| format!("2026-11-21T14:32:{n:02}Z  INFO link to n{} open", n % 5 + 1));
    let lines = lines.chain(["2026-11-21T14:33:01Z  WARN killed by a fault: console".to_owned()]);
    console.tell(Body::Log(Slot(0), Ok(lines.collect())));
    console
}

pub(super) fn answer_flow(console: &mut TestConsole) {
    let schedule = wire::Schedule { name: "report".into(), cron: "0 6 * * *".into(), ..Default::default() };
    let schedule = wire::ScheduleStatus { schedule: Some(schedule), next_ms: Some(UNIX_MS), ..Default::default() };
    let limits = wire::LimitsReply {
        queues: vec![wire::QueueLimits { queue: "mail".into(), running: Some(5), ..Default::default() }],
        waits: vec![wire::Wait {
            queue: "mail".into(),
            key: "a\x1b[2J".into(),
            waiting: 3,
            next: Some(9),
            behind: vec![7],
        }],
        applied: 42,
    };
    let worker = wire::Worker { name: "w1".into(), handlers: vec!["send".into()], quiet: true, ..Default::default() };
    for (list, row) in [
        (&lists::schedules::LIST, schedules::Schedule::of(&schedule).row()),
        (&lists::limits::LIST, limits::Listed::of(&limits.queues[0]).row()),
        (&lists::throttled::LIST, Wait::of(limits.waits[0].clone()).row()),
        (
            &lists::workers::LIST,
            workers::list::Worker::of(wire::Worker { seen_at_ms: UNIX_MS, ..worker }, UNIX_MS).row(),
        ),
    ] {
        console.answer(list, FeedKind::Rows, Table::from_iter([row]));
    }
}

#[test]
fn views() {
    let mut consoles: Vec<(String, TestConsole)> = Vec::new();
    for (key, view) in VIEWS {
        let name = view.name();
        consoles.push((format!("{name}, nothing known"), {
            let mut console = TestConsole::new(5);
            console.keys(key);
            console
        }));
        for (state, console) in [
            ("normal", with_election(TestConsole::healthy())),
            ("node down", node_down()),
            ("no leader", no_leader()),
            ("split, with a stale leader", with_election(split())),
            ("fifty nodes", fifty()),
        ] {
            consoles.push((format!("{name}, {state}"), with_view(console, key)));
        }
    }
    consoles.push(("jobs, filtered, ordered, marked".into(), {
        let mut console = with_view(with_election(TestConsole::healthy()), "4");
        console.keys("o/!completed");
        console.press(KeyCode::Enter);
        let mut matching = jobs();
        matching.jobs.retain(|job| job.state() != wire::JobState::Completed);
        console.list_jobs(matching);
        console.keys(" j ");
        console
    }));
    consoles.push(("election of fifty".into(), with_view(with_election(fifty()), "3m")));
    consoles.push(("job with payload and history".into(), {
        let mut console = with_view(TestConsole::healthy(), "4");
        console.press(KeyCode::Enter);
        console.answer(&lists::jobs::LIST, FeedKind::Details, lists::jobs::details_table(job(), UNIX_MS));
        console
    }));
    consoles.push(("log, searched".into(), {
        let mut console = with_view(TestConsole::healthy(), "6");
        console.keys("/n3");
        console.press(KeyCode::Enter);
        console.keys("NN");
        console
    }));
    consoles.push(("flow".into(), {
        let mut console = TestConsole::healthy();
        console.keys("8");
        answer_flow(&mut console);
        console
    }));
    for line in ["nodes", "users", "kill --help"] {
        let mut console = node_down();
        console.enter(line);
        consoles.push((line.into(), console));
    }
    consoles.push(("faults, measured".into(), {
        let mut console = node_down();
        console.press(KeyCode::Esc);
        with_view(console, "7")
    }));
    let states: Vec<(&str, &Model)> = consoles.iter().map(|(name, console)| (name.as_str(), &console.model)).collect();
    all_sizes("views", &states);
}

fn keys_summary() -> wire::KeysSummary {
    let lease = 0x694d_7a1c_03b2_5e00;
    let place = |(token, client): (i64, &str)| wire::LockRow {
        lock: "backup".into(),
        holds: token < 413,
        token,
        client: format!("{client} limit=2"),
        lease: lease + token,
        left_s: 8,
        ..Default::default()
    };
    let key = |key: &str, value: &str, lease| wire::KeyRow {
        key: key.into(),
        value: value.into(),
        modified: 97,
        lease,
        ..Default::default()
    };
    wire::KeysSummary {
        revision: 420,
        compacted: 300,
        key_count: 1_205,
        locks: (411..).zip(["db1:4711", "db2:802", "db3:77"]).map(place).collect(),
        keys: vec![key(&"config/".repeat(12), "\x1b[2Jon", 0), key("services/web/1", "10.0.0.7:8080", lease)],
        more_keys: 1_200,
        leases: vec![wire::LeaseRow { lease, ttl_s: 10, left_s: 7, key_count: 1, first_key: "services/web/1".into() }],
        more_leases: 3,
        watches: vec![wire::WatchRow { span: "services/*".into(), watchers: 2 }],
        ..Default::default()
    }
}

#[test]
fn keys() {
    let with = |mut console: TestConsole, read: Option<KeysRead>| {
        console.press(KeyCode::Esc);
        console.keys("9");
        for slot in 0..5 {
            console.tell(Body::Keys(Slot(slot), read.clone()));
        }
        console.model
    };
    let full = Some(Ok(Arc::new(keys_summary())));
    let states = [
        ("normal", &with(TestConsole::healthy(), full.clone())),
        ("node down", &with(node_down(), full)),
        ("empty", &with(TestConsole::healthy(), Some(Ok(Arc::default())))),
        ("refused", &with(TestConsole::healthy(), Some(Err("permission denied".into())))),
    ];
    all_sizes("keys", &states);
}

#[test]
fn cells_have_the_style_of_their_role() {
    let mut help = TestConsole::healthy();
    help.keys("?");
    let map = format!(
        "{}\n{}\n{}",
        roles(&with_election(split()).model, 120, 40),
        roles(&playback().model, 80, 24),
        roles(&help.model, 80, 24)
    );
    snapshot("roles", &map);
}

#[test]
fn the_ascii_skin_draws_only_ascii_characters() {
    let mut console = with_election(split());
    console.model.skin.glyphs = ASCII;
    for keys in ["", "K", "W", "?", ":", "2", "3", "4", "5", "6", "7", "8", "9", "U"] {
        console.model.dialog = None;
        console.keys(keys);
        let screen = text(&console.model, 120, 40);
        assert!(screen.is_ascii(), "{screen}");
    }
}

#[test]
fn the_mono_theme_has_no_colours_and_shows_the_cursor() {
    let mut console = split();
    console.model.skin.theme = Theme::Mono;
    let buffer = buffer(&console.model, 120, 40);
    assert!(buffer.content.iter().all(|c| c.fg == Color::Reset && c.bg == Color::Reset));
    let reversed = |y| buffer[(4, y)].modifier.contains(Modifier::REVERSED);
    assert_eq!((1..13).filter(|y| reversed(*y)).count(), 1);
}

#[test]
fn a_violation_is_shown_on_a_small_screen() {
    let mut console = TestConsole::healthy();
    let mut wrong = status(3);
    wrong.state_hash = 1;
    console.status(wrong);
    let screen = text(&console.model, 80, 24);
    assert!(screen.contains("BROKEN state after 1841: 9f2c11aa00427731 on n1, 0000000000000001 on n3"), "{screen}");
}

#[test]
fn a_frozen_node_says_so_and_does_not_count() {
    let mut console = TestConsole::healthy();
    let freeze = wire::fault_spec::Fault::Pause(wire::PauseFault {});
    let fault = wire::Fault { id: 1, spec: Some(wire::FaultSpec { fault: Some(freeze) }), ..Default::default() };
    console.observe(seen(1, 3, UNIX_MS + 1, 7, wire::observation::What::FaultStarted(Box::new(fault))));
    let screen = text(&console.model, 200, 60);
    assert!(screen.contains("reaches 4 of 5") && screen.contains("4 of 5 nodes"), "{screen}");
    assert!(screen.lines().any(|line| line.contains("n3") && line.contains("FROZEN")), "{screen}");
}

#[test]
fn a_change_of_members_shows_the_majority_that_is_missing() {
    let mut console = TestConsole::healthy();
    let membership = wire::Membership { voters: (1..=4).collect(), outgoing: (1..=5).collect(), ..Default::default() };
    for id in 1..=5 {
        let mut raw = wire::NodeStatus { membership: Some(membership.clone()), ..status(id) };
        [3, 4].into_iter().filter(|gone| *gone != id).for_each(|gone| set_link(&mut raw, gone, wire::LinkState::Down));
        console.status(raw);
    }
    [3, 4].into_iter().for_each(|id| console.lose(id));
    let screen = text(&console.model, 80, 24);
    assert!(screen.contains("old n1 n2 n3 n4 n5: 3 of 5; new n1 n2 n3 n4: 2 of 4, 1 MISSING"), "{screen}");
}

#[test]
fn a_slow_disk_is_visible_in_every_size() {
    let mut console = TestConsole::healthy();
    let latency = |p99_us| Some(wire::Latency { p50_us: 900, p99_us });
    console.status(wire::NodeStatus { fsync_latency: latency(212_000), ..status(3) });
    assert!(!text(&console.model, 80, 24).contains("slow disk"), "one slow write is no problem");
    let problems = vec![raftdeck_cluster::diagnosis::Kind::SlowDisk.problem(3, "disk is slow")];
    console.status(wire::NodeStatus { fsync_latency: latency(212_000), problems, ..status(3) });
    console.status(wire::NodeStatus { commit_latency: latency(14_000), fsync_latency: latency(900), ..status(2) });
    for (width, height) in [(80, 24), (120, 40), (200, 60)] {
        let screen = text(&console.model, width, height);
        let row = screen.lines().find(|line| line.contains("  n3  follower")).expect("a row");
        assert!(row.contains("slow disk"), "{screen}");
        assert!(width == 80 || screen.lines().next().unwrap().contains("p99 14ms"), "{screen}");
    }
    console.keys("z");
    assert!(console.draw(120, 40).contains("212ms"));
}

/// A long time after n4 was cut off, its conflicting entries are still on the screen.
#[test]
fn the_logs_keep_the_place_where_they_part() {
    let mut console = split();
    for last in (1850..4000).step_by(50) {
        for id in [1, 2, 3] {
            let log_tail = log(last, 7);
            console.status(wire::NodeStatus {
                last,
                commit: last,
                applied: last,
                log_tail,
                at_ms: UNIX_MS + last,
                ..status(id)
            });
        }
    }
    assert!(console.draw(80, 24).contains("2 in conflict"));
    console.press(KeyCode::Tab);
    let screen = console.draw(80, 24);
    let entries_of = |slot| {
        let drawn = console.model.last_frame.entries.iter().filter(move |(_, own, _)| own.0 == slot);
        Vec::from_iter(drawn.map(|(.., entry)| (entry.index.0, entry.term.0)))
    };
    assert_eq!(entries_of(3), [(1839, 6), (1840, 6), (1841, 6)], "{screen}");
    assert!(entries_of(1).contains(&(1840, 7)) && entries_of(1).contains(&(3950, 7)), "{screen}");
}

#[test]
fn the_list_of_nodes_scrolls_to_the_cursor() {
    let mut console = TestConsole::new(50);
    console.model.cursor = 49;
    let screen = text(&console.model, 120, 40);
    assert!(screen.contains("▶ n50"), "{screen}");
    assert!(console.model.live.node(Slot(49)).is_some());
}

#[test]
fn the_timeline_marks_a_restart() {
    let mut console = TestConsole::healthy();
    console.run_ms = 5_000;
    console.tell(Body::Tick);
    console.model.add_fact(Fact::Did { text: "YOU restart n5".into(), action: ActionKind::Start });
    console.run_ms = 10_000;
    console.keys("vp");
    let screen = text(&console.model, 120, 40);
    let timeline = screen.lines().find(|line| line.contains('▲')).unwrap();
    assert!(timeline.contains("restart") && !timeline.contains("healed"), "{timeline}");
}

#[test]
fn read_only_mode_does_not_suggest_keys_that_change_the_cluster() {
    let mut console = TestConsole::healthy();
    assert!(text(&console.model, 120, 40).contains("K kills a node"));
    console.model.read_only = true;
    let screen = text(&console.model, 120, 40);
    assert!(screen.contains("no events yet") && !screen.contains("kills a node"), "{screen}");
}

#[test]
fn the_last_term_is_shown_while_all_nodes_are_down() {
    let mut console = TestConsole::healthy();
    (1..=5).for_each(|id| console.lose(id));
    for (width, height) in [(120, 40), (40, 10)] {
        let screen = text(&console.model, width, height);
        assert!(screen.contains("term 7") && !screen.contains("term 0"), "{screen}");
    }
}
