//! The demo's line about its jobs.

use raftdeck_admin::load::ledger::Tally;
use raftdeck_text::tone::Tone;
use ratatui::{buffer::Buffer, layout::Rect};

use super::fixture::TestConsole;
use crate::{model::msg::Body, views};

const CLEAN: Tally =
    Tally { acknowledged: 431, completed: 420, ended_otherwise: 4, lost: 0, completed_twice: 0, is_unconfirmed: false };

/// Returns the line of a tally at 80x24, and whether a part of it is red.
fn line(console: &mut TestConsole, tally: Tally) -> (String, bool) {
    console.tell(Body::Tally(tally));
    let mut buffer = Buffer::empty(Rect::new(0, 0, 80, 24));
    views::render(&console.model, buffer.area, &mut buffer);
    // It follows the title of the graph.
    let row = console.draw(80, 24).lines().position(|line| line.contains("Jobs per second")).unwrap() as u16;
    let cells = Vec::from_iter((20..78).map(|column| &buffer[(column, row)]));
    let red = console.model.skin.style(Tone::Bad).fg;
    (
        String::from_iter(cells.iter().map(|cell| cell.symbol())).trim_matches(['─', ' ']).to_owned(),
        cells.iter().any(|cell| Some(cell.fg) == red),
    )
}

#[test]
fn a_lost_job_and_a_second_completion_each_turn_the_tally_red() {
    let mut console = TestConsole::healthy();
    assert!(!console.draw(80, 24).contains("so far"), "only the demo has a tally");
    let clean = "so far: 431 acknowledged  ✓ 0 lost  ✓ 0 completed twice";
    assert_eq!(line(&mut console, CLEAN), (clean.to_owned(), false));
    assert_eq!(line(&mut console, Tally { lost: 1, ..CLEAN }), (clean.replace("✓ 0 lost", "✗ 1 lost"), true));
    let twice = clean.replace("✓ 0 completed", "✗ 1 completed");
    assert_eq!(line(&mut console, Tally { completed_twice: 1, ..CLEAN }), (twice, true));
}

#[test]
fn the_tally_adds_up_at_every_width() {
    let mut console = TestConsole::healthy();
    console.tell(Body::Tally(Tally { acknowledged: 268, completed: 255, ended_otherwise: 4, ..CLEAN }));
    console.keys("v");
    for width in 60..130 {
        let screen = console.draw(width, 24);
        let line = screen.lines().find(|line| line.contains("0 lost")).unwrap();
        let numbers = Vec::from_iter(line.split(' ').filter_map(|word| word.parse::<u64>().ok()));
        assert!(matches!(numbers[..], [0, 0] | [268, 0, 0] | [268, 255, 4, 9, 0, 0]), "{line}");
    }
}

#[test]
fn a_toast_is_in_the_footer_and_leaves_the_time_axis_in_sight() {
    let mut console = TestConsole::healthy();
    console.model.notify(Tone::Good, "x".repeat(50));
    for (width, height) in [(60, 24), (80, 24), (120, 40)] {
        let screen = console.draw(width, height);
        assert!(screen.lines().nth_back(1).unwrap().contains("xxx") && screen.contains(" now "), "{screen}");
    }
}

#[test]
fn without_a_quorum_the_tally_cannot_tell_but_a_loss_stays_red() {
    let unknown = "so far: 431 acknowledged  cannot tell without a quorum";
    let mut console = TestConsole::healthy();
    assert_eq!(line(&mut console, Tally { is_unconfirmed: true, ..CLEAN }), (unknown.to_owned(), false));
    console.tell(Body::Tally(CLEAN));
    (1..=5).for_each(|node| console.lose(node));
    assert!(console.draw(80, 24).contains(unknown));
    console.tell(Body::Tally(Tally { lost: 1, ..CLEAN }));
    assert!(console.draw(80, 24).contains("✗ 1 lost"));
}
