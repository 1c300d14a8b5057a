//! What the overview tells an operator.

use raftdeck_control::cluster::diagnosis::Kind;
use raftdeck_shared::{groups::group_of_queue, ids::GroupId, wire};
use ratatui::style::Color;

use super::{
    fixture::{TestConsole, UNIX_MS, election, set_link, split, status},
    groups,
    screens::buffer,
};
use crate::style::theme::Tone;

fn queue(number: u64, available: u64, failed: u64) -> wire::QueueStatus {
    let handlers =
        vec![wire::HandlerFigures { since_ms: UNIX_MS - 60_000, completed: 60, failed, ..Default::default() }];
    wire::QueueStatus { name: format!("queue-{number:02}"), available, handlers, ..Default::default() }
}

fn thirty_queues() -> Vec<wire::QueueStatus> {
    (0..30).map(|number| queue(number, 1, 0)).collect()
}

fn listed(screen: &str) -> Vec<&str> {
    let rows = screen.lines().filter(|line| line.starts_with("│  queue-"));
    rows.filter_map(|row| row.split_whitespace().nth(1)).collect()
}

/// Five groups, of which g4 has only n4 and n1 left. Each node reports the queues that it leads.
fn with_groups() -> TestConsole {
    let mut console = TestConsole::new(5);
    (1..=4).for_each(|node| console.snapshot(leading(node)));
    console.lose(5);
    console
}

fn leading(node: u64) -> wire::NodeStatus {
    let mut raw = groups::status(node, 1, 5);
    raw.queues.clear();
    raw.led_queues = thirty_queues();
    raw.led_queues.retain(|queue| raw.groups[group_of_queue(&queue.name, 5).position()].leader == node);
    raw
}

#[test]
fn five_nodes_and_enough_queues_fit_with_and_without_groups() {
    let mut single = TestConsole::healthy();
    single.run_ms = 10_000;
    single.status(wire::NodeStatus { queues: thirty_queues(), ..status(2) });
    for mut console in [single, with_groups()] {
        for (width, height, queues) in [(80, 24, 5), (120, 40, 12)] {
            let screen = console.draw(width, height);
            let nodes = screen.lines().filter(|line| line.starts_with("│  n") || line.starts_with("│▶ n"));
            assert_eq!(nodes.count(), 5, "{screen}");
            assert!(listed(&screen).len() >= queues, "{screen}");
        }
    }
}

#[test]
fn the_worst_queues_come_first_and_changing_figures_move_none() {
    let mut console = TestConsole::healthy();
    // No status has the figures of the queue with the problem.
    let problem = wire::Problem { queue: "queue-99".into(), ..Kind::Backlog.problem(2, "it grows") };
    for second in 10..20 {
        console.run_ms = second * 1_000;
        let mut queues = Vec::from_iter((0..30).map(|number| queue(number, number * second % 7, 0)));
        queues[0].handlers.clear();
        queues[27] = queue(27, 0, if second % 2 == 0 { 120 } else { 0 });
        console.status(wire::NodeStatus { queues, problems: vec![problem.clone()], ..status(2) });
        assert_eq!(listed(&console.draw(80, 24)), ["queue-99", "queue-27", "queue-01", "queue-02", "queue-03"]);
    }
}

#[test]
fn the_queues_of_a_group_without_a_quorum_stay_listed() {
    let mut console = with_groups();
    console.lose(4);
    for run_ms in [1_000, 600_000] {
        console.run_ms = run_ms;
        for node in 1..=3 {
            let mut raw = leading(node);
            set_link(&mut raw, 4, wire::LinkState::Down);
            console.status(raw);
        }
    }
    let lost = thirty_queues().into_iter().find(|queue| group_of_queue(&queue.name, 5) == GroupId(4)).unwrap();
    let screen = console.draw(120, 40);
    assert!(screen.lines().any(|row| row.contains(&lost.name) && row.contains("g4: no quorum")), "{screen}");
}

#[test]
fn failures_from_before_the_first_report_of_a_leader_are_no_peak() {
    let mut console = TestConsole::new(5);
    let of_follower = wire::QueueStatus { handlers: Vec::new(), ..queue(1, 0, 0) };
    console.snapshot(wire::NodeStatus { queues: vec![of_follower], ..status(1) });
    for second in 0..=5 {
        console.run_ms = second * 1_000;
        console.snapshot(wire::NodeStatus { queues: vec![queue(1, 0, 900 + 5 * second)], ..status(2) });
    }
    let screen = console.draw(120, 40);
    assert!(screen.contains("× 4.0 failed"), "{screen}");
}

#[test]
fn a_bar_shows_conflict_and_lag_but_not_what_is_in_flight() {
    let screen = split().draw(80, 24);
    let row = |name: &str| screen.lines().find(|line| line.starts_with(&format!("│  {name}"))).unwrap();
    assert!(row("n3").contains("━  ") && row("n3").contains("in sync"), "{screen}");
    assert!(row("n4").contains("━×") && row("n4").contains("cut off, 2 in conflict"), "{screen}");
    assert!(row("n5").contains("━·") && row("n5").contains("2 behind"), "{screen}");
}

#[test]
fn a_healthy_screen_has_no_alarming_colour_and_no_steps_of_the_protocol() {
    let mut console = TestConsole::healthy();
    election().into_iter().for_each(|observation| console.observe(observation));
    let alarming = [Tone::Warn, Tone::Bad].map(|tone| console.model.skin.style(tone).fg);
    let cells = buffer(&console.model, 120, 40).content;
    assert!(cells.iter().all(|cell| cell.bg == Color::Reset && !alarming.contains(&Some(cell.fg))));
    let events = Vec::from_iter(console.model.live.notable_events().into_iter().map(|line| line.text));
    assert_eq!(events, ["n2 becomes leader of T7: 3 votes"]);
    assert!(console.draw(80, 24).contains("★ term 7"));
}

#[test]
fn a_theme_that_is_chosen_by_key_leaves_no_colour_to_the_terminal() {
    let mut console = split();
    console.keys("t?");
    let cells = buffer(&console.model, 80, 24).content;
    assert!(cells.iter().all(|cell| cell.bg != Color::Reset && cell.fg != Color::Reset));
}
