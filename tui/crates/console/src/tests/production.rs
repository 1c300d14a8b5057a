//! The overview of a cluster without fault injection.

use crossterm::event::KeyCode;
use raftdeck_cluster::diagnosis::Kind;
use raftdeck_shared::wire::{self, operator_request::Request};

use super::{
    fixture::{TestConsole, UNIX_MS, seen, set_link, status},
    history::asked,
};
use crate::model::{Dialog, section::Tab};

/// Five nodes, of which those in `down` are gone. The leader reports these problems.
fn production(down: &[u64], problems: &[wire::Problem]) -> TestConsole {
    let mut console = TestConsole::new(5);
    for id in 1..=5 {
        let mut raw = wire::NodeStatus { faults_enabled: false, ..status(id) };
        down.iter().for_each(|peer| set_link(&mut raw, *peer, wire::LinkState::Down));
        if id == 2 {
            raw.problems = problems.to_vec();
        }
        console.snapshot(raw);
    }
    down.iter().for_each(|id| console.lose(*id));
    console
}

fn of_queue(kind: Kind, queue: &str) -> wire::Problem {
    wire::Problem {
        queue: queue.into(),
        since_ms: UNIX_MS - 60_000,
        ..kind.problem(2, format!("{queue} is in trouble"))
    }
}

#[test]
fn a_node_is_safe_to_stop_while_submits_would_succeed_without_it() {
    for (width, height) in [(80, 24), (120, 40)] {
        let screen = production(&[5], &[]).draw(width, height);
        assert_eq!(screen.matches("✓ yes").count(), 4, "{screen}");
        assert!(!screen.contains("Submits need"), "{screen}");
        let screen = production(&[4, 5], &[]).draw(width, height);
        assert_eq!(screen.matches("no: submits would stop").count(), 3, "{screen}");
        assert_eq!(screen.matches("already down").count(), 2, "{screen}");
        assert!(screen.contains("Submits need 3 ready nodes. n4 n5 are down, so"), "{screen}");
    }
}

#[test]
fn every_problem_has_its_remedy_and_takes_its_rows_from_the_changes() {
    for count in [1, 6, 14] {
        let problems = Vec::from_iter((0..count).map(|number| of_queue(Kind::NoWorker, &format!("q{number}"))));
        let screen = production(&[], &problems).draw(120, 40);
        assert_eq!(screen.matches("is in trouble").count(), count, "{screen}");
        assert_eq!(screen.matches("→ start a worker").count(), count, "{screen}");
        assert_eq!(screen.contains("Recent changes"), count < 14, "{screen}");
    }
}

#[test]
fn the_fix_key_previews_the_remedy_of_the_selected_problem() {
    let problems = [of_queue(Kind::NoWorker, "a"), of_queue(Kind::Paused, "b"), of_queue(Kind::Paused, "c")];
    let mut console = production(&[], &problems);
    let previewed = |console: &mut TestConsole| {
        assert!(console.draw(80, 24).contains("f fix"));
        console.keys("f");
        let Some(Dialog::Confirm(confirm)) = console.model.dialog.take() else { panic!("no preview") };
        confirm.command.words().join(" ")
    };
    assert_eq!(previewed(&mut console), "resume b");
    console.press(KeyCode::Tab);
    console.keys("j");
    assert_eq!(previewed(&mut console), "resume c");
    console.model.read_only = true;
    assert!(!console.draw(80, 24).contains("f fix"));
    console.keys("v");
    assert_eq!(console.model.tab(), Tab::Picture);
}

#[test]
fn a_change_reads_who_and_then_what() {
    let mut console = production(&[], &[]);
    console.observe(seen(1, 1, UNIX_MS, 7, asked("1", Request::PauseQueue("mail".into()))));
    for (width, height) in [(80, 24), (120, 40)] {
        let screen = console.draw(width, height);
        let changes = screen.split_once("Recent changes").unwrap().1;
        assert!(changes.contains("12:04:31 admin: pause queue mail"), "{screen}");
    }
}
