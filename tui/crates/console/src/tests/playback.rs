//! Playback, recordings, and nodes that join later.

use raftdeck_cluster::{
    history::recording::{self, Writer},
    snapshot::status::Status,
    world::fact::{NodeMsg, Slot},
};
use raftdeck_shared::{ids::NodeId, wire};

use super::{
    fixture::{TestConsole, election, split, status},
    screens::{snapshot, text},
};
use crate::{
    model::{
        Model,
        msg::{Body, CommandId, Effect},
    },
    style::{
        glyphs::UNICODE,
        theme::{Skin, Theme},
    },
    update::playback,
};

/// A cluster that commits an entry every 100 ms for five seconds; the operator heals faults each second.
fn busy() -> TestConsole {
    let mut console = TestConsole::healthy();
    for at in 1..=50 {
        console.run_ms = at * 100;
        console.status(wire::NodeStatus { commit: 1841 + at, last: 1843 + at, ..status(2) });
        if at % 10 == 0 {
            console.keys("H");
            console.tell(Body::Done(CommandId(at / 10), Ok("done".into())));
        }
    }
    console
}

fn commit(console: &TestConsole) -> u64 {
    console.model.shown().nodes[1].last_status().map_or(0, |s| s.commit)
}

#[test]
fn playback_is_not_changed_by_new_statuses() {
    let mut console = busy();
    console.keys("p");
    assert_eq!(commit(&console), 1891);
    console.run_ms = 6_000;
    console.status(wire::NodeStatus { commit: 1999, last: 1999, ..status(2) });
    assert_eq!(commit(&console), 1891);
    console.keys(",,,");
    assert_eq!(commit(&console), 1888);
    console.keys(".");
    assert_eq!(commit(&console), 1889);
    console.keys("L");
    assert_eq!(commit(&console), 1999);
    assert!(console.model.playback.is_none());
}

#[test]
fn jumps_go_to_the_previous_and_next_action() {
    let mut console = busy();
    let mut seen = Vec::new();
    for _ in 0..4 {
        console.keys("{");
        seen.push(console.model.shown().now.run_ms);
    }
    assert_eq!(seen, [4_000, 3_000, 2_000, 1_000]);
    console.keys("}");
    assert_eq!(console.model.shown().now.run_ms, 2_000);
    console.keys("{{{{");
    assert!(console.model.toast.as_ref().is_some_and(|t| t.text.starts_with("no earlier fault or election")));
    assert_eq!(console.model.shown().now.run_ms, 1_000, "the shown time does not change");
}

#[test]
fn playback_follows_the_clock_until_it_is_live() {
    let mut console = busy();
    console.keys("p,,,,,,,,,,");
    assert_eq!(commit(&console), 1881);
    console.keys("p");
    console.run_ms += 500;
    console.tell(Body::Tick);
    assert_eq!(commit(&console), 1886);
    console.keys("+");
    console.run_ms += 200;
    console.tell(Body::Tick);
    assert_eq!(commit(&console), 1890, "twice as fast");
    console.run_ms += 5_000;
    console.tell(Body::Tick);
    assert!(console.model.playback.is_none(), "live again");
}

#[test]
fn keys_do_not_change_the_cluster_during_playback() {
    for keys in ["K", "x", "H", "r", "s"] {
        let mut console = split();
        console.model.live.set_local(true);
        console.keys("p");
        assert_eq!(console.keys(keys), []);
        assert!(console.model.dialog.is_none(), "{keys}");
        assert!(console.model.toast.as_ref().is_some_and(|t| t.text.contains("you are looking at the past")), "{keys}");
    }
}

#[test]
fn at_goes_to_a_time_of_day() {
    let mut console = busy();
    console.keys(":at 12:04:33.5");
    console.press(crossterm::event::KeyCode::Enter);
    assert_eq!(commit(&console), 1841 + 23, "2.3 s after the start at 12:04:31.2");
    console.keys(":at 09:00:00");
    console.press(crossterm::event::KeyCode::Enter);
    assert!(console.model.toast.as_ref().is_some_and(|t| t.text.contains("is not in the history")));
}

#[test]
fn a_recording_shows_the_recorded_screen() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("a.jsonl");
    let mut console = TestConsole::healthy();
    let mut writer = Writer::begin(&file, &console.model.live, &console.model.history).unwrap();
    assert!(
        Writer::begin(&file, &console.model.live, &console.model.history).is_err(),
        "an existing file is not overwritten"
    );
    for o in election() {
        console.observe(o);
    }
    console.run_ms = 2_000;
    console.keys("H");
    console.lose(5);
    console.run_ms = 2_500;
    console.status(wire::NodeStatus { commit: 1843, ..status(2) });
    console.model.toast = None;
    console.model.pending.clear();
    writer.follow(&console.model.history).unwrap();

    let mut model = Model::new(String::new(), Skin::new(Theme::Dark, UNICODE));
    let records = recording::read(&file).unwrap();
    assert_eq!(records.len() as u64, writer.written);
    playback::open_recording(&mut model, records);
    assert!(model.playing());
    playback::seek(&mut model, u64::MAX);
    let body = |model: &Model| text(model, 120, 34).lines().skip(1).take(31).map(str::to_owned).collect::<Vec<_>>();
    model.playback.as_mut().unwrap().playing = false;
    console.keys("p");
    assert_eq!(body(&model), body(&console.model));
    assert!(text(&model, 120, 34).contains("REPLAY"));
}

/// `docs/pictures/record.sh` recorded three real nodes: their leader is killed and restarted, then the next leader is cut off and
/// healed. Later releases must read such recordings, too.
#[test]
fn a_recording_of_a_real_cluster_can_be_shown() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/three.jsonl");
    let records = recording::read(std::path::Path::new(file)).unwrap();
    let mut model = Model::new(String::new(), Skin::new(Theme::Dark, UNICODE));
    playback::open_recording(&mut model, records);
    playback::toggle_pause(&mut model);
    let screens = [("a leader", 800), ("it was killed", 1_100), ("the next is cut off", 5_100), ("the end", u64::MAX)]
        .map(|(what, run_ms)| {
            playback::seek(&mut model, run_ms);
            format!("== {what}\n{}", text(&model, 120, 40))
        });
    snapshot("recording_120x40", &screens.concat());
}

#[test]
fn a_node_that_joins_gets_a_row_and_a_connection() {
    let mut console = TestConsole::healthy();
    let address = |node: u64, api: &str| wire::MemberAddress {
        node,
        name: format!("n{node}"),
        peer: "127.0.0.1:1".into(),
        api: api.into(),
        ..Default::default()
    };
    let known = vec![address(2, "127.0.0.1:7102"), address(6, "127.0.0.1:7106")];
    let status_of = |id, known: &[wire::MemberAddress]| {
        let raw = wire::NodeStatus { known: known.to_vec(), ..status(id) };
        std::sync::Arc::new(Status::from_wire(raw))
    };
    let effects = console.tell(Body::Node(Slot(2), NodeMsg::Status(status_of(3, &known))));
    assert_eq!(effects, [Effect::Connect { slot: Slot(5), api: "127.0.0.1:7106".into() }]);
    assert_eq!(console.model.live.nodes[5].id, Some(NodeId(6)));
    let again = console.tell(Body::Node(Slot(1), NodeMsg::Status(status_of(2, &known))));
    assert_eq!(again, []);
    // n6 restarted at another port: the console takes the address from the leader only, and only while it cannot reach n6.
    let moved = vec![address(6, "127.0.0.1:9999")];
    let tell = |console: &mut TestConsole, id: u64| {
        console.tell(Body::Node(Slot(id as usize - 1), NodeMsg::Status(status_of(id, &moved))))
    };
    assert_eq!(tell(&mut console, 2), [], "the console is still connecting");
    console.lose(6);
    assert_eq!(tell(&mut console, 3), []);
    assert_eq!(tell(&mut console, 2), [Effect::Connect { slot: Slot(5), api: "127.0.0.1:9999".into() }]);
    // n6 moved again and leads: only a follower in the newest term can know its address.
    let moved = vec![address(6, "127.0.0.1:8888")];
    let mut status_in_term = |term| {
        let raw = wire::NodeStatus { known: moved.clone(), term, leader: 6, ..status(3) };
        let status = std::sync::Arc::new(Status::from_wire(raw));
        console.tell(Body::Node(Slot(2), NodeMsg::Status(status)))
    };
    assert_eq!(status_in_term(6), [], "the term is old");
    assert_eq!(status_in_term(8), [Effect::Connect { slot: Slot(5), api: "127.0.0.1:8888".into() }]);
}

/// Returns a Markdown table of bindings for each view, beginning with those that work everywhere.
fn bindings_by_view() -> String {
    let mut rows = crate::model::keymap::Keymap::default().table(&super::fixture::VERBS);
    rows.sort_by_key(|[.., view]| view.to_lowercase());
    let mut lines = Vec::new();
    let mut previous_view = None;
    for [keys, name, help, view] in &rows {
        if previous_view != Some(view) {
            let heading = if view.is_empty() { "Everywhere".to_owned() } else { format!("In {view}") };
            lines.push(format!("\n## {heading}\n\n| key | name | does |\n|---|---|---|\n"));
            previous_view = Some(view);
        }
        let keys = if keys.is_empty() { String::new() } else { format!("`{}`", keys.replace('|', "\\|")) };
        let help = help.replace("(off with `--read-only`)", "†");
        lines.push(format!("| {keys} | {name} | {help} |\n"));
    }
    lines.concat()
}

#[test]
fn the_page_of_keys_matches_the_key_table() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/key-bindings.md");
    let head = "# Key bindings\n\nThe console's bindings, which `raftdeck bindings` also prints. The names are for `[keys]` in [its settings](configuration.md#the-console).\nAn action marked † is off with `--read-only`.\n";
    let wanted = head.to_owned() + &bindings_by_view();
    if std::env::var_os("RAFTDECK_WRITE_DOCS").is_some() {
        std::fs::write(page, &wanted).unwrap();
    }
    assert!(
        std::fs::read_to_string(page).is_ok_and(|text| text == wanted),
        "docs/reference/key-bindings.md is out of date: run the test with RAFTDECK_WRITE_DOCS=1"
    );
}
