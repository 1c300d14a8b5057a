//! Tests what triggers each rule, and what does not.

mod causes;
mod credentials;
mod nodes;
mod queues;
mod site;
mod truth;
mod workloads;

use raftdeck_diagnosis::{Kind, Remedy, Tracker, pauses::Pauses, refusals::Refusals};
use raftdeck_shared::wire::Problem;
use raftdeck_types::{LogTime, Millis, WallTime};

fn kinds(problems: &[Problem]) -> Vec<Kind> {
    problems.iter().map(Kind::of).collect()
}

#[test]
fn a_problem_is_reported_once_it_has_lasted_and_keeps_its_start() {
    let mut tracker = Tracker::default();
    let slow = |detail: &str| vec![Kind::SlowDisk.problem(1, detail)];
    assert_eq!(tracker.update(slow("300 ms"), Vec::new(), WallTime(1_000)), []);
    assert_eq!(tracker.problems(), []);
    assert_eq!(tracker.update(slow("400 ms"), Vec::new(), WallTime(13_000)).len(), 1);
    assert_eq!(tracker.update(slow("500 ms"), Vec::new(), WallTime(600_000)), []);
    assert_eq!(tracker.problems(), [Problem { since_ms: 1_000, ..slow("500 ms").remove(0) }]);
    assert!(tracker.update(Vec::new(), Vec::new(), WallTime(601_000))[0].problem.as_ref().unwrap().ended);
    tracker.update(slow("300 ms"), Vec::new(), WallTime(602_000));
    assert_eq!(tracker.problems(), []);
}

#[test]
fn a_restart_moves_no_start_and_ends_what_is_not_found_again() {
    let low = Kind::LowDisk.problem(1, "");
    let mut tracker = Tracker::default();
    for record in
        Tracker::default().update(vec![low.clone(), Kind::ClockSkew.problem(1, "")], Vec::new(), WallTime(1_000))
    {
        tracker.restore(&record.problem.unwrap(), WallTime(50_000));
    }
    assert_eq!(tracker.update(Vec::new(), Vec::new(), WallTime(50_000)), []);
    assert_eq!(tracker.update(vec![low.clone()], Vec::new(), WallTime(55_000)), []);
    assert_eq!(tracker.problems(), [Problem { since_ms: 1_000, ..low.clone() }]);
    let ended = tracker.update(vec![low], Vec::new(), WallTime(90_000));
    assert_eq!(Vec::from_iter(ended.iter().map(|record| record.at_ms)), [50_000]);
}

#[test]
fn a_follower_keeps_the_problems_of_queues_and_reports_them_once_it_leads() {
    let problem = |node, since_ms| Problem { queue: "mail".into(), since_ms, ..Kind::NoWorker.problem(node, "") };
    let mut tracker = Tracker::default();
    assert_eq!(tracker.update(Vec::new(), vec![problem(1, 500)], WallTime(1_000)).len(), 1);
    assert_eq!((tracker.problems(), tracker.of_group(1)), (vec![], vec![problem(1, 500)]));
    assert_eq!(tracker.update(vec![problem(2, 1_900)], Vec::new(), WallTime(2_000)), []);
    assert_eq!(tracker.problems(), [problem(2, 500)]);
}

#[test]
fn a_name_in_a_remedy_stays_a_name() {
    let remedy = |queue: &str| Remedy::of(&Problem { queue: queue.into(), ..Kind::Paused.problem(1, "") }, "n1");
    assert_eq!(remedy("--all").command.unwrap().words(), ["resume", "--", "--all"]);
    assert!(remedy("a;b").to_string().contains("`raftdeck resume 'a;b'`"));
}

#[test]
fn a_limit_counts_at_once_and_backpressure_only_if_it_persists() {
    let mut refusals = Refusals::default();
    refusals.add(Kind::LimitReached.problem(0, ""), WallTime(1_000));
    refusals.add(Kind::Overloaded.problem(0, ""), WallTime(1_000));
    assert_eq!(kinds(&refusals.problems(WallTime(2_000))), [Kind::LimitReached]);
    refusals.add(Kind::Overloaded.problem(0, ""), WallTime(11_000));
    refusals.add(Kind::Overloaded.problem(0, ""), WallTime(21_000));
    assert_eq!(kinds(&refusals.problems(WallTime(22_000))), [Kind::Overloaded]);
    assert_eq!(refusals.problems(WallTime(36_000)), []);
}

#[test]
fn every_kind_survives_the_wire_and_is_documented() {
    let page = include_str!("../../../../../docs/reference/problems.md");
    for kind in Kind::reported_by_nodes() {
        assert_eq!(Kind::of(&kind.problem(1, "")), kind);
        assert!(page.contains(&format!("| `{}` |", kind.name())), "{kind:?}");
    }
}

#[test]
fn the_remedy_for_failed_jobs_leads_to_their_errors_and_runs_none() {
    for kind in [Kind::HandlerFailing, Kind::JobsDiscarded] {
        let remedy =
            Remedy::of(&Problem { queue: "pay".into(), handler: "charge".into(), ..kind.problem(1, "") }, "n1");
        assert_eq!(remedy.command, None);
        assert!(remedy.to_string().contains("`raftdeck errors --queue pay --handler charge`"), "{remedy}");
    }
}

#[test]
fn every_cause_of_a_queue_has_an_alert_and_every_alert_a_cause() {
    let rules = include_str!("../../../../../config/monitoring/alerts.yaml");
    let selectors = rules.split("{cause=").skip(1).map(|rest| rest.split('"').nth(1).unwrap());
    let selected = Vec::from_iter(selectors.flat_map(|names| names.split('|')));
    for kind in Kind::reported_by_nodes().filter(|kind| kind.is_job_problem()) {
        assert!(selected.contains(&&*kind.name()), "{kind:?}");
    }
    for name in selected {
        assert!(Kind::reported_by_nodes().any(|kind| kind.name() == name), "{name}");
    }
}

#[test]
fn a_queue_has_one_problem_whose_cause_follows_once_another_has_lasted() {
    let found = |kind: Kind| vec![Problem { queue: "mail".into(), critical: Some(false), ..kind.problem(1, "") }];
    let mut tracker = Tracker::default();
    assert_eq!(tracker.update(found(Kind::HandlerFailing), Vec::new(), WallTime(1_000)).len(), 1);
    for (now_ms, expected) in [(2_000, Kind::HandlerFailing), (11_000, Kind::Backlog)] {
        assert_eq!(tracker.update(found(Kind::Backlog), Vec::new(), WallTime(now_ms)), []);
        assert_eq!(kinds(&tracker.problems()), [expected]);
    }
}

#[test]
fn a_worse_explanation_is_recorded_once_and_with_its_own_cause() {
    let mut tracker = Tracker::default();
    let mut recorded = |kind: Kind, is_critical, now_ms| {
        let found = Problem { queue: "mail".into(), critical: Some(is_critical), ..kind.problem(1, "") };
        let records = tracker.update(vec![found], Vec::new(), now_ms);
        kinds(&Vec::from_iter(records.into_iter().filter_map(|record| record.problem?.problem)))
    };
    assert_eq!(recorded(Kind::Backlog, false, WallTime(1_000)), [Kind::Backlog]);
    assert_eq!(recorded(Kind::HandlerFailing, true, WallTime(2_000)), [Kind::HandlerFailing]);
    assert_eq!(recorded(Kind::NoWorker, true, WallTime(3_000)), []);
    assert_eq!(recorded(Kind::NoWorker, true, WallTime(12_000)), [Kind::NoWorker]);
    assert_eq!(recorded(Kind::HandlerFailing, true, WallTime(30_000)), []);
    assert_eq!(recorded(Kind::NoWorker, true, WallTime(50_000)), []);
}

#[test]
fn a_remedy_has_no_command_that_leaves_the_cause_in_place() {
    let remedy = |kind: Kind| Remedy::of(&Problem { job: 7, schedule: "report".into(), ..kind.problem(1, "") }, "n1");
    for kind in [Kind::JobStuck, Kind::LowDisk, Kind::DiskFilling, Kind::ScheduleFailing] {
        assert_eq!(remedy(kind).command, None, "{kind:?}");
    }
    assert_eq!(remedy(Kind::PoisonJob).command.unwrap().words(), ["terminate", "7"]);
    assert!(remedy(Kind::ScheduleFailing).to_string().contains("`raftdeck schedule run report`"));
}

#[test]
fn refusals_before_and_after_a_pause_are_not_one_series() {
    let mut refusals = Refusals::default();
    refusals.add(Kind::ForwardsFail.problem(2, ""), WallTime(1_000));
    refusals.add(Kind::ForwardsFail.problem(2, ""), WallTime(100_000));
    assert_eq!(refusals.problems(WallTime(101_000)), []);
}

#[test]
fn the_sample_after_a_pause_is_dropped_but_never_two_in_a_row() {
    let mut pauses = Pauses::default();
    let times_ms = [50_000, 51_000, 63_000, 64_000, 70_000, 76_000, 82_000];
    let lengths_ms = times_ms.map(|now_ms| pauses.before_sample(LogTime(now_ms)).map(|pause| pause.length_ms.0));
    assert_eq!(lengths_ms, [None, None, Some(12_000), None, Some(6_000), None, Some(6_000)]);
}

#[test]
fn a_pause_does_not_count_toward_the_delay_of_a_problem() {
    let slow = || vec![Kind::SlowLink.problem(2, "")];
    let mut tracker = Tracker::default();
    tracker.update(slow(), Vec::new(), WallTime(1_000));
    tracker.discount(Millis(100_000));
    assert_eq!(tracker.update(slow(), Vec::new(), WallTime(102_000)), []);
    assert_eq!(tracker.update(slow(), Vec::new(), WallTime(113_000)).len(), 1);
}
