//! What the overview tells an operator.

use raftdeck_cluster::diagnosis::Kind;
use raftdeck_shared::{
    groups::group_of_queue,
    ids::GroupId,
    wire::{self, observation::What},
};
use raftdeck_text::tone::Tone;
use ratatui::style::Color;

use super::{
    fixture::{TestConsole, UNIX_MS, cut, election, log, seen, set_link, split, status},
    groups,
    screens::{buffer, text},
};
use crate::{model::msg::Body, style::theme::Theme};

fn queue(number: u64, available: u64, failed: u64) -> wire::QueueStatus {
    let handlers =
        vec![wire::HandlerFigures { since_ms: UNIX_MS - 60_000, completed: 60, failed, ..Default::default() }];
    wire::QueueStatus { name: format!("queue-{number:02}"), available, handlers, ..Default::default() }
}

fn thirty_queues() -> Vec<wire::QueueStatus> {
    (0..30).map(|number| queue(number, 1, 0)).collect()
}

fn listed(screen: &str) -> Vec<&str> {
    let rows = screen.lines().filter(|line| line.chars().skip(3).take(6).eq("queue-".chars()) && line.starts_with('│'));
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
        for (width, height, queues) in [(80, 24, 5), (120, 40, 16), (200, 60, 30)] {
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
        assert_eq!(listed(&console.draw(80, 24))[..5], ["queue-99", "queue-27", "queue-01", "queue-02", "queue-03"]);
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
    assert!(screen.contains("failed     4.0"), "{screen}");
}

#[test]
fn a_bar_shows_commitment_conflict_and_lag() {
    let screen = split().draw(80, 24);
    let row = |name: &str| screen.lines().find(|line| line.starts_with(&format!("│  {name}"))).unwrap();
    assert!(row("n2").contains("━■■■■■■■□□ ") && row("n2").contains("in sync"), "{screen}");
    assert!(row("n4").contains("■□××·· ") && row("n4").contains("cut off, 2 in conflict"), "{screen}");
    assert!(row("n5").contains("■·· ") && row("n5").contains("2 behind"), "{screen}");
}

#[test]
fn entries_in_flight_do_not_empty_the_bar_of_a_healthy_follower() {
    let mut console = TestConsole::healthy();
    console.status(wire::NodeStatus { last: 2_900, commit: 2_890, log_tail: log(2_900, 7), ..status(2) });
    let screen = console.draw(80, 24);
    let n3 = screen.lines().find(|line| line.starts_with("│  n3")).unwrap();
    assert!(n3.contains("■·· ") && n3.contains("in sync"), "{screen}");
}

#[test]
fn a_healthy_screen_has_no_steps_of_the_protocol() {
    let mut console = TestConsole::healthy();
    election().into_iter().for_each(|observation| console.observe(observation));
    let events = Vec::from_iter(console.model.live.notable_events().into_iter().map(|line| line.text));
    assert_eq!(events, ["n2 wins term 7 with 3 votes"]);
    assert!(console.draw(120, 40).contains("term 7 election"));
}

#[test]
fn a_painted_theme_leaves_no_colour_to_the_terminal() {
    let mut console = split();
    console.keys("?");
    for _ in 0..3 {
        let cells = buffer(&console.model, 80, 24).content;
        assert!(cells.iter().all(|cell| cell.bg != Color::Reset && cell.fg != Color::Reset));
        console.model.skin.theme = Theme::ALL[console.model.skin.theme as usize + 1];
    }
}

#[test]
fn the_picture_takes_only_the_room_that_the_queues_leave() {
    for count in 1..=30 {
        let mut console = TestConsole::healthy();
        console.run_ms = 10_000;
        console.status(wire::NodeStatus { queues: thirty_queues()[..count].to_vec(), ..status(2) });
        let screen = console.draw(120, 40);
        assert!(listed(&screen).len() >= count.min(16), "{screen}");
        assert_eq!(console.model.last_frame.cards.len(), if count <= 16 { 5 } else { 0 }, "{screen}");
    }
}

#[test]
fn a_new_problem_is_solid_for_a_second_and_leaves_the_selection_on_its_node() {
    let mut console = TestConsole::healthy();
    console.keys("jj");
    console.draw(80, 24);
    console.lose(5);
    let solid = console.model.skin.solid(Tone::Bad).bg;
    for (run_ms, is_solid) in [(0, true), (900, true), (1_000, false)] {
        console.run_ms = run_ms;
        console.tell(Body::Tick);
        assert_eq!(Some(buffer(&console.model, 80, 24)[(40, 1)].bg) == solid, is_solid, "at {run_ms}");
        assert!(console.draw(80, 24).contains("│▶ n3 "));
    }
}

#[test]
fn a_cut_comes_before_the_warnings_about_queues() {
    let mut console = TestConsole::healthy();
    let backlog = |queue: &str| wire::Problem { queue: queue.into(), ..Kind::Backlog.problem(2, "it grows") };
    console.status(wire::NodeStatus { problems: ["a", "b", "c", "d"].map(backlog).into(), ..status(2) });
    console.status(wire::NodeStatus { faults: vec![super::fixture::cut(1, 4)], ..status(5) });
    let screen = console.draw(80, 24);
    assert!(screen.starts_with(" ✗ 5 problems") && screen.lines().nth(1).unwrap().contains("H heals"), "{screen}");
}

#[test]
fn a_single_burst_does_not_flatten_the_graph() {
    let mut console = TestConsole::healthy();
    let mut completed = 9_120;
    for second in 0..=60 {
        console.run_ms = second * 1_000;
        completed += if second == 30 { 5_000 } else { 10 };
        let queues = vec![wire::QueueStatus { name: "mail".into(), completed, ..Default::default() }];
        console.status(wire::NodeStatus { queues, ..status(2) });
    }
    let screen = console.draw(120, 40);
    let graph = Vec::from_iter(screen.lines().skip_while(|line| !line.contains("Jobs per second")));
    let newest = graph.iter().filter(|row| row.chars().nth(116).is_some_and(|cell| ('▁'..='█').contains(&cell)));
    assert!(newest.count() >= 8 && graph.concat().contains('▲'), "{screen}");
}

#[test]
fn a_fault_is_a_band_that_turns_grey_when_it_has_ended() {
    let mut console = TestConsole::healthy();
    console.run_ms = 5_000;
    for id in 1..=4 {
        let mut raw = status(id);
        set_link(&mut raw, 5, wire::LinkState::Down);
        console.status(raw);
    }
    console.lose(5);
    let has_band = |console: &mut TestConsole, label: &str, tone: Tone, percent: u8| {
        console.run_ms += 10_000;
        console.tell(Body::Tick);
        let tint = console.model.skin.tint(tone, percent).bg;
        let is_tinted =
            buffer(&console.model, 120, 40).content[36 * 120..37 * 120].iter().any(|cell| Some(cell.bg) == tint);
        is_tinted && console.draw(120, 40).contains(label)
    };
    assert!(has_band(&mut console, " n5 down ", Tone::Bad, 18));
    console.snapshot(status(5));
    assert!(has_band(&mut console, " n5 was down ", Tone::Dim, 13));
}

#[test]
fn a_cut_is_one_event_although_both_sides_report_it() {
    let mut console = TestConsole::healthy();
    for (seq, peer) in (1..).zip([1, 2, 3, 5]) {
        console.observe(seen(seq, 4, UNIX_MS + seq, 7, What::FaultStarted(Box::new(cut(seq, peer)))));
        console.observe(seen(1, peer, UNIX_MS + seq, 7, What::FaultStarted(Box::new(cut(1, 4)))));
    }
    let events = Vec::from_iter(console.model.live.notable_events().into_iter().map(|line| line.text));
    assert_eq!(events, ["n4 cut off from n1 n2 n3 n5"]);
}

#[test]
fn a_removed_node_is_shown_as_gone_and_not_as_down() {
    let mut console = TestConsole::healthy();
    let members = |voters: std::ops::RangeInclusive<u64>| {
        Some(wire::Membership { voters: voters.collect(), ..Default::default() })
    };
    for id in 1..=4 {
        console.status(wire::NodeStatus { membership: members(1..=4), voters: (1..=4).collect(), ..status(id) });
    }
    console.lose(5);
    let events = console.model.live.filtered_events(false, None).into_iter().map(|l| l.text).collect::<Vec<_>>();
    assert_eq!(events, ["console: n5 has left the cluster"]);
    console.run_ms = 60_000;
    console.tell(Body::Tick);
    let screen = text(&console.model, 120, 40);
    let row = screen.lines().find(|l| l.contains(" n5 ")).unwrap_or_default();
    assert!(row.contains("gone") && row.contains("left the cluster") && !row.contains("down"), "{screen}");
    assert!(screen.lines().next().is_some_and(|l| l.contains("● LIVE as of")), "all members are live: {screen}");
    assert!(console.model.tick_interval().is_none(), "the console waits for no node");
    assert!(console.model.live.chronicle().episodes.is_empty(), "a removal is no outage");
    // A member that cannot be reached is down.
    console.lose(4);
    let events = console.model.live.filtered_events(false, None).into_iter().map(|l| l.text).collect::<Vec<_>>();
    assert_eq!(events[1], "console: lost n4: connection refused");
}

/// The node has links to several peers, so the fault must name its own.
#[test]
fn a_fault_on_one_link_names_the_peer() {
    let fault = wire::fault_spec::Fault::Link(wire::LinkFault { peer: 4, delay_ms: 50, ..Default::default() });
    let spec = Some(wire::FaultSpec { fault: Some(fault) });
    let mut console = TestConsole::healthy();
    console.status(wire::NodeStatus { faults: vec![wire::Fault { id: 1, spec, ..Default::default() }], ..status(1) });
    let screen = text(&console.model, 120, 40);
    assert!(screen.contains("n4: delay"), "{screen}");
}
