//! What the console draws for an idle cluster, a silent node, and little room.

use std::sync::Arc;

use raftdeck_cluster::{
    snapshot::status::Status,
    world::fact::{NodeMsg, Slot},
};
use raftdeck_shared::wire;

use super::{
    fixture::{TestConsole, UNIX_MS, status},
    screens::text,
};
use crate::{
    io::event_loop,
    model::{msg::Body, view::Pane},
};

fn row(console: &TestConsole, name: &str) -> String {
    let screen = text(&console.model, 120, 40);
    screen.lines().find(|line| line.contains(name)).unwrap_or_default().to_owned()
}

#[test]
fn an_idle_cluster_is_not_redrawn_and_shows_its_time() {
    let mut console = TestConsole::healthy();
    let first = text(&console.model, 120, 40);
    assert!(first.contains("● LIVE as of 12:04:31"), "{first}");
    for second in 1..=60 {
        console.run_ms = second * 1_000;
        for id in 1..=5 {
            let heard_ms = if id == 2 { 0 } else { 10 + (second + id) % 40 };
            let raw = wire::NodeStatus { at_ms: UNIX_MS + second * 1_000, heard_ms, observation_seq: 7, ..status(id) };
            let body = Body::Node(Slot(id as usize - 1), NodeMsg::Status(Arc::new(Status::from_wire(raw))));
            assert!(!event_loop::changes_screen(&console.model, &body), "nothing happened at n{id}");
            console.tell(body);
        }
        assert_eq!(console.model.tick_interval(), None, "no age is displayed");
    }
    assert!(text(&console.model, 120, 40).contains("as of 12:05:31"), "a redraw shows the current time");
    let mut slow = status(1);
    slow.peers[0].heard_ms = Some(1_400);
    let body = Body::Node(Slot(0), NodeMsg::Status(Arc::new(Status::from_wire(slow))));
    assert!(event_loop::changes_screen(&console.model, &body), "a link that has become slow is redrawn");
}

#[test]
fn a_silent_node_is_not_shown_as_live() {
    let mut console = TestConsole::healthy();
    console.run_ms = 5_000;
    console.node(4, NodeMsg::Silent { since_run_ms: 4_200 });
    assert!(
        row(&console, " n4 ").contains("no answer") && row(&console, " n4 ").contains("no contact"),
        "{}",
        row(&console, " n4 ")
    );
    assert!(row(&console, "demo-5").contains("console sees 4 of 5"));
    assert_eq!(
        console.model.tick_interval().map(|every| every.as_millis()),
        Some(1_000),
        "its age is displayed in seconds"
    );
    console.run_ms = 8_400;
    console.tell(Body::Tick);
    assert!(row(&console, "✗ n4 ").contains("unreachable") && row(&console, "✗ n4 ").ends_with("for 4.2s"));
    console.keys("z");
    assert!(row(&console, "  n4  ").contains("4.2s ago"), "{}", row(&console, "  n4  "));
    console.keys("z");
    // The paused display shows the same.
    console.keys("p");
    assert!(row(&console, "  n4  ").contains("no answer"));
    console.keys("L");
    console.node(4, NodeMsg::Heard);
    assert!(
        row(&console, " n4 ").contains("follower") && row(&console, " n4 ").contains("in sync"),
        "{}",
        row(&console, " n4 ")
    );
    assert!(console.model.live.chronicle().episodes.is_empty(), "a short silence is no episode");
    console.node(4, NodeMsg::Silent { since_run_ms: 8_400 });
    console.status(status(4));
    assert!(row(&console, " n4 ").contains("in sync"), "a status ends the silence");
    console.node(4, NodeMsg::Silent { since_run_ms: 8_400 });
    console.lose(4);
    let events = console.model.live.filtered_events(false, None).into_iter().map(|line| line.text).collect::<Vec<_>>();
    assert_eq!(events, ["console: lost n4: connection refused"]);
}

#[test]
fn links_are_shown_as_whole_columns_and_hidden_ones_are_counted() {
    let mut console = TestConsole::new(50);
    for id in 1..=50 {
        console.snapshot(wire::NodeStatus { voters: (1..=50).collect(), ..status(id) });
    }
    console.model.focus = Pane::Links;
    for (width, cursor) in [(80, 0), (80, 49), (120, 24), (200, 3)] {
        console.model.cursor = cursor;
        let screen = text(&console.model, width, 40);
        let lines: Vec<&str> = screen.lines().collect();
        let at = lines.iter().position(|line| line.contains("Links")).expect("the pane is shown");
        let left = |line: &str| line.chars().skip(1).take_while(|c| *c != '│').collect::<String>();
        let head = left(lines[at + 1]);
        let names: Vec<u64> = head.split_whitespace().map(|name| name[1..].parse().unwrap()).collect();
        assert!(names.contains(&2), "the leader: {head}");
        assert!(names.contains(&(cursor as u64 + 1)), "{head}");
        assert!(screen.contains(&format!("{} of 50 columns not shown", 50 - names.len())), "{screen}");
        let of_cursor = left(lines[at + 2..].iter().find(|line| line.contains(&format!("n{} ", cursor + 1))).unwrap());
        assert_eq!(of_cursor.split_whitespace().count(), names.len() + 1, "{of_cursor}");
    }
}

#[test]
fn a_terminal_of_the_required_size_is_large_enough() {
    let console = TestConsole::healthy();
    let small = text(&console.model, 59, 16);
    assert!(small.contains("too small: 60x16 needed, now 59x16"), "{small}");
    assert!(text(&console.model, 60, 15).contains("too small") && !text(&console.model, 60, 16).contains("too small"));
}

#[test]
fn a_job_rate_needs_a_whole_second() {
    let mut console = TestConsole::healthy();
    assert!(!console.draw(80, 24).contains("completed"));
    console.run_ms = 1_000;
    console.status(status(2));
    assert!(console.draw(80, 24).contains("completed    0"));
}
