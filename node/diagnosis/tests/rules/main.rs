//! Each rule with what raises it and what does not.

mod nodes;
mod queues;

use raftdeck_diagnosis::{Kind, Tracker, refusals::Refusals};
use raftdeck_shared::wire::Problem;

fn kinds(problems: &[Problem]) -> Vec<Kind> {
    problems.iter().map(Kind::of).collect()
}

#[test]
fn a_problem_is_reported_once_it_has_lasted_and_keeps_its_start() {
    let mut tracker = Tracker::default();
    let slow = |detail: &str| vec![Kind::SlowDisk.problem(1, detail)];
    assert_eq!(tracker.update(slow("300 ms"), 1_000), []);
    assert_eq!(tracker.problems(), []);
    assert_eq!(kinds(&tracker.update(slow("400 ms"), 13_000)), [Kind::SlowDisk]);
    assert_eq!(tracker.update(slow("500 ms"), 600_000), []);
    assert_eq!(tracker.problems(), [Problem { since_ms: 1_000, ..slow("500 ms").remove(0) }]);
    tracker.update(Vec::new(), 601_000);
    tracker.update(slow("300 ms"), 602_000);
    assert_eq!(tracker.problems(), []);
}

#[test]
fn a_limit_counts_at_once_and_backpressure_only_if_it_persists() {
    let mut refusals = Refusals::default();
    refusals.add(Kind::LimitReached.problem(0, ""), 1_000);
    refusals.add(Kind::Overloaded.problem(0, ""), 1_000);
    assert_eq!(kinds(&refusals.problems(2_000)), [Kind::LimitReached]);
    refusals.add(Kind::Overloaded.problem(0, ""), 21_000);
    assert_eq!(kinds(&refusals.problems(22_000)), [Kind::Overloaded]);
    assert_eq!(refusals.problems(36_000), []);
}

#[test]
fn every_kind_survives_the_wire_and_is_documented() {
    let pages = [
        include_str!("../../../../docs/reference/problems.md"),
        include_str!("../../../../docs/operations/troubleshooting.md"),
    ]
    .concat();
    for kind in Kind::of_nodes() {
        assert_eq!(Kind::of(&kind.problem(1, "")), kind);
        assert!(pages.contains(&format!("`{}`", kind.name())), "{kind:?}");
    }
}
